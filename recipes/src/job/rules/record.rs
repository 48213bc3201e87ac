//! The changes to a job's record: its history and its latest run, which are written in one transaction.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use serde_json::Value;

use super::history::{Entry, History, Notice, NoticeKind, Seen, State};
use super::latest::{JobState, JobStatus, PeriodDone};
use super::name::compare;
use super::schedule::{LAST_SECOND, Period, Schedule};
use super::zone::Offsets;

/// How many characters of an error the latest run keeps, and how many an entry keeps.
const ERROR_CHARS_MAX: usize = 1_000;
const ENTRY_ERROR_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Record {
    /// `None` until a host of release 0.7 or later has used the job.
    pub(crate) history: Option<History>,
    /// `None` if the job has never run, or if its znode was not read.
    pub(crate) latest: Option<JobStatus>,
    /// The version of the job's znode.
    pub(crate) version: i32,
}

/// The holder of the job's lock.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Runner {
    pub(crate) identity: String,
    pub(crate) token: u64,
    /// The servers' time.
    pub(crate) servers_ms: i64,
}

/// How an attempt has ended. An attempt that has lost its lock records nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    Done,
    /// The work has obeyed a shutdown or a revocation. The attempt does not count.
    Stopped,
    Failed(String),
}

impl History {
    /// Adds a run that a host of release 0.6 has recorded at `version`. Returns false if there is nothing new.
    ///
    /// Such a run has only a name, which is read in `schedule`.
    pub(super) fn adopt(
        &mut self,
        (latest, version): (&JobStatus, i32),
        schedule: Option<Schedule>,
        (zone, now_ms): (&Offsets, i64),
        notices: &mut Vec<Notice>,
    ) -> bool {
        if self
            .seen
            .as_ref()
            .is_some_and(|it| it.token == latest.token)
        {
            return false;
        }
        let schedule = schedule.or_else(|| self.frontier(None, zone)?.every);
        let resolve = |history: &Self, name: &str| {
            let named = Period::named(name);
            let known = history.find(&named, zone).map(|it| it.1);
            let scheduled = || schedule?.named_with_any_offset(name);
            known.or_else(scheduled).unwrap_or(named)
        };
        let period = resolve(self, &latest.period);
        // A finished run takes two writes, so after at most two, no other period was finished.
        let writes = self
            .seen
            .as_ref()
            .map(|it| version.wrapping_sub(it.version));
        if matches!(writes, Some(1..=2)) {
            if self.find(&period, zone).is_none() {
                notices.extend(self.record_gap(&period, zone, now_ms));
            }
        } else {
            self.forget_up_to(&latest.period);
            if let Some(done) = &latest.last_done {
                let period = resolve(self, &done.period);
                self.entry(&period, zone).complete();
                self.forget_unfinished_before(&done.period, notices);
            }
        }
        let entry = self.entry(&period, zone);
        if entry.state != State::Done || compare(&entry.period, &latest.period).is_eq() {
            entry.copy(latest);
        }
        self.see(latest, version);
        true
    }

    /// Drops the unfinished periods that an old host may have finished: those from the last run that was seen up to `name`.
    fn forget_unfinished_before(&mut self, name: &str, notices: &mut Vec<Notice>) {
        let seen = self.seen.as_ref().map_or("", |it| &it.period);
        let is_unknown = |it: &mut Entry| {
            it.state != State::Done
                && compare(&it.period, seen).is_ge()
                && compare(&it.period, name).is_lt()
        };
        let dropped = self.entries.extract_if(.., is_unknown);
        notices.extend(dropped.map(|it| it.notice(NoticeKind::Forgotten)));
    }

    fn see(&mut self, latest: &JobStatus, version: i32) {
        self.seen = Some(Seen {
            period: latest.period.clone(),
            token: latest.token,
            version,
        });
    }

    /// Returns the entry of the running attempt with `token`.
    pub(crate) fn attempt(&self, token: u64) -> Option<&Entry> {
        self.entries
            .iter()
            .find(|it| it.token == token && it.state == State::Running)
    }
}

impl Entry {
    fn complete(&mut self) {
        (self.state, self.progress) = (State::Done, None);
        self.error.clear();
    }

    /// Takes over an old host's attempt. A period that is done stays done.
    fn copy(&mut self, latest: &JobStatus) {
        let was_done = self.state == State::Done;
        self.state = match latest.state {
            JobState::Running => State::Running,
            JobState::Stopped => State::Stopped,
            JobState::Failed => State::Failed,
            JobState::Done => State::Done,
        };
        let took = Duration::try_from_secs_f64(latest.seconds.unwrap_or(0.0)).unwrap_or_default();
        let took_ms = i64::try_from((took.as_micros() + 500) / 1000).unwrap_or(i64::MAX);
        self.attempt = self.attempt.max(latest.attempt);
        (self.identity, self.token) = (latest.identity.clone(), latest.token);
        (self.began_ms, self.took_ms) = (unix_ms(latest.began), clamp_ms(took_ms));
        self.ended_ms = clamp_ms(self.began_ms + self.took_ms);
        self.error = truncated(latest.error.as_deref().unwrap_or(""), ENTRY_ERROR_CHARS_MAX);
        self.progress.clone_from(&latest.progress);
        if was_done {
            self.complete();
        }
    }
}

impl Record {
    /// Begins an attempt at `period`. The latest run never moves to an earlier period, which old hosts would take as a
    /// reason to repeat the later one.
    pub(super) fn begin(&mut self, period: &Period, zone: &Offsets, runner: &Runner, now_ms: i64) {
        let history = self.history.get_or_insert_default();
        let name = Some(history.zone.clone()).filter(|it| !it.is_empty());
        let entry = history.entry(period, zone);
        (entry.state, entry.attempt) = (State::Running, entry.attempt.saturating_add(1));
        (entry.identity, entry.token) = (runner.identity.clone(), runner.token);
        (entry.began_ms, entry.took_ms, entry.ended_ms) = (now_ms, 0, 0);
        let order = |it: &JobStatus| compare(&entry.period, &it.period);
        let stays =
            |it: &JobStatus| order(it).is_lt() || order(it).is_eq() && it.state == JobState::Done;
        if self.latest.as_ref().is_some_and(stays) {
            return;
        }
        let retried = self.latest.as_ref().filter(|it| order(it).is_eq());
        let latest = JobStatus {
            period: entry.period.clone(),
            state: JobState::Running,
            attempt: entry.attempt,
            identity: runner.identity.clone(),
            token: runner.token,
            began: system_time(now_ms),
            seconds: None,
            error: retried.and_then(|it| it.error.clone()),
            last_done: self.latest.as_ref().and_then(|it| it.last_done.clone()),
            zone: name,
            progress: (entry.progress.clone()).or_else(|| retried?.progress.clone()),
        };
        history.see(&latest, self.version.wrapping_add(1));
        self.latest = Some(latest);
    }

    /// Records how the runner's attempt at `period` has ended. This needs no lock, and is safe to repeat.
    ///
    /// Returns false, and changes nothing, if another attempt at that period has begun.
    pub(crate) fn finish(
        &mut self,
        period: &str,
        runner: &Runner,
        outcome: &Outcome,
        took_ms: i64,
    ) -> bool {
        let Some(history) = &mut self.history else {
            return false;
        };
        let is_own = |it: &&mut Entry| it.token == runner.token && it.period == period;
        let Some(entry) = history.entries.iter_mut().find(is_own) else {
            // The response to this write may have been lost, and the entry merged since.
            let found = history.find(&Period::named(period), &Offsets::default());
            let entry = found.map(|it| &history.entries[it.0]);
            let is_merged = entry.is_some_and(|it| it.state == State::Done && it.token == 0);
            return is_merged && *outcome == Outcome::Done;
        };
        if !matches!(entry.state, State::Running | State::Lost) {
            return true;
        }
        let seen = history.seen.as_ref().map(|it| it.token);
        let is_retried =
            |it: &JobStatus| Some(it.token) != seen && compare(&it.period, period).is_eq();
        if self.latest.as_ref().is_some_and(is_retried) {
            return false;
        }
        entry.lost = entry
            .lost
            .saturating_sub(u32::from(entry.state == State::Lost));
        (entry.took_ms, entry.ended_ms) = (clamp_ms(took_ms), clamp_ms(runner.servers_ms));
        match outcome {
            Outcome::Done => entry.complete(),
            Outcome::Stopped => {
                (entry.state, entry.attempt) = (State::Stopped, entry.attempt.saturating_sub(1));
                entry.stopped = entry.stopped.saturating_add(1);
            }
            Outcome::Failed(error) => {
                (entry.state, entry.error) =
                    (State::Failed, truncated(error, ENTRY_ERROR_CHARS_MAX));
            }
        }
        if let Some(latest) = self.latest.as_mut().filter(|it| it.token == runner.token) {
            latest.end(entry, outcome);
            history.see(latest, self.version.wrapping_add(1));
        }
        true
    }

    /// Stores the checkpoint of the running attempt with `token`. Returns false if that attempt is over.
    pub(crate) fn save(&mut self, token: u64, progress: Option<&Value>) -> bool {
        let Some(history) = &mut self.history else {
            return false;
        };
        let is_running = |it: &&mut Entry| it.token == token && it.state == State::Running;
        let Some(entry) = history.entries.iter_mut().find(is_running) else {
            return false;
        };
        entry.progress = progress.cloned();
        let is_outdated =
            |it: &&mut JobStatus| it.token == token && it.progress.as_ref() != progress;
        if let Some(latest) = self.latest.as_mut().filter(is_outdated) {
            latest.progress = progress.cloned();
            history.see(latest, self.version.wrapping_add(1));
        }
        true
    }
}

impl JobStatus {
    fn end(&mut self, entry: &Entry, outcome: &Outcome) {
        (self.attempt, self.seconds) = (entry.attempt, Some(entry.took_ms as f64 / 1000.0));
        match outcome {
            Outcome::Done => {
                (self.state, self.error, self.progress) = (JobState::Done, None, None);
                self.last_done = Some(PeriodDone {
                    period: self.period.clone(),
                    identity: self.identity.clone(),
                    at: system_time(entry.began_ms + entry.took_ms),
                });
            }
            Outcome::Stopped => self.state = JobState::Stopped,
            Outcome::Failed(error) => {
                (self.state, self.error) =
                    (JobState::Failed, Some(truncated(error, ERROR_CHARS_MAX)));
            }
        }
    }
}

fn truncated(text: &str, chars: usize) -> String {
    text.chars().take(chars).collect()
}

/// Limits a time to those that a record may contain.
pub(crate) fn clamp_ms(ms: i64) -> i64 {
    ms.clamp(0, 1000 * LAST_SECOND)
}

pub(crate) fn unix_ms(time: SystemTime) -> i64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    clamp_ms(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX))
}

pub(crate) fn system_time(unix_ms: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(clamp_ms(unix_ms).unsigned_abs())
}
