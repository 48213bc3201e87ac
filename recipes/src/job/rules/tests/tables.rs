//! Names, boundaries, stored histories and cadences with their expected results. Each table is a test and a shared vector.

use serde_json::{Value, json};

use super::world::{HELSINKI, ZONES, ms, offsets};
use crate::job::rules::cadence::Cadence;
use crate::job::rules::history::History;
use crate::job::rules::name::compare;
use crate::job::rules::schedule::{DAY, Schedule};

pub(super) fn all() -> [(&'static str, Vec<Value>); 5] {
    [
        ("order", order()),
        ("periods", periods()),
        ("names", names()),
        ("histories", histories()),
        ("cadences", cadences()),
    ]
}

fn order() -> Vec<Value> {
    let groups: [&[&str]; 11] = [
        &["2", "002"],
        &["10"],
        &["2026-12"],
        &["2026-12-22"],
        &["2026-12-22T14:05:00Z"],
        &["2026-W9", "2026-W09"],
        &["2026-W10"],
        &["99999999999999999999999"],
        &["a"],
        &["\u{ff5e}"],
        &["🏦"],
    ];
    let ranked = groups
        .iter()
        .enumerate()
        .flat_map(|(rank, it)| it.iter().map(move |it| (rank, it)));
    for (rank, one) in ranked.clone() {
        for (other_rank, other) in ranked.clone() {
            assert_eq!(compare(one, other), rank.cmp(&other_rank), "{one} {other}");
        }
    }
    groups.map(|it| json!(it)).into()
}

fn periods() -> Vec<Value> {
    let (santiago, lord_howe) = (ZONES[1], ZONES[2]);
    let cases = [
        (
            (3600, 0, 300, false),
            HELSINKI,
            "2026-12-22T14:04Z",
            "2026-12-22T13:05:00Z",
            "2026-12-22T14:05Z",
        ),
        (
            (DAY, 0, 7200, false),
            HELSINKI,
            "2026-12-22T01:59Z",
            "2026-12-21",
            "2026-12-22T02:00Z",
        ),
        (
            (DAY, 0, 7200, false),
            HELSINKI,
            "1970-01-01T00:00Z",
            "1970-01-01",
            "1970-01-02T02:00Z",
        ),
        (
            (7 * DAY, 0, 4 * DAY, false),
            HELSINKI,
            "2026-12-22T00:00Z",
            "2026-12-21",
            "2026-12-28T00:00Z",
        ),
        (
            (7 * DAY, 0, 0, false),
            HELSINKI,
            "2026-01-07T23:00+02",
            "2026-01-01",
            "2026-01-08T00:00+02",
        ),
        (
            (DAY, 0, 0, false),
            HELSINKI,
            "2026-03-29T00:00+02",
            "2026-03-29",
            "2026-03-30T00:00+03",
        ),
        // The clocks skip 03:30 in March, and show it twice in October.
        (
            (DAY, 0, 12_600, true),
            HELSINKI,
            "2026-03-29T02:59+02",
            "2026-03-28",
            "2026-03-29T04:00+03",
        ),
        (
            (DAY, 0, 12_600, true),
            HELSINKI,
            "2026-10-25T03:29+03",
            "2026-10-24",
            "2026-10-25T03:30+03",
        ),
        (
            (DAY, 0, 12_600, true),
            HELSINKI,
            "2026-10-25T03:10+02",
            "2026-10-25",
            "2026-10-26T03:30+02",
        ),
        (
            (DAY, 0, 0, false),
            santiago,
            "2026-04-04T23:30-04",
            "2026-04-04",
            "2026-04-05T00:00-04",
        ),
        (
            (DAY, 0, 0, false),
            santiago,
            "2026-09-05T23:59-04",
            "2026-09-05",
            "2026-09-06T01:00-03",
        ),
        (
            (DAY, 0, 0, false),
            lord_howe,
            "2026-10-04T00:00+10:30",
            "2026-10-04",
            "2026-10-05T00:00+11",
        ),
        (
            (0, 1, 0, false),
            HELSINKI,
            "2026-02-01T00:00+02",
            "2026-02",
            "2026-03-01T00:00+02",
        ),
        (
            (0, 1, 14 * DAY, false),
            HELSINKI,
            "2026-01-14T23:00Z",
            "2025-12",
            "2026-01-15T00:00Z",
        ),
        (
            (0, 3, 0, false),
            HELSINKI,
            "2026-06-30T23:00+03",
            "2026-04",
            "2026-07-01T00:00+03",
        ),
        (
            (0, 12, 0, false),
            HELSINKI,
            "2026-12-31T23:00+02",
            "2026-01",
            "2027-01-01T00:00+02",
        ),
    ];
    let vectors = cases.map(|((seconds, months, offset, names_zone), zone, at, name, end)| {
        let (every, table) = (Schedule::new(seconds, months, offset, names_zone), offsets(zone));
        let (at, end) = (ms(at) / 1000, ms(end) / 1000);
        let period = every.period(every.index_at(at, &table));
        assert_eq!((&*period.name, period.span(&table).unwrap().end), (name, end));
        assert_eq!(every.named(name).as_ref(), Some(&period));
        json!({ "every": every, "namesZone": names_zone, "zone": zone, "at": at, "name": name, "index": period.index, "end": end })
    });
    vectors.into()
}

fn names() -> Vec<Value> {
    let [hourly, weekly, quarterly] =
        [(3600, 0), (7 * DAY, 0), (0, 3)].map(|it| Schedule::new(it.0, it.1, 0, false));
    let cases = [
        (hourly, "1970-01-01T02:00:00Z", Some(2), Some(0)),
        (hourly, "1970-01-01T02:05:00Z", None, Some(300)),
        (hourly, "1970-01-01T25:00:00Z", None, None),
        (hourly, "1970-01-01", None, None),
        (weekly, "1970-1-00008", Some(1), Some(0)),
        (weekly, "1970-01-12", None, Some(4 * DAY)),
        (weekly, "1970-02-30", None, None),
        (weekly, "1970-01-00", None, None),
        (weekly, "1970/01/08", None, None),
        (weekly, "9999-01-01", None, None),
        (weekly, "99999999999999999999-01-01", None, None),
        (quarterly, "1971-04", Some(5), Some(0)),
        (quarterly, "1971-05", None, None),
        (quarterly, "1971-W04", None, None),
        (quarterly, "1971-13", None, None),
        (quarterly, "1969-01", None, None),
    ];
    let vectors = cases.map(|(every, name, index, offset)| {
        assert_eq!(every.named(name).map(|it| it.index), index, "{name}");
        assert_eq!(
            every
                .named_with_any_offset(name)
                .and_then(|it| Some(it.every?.offset)),
            offset,
            "{name}"
        );
        json!({ "every": every, "name": name, "index": index, "anyOffset": offset })
    });
    vectors.into()
}

fn histories() -> Vec<Value> {
    let with = |entry: Value| json!({ "version": 1, "entries": [entry] });
    let scheduled = |every: Value, index: i64, more: i64| {
        with(
            json!({ "period": "p", "state": "done", "every": every, "index": index, "more": more }),
        )
    };
    let cases = [
        (json!({ "version": 1, "later": { "field": [1] } }), true),
        (
            serde_json::from_str(include_str!("../../samples/history-1.json")).unwrap(),
            true,
        ),
        (json!({}), false),
        (json!([1]), false),
        (json!({ "version": 2 }), false),
        (
            json!({ "version": 1, "offsets": { "first": 900_000 } }),
            false,
        ),
        (
            json!({ "version": 1, "offsets": { "transitions": [[2, 0], [1, 0]] } }),
            false,
        ),
        (with(json!({ "period": "p", "state": "paused" })), false),
        (with(json!({ "state": "done" })), false),
        (with(json!({ "period": "p" })), false),
        (
            with(json!({ "period": "p", "state": "done", "more": 1 })),
            false,
        ),
        (
            with(json!({ "period": "p", "state": "lost", "endedMs": -1 })),
            false,
        ),
        (scheduled(json!({}), 1, 1), false),
        (
            scheduled(json!({ "seconds": 60, "offset": 60 }), 1, 1),
            false,
        ),
        (scheduled(json!({ "months": 1 }), 1, 1 << 50), false),
        (scheduled(json!({ "seconds": 1 }), -1, 1), false),
    ];
    let vectors = cases.map(|(history, is_valid): (Value, bool)| {
        let parsed = History::parse(history.to_string().as_bytes());
        assert_eq!(
            parsed.map(|it| json!(it)),
            is_valid.then(|| history.clone())
        );
        json!({ "history": history, "isValid": is_valid })
    });
    vectors.into()
}

/// A call's start, its end unless it is still running, and whether it succeeds.
type Calling = (i64, Option<i64>, bool);

fn cadences() -> Vec<Value> {
    const DAY_MS: i64 = 1000 * DAY;
    let calls = |starts: &[i64], is_ok: bool| {
        Vec::from_iter(starts.iter().map(|it| (*it, Some(it + 10), is_ok)))
    };
    let minutely = calls(&[0, 60_000], true);
    let duplicates = calls(&[0, 300, 600, 900], true);
    let cases: [(&str, Vec<Calling>, i64, i64, bool); 10] = [
        ("the first call", vec![], 0, DAY_MS, false),
        ("the second call", calls(&[0], true), 60_000, DAY_MS, false),
        ("every minute", minutely.clone(), 120_000, DAY_MS, true),
        (
            "the end of the period",
            minutely.clone(),
            120_000,
            100_000,
            false,
        ),
        (
            "after a long run",
            vec![(0, Some(10), true), (60_000, Some(DAY_MS), true)],
            DAY_MS + 60_000,
            200_000,
            true,
        ),
        (
            "a failure among frequent calls",
            [minutely, calls(&[120_000], false)].concat(),
            180_000,
            DAY_MS,
            true,
        ),
        (
            "once a day with duplicates",
            [duplicates.clone(), vec![(DAY_MS, None, true)]].concat(),
            DAY_MS + 300,
            DAY_MS,
            false,
        ),
        (
            "a day after a failure",
            [duplicates, calls(&[1200], false)].concat(),
            DAY_MS,
            DAY_MS,
            false,
        ),
        (
            "immediate duplicates",
            calls(&[0, 20, 40], true),
            60,
            DAY_MS,
            false,
        ),
        (
            "retries",
            calls(&[0, 30_000, 60_000], false),
            90_000,
            DAY_MS,
            false,
        ),
    ];
    let vectors = cases.map(|(name, calls, now_ms, left_ms, expects)| {
        let mut cadence = Cadence::default();
        for (start_ms, end_ms, has_succeeded) in &calls {
            cadence.on_call(*start_ms);
            end_ms.inspect(|it| cadence.on_return(*it, *has_succeeded));
        }
        cadence.on_call(now_ms);
        assert_eq!(cadence.expects_another(left_ms), expects, "{name}");
        json!({ "name": name, "calls": calls, "nowMs": now_ms, "leftMs": left_ms, "expectsAnother": expects })
    });
    vectors.into()
}

#[test]
fn every_table_has_its_expected_results() {
    assert!(all().iter().all(|it| !it.1.is_empty()));
}
