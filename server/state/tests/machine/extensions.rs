//! What the first release with extended writes has stored is read, and written alike.

use std::sync::Arc;

use quorate_protocol::extension::{CheckStat, ExtendedWrite, Subtree};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Check, Create, Delete};
use quorate_protocol::{AclEntry, Password, Perms, Stat, Zxid};
use quorate_state::{Action, Command, Connection, Origin, Reply, Rules, State, Write};

fn command(sequence: u64, action: Action) -> Command {
    let connection = Connection {
        server: 1,
        number: 1,
    };
    Command {
        time_ms: 1,
        origin: Origin {
            connection,
            sequence,
        },
        rules: Rules::default(),
        action,
    }
}

/// A command with each of them, and the state after it.
fn sample() -> (Command, State) {
    let mut state = State::new();
    let open = Action::OpenSession {
        timeout_ms: 1000,
        password: Password::default(),
    };
    let Reply::Session(Some(grant)) = state.apply(Zxid(1), command(0, open)).reply else {
        panic!("a session opens");
    };
    let create = |path: &str, entry| {
        let (path, data) = (path.to_owned(), Some("data".into()));
        ExtendedWrite::CreateIfNotExists(Create {
            path,
            data,
            acl: vec![entry],
            flags: 0,
        })
    };
    let (missing, version) = (|| "/missing".to_owned(), -1);
    let writes = [
        ExtendedWrite::CheckStat(CheckStat {
            path: "/zookeeper/quota".to_owned(),
            version,
            stat: Stat::default(),
        }),
        ExtendedWrite::CheckNotExists(Check {
            path: missing(),
            version,
        }),
        ExtendedWrite::TryRemove(Delete {
            path: missing(),
            version,
        }),
        ExtendedWrite::RemoveRecursive(Subtree {
            path: missing(),
            limit: 9,
        }),
        create(
            "/a",
            AclEntry::new(Perms::CREATE, "world", "anyone").inherited(),
        ),
        create("/a/b", AclEntry::open()),
    ];
    let write = Write::Multi(writes.map(MultiOp::Extended).into());
    let command = command(
        1,
        Action::Write {
            session: grant.session,
            identities: Arc::new([]),
            write,
            advances_enabled: false,
        },
    );
    state.apply(Zxid(2), command.clone());
    (command, state)
}

#[test]
fn the_third_versions_of_command_and_snapshot_stay_as_they_are() {
    let (command, state) = sample();
    assert!(state.stat("/a/b").is_some());
    let mut snapshot = Vec::new();
    state.view().write(&mut snapshot).unwrap();
    let stored = include_bytes!("../formats/command-3.bin");
    assert_eq!(
        (stored[0], Command::decode(stored).unwrap()),
        (3, command.clone())
    );
    assert_eq!(command.encode(0).unwrap(), &stored[..]);
    let stored = include_bytes!("../formats/snapshot-3.bin");
    assert_eq!(
        State::load(&mut &stored[..]).unwrap().digest(),
        state.digest()
    );
    assert_eq!(snapshot, stored);
}
