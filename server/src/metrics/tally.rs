//! Answers given in one critical section, counted without touching what other threads count in.

use quorate_protocol::OpCode;

use super::operations::Operations;
use super::sizes::Sizes;
use crate::system::times::Times;

#[derive(Debug, Default)]
pub struct Tally {
    /// Requests that this server has answered by itself.
    pub(crate) reads: Times,
    /// Requests that went through the log, until it had them.
    pub(crate) updates: Times,
    /// Each of these, to be told how long applying took.
    updates_us: Vec<u64>,
    pub(crate) operations: Operations,
    pub(crate) responses: Option<Sizes>,
}

impl Tally {
    /// A request that this server answered by itself.
    pub(crate) fn on_read(&mut self, op: Option<OpCode>, us: u64, bytes: usize) {
        self.reads.record(us);
        self.on_response(op, bytes);
    }

    /// A request that went through the log.
    pub(crate) fn on_update(&mut self, op: OpCode, us: u64, bytes: usize) {
        self.updates.record(us);
        self.updates_us.push(us);
        self.on_response(Some(op), bytes);
    }

    fn on_response(&mut self, op: Option<OpCode>, bytes: usize) {
        if let Some(op) = op {
            self.operations.record(op);
        }
        let bytes = bytes as u64;
        self.responses = Some(match self.responses {
            None => Sizes::of(bytes),
            Some(sizes) => sizes.then(bytes),
        });
    }

    /// The times from the arrival of each update until its effect could be seen, given how long applying
    /// all of them took.
    pub(crate) fn applied(&self, took_us: u64) -> Times {
        let mut applied = Times::default();
        for us in &self.updates_us {
            applied.record(us + took_us);
        }
        applied
    }

    pub(crate) fn has_updates(&self) -> bool {
        !self.updates_us.is_empty()
    }
}
