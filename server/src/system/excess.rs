//! Logs that a connection or request was refused for a limit, in one form on every port.
//!
//! Each limit has its own [`LogLimit`], so a client that exceeds one in a loop neither floods the log nor hides another.

use std::net::IpAddr;
use std::{fmt, io};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::log_limit::{LogLimit, log_retry};

/// The key of a limit that cannot be configured.
pub const FIXED: &str = "not configurable";

/// Describes one limit for the log.
#[derive(Debug)]
pub struct Limit {
    fault: &'static str,
    unit: &'static str,
    key: &'static str,
    lines: LogLimit,
}

/// One violation of a [`Limit`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Excess {
    limit: &'static Limit,
    size: Option<usize>,
    max: usize,
}

impl Limit {
    /// `fault` is what went wrong, `unit` what is counted, and `key` the setting of the limit, or [`FIXED`].
    pub const fn new(fault: &'static str, unit: &'static str, key: &'static str) -> Self {
        Self {
            fault,
            unit,
            key,
            lines: LogLimit::for_clients(),
        }
    }

    /// `size` is `None` if it was not measured.
    pub fn exceeded(&'static self, size: impl Into<Option<usize>>, max: usize) -> Excess {
        Excess {
            limit: self,
            size: size.into(),
            max,
        }
    }
}

impl Excess {
    /// Logs a warning, unless the limit has had too many recently.
    pub fn log(self, client: impl Into<Option<IpAddr>>) {
        if let Some(left_out) = self.limit.lines.next() {
            let client = client.into().map(|address| address.to_canonical());
            let client = client.map(tracing::field::display);
            tracing::warn!(client, left_out, "{self}");
        }
    }
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limit {
            fault, unit, key, ..
        } = self.limit;
        let max = self.max;
        match self.size {
            Some(size) => write!(f, "{fault}: {size} {unit}, and the limit is {max} ({key})"),
            None => write!(f, "{fault}: the limit is {max} {unit} ({key})"),
        }
    }
}

/// Logs why the port called `port` cannot accept a connection.
pub fn log_failed_accept(port: &str, error: &io::Error) {
    let files_max = getrlimit(Resource::Nofile).current;
    match files_max.filter(|_| Errno::from_io_error(error) == Some(Errno::MFILE)) {
        Some(max) => log_retry!(
            warn,
            "cannot accept a connection on the {port} port: too many open files: the limit is {max} (ulimit -n)"
        ),
        None if error.kind() == io::ErrorKind::ConnectionAborted => {
            tracing::debug!(%error, "a connection to the {port} port ended before it was accepted");
        }
        None => log_retry!(warn, %error, "cannot accept a connection on the {port} port"),
    }
}
