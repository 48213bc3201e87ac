//! `--force-new-cluster`: makes this member the only one, with the data that it has.
//!
//! etcd does that at every start with the flag, so a flag that was left in a unit file splits the cluster at the next restart.
//! Here the flag takes effect once, and again only after a start without it. On a member that starts without data, that once
//! changes nothing.

use std::path::Path;

use quorate_server::repair::bootstrap::force::{FORCE_MARKER, entered_with_force_flag};
use quorate_server::repair::bootstrap::force_new_ensemble;
use quorate_server::repair::offline::Folders;
use quorate_server::storage::DataDir;
use quorate_server::storage::file::replace;
use quorate_server::system::clock::SystemClock;
use quorate_server::system::random::SystemRandomness;

use super::flags::Flags;
use super::members::{forget_saved, has_prepared_data, log_dir};
use crate::shared::files::{Places, unusable};
use crate::{Exit, Failure, OrFail as _};

pub(super) const FLAG: &str = "force-new-cluster";

/// The contents of the file. After a recovery or a restore they no longer match, and the file does not count.
fn used_text(ensemble: u64) -> String {
    format!(
        "--force-new-cluster has created ensemble {ensemble:016x}. A start without the flag deletes this file.\n"
    )
}

/// Returns true if the flag is given, or has taken effect and the server has not run since. A check changes nothing.
pub(super) fn apply(flags: &Flags, data_dir: &Path, is_check: bool) -> Result<bool, Failure> {
    let used = data_dir.join(FORCE_MARKER);
    let cannot = |what, error| failure!(DataDirectory: "cannot {what} {}: {error}", used.display());
    let is_given = flags.is_on(FLAG)?;
    let has_taken_effect = std::fs::read_to_string(&used).is_ok_and(|text| {
        let folders = Folders::lock(data_dir, log_dir(flags, data_dir)).ok();
        let identity = folders.and_then(|folders| folders.identity());
        identity.is_some_and(|it| {
            text == used_text(it.cluster) || is_given && text.contains(&entered_with_force_flag(it))
        })
    });
    match (is_given, has_taken_effect) {
        // The new cluster has not started yet, and would otherwise take its members from `--initial-cluster`.
        (false, true) if has_prepared_data(data_dir, log_dir(flags, data_dir)) => return Ok(true),
        _ if is_check => return Ok(is_given),
        (false, _) => {
            if used.exists() {
                std::fs::remove_file(&used).map_err(|error| cannot("remove", error))?;
            }
            return Ok(false);
        }
        (true, true) => {
            tracing::warn!(
                "ignoring {}, because it has already taken effect: remove the flag; to force a new cluster again, delete {}",
                flags.source(FLAG),
                used.display()
            );
            return Ok(true);
        }
        (true, false) => {}
    }
    let places = Places::find(data_dir, Some(log_dir(flags, data_dir)))?;
    let mut dir = DataDir::open(&places.data, &places.log).map_err(unusable)?;
    if let Some(reason) = dir.why_unusable().map_err(unusable)? {
        bail!(DataDirectory: "cannot use {}: {reason}", data_dir.display());
    }
    let (clock, randomness) = (SystemClock::new(), SystemRandomness);
    let mut terms = places.terms(&clock, &randomness, DataDir::owner(data_dir).unwrap_or(1));
    // Only `quorate recover` drops the entries after damage, because it shows them first.
    terms.past_damage = false;
    let is_changed = force_new_ensemble(&mut dir, &terms).or_fail(Exit::DataDirectory)?;
    // Without data, the flags decide as at any first start. The server completes the file before it initialises the directory.
    let Some(identity) = dir.identity() else {
        replace(&used, b"").map_err(|error| cannot("write", error))?;
        return Ok(true);
    };
    forget_saved(data_dir)?;
    replace(&used, used_text(identity.cluster).as_bytes())
        .map_err(|error| cannot("write", error))?;
    if is_changed {
        tracing::warn!(
            "{}: this server is now the only member of a new cluster, which lacks any writes that had not reached it; \
             restart it once without the flag, and add the other members with `etcdctl member add` and empty data directories",
            flags.source(FLAG)
        );
    }
    Ok(true)
}
