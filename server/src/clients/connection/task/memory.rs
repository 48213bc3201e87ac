//! Admits a connection's writes by the memory that they need.
//!
//! While a snapshot is short of memory, a bulk write waits. The connection's pings wait behind it, so all of its writes share one
//! deadline, after which they are refused until the shortage ends.

use std::time::Duration;

use quorate_state::{Action, State};
use tokio::time::Instant;

use super::super::gate::DELAYS_PER_TIMEOUT;
use super::Connection;
use crate::serving::memory::growth::{self, Purpose};

impl Connection {
    /// Returns the bytes that `action` may add, and a function for its purpose. `None` unless it is a client's write.
    fn growth<'a>(
        &'a self,
        action: &'a Action,
        request_bytes: usize,
    ) -> Option<(u64, impl FnOnce() -> Purpose + 'a)> {
        let Action::Write {
            session,
            identities,
            write,
            ..
        } = action
        else {
            return None;
        };
        let bytes = growth::of_write(write, request_bytes, identities);
        let purpose = move |state: &State| {
            growth::purpose_of_write(write, (request_bytes, bytes), *session, state)
        };
        Some((bytes, move || self.shared.server.replica.inspect(purpose)))
    }

    pub(super) fn has_memory_for(&self, action: &Action, request_bytes: usize) -> bool {
        let server = &self.shared.server;
        if let Action::Write { write, .. } = action
            && server.backstop.limits_coordination()
        {
            let released = |state: &State| growth::released_by(write, state);
            self.allowance.credit(server.replica.inspect(released));
        }
        self.growth(action, request_bytes)
            .is_none_or(|(bytes, purpose)| {
                let claimed = server
                    .backstop
                    .claim_growth(bytes, &self.allowance, purpose);
                claimed.is_ok()
            })
    }

    /// Returns false if the write has to wait.
    pub(super) fn snapshots_afford(&mut self, action: &Action, request_bytes: usize) -> bool {
        let backstop = &self.shared.server.backstop;
        if !backstop.has_snapshot() {
            self.memory_deadline = None;
            return true;
        }
        let is_afforded = self
            .growth(action, request_bytes)
            .is_none_or(|(bytes, purpose)| backstop.admits_change(bytes, &self.allowance, purpose));
        self.memory_deadline
            .take_if(|_| is_afforded && !backstop.limits_changes());
        is_afforded
    }

    /// Returns false if waiting would endanger this session, or keep other connections from being read.
    pub(super) fn may_await_memory(&mut self) -> bool {
        let session = self.outbox.lock().session();
        let timeout_ms = session.map_or(0, |it| it.timeout_ms.unsigned_abs());
        let (timeout, now) = (Duration::from_millis(timeout_ms.into()), Instant::now());
        let delay_max = Duration::from_millis(u64::from(timeout_ms) / DELAYS_PER_TIMEOUT);
        // So old a deadline may belong to an earlier snapshot.
        self.memory_deadline.take_if(|at| now > *at + timeout);
        let is_in_the_way =
            self.reservation.has_room() && self.reserved_budget(&self.shared).is_half_used();
        now < *self.memory_deadline.get_or_insert(now + delay_max) && !is_in_the_way
    }
}
