//! Estimates the output that a connection's writes in flight will force into its outbox.
//!
//! A read must not show a later write of its connection. Once that write is proposed, the read's response therefore cannot
//! wait for the client. The forecast lets a write go ahead only if those responses are expected to fit. It includes what the
//! connection's own writes can add to them; for the writes of other clients, the outbox keeps a margin.

use std::collections::VecDeque;

use quorate_state::Query;

/// One entry for each pending write, oldest first.
#[derive(Debug, Default)]
pub(super) struct Forecast(VecDeque<PendingWrite>);

#[derive(Debug)]
struct PendingWrite {
    request_bytes: usize,
    /// The estimated responses to the reads between the previous write and this one.
    response_bytes: usize,
}

/// The capacity for the responses to the reads that precede the next write.
#[derive(Debug)]
pub(super) struct Capacity {
    free_bytes: usize,
    written_bytes: usize,
    largest_write_bytes: usize,
}

impl Forecast {
    /// Returns what the pending writes leave of `bytes_max`.
    pub(super) fn capacity(&self, bytes_max: usize) -> Capacity {
        let requests = self.0.iter().map(|write| write.request_bytes);
        let responses = self.0.iter().map(|write| write.response_bytes);
        Capacity {
            free_bytes: bytes_max.saturating_sub(responses.sum()),
            written_bytes: requests.clone().sum(),
            largest_write_bytes: requests.max().unwrap_or(0),
        }
    }

    pub(super) fn on_write(&mut self, request_bytes: usize, response_bytes: usize) {
        self.0.push_back(PendingWrite {
            request_bytes,
            response_bytes,
        });
    }

    pub(super) fn on_applied(&mut self) {
        self.0.pop_front();
        if self.0.is_empty() && self.0.capacity() > super::QUEUE_KEPT {
            self.0 = VecDeque::new();
        }
    }
}

impl Capacity {
    /// Reserves the estimated size of a response, and returns it. Returns `None` if it does not fit, and from then on
    /// without calling `current_bytes`, which can be expensive.
    pub(super) fn reserve(
        &mut self,
        query: &Query,
        current_bytes: impl FnOnce() -> usize,
    ) -> Option<usize> {
        let free_bytes = std::mem::take(&mut self.free_bytes);
        let current_bytes = (free_bytes > 0).then(current_bytes)?;
        // A write replaces data or an ACL, but adds to a list.
        let bytes = match query {
            Query::GetData { .. } | Query::GetAcl { .. } => {
                current_bytes.max(self.largest_write_bytes)
            }
            _ => current_bytes.saturating_add(self.written_bytes),
        };
        self.free_bytes = free_bytes.checked_sub(bytes)?;
        Some(bytes)
    }
}
