//! One job with its servers' clock, on which tests make calls. Every step is recorded as a vector.

use jiff::Timestamp;
use jiff::tz::TimeZoneDatabase;
use serde_json::{Value, json};

use crate::job::rules::decide::{Call, Decision, Verdict};
use crate::job::rules::history::{History, Notice};
use crate::job::rules::latest::JobStatus;
use crate::job::rules::name::compare;
use crate::job::rules::record::{Outcome, Record, Runner, system_time};
use crate::job::rules::schedule::Schedule;
use crate::job::rules::zone::{Offsets, Zones};

pub(super) const MINUTE: i64 = 60_000;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;
pub(super) const HELSINKI: &str = "Europe/Helsinki";
/// Santiago changes its clocks at midnight, and Lord Howe Island by half an hour.
pub(super) const ZONES: [&str; 4] = [
    HELSINKI,
    "America/Santiago",
    "Australia/Lord_Howe",
    "Pacific/Kiritimati",
];

pub(super) fn ms(time: &str) -> i64 {
    time.parse::<Timestamp>().unwrap().as_millisecond()
}

/// Returns a zone's table for 2026.
pub(super) fn offsets(name: &str) -> Offsets {
    let zone = TimeZoneDatabase::bundled().get(name).unwrap();
    let from = Timestamp::from_millisecond(ms("2026-01-01T00:00Z")).unwrap();
    let transitions = zone.following(from).take(2);
    Offsets {
        first: zone.to_offset(from).seconds().into(),
        transitions: Vec::from_iter(
            transitions.map(|it| (it.timestamp().as_second(), it.offset().seconds().into())),
        ),
    }
}

/// The time zone databases that a host can have. In `revised`, Helsinki keeps its summer time, and in `mounted` its file is
/// that of another zone.
pub(super) fn tzdata() -> Value {
    let mut revised = offsets(HELSINKI);
    revised.transitions.truncate(1);
    let all = serde_json::Map::from_iter(ZONES.map(|it| (it.to_owned(), json!(offsets(it)))));
    let other = offsets(ZONES[3]);
    json!({ "all": all, "none": {}, "revised": { HELSINKI: revised }, "mounted": { HELSINKI: other, "UTC": other } })
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Host {
    pub(super) identity: &'static str,
    /// How far its clock is ahead of the true time.
    pub(super) skew_ms: i64,
    pub(super) zone: &'static str,
    pub(super) tzdata: &'static str,
}

pub(super) const HOST: Host = Host {
    identity: "a",
    skew_ms: 0,
    zone: "UTC",
    tzdata: "all",
};

impl Zones for Host {
    fn find(&self, name: &str) -> Option<Offsets> {
        static TZDATA: std::sync::LazyLock<Value> = std::sync::LazyLock::new(tzdata);
        serde_json::from_value(TZDATA[self.tzdata].get(name)?.clone()).ok()
    }

    fn own(&self) -> (String, Offsets) {
        (
            self.zone.to_owned(),
            HOST.find(self.zone).unwrap_or_default(),
        )
    }
}

pub(super) fn every(length_ms: i64, offset_ms: i64) -> Call {
    let every = Some(Schedule::new(length_ms / 1000, 0, offset_ms / 1000, false));
    Call {
        every,
        attempts: 10,
        ..Call::default()
    }
}

pub(super) fn named(name: &str) -> Call {
    Call {
        name: Some(name.to_owned()),
        attempts: 10,
        ..Call::default()
    }
}

#[derive(Default)]
pub(super) struct World {
    pub(super) record: Record,
    /// The true time, and how far the servers are ahead of it.
    pub(super) now_ms: i64,
    pub(super) servers_skew_ms: i64,
    /// The token of the lock's last holder.
    pub(super) token: u64,
    pub(super) notices: Vec<Notice>,
    /// The period of the last call.
    pub(super) own: String,
    pub(super) is_unrecorded: bool,
    steps: Vec<Value>,
}

impl World {
    pub(super) fn at(time: &str) -> Self {
        Self {
            now_ms: ms(time),
            token: 1 << 40,
            ..Self::default()
        }
    }

    pub(super) fn history(&self) -> &History {
        self.record.history.as_ref().unwrap()
    }

    fn runner(&self, host: Host, token: u64) -> Runner {
        let servers_ms = self.now_ms + self.servers_skew_ms;
        Runner {
            identity: host.identity.to_owned(),
            token,
            servers_ms,
        }
    }

    /// Makes one pass of a call: without the lock, and then with it if necessary.
    pub(super) fn call(&mut self, host: Host, call: &Call) -> Decision {
        let at_ms = if call.at_ms == 0 {
            self.now_ms + host.skew_ms
        } else {
            call.at_ms
        };
        let call = Call {
            at_ms,
            ..call.clone()
        };
        let peeked = self.decide(host, &call, None);
        if peeked.decision != Decision::NeedsLock {
            return peeked.decision;
        }
        self.token += 1;
        self.decide(host, &call, Some(self.token)).decision
    }

    pub(super) fn decide(&mut self, host: Host, call: &Call, token: Option<u64>) -> Verdict {
        let (before, now_ms) = (self.record.clone(), self.now_ms + host.skew_ms);
        let runner = token.map(|it| self.runner(host, it));
        let verdict = self.record.decide(call, now_ms, runner.as_ref(), &host);
        if let (Decision::Run { period, .. }, Some(token)) = (&verdict.decision, token) {
            let begun = self.history().attempt(token).map(|it| &it.period);
            assert_eq!(begun, Some(period), "another period's attempt has begun");
        }
        self.notices.extend(verdict.notices.clone());
        self.own.clone_from(&verdict.period);
        let step = || {
            json!({
                "call": call, "nowMs": now_ms, "runner": runner, "ownZone": host.zone, "tzdata": host.tzdata, "verdict": verdict,
            })
        };
        self.store(&before, step);
        verdict
    }

    pub(super) fn finish(&mut self, period: &str, token: u64, outcome: &Outcome) -> bool {
        let (before, runner) = (self.record.clone(), self.runner(HOST, token));
        let is_recorded = self.record.finish(period, &runner, outcome, 1250);
        let step = || json!({ "finish": period, "runner": runner, "outcome": outcome, "tookMs": 1250, "isRecorded": is_recorded });
        self.store(&before, step);
        is_recorded
    }

    /// Makes a call that must begin an attempt, and returns its period. Without an `outcome`, the runner crashes.
    #[track_caller]
    pub(super) fn attempt(&mut self, host: Host, call: &Call, outcome: Option<Outcome>) -> String {
        let decision = self.call(host, call);
        let Decision::Run { period, .. } = decision else {
            panic!("{decision:?}");
        };
        assert!(outcome.is_none_or(|it| self.finish(&period, self.token, &it)));
        period
    }

    /// Completes every period that the call runs, and returns them.
    #[track_caller]
    pub(super) fn run(&mut self, host: Host, call: &Call) -> Vec<String> {
        let mut done = Vec::new();
        loop {
            match self.call(host, call) {
                Decision::Done => return done,
                Decision::Run { period, .. } => done.push(period),
                other => panic!("{other:?} after {done:?}"),
            }
            assert!(self.finish(&done[done.len() - 1], self.token, &Outcome::Done));
        }
    }

    /// Does what a host of release 0.6 does for `period`. Returns false if that host skips it.
    pub(super) fn old_host(&mut self, period: &str, state: &str) -> bool {
        let last = json!(self.record.latest);
        let order = last["period"].as_str().map(|it| compare(period, it));
        if order.is_some_and(|it| it.is_lt() || it.is_eq() && last["state"] == "done") {
            return false;
        }
        self.token += 1;
        let earlier = last["attempt"]
            .as_u64()
            .filter(|_| order.is_some_and(|it| it.is_eq()));
        let began = humantime::format_rfc3339_millis(system_time(self.now_ms)).to_string();
        let mut run = json!({
            "recipe": "periodic-job", "period": period, "state": state, "attempt": earlier.unwrap_or(0) + 1,
            "identity": "old", "token": self.token, "began": began, "lastDone": last["lastDone"], "zone": last["zone"],
        });
        if state == "done" {
            run["lastDone"] = json!({ "period": period, "identity": "old", "at": began });
        }
        run.as_object_mut().unwrap().retain(|_, it| !it.is_null());
        self.write(&run, if state == "running" { 1 } else { 2 });
        true
    }

    /// Replaces the data of the job's znode, in a number of writes. `null` stands for empty data.
    pub(super) fn write(&mut self, latest: &Value, writes: i32) {
        let data = latest
            .as_object()
            .map(|_| latest.to_string())
            .unwrap_or_default();
        self.record.latest = JobStatus::parse(data.as_bytes()).unwrap();
        self.record.version += writes;
        self.steps
            .push(json!({ "write": latest, "version": self.record.version }));
    }

    /// Stores the record as the shell does, and checks what every change must keep.
    fn store(&mut self, before: &Record, step: impl FnOnce() -> Value) {
        let has_changed = self.record != *before;
        if let Some((old, new)) = before.latest.as_ref().zip(self.record.latest.as_ref()) {
            assert!(
                compare(&old.period, &new.period).is_le(),
                "the latest run went back"
            );
        }
        self.record.version += i32::from(self.record.latest != before.latest);
        if self.is_unrecorded {
            return;
        }
        if let Some(history) = &self.record.history {
            assert_eq!(
                History::parse(json!(history).to_string().as_bytes()).as_ref(),
                Some(history)
            );
        }
        let mut step = step();
        step["hasChanged"] = has_changed.into();
        if has_changed && self.history().entries.len() <= 3 {
            step["record"] = self.stored();
        }
        step.as_object_mut().unwrap().retain(|_, it| !it.is_null());
        self.steps.push(step);
    }

    /// Records a step that replaces the whole record, in place of the unrecorded steps that have led to it.
    pub(super) fn resume_recording(&mut self) {
        self.is_unrecorded = false;
        self.steps
            .push(json!({ "load": self.stored(), "version": self.record.version }));
    }

    fn stored(&self) -> Value {
        let latest = self.record.latest.as_ref().map(|it| it.encode().unwrap());
        let latest = latest.map(|it| serde_json::from_slice::<Value>(&it).unwrap());
        json!({ "history": self.record.history, "latest": latest })
    }

    pub(super) fn into_steps(mut self) -> Vec<Value> {
        let record = self.stored();
        self.steps.push(json!({ "record": record }));
        self.steps
    }
}
