//! The watches of a client that has come back.

use quorate_protocol::request::SetWatches2;
use quorate_protocol::{EventType, Stat};

use super::{WatchKind, WatchTable};

/// Registers the watches of a client's last connection. If a znode has changed since the last zxid
/// that the client saw, it sends the event at once, which uses up a watch that fires once. `lookup`
/// tells what the tree holds, `deliver` gets the events in the order of the request.
///
/// `SetWatches` requests come here as `SetWatches2`. Persistent watches are registered and never
/// caught up with: clients read again what they cache. ZooKeeper tells of znodes that the client may
/// not read; `deliver` can leave those out.
pub fn rearm(
    table: &mut WatchTable,
    connection: u64,
    request: &SetWatches2,
    mut lookup: impl FnMut(&str) -> Option<Stat>,
    mut deliver: impl FnMut(EventType, &str),
) {
    let seen = request.relative_zxid;
    for path in &request.data {
        match lookup(path) {
            None => deliver(EventType::NodeDeleted, path),
            Some(stat) if stat.mzxid > seen => deliver(EventType::NodeDataChanged, path),
            Some(_) => table.add(connection, path, WatchKind::Data),
        }
    }
    for path in &request.exist {
        match lookup(path) {
            // However old it is: the client watched for its creation.
            Some(_) => deliver(EventType::NodeCreated, path),
            None => table.add(connection, path, WatchKind::Data),
        }
    }
    for path in &request.child {
        match lookup(path) {
            None => deliver(EventType::NodeDeleted, path),
            Some(stat) if stat.pzxid > seen => deliver(EventType::NodeChildrenChanged, path),
            Some(_) => table.add(connection, path, WatchKind::Child),
        }
    }
    for path in &request.persistent {
        table.add(connection, path, WatchKind::Persistent);
    }
    for path in &request.persistent_recursive {
        table.add(connection, path, WatchKind::PersistentRecursive);
    }
}
