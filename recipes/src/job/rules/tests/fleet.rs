//! Seeded histories of a fleet with crashes, outages, wrong clocks, zones, schedule changes and old hosts.
//!
//! The test keeps its own list of finished periods, and derives their times from their names.

use std::collections::BTreeSet;

use jiff::civil::Date;
use jiff::tz::TimeZoneDatabase;
use jiff::{Span, Timestamp};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::world::{DAY, HOST, HOUR, Host, MINUTE, World, ZONES, every, ms, named};
use crate::job::rules::decide::{Call, Decision};
use crate::job::rules::history::ENTRIES_MAX;
use crate::job::rules::record::Outcome;

struct Fleet {
    world: World,
    random: StdRng,
    length_ms: i64,
    offset_ms: i64,
    zone: &'static str,
    /// The slots that are recorded as done. A slot is a period's number, whatever its offset.
    done: BTreeSet<i64>,
    /// Attempts whose result is held up by an outage.
    late: Vec<(String, u64)>,
}

impl Fleet {
    fn slot(&self, name: &str) -> i64 {
        let time = if self.length_ms == DAY {
            format!("{name}T00:00Z")
        } else {
            name.to_owned()
        };
        ms(&time) / self.length_ms
    }

    /// Returns the name that a correct host of release 0.6 gives the present.
    fn present(&self) -> String {
        let now = Timestamp::from_millisecond(self.world.now_ms).unwrap();
        if self.length_ms == DAY {
            return TimeZoneDatabase::bundled()
                .get(self.zone)
                .unwrap()
                .to_datetime(now)
                .date()
                .to_string();
        }
        let start = (self.world.now_ms - self.offset_ms) / HOUR * HOUR + self.offset_ms;
        Timestamp::from_millisecond(start).unwrap().to_string()
    }

    fn start_ms(&self, name: &str) -> i64 {
        let Ok(day) = name.parse::<Date>() else {
            return ms(name);
        };
        let zone = TimeZoneDatabase::bundled().get(self.zone).unwrap();
        zone.to_timestamp(day.at(0, 0, 0, 0))
            .unwrap()
            .as_millisecond()
    }

    fn call(&self) -> Call {
        every(self.length_ms, self.offset_ms)
    }

    fn finish(&mut self, period: &str, token: u64) {
        if self.world.finish(period, token, &Outcome::Done) {
            self.done.insert(self.slot(period));
        }
    }

    fn ask(&mut self, host: Host, call: &Call, is_faulty: bool) -> Decision {
        let decision = self.world.call(host, call);
        assert!(
            self.world
                .record
                .history
                .iter()
                .all(|it| it.entries.len() <= ENTRIES_MAX)
        );
        if decision == Decision::Done {
            assert!(
                self.done.contains(&self.slot(&self.world.own)),
                "{} is not done",
                self.world.own
            );
        }
        let Decision::Run { period, .. } = &decision else {
            return decision;
        };
        assert!(
            !self.done.contains(&self.slot(period)),
            "{period} runs again"
        );
        assert!(
            self.start_ms(period) <= self.world.now_ms + 5 * MINUTE,
            "{period} runs early"
        );
        let token = self.world.token;
        match if is_faulty {
            self.random.random_range(0..10)
        } else {
            9
        } {
            0 | 1 => {}
            2 => self.late.push((period.clone(), token)),
            3 => assert!(self.world.finish(period, token, &Outcome::Stopped)),
            4 => assert!(
                self.world
                    .finish(period, token, &Outcome::Failed("no".to_owned()))
            ),
            _ => self.finish(period, token),
        }
        decision
    }

    fn step(&mut self, has_old_hosts: bool) {
        let pauses = [0, 0, 1, 1, 10, 30, 100, 350];
        self.world.now_ms += self.length_ms / 100 * pauses.choose(&mut self.random).unwrap();
        let skews = [
            0,
            0,
            0,
            0,
            0,
            0,
            -3000,
            4 * MINUTE,
            3 * HOUR,
            -3 * HOUR,
            2 * DAY,
            -2 * DAY,
        ];
        let host = Host {
            identity: ["a", "b"].choose(&mut self.random).unwrap(),
            skew_ms: *skews.choose(&mut self.random).unwrap(),
            zone: ZONES.choose(&mut self.random).unwrap(),
            tzdata: ["all", "none"].choose(&mut self.random).unwrap(),
        };
        match self.random.random_range(0..12) {
            0 => {
                if let Some((period, token)) = self.late.pop() {
                    self.finish(&period, token);
                }
            }
            1 if has_old_hosts => {
                let (period, state) = (
                    self.present(),
                    ["done", "done", "failed", "running"].choose(&mut self.random),
                );
                if self.world.old_host(&period, state.unwrap()) {
                    assert!(
                        !self.done.contains(&self.slot(&period)),
                        "an old host repeats {period}"
                    );
                    self.done
                        .extend((state == Some(&"done")).then(|| self.slot(&period)));
                }
            }
            2 if !has_old_hosts && self.length_ms == HOUR => {
                self.offset_ms = self.random.random_range(0..=6) * 5 * MINUTE;
            }
            3 if self.length_ms == DAY => {
                let day = self.present().parse::<Date>().unwrap()
                    - Span::new().days(self.random.random_range(0..5));
                self.ask(host, &named(&day.to_string()), true);
            }
            _ => {
                let (catch_up, is_loop) =
                    (self.random.random_bool(0.4), self.random.random_bool(0.4));
                let retry_after_ms = 30_000 * i64::from(is_loop);
                self.ask(
                    host,
                    &Call {
                        catch_up,
                        is_loop,
                        retry_after_ms,
                        ..self.call()
                    },
                    true,
                );
            }
        }
    }
}

pub(super) fn play(seed: u64, steps: usize) -> World {
    let mut random = StdRng::seed_from_u64(seed);
    let start = ["2026-03-20T10:00Z", "2026-08-25T10:00Z"]
        .choose(&mut random)
        .unwrap();
    let (world, zone) = (World::at(start), *ZONES.choose(&mut random).unwrap());
    let (length_ms, has_old_hosts) = (
        if seed.is_multiple_of(2) { DAY } else { HOUR },
        seed % 4 >= 2,
    );
    let (done, late) = Default::default();
    let mut fleet = Fleet {
        world,
        random,
        length_ms,
        offset_ms: 0,
        zone,
        done,
        late,
    };
    fleet.world.is_unrecorded = seed >= 20;
    let first = fleet.slot(&fleet.present());
    fleet.ask(Host { zone, ..HOST }, &fleet.call(), false);
    for _ in 0..steps {
        fleet.step(has_old_hosts);
    }
    // Once the faults end, catching up leaves nothing open.
    let call = Call {
        catch_up: true,
        is_loop: true,
        ..fleet.call()
    };
    loop {
        match fleet.ask(HOST, &call, false) {
            Decision::Done => break,
            Decision::Run { .. } => {}
            Decision::Wait { ms, .. } => fleet.world.now_ms += ms,
            other => panic!("{other:?}"),
        }
    }
    let forgotten = &fleet.world.history().forgotten;
    assert!(has_old_hosts || forgotten.is_empty() || steps > ENTRIES_MAX);
    let known = if has_old_hosts && !forgotten.is_empty() {
        fleet.slot(forgotten)
    } else {
        first
    };
    for slot in known.max(first)..=fleet.slot(&fleet.present()) {
        assert!(fleet.done.contains(&slot), "slot {slot} never ran");
    }
    fleet.world
}

#[test]
fn a_fleet_runs_every_period_once() {
    for seed in 0..100 {
        let played = std::panic::catch_unwind(|| play(seed, 120));
        assert!(played.is_ok(), "seed {seed}");
    }
}
