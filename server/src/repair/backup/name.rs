//! The names of backups whose place is only a folder: ensemble, server and time, so that no two are
//! alike, and a server knows its own.

use std::fs;
use std::path::{Path, PathBuf};

use crate::storage::{Identity, utc};

const PREFIX: &str = "quorate-";
const SUFFIX: &str = ".tar";
/// Marks the backups that retention may delete. Releases up to 0.4.0 named them like manual ones.
const SCHEDULED_SUFFIX: &str = "-scheduled.tar";
/// What a backup's name ends with until it is complete.
pub(super) const TEMPORARY_SUFFIX: &str = ".tmp";

/// `quorate-210cebda1f211be5-1-20261220T113417Z.tar`
pub(super) fn of(identity: Identity, time_ms: i64) -> String {
    format!("{}{}{SUFFIX}", prefix(identity), utc(time_ms))
}

/// `quorate-210cebda1f211be5-1-20261220T113417Z-scheduled.tar`
pub(super) fn of_scheduled(identity: Identity, time_ms: i64) -> String {
    format!("{}{}{SCHEDULED_SUFFIX}", prefix(identity), utc(time_ms))
}

/// Returns true for the name of a complete scheduled backup.
pub(super) fn is_scheduled(path: &Path) -> bool {
    path.to_string_lossy().ends_with(SCHEDULED_SUFFIX)
}

/// Describes the complete backups of a server that retention leaves alone, if there are any.
pub(crate) fn describe_unscheduled(identity: Identity, directory: &Path) -> Option<String> {
    let mut found = all_of(identity, directory);
    found.retain(|it| it.to_string_lossy().ends_with(SUFFIX) && !is_scheduled(it));
    Some(format!(
        "quorate.backupsKept does not apply to {} of this server's backups, which are manual or from a release before \
         0.5.0: delete or move them when you no longer need them; the oldest is {}",
        found.len(),
        found.iter().min()?.display()
    ))
}

/// All files in a folder whose names say that they are backups of that server, complete or not.
pub(super) fn all_of(identity: Identity, folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let paths = files.map(|file| file.path());
    paths.filter(|path| is_of(identity, path)).collect()
}

fn is_of(identity: Identity, path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.map(|name| name.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(name));
    let time = name
        .and_then(|name| name.strip_prefix(&prefix(identity)))
        .and_then(|rest| {
            rest.strip_suffix(SCHEDULED_SUFFIX)
                .or(rest.strip_suffix(SUFFIX))
        });
    // Without hyphens, as another server's number could begin like this one's.
    time.is_some_and(|time| time.len() == utc(0).len() && !time.contains('-'))
}

fn prefix(identity: Identity) -> String {
    format!("{PREFIX}{:016x}-{}-", identity.cluster, identity.server)
}
