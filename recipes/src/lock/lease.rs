//! The lease of a holder: a token, a deadline, and the signal to stop.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{Client, LeaseInstant, SessionId, Transaction, Zxid};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::Instrument;

use crate::lock::timing::{Phase, Schedule};

/// A number that grows with every grant at a path: the zxid of a write that belongs to the grant. A
/// store that remembers the highest it has seen, and refuses lower ones, is safe from former
/// holders that do not know yet that they have lost it.
///
/// It is from 1 to `i64::MAX`, and so fits a `BIGINT`:
///
/// ```
/// # use quorate_recipes::{FencingToken, Lease};
/// # fn example(lease: &Lease, column: i64) -> Result<(), Box<dyn std::error::Error>> {
/// let parameter = i64::from(lease.token());
/// let newest = FencingToken::try_from(column)?; // 0 where nobody was yet
/// let is_refused = lease.token() < newest;
/// # drop((parameter, is_refused));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(u64);

impl FencingToken {
    /// Servers count zxids from 1 up, in 63 bits.
    pub(crate) fn of(zxid: Zxid) -> Self {
        Self(zxid.0.unsigned_abs() & i64::MAX.unsigned_abs())
    }

    /// The number, for a store.
    pub fn get(self) -> u64 {
        self.0
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}

/// For a column or a parameter of a database.
impl From<FencingToken> for i64 {
    fn from(token: FencingToken) -> Self {
        token.0.cast_signed()
    }
}

/// As a database gives it back. Fails for a negative number, which is no token; 0 is less than all.
impl TryFrom<i64> for FencingToken {
    type Error = std::num::TryFromIntError;

    fn try_from(stored: i64) -> Result<Self, Self::Error> {
        stored.try_into().map(Self)
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why a holder has to stop, or has lost what it held.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// No server has confirmed the session for so long that it may be over soon: the renew deadline
    /// is past.
    #[error("the session was not confirmed by its renew deadline")]
    Unproven,
    /// The session is over, or may be: another may hold it.
    #[error("the session is over, or was not confirmed for as long as it lives")]
    SessionOver,
    /// The holder's znode was deleted.
    #[error("the holder's znode was deleted")]
    NodeDeleted,
    /// The holder may no longer read its own znode: its ACL was changed.
    #[error("the ACL of the holder's znode was changed")]
    NoAccess,
    /// It was revoked.
    #[error("it was revoked: {reason}")]
    Revoked {
        /// The reason that was given; may be empty.
        reason: String,
    },
    /// Leadership goes to another candidate.
    #[error("leadership goes to {to}")]
    Transferred {
        /// The candidate's identity.
        to: String,
    },
    /// The holder gives it up by itself.
    #[error("it is given back")]
    Released,
    /// The process is asked to end.
    #[error("the process shuts down")]
    ShutDown,
}

impl StopReason {
    /// Whether it is lost already: the next may hold it now.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::SessionOver | Self::NodeDeleted)
    }
}

/// A lock, leadership or permit that is held, as the work under it sees it. Cheap to clone.
///
/// It is held until it is told to stop, and still for a while after that, so that the work can end in
/// order; then what of the work still runs is dropped, before the session can have ended.
#[derive(Clone)]
pub struct Lease {
    inner: Arc<Inner>,
}

struct Inner {
    client: Client,
    /// The recipe's directory.
    path: String,
    /// The path of the holder's znode.
    node: String,
    identity: String,
    session: SessionId,
    token: FencingToken,
    schedule: Schedule,
    state: Mutex<State>,
    /// Told to stop.
    stopping: CancellationToken,
    /// Held no more.
    over: CancellationToken,
    /// Closures and tasks under it.
    tracker: TaskTracker,
    /// There is a guard, whose owner may be at work as well.
    is_guarded: AtomicBool,
    handing_over: Arc<tokio::sync::Mutex<()>>,
    /// The last request to hand over that was read.
    transfer: tokio::sync::watch::Sender<Option<Transfer>>,
    /// The holder's znode is given back, or seen to in the background.
    gone: CancellationToken,
}

/// A request to a leader to hand over, from the data of its znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    pub(crate) to: String,
    /// The version of the znode, on which the answer depends.
    pub(crate) version: i32,
}

#[derive(Debug)]
struct State {
    /// No server ends the session before.
    end: LeaseInstant,
    /// Proofs of the session no longer count: the znode may not be ours any more.
    frozen: bool,
    /// The first reason to stop.
    stop: Option<StopReason>,
    /// Why it is held no more.
    over: Option<StopReason>,
    /// How long the holder wants to stand back after it.
    hold_off: Option<Duration>,
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("path", &self.inner.path)
            .field("node", &self.inner.node)
            .field("token", &self.inner.token.0)
            .field("state", &*self.inner.state.lock())
            .finish_non_exhaustive()
    }
}

/// The facts that a lease begins with.
pub(crate) struct Granted {
    pub(crate) client: Client,
    pub(crate) path: String,
    pub(crate) node: String,
    pub(crate) identity: String,
    pub(crate) session: SessionId,
    pub(crate) token: FencingToken,
    pub(crate) schedule: Schedule,
    pub(crate) end: LeaseInstant,
}

impl Lease {
    pub(crate) fn new(granted: Granted) -> Self {
        let state = State {
            end: granted.end,
            frozen: false,
            stop: None,
            over: None,
            hold_off: None,
        };
        Self {
            inner: Arc::new(Inner {
                client: granted.client,
                path: granted.path,
                node: granted.node,
                identity: granted.identity,
                session: granted.session,
                token: granted.token,
                schedule: granted.schedule,
                state: Mutex::new(state),
                stopping: CancellationToken::new(),
                over: CancellationToken::new(),
                tracker: TaskTracker::new(),
                is_guarded: AtomicBool::new(true),
                handing_over: Arc::default(),
                transfer: tokio::sync::watch::Sender::default(),
                gone: CancellationToken::new(),
            }),
        }
    }

    /// Greater than that of every grant before, in this directory and by any holder.
    pub fn token(&self) -> FencingToken {
        self.inner.token
    }

    /// The holder's name, as others see it.
    pub fn identity(&self) -> &str {
        &self.inner.identity
    }

    /// The path of the lock or election.
    pub fn path(&self) -> &str {
        &self.inner.path
    }

    /// The path of the holder's znode: as long as it exists, it is held.
    pub fn node(&self) -> &str {
        &self.inner.node
    }

    /// The client whose session holds it.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// The latest time until which the work may run: a margin before the session can end. It moves
    /// on as servers answer.
    pub fn deadline(&self) -> LeaseInstant {
        self.end().before(self.inner.schedule.margin)
    }

    /// The time at which the work is told to stop, unless the session is proven before. It moves on as
    /// [`Lease::deadline`] does, and comes before it.
    pub fn renew_deadline(&self) -> LeaseInstant {
        self.end().before(self.inner.schedule.grace)
    }

    /// Whether it is held now, as far as this machine can tell: false as soon as the session might
    /// be over, also right after the process was stopped and goes on. Check it before anything that
    /// must not be done by two; where that is not enough, because the write may arrive late, use
    /// [`Lease::token`].
    pub fn is_held(&self) -> bool {
        self.look() != Phase::Over
    }

    /// Whether it is held, and the work need not stop.
    pub fn is_good(&self) -> bool {
        matches!(self.look(), Phase::Held { .. }) && !self.inner.stopping.is_cancelled()
    }

    /// Waits until the work has to stop, and says why. Cancel safe.
    pub async fn stopping(&self) -> StopReason {
        self.inner.stopping.cancelled().await;
        self.stop_reason().unwrap_or(StopReason::Released)
    }

    /// Why the work has to stop, if it has to.
    pub fn stop_reason(&self) -> Option<StopReason> {
        let state = self.inner.state.lock();
        state.stop.clone().or_else(|| state.over.clone())
    }

    /// Waits until it is held no more, and says why: [`StopReason::is_loss`] tells a loss from what was
    /// given back.
    ///
    /// Cancel safe.
    pub async fn lost(&self) -> StopReason {
        self.inner.over.cancelled().await;
        self.over().unwrap_or(StopReason::Released)
    }

    /// Cancelled when the work has to stop, for code that takes such a token.
    pub fn cancellation_token(&self) -> CancellationToken {
        self.inner.stopping.child_token()
    }

    /// Does something unless, or until, the work has to stop: `None` then. What is under way is
    /// dropped.
    pub async fn until_stopping<F: Future>(&self, work: F) -> Option<F::Output> {
        if !self.is_good() {
            return None;
        }
        tokio::select! {
            biased;
            () = self.inner.stopping.cancelled() => None,
            done = self.while_held(work) => done,
        }
    }

    /// Spawns a part of the work. It belongs to the holder: what is held is given back only when it
    /// has ended, and it is dropped when it is lost. The result is `None` then.
    ///
    /// A task of `tokio::spawn` is not part of the work, and goes on after the loss. The log lines of the work
    /// are in the `tracing` span of the caller.
    pub fn spawn<F>(&self, work: F) -> tokio::task::JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let lease = self.clone();
        let held = async move { lease.while_held(work).await };
        let tracked = self.inner.tracker.track_future(held);
        self.inner.client.process().spawn(tracked.in_current_span())
    }

    /// Begins a transaction that is applied only while it is held: ZooKeeper itself refuses it
    /// ([`quorate_client::Reason::NoNode`], at the first operation) once it is not, however late the
    /// request arrives.
    pub fn transaction(&self) -> Transaction {
        self.inner.client.transaction().check(&self.inner.node)
    }

    /// Does something for as long as it is held: see [`while_held`]. It is not given back meanwhile.
    pub(crate) async fn while_held<F: Future>(&self, work: F) -> Option<F::Output> {
        let _at_work = self.at_work();
        while_held(work, || self.is_held(), self.inner.over.cancelled()).await
    }

    pub(crate) fn set_hold_off(&self, hold_off: Duration) {
        self.inner.state.lock().hold_off = Some(hold_off);
    }

    pub(crate) fn hold_off(&self) -> Option<Duration> {
        self.inner.state.lock().hold_off
    }

    /// Locked during a transfer.
    pub(crate) async fn handing_over(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.inner.handing_over).lock_owned().await
    }

    pub(crate) fn transfers(&self) -> tokio::sync::watch::Receiver<Option<Transfer>> {
        self.inner.transfer.subscribe()
    }

    pub(crate) fn gone(&self) -> &CancellationToken {
        &self.inner.gone
    }

    // For the task that watches over it.

    pub(crate) fn ask_for_transfer(&self, transfer: Option<Transfer>) {
        self.inner.transfer.send_if_modified(|last| {
            let is_new = *last != transfer;
            *last = transfer;
            is_new
        });
    }

    pub(crate) fn session(&self) -> SessionId {
        self.inner.session
    }

    pub(crate) fn schedule(&self) -> &Schedule {
        &self.inner.schedule
    }

    /// Why it is held no more.
    pub(crate) fn over(&self) -> Option<StopReason> {
        self.inner.state.lock().over.clone()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.inner.over.is_cancelled()
    }

    fn end(&self) -> LeaseInstant {
        let mut state = self.inner.state.lock();
        // The end moves back if the session is resumed with a shorter timeout, which ZooKeeper may grant.
        if let Some(proven) = self.inner.client.lease_of(self.inner.session)
            && (!state.frozen || proven < state.end)
        {
            state.end = proven;
        }
        state.end
    }

    /// Checks the lease clock, and wakes those who wait for what it shows.
    pub(crate) fn look(&self) -> Phase {
        if self.is_over() {
            return Phase::Over;
        }
        // The session may have ended and a new one begun: that proves nothing for the old.
        let is_known = self.inner.client.lease_of(self.inner.session).is_some();
        let now = self.inner.client.clock().lease_now();
        match self.inner.schedule.phase(now, self.end()) {
            Phase::Over => {
                self.end_it(StopReason::SessionOver);
                Phase::Over
            }
            _ if !is_known => {
                self.end_it(StopReason::SessionOver);
                Phase::Over
            }
            Phase::Stopping { left } => {
                self.stop(StopReason::Unproven);
                Phase::Stopping { left }
            }
            held @ Phase::Held { .. } => held,
        }
    }

    /// Tells the work to stop. The first reason counts.
    pub(crate) fn stop(&self, reason: StopReason) {
        self.inner.state.lock().stop.get_or_insert(reason);
        self.inner.stopping.cancel();
    }

    /// It is of no use any more, and is given back after the work. A guard that is there keeps it for as long as the
    /// session is certain to live now.
    pub(crate) fn give_up(&self) {
        self.freeze();
        self.end_it(StopReason::Released);
    }

    /// The end that is known now is final: the znode may be another's from now on.
    pub(crate) fn freeze(&self) {
        self.end();
        self.inner.state.lock().frozen = true;
    }

    /// It is held no more. The first reason counts.
    pub(crate) fn end_it(&self, reason: StopReason) {
        {
            let mut state = self.inner.state.lock();
            // What proves the session from now on does not prolong what is lost.
            state.frozen |= reason.is_loss();
            state.stop.get_or_insert_with(|| reason.clone());
            state.over.get_or_insert(reason);
        }
        self.inner.stopping.cancel();
        self.inner.over.cancel();
    }

    /// Waits for all that was spawned, and for all tokens of [`Lease::at_work`]. More may be
    /// spawned meanwhile, and is waited for as well.
    pub(crate) async fn work_has_ended(&self) {
        self.inner.tracker.close();
        self.inner.tracker.wait().await;
    }

    /// Waits until the session may be over, with no proof of it having come meanwhile.
    pub(crate) async fn has_run_out(&self) {
        loop {
            let left = self.end().remaining();
            if left.is_zero() {
                return;
            }
            // The runtime's timers stop while the machine sleeps.
            tokio::time::sleep(left.min(self.inner.schedule.session_timeout / 24)).await;
        }
    }

    /// Whether somebody may still be at work: a closure, a task, or the owner of the guard.
    pub(crate) fn is_at_work(&self) -> bool {
        self.has_work() || self.inner.is_guarded.load(Ordering::Relaxed)
    }

    /// Whether a closure or task still runs.
    pub(crate) fn has_work(&self) -> bool {
        !self.inner.tracker.is_empty()
    }

    /// The owner of the guard does nothing more under it.
    pub(crate) fn leave(&self) {
        self.inner.is_guarded.store(false, Ordering::Relaxed);
    }

    pub(crate) fn at_work(&self) -> TaskTrackerToken {
        self.inner.tracker.token()
    }
}

/// Transactions that the server refuses once the lease is over.
pub trait HeldBy {
    /// Adds the condition that `lease` is held: its holder's znode exists. The transaction must be of a
    /// client with the same chroot as the holder's.
    #[must_use = "nothing is sent before `.send()` or `.await`"]
    fn held_by(self, lease: impl AsRef<Lease>) -> Self;
}

impl HeldBy for Transaction {
    fn held_by(self, lease: impl AsRef<Lease>) -> Self {
        self.check(lease.as_ref().node())
    }
}

impl AsRef<Self> for Lease {
    fn as_ref(&self) -> &Self {
        self
    }
}

/// Does something for as long as `is_held` is true and `lost` waits. The lease clock is looked at before
/// each step, so that nothing is done after the end even if this process had stood still.
pub(crate) async fn while_held<F: Future>(
    work: F,
    is_held: impl Fn() -> bool,
    lost: impl Future,
) -> Option<F::Output> {
    let mut work = pin!(work);
    let mut lost = pin!(lost);
    std::future::poll_fn(|context| {
        if !is_held() || lost.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        work.as_mut().poll(context).map(Some)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_fits_a_signed_column_and_reads_back() {
        let highest = FencingToken::of(Zxid(i64::MAX));
        for token in [FencingToken::of(Zxid(1)), highest] {
            let stored = i64::from(token);
            assert!(stored > 0);
            assert_eq!(FencingToken::try_from(stored), Ok(token));
            assert!(FencingToken::try_from(0).is_ok_and(|nobody| nobody < token));
        }
        assert!(FencingToken::try_from(-1).is_err());
        // No write ever has such a number; even then it is one that can be stored.
        assert!(i64::from(FencingToken::of(Zxid(i64::MIN))) >= 0);
    }
}
