//! Admits a connection's writes by the ensemble's capacity and this server's memory.

use quorate_protocol::{ErrorCode, OpCode};
use quorate_state::{Action, State};

use super::super::core::Received;
use super::Connection;
use crate::replica::outbox::Disconnect;
use crate::serving::capacity::growth::{self, Purpose};
use crate::serving::capacity::{WindowShare, is_bulk};

/// Returns the bytes that `action` may add to the stored data.
pub(super) fn growth_of(action: &Action, request_bytes: usize) -> u64 {
    match action {
        Action::Write {
            identities, write, ..
        } => growth::of_write(write, request_bytes, identities),
        _ => 0,
    }
}

impl Connection {
    /// Returns true while a bulk write would wait for the client to read earlier responses. It must
    /// not hold its share meanwhile.
    pub(super) fn is_too_early_for_window(&mut self, bytes: u64) -> bool {
        is_bulk(bytes) && {
            self.answer_locally();
            self.outbox.lock().pending.holds_writes()
        }
    }

    /// Proposes a write that has its share of the window, or refuses it if there is no room.
    pub(super) fn propose_if_it_fits(
        &mut self,
        (received, op): (Received, OpCode),
        action: Action,
        request_bytes: usize,
        share: WindowShare,
    ) -> Result<(), Disconnect> {
        if !self.has_room_for(&action, request_bytes) {
            self.core.refuse(received, op, ErrorCode::QuotaExceeded);
            return Ok(());
        }
        // Clients that do not read must not fill the window for small writes. Each has at most one such write.
        self.window_share = share.filter(|_| !self.outbox.lock().pending.holds_writes());
        self.propose_write(received, op, action, request_bytes)
    }

    /// Returns `None` if the write has to wait for the window.
    pub(super) fn try_enter_window(
        &self,
        action: &Action,
        request_bytes: usize,
    ) -> Option<WindowShare> {
        let bytes = growth_of(action, request_bytes);
        let purpose = || self.purpose_of(action, (request_bytes, bytes));
        let server = &self.shared.server;
        server
            .capacity
            .try_enter((server.stored_bytes(), bytes), purpose)
    }

    fn has_room_for(&self, action: &Action, request_bytes: usize) -> bool {
        let (server, bytes) = (&self.shared.server, growth_of(action, request_bytes));
        if let Action::Write { write, .. } = action
            && server.rations_writes()
        {
            let released = |state: &State| growth::released_by(write, state);
            self.allowance.credit(server.replica.inspect(released));
        }
        let purpose = || self.purpose_of(action, (request_bytes, bytes));
        server.claim_growth(bytes, &self.allowance, purpose).is_ok()
    }

    /// `sizes` are those of the request and of its growth.
    fn purpose_of(&self, action: &Action, sizes: (usize, u64)) -> Purpose {
        let Action::Write { session, write, .. } = action else {
            return Purpose::Exempt;
        };
        let purpose = |state: &State| growth::purpose_of_write(write, sizes, *session, state);
        self.shared.server.replica.inspect(purpose)
    }
}
