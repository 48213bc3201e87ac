//! Admission control for proposals: bounds the commands in flight and shares the capacity fairly.
//!
//! The Raft library's queues count messages, not bytes, so a few hundred large writes could exhaust memory. Commands
//! are admitted here before they are proposed and released when they are applied. At the bound, connections stop
//! reading until capacity is free: clients see backpressure, not an error.
//!
//! Waiting connections get capacity in FIFO order, each for a few commands (a *turn*). A client with one write
//! therefore does not wait behind the thousands that other clients have ready.
//!
//! Under memory pressure, each byte of a command counts several times. The bound itself does not shrink, so a waiter
//! never requests more capacity than can become available.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::Asked;

/// How many small commands a connection may propose in one turn. Fewer would cause more task switches.
const TURN: usize = 64;

/// Counts the commands in flight, in units: a small command takes one, a large command several.
#[derive(Debug)]
pub struct ProposalBudget {
    units: Arc<Semaphore>,
    units_max: usize,
    unit_bytes: usize,
    commands: AtomicUsize,
    /// How many times each byte of a new command counts.
    weight: AtomicUsize,
    /// The extra units charged to commands in flight because of `weight`, keyed by command size.
    surcharges: Mutex<BTreeMap<usize, Vec<usize>>>,
}

// Released code may rely on this trait. Nothing that holds the mutex can panic between two related updates.
impl RefUnwindSafe for ProposalBudget {}

/// A connection's position in the queue for capacity, or the capacity granted for its turn.
#[derive(Default)]
pub(crate) struct Admission {
    asked: Option<Asked>,
    turn: Option<OwnedSemaphorePermit>,
}

impl ProposalBudget {
    pub fn new(commands_max: usize, bytes_max: usize) -> Self {
        let units_max = commands_max.min(Semaphore::MAX_PERMITS);
        Self {
            units: Arc::new(Semaphore::new(units_max)),
            units_max,
            unit_bytes: (bytes_max / units_max.max(1)).max(1),
            commands: AtomicUsize::new(0),
            weight: AtomicUsize::new(1),
            surcharges: Mutex::default(),
        }
    }

    /// Lowers the bound on bytes for new commands, or restores it. The bound on the number of small commands stays.
    pub(crate) fn set_affordable_bytes(&self, bytes: usize) {
        let bytes_max = self.unit_bytes.saturating_mul(self.units_max);
        self.weight
            .store(bytes_max.div_ceil(bytes.max(1)).max(1), Relaxed);
    }

    /// Returns the units for a command of `bytes`. A command larger than the bound takes all units, so it is admitted
    /// when nothing else is in flight.
    fn units(&self, bytes: usize) -> usize {
        match bytes <= self.unit_bytes {
            true => 1,
            false => bytes.div_ceil(self.unit_bytes).min(self.units_max),
        }
    }

    /// Takes `units` if they are free and no connection is queued.
    fn try_take(&self, units: usize) -> bool {
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        let room = self.units.try_acquire_many(units);
        room.map(SemaphorePermit::forget).is_ok()
    }

    /// Releases the capacity of applied commands, given the size of each in bytes.
    pub fn release(&self, commands: impl IntoIterator<Item = usize>) {
        let (mut count, mut units) = (0, 0);
        let mut surcharges = self.surcharges.lock();
        for bytes in commands {
            count += 1;
            units += self.units(bytes);
            if let Some(of_size) = surcharges.get_mut(&bytes) {
                units += of_size.pop().unwrap_or(0);
                if of_size.is_empty() {
                    surcharges.remove(&bytes);
                }
            }
        }
        drop(surcharges);
        self.commands.fetch_sub(count, Relaxed);
        self.units.add_permits(units);
    }

    /// Returns the number of commands in flight.
    pub fn outstanding(&self) -> usize {
        self.commands.load(Relaxed)
    }
}

impl Admission {
    /// Takes capacity for a command of `bytes`, or joins the queue and returns false.
    pub(crate) fn take(&mut self, budget: &ProposalBudget, bytes: usize) -> bool {
        if self.asked.is_some() {
            return false;
        }
        let units = budget.units(bytes.saturating_mul(budget.weight.load(Relaxed)));
        if self.take_of_turn(units) || budget.try_take(units) {
            let surcharge = units - budget.units(bytes);
            if surcharge > 0 {
                budget
                    .surcharges
                    .lock()
                    .entry(bytes)
                    .or_default()
                    .push(surcharge);
            }
            budget.commands.fetch_add(1, Relaxed);
            return true;
        }
        let turn = units.max(TURN.min(budget.units_max));
        let turn = u32::try_from(turn).unwrap_or(u32::MAX);
        let asked = Arc::clone(&budget.units).acquire_many_owned(turn);
        self.asked = Some(Box::pin(asked));
        false
    }

    fn take_of_turn(&mut self, units: usize) -> bool {
        let Some(turn) = &mut self.turn else {
            return false;
        };
        let room = turn.split(units);
        if room.is_none() {
            // The remainder is too small. Release it before requesting more.
            self.turn = None;
        }
        room.map(OwnedSemaphorePermit::forget).is_some()
    }

    /// Returns true if the connection is queued for capacity.
    pub(crate) fn waits(&self) -> bool {
        self.asked.is_some()
    }

    /// Waits for this connection's turn. Cancel safe: the position in the queue is kept.
    pub(crate) async fn turn(&mut self) {
        if let Some(asked) = &mut self.asked {
            let turn = asked.await.ok();
            self.asked = None;
            self.turn = turn;
        }
    }

    /// Releases the rest of the turn. Call this before the connection waits for anything else.
    pub(crate) fn pass(&mut self) {
        self.turn = None;
    }
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admission")
            .field("waits", &self.waits())
            .field("turn", &self.turn)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn has_turn(admission: &mut Admission) -> bool {
        admission.turn().now_or_never().is_some()
    }

    #[test]
    fn commands_wait_beyond_either_bound_and_pass_after_a_release() {
        let budget = ProposalBudget::new(4, 100);
        let mut admission = Admission::default();
        assert!(admission.take(&budget, 50) && admission.take(&budget, 0));
        assert!(!admission.take(&budget, 50), "bytes");
        assert_eq!(budget.outstanding(), 2);
        budget.release([50, 0]);
        assert!(has_turn(&mut admission));
        for _ in 0..4 {
            assert!(admission.take(&budget, 0));
        }
        assert!(!admission.take(&budget, 0), "commands");
        assert_eq!(budget.outstanding(), 4);
    }

    #[test]
    fn memory_pressure_admits_fewer_bytes_without_leaking_capacity() {
        let budget = ProposalBudget::new(100, 100_000);
        let admitted = |bytes| {
            let mut admission = Admission::default();
            (0..1_000)
                .take_while(|_| admission.take(&budget, bytes))
                .count()
        };
        assert!(Admission::default().take(&budget, 5_000));
        budget.set_affordable_bytes(10_000);
        assert_eq!(admitted(5_000), 1);
        budget.release([5_000; 2]);
        for (bytes, count) in [(50, 100), (1_000, 10), (5_000, 2), (50_000, 1)] {
            assert_eq!(admitted(bytes), count);
            budget.release(vec![bytes; count]);
        }
        assert_eq!(admitted(5_000), 2);
        budget.set_affordable_bytes(usize::MAX);
        budget.release([5_000; 2]);
        assert_eq!(admitted(5_000), 20);
    }

    #[test]
    fn oversized_command_is_admitted_when_nothing_else_is_in_flight() {
        let budget = ProposalBudget::new(2, 100);
        let (mut one, mut other) = (Admission::default(), Admission::default());
        assert!(one.take(&budget, 1000));
        assert!(!other.take(&budget, 1));
        budget.release([1000]);
        assert!(has_turn(&mut other));
        assert!(other.take(&budget, 1));
    }

    #[test]
    fn busy_connection_does_not_starve_other_connections() {
        let budget = ProposalBudget::new(TURN, 1_000_000);
        let (mut greedy, mut modest) = (Admission::default(), Admission::default());
        while greedy.take(&budget, 1) {}
        assert!(!modest.take(&budget, 1));
        budget.release([1; TURN]);
        assert!(has_turn(&mut greedy));
        assert!(!has_turn(&mut modest));
        let mut taken = 0;
        while greedy.take(&budget, 1) {
            taken += 1;
        }
        assert_eq!(taken, TURN);
        budget.release([1; TURN]);
        assert!(!has_turn(&mut greedy));
        assert!(has_turn(&mut modest));
        assert!(modest.take(&budget, 1));
        modest.pass();
        assert!(!has_turn(&mut greedy));
        budget.release([1]);
        assert!(has_turn(&mut greedy));
    }
}
