//! The contention statistics of lock directories.

use std::sync::Arc;

use quorate_protocol::request::{Create, Delete};
use quorate_protocol::{AclEntry, Password, SessionId, Zxid};
use quorate_state::{Action, Command, Connection, Origin, Reply, Rules, State, Write};

use crate::locks::observe::{Actor, Moment, Step};
use crate::locks::{Contention, Locks};
use crate::metrics::creates_sequential;
use crate::metrics::sequential::SequenceNumbers;

/// A state with one session, and its lock directories.
struct Scene {
    state: State,
    session: SessionId,
    sequence: u64,
    locks: Locks,
    numbers: SequenceNumbers,
    now_ms: i64,
    is_new: bool,
}

impl Scene {
    fn new(max: usize) -> Self {
        let mut scene = Self {
            state: State::new(),
            session: SessionId::new(1).unwrap(),
            sequence: 0,
            locks: Locks::new(usize::MAX, max),
            numbers: SequenceNumbers::default(),
            now_ms: 0,
            is_new: true,
        };
        let open = scene.apply(Action::OpenSession {
            timeout_ms: 1000,
            password: Password::new([1; 16]),
        });
        let Reply::Session(Some(grant)) = open else {
            panic!("{open:?}");
        };
        scene.session = grant.session;
        scene
    }

    fn apply(&mut self, action: Action) -> Reply {
        let zxid = Zxid(self.state.last_zxid().0 + 1);
        let is_sequential =
            matches!(&action, Action::Write { write, .. } if creates_sequential(write));
        let origin = Origin {
            connection: Connection {
                server: 1,
                number: 1,
            },
            sequence: self.sequence,
        };
        self.sequence += 1;
        let command = Command {
            time_ms: 0,
            origin,
            rules: Rules::default(),
            action,
        };
        let applied = self.state.apply(zxid, command);
        let changes = &applied.changes;
        let now = Moment {
            time_ms: self.now_ms,
            is_new: self.is_new,
        };
        if is_sequential {
            self.numbers.on_changes(changes);
        }
        let step = Step::of_command((Actor::Server, now), changes, None, &self.state, usize::MAX);
        self.locks.apply(self.locks.tracker(), step);
        applied.reply
    }

    fn write(&mut self, write: Write) -> Reply {
        self.apply(Action::Write {
            session: self.session,
            identities: Arc::from([]),
            write,
            advances_enabled: false,
        })
    }

    /// The path of the znode, with the number that it got.
    fn create(&mut self, path: &str, flags: i32) -> String {
        let created = self.write(Write::Create(Create {
            path: path.to_owned(),
            data: None,
            acl: vec![AclEntry::open()],
            flags,
        }));
        match created {
            Reply::Write(Ok(quorate_protocol::Response::Path(path))) => path.into_owned(),
            other => panic!("{path}: {other:?}"),
        }
    }

    fn contend(&mut self, prefix: &str) -> String {
        self.create(prefix, 3)
    }

    fn delete(&mut self, path: &str) {
        let deleted = self.write(Write::Delete(Delete {
            path: path.to_owned(),
            version: -1,
        }));
        assert!(matches!(deleted, Reply::Write(Ok(_))), "{deleted:?}");
    }

    fn seen(&self, path: &str) -> Option<Contention> {
        self.locks.contention(self.now_ms).0.remove(path)
    }
}

#[test]
fn a_lock_is_followed_from_its_second_contender_on() {
    let mut scene = Scene::new(10);
    scene.create("/lock", 0);
    let first = scene.contend("/lock/_c_0-lock-");
    assert_eq!(scene.seen("/lock"), None);
    let second = scene.contend("/lock/_c_1-lock-");
    let third = scene.contend("/lock/_c_2-lock-");
    assert_eq!(scene.seen("/lock").unwrap().contenders, 3);
    scene.now_ms = 50;
    scene.delete(&third);
    assert_eq!(scene.seen("/lock").unwrap().handovers, 0, "it held nothing");
    scene.delete(&first);
    let seen = scene.seen("/lock").unwrap();
    assert_eq!((seen.contenders, seen.handovers), (1, 1));
    assert_eq!(seen.waited_ms, 50);
    assert_eq!(seen.waits, [0, 0, 1, 0, 0, 0, 0, 0, 0]);
    scene.delete(&second);
    let seen = scene.seen("/lock").unwrap();
    assert_eq!((seen.contenders, seen.handovers), (0, 1));
    // Whoever comes next need not wait.
    scene.contend("/lock/_c_3-lock-");
    assert_eq!(scene.seen("/lock").unwrap().waits[0], 1);
}

/// As `recipes/src/lock/election/transfer.rs` does it, in one transaction.
#[test]
fn a_candidate_that_is_handed_leadership_stands_in_line_and_follows() {
    let mut scene = Scene::new(10);
    scene.create("/election", 0);
    let leader = scene.contend("/election/_c_0-latch-");
    scene.now_ms = 5;
    let heir = scene.contend("/election/_c_1-latch-");
    let number = leader.rsplit('-').next().unwrap();
    let moved = scene.create(&format!("/election/_c_1-latch-{number}"), 1);
    scene.delete(&heir);
    assert_eq!(scene.seen("/election").unwrap().contenders, 2);
    scene.now_ms = 25;
    scene.delete(&leader);
    let seen = scene.seen("/election").unwrap();
    assert_eq!(
        (seen.contenders, seen.handovers, seen.waited_ms),
        (1, 1, 20)
    );
    scene.delete(&moved);
    assert_eq!(scene.seen("/election").unwrap().contenders, 0);
}

#[test]
fn readers_wait_for_nobody_that_could_be_seen() {
    let mut scene = Scene::new(10);
    scene.create("/lock", 0);
    let writer = scene.contend("/lock/a-__WRIT__");
    let reader = scene.contend("/lock/b-__READ__");
    scene.contend("/lock/c-__WRIT__");
    scene.now_ms = 2_000;
    scene.delete(&writer);
    assert_eq!(scene.seen("/lock").unwrap().waited_ms, 0);
    scene.delete(&reader);
    assert_eq!(scene.seen("/lock").unwrap().waited_ms, 2_000);
}

#[test]
fn queues_timestamps_and_other_numbers_are_no_contenders() {
    let mut scene = Scene::new(10);
    for (path, flags) in [
        ("/queue", 0),
        ("/queue/qn-", 2),
        ("/queue/qn-", 2),
        ("/queue/lock-1734738000", 0),
        ("/queue/lock-1734738001", 0),
    ] {
        scene.create(path, flags);
    }
    assert_eq!(scene.seen("/queue"), None);
    let left = scene.numbers.left(|_| None);
    assert_eq!(left.numbers, u64::try_from(i32::MAX).unwrap() - 1);
}

#[test]
fn there_are_never_more_directories_than_allowed_and_idle_ones_make_room() {
    let mut scene = Scene::new(1);
    for directory in ["/a", "/b"] {
        scene.create(directory, 0);
    }
    let in_a = [scene.contend("/a/n_"), scene.contend("/a/n_")];
    scene.contend("/b/n_");
    scene.contend("/b/n_");
    assert_eq!(scene.seen("/b"), None);
    assert_eq!(scene.locks.contention(0).1, 1);
    for contender in in_a {
        scene.delete(&contender);
    }
    scene.now_ms = 10 * 60 * 1000 + 1;
    scene.contend("/b/n_");
    assert_eq!(scene.seen("/a"), None);
    assert_eq!(scene.seen("/b").unwrap().contenders, 3);
}

#[test]
fn nothing_is_followed_where_that_is_turned_off() {
    let mut scene = Scene::new(0);
    scene.create("/lock", 0);
    scene.contend("/lock/n_");
    scene.contend("/lock/n_");
    assert!(scene.locks.contention(0).0.is_empty());
}

#[test]
fn replayed_commands_change_the_queue_but_not_the_counters() {
    let mut scene = Scene::new(10);
    scene.is_new = false;
    scene.create("/lock", 0);
    let [first, second, _] = ["/lock/n_"; 3].map(|prefix| scene.contend(prefix));
    scene.delete(&first);
    let seen = scene.seen("/lock").unwrap();
    assert_eq!((seen.contenders, seen.handovers), (2, 0));
    scene.is_new = true;
    scene.delete(&second);
    assert_eq!(scene.seen("/lock").unwrap().handovers, 1);
}

#[test]
fn contenders_of_a_replaced_state_are_counted() {
    let mut scene = Scene::new(10);
    scene.create("/lock", 0);
    let [first, ..] = ["/lock/n_"; 3].map(|prefix| scene.contend(prefix));
    scene.delete(&first);
    scene.locks.reset_contention();
    scene.locks.rebuild(&scene.state);
    scene.create("/other", 0);
    let seen = scene.seen("/lock").unwrap();
    assert_eq!((seen.contenders, seen.handovers), (2, 0));
}

#[test]
fn a_semaphore_is_tracked_by_the_directory_of_its_queue_without_its_permits() {
    let mut scene = Scene::new(10);
    scene.create("/sem", 0);
    scene.create("/sem/locks", 0);
    let [first, _] = ["/sem/locks/lock-"; 2].map(|prefix| scene.contend(prefix));
    scene.create("/sem/leases", 0);
    scene.contend("/sem/leases/lease-");
    scene.contend("/sem/leases/lease-");
    scene.now_ms = 7;
    scene.delete(&first);
    let seen = scene.seen("/sem/locks").unwrap();
    assert_eq!((seen.contenders, seen.handovers, seen.waited_ms), (1, 1, 7));
    assert_eq!(scene.locks.contention(7).0.len(), 1);
}
