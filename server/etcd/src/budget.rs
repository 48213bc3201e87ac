//! The memory budget of the etcd API, for requests, watches and unsent responses.
//!
//! Whatever a client makes the server hold is a [`Charge`] on an [`Account`] of its connection, released when it is dropped.
//! Nothing waits for the budget, so it cannot deadlock: a charge that does not fit is refused. [`fits`] is the whole policy.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

/// What an account may hold although the budget is full, so that other connections cannot lock a client out.
pub(crate) const ALLOWANCE_BYTES: usize = 256 << 10;
/// How far all allowances together may overdraw the budget.
const OVERDRAFT_BYTES: usize = 16 << 20;
/// Beyond that, an account may still hold what a lock needs.
const LOCK_BYTES: usize = 32 << 10;
/// While all accounts together hold no more than this, unfinished requests are not checked against the measured memory.
const UNMEASURED_BYTES: usize = 2 << 20;
/// Charges up to this size, such as those of locks, still fit after larger ones are refused.
pub(crate) const SMALL_BYTES: usize = 4 << 10;

#[derive(Debug)]
pub(crate) struct Budget {
    pub(crate) bytes_max: usize,
    used_bytes: AtomicUsize,
}

#[derive(Debug)]
pub(crate) struct Account {
    budget: Arc<Budget>,
    held_bytes: AtomicUsize,
    /// Charges up to this size count as small.
    small_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<Account>,
    bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Exhausted;

/// Whether a charge is allowed. `held` is the account's total and `used` the budget's, both including the charge.
///
/// With large charges, an account may hold only as much as it leaves free. So one connection takes at most half of the budget,
/// and the next one half of the rest. With small charges, an account may hold twice as much as it leaves free.
fn fits(is_small: bool, held: usize, used: usize, bytes_max: usize) -> bool {
    let kept_free = if is_small { held / 2 } else { held };
    let allowance = match used <= bytes_max.saturating_add(OVERDRAFT_BYTES) {
        true => ALLOWANCE_BYTES,
        false => LOCK_BYTES,
    };
    held <= allowance || used.saturating_add(kept_free) <= bytes_max
}

impl Budget {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        let used_bytes = AtomicUsize::new(0);
        Arc::new(Self {
            bytes_max,
            used_bytes,
        })
    }

    pub(crate) fn account(self: &Arc<Self>) -> Arc<Account> {
        self.open(SMALL_BYTES)
    }

    /// An account for what stays indefinitely, such as watches. None of its charges counts as small.
    pub(crate) fn lasting_account(self: &Arc<Self>) -> Arc<Account> {
        self.open(0)
    }

    fn open(self: &Arc<Self>, small_bytes: usize) -> Arc<Account> {
        Arc::new(Account {
            small_bytes,
            budget: Arc::clone(self),
            held_bytes: AtomicUsize::new(0),
        })
    }
}

impl Account {
    /// Charges memory that cannot be refused, such as the response to an applied write. Later charges are refused instead.
    pub(crate) fn force(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge {
            account: Arc::clone(self),
            bytes: 0,
        };
        charge.force(bytes);
        charge
    }

    /// Keeps a buffer charged until its last reference is dropped, which for a response is when the socket has taken it.
    pub(crate) fn attach(self: &Arc<Self>, buffer: Vec<u8>) -> Bytes {
        /// What h2 keeps for each queued frame.
        const FRAME_BYTES: usize = 256;
        struct Charged {
            buffer: Vec<u8>,
            _charge: Charge,
        }
        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.buffer
            }
        }
        let _charge = self.force(buffer.capacity() + FRAME_BYTES);
        Bytes::from_owner(Charged { buffer, _charge })
    }

    /// How many items of this size a stream should take for its next response: an eighth of what the account could still
    /// be charged, and at least one. The rest is for the response's buffers and for other calls.
    pub(crate) fn batch(&self, item_bytes: usize) -> usize {
        let (held, used) = (self.held_bytes(), self.budget.used_bytes.load(Relaxed));
        let share = self
            .budget
            .bytes_max
            .saturating_sub(used)
            .saturating_sub(held)
            / 2;
        (share.max(ALLOWANCE_BYTES.saturating_sub(held)) / 8 / item_bytes).max(1)
    }

    /// Returns what all accounts hold together, if that is enough to matter near the memory limit.
    pub(crate) fn crowd_bytes(&self) -> Option<usize> {
        Some(self.budget.used_bytes.load(Relaxed)).filter(|used| *used > UNMEASURED_BYTES)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size of the charge, unless it would grow and not fit. Concurrent charges may exceed the budget by one
    /// charge per thread.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Exhausted> {
        let (more, budget) = (bytes.saturating_sub(self.bytes), &self.account.budget);
        let held = self.account.held_bytes().saturating_add(more);
        let used = budget.used_bytes.load(Relaxed).saturating_add(more);
        if more > 0
            && !fits(
                bytes <= self.account.small_bytes,
                held,
                used,
                budget.bytes_max,
            )
        {
            return Err(Exhausted);
        }
        self.force(bytes);
        Ok(())
    }

    /// Changes the size of the charge, whether it fits or not.
    pub(crate) fn force(&mut self, bytes: usize) {
        // Adding the wrapped difference also subtracts.
        let more = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if more != 0 {
            self.account.held_bytes.fetch_add(more, Relaxed);
            self.account.budget.used_bytes.fetch_add(more, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.force(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Takes charges of this size until one is refused.
    fn fill(account: &Arc<Account>, bytes: usize) -> Vec<Charge> {
        let next = || {
            let mut charge = account.force(0);
            charge.resize(bytes).ok().map(|()| charge)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn each_connection_leaves_as_much_free_as_it_holds() {
        let budget = Budget::new(64 * MIB);
        let held = [(); 3].map(|()| fill(&budget.account(), MIB));
        assert_eq!(held.each_ref().map(Vec::len), [32, 16, 8]);
        drop(held);
        assert_eq!(budget.used_bytes.load(Relaxed), 0);
    }

    #[test]
    fn small_charges_pass_after_large_ones_are_refused_but_leave_a_share_for_others() {
        let budget = Budget::new(12 * MIB);
        let account = budget.account();
        let _held = (fill(&account, MIB), fill(&account, SMALL_BYTES));
        assert_eq!(account.held_bytes(), 8 * MIB);
        assert_eq!(fill(&budget.account(), MIB).len(), 2);
    }

    #[test]
    fn a_batch_fits_whatever_the_budget() {
        for bytes_max in [1, MIB, 128 * MIB] {
            let account = Budget::new(bytes_max).account();
            let _buffers = account.force(ALLOWANCE_BYTES / 2);
            let bytes = account.batch(200) * 200;
            assert!(bytes > 200);
            assert_eq!(account.force(0).resize(4 * bytes), Ok(()));
        }
    }

    #[test]
    fn lasting_charges_take_at_most_half_however_small_they_are() {
        let account = Budget::new(8 * MIB).lasting_account();
        assert_eq!(fill(&account, 1 << 10).len(), 4 << 10);
    }

    #[test]
    fn a_connection_keeps_its_allowance_when_the_budget_is_overdrawn() {
        let budget = Budget::new(1);
        let _forced = budget.account().force(MIB);
        assert_eq!(fill(&budget.account(), ALLOWANCE_BYTES / 2).len(), 2);
    }

    #[test]
    fn the_allowances_of_many_connections_have_a_total() {
        let budget = Budget::new(MIB);
        let _held = Vec::from_iter((0..1_000).map(|_| fill(&budget.account(), 60_000)));
        assert!(budget.used_bytes.load(Relaxed) <= MIB + OVERDRAFT_BYTES);
        assert!(fill(&budget.account(), LOCK_BYTES / 2).len() >= 2);
    }

    #[test]
    fn a_buffer_is_charged_until_its_last_slice_is_dropped() {
        let account = Budget::new(MIB).account();
        let slice = account.attach(vec![0; 1_000]).slice(..1);
        assert!(account.held_bytes() >= 1_000);
        drop(slice);
        assert_eq!(account.held_bytes(), 0);
    }
}
