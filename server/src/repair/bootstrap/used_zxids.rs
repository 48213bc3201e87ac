//! Finds the zxids of earlier histories that are ahead of the clock, so that a new history begins above them.
//!
//! Zxids are fencing tokens, and [`first_zxid`] normally keeps them increasing. ZooKeeper's epochs outrun it: after a rollback, each
//! election adds nine minutes of the clock's zxids, and a second migration six days. An older backup has no trace of that, but
//! the data that it replaces and later backups do. Unreadable files are skipped, because they must not prevent a restore.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_zookeeper_files::subfolder;

use super::{first_zxid, zookeeper};
use crate::repair::backup::Archive;
use crate::repair::offline::{Folders, ZxidBase};
use crate::storage::set_aside::ASIDE;
use crate::storage::snapshots::age;

/// Zxids to skip after the last known one, if the clock does not give a higher one. This is more
/// than an ensemble writes without this server's knowledge, and it equals half a minute of the
/// clock: an ensemble founded within that time could begin with lower zxids.
pub(super) const ZXIDS_LEFT_OUT: i64 = 1 << 28;
/// More than an ensemble writes on average, and less than the clock gives, which therefore catches up.
const WRITES_PER_MS: i64 = 1024;
/// Session IDs have room for 2^55, and later zxids must fit too. A file with a higher one is damaged.
const ZXID_MAX: i64 = 1 << 54;

/// Returns the lowest first zxid for a history that begins at `wall_ms` in these directories.
pub(crate) fn first_unused(data: &Path, log: &Path, wall_ms: i64) -> Zxid {
    let names = entries(data).filter_map(|it| Some(it.file_name()?.to_str()?.to_owned()));
    let asides = names.filter(|name| name.starts_with(ASIDE));
    let used = asides.chain([String::new()]).flat_map(|name| {
        let (data, log) = (data.join(&name), log.join(&name));
        [of_snapshots(&data), of_zookeeper(&data, &log)]
    });
    above(used.flatten(), wall_ms)
}

/// Returns the lowest first zxid that is above the backups in the directory of `backup`.
pub(super) fn first_after_backups(backup: &Path, wall_ms: i64) -> Zxid {
    let directory = backup.parent().unwrap_or(backup).join(".");
    let files =
        entries(&directory).filter(|it| it.extension() == Some("tar".as_ref()) && it.is_file());
    let used = files.filter_map(|path| {
        let archive = Archive::open(&path).ok()?;
        let manifest = archive.manifest();
        Some(reached(
            manifest.zxid,
            wall_ms.saturating_sub(manifest.time_ms),
        ))
    });
    above(used, wall_ms)
}

fn above(used: impl Iterator<Item = i64>, wall_ms: i64) -> Zxid {
    let by_clock = first_zxid(wall_ms);
    let ahead = used
        .filter(|it| (by_clock.0 + 1..ZXID_MAX).contains(it))
        .max();
    ahead.map_or(by_clock, |it| Zxid(it + ZXIDS_LEFT_OUT))
}

/// The highest zxid that a history can have reached `age_ms` after `zxid`.
pub(super) fn reached(zxid: i64, age_ms: i64) -> i64 {
    zxid.saturating_add(age_ms.max(0).saturating_mul(WRITES_PER_MS))
}

fn age_ms(path: &Path) -> i64 {
    age(path).map_or(0, |it| i64::try_from(it.as_millis()).unwrap_or(i64::MAX))
}

fn of_snapshots(data: &Path) -> Option<i64> {
    let folders = Folders::beside_a_server(data, data).ok()?;
    let files = folders.snapshots().ok()?.list().ok()?;
    let newest = files.into_iter().flatten().find_map(|file| {
        let zxid = ZxidBase::of_snapshot(&file)?.zxid(file.info().last?.index);
        Some(reached(zxid.0, age_ms(file.path())))
    });
    // Damaged snapshots are a common reason for a restore.
    newest.or_else(|| {
        Some(reached(
            folders.continued().since,
            age_ms(&data.join("identity")),
        ))
    })
}

/// ZooKeeper's files, and the migration that continued from them.
fn of_zookeeper(data: &Path, log: &Path) -> Option<i64> {
    let directory = subfolder(data);
    let epoch = fs::read_to_string(directory.join("acceptedEpoch")).unwrap_or_default();
    let epoch = epoch
        .trim()
        .parse::<i32>()
        .ok()
        .map(|it| Zxid(i64::from(it) << 32));
    let file = quorate_zookeeper_files::newest_file(&zookeeper::folders(data, log));
    let highest = epoch
        .max(file.ok().flatten())
        .max(zookeeper::marked_zxid(data))?;
    Some(reached(highest.0, age_ms(&directory)))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|it| it.path())
}
