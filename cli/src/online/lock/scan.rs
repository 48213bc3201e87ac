//! Finds the locks and ephemeral znodes in a subtree by walking it, which works with any server.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_server::locks::{KAZOO_GATE_SUFFIX, lock_of};

use crate::online::browse::Walk;
use crate::online::verb::*;

#[derive(Debug, Default)]
pub(in crate::online) struct Scan {
    /// The paths of locks and elections that have contenders.
    pub(in crate::online) locks: BTreeSet<String>,
    pub(in crate::online) ephemerals: usize,
    /// Znodes whose ACLs kept the walk out.
    pub(in crate::online) denied: usize,
    /// The walk stopped at its limit.
    pub(in crate::online) is_partial: bool,
}

/// Returns true if the subtree at `top` has a contender for a lock or an election.
pub(in crate::online) async fn has_contender(client: &Client, top: &str) -> Result<bool, Error> {
    match scan(client, top, usize::MAX, |_| {}).await {
        Err(error) if error.is(Reason::NoNode) => Ok(false),
        found => Ok(!found?.locks.is_empty()),
    }
}

/// Walks at most `znodes_max` znodes from `top`, and passes each path to `seen`.
pub(in crate::online) async fn scan(
    client: &Client,
    top: &str,
    znodes_max: usize,
    mut seen: impl FnMut(&Arc<str>),
) -> Result<Scan, Error> {
    let (mut walk, mut scan) = (
        Walk::new(client, top).without_system().unthrottled(),
        Scan::default(),
    );
    // The directories by which semaphores are recognized, and the ephemeral znodes that may be contenders.
    let (mut directories, mut candidates) = (BTreeSet::new(), Vec::new());
    let mut count = 0;
    while let Some(znode) = walk.next().await? {
        count += 1;
        if count > znodes_max {
            scan.is_partial = true;
            break;
        }
        seen(&znode.path);
        scan.denied += usize::from(znode.denied);
        if znode.is_ephemeral() {
            scan.ephemerals += 1;
            candidates.extend(lock_of(&znode.path, |_| true).map(|_| Arc::clone(&znode.path)));
        } else if znode.name() == "leases" || znode.path.ends_with(KAZOO_GATE_SUFFIX) {
            directories.insert(znode.path);
        }
    }
    // The second directory of a kazoo semaphore is its sibling.
    let gate = format!("{top}{KAZOO_GATE_SUFFIX}");
    if !candidates.is_empty() && matches!(client.exists(&gate).await, Ok(Some(_))) {
        directories.insert(gate.into());
    }
    let locks = candidates
        .iter()
        .filter_map(|path| lock_of(path, |other| directories.contains(other)));
    scan.locks = locks.map(str::to_owned).collect();
    Ok(scan)
}
