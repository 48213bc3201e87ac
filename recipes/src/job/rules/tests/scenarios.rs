//! The rules of the job contract, one situation at a time. Each is a test and a shared vector.

use serde_json::json;

use super::world::{DAY, HELSINKI, HOST, HOUR, Host, MINUTE, World, ZONES, every, ms, named};
use crate::job::rules::decide::{Call, Decision, Delay, Refusal};
use crate::job::rules::history::{ENTRIES_MAX, NoticeKind};
use crate::job::rules::record::{Outcome, Runner};
use crate::job::rules::schedule::Schedule;

const OTHER: Host = Host {
    identity: "b",
    ..HOST
};
const NONE: [&str; 0] = [];

type Scenario = (&'static str, fn() -> World);

macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        pub(super) const ALL: &[Scenario] = &[$((stringify!($name), $name)),*];

        mod each {
            $(#[test] fn $name() { super::$name(); })*
        }
    };
}

scenarios![
    a_failed_or_missed_period_runs_by_its_name,
    a_name_that_sorts_earlier_is_not_done,
    catching_up_goes_oldest_first_and_passes_a_failing_period,
    a_loop_finishes_a_started_period_within_its_attempts,
    a_late_result_counts_until_another_attempt_begins,
    lost_attempts_back_off_and_stopped_ones_do_not,
    every_host_follows_the_stored_zone,
    months_follow_a_named_zone,
    an_early_call_belongs_to_the_next_period,
    a_date_that_a_changed_offset_leaves_out_is_reported,
    a_period_that_hangs_until_it_is_stopped_does_not_block_later_ones,
    a_changed_schedule_repeats_nothing,
    a_wrong_clock_harms_only_its_host,
    wrong_servers_delay_a_period_or_refuse_it,
    a_job_of_the_last_release_continues,
    periods_that_ran_by_name_join_the_schedule,
    a_period_that_has_failed_under_two_names_runs_once,
    a_period_that_a_new_zone_has_made_done_is_not_caught_up,
    old_hosts_make_only_what_they_may_have_run_unknown,
    a_full_history_keeps_what_is_unfinished,
    a_full_history_of_names_forgets_the_lowest,
];

fn daily() -> Call {
    every(DAY, 0)
}

fn catching_up(call: Call) -> Call {
    Call {
        catch_up: true,
        ..call
    }
}

fn looping(call: Call) -> Call {
    Call {
        is_loop: true,
        retry_after_ms: 30_000,
        ..call
    }
}

fn failed() -> Option<Outcome> {
    Some(Outcome::Failed("no route to the bänk 🏦".to_owned()))
}

fn wait(ms: i64, why: Delay) -> Decision {
    Decision::Wait { ms, why }
}

fn refuse(why: Refusal) -> Decision {
    Decision::Refuse { why }
}

fn skewed(skew_ms: i64) -> Host {
    Host { skew_ms, ..OTHER }
}

/// Returns the notices of a kind since the last call of this.
fn noticed(world: &mut World, kind: NoticeKind) -> Vec<String> {
    let notices = world.notices.extract_if(.., |it| it.kind == kind);
    notices
        .map(|it| format!("{} {}", it.first, it.last))
        .collect()
}

fn a_failed_or_missed_period_runs_by_its_name() -> World {
    let mut world = World::at("2026-03-02T01:00Z");
    world.attempt(HOST, &daily(), Some(Outcome::Failed("🏦".repeat(1001))));
    world.now_ms += 4 * DAY;
    assert_eq!(world.run(HOST, &daily()), ["2026-03-06"]);
    assert_eq!(
        noticed(&mut world, NoticeKind::Missed),
        ["2026-03-03 2026-03-05"]
    );
    assert_eq!(
        noticed(&mut world, NoticeKind::Abandoned),
        ["2026-03-02 2026-03-02"]
    );
    for name in ["2026-03-04", "2026-03-02", "2025-12-31"] {
        assert_eq!(world.run(HOST, &named(name)), [name]);
    }
    assert_eq!(world.run(HOST, &named("2026-3-4")), NONE);
    assert_eq!(
        world.call(HOST, &named("2026-03-08")),
        refuse(Refusal::Ahead)
    );
    assert_eq!(
        world.run(HOST, &catching_up(daily())),
        ["2026-03-03", "2026-03-05"]
    );
    world
}

fn a_name_that_sorts_earlier_is_not_done() -> World {
    let mut world = World::at("2026-03-02T01:00Z");
    assert_eq!(world.run(HOST, &named("2027-W53")), ["2027-W53"]);
    world.attempt(HOST, &named("2027-W01"), failed());
    assert_eq!(
        world.run(HOST, &catching_up(named("2027-W2"))),
        ["2027-W01", "2027-W2"]
    );
    assert_eq!(world.run(HOST, &named("2027-W02")), NONE);
    world.run(HOST, &named("2026-03-02"));
    assert_eq!(world.run(HOST, &daily()), NONE);
    world
}

fn catching_up_goes_oldest_first_and_passes_a_failing_period() -> World {
    let (mut world, mut call) = (World::at("2026-03-02T01:00Z"), catching_up(daily()));
    assert_eq!(world.run(HOST, &call), ["2026-03-02"]);
    world.now_ms += 3 * DAY;
    call.failed.push(world.attempt(HOST, &call, failed()));
    assert_eq!(world.run(HOST, &call), ["2026-03-04", "2026-03-05"]);
    // It now crashes its process, so the current period goes first and the call does not wait for it.
    let call = catching_up(daily());
    for _ in 0..2 {
        assert_eq!(world.attempt(HOST, &call, None), "2026-03-03");
    }
    assert_eq!(world.run(HOST, &call), NONE);
    assert_eq!(
        noticed(&mut world, NoticeKind::Postponed),
        ["2026-03-03 2026-03-03"]
    );
    assert_eq!(
        world.call(HOST, &looping(call.clone())),
        wait(30_000, Delay::Pause)
    );
    world.now_ms += DAY;
    assert_eq!(world.run(HOST, &call), ["2026-03-06", "2026-03-03"]);
    world
}

fn a_loop_finishes_a_started_period_within_its_attempts() -> World {
    let mut world = World::at("2026-03-02T23:59:00Z");
    let call = Call {
        attempts: 3,
        ..looping(daily())
    };
    world.attempt(HOST, &call, failed());
    assert_eq!(world.call(HOST, &call), wait(31_000, Delay::Pause));
    assert_eq!(world.call(OTHER, &call), wait(30_000, Delay::Pause));
    world.now_ms += 50_000;
    world.attempt(OTHER, &call, failed());
    assert_eq!(world.call(HOST, &call), wait(10_000, Delay::Pause));
    world.now_ms += 15_000;
    assert_eq!(world.call(HOST, &call), wait(15_000, Delay::Pause));
    world.now_ms += 15_000;
    assert_eq!(world.attempt(HOST, &call, failed()), "2026-03-02");
    assert_eq!(world.run(HOST, &call), ["2026-03-03"]);
    world
}

fn a_late_result_counts_until_another_attempt_begins() -> World {
    let mut world = World::at("2026-03-02T01:00Z");
    let (period, first) = (world.attempt(HOST, &daily(), None), world.token);
    // The response to the first write is lost.
    let call = Call {
        at_ms: world.now_ms,
        ..daily()
    };
    let again = world.decide(HOST, &call, Some(first)).decision;
    assert_eq!(
        again,
        Decision::Run {
            period: period.clone(),
            attempt: 1
        }
    );
    world.attempt(OTHER, &daily(), None);
    let second = world.token;
    assert!(!world.finish(&period, first, &Outcome::Done));
    world.now_ms += DAY;
    assert_eq!(world.run(HOST, &daily()), ["2026-03-03"]);
    for _ in 0..2 {
        assert!(world.finish(&period, second, &Outcome::Done));
    }
    assert_eq!(world.run(HOST, &catching_up(daily())), NONE);
    world.now_ms += DAY;
    let (period, token) = (world.attempt(HOST, &daily(), None), world.token);
    world.old_host(&period, "running");
    assert!(!world.finish(&period, token, &Outcome::Done));
    world
}

fn lost_attempts_back_off_and_stopped_ones_do_not() -> World {
    let mut world = World::at("2026-03-02T00:00Z");
    for _ in 0..3 {
        world.attempt(HOST, &daily(), Some(Outcome::Stopped));
    }
    world.attempt(HOST, &daily(), None);
    for seconds in [30, 60, 120, 240, 480, 960, 1920, 3600, 3600] {
        world.attempt(HOST, &daily(), None);
        assert_eq!(
            world.call(OTHER, &daily()),
            wait(1000 * seconds, Delay::Pause)
        );
        world.now_ms += 1000 * seconds - 1;
        assert_eq!(world.call(skewed(HOUR), &daily()), wait(1, Delay::Pause));
        world.now_ms += 1;
    }
    assert_eq!(world.history().entries[0].attempt, 10);
    let short = every(10_000, 0);
    for _ in 0..2 {
        world.attempt(HOST, &short, None);
    }
    world.servers_skew_ms = DAY;
    assert_eq!(world.call(HOST, &short), wait(5000, Delay::Pause));
    // The servers' clock is corrected, which must not extend the pause.
    world.servers_skew_ms = 0;
    assert_eq!(world.run(HOST, &short).len(), 1);
    world
}

fn every_host_follows_the_stored_zone() -> World {
    let mut world = World::at("2026-03-28T00:30+02");
    let host = |tzdata| Host {
        tzdata,
        zone: ZONES[3],
        ..OTHER
    };
    assert_eq!(
        world.run(
            Host {
                zone: HELSINKI,
                ..HOST
            },
            &daily()
        ),
        ["2026-03-28"]
    );
    for (time, tzdata) in [
        ("2026-03-29T00:30+02", "none"),
        ("2026-03-30T00:30+03", "mounted"),
        ("2026-03-31T23:30+03", "none"),
        ("2026-04-01T00:30+03", "revised"),
        ("2026-11-01T00:30+03", "none"),
    ] {
        world.now_ms = ms(time);
        assert_eq!(world.run(host(tzdata), &daily()), [&time[..10]]);
    }
    assert_eq!(
        noticed(&mut world, NoticeKind::Missed),
        ["2026-04-02 2026-10-31"]
    );
    world
}

fn months_follow_a_named_zone() -> World {
    let mut world = World::at("2026-01-31T23:00+02");
    let every = Some(Schedule::new(0, 1, 7200, true));
    let call = catching_up(Call {
        every,
        zone: Some(HELSINKI.to_owned()),
        ..daily()
    });
    let bare = Host {
        tzdata: "none",
        ..OTHER
    };
    assert_eq!(world.call(bare, &call), refuse(Refusal::UnknownZone));
    assert_eq!(world.run(HOST, &call), ["2026-01"]);
    world.now_ms = ms("2026-04-01T01:59+03");
    assert_eq!(world.run(bare, &call), ["2026-02", "2026-03"]);
    world.now_ms += MINUTE;
    assert_eq!(world.run(bare, &call), ["2026-04"]);
    let moved = Call {
        zone: Some("UTC".to_owned()),
        ..call
    };
    assert_eq!(
        world.run(
            Host {
                tzdata: "mounted",
                ..HOST
            },
            &moved
        ),
        NONE
    );
    world.now_ms = ms("2026-05-01T02:00Z");
    assert_eq!(
        world.run(
            Host {
                tzdata: "mounted",
                ..HOST
            },
            &moved
        ),
        ["2026-05"]
    );
    world
}

fn an_early_call_belongs_to_the_next_period() -> World {
    let mut world = World::at("2026-03-02T00:00Z");
    world.run(HOST, &daily());
    world.now_ms += DAY - 1000;
    assert_eq!(world.call(HOST, &looping(daily())), Decision::Done);
    let early = Call {
        at_ms: world.now_ms,
        ..daily()
    };
    assert_eq!(world.call(HOST, &early), wait(1000, Delay::Early));
    world.now_ms += 1000;
    assert_eq!(world.run(HOST, &early), ["2026-03-03"]);
    // This job has always run in the last second of its day.
    world.now_ms = ms("2026-03-04T23:59:59Z");
    world.old_host("2026-03-04", "done");
    world.now_ms += DAY;
    assert_eq!(world.attempt(HOST, &daily(), failed()), "2026-03-05");
    world.now_ms += DAY / 2;
    world.run(HOST, &named("2026-03-05"));
    world.now_ms += DAY / 2;
    assert_eq!(world.run(HOST, &daily()), ["2026-03-06"]);
    world
}

fn a_date_that_a_changed_offset_leaves_out_is_reported() -> World {
    let mut world = World::at("2026-03-01T20:00Z");
    world.run(HOST, &every(DAY, 20 * HOUR));
    for expected in [&[][..], &["2026-03-03"], &["2026-03-04"]] {
        world.now_ms += DAY;
        assert_eq!(world.run(HOST, &daily()), expected);
    }
    assert_eq!(
        noticed(&mut world, NoticeKind::Served),
        ["2026-03-02 2026-03-02"]
    );
    world
}

fn a_period_that_hangs_until_it_is_stopped_does_not_block_later_ones() -> World {
    let (mut world, call) = (World::at("2026-03-01T01:00Z"), catching_up(daily()));
    for _ in 0..2 {
        assert_eq!(
            world.attempt(HOST, &call, Some(Outcome::Stopped)),
            "2026-03-01"
        );
        world.now_ms += DAY;
    }
    assert_eq!(
        world.run(HOST, &call),
        ["2026-03-02", "2026-03-03", "2026-03-01"]
    );
    world
}

fn a_changed_schedule_repeats_nothing() -> World {
    let mut world = World::at("2026-03-02T14:01Z");
    for (time, length, offset, expected) in [
        ("02T14:01", HOUR, 0, &["02T14:00:00Z"][..]),
        ("02T14:06", HOUR, 5 * MINUTE, &[]),
        ("02T14:31", HOUR, 30 * MINUTE, &[]),
        ("02T15:31", HOUR, 30 * MINUTE, &["02T15:30:00Z"]),
        ("02T15:32", HOUR, 0, &[]),
        ("02T16:00", HOUR, 0, &["02T16:00:00Z"]),
        (
            "02T17:56",
            HOUR,
            55 * MINUTE,
            &["02T17:00:00Z", "02T17:55:00Z"],
        ),
        ("02T18:00", 30 * MINUTE, 0, &["02T18:00:00Z"]),
        ("02T18:10", DAY, 0, &["02"]),
        ("03T01:00", DAY, 2 * HOUR, &[]),
        ("03T02:00", DAY, 2 * HOUR, &["03"]),
        ("05T13:10", HOUR, 0, &["04", "05T13:00:00Z"]),
        ("05T13:20", DAY, 0, &["05"]),
        ("05T15:20", HOUR, 0, &["05T14:00:00Z", "05T15:00:00Z"]),
        ("06T00:00", DAY, 0, &["06"]),
        ("06T05:20", HOUR, 0, &["06T05:00:00Z"]),
    ] {
        world.now_ms = ms(&format!("2026-03-{time}Z"));
        let done = world.run(HOST, &catching_up(every(length, offset)));
        assert_eq!(
            Vec::from_iter(done.iter().map(|it| &it[8..])),
            expected,
            "{time}"
        );
    }
    // A retry keeps the name of its period.
    world.now_ms += HOUR;
    let period = world.attempt(HOST, &every(HOUR, 0), failed());
    assert_eq!(world.run(HOST, &every(HOUR, 5 * MINUTE)), [period]);
    world
}

fn a_wrong_clock_harms_only_its_host() -> World {
    let mut world = World::at("2026-03-02T22:00Z");
    assert_eq!(world.call(skewed(DAY), &daily()), refuse(Refusal::Ahead));
    assert_eq!(
        world.call(skewed(3 * HOUR), &daily()),
        wait(115 * MINUTE, Delay::Clock)
    );
    assert_eq!(world.record.history, None);
    // Nothing shows that the first host is behind, but no period before the job's first call is missed.
    assert_eq!(world.run(skewed(-40 * DAY), &daily()), ["2026-01-21"]);
    assert_eq!(world.run(HOST, &catching_up(daily())), ["2026-03-02"]);
    world.now_ms += 3 * DAY;
    world.run(HOST, &daily());
    for days in [1, 9] {
        assert_eq!(
            world.call(skewed(-days * DAY), &daily()),
            refuse(Refusal::Behind)
        );
    }
    // The periods that a slightly fast host has passed still run in their time.
    assert_eq!(
        world.run(skewed(4 * MINUTE), &every(MINUTE, 0)),
        ["2026-03-05T22:04:00Z"]
    );
    assert_eq!(world.run(HOST, &every(MINUTE, 0)), ["2026-03-05T22:00:00Z"]);
    world
}

fn wrong_servers_delay_a_period_or_refuse_it() -> World {
    let mut world = World::at("2026-03-02T00:00Z");
    world.servers_skew_ms = 400 * DAY;
    assert_eq!(world.run(HOST, &daily()), ["2026-03-02"]);
    (world.now_ms, world.servers_skew_ms) = (world.now_ms + 2 * DAY, -HOUR);
    assert_eq!(world.call(HOST, &daily()), wait(55 * MINUTE, Delay::Clock));
    world.servers_skew_ms = -400 * DAY;
    assert_eq!(world.call(HOST, &daily()), refuse(Refusal::Ahead));
    world.servers_skew_ms = -5 * MINUTE;
    assert_eq!(
        world.run(HOST, &catching_up(daily())),
        ["2026-03-03", "2026-03-04"]
    );
    world
}

fn a_job_of_the_last_release_continues() -> World {
    let mut world = World::at("2026-03-05T01:00+02");
    let latest = json!({
        "recipe": "periodic-job", "period": "2026-03-01", "localPeriod": "2026-03-02", "zone": HELSINKI, "state": "failed",
        "attempt": 2, "identity": "old", "token": 7, "began": "2026-03-01T23:00:00.000Z", "seconds": 1.5, "error": "no route",
        "progress": { "part": 18 }, "lastDone": { "period": "2026-02-28", "identity": "old", "at": "2026-02-27T23:00:01.000Z" },
    });
    world.write(&latest, 90);
    let bare = Host {
        tzdata: "none",
        ..OTHER
    };
    assert_eq!(world.call(bare, &daily()), refuse(Refusal::UnknownZone));
    assert_eq!(
        world.attempt(HOST, &catching_up(daily()), failed()),
        "2026-03-02"
    );
    let resumed = world.record.latest.as_ref().unwrap();
    assert_eq!(
        (resumed.attempt, resumed.progress.as_ref()),
        (3, Some(&latest["progress"]))
    );
    let rest = world.run(bare, &catching_up(daily()));
    assert_eq!(
        rest,
        ["2026-03-02", "2026-03-03", "2026-03-04", "2026-03-05"]
    );
    assert_eq!(world.run(HOST, &named("2026-02-28")), NONE);
    assert_eq!(
        world.call(HOST, &named("2026-03-01")),
        refuse(Refusal::UnknownPeriod)
    );
    assert_eq!(
        world.call(skewed(-9 * DAY), &daily()),
        refuse(Refusal::UnknownPeriod)
    );
    assert!(!world.old_host("2026-03-05", "done"));
    // Release 0.6 advises this reset.
    world.write(&json!(null), 1);
    assert_eq!(world.run(HOST, &daily()), NONE);
    world
}

fn periods_that_ran_by_name_join_the_schedule() -> World {
    let mut world = World::at("2026-03-01T01:00Z");
    world.old_host("2026-03-01", "done");
    world.now_ms += 6 * DAY;
    world.run(HOST, &named("2026-03-04"));
    world.attempt(HOST, &named("2026-03-02"), failed());
    for misspelt in ["2026-03-05x", "20260305"] {
        world.attempt(HOST, &named(misspelt), failed());
    }
    let caught_up = world.run(HOST, &catching_up(daily()));
    assert_eq!(
        caught_up,
        ["2026-03-02", "2026-03-05", "2026-03-06", "2026-03-07"]
    );
    world.now_ms += DAY;
    let started = world.attempt(HOST, &daily(), None);
    world.now_ms += DAY;
    assert_eq!(world.run(HOST, &looping(daily())), [&started, "2026-03-09"]);
    world
}

fn a_period_that_has_failed_under_two_names_runs_once() -> World {
    let mut world = World::at("2026-03-02T10:05Z");
    world.attempt(HOST, &every(HOUR, 0), failed());
    world.attempt(HOST, &named("2026-03-02T10:01:00Z"), failed());
    world.now_ms += HOUR;
    assert_eq!(
        world.run(HOST, &looping(every(HOUR, MINUTE))),
        ["2026-03-02T10:01:00Z", "2026-03-02T11:01:00Z"]
    );
    world
}

fn a_period_that_a_new_zone_has_made_done_is_not_caught_up() -> World {
    let mut world = World::at("2026-03-02T12:00Z");
    world.attempt(HOST, &every(DAY, 11 * HOUR), failed());
    world.now_ms += DAY;
    assert_eq!(world.run(HOST, &daily()), ["2026-03-03"]);
    let moved = Call {
        zone: Some(ZONES[3].to_owned()),
        ..catching_up(daily())
    };
    assert_eq!(world.run(HOST, &moved), ["2026-03-04"]);
    world
}

fn old_hosts_make_only_what_they_may_have_run_unknown() -> World {
    let (mut world, call) = (
        World::at("2026-03-02T14:01Z"),
        catching_up(every(HOUR, 5 * MINUTE)),
    );
    world.old_host("2026-03-02T14:00:00Z", "done");
    world.now_ms += 5 * MINUTE;
    assert_eq!(world.run(HOST, &call), NONE);
    // The version shows that this is the only run since.
    world.now_ms += 2 * HOUR;
    world.old_host("2026-03-02T16:00:00Z", "done");
    assert_eq!(world.run(HOST, &call), ["2026-03-02T15:00:00Z"]);
    world.now_ms += HOUR;
    let unfinished = world.attempt(HOST, &call, failed());
    world.now_ms += 3 * HOUR;
    world.old_host("2026-03-02T19:00:00Z", "done");
    world.old_host("2026-03-02T20:00:00Z", "running");
    assert_eq!(world.run(HOST, &call).len(), 1);
    assert_eq!(
        noticed(&mut world, NoticeKind::Forgotten),
        [format!("{unfinished} {unfinished}")]
    );
    assert_eq!(
        world.call(HOST, &named(&unfinished)),
        refuse(Refusal::UnknownPeriod)
    );
    world
}

fn a_full_history_keeps_what_is_unfinished() -> World {
    let (mut world, call) = (World::at("2026-03-02T00:00Z"), every(MINUTE, 0));
    world.is_unrecorded = true;
    world.run(HOST, &every(30 * DAY, 0));
    // Failures in a row, and then one period in three done, one failed and one missed.
    for minute in 0..330 {
        if minute == 325 {
            world.resume_recording();
        }
        match minute % 3 {
            0 if minute >= 150 => drop(world.run(HOST, &call)),
            1 if minute >= 150 => {}
            _ => drop(world.attempt(HOST, &call, failed())),
        }
        world.now_ms += MINUTE;
    }
    assert_eq!(world.history().entries.len(), ENTRIES_MAX);
    assert_eq!(world.run(HOST, &every(30 * DAY, 0)), NONE);
    assert_eq!(
        world.call(HOST, &named("2026-03-02T02:30:00Z")),
        refuse(Refusal::UnknownPeriod)
    );
    world.run(HOST, &named("2026-03-02T01:00:00Z"));
    let mut rest = World::at("2026-03-02T05:29Z");
    (rest.record, rest.token, rest.is_unrecorded) = (world.record.clone(), world.token, true);
    assert_eq!(rest.run(HOST, &catching_up(call)).len(), 149 + 120);
    world
}

fn a_full_history_of_names_forgets_the_lowest() -> World {
    let mut world = World::at("2026-03-02T00:00Z");
    world.is_unrecorded = true;
    world.run(HOST, &named("9999"));
    for number in 1..=102 {
        if number == 100 {
            world.resume_recording();
        }
        assert_eq!(world.run(HOST, &named(&number.to_string())).len(), 1);
    }
    assert_eq!(
        world.call(HOST, &named("3")),
        refuse(Refusal::UnknownPeriod)
    );
    assert_eq!(world.run(HOST, &named("4")), NONE);
    world
}

#[test]
fn the_history_stays_small_after_100_000_periods() {
    let mut world = World::at("2026-03-02T00:00Z");
    world.is_unrecorded = true;
    for token in 1..=100_000 {
        let call = Call {
            at_ms: world.now_ms,
            ..every(1000, 0)
        };
        let runner = Runner {
            identity: "host-17:4242".to_owned(),
            token,
            servers_ms: world.now_ms,
        };
        let period = world
            .record
            .decide(&call, world.now_ms, Some(&runner), &HOST)
            .period;
        assert!(world.record.finish(&period, &runner, &Outcome::Done, 100));
        world.now_ms += 1000;
    }
    assert!(json!(world.history()).to_string().len() < 10_000);
    assert_eq!(world.run(HOST, &named("2026-03-02T00:00:01Z")), NONE);
}
