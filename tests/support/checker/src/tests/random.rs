//! Random work on an ensemble that keeps its promises: nothing is to be noticed.

use quorate_protocol::{AclEntry, Id, Perms};

use crate::history::{CreateKind, Data, Path, Request, WatchList};
use crate::{History, Tally, check};

use super::world::{STEP, World};
use super::{add_watch, assert_clean, set, sync};

const PATHS: [&str; 12] = [
    "/a",
    "/b",
    "/a/x",
    "/a/y",
    "/a/x/deep",
    "/b/z",
    "/r0",
    "/r1",
    "/r2",
    "/r3",
    "/queue",
    "/r0/no",
];

/// Containers and TTLs keep what they are among out of the search, so only some worlds have them.
const KINDS: [CreateKind; 8] = [
    CreateKind::Container,
    CreateKind::Ttl { ms: 1_000 },
    CreateKind::Ephemeral,
    CreateKind::EphemeralSequential,
    CreateKind::PersistentSequential,
    CreateKind::Persistent,
    CreateKind::Persistent,
    CreateKind::Persistent,
];

/// splitmix64: the same seed makes the same history.
pub(crate) struct Dice {
    state: u64,
    /// How many writes were drawn: each has data of its own.
    writes: u32,
}

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            state: seed,
            writes: 0,
        }
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }

    fn pick<T: Clone>(&mut self, of: &[T]) -> T {
        of[usize::try_from(self.below(of.len() as u64)).unwrap()].clone()
    }

    fn version(&mut self) -> i32 {
        self.pick(&[0, 1, 2, -1, -1, -1, -1, -1, -1, -1, -1, -1])
    }

    fn acl(&mut self) -> Option<Vec<AclEntry>> {
        match self.below(12) {
            0 => Some(vec![AclEntry::new(
                Perms::ALL,
                "digest",
                &Id::digest(b"u:p").id,
            )]),
            1 => Some(vec![
                AclEntry::new(Perms::READ, "world", "anyone"),
                AclEntry::new(Perms::ALL, "auth", ""),
            ]),
            _ => None,
        }
    }

    fn write(&mut self, kinds: &[CreateKind]) -> Request {
        let (path, version) = (self.pick(&PATHS).into(), self.version());
        self.writes += 1;
        let data = match self.below(10) {
            0 => Data::NULL,
            _ => Data::from(format!("value {}", self.writes)),
        };
        match self.below(10) {
            0..=3 => Request::Create {
                path,
                data,
                kind: self.pick(kinds),
                acl: self.acl(),
                with_stat: self.below(2) == 0,
            },
            4..=5 => Request::Delete { path, version },
            _ => Request::SetData {
                path,
                data,
                version,
            },
        }
    }

    fn read(&mut self) -> Request {
        let (path, watch) = (self.pick(&PATHS).into(), self.below(2) == 0);
        match self.below(12) {
            0..=3 => Request::GetData { path, watch },
            4..=5 => Request::Exists { path, watch },
            6..=7 => Request::GetChildren { path, watch },
            8 => Request::GetAcl { path },
            9 => Request::CountDescendants { path: "/a".into() },
            10 => Request::GetEphemerals { prefix: "/".into() },
            _ => {
                let (root, watch) = ("/".into(), false);
                Request::MultiRead(vec![
                    Request::GetData { path, watch },
                    Request::GetChildren { path: root, watch },
                ])
            }
        }
    }

    fn request(&mut self, kinds: &[CreateKind]) -> Request {
        let path: Path = self.pick(&PATHS).into();
        match self.below(30) {
            0..=11 => self.write(kinds),
            12..=22 => self.read(),
            23 => Request::Multi((0..self.below(4)).map(|_| self.write(kinds)).collect()),
            24 => {
                let check = Request::Check { path, version: 0 };
                Request::Multi(vec![check, self.write(kinds)])
            }
            25 => sync(),
            26 => Request::Ping,
            27 => add_watch(&path, self.below(2) == 0),
            28 => Request::RemoveWatches {
                path,
                which: self.pick(&[
                    WatchList::Any,
                    WatchList::Data,
                    WatchList::Children,
                    WatchList::Persistent,
                    WatchList::Recursive,
                ]),
            },
            _ => Request::SetAcl {
                path,
                acl: self.acl().unwrap_or_else(|| vec![AclEntry::open()]),
                version: self.version(),
            },
        }
    }

    fn set_watches(&mut self, since: i64) -> Request {
        let mut list = || {
            let count = self.below(3);
            (0..count).map(|_| self.pick(&PATHS).into()).collect()
        };
        Request::SetWatches {
            since,
            data: list(),
            exist: list(),
            child: list(),
            persistent: list(),
            recursive: list(),
        }
    }
}

pub(crate) fn history_of(seed: u64, steps: u32) -> History {
    let mut dice = Dice::new(seed);
    let kinds = match seed % 4 {
        0 => &KINDS[..],
        _ => &KINDS[2..],
    };
    let mut world = World::new();
    let mut open: Vec<u32> = (1..=4)
        .map(|client| world.open(client, u64::from(client % 3 + 1)))
        .collect();
    for _ in 0..steps {
        let index = usize::try_from(dice.below(open.len() as u64)).unwrap();
        let connection = open[index];
        world.spread = (dice.below(5) * STEP, dice.below(5) * STEP);
        if dice.below(8) == 0 {
            let server = dice.below(3) + 1;
            world.catch_up(server);
        }
        match dice.below(60) {
            0 => {
                let in_vain = dice.request(kinds);
                let is_done = dice.below(2) == 0;
                world.ask_in_vain(connection, in_vain, is_done);
            }
            1 => {}
            2 => world.expire(connection),
            3 => {
                world.ask(connection, Request::CloseSession);
            }
            4 => {
                let identity = Id::digest(b"u:p");
                world.ask(connection, Request::Authenticate { identity });
                continue;
            }
            _ => {
                let request = dice.request(kinds);
                world.ask(connection, request);
                continue;
            }
        }
        // However it came: the client goes on, with the session if that lives, or a new one.
        let since = world.seen(connection);
        world.now += 20 * STEP;
        world.now += 5_000 * STEP * u64::from(dice.below(4) == 0);
        open[index] = match world.resume(connection, dice.below(3) + 1) {
            Some(connection) => {
                let request = dice.set_watches(since);
                world.ask(connection, request);
                connection
            }
            None => world.open(u32::try_from(index).unwrap() + 1, dice.below(3) + 1),
        };
    }
    world.finish()
}

/// Judges histories in which sessions end at any time, and counts what is in them.
fn tally_of(steps: u32, has_log: bool) -> Tally {
    let mut tally = Tally::default();
    for seed in 0..60 {
        let mut history = history_of(seed, steps);
        history.header.promises.acknowledged_touches_count = false;
        history.log = history.log.filter(|_| has_log);
        let report = check(&history);
        assert!(report.is_clean(), "seed {seed}:\n{}", super::show(&report));
        tally.add(&report.tally);
    }
    tally
}

#[test]
fn nothing_is_noticed_where_all_promises_are_kept() {
    let tally = tally_of(250, true);
    assert!(tally.reads_checked > 4_000, "{tally:?}");
    assert!(tally.events_checked > 800, "{tally:?}");
    assert!(tally.linearized > 2_000, "{tally:?}");
    assert!(tally.sessions_expired > 50, "{tally:?}");
}

#[test]
fn nothing_is_noticed_without_a_log_either() {
    let tally = tally_of(120, false);
    assert!(tally.linearized > 500, "{tally:?}");
    assert!(tally.events_checked > 150, "{tally:?}");
}

#[test]
fn a_history_is_judged_alike_after_it_was_written_and_read() {
    let history = history_of(7, 100);
    let mut lines = Vec::new();
    history.write_to(&mut lines).unwrap();
    assert_eq!(History::read_from(&lines[..]).unwrap(), history);
}

#[test]
fn a_quiet_history_is_clean() {
    let mut world = World::new();
    let connection = world.open(1, 1);
    world.ask(connection, super::create("/a"));
    world.ask(connection, set("/a", "1"));
    world.ask(connection, super::get("/a"));
    assert_clean(&world.finish());
}

/// The simulation makes some ten million operations to judge; this is what it can spare for each.
const NANOS_PER_OPERATION_MAX: u128 = 20_000;

#[test]
#[ignore = "a measurement: cargo test --profile proof -p quorate-checker fast_enough -- --ignored"]
fn judging_is_fast_enough() {
    let histories: Vec<History> = (0..40).map(|seed| history_of(seed, 500)).collect();
    let operations: usize = histories.iter().map(|it| it.operations.len()).sum();
    let began = std::time::Instant::now();
    let mut tally = Tally::default();
    for history in &histories {
        tally.add(&check(history).tally);
    }
    let each = began.elapsed().as_nanos() / operations as u128;
    println!("{each} ns for each of {operations} operations; {tally:?}");
    assert!(each < NANOS_PER_OPERATION_MAX);
}
