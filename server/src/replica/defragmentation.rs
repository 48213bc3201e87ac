//! Decides when to defragment the state, and runs the passes.
//!
//! A pass copies all values, so it is due only after enough were freed, and only if the memory may be needed.

use std::time::Duration;

use quorate_state::{Defragmentation, Defragmented, State};
use tokio::time::{Instant, sleep, sleep_until};

use super::Replica;
use crate::system::memory::{release_free_pages, reserve_bytes};

/// How long a step waits for the state. A worker must not wait for long work.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);
/// How long a pass waits for a snapshot or a large read to finish.
const BLOCKED_PAUSE: Duration = Duration::from_millis(20);
/// The rest after a pass, as a multiple of its work. It bounds the share of time in which passes hold the state.
const REST: u32 = 9;
const URGENT_REST: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct Defragmenter {
    /// The gaps that all snapshots have left. The state does not count overwritten values as freed, because new ones usually
    /// take their place.
    pub(crate) left_by_snapshots: u64,
    /// The sum of that and [`State::freed_bytes`] when the last pass began.
    freed_before: u64,
    /// When the last pass ended, and how long its steps took.
    last_pass: Option<(Instant, Duration)>,
}

/// All sizes are in bytes.
fn is_due((used, limit): (u64, u64), stored: u64, freed: u64, is_urgent: bool) -> bool {
    let reserve = reserve_bytes(limit);
    match is_urgent {
        true => freed >= reserve / 32,
        false => used > limit / 2 && used > stored + stored / 4 && freed >= reserve.max(stored) / 8,
    }
}

impl Defragmenter {
    /// Waits until an urgent pass may begin.
    pub(crate) async fn rest(&self) {
        if let Some((ended, work)) = self.last_pass {
            sleep_until(ended + work * URGENT_REST).await;
        }
    }

    /// Runs a pass if one is due, in steps between which other tasks can use the state. `memory` is what the process uses, and
    /// its limit. `is_urgent` is true if writes are refused, or are about to be.
    pub(crate) async fn run_if_due(
        &mut self,
        replica: &Replica,
        memory: (u64, u64),
        is_urgent: bool,
    ) {
        let rest = if is_urgent { URGENT_REST } else { REST };
        if self
            .last_pass
            .is_some_and(|(ended, work)| ended.elapsed() < work * rest)
        {
            return;
        }
        let sizes = |state: &State| (state.footprint().stored_bytes, state.freed_bytes());
        let (stored, freed) = replica.inspect(sizes);
        let freed = freed + self.left_by_snapshots;
        // The count begins again when a snapshot replaces the state.
        let freed_since = freed.checked_sub(self.freed_before).unwrap_or(freed);
        if !is_due(memory, stored, freed_since, is_urgent) {
            return;
        }
        self.freed_before = freed;
        let (mut pass, mut work) = (Defragmentation::default(), Duration::ZERO);
        loop {
            let begun = Instant::now();
            let step = replica.defragment(&mut pass);
            match step {
                Defragmented::Completely => break,
                Defragmented::Blocked => sleep(BLOCKED_PAUSE).await,
                Defragmented::Partly => {
                    // Otherwise copies take new pages while those of the originals still count.
                    release_free_pages();
                    work += begun.elapsed();
                    tokio::task::yield_now().await;
                }
            }
        }
        tracing::debug!(
            stored_mib = stored >> 20,
            ?work,
            "defragmented the stored data"
        );
        self.last_pass = Some((Instant::now(), work));
    }
}

impl Replica {
    /// Frees the memory that finished snapshots have left, in steps between which other tasks can use the state.
    pub(crate) async fn merge_patches(&self) {
        while self.inspect(State::can_merge) {
            let state = self.state.try_write_for(LOCK_TIMEOUT);
            match state.map(|mut state| state.merge_patches()) {
                Some(_) => tokio::task::yield_now().await,
                None => sleep(BLOCKED_PAUSE).await,
            }
        }
    }

    fn defragment(&self, pass: &mut Defragmentation) -> Defragmented {
        let state = self.state.try_write_for(LOCK_TIMEOUT);
        state.map_or(Defragmented::Blocked, |mut state| state.defragment(pass))
    }
}

#[cfg(test)]
mod tests {
    use super::is_due;

    #[test]
    fn a_pass_is_due_only_if_it_can_gain_memory_that_may_be_needed() {
        assert!(is_due((600, 1_000), 300, 100, false));
        assert!(!is_due((400, 1_000), 100, 300, false), "plenty is free");
        assert!(!is_due((600, 1_000), 550, 900, false), "overwrites");
        assert!(!is_due((600, 1_000), 300, 10, false), "watches");
        assert!(is_due((800, 1_000), 700, 10, true));
        assert!(!is_due((800, 1_000), 300, 0, true));
    }
}
