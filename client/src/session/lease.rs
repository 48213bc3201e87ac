//! The lease: the time until which the session is certain to be alive.
//!
//! A session expires when the leader has not heard from it for one timeout. It is therefore alive for one timeout after
//! any instant at or after which the leader is known to have heard from the client. The send time of a request is such
//! an instant if a response proves it:
//!
//! - Quorate acknowledges a ping only after the leader has counted it, so the ping's own send time counts.
//! - An Apache ZooKeeper server answers pings locally, and reports them to its leader at the leader's next ping, every
//!   half tick. The response to a `sync` shows that the leader was reachable after the `sync` was sent, so every
//!   request answered at least half a tick earlier has been reported. A timeout is at least two ticks, so a quarter of it
//!   is a safe margin: the send time of the last request answered that much earlier counts.
//! - A deposed ZooKeeper leader still answers a `sync` and resumes sessions. While a lock is in use, only a write
//!   shows that the leader could be reached, and a resumption counts only once a later response has shown that.
//!
//! Instants are on a clock that keeps running while the machine is suspended, so that a suspend cannot extend a lease.
//! According to the platforms' manuals, that is `CLOCK_BOOTTIME` on Linux and the monotonic clock on macOS and Windows.
//! A client may use another clock ([`crate::environment::Clock`]).

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::SessionId;
use tokio::time::Instant;

use crate::platform::since_boot;

/// The number of send times kept until a proof covers them. They span two thirds of the timeout, however busy the
/// client is. Only a request whose response precedes a proof by a quarter of the timeout counts.
const SENT_MAX: usize = 16;
/// A send time within `timeout / SENT_PARTS` of the last recorded one is not recorded.
const SENT_PARTS: u32 = 24;

/// An instant on a client's lease clock.
///
/// Instants from different clocks are not comparable.
/// [`Clock::lease_now`](crate::environment::Clock::lease_now) returns the current instant on a
/// given clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseInstant(Moment);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    /// The time since boot.
    Boot(Duration),
    Tokio(Instant),
}

/// Stands in for a duration that would overflow an instant.
pub(crate) const FAR: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

impl LeaseInstant {
    /// Returns the current instant on the system clock, which clients use by default.
    pub fn now() -> Self {
        Self(Moment::Boot(since_boot()))
    }

    pub(crate) fn tokio_now() -> Self {
        Self(Moment::Tokio(Instant::now()))
    }

    /// Returns the time left until this instant, or zero if it has passed.
    pub fn remaining(self) -> Duration {
        self.since(match self.0 {
            Moment::Boot(_) => Self::now(),
            Moment::Tokio(_) => Self::tokio_now(),
        })
    }

    /// Returns the time from `earlier` to this instant, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        match (self.0, earlier.0) {
            (Moment::Boot(this), Moment::Boot(earlier)) => this.saturating_sub(earlier),
            (Moment::Tokio(this), Moment::Tokio(earlier)) => {
                this.saturating_duration_since(earlier)
            }
            // Instants from different clocks are not comparable, so no time is guaranteed.
            _ => Duration::ZERO,
        }
    }

    /// Returns the instant `span` after this one.
    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        Self(match self.0 {
            Moment::Boot(this) => Moment::Boot(this.saturating_add(span)),
            Moment::Tokio(this) => Moment::Tokio(this.checked_add(span).unwrap_or(this + FAR)),
        })
    }

    /// Returns the instant `span` before this one.
    #[must_use]
    pub fn before(self, span: Duration) -> Self {
        Self(match self.0 {
            Moment::Boot(this) => Moment::Boot(this.saturating_sub(span)),
            Moment::Tokio(this) => {
                Moment::Tokio(this.checked_sub(span).unwrap_or_else(|| this - FAR))
            }
        })
    }
}

/// The lease, as the session task publishes it. It includes the session id, so that a lock holder cannot mistake the
/// next session's lease for its own.
#[derive(Debug, Default)]
pub(crate) struct LeaseCell(Mutex<Option<(SessionId, LeaseInstant)>>);

impl LeaseCell {
    pub(crate) fn get(&self) -> Option<(SessionId, LeaseInstant)> {
        *self.0.lock()
    }

    pub(crate) fn set(&self, lease: Option<(SessionId, LeaseInstant)>) {
        *self.0.lock() = lease;
    }
}

/// Computes the lease deadline.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    timeout: Duration,
    /// When requests were sent and answered, in order.
    sent: VecDeque<(LeaseInstant, LeaseInstant)>,
    proven: Option<LeaseInstant>,
    /// The granted timeout and the send time of a handshake that is not confirmed yet.
    resumed: Option<(Duration, LeaseInstant)>,
}

impl Lease {
    /// Records that a session was granted or resumed, which involved the leader at some time after `sent`.
    pub(crate) fn attached(&mut self, timeout: Duration, sent: LeaseInstant) {
        self.timeout = timeout;
        self.resumed = None;
        self.sent.clear();
        self.proven = Some(self.proven.map_or(sent, |proven| proven.max(sent)));
    }

    /// A session was resumed, possibly by a deposed leader. The next proof on this connection also covers the handshake.
    pub(crate) fn resumed_unconfirmed(&mut self, timeout: Duration, sent: LeaseInstant) {
        // A session from a ticket has no lease yet, and its first lock needs a write on this connection or a later one.
        if self.proven.is_none() {
            return self.attached(timeout, sent);
        }
        self.timeout = self.timeout.min(timeout);
        self.sent.clear();
        self.resumed = Some((timeout, sent));
    }

    fn confirm_resumption(&mut self) {
        if let Some((timeout, sent)) = self.resumed.take() {
            self.timeout = timeout;
            self.prove(sent);
        }
    }

    pub(crate) fn end(&mut self) {
        self.proven = None;
        self.sent.clear();
    }

    /// Records that a request, which the server counts as a heartbeat, was answered `took` after it was `sent`.
    pub(crate) fn answered(&mut self, sent: LeaseInstant, took: Duration) {
        let is_covered =
            |(last, _): &(LeaseInstant, _)| sent.since(*last) < self.timeout / SENT_PARTS;
        if self.sent.back().is_some_and(is_covered) {
            return;
        }
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((sent, sent.after(took)));
    }

    /// Records that the leader has counted the request sent at `sent`. A proof after the session's end has no effect.
    pub(crate) fn prove(&mut self, sent: LeaseInstant) {
        self.confirm_resumption();
        if let Some(proven) = &mut self.proven {
            *proven = sent.max(*proven);
        }
    }

    /// Records that the leader was reachable after `sent`. See the module documentation.
    pub(crate) fn prove_reached(&mut self, sent: LeaseInstant) {
        self.confirm_resumption();
        let told = sent.before(self.timeout / 4);
        let counted = self
            .sent
            .iter()
            .rev()
            .find(|(_, answered)| *answered <= told);
        if let Some(&(counted, _)) = counted {
            self.prove(counted);
        }
    }

    pub(crate) fn deadline(&self) -> Option<LeaseInstant> {
        Some(self.proven?.after(self.timeout))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vectors::{list, load, millis};

    fn at(ms: u64) -> LeaseInstant {
        LeaseInstant(Moment::Boot(Duration::from_millis(ms)))
    }

    fn lease() -> Lease {
        let mut lease = Lease::default();
        lease.attached(Duration::from_millis(1000), at(10_000));
        lease
    }

    #[test]
    fn a_lease_counts_from_the_send_time_not_from_the_response() {
        let mut lease = lease();
        assert_eq!(lease.deadline(), Some(at(11_000)));
        lease.prove(at(10_400));
        assert_eq!(lease.deadline(), Some(at(11_400)));
        lease.prove(at(10_200));
        assert_eq!(lease.deadline(), Some(at(11_400)), "it never gets shorter");
    }

    #[test]
    fn deadlines_match_the_shared_vectors() {
        for trace in load("lease") {
            let (mut lease, heartbeats) = (Lease::default(), list(&trace["heartbeats"]));
            lease.attached(millis(&heartbeats[0]["timeout"]), at(0));
            for beat in heartbeats {
                let time = |key: &str| at(0).after(millis(&beat[key]));
                if millis(&beat["timeout"]) != lease.timeout {
                    lease.resumed_unconfirmed(millis(&beat["timeout"]), at(0));
                }
                if trace["server"] == "quorate" {
                    lease.prove(time("sent"));
                } else {
                    lease.answered(time("sent"), time("answered").since(time("sent")));
                    lease.prove_reached(time("sent"));
                }
                assert_eq!(
                    lease.deadline(),
                    Some(time("leaseEnd")),
                    "{}: {beat}",
                    trace["name"]
                );
            }
        }
    }

    #[test]
    fn a_client_that_is_busy_proves_as_much_as_one_that_is_idle() {
        let mut lease = lease();
        for ms in 10_000..11_000 {
            lease.answered(at(ms), Duration::ZERO);
        }
        lease.prove_reached(at(11_000));
        let deadline = lease.deadline().expect("it was proven");
        assert!(deadline <= at(11_750), "no more than was told");
        assert!(deadline > at(11_700), "{deadline:?}");
    }

    #[test]
    fn a_session_that_is_over_has_no_lease() {
        let mut lease = lease();
        lease.end();
        assert_eq!(lease.deadline(), None);
        lease.prove_reached(at(20_000));
        assert_eq!(lease.deadline(), None);
        // The response to a ping that was still in flight.
        lease.prove(at(20_000));
        assert_eq!(lease.deadline(), None);
    }
}
