//! What a launcher with etcd's flags needs to know and do before the server starts: whether a directory still takes its members
//! from the flags, and `--force-new-cluster`.

use quorate_etcd_files::is_data_dir;

use super::renewal::{RecoveredData, RenewError, Terms};
use crate::raft::snapshot_io::decode_membership;
use crate::repair::bootstrap::etcd;
use crate::repair::offline::Folders;
use crate::storage::log::inspect::Item;
use crate::storage::{DataDir, Identity, StorageError, small_file};

/// This file in the data directory exists while the server is started with `--force-new-cluster`. It names the data that the
/// flag must not act on.
pub const FORCE_MARKER: &str = "forced-new-cluster";

/// The line of [`FORCE_MARKER`] for a directory that was initialised while the flag was given. It does not match data that are
/// copied in or restored later.
pub fn entered_with_force_flag(identity: Identity) -> String {
    format!(
        "This member entered ensemble {:016x} as incarnation {} with --force-new-cluster. A start without the flag deletes this file.\n",
        identity.cluster, identity.incarnation
    )
}

/// Disarms `--force-new-cluster`, if it is given, for the identity that `dir` is about to get. A crash may leave the present one.
pub(crate) fn disarm_force_flag(dir: &DataDir, next: Identity) -> Result<(), StorageError> {
    let (disk, data, _) = dir.places();
    let marker = data.join(FORCE_MARKER);
    if small_file::read(&**disk, &marker)?.is_none() {
        return Ok(());
    }
    let both = dir.identity().into_iter().chain([next]);
    let text: String = both.map(entered_with_force_flag).collect();
    small_file::write(&**disk, &marker, text.as_bytes())
}

/// Returns true if a restore, recovery or import has made these directories, and no server has run with them yet.
///
/// Such data belong to no particular server. They become the first data of whichever members the first start lists.
///
/// # Errors
///
/// [`StorageError`]: the files cannot be read.
pub fn is_prepared(folders: &Folders) -> Result<bool, StorageError> {
    let continued = folders.continued();
    let Some(identity) = folders.identity() else {
        return Ok(false);
    };
    let snapshots = folders.snapshots()?.list()?;
    let [Ok(first)] = &snapshots[..] else {
        return Ok(false);
    };
    if first.info().last.is_some_and(|last| last.index > 0)
        || continued.is_of_zookeeper()
        || continued.is_fork()
        || !decode_membership(first)?.voter_ids().eq([identity.server])
    {
        return Ok(false);
    }
    let mut has_entries = false;
    folders
        .scan(|batch| has_entries |= batch.items.iter().any(|it| matches!(it, Item::Entry(_))))?;
    Ok(!has_entries)
}

/// Makes a server the only member of its ensemble, as etcd's `--force-new-cluster` does. Returns true if anything was changed.
///
/// Quorate's own data are [renewed](super::renew), unless they have no other member. The data of a stopped etcd member are
/// migrated, whatever its cluster's other members hold. Peers may have writes that this server lacks, so with any, its
/// leases cannot be renewed. An empty directory is left as it is.
///
/// # Errors
///
/// [`RenewError`].
pub fn force_new_ensemble(dir: &mut DataDir, terms: &Terms<'_>) -> Result<bool, RenewError> {
    if dir.identity().is_some() {
        let mut recovered = RecoveredData::of(dir)?;
        let has_peers = recovered.members().nodes().nth(1).is_some();
        if has_peers {
            recovered.end_sessions(terms.clock.wall_ms(), false);
            recovered.renew(dir, terms)?;
        }
        return Ok(has_peers);
    }
    let (_, data, log) = dir.places();
    let (data, log) = (data.to_owned(), log.to_owned());
    if !is_data_dir(&data) || etcd::is_migrated(&data) {
        return Ok(false);
    }
    let stopped = etcd::open_member(&data, &log)?;
    let state = stopped.load().map_err(|it| etcd::unreadable(&data, &it))?;
    let mut recovered = RecoveredData::of_foreign(state, &data);
    if stopped.members().len() > 1 {
        recovered.end_sessions(terms.clock.wall_ms(), false);
    }
    etcd::fence(&data)?;
    recovered.move_to(dir, terms)?;
    etcd::note_migrated(&data)?;
    Ok(true)
}
