//! The table of ZooKeeper operations: the permission that each needs, and how much of it is replicated before that is checked.
//!
//! Every request is looked up here before it is decoded, and the match is exhaustive, so a new operation needs a row. The state
//! machine checks ACLs. `tests/end-to-end/entry_points/README.md` has the same table, and an end-to-end test tries each of its rows.

use quorate_protocol::OpCode;

/// The largest write that goes to the log before its permission is checked. Finding out earlier that it will be refused
/// costs a round trip to the leader, which is no cheaper than a small entry.
const UNCHECKED_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// Served also before a login that `enforce.auth.enabled` requires. Every other operation needs that login.
    Nothing,
    Session,
    Read,
    ReadOrAdmin,
    Write,
    Admin,
    CreateInParent,
    DeleteInParent,
    DeleteInSubtree,
    WriteConfig,
    /// The permissions of the operations that it contains.
    EachOperation,
    /// Changes of znodes without `READ` are omitted.
    ReadEachResult,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EntryPoint {
    pub(super) needs: Needs,
    /// A longer request is checked against this server's state before it is proposed.
    pub(super) replicated_bytes_max: usize,
}

pub(super) const fn entry_point(op: OpCode) -> EntryPoint {
    use OpCode::*;
    const LOCAL: usize = 0;
    const LOGGED: usize = UNCHECKED_BYTES_MAX;
    let (needs, replicated_bytes_max) = match op {
        Auth | Sasl => (Needs::Nothing, LOCAL),
        Ping | Sync | WhoAmI | GetEphemerals | CloseSession | AddWatch | CheckWatches
        | RemoveWatches | SetWatches | SetWatches2 => (Needs::Session, LOCAL),
        Exists
        | GetData
        | GetChildren
        | GetChildren2
        | GetAllChildrenNumber
        | GetChildrenPaginated
        | GetChildrenAfter
        | FilteredList
        | FilteredListWithStatsAndData
        | ListRecursive => (Needs::Read, LOCAL),
        GetAcl => (Needs::ReadOrAdmin, LOCAL),
        GetChanges => (Needs::ReadEachResult, LOCAL),
        MultiRead => (Needs::EachOperation, LOCAL),
        Check | CheckNotExists | CheckStat => (Needs::Read, LOGGED),
        Create | Create2 | CreateContainer | CreateTtl | CreateIfNotExists => {
            (Needs::CreateInParent, LOGGED)
        }
        Delete | TryRemove => (Needs::DeleteInParent, LOGGED),
        RemoveRecursive => (Needs::DeleteInSubtree, LOGGED),
        SetData => (Needs::Write, LOGGED),
        SetAcl => (Needs::Admin, LOGGED),
        Multi => (Needs::EachOperation, LOGGED),
        Reconfig => (Needs::WriteConfig, LOGGED),
    };
    EntryPoint {
        needs,
        replicated_bytes_max,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::budget::LONG_REQUEST_BYTES;

    #[test]
    fn the_manual_has_the_table_of_operations() {
        let rows = OpCode::every().map(|op| {
            let row = entry_point(op);
            let needs = match row.needs {
                Needs::Nothing => "Nothing",
                Needs::Session => "Session",
                Needs::Read => "READ",
                Needs::ReadOrAdmin => "READ or ADMIN",
                Needs::Write => "WRITE",
                Needs::Admin => "ADMIN",
                Needs::CreateInParent => "CREATE on the parent",
                Needs::DeleteInParent => "DELETE on the parent",
                Needs::DeleteInSubtree => "DELETE on the parent and the subtree",
                Needs::WriteConfig => "WRITE on /zookeeper/config",
                Needs::EachOperation => "As each operation",
                Needs::ReadEachResult => "READ on each result",
            };
            let read = match row.needs {
                Needs::Nothing | Needs::Session => format!("{} KiB", LONG_REQUEST_BYTES >> 10),
                _ => "One frame".to_owned(),
            };
            let replicated = match row.replicated_bytes_max {
                0 => "Nothing".to_owned(),
                bytes => format!("{} KiB", bytes >> 10),
            };
            format!("| `{op:?}` | {needs} | {read} | {replicated} |")
        });
        crate::admin::manual::assert_has_table(rows);
    }
}
