//! Takes the replica's locks, and runs work that holds them for long as a [`Pause`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use parking_lot::{MutexGuard, RwLockReadGuard};
use quorate_state::State;

use super::events::Watches;
use super::{CommittedEntry, Replica};
use crate::system::pause::Pause;

/// The most steps that a worker applies at a time: some milliseconds, far less than a heartbeat interval. Few where assertions
/// are on, because those builds are slow, and so that tests and simulations see pauses.
const STEPS_ON_WORKER_MAX: usize = if cfg!(debug_assertions) { 500 } else { 5_000 };
/// Copying and hashing this many bytes of a command takes about one step.
const BYTES_PER_STEP: u64 = 1 << 10;
/// A shorter pause is not worth a visit of all sessions and leases.
const POSTPONING_MS_MIN: u64 = 50;
/// Once pauses have postponed a silent session or lease by this much, further ones count toward its timeout. Otherwise a
/// client that repeats long commands would keep a dead holder's lock from being released.
pub(super) const POSTPONED_MS_MAX: u64 = 30_000;

impl Replica {
    pub fn pause(&self) -> &Arc<Pause> {
        &self.pause
    }

    /// The monotonic time without the pauses that [`Self::in_pause`] has compensated. A task that detects stalls by this time
    /// does not grant a grace period on top of that, which would restart all timeouts at every pause.
    pub(crate) fn unpaused_ms(&self) -> u64 {
        let compensated_ms = self.pause.compensated_ms.load(SeqCst);
        self.clock.monotonic_ms().saturating_sub(compensated_ms)
    }

    pub(super) fn read_state(&self) -> RwLockReadGuard<'_, State> {
        self.pause
            .lock(|limit| self.state.try_read_for(limit), || self.state.read())
    }

    pub(super) fn lock_watches(&self) -> MutexGuard<'_, Watches> {
        self.pause.lock(
            |limit| self.watches.try_lock_for(limit),
            || self.watches.lock(),
        )
    }

    /// Returns true if these entries, whose commands have `bytes` in total, must be applied in a pause.
    pub(crate) fn takes_long(&self, entries: &[CommittedEntry], bytes: u64) -> bool {
        let of_bytes = usize::try_from(bytes / BYTES_PER_STEP).unwrap_or(usize::MAX);
        let Some(left) = STEPS_ON_WORKER_MAX.checked_sub(of_bytes) else {
            return true;
        };
        let state = self.read_state();
        let mut commands = entries.iter().flat_map(|entry| &entry.command);
        let left = commands.try_fold(left, |left, command| {
            Some(left - state.steps_to_apply(command, left)?)
        });
        left.is_none()
    }

    /// Runs work that holds the state for long. Clients are not heard meanwhile, so the time does not count toward the timeouts
    /// of their sessions and leases.
    ///
    /// # Errors
    ///
    /// The work panicked.
    pub(crate) async fn in_pause<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (replica, begun_ms) = (Arc::clone(self), self.clock.monotonic_ms());
        let work = move || {
            let result = work(&replica);
            let now_ms = replica.clock.monotonic_ms();
            let took_ms = now_ms.saturating_sub(begun_ms);
            if took_ms >= POSTPONING_MS_MIN {
                replica.sessions.postpone(took_ms, now_ms);
                replica.kv.postpone_leases(took_ms, now_ms);
                replica.pause.compensated_ms.fetch_add(took_ms, SeqCst);
            }
            result
        };
        self.pause.run(work).await
    }
}
