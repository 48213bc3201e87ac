//! The history follows applied commands, stays within its limits, and survives a restart.

use std::sync::Arc;

use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Create, Delete, SetAcl, SetData};
use quorate_protocol::{AclEntry, Id, Password, Perms, Response, SessionId, Zxid};
use quorate_state::{
    Action, Command, Connection, OpError, Origin, Reader, Reply, Rules, State, Write,
};

use crate::locks::history::{History, TENURES_MAX, TENURES_PER_LOCK_MAX};
use crate::locks::observe::{Actor, Moment, Step};
use crate::locks::{Cause, HistoryFile, HistoryQuery, Kind, Locks, Tenure, merged};
use crate::storage::file::RealDisk;

/// A state and its locks. The time of each command is its zxid.
#[derive(Default)]
struct Scene {
    state: State,
    locks: Locks,
    log: Vec<Command>,
}

impl Scene {
    fn replay(&mut self, command: Command) -> Reply {
        self.log.push(command.clone());
        let (zxid, actor) = (Zxid(command.time_ms), Actor::of(&command));
        let applied = self.state.apply(zxid, command);
        let now = Moment {
            time_ms: zxid.0,
            is_new: true,
        };
        let step = Step::of_command(
            (actor, now),
            &applied.changes,
            None,
            &self.state,
            usize::MAX,
        );
        self.locks.apply(self.locks.tracker(), step);
        applied.reply
    }

    fn apply(&mut self, number: u64, sequence: u64, action: Action) -> Reply {
        let connection = Connection { server: 1, number };
        self.replay(Command {
            time_ms: self.state.last_zxid().0 + 1,
            origin: Origin {
                connection,
                sequence,
            },
            rules: Rules::default(),
            action,
        })
    }

    fn open(&mut self) -> SessionId {
        let open = Action::OpenSession {
            timeout_ms: 1000,
            password: Password::new([1; 16]),
        };
        match self.apply(self.log.len() as u64 + 1, 0, open) {
            Reply::Session(Some(grant)) => grant.session,
            other => panic!("{other:?}"),
        }
    }

    fn of_session(&mut self, session: SessionId, action: Action) -> Reply {
        let known = *self.state.session(session).unwrap();
        self.apply(known.connection().number, known.next_sequence(), action)
    }

    fn write(&mut self, session: SessionId, write: Write) -> Reply {
        let identities = Arc::from([Id::new("ip", "192.0.2.7"), Id::new("digest", "ann:hash")]);
        let action = Action::Write {
            session,
            identities,
            write,
            advances_enabled: false,
        };
        self.of_session(session, action)
    }

    fn create(&mut self, session: SessionId, path: &str, data: &'static str, flags: i32) -> String {
        let (path, data, acl) = (path.to_owned(), Some(data.into()), vec![AclEntry::open()]);
        match self.write(
            session,
            Write::Create(Create {
                path,
                data,
                acl,
                flags,
            }),
        ) {
            Reply::Write(Ok(Response::Path(path))) => path.into_owned(),
            other => panic!("{other:?}"),
        }
    }

    /// Queues a new session for the election `/e`.
    fn join(&mut self, identity: &'static str) -> (SessionId, String) {
        let session = self.open();
        if self.state.stat("/e").is_none() {
            self.create(session, "/e", "", 0);
        }
        (session, self.create(session, "/e/latch-", identity, 3))
    }

    fn delete(&mut self, session: SessionId, path: String) {
        self.write(session, Write::Delete(Delete { path, version: -1 }));
    }

    /// `connection` 0 is the leader's timer, and any other an administrator.
    fn expire(&mut self, session: SessionId, connection: u64) {
        let attached_at = self.state.session(session).unwrap().attached_at;
        let action = Action::ExpireSession {
            session,
            attached_at,
            next_sequence: None,
        };
        self.apply(connection, 0, action);
    }

    /// The oldest first.
    fn history(&self) -> Vec<Tenure> {
        let mut history = self.locks.history(&HistoryQuery::new("/e", None, None));
        history.sort_by_key(|tenure| tenure.created);
        history
    }
}

fn index_of(state: &State, capacity: usize) -> Locks {
    let locks = Locks::new(capacity, 10);
    locks.rebuild(state);
    locks
}

fn causes(history: &[Tenure]) -> Vec<(&str, Option<Cause>)> {
    history.iter().map(|it| (&*it.identity, it.cause)).collect()
}

#[test]
fn a_pair_is_one_contender_that_kazoo_waits_for_while_it_has_its_companion() {
    let mut scene = Scene {
        locks: Locks::new(10, 10),
        ..Scene::default()
    };
    let (ours, kazoo) = (scene.open(), scene.open());
    scene.create(ours, "/e", "", 0);
    let mark = "/e/_c_00112233445566778899aabbccddeeff-";
    let create = |name| {
        MultiOp::Create(Create {
            path: format!("{mark}{name}"),
            data: Some("ours".into()),
            acl: vec![AclEntry::open()],
            flags: 3,
        })
    };
    scene.write(
        ours,
        Write::Multi(vec![create("lock-"), create("kazoo-__lock__")]),
    );
    scene.create(kazoo, "/e/a__lock__", "kazoo", 3);
    for locks in [&scene.locks, &index_of(&scene.state, 10)] {
        let lock = locks.get("/e").unwrap();
        assert_eq!((lock.holders.len(), lock.waiting.len()), (1, 1));
        assert_eq!(locks.contention(0).0["/e"].contenders, 2);
        assert!(locks.conflicts(1).is_empty());
    }
    assert_eq!(causes(&scene.history()), [("ours", None)]);
    scene.delete(kazoo, format!("{mark}kazoo-__lock__0000000001"));
    assert_eq!(scene.locks.conflicts(1).len(), 1);
}

#[test]
fn each_tenure_has_its_holder_its_times_and_the_cause_of_its_end() {
    let mut scene = Scene::default();
    let [a, b, c, d, e, f, waiter, _] =
        ["a", "b", "c", "d", "e", "f", "waiter", "g"].map(|it| scene.join(it));
    scene.delete(waiter.0, waiter.1);
    scene.delete(a.0, a.1);
    let request = SetData {
        path: b.1.clone(),
        data: Some("__REVOKE__ maintenance".into()),
        version: -1,
    };
    scene.write(a.0, Write::SetData(request));
    scene.delete(b.0, b.1);
    scene.delete(a.0, c.1);
    scene.expire(d.0, 0);
    scene.expire(e.0, 99);
    scene.of_session(f.0, Action::CloseSession { session: f.0 });

    let history = scene.history();
    let expected = [
        ("a", Some(Cause::Released)),
        ("b", Some(Cause::SteppedDown)),
        ("c", Some(Cause::Deleted)),
        ("d", Some(Cause::SessionExpired)),
        ("e", Some(Cause::SessionEnded)),
        ("f", Some(Cause::SessionClosed)),
        ("g", None),
    ];
    assert_eq!(causes(&history), expected);
    assert!(
        history
            .windows(2)
            .all(|pair| pair[0].until_ms == Some(pair[1].since_ms)),
        "{history:?}"
    );
    assert_eq!(history[1].reason.as_deref(), Some("maintenance"));
    assert_eq!(
        history[2].by,
        Some(format!("ann at 192.0.2.7 (session {})", a.0))
    );
    assert_eq!(history[3].address.as_deref(), Some("192.0.2.7"));
}

#[test]
fn a_restart_keeps_the_history_whether_the_log_is_replayed_before_or_after_the_file_is_read() {
    let mut scene = Scene::default();
    let [a, b, _] = ["a", "b", "c"].map(|it| scene.join(it));
    scene.expire(a.0, 0);
    let directory = tempfile::tempdir().unwrap();
    let file = HistoryFile::new(Arc::new(RealDisk), directory.path());
    file.save(&scene.locks, None).unwrap();
    let saved_at = scene.log.len();
    scene.delete(b.0, b.1);

    for (snapshot_at, is_read_first) in [(0, true), (0, false), (saved_at, true), (saved_at, false)]
    {
        let mut restarted = Scene::default();
        let (in_snapshot, tail) = scene.log.split_at(snapshot_at);
        in_snapshot
            .iter()
            .for_each(|command| drop(restarted.replay(command.clone())));
        restarted.locks = index_of(&restarted.state, usize::MAX);
        if is_read_first {
            file.load(&restarted.locks).unwrap();
        }
        tail.iter()
            .for_each(|command| drop(restarted.replay(command.clone())));
        if !is_read_first {
            file.load(&restarted.locks).unwrap();
        }
        let (found, expected) = (restarted.history(), scene.history());
        assert_eq!(
            (causes(&found), &found[..2]),
            (causes(&expected), &expected[..2]),
            "{snapshot_at}"
        );
    }
}

#[test]
fn an_index_beyond_its_capacity_is_dropped_whole_and_rebuilt_when_half_fits() {
    let mut scene = Scene::default();
    scene.locks = index_of(&scene.state, 4);
    let [a, b, c, _] = ["a", "b", "c", "d"].map(|it| scene.join(it));
    let lock = scene.locks.paths()[0].0.clone();
    assert_eq!(scene.locks.paths(), [(lock.clone(), 4)]);
    let contenders = |locks: &Locks| locks.contention(0).0.get("/e").map(|it| it.contenders);
    assert_eq!(contenders(&scene.locks), Some(4));
    scene.join("e");
    assert_eq!(contenders(&scene.locks), None);
    assert!(index_of(&scene.state, 4).is_suspended());
    for (session, _) in [a, b, c] {
        scene.locks.resume(&scene.state);
        assert!(scene.locks.is_suspended() && scene.locks.paths().is_empty());
        scene.expire(session, 0);
    }
    scene.locks.resume(&scene.state);
    assert!(!scene.locks.is_suspended());
    assert_eq!(scene.locks.get(&lock).unwrap().holders[0].identity, "d");
    assert_eq!(contenders(&scene.locks), Some(2));
}

#[test]
fn an_end_that_a_snapshot_hides_is_unknown_until_a_peer_supplies_it() {
    let mut scene = Scene::default();
    let [a, _] = ["a", "b"].map(|it| scene.join(it));
    let lagging = index_of(&scene.state, usize::MAX);
    scene.expire(a.0, 0);
    lagging.rebuild(&scene.state);
    let own = lagging.history(&HistoryQuery::new("/", None, None));
    assert!(
        causes(&own).contains(&("a", Some(Cause::Unknown))),
        "{own:?}"
    );
    let mut both = merged(own.into_iter().chain(scene.history()));
    both.sort_by_key(|tenure| tenure.created);
    assert_eq!(both, scene.history());
}

#[test]
fn busy_locks_do_not_evict_an_election_and_no_lock_exceeds_its_share() {
    let tenure = |lock: String, kind, at: usize| Tenure {
        znode: format!("{lock}/{at}"),
        lock,
        kind,
        since_ms: i64::try_from(at).unwrap(),
        until_ms: i64::try_from(at).ok(),
        cause: Some(Cause::Released),
        ..Tenure::default()
    };
    let mut history = History::default();
    history.add(tenure("/election".to_owned(), Kind::Election, 0));
    for at in 1..=2 * TENURES_MAX {
        history.add(tenure(format!("/keys/{at}"), Kind::Lock, at));
        history.add(tenure("/flapping".to_owned(), Kind::Election, at));
    }
    let count = |prefix: &str| history.select(|lock| lock.starts_with(prefix)).len();
    assert_eq!(
        ["/election", "/flapping", "/keys"].map(count),
        [1, TENURES_PER_LOCK_MAX, TENURES_MAX]
    );
}

#[test]
fn a_stored_history_of_version_1_opens_and_a_damaged_one_is_an_error() {
    let sample = include_str!("../samples/lock-history-1.json");
    let directory = tempfile::tempdir().unwrap();
    let load = |text: &str| {
        std::fs::write(directory.path().join("lock-history.json"), text).unwrap();
        let locks = Locks::default();
        let loaded = HistoryFile::new(Arc::new(RealDisk), directory.path()).load(&locks);
        loaded.map(|()| locks.history(&HistoryQuery::new("", None, None)))
    };
    let history = load(sample).unwrap();
    let expired = history
        .iter()
        .find(|it| it.cause == Some(Cause::SessionExpired))
        .unwrap();
    assert!(
        expired.identity == "host-a"
            && expired.token.is_some()
            && expired.last_heard_ms < expired.until_ms
    );
    for damaged in [
        "",
        &sample[..sample.len() / 2],
        &sample.replace(r#""version":1"#, r#""version":2"#),
    ] {
        load(damaged).unwrap_err();
    }
}

#[test]
fn clients_that_queued_before_a_semaphores_first_permit_belong_to_the_semaphore() {
    let mut scene = Scene::default();
    let sessions = [scene.open(), scene.open(), scene.open()];
    scene.create(sessions[0], "/sem", "", 0);
    scene.create(sessions[0], "/sem/locks", "", 0);
    let gates = sessions.map(|it| scene.create(it, "/sem/locks/lock-", "", 3));
    scene.create(sessions[0], "/sem/leases", "", 0);
    for (session, gate) in sessions.into_iter().zip(gates) {
        scene.create(session, "/sem/leases/lease-", "", 3);
        if session != sessions[2] {
            scene.delete(session, gate);
        }
    }
    let lock = scene.locks.get("/sem").unwrap();
    assert_eq!((lock.holders.len(), lock.waiting.len()), (2, 1));
    assert_eq!(scene.locks.paths().len(), 1);
    assert_eq!(
        scene
            .locks
            .history(&HistoryQuery::new("/sem/locks", None, None)),
        []
    );
}

#[test]
fn a_tenure_follows_a_later_name_and_acl_and_takes_no_long_text_from_the_record() {
    let mut scene = Scene::default();
    let (session, path) = scene.join("");
    let set = |path: &str, data: String| {
        let (path, data) = (path.to_owned(), Some(data.into()));
        Write::SetData(SetData {
            path,
            data,
            version: -1,
        })
    };
    scene.write(session, set(&path, "host-7".to_owned()));
    let acl = vec![AclEntry::new(Perms::ALL, "digest", "ann:hash")];
    scene.write(
        session,
        Write::SetAcl(SetAcl {
            path: path.clone(),
            acl,
            version: -1,
        }),
    );
    scene.delete(session, path);
    let name = "x".repeat(60_000);
    let record =
        format!(r#"{{"recipe":"election","node":"latch-0000000001","holderIdentity":"{name}"}}"#);
    scene.write(session, set("/e", record));
    scene.join("__REVOKE__");
    let history = scene.history();
    let found: Vec<_> = history
        .iter()
        .map(|it| (&*it.identity, it.is_restricted))
        .collect();
    assert_eq!(found, [("host-7", true), (&name[..200], false)]);
}

impl Scene {
    /// Reads the holders of `/e` through the virtual znode.
    fn read(&self, range: &str, identities: &[Id]) -> Result<Vec<String>, OpError> {
        let reader = Reader {
            identities,
            session: SessionId::new(1).unwrap(),
            skip_acl: false,
        };
        let znode = format!("/zookeeper/lock-history/{range}/e");
        let Response::Data { data, .. } = self.locks.read_znode(&znode, &self.state, &reader)?
        else {
            panic!("not data");
        };
        let data = String::from_utf8(data.unwrap().to_vec()).unwrap();
        assert!(!data.contains("hash"), "{data}");
        let history: crate::serving::locks::LockHistory = serde_json::from_str(&data).unwrap();
        Ok(history.tenures.into_iter().map(|it| it.identity).collect())
    }
}

#[test]
fn the_virtual_znode_selects_a_time_range() {
    let mut scene = Scene::default();
    for identity in ["a", "b"] {
        let (session, path) = scene.join(identity);
        scene.delete(session, path);
    }
    scene.join("c");
    let b = &scene.history()[1];
    let (since, until) = (b.since_ms, b.until_ms.unwrap());
    for (range, expected) in [
        ("all".to_owned(), &["c", "b", "a"][..]),
        (format!("{until}-"), &["c", "b"]),
        (format!("-{since}"), &["b", "a"]),
        (format!("{since}-{since}"), &["b"]),
    ] {
        assert_eq!(scene.read(&range, &[]).unwrap(), expected, "{range}");
    }
    assert_eq!(scene.read("x-y", &[]), Err(OpError::NoNode));
}

#[test]
fn the_acl_of_a_lock_protects_its_history_after_the_lock_is_deleted_and_created_again() {
    let mut scene = Scene::default();
    let (session, path) = scene.join("secret");
    let (ann, bob) = (
        [Id::new("digest", "ann:hash")],
        [Id::new("digest", "bob:hash")],
    );
    let restrict = |scene: &mut Scene, users: &[&str]| {
        let acl = Vec::from_iter(
            users
                .iter()
                .map(|it| AclEntry::new(Perms::ALL, "digest", it)),
        );
        let path = "/e".to_owned();
        scene.write(
            session,
            Write::SetAcl(SetAcl {
                path,
                acl,
                version: -1,
            }),
        );
    };
    restrict(&mut scene, &["ann:hash"]);
    scene.delete(session, path);
    assert_eq!(scene.read("all", &bob), Err(OpError::NoAuth));
    restrict(&mut scene, &["ann:hash", "bob:hash"]);
    assert_eq!(scene.read("all", &bob).unwrap(), ["secret"]);

    scene.delete(session, "/e".to_owned());
    assert_eq!(scene.read("all", &ann).unwrap(), ["secret"]);
    assert_eq!(scene.read("all", &[]).unwrap(), [""; 0]);
    scene.create(session, "/e", "", 0);
    restrict(&mut scene, &["eve:hash"]);
    let eve = [Id::new("digest", "eve:hash")];
    assert_eq!(scene.read("all", &eve).unwrap(), [""; 0]);
}

#[test]
fn an_acl_that_is_set_after_a_tenure_still_protects_it_when_the_lock_is_deleted() {
    let mut scene = Scene::default();
    let (session, path) = scene.join("secret");
    scene.delete(session, path);
    for user in ["ann:hash", "bob:hash"] {
        let set = SetAcl {
            path: "/e".to_owned(),
            acl: vec![AclEntry::new(Perms::ALL, "digest", user)],
            version: -1,
        };
        scene.write(session, Write::SetAcl(set));
    }
    scene.delete(session, "/e".to_owned());
    let read_by = |user| scene.read("all", &[Id::new("digest", user)]).unwrap();
    assert_eq!(read_by("bob:hash"), ["secret"]);
    assert_eq!(read_by("ann:hash"), [""; 0]);
    assert_eq!(scene.read("all", &[]).unwrap(), [""; 0]);
}

#[test]
fn the_cause_is_the_code_in_the_record_and_only_old_holders_are_judged_by_their_text() {
    let own = r#""node":"latch-0000000000""#;
    let earlier = r#""node":"earlier""#;
    for (notes, code, reason, expected) in [
        (own, "failed", "no progress was possible", Cause::Failed),
        (own, "panicked", "", Cause::Panicked),
        (
            own,
            "relinquished",
            "released by the holder",
            Cause::SteppedDown,
        ),
        (own, "of_a_later_release", "", Cause::SteppedDown),
        (earlier, "failed", "released by the holder", Cause::Released),
        (earlier, "failed", "no progress for 1s", Cause::NoProgress),
    ] {
        let mut scene = Scene::default();
        let (session, path) = scene.join("a");
        let record = format!(
            r#"{{"recipe":"election",{own},"released":true,"reason":"{reason}","tenure":{{{notes},"cause":"{code}"}}}}"#
        );
        let set = SetData {
            path: "/e".to_owned(),
            data: Some(record.into()),
            version: -1,
        };
        let release = vec![
            MultiOp::Delete(Delete { path, version: -1 }),
            MultiOp::SetData(set),
        ];
        scene.write(session, Write::Multi(release));
        assert_eq!(scene.history()[0].cause, Some(expected), "{code}");
        let code = serde_json::to_string(&expected).unwrap();
        assert_eq!(serde_json::from_str::<Cause>(&code).unwrap(), expected);
    }
}

#[test]
fn conflicts_and_disruptions_are_counted_while_they_last() {
    let mut scene = Scene::default();
    let (session, _) = scene.join("a");
    scene.create(session, "/l", "", 0);
    scene.create(
        session,
        "/l/_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-lock-",
        "curator",
        3,
    );
    assert_eq!(scene.locks.conflicts(9), []);
    let kazoo = scene.create(session, "/l/a__lock__", "kazoo", 3);
    assert_eq!(scene.locks.conflicts(9), ["/l".into()]);
    scene.delete(session, kazoo);
    assert_eq!(
        (scene.locks.conflicts(9), scene.locks.disruptions(0)),
        (vec![], vec![])
    );
    scene.expire(session, 0);
    assert_eq!(
        scene.locks.disruptions(0),
        [("/e".to_owned(), 1), ("/l".to_owned(), 1)]
    );
    assert_eq!(scene.locks.disruptions(scene.state.last_zxid().0 + 1), []);
}

#[test]
fn the_holder_of_a_free_lock_has_its_token_even_if_it_dies_before_it_writes_the_record() {
    let mut scene = Scene::default();
    let [holder, waiter] = [scene.open(), scene.open()];
    scene.create(holder, "/e", r#"{"recipe":"lock"}"#, 0);
    let name = "/e/_c_6b1f0c523f0e4a579d350e6c1f4f2a11-lock-";
    let node = scene.create(holder, name, "holder", 3);
    let created = scene.state.stat(&node).unwrap().czxid;
    scene.create(waiter, &name.replace("6b1f", "7c2e"), "waiter", 3);
    scene.expire(holder, 0);

    let history = scene.history();
    // The waiter is first now, but has not been granted the lock.
    assert_eq!(causes(&history), [("holder", Some(Cause::SessionExpired))]);
    assert_eq!(history[0].token, Some(created.0.unsigned_abs()));
}

#[test]
fn a_contender_that_gives_up_during_its_lock_delay_has_no_tenure() {
    let mut scene = Scene::default();
    let session = scene.open();
    scene.create(session, "/e", r#"{"recipe":"lock"}"#, 0);
    let name = "/e/_c_6b1f0c523f0e4a579d350e6c1f4f2a11-lock-";
    let node = scene.create(session, name, "delayed", 3);
    let mark = SetData {
        path: "/e".to_owned(),
        data: Some(r#"{"recipe":"lock","node":"unrecorded","hasLockDelay":true}"#.into()),
        version: -1,
    };
    scene.write(session, Write::Multi(vec![MultiOp::SetData(mark)]));
    scene.delete(session, node);
    assert_eq!(causes(&scene.history()), []);
}

#[test]
fn saving_costs_bytes_in_proportion_to_the_change_and_survives_a_torn_write() {
    let mut scene = Scene::default();
    let mut leader = scene.join("leader");
    let mut flap = |scene: &mut Scene| {
        let previous = std::mem::replace(&mut leader, scene.join("leader"));
        scene.expire(previous.0, 0);
    };
    (0..TENURES_PER_LOCK_MAX).for_each(|_| flap(&mut scene));
    let directory = tempfile::tempdir().unwrap();
    let file = HistoryFile::new(Arc::new(RealDisk), directory.path());
    let path = directory.path().join("lock-history.json");
    let read = || std::fs::read(&path).unwrap();
    // The current tenure has ended, as far as an empty state shows.
    let ended = |locks: &Locks| {
        locks
            .history(&HistoryQuery::new("/", None, None))
            .split_off(1)
    };
    let loaded = || {
        let locks = index_of(&State::new(), usize::MAX);
        file.load(&locks).unwrap();
        locks
    };
    let newest = |locks: &Locks| {
        let mut tenures = ended(locks);
        tenures.retain(|it| it.cause == Some(Cause::SessionExpired));
        tenures.truncate(TENURES_PER_LOCK_MAX / 2);
        tenures
    };
    let (mut saved, mut written) = (file.save(&scene.locks, None).unwrap(), 0);
    for _ in 0..200 {
        let before = read();
        flap(&mut scene);
        saved = file.save(&scene.locks, Some(saved)).unwrap();
        let after = read();
        let changed = before.iter().zip(&after).filter(|(old, new)| old != new);
        written += changed.count() + after.len().saturating_sub(before.len());
        // Earlier releases read it as one document.
        serde_json::from_slice::<serde_json::Value>(&after).unwrap();
        assert_eq!(newest(&loaded()), newest(&scene.locks));
    }
    assert!(written < 200 * read().len() / 20, "{written}");

    let (expected, mut torn) = (newest(&scene.locks), read());
    torn.truncate(torn.len() - 2);
    torn.extend(br#",{"lock":"/l"#);
    std::fs::write(&path, &torn).unwrap();
    assert_eq!(newest(&loaded()), expected);
}

#[test]
fn a_tenure_that_was_saved_while_it_lasted_and_then_evicted_does_not_come_back() {
    let mut scene = Scene::default();
    let directory = tempfile::tempdir().unwrap();
    let file = HistoryFile::new(Arc::new(RealDisk), directory.path());
    let mut saved = None;
    for _ in 0..3 {
        let mut holder = scene.join("holder");
        saved = Some(file.save(&scene.locks, saved).unwrap());
        for _ in 0..=TENURES_PER_LOCK_MAX {
            let previous = std::mem::replace(&mut holder, scene.join("holder"));
            scene.delete(previous.0, previous.1);
        }
        scene.delete(holder.0, holder.1);
    }
    file.save(&scene.locks, saved).unwrap();
    let locks = index_of(&State::new(), usize::MAX);
    file.load(&locks).unwrap();
    let all = HistoryQuery::new("/", None, None);
    assert_eq!(locks.history(&all), scene.locks.history(&all));
}

#[test]
fn a_saved_tenure_does_not_count_as_ended_while_the_index_is_dropped() {
    let mut scene = Scene::default();
    scene.join("holder");
    let directory = tempfile::tempdir().unwrap();
    let file = HistoryFile::new(Arc::new(RealDisk), directory.path());
    file.save(&scene.locks, None).unwrap();
    let (locks, all) = (
        index_of(&scene.state, 0),
        HistoryQuery::new("/", None, None),
    );
    file.load(&locks).unwrap();
    assert_eq!(locks.history(&all), []);
    locks.set_capacity(10);
    locks.resume(&scene.state);
    assert_eq!(locks.history(&all), scene.locks.history(&all));
}
