//! How much may be on its way through the log at once, and whose turn it is.
//!
//! The Raft library's queues count messages, not bytes, so a few hundred large writes could fill the
//! memory. Commands are admitted here before they are proposed and released when they are applied.
//! At the bound, connections stop reading until there is room: clients feel a slow server, not an
//! error.
//!
//! Room is given in the order in which connections have asked for it, to each for a few commands. So a client with one
//! write does not wait for the thousands that others have ready.
//!
//! While memory is short, each byte of a command counts several times. The bound itself stays, so no waiter can ask for more
//! than there will be.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::Asked;

/// How many small commands a connection may propose when its turn has come. Fewer cost more changes of tasks.
const TURN: usize = 64;

/// Counts what is under way, in units: a small command takes one, a large one more.
#[derive(Debug)]
pub struct ProposalBudget {
    units: Arc<Semaphore>,
    units_max: usize,
    unit_bytes: usize,
    commands: AtomicUsize,
    /// How many times each byte of a new command counts.
    weight: AtomicUsize,
    /// The additional units that commands in flight have taken for their weight, by their size.
    surcharges: Mutex<BTreeMap<usize, Vec<usize>>>,
}

// Released code may rely on this trait. Nothing that holds the mutex can panic between two related updates.
impl RefUnwindSafe for ProposalBudget {}

/// A connection's place in the line, or its turn.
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

    /// What a command of so many bytes takes up. One larger than the bound takes all, so it passes when it is alone.
    fn units(&self, bytes: usize) -> usize {
        match bytes <= self.unit_bytes {
            true => 1,
            false => bytes.div_ceil(self.unit_bytes).min(self.units_max),
        }
    }

    /// Only if nobody is in line.
    fn try_take(&self, units: usize) -> bool {
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        let room = self.units.try_acquire_many(units);
        room.map(SemaphorePermit::forget).is_ok()
    }

    /// Gives back the room of applied commands, of so many bytes each.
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

    /// Commands under way.
    pub fn outstanding(&self) -> usize {
        self.commands.load(Relaxed)
    }
}

impl Admission {
    /// Takes room for a command of `bytes`, or gets in line for it.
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
            // What is left is too little, and has to go back before there is more.
            self.turn = None;
        }
        room.map(OwnedSemaphorePermit::forget).is_some()
    }

    /// Whether a command has to wait.
    pub(crate) fn waits(&self) -> bool {
        self.asked.is_some()
    }

    /// Resolves when its turn has come. Cancel safe: the place in the line is kept.
    pub(crate) async fn turn(&mut self) {
        if let Some(asked) = &mut self.asked {
            let turn = asked.await.ok();
            self.asked = None;
            self.turn = turn;
        }
    }

    /// Gives back what is left of its turn. To be called before the connection waits for anything else.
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
    fn short_memory_admits_fewer_bytes_and_loses_no_room() {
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
    fn a_command_above_the_bound_passes_when_it_is_alone() {
        let budget = ProposalBudget::new(2, 100);
        let (mut one, mut other) = (Admission::default(), Admission::default());
        assert!(one.take(&budget, 1000));
        assert!(!other.take(&budget, 1));
        budget.release([1000]);
        assert!(has_turn(&mut other));
        assert!(other.take(&budget, 1));
    }

    #[test]
    fn who_has_much_to_propose_lets_others_have_their_turn() {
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
