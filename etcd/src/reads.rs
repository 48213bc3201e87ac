//! Runs operations on keys within the memory budget, and large reads away from the state's lock and the serving threads.
//!
//! A small read runs under the read lock. A large one takes the lock only to freeze the keys, and reads that revision on a
//! thread of its own, while writes and compactions continue.

use quorate_state::kv::{Answer, Cost, Op, Request, Store};
use tonic::Status;

use crate::budget::Charge;
use crate::call::Call;
use crate::errors::refused;
use crate::outgoing::BUFFERED_BYTES_MAX;

/// The most [steps](Cost::steps) of a small read: well under a millisecond.
const SMALL_STEPS_MAX: usize = 4_096;
/// What a response holds for each key while it is being built.
const PAIR_BYTES: usize = 128;

impl Call {
    /// Reads this server's store. The charge covers the answer until it has become a response.
    pub(crate) async fn read(&self, op: &Op) -> Result<(Answer, Charge), Status> {
        let small = self.look(|store| {
            let cost = store.cost(&self.caller, op)?;
            let is_small = cost.steps <= SMALL_STEPS_MAX && !cost.sorts_values;
            let answer = is_small.then(|| store.read(&self.caller, op));
            Ok(answer.transpose()?.map(|answer| (answer, cost)))
        })?;
        if let Some((answer, cost)) = small {
            return Ok((answer, self.reserve(cost)?));
        }
        let (call, op) = (self.clone(), op.clone());
        let reading = self.detached(async move {
            let peer = call.peer.clone();
            peer.api
                .large_reads
                .run(move || call.read_frozen(&op))
                .await
        });
        let read = reading.await.and_then(Result::ok);
        read.unwrap_or_else(|| Err(Status::internal("the read did not finish")))
    }

    /// The keys are frozen only now, so reads that wait for their turn keep nothing alive.
    fn read_frozen(&self, op: &Op) -> Result<(Answer, Charge), Status> {
        let freeze = |store: &Store| Ok((store.cost(&self.caller, op)?, store.freeze()));
        let (cost, frozen) = self.look(freeze)?;
        let charge = self.reserve(cost)?;
        Ok((frozen.read(&self.caller, op).map_err(refused)?, charge))
    }

    /// Writes, unless that would take too long or its response would not fit. Once a write is proposed, every replica has to
    /// apply it, and its response is never refused.
    pub(crate) async fn write_op(&self, op: Op) -> Result<(Answer, Charge), Status> {
        let cost = match &op {
            Op::Put(put) if !put.wants_previous => Cost::default(),
            op => self.look(|store| store.cost(&self.caller, op))?,
        };
        let charge = self.reserve(cost)?;
        Ok((self.write(Request::Op(op)).await?, charge))
    }

    fn reserve(&self, cost: Cost) -> Result<Charge, Status> {
        self.charge(
            cost.pairs
                .saturating_mul(PAIR_BYTES)
                .saturating_add(cost.bytes.min(BUFFERED_BYTES_MAX)),
        )
    }
}
