//! The store against a model that keeps a whole copy of all keys for each revision.

mod conflicts;
mod deletes;
mod extended;
mod pages;

use proptest::prelude::*;

use super::*;
use crate::{Action, Origin, Reply, Rules, State};

const QUOTA: u64 = 1 << 20;

fn open() -> State {
    let mut state = State::new();
    let secret = Secret("secret".into());
    apply_as(&mut state, Caller::Server, Request::Open { secret }).unwrap();
    state
}

/// Through the form in which the log has it.
fn apply_as(state: &mut State, caller: Caller, request: Request) -> Result<Answer, Error> {
    let action = Action::of_kv(Box::new(Command {
        caller,
        quota_bytes: QUOTA,
        request,
    }));
    let command = crate::Command {
        time_ms: 0,
        origin: Origin::default(),
        rules: Rules::default(),
        action,
    };
    let command = crate::Command::decode(&command.encode(0).unwrap()).unwrap();
    match state.apply(Zxid(state.last_zxid().0 + 1), command).reply {
        Reply::Kv(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn run(state: &mut State, request: Request) -> Result<Answer, Error> {
    apply_as(state, Caller::Nobody, request)
}

fn store(state: &State) -> &Store {
    state.kv().unwrap()
}

fn stored(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.view().write(&mut bytes).unwrap();
    bytes
}

fn reloaded(state: &State) -> State {
    State::load(&mut &stored(state)[..]).unwrap()
}

fn keys(key: &'static str, end: &'static str) -> Keys {
    Keys {
        key: key.into(),
        end: end.into(),
    }
}

fn put(key: &'static str, value: impl Into<Bytes>, lease: i64) -> Op {
    Op::Put(Put {
        key: key.into(),
        value: Some(value.into()),
        lease: Some(lease),
        wants_previous: false,
    })
}

fn get(keys: Keys, revision: i64) -> Op {
    Op::Range(Range {
        keys,
        revision,
        ..Range::default()
    })
}

fn delete(keys: Keys) -> Op {
    Op::Delete(Delete {
        keys,
        wants_previous: false,
    })
}

fn txn(success: Vec<Op>, failure: Vec<Op>) -> Op {
    Op::Txn(Txn {
        compare: Vec::new(),
        success,
        failure,
    })
}

fn all_at(state: &State, revision: i64) -> Result<Vec<Pair>, Error> {
    let answer = store(state).read(&Caller::Server, &get(keys("\0", "\0"), revision))?;
    assert_eq!(answer.revision, store(state).revision());
    match answer.done {
        Done::Range(found) => Ok(found.pairs),
        other => panic!("{other:?}"),
    }
}

#[derive(Clone, Debug)]
enum Act {
    /// Puts of different keys, each with a lease or none, at one revision.
    Put(BTreeMap<&'static str, i64>),
    Delete(Keys),
    Grant(i64),
    Revoke(i64),
    /// So many revisions before the newest.
    Compact(i64),
    Sweep,
    Reload,
}

fn act() -> impl Strategy<Value = Act> {
    let key = || prop::sample::select(&["a", "a/", "a/b", "b", "c"][..]);
    let end = prop_oneof![Just(""), Just(""), Just("\0"), key()];
    prop_oneof![
        6 => prop::collection::btree_map(key(), prop_oneof![3 => Just(0), 1 => 1..3_i64], 1..4).prop_map(Act::Put),
        3 => (key(), end).prop_map(|(key, end)| Act::Delete(keys(key, end))),
        2 => (1..3_i64).prop_map(Act::Grant),
        1 => (1..3_i64).prop_map(Act::Revoke),
        2 => (0..4_i64).prop_map(Act::Compact),
        2 => Just(Act::Sweep),
        1 => Just(Act::Reload),
    ]
}

/// All keys at each revision, from 0.
#[derive(Debug)]
struct Model {
    revisions: Vec<BTreeMap<Bytes, Pair>>,
    leases: BTreeSet<i64>,
    compacted: i64,
}

impl Model {
    fn revision(&self) -> i64 {
        i64::try_from(self.revisions.len()).unwrap() - 1
    }

    fn at(&self, revision: i64) -> &BTreeMap<Bytes, Pair> {
        &self.revisions[usize::try_from(revision).unwrap()]
    }

    /// Returns the request, and whether it is to succeed.
    fn take(&mut self, act: &Act) -> (Request, bool) {
        let (revision, mut now) = (self.revision() + 1, self.at(self.revision()).clone());
        let taken = match act {
            Act::Put(puts) => {
                let succeeds = puts
                    .values()
                    .all(|lease| *lease == 0 || self.leases.contains(lease));
                let value = Bytes::from(revision.to_string());
                for (key, lease) in puts.iter().filter(|_| succeeds) {
                    let key = Bytes::from(*key);
                    let (create_revision, version) = now
                        .get(&key)
                        .map_or((revision, 1), |old| (old.create_revision, old.version + 1));
                    let (value, lease, mod_revision) = (value.clone(), *lease, revision);
                    now.insert(
                        key.clone(),
                        Pair {
                            key,
                            value,
                            create_revision,
                            mod_revision,
                            version,
                            lease,
                        },
                    );
                }
                let puts = puts
                    .iter()
                    .map(|(key, lease)| put(key, value.clone(), *lease));
                (Request::Op(txn(puts.collect(), Vec::new())), succeeds)
            }
            Act::Delete(keys) => {
                let Keys { key: first, end } = keys;
                now.retain(|key, _| match &**end {
                    [] => key != first,
                    [0] => key < first,
                    _ => key < first || key >= end,
                });
                (Request::Op(delete(keys.clone())), true)
            }
            Act::Grant(id) => (
                Request::Grant { id: *id, ttl_s: 5 },
                self.leases.insert(*id),
            ),
            Act::Revoke(id) => {
                now.retain(|_, pair| pair.lease != *id);
                (Request::Revoke { id: *id }, self.leases.remove(id))
            }
            Act::Compact(back) => {
                let revision = (self.revision() - back).max(1);
                let succeeds = revision > self.compacted;
                self.compacted = self.compacted.max(revision);
                (Request::Compact { revision }, succeeds)
            }
            Act::Sweep | Act::Reload => (Request::Sweep, true),
        };
        if now != *self.at(self.revision()) {
            self.revisions.push(now);
        }
        taken
    }

    fn events_from(&self, first: i64) -> Vec<Pair> {
        let mut events = Vec::new();
        for revision in first..=self.revision() {
            let (before, after) = (self.at(revision - 1), self.at(revision));
            let gone = before.keys().filter(|key| !after.contains_key(*key));
            events.extend(gone.map(|key| Pair {
                key: key.clone(),
                mod_revision: revision,
                ..Pair::default()
            }));
            events.extend(
                after
                    .values()
                    .filter(|pair| pair.mod_revision == revision)
                    .cloned(),
            );
        }
        events
    }
}

proptest! {
    #[test]
    fn every_revision_and_event_since_the_compaction_is_as_in_the_model(acts in prop::collection::vec(act(), 1..40)) {
        // The second is never reloaded, and the third never swept.
        let (mut state, mut steady, mut unswept) = (open(), open(), open());
        let mut model = Model { revisions: vec![BTreeMap::new(); 2], leases: BTreeSet::new(), compacted: 0 };
        let mut hash_before = None;
        for act in acts {
            if matches!(act, Act::Reload) {
                state = reloaded(&state);
                continue;
            }
            let (frozen, all) = (store(&state).freeze(), get(keys("\0", "\0"), model.compacted));
            let before = store(&state).read(&Caller::Server, &all);
            let (request, succeeds) = model.take(&act);
            if let (Request::Compact { revision }, true) = (&request, succeeds) {
                let hash = store(&state).view().hash_up_to(*revision).unwrap();
                hash_before = Some((hash, store(&state).compacted()));
            }
            let outcome = run(&mut state, request.clone());
            prop_assert_eq!(outcome.is_ok(), succeeds);
            prop_assert_eq!(frozen.read(&Caller::Server, &all), before);
            match request {
                Request::Sweep => unswept.skip(state.last_zxid()),
                _ => prop_assert_eq!(&run(&mut unswept, request.clone()), &outcome),
            }
            prop_assert_eq!(run(&mut steady, request), outcome);
            prop_assert_eq!(stored(&state), stored(&steady));
            prop_assert_eq!(state.audit(1), []);

            let (first, last) = (model.compacted.max(1), model.revision());
            prop_assert_eq!(store(&state).revision(), last);
            prop_assert_eq!(all_at(&state, last + 1), Err(Error::FutureRevision));
            for revision in 1..=last {
                let expected = (revision >= first).then(|| model.at(revision).values().cloned().collect());
                prop_assert_eq!(all_at(&state, revision), expected.ok_or(Error::Compacted));
                match store(&state).events_from(revision) {
                    Some(events) => prop_assert_eq!(events.map(Event::pair).collect::<Vec<_>>(), model.events_from(revision)),
                    None => prop_assert!(revision < first),
                }
                for (keys, from) in [(keys("a/", ""), (revision, 0)), (keys("a", "b"), (revision, 1))] {
                    let scanned = store(&state).events_at(from).map(|events| {
                        events.filter(|event| keys.contains(event.key())).map(Event::pair).collect::<Vec<_>>()
                    });
                    let indexed = store(&state).events_of(&keys, from, usize::MAX);
                    prop_assert_eq!(indexed.map(|events| events.into_iter().map(Event::pair).collect()), scanned);
                }
            }
            for event in store(&state).events_from(first + 1).unwrap() {
                prop_assert_eq!(event.previous(), model.at(event.revision() - 1).get(event.key()).cloned());
            }
            prop_assert_eq!(store(&state).view().hash_up_to(last), store(&unswept).view().hash_up_to(last));
            for never_reloaded in [&steady, &unswept] {
                prop_assert_eq!(store(never_reloaded).view().hash_before_compaction(), hash_before);
            }
        }
    }

    #[test]
    fn a_damaged_snapshot_is_refused_or_equal(index in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut bytes = SAMPLE.to_vec();
        *index.get_mut(&mut bytes) = byte;
        if let Ok(state) = State::load(&mut &bytes[..]) {
            prop_assert_eq!(state.kv().map(Store::digest), sample().kv().map(Store::digest));
        }
    }
}

const SAMPLE: &[u8] = include_bytes!("../../tests/formats/snapshot-2.bin");
const SAMPLE_COMMANDS: &[u8] = include_bytes!("../../tests/formats/commands-2.bin");

/// Each kind of request. What they are stored as must not change.
fn sample_requests() -> Vec<Request> {
    use AuthChange::*;
    let (user, role, hash) = (
        || "bob".to_owned(),
        || "app".to_owned(),
        || Secret("hash".into()),
    );
    let compare = |target| Compare {
        keys: keys("a", ""),
        relation: Relation::Greater,
        target,
    };
    let targets = [
        Target::Version(0),
        Target::Create(0),
        Target::Mod(0),
        Target::Value("".into()),
        Target::Lease(0),
    ];
    let changes = [
        AddUser {
            user: user(),
            hash: Some(hash()),
        },
        AddUser {
            user: ROOT.to_owned(),
            hash: None,
        },
        AddRole { role: role() },
        GrantPermission {
            role: role(),
            permission: Permission {
                keys: keys("a", "b"),
                access: Access::Both,
            },
        },
        GrantRole {
            user: user(),
            role: role(),
        },
        GrantRole {
            user: ROOT.to_owned(),
            role: ROOT.to_owned(),
        },
        ChangePassword {
            user: user(),
            hash: hash(),
        },
        RevokePermission {
            role: role(),
            keys: keys("x", ""),
        },
        RevokeRole {
            user: user(),
            role: ROOT.to_owned(),
        },
        DeleteRole {
            role: ROOT.to_owned(),
        },
        DeleteUser { user: role() },
        Disable,
    ];
    let requests = [
        Request::Open {
            secret: Secret("secret".into()),
        },
        Request::Announce {
            server: 1,
            url: "http://one:2379".to_owned(),
        },
        Request::Grant { id: 7, ttl_s: 60 },
        Request::Grant { id: 0, ttl_s: 0 },
        Request::Op(put("a", "1", 0)),
        Request::Op(put("a", "2", 7)),
        Request::Op(Op::Txn(Txn {
            compare: targets.map(compare).into(),
            success: vec![put("b", "3", 0), get(keys("a", "\0"), 0), put("c", "4", 0)],
            failure: Vec::new(),
        })),
        Request::Op(delete(keys("b", ""))),
        Request::Renew { id: 7 },
        Request::Expire {
            id: 7,
            renewed_at: Zxid(3),
        },
        Request::Revoke { id: 8 },
        Request::Compact { revision: 4 },
        Request::Sweep,
        Request::Alarm { is_full: true },
        import(1, Step::Begin { revision: 9 }),
        import(1, Step::Keys(vec![Pair::default()])),
        import(1, Step::Events(Vec::new())),
        import(1, Step::Leases(vec![(1, 2)])),
        import(1, Step::Finish { revision: 9 }),
    ];
    requests
        .into_iter()
        .chain(changes.map(Request::Auth))
        .chain([Request::Auth(Enable)])
        .collect()
}

fn sample() -> State {
    let mut state = State::new();
    for request in sample_requests() {
        run(&mut state, request).ok();
    }
    state
}

#[test]
fn what_the_first_release_with_the_store_has_written_is_read_and_written_alike() {
    assert_eq!(
        rmp_serde::from_slice::<Vec<Request>>(SAMPLE_COMMANDS).unwrap(),
        sample_requests()
    );
    let state = State::load(&mut &SAMPLE[..]).unwrap();
    let pairs = all_at(&state, 4)
        .unwrap()
        .into_iter()
        .map(|pair| (pair.value, pair.lease));
    assert_eq!(
        pairs.collect::<Vec<_>>(),
        [("2".into(), 7), ("3".into(), 0), ("4".into(), 0)]
    );
    assert!(store(&state).is_full() && store(&state).auth().is_enabled());
    assert_eq!(stored(&sample()), SAMPLE);
}

#[test]
fn without_the_store_snapshots_are_those_of_earlier_releases_and_its_commands_change_nothing() {
    let mut state = State::new();
    assert_eq!(
        run(&mut state, Request::Op(put("a", "", 0))),
        Err(Error::NotOpen)
    );
    assert_eq!(
        (stored(&state)[0], state.digest()),
        (1, State::new().digest())
    );
    assert_eq!(stored(&open())[0], 2);
}

#[test]
fn opening_twice_keeps_keys_and_secret_and_only_a_client_makes_the_state_used() {
    let mut state = open();
    assert!(state.is_unused() && !state.was_written_after(Zxid::ZERO));
    run(&mut state, Request::Op(put("a", "", 0))).unwrap();
    apply_as(
        &mut state,
        Caller::Server,
        Request::Open {
            secret: Secret("other".into()),
        },
    )
    .unwrap();
    assert_eq!(
        (store(&state).key_count(), &*store(&state).secret().0),
        (1, &b"secret"[..])
    );
    assert!(
        !state.is_unused() && state.was_written_after(Zxid(1)) && !state.was_written_after(Zxid(2))
    );
}

#[test]
fn a_transaction_with_a_read_that_fails_writes_nothing() {
    let mut state = open();
    let before = state.digest();
    let op = txn(vec![put("a", "", 0), get(keys("a", ""), 9)], Vec::new());
    assert_eq!(run(&mut state, Request::Op(op)), Err(Error::FutureRevision));
    assert_eq!(state.digest(), before);
}

#[test]
fn of_a_put_with_neither_its_key_nor_its_lease_the_lease_is_missed_as_in_etcd() {
    let put = Put {
        key: "a".into(),
        lease: Some(7),
        ..Put::default()
    };
    assert_eq!(
        run(&mut open(), Request::Op(Op::Put(put))),
        Err(Error::LeaseNotFound)
    );
}

#[test]
fn a_key_may_be_written_once_in_what_one_run_could_do() {
    let (a, gone) = (|| put("a", "", 0), || delete(keys("a", "b")));
    for (op, is_valid) in [
        (txn(vec![a()], vec![a()]), true),
        (txn(vec![txn(vec![a()], vec![gone()])], vec![]), true),
        (txn(vec![gone(), gone()], vec![]), true),
        (txn(vec![], vec![a(), a()]), false),
        (txn(vec![a(), txn(vec![], vec![gone()])], vec![]), false),
        (
            txn(
                vec![txn(vec![gone()], vec![]), txn(vec![], vec![a()])],
                vec![],
            ),
            false,
        ),
    ] {
        assert_eq!(
            op.validate().err(),
            (!is_valid).then_some(Error::DuplicateKey),
            "{op}"
        );
    }
}

#[test]
fn a_keep_alive_before_an_expiry_spares_the_lease_and_one_after_it_fails() {
    let mut state = open();
    let renewed = |state: &mut State, request| {
        run(state, request).unwrap();
        state.last_zxid()
    };
    let renewed_at = renewed(&mut state, Request::Grant { id: 7, ttl_s: 5 });
    run(&mut state, Request::Op(put("a", "", 7))).unwrap();
    let again_at = renewed(&mut state, Request::Renew { id: 7 });
    run(&mut state, Request::Expire { id: 7, renewed_at }).unwrap();
    assert_eq!(store(&state).key_count(), 1);
    run(
        &mut state,
        Request::Expire {
            id: 7,
            renewed_at: again_at,
        },
    )
    .unwrap();
    assert_eq!(store(&state).key_count(), 0);
    assert_eq!(
        run(&mut state, Request::Renew { id: 7 }),
        Err(Error::LeaseNotFound)
    );
}

#[test]
fn at_the_quota_puts_are_refused_until_room_is_made_and_the_alarm_disarmed() {
    let mut state = open();
    let large = || Request::Op(put("a", vec![0; 400 << 10], 0));
    assert!(run(&mut state, large()).is_ok() && run(&mut state, large()).is_ok());
    assert_eq!(run(&mut state, large()), Err(Error::NoSpace));
    assert_eq!(
        run(&mut state, Request::Grant { id: 1, ttl_s: 5 }),
        Err(Error::NoSpace)
    );
    for request in [
        Request::Op(delete(keys("a", ""))),
        Request::Compact { revision: 4 },
        Request::Sweep,
    ] {
        run(&mut state, request).unwrap();
    }
    assert_eq!(run(&mut state, large()), Err(Error::NoSpace));
    run(&mut state, Request::Alarm { is_full: false }).unwrap();
    assert!(run(&mut state, large()).is_ok());
}

#[test]
fn skipped_revisions_are_compacted_and_keys_keep_theirs() {
    let mut state = open();
    run(&mut state, Request::Op(put("a", "", 0))).unwrap();
    state.renew_kv(102, Secret("another".into()));
    let mut state = reloaded(&state);
    assert_eq!(all_at(&state, 101), Err(Error::Compacted));
    assert_eq!(all_at(&state, 102).unwrap()[0].mod_revision, 2);
    assert_eq!(
        run(&mut state, Request::Op(put("a", "", 0)))
            .unwrap()
            .revision,
        103
    );
}

#[test]
fn rights_are_checked_for_all_that_a_request_could_touch() {
    let mut state = sample();
    let bob = Caller::Certificate {
        user: "bob".to_owned(),
    };
    for request in [
        Request::Alarm { is_full: false },
        Request::Op(put("z", "", 7)),
    ] {
        apply_as(&mut state, Caller::Server, request).unwrap();
    }
    let hidden = |op| txn(vec![], vec![txn(vec![], vec![op])]);
    let compare = vec![Compare {
        keys: keys("b", ""),
        relation: Relation::Equal,
        target: Target::Mod(0),
    }];
    for (request, may) in [
        (Request::Op(get(keys("a", "b"), 0)), true),
        (Request::Op(hidden(put("a/b", "", 0))), true),
        (Request::Op(get(keys("a", "\0"), 0)), false),
        (Request::Op(get(keys("a", "b\0"), 0)), false),
        (Request::Op(hidden(get(keys("b", ""), 0))), false),
        (
            Request::Op(hidden(Op::Txn(Txn {
                compare,
                ..Txn::default()
            }))),
            false,
        ),
        (Request::Op(hidden(put("a", "", 7))), false),
        (Request::Renew { id: 7 }, false),
        (Request::Revoke { id: 7 }, false),
        (Request::Compact { revision: 5 }, false),
        (Request::Auth(AuthChange::Disable), false),
    ] {
        let refusal = apply_as(&mut state, bob.clone(), request.clone()).err();
        assert_eq!(
            refusal,
            (!may).then_some(Error::PermissionDenied),
            "{request}"
        );
    }
    assert_eq!(
        run(&mut state, Request::Op(put("a", "", 0))),
        Err(Error::NoUser)
    );
}

#[test]
fn a_token_is_void_once_the_password_has_changed_or_the_user_was_made_anew() {
    let (user, hash) = (|| "bob".to_owned(), || Secret("new".into()));
    for changes in [
        vec![AuthChange::ChangePassword {
            user: user(),
            hash: hash(),
        }],
        vec![
            AuthChange::DeleteUser { user: user() },
            AuthChange::AddUser {
                user: user(),
                hash: Some(hash()),
            },
        ],
        vec![AuthChange::Disable, AuthChange::Enable],
    ] {
        let mut state = sample();
        let token = Caller::Token {
            user: user(),
            revision: store(&state).auth().revision(),
        };
        assert_eq!(store(&state).auth().check_user(&token), Ok(()));
        for change in changes {
            apply_as(&mut state, Caller::Server, Request::Auth(change)).unwrap();
        }
        assert_eq!(
            store(&state).auth().check_user(&token),
            Err(Error::InvalidToken)
        );
    }
}

fn import(id: u64, step: Step) -> Request {
    Request::Import(Import { id, step })
}

#[test]
fn an_import_keeps_revisions_and_leases_and_nobody_else_gets_at_the_store_until_it_is_finished() {
    let pair = |key: &'static str, mod_revision, version, lease| Pair {
        key: key.into(),
        create_revision: 3 * i64::from(version > 0),
        mod_revision,
        version,
        lease,
        ..Pair::default()
    };
    let (old, events) = (
        vec![pair("a", 8, 2, 7), pair("b", 8, 1, 0), pair("c", 3, 1, 7)],
        vec![pair("a", 12, 3, 0), pair("b", 12, 0, 0)],
    );
    let mut state = open();
    for (request, refusal) in [
        (import(1, Step::Begin { revision: 50 }), None),
        (
            import(1, Step::Keys(vec![pair("given up", 50, 1, 9)])),
            None,
        ),
        (import(2, Step::Begin { revision: 10 }), None),
        (
            import(1, Step::Finish { revision: 50 }),
            Some(Error::ImportReplaced),
        ),
        (import(2, Step::Keys(old.clone())), None),
        (
            import(2, Step::Keys(old.clone())),
            Some(Error::ImportOutOfOrder),
        ),
        (
            import(2, Step::Events(vec![pair("a", 10, 3, 0)])),
            Some(Error::ImportOutOfOrder),
        ),
        (
            import(2, Step::Events(vec![pair("a", 12, i64::MAX, 0)])),
            Some(Error::ImportOutOfOrder),
        ),
        (import(2, Step::Events(events.clone())), None),
        (
            import(2, Step::Keys(vec![pair("d", 3, 1, 0)])),
            Some(Error::ImportOutOfOrder),
        ),
        (import(2, Step::Leases(vec![(7, 60)])), None),
        (Request::Op(put("a", "", 0)), Some(Error::Importing)),
        (
            Request::Expire {
                id: 7,
                renewed_at: Zxid(12),
            },
            Some(Error::Importing),
        ),
    ] {
        assert_eq!(run(&mut state, request.clone()).err(), refusal, "{request}");
        assert_eq!(
            (all_at(&state, 0), state.audit(1)),
            (Err(Error::Importing), vec![])
        );
        state = reloaded(&state);
    }
    run(&mut state, import(2, Step::Finish { revision: 12 })).unwrap();
    assert_eq!(
        (all_at(&state, 10), all_at(&state, 11)),
        (Err(Error::Compacted), Ok(old.clone()))
    );
    assert_eq!(
        store(&state)
            .events_from(11)
            .unwrap()
            .map(Event::pair)
            .collect::<Vec<_>>(),
        events
    );
    assert_eq!(
        store(&state)
            .leases()
            .iter()
            .map(|(id, lease)| (*id, lease.ttl_s))
            .collect::<Vec<_>>(),
        [(7, 60)]
    );
    assert_eq!(
        run(&mut state, Request::Revoke { id: 7 }).unwrap().revision,
        13
    );
    assert_eq!(all_at(&state, 0).unwrap(), events[..1]);
    assert_eq!(
        run(&mut state, import(3, Step::Begin { revision: 99 })),
        Err(Error::NotEmpty)
    );
}

#[test]
fn a_key_that_is_imported_twice_in_the_compacted_revision_keeps_both_events() {
    let events = [1, 2].map(|version| Pair {
        key: "a".into(),
        create_revision: 2,
        mod_revision: 2,
        version,
        ..Pair::default()
    });
    let mut state = open();
    for step in [
        Step::Begin { revision: 1 },
        Step::Events(events.to_vec()),
        Step::Finish { revision: 3 },
    ] {
        run(&mut state, import(1, step)).unwrap();
    }
    run(&mut state, Request::Sweep).unwrap();
    state = reloaded(&state);
    assert!(
        store(&state)
            .events_from(2)
            .unwrap()
            .map(Event::pair)
            .eq(events)
    );
    run(&mut state, Request::Compact { revision: 3 }).unwrap();
    run(&mut state, Request::Sweep).unwrap();
    assert_eq!(store(&state).bytes(), 1 + versions::VERSION_BYTES);
}

#[test]
fn a_transaction_whose_ranges_would_fill_the_memory_is_refused_and_writes_nothing() {
    let mut state = open();
    run(&mut state, Request::Op(put("a", vec![0; 500_000], 0))).unwrap();
    let lists = |nested| vec![txn(vec![get(keys("\0", "\0"), 0); 64], vec![]); nested];
    let with_put =
        |nested| Request::Op(txn([lists(nested), vec![put("b", "", 0)]].concat(), vec![]));
    assert_eq!(
        store(&state).read(&Caller::Server, &txn(lists(9), vec![])),
        Err(Error::AnswerTooLarge)
    );
    assert_eq!(run(&mut state, with_put(9)), Err(Error::AnswerTooLarge));
    assert_eq!(run(&mut state, with_put(8)).unwrap().revision, 3);
}

fn with_keys(count: usize) -> State {
    let mut state = open();
    for number in 0..count {
        let put = Op::Put(Put {
            key: format!("k{number:04}").into(),
            value: Some(Bytes::new()),
            lease: Some(0),
            wants_previous: false,
        });
        run(&mut state, Request::Op(put)).unwrap();
    }
    state
}

#[test]
fn the_parts_of_a_split_range_cover_it_exactly() {
    let state = with_keys(100);
    for (whole, sizes) in [
        (keys("k", "\0"), &[40, 40, 20][..]),
        (keys("k0010", "k0090"), &[40, 40]),
        (keys("k0010", ""), &[1]),
        (keys("z", "a"), &[0]),
    ] {
        let (mut rest, mut parts) = (Some(whole.clone()), Vec::<Vec<Pair>>::new());
        while let Some(keys) = rest {
            let first;
            (first, rest) = store(&state).split(&keys, 40);
            parts.push(store(&state).pairs(&first).collect());
        }
        assert_eq!(parts.iter().map(Vec::len).collect::<Vec<_>>(), sizes);
        assert!(store(&state).pairs(&whole).eq(parts.concat()));
    }
}

#[test]
fn the_cost_of_a_range_counts_every_key_that_it_sorts() {
    let state = with_keys(1_600);
    let cost = |op: &Op| store(&state).cost(&Caller::Nobody, op);
    let first = |by| {
        Op::Range(Range {
            keys: keys("k", "l"),
            limit: 1,
            sort: Sort {
                by,
                descends: false,
            },
            ..Range::default()
        })
    };
    let steps_and_pairs = |op| cost(&op).map(|cost| (cost.steps, cost.pairs));
    assert_eq!(steps_and_pairs(first(SortBy::Key)), Ok((8, 1)));
    assert_eq!(steps_and_pairs(first(SortBy::Value)), Ok((1_600, 1)));
    assert_eq!(steps_and_pairs(get(keys("k", "l"), 0)), Ok((1_600, 1_600)));
    let nested = |by| txn(vec![txn(vec![first(by); 64], vec![]); 64], vec![]);
    assert!(cost(&nested(SortBy::Key)).is_ok());
    assert_eq!(cost(&nested(SortBy::Value)), Err(Error::AnswerTooLarge));
}

#[test]
fn the_cost_of_an_old_revision_counts_the_versions_since() {
    let mut state = open();
    let revisions: Vec<i64> = (0..1_000)
        .map(|_| {
            run(&mut state, Request::Op(put("a", "", 0)))
                .unwrap()
                .revision
        })
        .collect();
    let (store, caller) = (store(&state), &Caller::Nobody);
    let old = get(keys("a", ""), revisions[0]);
    assert_eq!(store.cost(caller, &old).unwrap().steps, 1_000);
    assert_eq!(store.freeze().cost(caller, &old), store.cost(caller, &old));
    assert_eq!(store.cost_within(caller, &old, 999), Ok(None));
    assert_eq!(store.cost(caller, &get(keys("a", ""), 0)).unwrap().steps, 1);
    let nested = txn(vec![txn(vec![old; 64], vec![]); 63], vec![]);
    assert_eq!(store.cost(caller, &nested), Err(Error::AnswerTooLarge));
    let empty = txn(vec![get(keys("x", "y"), 0); 100], vec![]);
    assert!(store.cost(caller, &empty).unwrap().steps >= 100);
}

#[test]
fn the_cost_of_a_response_counts_only_live_keys_within_the_limit() {
    let mut state = with_keys(100);
    let before = store(&state).revision();
    run(&mut state, Request::Op(delete(keys("k", "k0080")))).unwrap();
    let cost = |op| store(&state).cost(&Caller::Nobody, &op).unwrap();
    assert_eq!(cost(get(keys("k", "l"), 0)).pairs, 20);
    assert_eq!(cost(get(keys("k", "l"), before)).pairs, 100);
    let with_previous = Delete {
        keys: keys("k", "l"),
        wants_previous: true,
    };
    assert_eq!(cost(Op::Delete(with_previous)).pairs, 20);
    let first = Range {
        keys: keys("k", "l"),
        limit: 1,
        ..Range::default()
    };
    assert_eq!(
        cost(Op::Range(first)).bytes,
        cost(get(keys("k0080", ""), 0)).bytes
    );
}
