//! A job's latest run, as the job's own znode stores it. Hosts of release 0.6 read and write only this.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The status of the latest period that a periodic job has started. It is stored as JSON in the job's znode, where any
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
    /// The time zone in which days and months are counted: a name such as `Europe/Helsinki`, or a POSIX rule. `None` if an
    /// earlier release has created the job in UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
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

/// The stored form. The servers recognize a record by its first field.
#[derive(Serialize)]
struct Marked<'a> {
    recipe: &'static str,
    #[serde(flatten)]
    status: &'a JobStatus,
}

impl JobStatus {
    /// Decodes the znode's data; `None` if the job has never run.
    pub(crate) fn parse(data: &[u8]) -> serde_json::Result<Option<Self>> {
        if data.is_empty() {
            return Ok(None);
        }
        let value: Value = serde_json::from_slice(data)?;
        if value.get("recipe").is_some() && value.get("period").is_none() {
            return Ok(None);
        }
        let mut status = Self::deserialize(&value)?;
        // Release 0.6 stores the name in UTC as `period`, and the job's own name here if that differs.
        if let Some(local) = value.get("localPeriod").and_then(Value::as_str) {
            local.clone_into(&mut status.period);
        }
        Ok(Some(status))
    }

    pub(crate) fn encode(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Marked {
            recipe: "periodic-job",
            status: self,
        })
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
