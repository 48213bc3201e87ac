//! Where the key-value store meets this server: who waits for its commands, and when its leases end by this clock.
//!
//! Every server notes deadlines as it applies grants and keep-alives, which is after their clients have sent them. So
//! no lease ends sooner than its client was told, whoever comes to lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use quorate_state::State;
use quorate_state::kv::{Answer, Done, Error, Lease, Store};
use tokio::sync::{oneshot, watch};

use super::Replica;
use super::long_work::POSTPONED_MS_MAX;

/// After a time in which no keep-alive could get through, a lease lasts for its time to live, or for this. So one of
/// an hour does not begin anew at each election.
const GRACE_MAX_MS: u64 = 60_000;
/// An expiry that has not been applied after so long is proposed again.
const AGAIN_MS: u64 = 2_000;

type Outcome = Result<Answer, Error>;

#[derive(Debug)]
pub(super) struct Kv {
    waiters: Mutex<BTreeMap<u64, oneshot::Sender<Outcome>>>,
    deadlines: Mutex<Deadlines>,
    /// The store's; 0 until it is open.
    revision: watch::Sender<i64>,
    puts: AtomicU64,
    deletes: AtomicU64,
}

/// Waits for the outcome of a command.
#[derive(Debug)]
pub(crate) struct Waiter<'a> {
    kv: &'a Kv,
    sequence: u64,
    outcome: oneshot::Receiver<Outcome>,
}

#[derive(Debug, Default)]
struct Deadlines {
    timers: BTreeMap<i64, Timer>,
    /// When each lease is looked at next.
    queue: BTreeSet<(u64, i64)>,
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    lease: Lease,
    ends_ms: u64,
    look_ms: u64,
    /// The length of the pauses since the last keep-alive or grace period.
    paused_ms: u64,
}

impl Kv {
    pub(super) fn new(state: &State, now_ms: u64) -> Self {
        let kv = Self {
            waiters: Mutex::default(),
            deadlines: Mutex::default(),
            revision: watch::Sender::new(0),
            puts: AtomicU64::new(0),
            deletes: AtomicU64::new(0),
        };
        kv.restart(state, now_ms);
        kv
    }

    /// With a state that has not come about here: nobody can tell which commands are in it.
    pub(super) fn restart(&self, state: &State, now_ms: u64) {
        self.waiters.lock().clear();
        self.restart_leases(state, now_ms);
        self.publish(state);
    }

    fn restart_leases(&self, state: &State, now_ms: u64) {
        let mut deadlines = Deadlines::default();
        for (id, lease) in state.kv().into_iter().flat_map(Store::leases) {
            deadlines.renew(*id, *lease, now_ms);
        }
        *self.deadlines.lock() = deadlines;
    }

    /// `sequence` is given for a command that this run of this server has proposed for a client.
    pub(super) fn on_applied(
        &self,
        state: &State,
        sequence: Option<u64>,
        outcome: Outcome,
        now_ms: u64,
    ) {
        match outcome.as_ref().map(|answer| &answer.done) {
            Ok(Done::Renewed { id, lease }) => self.deadlines.lock().renew(*id, *lease, now_ms),
            Ok(Done::Revoked { id }) => self.deadlines.lock().set(*id, None),
            Ok(Done::Imported) => self.restart_leases(state, now_ms),
            Ok(done) => self.count(done),
            Err(_) => {}
        }
        if let Some(waiter) = sequence.and_then(|sequence| self.waiters.lock().remove(&sequence)) {
            waiter.send(outcome).ok();
        }
    }

    pub(super) fn postpone_leases(&self, ms: u64, now_ms: u64) {
        self.deadlines.lock().postpone(ms, now_ms);
    }

    fn count(&self, done: &Done) {
        let counter = match done {
            Done::Put { .. } => &self.puts,
            Done::Delete { .. } => &self.deletes,
            Done::Txn { answers, .. } => return answers.iter().for_each(|it| self.count(&it.done)),
            _ => return,
        };
        counter.fetch_add(1, Relaxed);
    }

    pub(super) fn publish(&self, state: &State) {
        if let Some(revision) = state.kv().map(Store::revision) {
            self.revision
                .send_if_modified(|known| std::mem::replace(known, revision) != revision);
        }
    }
}

impl Waiter<'_> {
    /// `None` if it will never be known.
    pub(crate) async fn outcome(mut self) -> Option<Outcome> {
        (&mut self.outcome).await.ok()
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.kv.waiters.lock().remove(&self.sequence);
    }
}

fn ms_of(lease: Lease) -> u64 {
    lease.ttl_s.unsigned_abs().saturating_mul(1000)
}

impl Deadlines {
    fn renew(&mut self, id: i64, lease: Lease, now_ms: u64) {
        // The clock's milliseconds are cut off.
        let ends_ms = now_ms.saturating_add(ms_of(lease)).saturating_add(1);
        self.set(
            id,
            Some(Timer {
                lease,
                ends_ms,
                look_ms: ends_ms,
                paused_ms: 0,
            }),
        );
    }

    fn set(&mut self, id: i64, timer: Option<Timer>) {
        if let Some(old) = self.timers.remove(&id) {
            self.queue.remove(&(old.look_ms, id));
        }
        if let Some(timer) = timer {
            self.timers.insert(id, timer);
            self.queue.insert((timer.look_ms, id));
        }
    }

    fn grant_grace(&mut self, now_ms: u64) {
        self.extend(|timer| {
            timer.paused_ms = 0;
            now_ms + ms_of(timer.lease).min(GRACE_MAX_MS)
        });
    }

    /// Moves every deadline by `ms`, to at most a full time to live from now.
    fn postpone(&mut self, ms: u64, now_ms: u64) {
        self.extend(|timer| {
            let is_postponed = timer.paused_ms < POSTPONED_MS_MAX;
            timer.paused_ms += ms;
            match is_postponed {
                true => (timer.ends_ms + ms).min(now_ms + ms_of(timer.lease)),
                false => timer.ends_ms,
            }
        });
    }

    fn extend(&mut self, until_ms: impl Fn(&mut Timer) -> u64) {
        for timer in self.timers.values_mut() {
            timer.ends_ms = until_ms(timer).max(timer.ends_ms);
            timer.look_ms = timer.ends_ms;
        }
        self.queue = self
            .timers
            .iter()
            .map(|(id, timer)| (timer.look_ms, *id))
            .collect();
    }

    fn overdue(&mut self, now_ms: u64, max: usize) -> Vec<(i64, Zxid)> {
        let due = self.queue.range(..=(now_ms, i64::MAX)).take(max);
        let due: Vec<(i64, Timer)> = due.map(|(_, id)| (*id, self.timers[id])).collect();
        let look_ms = now_ms + AGAIN_MS;
        let again = |(id, timer): (i64, Timer)| {
            self.set(id, Some(Timer { look_ms, ..timer }));
            (id, timer.lease.renewed_at)
        };
        due.into_iter().map(again).collect()
    }
}

impl Replica {
    /// Tells of each new revision of the key-value store; 0 until that is open.
    pub fn kv_revisions(&self) -> watch::Receiver<i64> {
        self.kv.revision.subscribe()
    }

    /// How long a lease has left by this server's clock.
    pub fn lease_left_ms(&self, id: i64) -> Option<u64> {
        let ends_ms = self.kv.deadlines.lock().timers.get(&id)?.ends_ms;
        Some(ends_ms.saturating_sub(self.clock.monotonic_ms() + 1))
    }

    /// The commands of etcd clients that this server has proposed and not applied yet.
    pub(crate) fn pending_kv_commands(&self) -> usize {
        self.kv.waiters.lock().len()
    }

    /// The numbers of put and of delete operations that this process has applied.
    pub(crate) fn kv_operation_counts(&self) -> [&AtomicU64; 2] {
        [&self.kv.puts, &self.kv.deletes]
    }

    /// For a command that is about to be proposed.
    pub(crate) fn kv_waiter(&self, sequence: u64) -> Waiter<'_> {
        let (send, outcome) = oneshot::channel();
        self.kv.waiters.lock().insert(sequence, send);
        Waiter {
            kv: &self.kv,
            sequence,
            outcome,
        }
    }

    /// Keep-alives may not have got through up to now.
    pub(crate) fn grant_leases_grace(&self) {
        self.kv
            .deadlines
            .lock()
            .grant_grace(self.clock.monotonic_ms());
    }

    /// At most `max` leases that had ended by `now_ms`, each with the command that has last kept it alive.
    pub(crate) fn overdue_leases(&self, now_ms: u64, max: usize) -> Vec<(i64, Zxid)> {
        self.kv.deadlines.lock().overdue(now_ms, max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(ttl_s: i64, zxid: i64) -> Lease {
        Lease {
            ttl_s,
            renewed_at: Zxid(zxid),
        }
    }

    #[test]
    fn a_lease_is_overdue_after_its_last_keep_alive_and_again_until_it_has_ended() {
        let mut deadlines = Deadlines::default();
        deadlines.renew(7, lease(2, 1), 0);
        deadlines.renew(7, lease(2, 5), 1_000);
        assert_eq!(deadlines.overdue(3_000, 9), []);
        assert_eq!(deadlines.overdue(3_001, 9), [(7, Zxid(5))]);
        assert_eq!(deadlines.overdue(3_002, 9), []);
        assert_eq!(deadlines.overdue(3_001 + AGAIN_MS, 9), [(7, Zxid(5))]);
        deadlines.set(7, None);
        assert_eq!(deadlines.overdue(u64::MAX / 2, 9), []);
    }

    #[test]
    fn a_pause_postpones_a_lease_by_its_length_and_no_further_than_its_time_to_live() {
        let mut deadlines = Deadlines::default();
        deadlines.renew(1, lease(2, 1), 0);
        deadlines.renew(2, lease(2, 2), 5_000);
        deadlines.postpone(4_500, 5_100);
        assert_eq!(deadlines.overdue(6_500, 9), []);
        assert_eq!(deadlines.overdue(6_501, 9), [(1, Zxid(1))]);
        assert_eq!(deadlines.overdue(7_100, 9), [(2, Zxid(2))]);
    }

    #[test]
    fn repeated_pauses_keep_postponing_only_a_lease_that_is_renewed_between_them() {
        let mut deadlines = Deadlines::default();
        deadlines.renew(1, lease(2, 1), 0);
        for now_ms in [20_000, 40_000, 60_000] {
            deadlines.renew(2, lease(2, 2), now_ms - 20_000);
            deadlines.postpone(20_000, now_ms);
        }
        assert_eq!(deadlines.overdue(60_000, 9), [(1, Zxid(1))]);
    }

    #[test]
    fn grace_never_shortens_a_lease_and_does_not_begin_a_long_one_anew() {
        let mut deadlines = Deadlines::default();
        for (id, ttl_s) in [(1, 5), (2, 3_600), (3, 9_000)] {
            deadlines.renew(id, lease(ttl_s, 1), 0);
        }
        deadlines.grant_grace(3_590_000);
        let ends = deadlines.queue.iter().copied().collect::<Vec<_>>();
        assert_eq!(ends, [(3_595_000, 1), (3_650_000, 2), (9_000_001, 3)]);
    }
}
