//! Observes the servers' snapshots through the files in their data directories.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Result;
use tokio::time::sleep;

use crate::servers::Servers;

const COMPLETE: &str = ".snap";
const IN_PROGRESS: &str = ".snap.tmp";
/// Reserves disk space, and exists permanently.
const RESERVE: &str = "snapshot-reserve.snap.tmp";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A server begins a snapshot within two seconds after heavy writing stops.
const QUIET_SPAN: Duration = Duration::from_secs(4);

/// With their modification times, because a wiped server can receive a file of the same name again.
type Files = BTreeSet<(PathBuf, Option<SystemTime>)>;

/// Returns the complete snapshots of all servers.
pub(crate) fn complete(servers: &Servers) -> Files {
    files(servers, COMPLETE)
}

/// Waits until the servers have stopped writing snapshots. Returns the time from the start of the first snapshot to the
/// end of the last, which is zero if none was due.
pub(crate) async fn wait(servers: &mut Servers) -> Result<Duration> {
    let (mut first, mut last) = (None, Instant::now());
    while last.elapsed() < QUIET_SPAN {
        servers.check_running()?;
        if !files(servers, IN_PROGRESS).is_empty() {
            last = Instant::now();
            first.get_or_insert(last);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(first.map_or(Duration::ZERO, |first| last - first))
}

fn files(servers: &Servers, suffix: &str) -> Files {
    let mut found = BTreeSet::new();
    for index in 0..servers.addresses.len() {
        find(&servers.data_dir(index), suffix, &mut found);
    }
    found
}

/// Ignores errors, because the server renames and deletes files meanwhile.
fn find(dir: &Path, suffix: &str, found: &mut Files) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            find(&entry.path(), suffix, found);
        } else if entry.file_name() != RESERVE
            && entry.file_name().to_string_lossy().ends_with(suffix)
        {
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            found.insert((entry.path(), modified.ok()));
        }
    }
}
