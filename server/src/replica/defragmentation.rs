//! Decides when to defragment the state, and runs the passes.
//!
//! A pass copies all values, so it is due only after enough were freed, and only if the memory may be needed.

use std::time::Duration;

use quorate_state::State;
use quorate_state::internal::{Defragmentation, Defragmented};
use tokio::time::{Instant, sleep};

use super::Replica;
use crate::metrics::process;
use crate::system::memory::reserve_bytes;

/// How long a step waits for the state. A worker must not wait for long work.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);
/// How long a pass waits for a snapshot or a large read to finish.
const BLOCKED_PAUSE: Duration = Duration::from_millis(20);
/// The allocator releases a free page after a second.
const RELEASE_WAIT: Duration = Duration::from_secs(2);
/// What a pass may add before it waits, once it has used a quarter of the reserve.
const GROWTH_BYTES: u64 = 2 << 20;
/// The rest after a pass, as a multiple of its work. It bounds the share of time in which passes hold the state.
const REST: u32 = 9;
const URGENT_REST: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct Defragmenter {
    /// [`State::freed_bytes`] when the last pass began.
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
        // The count begins again when a snapshot replaces the state.
        let freed_since = freed.checked_sub(self.freed_before).unwrap_or(freed);
        if !is_due(memory, stored, freed_since, is_urgent) {
            return;
        }
        self.freed_before = freed;
        let (mut pass, mut work) = (Defragmentation::default(), Duration::ZERO);
        let (used, limit) = memory;
        let mut used_max = (limit - reserve_bytes(limit) / 4 * 3).max(used + GROWTH_BYTES);
        loop {
            let begun = Instant::now();
            let step = replica.defragment(&mut pass);
            match step {
                Defragmented::Completely => break,
                Defragmented::Blocked => sleep(BLOCKED_PAUSE).await,
                Defragmented::Partly => {
                    work += begun.elapsed();
                    tokio::task::yield_now().await;
                    used_max = until_released(used_max).await;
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

/// Waits while the process uses more than `used_max`, and returns the next such limit. Copies take new pages before the
/// allocator has released those of the originals. The memory may also be another task's, so the wait has an end.
async fn until_released(used_max: u64) -> u64 {
    let deadline = Instant::now() + RELEASE_WAIT;
    loop {
        let used = process::status().map_or(0, |status| status.anonymous_bytes);
        if used <= used_max {
            return used_max;
        }
        if Instant::now() >= deadline {
            return used + GROWTH_BYTES;
        }
        sleep(BLOCKED_PAUSE).await;
    }
}

impl Replica {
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
