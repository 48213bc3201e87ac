//! Timeouts of a client connection.
//!
//! A pure state machine: it takes timestamps, and returns deadlines and disconnect reasons.

use std::time::Duration;

use tokio::time::Instant;

use crate::replica::outbox::Disconnect;

/// A client that reads less than `STALL_BYTES` in this time is disconnected if other clients are
/// waiting for response buffer capacity.
const STALL: Duration = Duration::from_secs(2);
const STALL_BYTES: usize = 64 * 1024;

/// How long a stopping server waits for the responses to requests that it has already read. With
/// them, the client knows the outcome of all its requests and loses only the connection.
const DRAIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// The deadline for establishing a session.
    session_by: Option<Instant>,
    /// Output that the client has not read yet.
    output: Option<Output>,
    /// The deadline for draining the connection during shutdown.
    drained_by: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Output {
    /// The start of the current measurement window.
    since: Instant,
    /// Bytes that the client has read in this window.
    taken: usize,
}

impl Patience {
    pub(super) fn new(now: Instant, handshake_timeout: Duration) -> Self {
        Self {
            session_by: Some(now + handshake_timeout),
            output: None,
            drained_by: None,
        }
    }

    /// The client has a session, or no longer needs one.
    pub(super) fn on_session(&mut self) {
        self.session_by = None;
    }

    /// Output is waiting for the client to read it.
    pub(super) fn on_output(&mut self, now: Instant) {
        self.output = Some(Output {
            since: now,
            taken: 0,
        });
    }

    pub(super) fn on_taken(&mut self, bytes: usize) {
        if let Some(output) = &mut self.output {
            output.taken += bytes;
        }
    }

    /// The client has read all pending output.
    pub(super) fn on_all_taken(&mut self) {
        self.output = None;
    }

    /// The server is shutting down.
    pub(super) fn on_stop(&mut self, now: Instant) {
        self.drained_by = Some(now + DRAIN);
    }

    pub(super) fn is_draining(&self) -> bool {
        self.drained_by.is_some()
    }

    /// When to check again whether the connection has [expired](Self::expired).
    pub(super) fn deadline(&self) -> Option<Instant> {
        let stalled = self.output.map(|output| output.since + STALL);
        let deadlines = [self.session_by, stalled, self.drained_by];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the reason to disconnect now, if any. `is_short` means that other clients are
    /// waiting for response buffer capacity.
    pub(super) fn expired(&mut self, now: Instant, is_short: bool) -> Option<Disconnect> {
        if let Some(output) = &mut self.output
            && now >= output.since + STALL
        {
            if output.taken < STALL_BYTES && is_short {
                return Some(Disconnect::SlowReader);
            }
            *output = Output {
                since: now,
                taken: 0,
            };
        }
        let is_past = |deadline: Option<Instant>| deadline.is_some_and(|deadline| now >= deadline);
        if is_past(self.session_by) {
            return Some(Disconnect::HandshakeTimeout);
        }
        is_past(self.drained_by).then_some(Disconnect::Shutdown)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{DRAIN, Patience, STALL, STALL_BYTES};
    use crate::replica::outbox::Disconnect;

    const HANDSHAKE: Duration = Duration::from_secs(10);

    /// The timeouts of a client that has a session.
    fn open(now: Instant) -> Patience {
        let mut patience = Patience::new(now, HANDSHAKE);
        patience.on_session();
        patience
    }

    #[test]
    fn a_client_without_a_session_expires_at_the_handshake_timeout() {
        let now = Instant::now();
        let mut patience = Patience::new(now, HANDSHAKE);
        assert_eq!(patience.deadline(), Some(now + HANDSHAKE));
        let almost = now + HANDSHAKE - Duration::from_millis(1);
        assert_eq!(patience.expired(almost, true), None);
        let reason = patience.expired(now + HANDSHAKE, true);
        assert_eq!(reason, Some(Disconnect::HandshakeTimeout));
        assert_eq!(open(now).deadline(), None, "a session may be silent");
    }

    #[test]
    fn a_slow_reader_is_disconnected_only_if_other_clients_wait() {
        let now = Instant::now();
        let mut patience = open(now);
        patience.on_output(now);
        patience.on_taken(STALL_BYTES - 1);
        assert_eq!(patience.deadline(), Some(now + STALL));
        assert_eq!(patience.expired(now + STALL, false), None);
        // A new measurement window starts here.
        patience.on_taken(STALL_BYTES);
        assert_eq!(patience.expired(now + 2 * STALL, true), None);
        patience.on_taken(STALL_BYTES - 1);
        let reason = patience.expired(now + 3 * STALL, true);
        assert_eq!(reason, Some(Disconnect::SlowReader));
        patience.on_all_taken();
        assert_eq!(patience.deadline(), None);
    }

    #[test]
    fn shutdown_disconnects_after_the_drain_timeout() {
        let now = Instant::now();
        let mut patience = open(now);
        patience.on_stop(now);
        assert!(patience.is_draining());
        assert_eq!(patience.expired(now, false), None);
        let reason = patience.expired(now + DRAIN, false);
        assert_eq!(reason, Some(Disconnect::Shutdown));
    }
}
