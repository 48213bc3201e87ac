//! The results that `quorate undo` needs from a history, and their form in a response of the admin command `history`.
//!
//! A response has any number of empty lines, which the server sends while it works, and one line of JSON. For an
//! [`Excerpt`], a snapshot of its state follows. The snapshot's digest shows whether it has arrived completely. Values precede
//! the JSON, each as a line with `+` and its length, and then its bytes.

use std::error::Error;
use std::io::{self, BufRead, Read as _};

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
    /// The long values of the state are stubs.
    #[serde(default)]
    pub has_digests: bool,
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
        receive_head(&mut response, |_| {})
    }
}

impl Excerpt {
    /// Reads the body of a response to `history` with a moment.
    ///
    /// # Errors
    ///
    /// The server's [`HistoryError`], or [`HistoryError::Transfer`].
    pub fn receive(mut response: impl BufRead) -> Result<Self, HistoryError> {
        let head: Self = receive_head(&mut response, |_| {})?;
        let state = State::load(&mut response).map_err(|_| incomplete("it was cut short"))?;
        Ok(Self { state, ..head })
    }
}

/// Reads the body of a response to `history` with `values=only`.
///
/// # Errors
///
/// The server's [`HistoryError`], or [`HistoryError::Transfer`].
pub fn receive_values(
    mut response: impl BufRead,
    visit: impl FnMut(&[u8]),
) -> Result<(), HistoryError> {
    receive_head(&mut response, visit)
}

fn incomplete(reason: impl Into<Box<dyn Error>>) -> HistoryError {
    HistoryError::Transfer {
        reason: reason.into().to_string(),
    }
}

fn receive_head<T: DeserializeOwned>(
    response: &mut impl BufRead,
    mut visit: impl FnMut(&[u8]),
) -> Result<T, HistoryError> {
    let (mut line, mut value) = (String::new(), Vec::new());
    loop {
        line.clear();
        response.read_line(&mut line).map_err(incomplete)?;
        if let Some(length) = line.strip_prefix('+') {
            let length = length.trim_end().parse().map_err(incomplete)?;
            value.clear();
            let read = response.by_ref().take(length).read_to_end(&mut value);
            read.map_err(incomplete)?;
            visit(&value);
        } else if line != "\n" {
            break;
        }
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
    let mut line = serde_json::to_vec(&head)?;
    line.push(b'\n');
    out.write_all(&line)?;
    Ok(match head {
        Head::Found(found) => Some(found),
        _ => None,
    })
}

/// Writes a value in one call, so that an empty line from elsewhere cannot interrupt it.
#[cfg_attr(not(feature = "http"), allow(dead_code))]
pub(crate) fn send_value(value: &[u8], out: &mut impl io::Write) -> io::Result<()> {
    out.write_all(&[format!("+{}\n", value.len()).as_bytes(), value].concat())
}
