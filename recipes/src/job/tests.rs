//! Runs the job vectors that the libraries for other languages run too.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use super::calendar::Calendar;
use super::periods::{Every, compare};
use super::status::{JobStatus, next};
use crate::shared::vectors::{list, load, millis};

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn seconds(value: &Value) -> Duration {
    Duration::from_secs(value.as_u64().expect("seconds"))
}

fn time(text: &str) -> SystemTime {
    humantime::parse_rfc3339(text).unwrap()
}

fn parse(record: &Value) -> Option<JobStatus> {
    let data = record.as_object().map(|_| record.to_string());
    JobStatus::parse("/job", data.unwrap_or_default().as_bytes()).unwrap()
}

#[test]
fn periods_match_the_shared_vectors() {
    let sample = include_bytes!("samples/record-with-zone.json");
    let mut last = JobStatus::parse("/job", sample).unwrap().unwrap();
    for case in load("periods") {
        last.zone = case["zone"].as_str().map(str::to_owned);
        let every = Every::new(seconds(&case["interval"])).offset(seconds(&case["offset"]));
        let calendar = Calendar::following(every).unwrap();
        let found = calendar
            .period("/job", Some(&last), time(text(&case["at"])))
            .unwrap();
        assert_eq!(found.name, text(&case["name"]), "{case}");
        assert_eq!(found.left, seconds(&case["left"]), "{case}");
        assert_eq!(json!(found.utc_name), case["utcName"], "{case}");
    }
}

#[test]
fn the_order_of_periods_matches_the_shared_vectors() {
    let groups = load("order");
    let ranked = groups.iter().enumerate();
    let names = ranked.flat_map(|(rank, equal)| list(equal).iter().map(move |it| (rank, text(it))));
    for (rank, one) in names.clone() {
        for (other_rank, other) in names.clone() {
            assert_eq!(compare(one, other), rank.cmp(&other_rank), "{one} {other}");
        }
    }
}

#[test]
fn decisions_match_the_shared_vectors() {
    for case in load("decisions") {
        let (last, due) = (parse(&case["record"]), text(&case["due"]));
        let last = last.as_ref();
        assert_eq!(
            case["covered"],
            last.is_some_and(|it| it.covers(due)),
            "{case}"
        );
        assert_eq!(case["next"].as_str(), next(last, Some(due), 10), "{case}");
        let left =
            last.map(|it| it.pause_left(Duration::from_secs(30), time("2026-12-22T00:00:20Z")));
        assert_eq!(left.unwrap_or_default(), millis(&case["retryIn"]), "{case}");
    }
}

#[test]
fn records_match_the_shared_vectors() {
    let daily = Calendar::following(Every::new(Duration::from_secs(24 * 3600))).unwrap();
    let now = time("2026-12-22T03:00:00Z");
    let stored =
        |it: &JobStatus| serde_json::from_slice::<Value>(&it.encode("/job").unwrap()).unwrap();
    for case in load("attempts") {
        let last = parse(&case["record"]);
        let period = daily.period("/job", last.as_ref(), now).unwrap();
        let mut status = JobStatus::begin(last, &period, ("b", 8), now);
        assert_eq!(stored(&status), case["begun"], "{}", case["name"]);
        let error = (case["outcome"] != "done").then(|| "no route".to_owned());
        status.end(
            error.as_ref(),
            case["outcome"] == "stopped",
            Duration::from_millis(2250),
        );
        assert_eq!(stored(&status), case["ended"], "{}", case["name"]);
    }
}
