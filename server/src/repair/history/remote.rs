//! The results that `quorate undo` needs from a history, and their form in a response of the admin command `history`.
//!
//! A response has any number of empty lines, which the server sends while it works, and one line of JSON. For an
//! [`Excerpt`], a snapshot of its state follows. The snapshot's digest shows whether it has arrived completely.

use std::error::Error;
use std::io::{self, BufRead};

use quorate_protocol::Zxid;
use quorate_state::State;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Candidate, Chain, HistoryError, Incident, Sequel, Stamp};

/// What a history covers, and its destructive requests below one path.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Overview {
    /// The ID of the ensemble that the history belongs to.
    pub cluster: u64,
    pub chain: Chain,
    pub incidents: Vec<Incident>,
}

/// One subtree with its ancestors, or one key prefix with its leases, at a past moment.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Excerpt {
    /// The ID of the ensemble that the history belongs to.
    pub cluster: u64,
    #[serde(skip)]
    pub state: State,
    pub sequel: Sequel,
}

/// The line of JSON.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Head<T> {
    Found(T),
    TooOld(Option<Stamp>),
    TooNew(Option<Stamp>),
    GapAfter(i64),
    Ambiguous(Vec<Candidate>),
    Failed(String),
}

impl Overview {
    /// Reads the body of a response to `history` without a moment.
    ///
    /// # Errors
    ///
    /// The server's [`HistoryError`], or [`HistoryError::Transfer`].
    pub fn receive(mut response: impl BufRead) -> Result<Self, HistoryError> {
        receive_head(&mut response)
    }
}

impl Excerpt {
    /// Reads the body of a response to `history` with a moment.
    ///
    /// # Errors
    ///
    /// The server's [`HistoryError`], or [`HistoryError::Transfer`].
    pub fn receive(mut response: impl BufRead) -> Result<Self, HistoryError> {
        let head: Self = receive_head(&mut response)?;
        let state = State::load(&mut response).map_err(|_| incomplete("it was cut short"))?;
        Ok(Self { state, ..head })
    }
}

fn incomplete(reason: impl Into<Box<dyn Error>>) -> HistoryError {
    HistoryError::Transfer {
        reason: reason.into().to_string(),
    }
}

fn receive_head<T: DeserializeOwned>(response: &mut impl BufRead) -> Result<T, HistoryError> {
    let mut line = "\n".to_owned();
    while line == "\n" {
        line.clear();
        response.read_line(&mut line).map_err(incomplete)?;
    }
    Err(match serde_json::from_str(&line).map_err(incomplete)? {
        Head::Found(found) => return Ok(found),
        Head::TooOld(oldest) => HistoryError::TooOld { oldest },
        Head::TooNew(newest) => HistoryError::TooNew { newest },
        Head::GapAfter(zxid) => HistoryError::Gap { after: Zxid(zxid) },
        Head::Ambiguous(candidates) => HistoryError::Ambiguous { candidates },
        Head::Failed(reason) => HistoryError::Remote { reason },
    })
}

/// Writes the line of JSON, and returns the result if there is one.
#[cfg_attr(not(feature = "http"), allow(dead_code))]
pub(crate) fn send_head<T: Serialize>(
    result: Result<T, HistoryError>,
    out: &mut impl io::Write,
) -> io::Result<Option<T>> {
    let head = match result {
        Ok(found) => Head::Found(found),
        Err(HistoryError::TooOld { oldest }) => Head::TooOld(oldest),
        Err(HistoryError::TooNew { newest }) => Head::TooNew(newest),
        Err(HistoryError::Gap { after }) => Head::GapAfter(after.0),
        Err(HistoryError::Ambiguous { candidates }) => Head::Ambiguous(candidates),
        Err(error) => Head::Failed(error.to_string()),
    };
    serde_json::to_writer(&mut *out, &head)?;
    out.write_all(b"\n")?;
    Ok(match head {
        Head::Found(found) => Some(found),
        _ => None,
    })
}
