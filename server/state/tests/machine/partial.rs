//! A partial state equals the whole state within its scope, whatever is written outside it.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::select;
use quorate_protocol::extension::{CheckStat, ExtendedWrite, Subtree};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Create, Delete, SetData};
use quorate_protocol::{AclEntry, Password, SessionId, Stat, Zxid};
use quorate_state::kv::{self, Compare, Keys, Op, Put, Relation, Request, Secret, Target, Txn};
use quorate_state::{
    Action, Command, Connection, Digester, Origin, PartialState, Rules, Scope, SnapshotError,
    State, Write, digest_in_stub,
};

const PATHS: [&str; 6] = ["/a", "/a/in", "/a/in/x", "/a/inner", "/b", "/b/y"];
const KEYS: [&str; 4] = ["in/a", "in/b", "out/a", "out/b"];

fn value() -> impl Strategy<Value = Bytes> {
    let lengths = select(vec![1, 64, 65, 68, 69, 83, 84, 85, 900, 2_000]);
    (lengths, 0..2_u8).prop_map(|(length, last)| [vec![7; length - 1], vec![last]].concat().into())
}

fn create(path: &str, data: Bytes, flags: i32) -> MultiOp {
    MultiOp::Create(Create {
        path: path.to_owned(),
        data: Some(data),
        acl: vec![AclEntry::open()],
        flags,
    })
}

fn set(path: &str, data: Bytes, version: i32) -> MultiOp {
    let (path, data) = (path.to_owned(), Some(data));
    MultiOp::SetData(SetData {
        path,
        data,
        version,
    })
}

fn check_length(path: &str, data_length: i32) -> MultiOp {
    let any = Zxid(-1);
    let stat = Stat {
        czxid: any,
        mzxid: any,
        ctime: -1,
        mtime: -1,
        version: -1,
        cversion: -1,
        aversion: -1,
        ephemeral_owner: -1,
        data_length,
        num_children: -1,
        pzxid: any,
    };
    MultiOp::Extended(ExtendedWrite::CheckStat(CheckStat {
        path: path.to_owned(),
        version: -1,
        stat,
    }))
}

fn multi(ops: Vec<MultiOp>) -> Action {
    Action::Write {
        session: SessionId::new((1 << 56) | 1).unwrap(),
        identities: Arc::new([]),
        write: Write::Multi(ops),
        advances_enabled: false,
    }
}

fn znode_action() -> impl Strategy<Value = Action> {
    let path = || select(PATHS.to_vec());
    let op = prop_oneof![
        8 => (path(), value(), select(vec![0, 0, 0, 1, 2]))
            .prop_map(|(path, data, flags)| create(path, data, flags)),
        12 => (path(), value(), select(vec![-1, -1, -1, 1]))
            .prop_map(|(path, data, version)| set(path, data, version)),
        2 => path().prop_map(|path| MultiOp::Delete(Delete { path: path.to_owned(), version: -1 })),
        1 => path().prop_map(|path| MultiOp::Extended(ExtendedWrite::RemoveRecursive(Subtree {
            path: path.to_owned(),
            limit: 3,
        }))),
        1 => (path(), value()).prop_map(|(path, data)| check_length(path, data.len().try_into().unwrap())),
    ];
    prop::collection::vec(op, 1..3).prop_map(multi)
}

fn request(request: Request, quota_bytes: u64) -> Action {
    Action::Kv(Box::new(kv::Command {
        caller: kv::Caller::Nobody,
        quota_bytes,
        request,
    }))
}

fn put(key: &'static str, value: Option<Bytes>) -> Op {
    Op::Put(Put {
        key: key.into(),
        value,
        lease: Some(0),
        wants_previous: false,
    })
}

fn key_action(quota_bytes: u64) -> impl Strategy<Value = Action> {
    let key = || select(KEYS.to_vec());
    let op = move || {
        (key(), prop::option::weighted(0.9, value())).prop_map(|(key, value)| put(key, value))
    };
    let relations = select(vec![Relation::Equal, Relation::Greater, Relation::Less]);
    let txn =
        (key(), relations, value(), op(), op()).prop_map(|(key, relation, value, yes, no)| {
            Op::Txn(Txn {
                compare: vec![Compare {
                    keys: Keys::one(key.into()),
                    relation,
                    target: Target::Value(value),
                }],
                success: vec![yes],
                failure: vec![no],
            })
        });
    prop_oneof![
        12 => op().prop_map(Request::Op),
        2 => txn.prop_map(Request::Op),
        2 => (2..30_i64).prop_map(|revision| Request::Compact { revision }),
        2 => Just(Request::Sweep),
        1 => Just(Request::Alarm { is_full: false }),
    ]
    .prop_map(move |it| request(it, quota_bytes))
}

/// The actions as commands of one session, after the setup of both APIs and a hard quota on `/b`.
fn commands(actions: Vec<Action>, enforce_quota: bool) -> Vec<(Zxid, Command)> {
    let secret = Secret::drawn(|_| {});
    let limits = Bytes::from("byteHardLimit=2500");
    let setup = [
        Action::OpenSession {
            timeout_ms: 1_000,
            password: Password::default(),
        },
        request(Request::Open { secret }, 0),
        multi(PATHS.map(|path| create(path, "new".into(), 0)).into()),
        multi(vec![
            create("/zookeeper/quota/b", Bytes::new(), 0),
            create("/zookeeper/quota/b/zookeeper_limits", limits, 0),
        ]),
    ];
    let mut sent = 0;
    let command = |action| {
        let sequence = sent;
        sent += u64::from(!matches!(action, Action::Kv(_)));
        let connection = Connection {
            server: 1,
            number: 1,
        };
        Command {
            time_ms: 0,
            origin: Origin {
                connection,
                sequence,
            },
            rules: Rules {
                enforce_quota,
                ..Rules::default()
            },
            action,
        }
    };
    let commands = setup.into_iter().chain(actions).map(command);
    (1..).map(Zxid).zip(commands).collect()
}

fn whole(commands: &[(Zxid, Command)]) -> State {
    let mut state = State::new();
    for (zxid, command) in commands {
        state.apply(*zxid, command.clone());
    }
    state
}

fn stored(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.view().write(&mut bytes).unwrap();
    bytes
}

/// Loads a snapshot after `covered` commands and applies the rest, widening the scope if it has to.
fn partial(commands: &[(Zxid, Command)], covered: usize, scope: &Scope) -> PartialState {
    let snapshot = stored(&whole(&commands[..covered]));
    let mut state = PartialState::load(&mut &snapshot[..], scope, u64::MAX).unwrap();
    for (zxid, command) in &commands[covered..] {
        if let Err(error) = state.apply(*zxid, command.clone()) {
            assert_ne!(error.needed, *scope);
            return partial(commands, covered, &error.needed);
        }
    }
    state
}

fn contents(state: &State, scope: &Scope) -> Vec<String> {
    let mut found = vec![format!("{:?}", state.last_zxid())];
    match scope {
        Scope::Znodes(top) => {
            let view = state.view();
            let Ok(()) = view.for_each_znode_below::<Infallible>(top, |path, znode, stat| {
                found.push(format!("{path} {:?} {stat:?}", znode.data));
                Ok(())
            });
            let parent = view.for_each_znode_below("/a", |_, it, _| {
                Err(format!("{:?}", (it.data, it.version, it.children_created)))
            });
            found.extend(parent.err());
        }
        Scope::Keys(prefix) => {
            let store = state.kv().unwrap();
            let pairs = store.pairs(&Keys::with_prefix(prefix.clone()));
            found.extend(pairs.map(|pair| format!("{pair:?}")));
            found.push(store.revision().to_string());
        }
        _ => unreachable!(),
    }
    found
}

/// The name and version of each znode or key in the scope, with its value.
fn values(state: &State, scope: &Scope) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    match scope {
        Scope::Znodes(top) => {
            let view = state.view();
            let Ok(()) = view.for_each_znode_below::<Infallible>(top, |path, znode, _| {
                let data = znode.data.unwrap_or_default().to_vec();
                found.push((format!("{path} {}", znode.version), data));
                Ok(())
            });
        }
        Scope::Keys(prefix) => {
            let keys = Keys::with_prefix(prefix.clone());
            for pair in state.kv().unwrap().pairs(&keys) {
                let name = format!("{:?} {}", pair.key, pair.mod_revision);
                found.push((name, pair.value.to_vec()));
            }
        }
        _ => unreachable!(),
    }
    found
}

fn scopes() -> [Scope; 2] {
    [Scope::Znodes("/a/in".to_owned()), Scope::Keys("in/".into())]
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    select(vec![8_000, 1 << 30]).prop_flat_map(|quota_bytes| {
        prop::collection::vec(prop_oneof![znode_action(), key_action(quota_bytes)], 0..70)
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(600)
    })]

    #[test]
    fn the_scope_is_exact_in_the_state_and_in_a_stored_excerpt(
        actions in actions(),
        enforce_quota in any::<bool>(),
        covered in any::<prop::sample::Index>(),
    ) {
        let commands = commands(actions, enforce_quota);
        for scope in scopes() {
            let expected = contents(&whole(&commands), &scope);
            let state = partial(&commands, covered.index(commands.len()), &scope);
            prop_assert_eq!(&contents(state.state(), &scope), &expected);
            let excerpt = State::load(&mut &stored(&state.excerpt(&scope).unwrap())[..]).unwrap();
            prop_assert_eq!(&contents(&excerpt, &scope), &expected);
            prop_assert!(excerpt.stat("/b").is_none());
            let outside = Keys::with_prefix("out/".into());
            prop_assert!(excerpt.kv().is_none_or(|store| store.pairs(&outside).count() == 0));
        }
    }

    #[test]
    fn each_stub_stands_for_the_value_that_the_replicas_have(
        actions in actions(),
        enforce_quota in any::<bool>(),
        covered in any::<prop::sample::Index>(),
    ) {
        let commands = commands(actions, enforce_quota);
        for scope in scopes() {
            // A value's digest is its position in this list.
            let seen = Arc::new(Mutex::new(Vec::new()));
            let list = Arc::clone(&seen);
            let digester = Digester::new(move |value| {
                let mut list = list.lock().unwrap();
                list.push(value.to_vec());
                (list.len() as u128 - 1).to_le_bytes()
            });
            let digests = Scope::Digests(Box::new(scope.clone()), digester);
            let state = partial(&commands, covered.index(commands.len()), &digests);
            let mut found = values(&state.excerpt(&digests).unwrap(), &scope);
            for (_, value) in found.iter_mut().filter(|_| state.has_digests()) {
                if let Some((length, digest)) = digest_in_stub(value) {
                    let position = usize::try_from(u128::from_le_bytes(digest)).unwrap();
                    value.clone_from(&seen.lock().unwrap()[position]);
                    prop_assert_eq!(value.len(), length);
                }
            }
            prop_assert_eq!(found, values(&whole(&commands), &scope));
        }
    }
}

#[test]
fn values_outside_the_scope_take_no_memory_in_a_snapshot_or_a_command() {
    let large = Bytes::from(vec![0; 1 << 20]);
    let actions = vec![
        multi(vec![set("/a/inner", large.clone(), -1)]),
        request(Request::Op(put("out/a", Some(large))), 1 << 30),
    ];
    let commands = commands(actions, false);
    assert!(partial(&commands, 0, &Scope::All).bytes() > 2 << 20);
    let snapshot = stored(&whole(&commands));
    let load = |scope| PartialState::load(&mut &snapshot[..], &scope, 10_000);
    for scope in scopes() {
        assert!(partial(&commands, 0, &scope).bytes() < 10_000);
        load(scope).unwrap();
    }
    for scope in [Scope::Znodes("/a".to_owned()), Scope::Keys("out/".into())] {
        assert!(matches!(load(scope.clone()), Err(SnapshotError::Io(_))));
        let digests = Scope::Digests(Box::new(scope), Digester::new(|_| [0; 16]));
        assert!(partial(&commands, 0, &digests).bytes() < 10_000);
        load(digests).unwrap();
    }
}
