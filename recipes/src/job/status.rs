//! A periodic job's stored record and the decisions derived from it. Uses no clock or I/O.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Error;
use crate::job::periods::{Period, compare};
use crate::shared::directory::{Kind, refuse_others};

/// Maximum number of characters stored from a failure's message.
const ERROR_CHARS_MAX: usize = 1_000;

/// The status of a periodic job's latest run. It is stored as JSON in the job's znode, where any
/// client can read it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct JobStatus {
    /// The name of the run's period.
    pub period: String,
    /// The state of the run.
    pub state: JobState,
    /// The number of attempts at this period, excluding runs that were signalled to stop.
    pub attempt: u32,
    /// The identity of the runner.
    pub identity: String,
    /// The runner's [token](crate::FencingToken).
    pub token: u64,
    /// When the run began, by the runner's clock.
    #[serde(with = "rfc3339")]
    pub began: SystemTime,
    /// The duration of the run in seconds; `None` while it is running or if the runner died.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<f64>,
    /// The error of the latest failed attempt. Cleared when the period is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The latest completed period, which may be this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_done: Option<PeriodDone>,
    /// The time zone in which days and months are counted: a name such as `Europe/Helsinki`, or a POSIX rule. `None` for
    /// fixed periods in UTC. The first run decides it, and only `quorate lock --every` chooses a zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// See [`Marked::local_period`].
    #[serde(skip)]
    utc_period: Option<String>,
    /// The progress last saved by the work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<Value>,
}

/// A completed period of a periodic job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PeriodDone {
    /// The name of the period.
    pub period: String,
    /// The identity of the runner that completed it.
    pub identity: String,
    /// When the period was completed, by the runner's clock.
    #[serde(with = "rfc3339")]
    pub at: SystemTime,
}

/// The state of a job run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum JobState {
    /// The run is in progress, or its runner died.
    Running,
    /// The run was signalled to stop; the next runner resumes it.
    Stopped,
    /// The run failed and will be retried.
    Failed,
    /// The period is done.
    Done,
}

/// The serialized form of a record, which includes the recipe marker.
#[derive(Serialize)]
struct Marked<'a> {
    recipe: Kind,
    #[serde(flatten)]
    status: JobStatus,
    /// The period's name in the job's zone, if `period` has another name in UTC. Release 0.5.1 reads only `period`, so it
    /// neither repeats nor skips a run during a rolling upgrade or after a rollback.
    #[serde(rename = "localPeriod", skip_serializing_if = "Option::is_none")]
    local_period: Option<&'a str>,
}

impl JobStatus {
    /// Decodes the data of the znode at `path`; `None` if the job has never run.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Foreign`]: what cannot be read may say that it was done.
    pub(crate) fn parse(path: &str, data: &[u8]) -> Result<Option<Self>, Error> {
        refuse_others(path, data, Kind::PeriodicJob)?;
        if data.is_empty() {
            return Ok(None);
        }
        let foreign = |error: serde_json::Error| Error::Foreign {
            path: path.to_owned(),
            found: format!("{} bytes of unrecognized data ({error})", data.len()),
            wanted: "a periodic job record",
        };
        let value: Value = serde_json::from_slice(data).map_err(foreign)?;
        let is_mark = value.get("recipe").is_some() && value.get("period").is_none();
        if is_mark {
            return Ok(None);
        }
        let mut status = Self::deserialize(&value).map_err(foreign)?;
        if let Some(local) = value.get("localPeriod").and_then(Value::as_str) {
            status.utc_period = Some(std::mem::replace(&mut status.period, local.to_owned()));
        }
        Ok(Some(status))
    }

    /// # Errors
    ///
    /// [`Error::Unwritable`].
    pub(crate) fn encode(&self, path: &str) -> Result<Vec<u8>, Error> {
        let marked = Marked {
            recipe: Kind::PeriodicJob,
            status: Self {
                period: self.utc_period.as_ref().unwrap_or(&self.period).clone(),
                ..self.clone()
            },
            local_period: self.utc_period.as_ref().map(|_| &*self.period),
        };
        serde_json::to_vec(&marked).map_err(|error| Error::Unwritable {
            path: path.to_owned(),
            what: error.to_string(),
        })
    }

    /// Builds the record for a new run. A run that resumes a period inherits its saved progress.
    pub(crate) fn begin(
        last: Option<Self>,
        period: &Period,
        (identity, token): (&str, u64),
        now: SystemTime,
    ) -> Self {
        let last_done = last.as_ref().and_then(|last| last.last_done.clone());
        let zone = last
            .as_ref()
            .map_or(&period.zone, |last| &last.zone)
            .clone();
        let same = last.filter(|last| compare(&last.period, &period.name).is_eq());
        let attempt = same.as_ref().map_or(0, |same| same.attempt);
        let (error, progress) = same.map_or((None, None), |same| (same.error, same.progress));
        Self {
            period: period.name.clone(),
            zone,
            utc_period: period.utc_name.clone(),
            state: JobState::Running,
            attempt: attempt.saturating_add(1),
            identity: identity.to_owned(),
            token,
            began: now,
            seconds: None,
            error,
            last_done,
            progress,
        }
    }

    /// Returns this run's period, for another attempt.
    pub(crate) fn same_period(&self) -> Period {
        Period {
            utc_name: self.utc_period.clone(),
            ..Period::named(self.period.clone())
        }
    }

    /// Records how the run ended. If the work was signalled to stop (`was_told`), an error does not
    /// count as a failure.
    pub(crate) fn end(&mut self, error: Option<&String>, was_told: bool, took: Duration) {
        self.seconds = Some((took.as_secs_f64() * 1_000.0).round() / 1_000.0);
        let Some(error) = error else {
            self.state = JobState::Done;
            (self.error, self.progress) = (None, None);
            self.last_done = Some(PeriodDone {
                period: self.period.clone(),
                identity: self.identity.clone(),
                at: self.began.checked_add(took).unwrap_or(self.began),
            });
            return;
        };
        if was_told {
            self.state = JobState::Stopped;
            self.attempt = self.attempt.saturating_sub(1);
        } else {
            self.state = JobState::Failed;
            self.error = Some(error.chars().take(ERROR_CHARS_MAX).collect());
        }
    }

    /// Returns true if `period` must not run any more, because it is done or a later period has begun.
    pub fn covers(&self, period: &str) -> bool {
        let order = compare(period, &self.period);
        order.is_lt() || order.is_eq() && self.state == JobState::Done
    }

    /// Returns true if starting `period` would abandon this run's unfinished period.
    pub(crate) fn is_given_up_for(&self, period: &str) -> bool {
        self.state != JobState::Done && compare(period, &self.period).is_gt()
    }

    /// Returns the retry delay that remains at `now` after a failure. The result never exceeds
    /// `pause`, even with clock skew.
    pub(crate) fn pause_left(&self, pause: Duration, now: SystemTime) -> Duration {
        if self.state != JobState::Failed {
            return Duration::ZERO;
        }
        let since = now.duration_since(self.began).unwrap_or_default();
        let took = Duration::try_from_secs_f64(self.seconds.unwrap_or(0.0)).unwrap_or_default();
        pause.saturating_sub(since.saturating_sub(took))
    }
}

/// Returns the period to run now, or `None` if there is no work. An unfinished period comes first,
/// unless it has been tried `attempts` times and a later one is `due`.
pub(crate) fn next<'a>(
    last: Option<&'a JobStatus>,
    due: Option<&'a str>,
    attempts: u32,
) -> Option<&'a str> {
    let Some(last) = last else {
        return due;
    };
    let newer = due.filter(|due| compare(due, &last.period).is_gt());
    let unfinished = (last.state != JobState::Done).then_some(&*last.period);
    match unfinished {
        Some(_) if last.attempt >= attempts => newer.or(unfinished),
        _ => unfinished.or(newer),
    }
}

/// Serializes times as human-readable RFC 3339 strings.
mod rfc3339 {
    use std::time::SystemTime;

    use serde::{Deserialize, Deserializer, Serializer, de, ser};

    pub(super) fn serialize<S: Serializer>(time: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
        use std::fmt::Write;
        let mut text = String::new();
        // Formatting fails for times after 9999, and panics for times before 1970.
        write!(text, "{}", humantime::format_rfc3339_millis(*time)).map_err(ser::Error::custom)?;
        to.serialize_str(&text)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<SystemTime, D::Error> {
        let text = String::deserialize(from)?;
        humantime::parse_rfc3339(&text).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn status(period: &str, state: JobState, attempt: u32) -> JobStatus {
        JobStatus {
            period: period.to_owned(),
            state,
            attempt,
            identity: "a".to_owned(),
            token: 7,
            began: UNIX_EPOCH + Duration::from_secs(1_000),
            seconds: Some(10.0),
            error: None,
            last_done: None,
            zone: None,
            utc_period: None,
            progress: None,
        }
    }

    #[test]
    fn without_a_due_period_only_an_unfinished_one_is_next() {
        assert_eq!(next(None, None, 3), None);
        for (state, expected) in [(JobState::Done, None), (JobState::Failed, Some("2"))] {
            for attempt in [2, 3] {
                assert_eq!(next(Some(&status("2", state, attempt)), None, 3), expected);
            }
        }
    }

    #[test]
    fn retry_delay_applies_only_after_failure_and_is_capped() {
        let (pause, ended) = (Duration::from_secs(30), 1_010);
        for (now, left) in [(ended, 30), (ended + 20, 10), (ended + 40, 0), (0, 30)] {
            let now = UNIX_EPOCH + Duration::from_secs(now);
            let failed = status("1", JobState::Failed, 1).pause_left(pause, now);
            assert_eq!(failed, Duration::from_secs(left));
            let lost = status("1", JobState::Running, 1).pause_left(pause, now);
            assert_eq!(lost, Duration::ZERO);
        }
    }

    #[test]
    fn zoned_sample_uses_its_local_period_and_round_trips() {
        let sample = include_bytes!("samples/record-with-zone.json");
        let status = JobStatus::parse("/job", sample).unwrap().unwrap();
        assert_eq!(status.zone.as_deref(), Some("America/New_York"));
        assert!(status.covers("2026-12-22") && !status.covers("2026-12-23"));
        assert_eq!(status.encode("/job").unwrap(), sample.trim_ascii_end());
    }

    #[test]
    fn parse_handles_encoded_unused_and_malformed_records() {
        let mut written = status("2026-12-22", JobState::Failed, 2);
        written.end(
            Some(&"ü".repeat(2_000)),
            false,
            Duration::from_micros(1_234_567),
        );
        written.progress = Some(serde_json::json!({ "part": 18 }));
        let data = written.encode("/job").unwrap();
        assert_eq!(JobStatus::parse("/job", &data).unwrap(), Some(written));
        for nothing in [&b""[..], br#"{"recipe":"periodic-job"}"#] {
            assert_eq!(JobStatus::parse("/job", nothing).unwrap(), None);
        }
        for bad in [
            &b"{}"[..],
            b"5",
            b"\xff",
            br#"{"recipe":"lock","period":"1"}"#,
        ] {
            assert!(JobStatus::parse("/job", bad).is_err());
        }
    }
}
