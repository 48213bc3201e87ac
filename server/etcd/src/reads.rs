//! Runs operations on keys within the memory budget, and large reads away from the state's lock and the serving threads.
//!
//! A small read runs under the read lock. A large one takes the lock only to freeze the keys, and reads that revision on a
//! thread of its own, while writes and compactions continue.

use quorate_server::serving::memory::MemoryClaim;
use quorate_state::kv::{Answer, Cost, Op, Request};
use tonic::Status;

use crate::budget::Charge;
use crate::call::Call;
use crate::errors::refused;
use crate::outgoing::BUFFERED_BYTES_MAX;

/// The most [steps](Cost::steps) of a small read: well under a millisecond.
const SMALL_STEPS_MAX: usize = 4_096;
/// What a response holds for each key while it is being built.
pub(crate) const PAIR_BYTES: usize = 128;

impl Call {
    /// Reads this server's store. The charge covers the answer until it has become a response.
    pub(crate) async fn read(&self, op: &Op) -> Result<(Answer, Charge), Status> {
        let small = self.look(|store| {
            let cost = store.cost_within(&self.caller, op, SMALL_STEPS_MAX)?;
            let cost = cost.filter(|cost| !cost.sorts_values);
            cost.map(|cost| Ok((store.read(&self.caller, op)?, cost)))
                .transpose()
        })?;
        if let Some((answer, cost)) = small {
            return Ok((answer, self.reserve(cost.pairs, 0)?));
        }
        // The estimate has checked that the store is served and that the caller has permission.
        let (call, op) = (self.clone(), op.clone());
        let reading = self.detached(async move {
            let peer = call.peer.clone();
            peer.api
                .large_reads
                .run_after(&peer.large_reads, move || call.read_frozen(&op))
                .await
        });
        let read = reading.await.and_then(Result::ok);
        read.unwrap_or_else(|| Err(Status::internal("the read did not finish")))
    }

    /// The keys are frozen only now, so reads that wait for their turn keep nothing alive.
    fn read_frozen(&self, op: &Op) -> Result<(Answer, Charge), Status> {
        let frozen = self.look(|store| Ok(store.freeze()))?;
        let cost = frozen.cost(&self.caller, op).map_err(refused)?;
        let charge = self.reserve(cost.pairs, 0)?;
        Ok((frozen.read(&self.caller, op).map_err(refused)?, charge))
    }

    /// Writes, unless that would take too long or its response would not fit. Once a write is proposed, every replica has to
    /// apply it, and its response is never refused.
    pub(crate) async fn write_op(&self, op: Op) -> Result<(Answer, Charge), Status> {
        let cost = match &op {
            Op::Put(put) if !put.wants_previous => Cost::default(),
            op => self.look(|store| store.cost(&self.caller, op))?,
        };
        let charge = self.reserve(cost.pairs, cost.bytes)?;
        self.claim_memory(MemoryClaim::Operation(cost.tombstone_bytes))?;
        let written = self.write_copying(Request::Op(op), cost.copied_bytes);
        Ok((written.await?, charge))
    }

    /// A read reserves no `bytes`: its response follows immediately, and is charged at its real size.
    fn reserve(&self, pairs: usize, bytes: usize) -> Result<Charge, Status> {
        self.charge(
            pairs
                .saturating_mul(PAIR_BYTES)
                .saturating_add(bytes.min(BUFFERED_BYTES_MAX)),
        )
    }
}
