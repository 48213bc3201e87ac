//! Decides when the lanes to one peer are dialled and replaced. Synchronous, without I/O or clocks.
//!
//! ```text
//!            handshake         overdue or abandoned              dial fails while overdue
//!   Closed ------------> Open ----------------------> Replacing --------------------------> Stalled
//!                         ^                               |                                    |
//!                         +---- progress or handshake ----+------------------------------------+
//! ```
//!
//! An error closes a lane in any state. Invariants:
//!
//! - No timeout here closes a connection. Only an error does, or a new connection that has completed its handshake while the old one
//!   made no progress. So a fault that stops only new connections cannot turn a pause into a partition.
//! - A lane has at most one connection and one dial. A receiver therefore admits a lane's connections in the order of their use.
//! - Only an `Open` lane accepts requests.
//! - While the control lane is not `Open`, the others are dialled only on request, so an absent peer costs one dial at a time.

use std::time::Duration;

use tokio::time::Instant;

use crate::peers::reports::{LaneId, Report};

/// Progress is overdue after two and a half report intervals, plus [`ROUND_TRIPS`].
pub(in crate::peers) const PROGRESS_TIMEOUT: Duration = Duration::from_millis(1250);
/// Time to detect a lost packet and to retransmit it.
const ROUND_TRIPS: u32 = 3;
/// The pause after a failed dial if a borrower is waiting, so that a peer that returns is found soon.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The pause if no borrower is waiting.
const BACKGROUND_RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// There is no connection.
    #[default]
    Closed,
    /// The connection makes progress on time.
    Open,
    /// A replacement is being dialled. Requests in flight can still be answered, and new ones wait.
    Replacing,
    /// The connection makes no progress, and no other can be opened. Requests fail, but the connection is kept.
    Stalled,
}

/// What is known of a lane's current connection.
#[derive(Clone, Copy, Debug)]
struct Progress {
    at: Instant,
    /// A borrower has given up requests that are still in flight, and would delay those of the next one.
    is_abandoned: bool,
    /// The counts of both sides at the last report.
    received_bytes: u64,
    sent_bytes: u64,
}

#[derive(Debug, Default)]
struct LaneState {
    state: State,
    /// `None` if and only if the lane is `Closed`.
    progress: Option<Progress>,
    /// The lane is kept open without a borrower.
    is_standing: bool,
    /// A borrower is waiting for the outcome of a dial.
    is_requested: bool,
    is_dialling: bool,
    /// The first and the last of the dials that have failed since the lane was last `Open`.
    failures: Option<(Instant, Instant)>,
    closed_at: Option<Instant>,
}

impl LaneState {
    fn deadline(&self, timeout: Duration) -> Option<Instant> {
        self.progress.map(|it| it.at + timeout)
    }

    fn is_overdue(&self, timeout: Duration, now: Instant) -> bool {
        self.deadline(timeout).is_some_and(|at| now >= at)
    }

    fn on_progress(&mut self, now: Instant) {
        if let Some(progress) = &mut self.progress {
            progress.at = now;
            if !progress.is_abandoned {
                self.set_open();
            }
        }
    }

    fn set_open(&mut self) {
        (self.state, self.is_requested, self.failures) = (State::Open, false, None);
    }
}

/// The state of all lanes to one peer.
#[derive(Debug, Default)]
pub(super) struct LinkState {
    lanes: [LaneState; LaneId::ALL.len()],
    round_trip: Duration,
}

impl LinkState {
    fn lane(&mut self, id: LaneId) -> &mut LaneState {
        &mut self.lanes[id as usize]
    }

    fn timeout(&self) -> Duration {
        PROGRESS_TIMEOUT + ROUND_TRIPS * self.round_trip
    }

    pub(super) fn state(&self, id: LaneId) -> State {
        self.lanes[id as usize].state
    }

    /// Returns since when the control lane has had no working connection, and every dial has failed.
    pub(super) fn unreachable_since(&self) -> Option<Instant> {
        Some(self.lanes[LaneId::Control as usize].failures?.0)
    }

    pub(super) fn set_standing(&mut self, standing: &[LaneId]) {
        for id in LaneId::ALL {
            self.lane(id).is_standing = standing.contains(&id);
        }
    }

    /// A borrower waits for a lane that is not `Open`. Returns true if that changes when the lane is dialled.
    pub(super) fn request(&mut self, id: LaneId) -> bool {
        let lane = self.lane(id);
        lane.state != State::Open && !std::mem::replace(&mut lane.is_requested, true)
    }

    /// A response, or a part of one, has arrived. `is_last` is true if every call has now been answered.
    pub(super) fn on_response(&mut self, id: LaneId, is_last: bool, now: Instant) {
        let lane = self.lane(id);
        if let Some(progress) = lane.progress.as_mut().filter(|_| is_last) {
            progress.is_abandoned = false;
        }
        lane.on_progress(now);
    }

    /// `sent_bytes` counts everything that was queued since the handshake. Returns true if the peer has received more of it.
    pub(super) fn on_report(
        &mut self,
        id: LaneId,
        report: Report,
        sent_bytes: u64,
        now: Instant,
    ) -> bool {
        let lane = self.lane(id);
        let Some(progress) = &mut lane.progress else {
            return false;
        };
        let has_advanced = report.received_bytes > progress.received_bytes;
        // Bytes that were sent since the last report may still be in flight.
        let is_complete = report.received_bytes >= progress.sent_bytes;
        (progress.received_bytes, progress.sent_bytes) = (report.received_bytes, sent_bytes);
        if has_advanced || is_complete || report.is_busy {
            lane.on_progress(now);
        }
        has_advanced
    }

    /// Replaces the connection if that is possible, unless its calls are answered first.
    pub(super) fn on_abandoned(&mut self, id: LaneId) {
        let lane = self.lane(id);
        if let Some(progress) = &mut lane.progress
            && lane.state != State::Stalled
        {
            (progress.is_abandoned, lane.state) = (true, State::Replacing);
        }
    }

    /// The connection has failed, or leads to a data directory that must not be used.
    pub(super) fn on_closed(&mut self, id: LaneId, now: Instant) {
        let lane = self.lane(id);
        (lane.state, lane.progress) = (State::Closed, None);
        lane.closed_at = Some(now);
    }

    /// A dial has completed its handshake. Returns false if the old connection has recovered, and is kept.
    pub(super) fn on_connected(&mut self, id: LaneId, now: Instant) -> bool {
        let lane = self.lane(id);
        lane.is_dialling = false;
        if lane.state == State::Open {
            return false;
        }
        lane.set_open();
        lane.progress = Some(Progress {
            at: now,
            is_abandoned: false,
            received_bytes: 0,
            sent_bytes: 0,
        });
        true
    }

    /// Returns the lane's new state.
    pub(super) fn on_dial_failed(&mut self, id: LaneId, now: Instant) -> State {
        let timeout = self.timeout();
        let lane = self.lane(id);
        (lane.is_dialling, lane.is_requested) = (false, false);
        lane.failures = Some((lane.failures.map_or(now, |(first, _)| first), now));
        let is_overdue = lane.is_overdue(timeout, now);
        if let Some(progress) = &mut lane.progress {
            progress.is_abandoned = false;
            match is_overdue {
                true => lane.state = State::Stalled,
                false => lane.set_open(),
            }
        }
        lane.state
    }

    /// Returns the lanes to dial now. The caller must first pass on everything that has arrived.
    pub(super) fn poll(&mut self, round_trip: Duration, now: Instant) -> Vec<LaneId> {
        self.round_trip = round_trip;
        let timeout = self.timeout();
        for lane in &mut self.lanes {
            if lane.state == State::Open && lane.is_overdue(timeout, now) {
                lane.state = State::Replacing;
            }
        }
        let is_due = |id: &LaneId| self.dial_at(*id, now).is_some_and(|at| at <= now);
        let due = Vec::from_iter(LaneId::ALL.into_iter().filter(is_due));
        for id in &due {
            self.lane(*id).is_dialling = true;
        }
        due
    }

    /// Returns when [`Self::poll`] has something to do, unless an event comes first.
    pub(super) fn next_poll(&self, now: Instant) -> Option<Instant> {
        let due_at = |id: LaneId| match self.state(id) {
            State::Open => self.lanes[id as usize].deadline(self.timeout()),
            _ => self.dial_at(id, now),
        };
        LaneId::ALL.into_iter().filter_map(due_at).min()
    }

    fn dial_at(&self, id: LaneId, now: Instant) -> Option<Instant> {
        let lane = &self.lanes[id as usize];
        let is_peer_up = id == LaneId::Control || self.state(LaneId::Control) == State::Open;
        let failed_at = lane.failures.map(|(_, last)| last);
        let (last, pause) = match lane.state {
            _ if lane.is_dialling => return None,
            State::Open => return None,
            State::Replacing => return Some(now),
            State::Closed | State::Stalled if lane.is_requested => (failed_at, RETRY_PAUSE),
            State::Closed | State::Stalled if !lane.is_standing || !is_peer_up => return None,
            _ if failed_at.is_some() => (failed_at, BACKGROUND_RETRY_PAUSE),
            // A peer may close each connection right after its handshake.
            _ => (lane.closed_at, RETRY_PAUSE),
        };
        Some(last.map_or(now, |last| last + pause))
    }
}

#[cfg(test)]
mod tests;
