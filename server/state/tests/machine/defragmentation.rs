//! Defragmentation changes nothing that a client or a peer can see.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::select;
use quorate_protocol::request::{Create, Delete, SetData};
use quorate_protocol::{AclEntry, Password, Zxid};
use quorate_state::kv::{self, Keys, Op, Put, Request, Secret};
use quorate_state::{
    Action, Command, Connection, Defragmentation, Defragmented, Origin, Reply, Rules, State, Write,
};

fn apply(state: &mut State, sequence: u64, action: Action) -> Reply {
    let connection = Connection {
        server: 1,
        number: 1,
    };
    let command = Command {
        time_ms: 0,
        origin: Origin {
            connection,
            sequence,
        },
        rules: Rules::default(),
        action,
    };
    state.apply(Zxid(state.last_zxid().0 + 1), command).reply
}

fn apply_kv(state: &mut State, request: Request) {
    let mut command = kv::Command::of_server(request);
    command.quota_bytes = u64::MAX;
    apply(state, 0, Action::Kv(command));
}

fn new_state() -> State {
    let (mut state, password) = (State::new(), Password::new([1; 16]));
    let timeout_ms = 1_000;
    apply(
        &mut state,
        0,
        Action::OpenSession {
            timeout_ms,
            password,
        },
    );
    let secret = Secret::drawn(|_| {});
    apply_kv(&mut state, Request::Open { secret });
    state
}

/// Writes the znode and the key with this number, or deletes them if there is no `length`.
fn write(state: &mut State, number: u8, length: Option<usize>) {
    let (path, data) = (
        format!("/{number:040}"),
        length.map(|it| Bytes::from(vec![number; it])),
    );
    let (key, version) = (Bytes::from(path.clone()), -1);
    let write = match (data.clone(), state.stat(&path)) {
        (None, _) => Write::Delete(Delete { path, version }),
        (data, Some(_)) => Write::SetData(SetData {
            path,
            data,
            version,
        }),
        (data, None) => Write::Create(Create {
            path,
            data,
            acl: vec![AclEntry::open()],
            flags: 0,
        }),
    };
    let (session, sequence) = state
        .sessions()
        .map(|(id, it)| (id, it.next_sequence()))
        .next()
        .unwrap();
    let identities = Arc::default();
    let reply = apply(
        state,
        sequence,
        Action::Write {
            session,
            identities,
            write,
            advances_enabled: false,
        },
    );
    assert!(
        length.is_none() || matches!(reply, Reply::Write(Ok(_))),
        "{reply:?}"
    );
    let op = match data {
        None => Op::Delete(kv::Delete {
            keys: Keys::one(key),
            wants_previous: false,
        }),
        value => Op::Put(Put {
            key,
            value,
            lease: Some(0),
            wants_previous: false,
        }),
    };
    apply_kv(state, Request::Op(op));
    if number.is_multiple_of(16) {
        let revision = state.kv().unwrap().revision();
        apply_kv(state, Request::Compact { revision });
        apply_kv(state, Request::Sweep);
    }
}

fn snapshot(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.view().write(&mut bytes).unwrap();
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_defragmented_state_equals_one_that_was_left_alone(
        writes in prop::collection::vec((any::<u8>(), prop::option::of(select(vec![10, 3_000, 4_000, 50_000])), any::<bool>()), 500..900)
    ) {
        let (mut state, mut untouched, mut pass) = (new_state(), new_state(), Defragmentation::default());
        for (number, length, takes_step) in writes {
            write(&mut state, number, length);
            write(&mut untouched, number, length);
            if takes_step && state.defragment(&mut pass) == Defragmented::Completely {
                pass = Defragmentation::default();
            }
        }
        prop_assert!(state.freed_bytes() > 0);
        prop_assert_eq!(state.footprint(), untouched.footprint());
        prop_assert!(snapshot(&state) == snapshot(&untouched));
    }
}

#[test]
fn nothing_is_copied_while_a_view_holds_the_originals() {
    let (mut state, mut pass) = (new_state(), Defragmentation::default());
    let view = state.view();
    assert_eq!(state.defragment(&mut pass), Defragmented::Blocked);
    drop(view);
    let frozen = state.kv().unwrap().freeze();
    assert_eq!(state.defragment(&mut pass), Defragmented::Blocked);
    drop(frozen);
    assert_ne!(state.defragment(&mut pass), Defragmented::Blocked);
}
