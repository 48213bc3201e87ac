//! Clients that have seen more than this server has, and what the log says of them.
//!
//! Such a client is turned away, since it would see changes undone, and it tries again for ever. Where
//! the data are older than the clients that does not end by itself; so it is said what to do, but not
//! each time.

use std::time::Duration;

use quorate_protocol::Zxid;

use crate::system::log_limit::LogLimit;

/// How long nothing more is said.
const SILENCE: Duration = Duration::from_secs(10 * 60);

#[derive(Debug)]
pub(super) struct BehindWarning(LogLimit);

impl Default for BehindWarning {
    fn default() -> Self {
        Self(LogLimit::new(1, SILENCE))
    }
}

impl BehindWarning {
    /// Takes note of a client that has `seen` more than this server `has`.
    pub(super) fn tell(&self, seen: Zxid, has: Zxid) {
        let Some(others) = self.0.next() else {
            return;
        };
        tracing::warn!(
            client_zxid = %seen,
            server_zxid = %has,
            others,
            "rejected a client that has seen a later zxid than this server; if this persists, the client was \
             connected to a different ensemble or this server's data is out of date: check the client's connect \
             string, and whether newer data exists elsewhere; a restarted client is accepted"
        );
    }
}
