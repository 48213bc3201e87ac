//! The FIFO queue in which requests wait for the session's task.
//!
//! A request is queued when it is made, not when its future is first polled. The queue is bounded
//! in requests and in bytes, and a request counts from admission until its response. A request
//! beyond the bound is "parked": it keeps its position, but its bytes stay with the caller's future
//! until there is capacity. This applies backpressure to an awaiting caller, and dropping the
//! future frees the bytes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_protocol::{OpCode, Zxid};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::lock_use::LocksInUse;
use crate::error::{Error, Target};
use crate::sasl::LoginFault;
use crate::watch::registry::{Interest, WatcherId};

/// The approximate size of a queued call's bookkeeping, in bytes, in addition to its body.
const CALL_OVERHEAD: usize = 256;

/// Limits on a client's queued and in-flight requests. At either limit, callers wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of requests.
    pub requests: usize,
    /// The maximum total size of requests in bytes, counting 256 bytes of overhead for each.
    pub bytes: usize,
}

impl Default for Limits {
    /// 4,096 requests, 16 MiB.
    fn default() -> Self {
        Self {
            requests: 4096,
            bytes: 16 << 20,
        }
    }
}

/// A pending request and the channel for its response.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) target: Target,
    pub(crate) op: OpCode,
    /// The encoded request, without its header.
    pub(crate) body: Bytes,
    /// How long the call waits for a connection, from when it was made or its connection was lost.
    /// With `None`, it fails as soon as there is no connection.
    pub(crate) wait_limit: Option<Duration>,
    /// The deadline at which the call fails if it is still waiting for a connection.
    pub(crate) send_by: Option<Instant>,
    /// Whether it was sent on an earlier connection.
    pub(crate) was_sent: bool,
    /// Whether the call may be resent if its outcome is unknown.
    pub(crate) may_repeat: bool,
    /// Whether the call may be sent only to Quorate. Other servers would close the connection.
    pub(crate) is_extension: bool,
    /// The watch to register if it succeeds.
    pub(crate) interest: Option<Interest>,
    /// `None` if no caller waits for the response.
    pub(crate) reply: Option<oneshot::Sender<Result<Answer, Error>>>,
}

impl Call {
    pub(crate) fn cost(&self) -> usize {
        CALL_OVERHEAD + self.body.len()
    }

    /// Returns true if the caller has stopped waiting.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.reply.as_ref().is_some_and(oneshot::Sender::is_closed)
    }

    /// Returns true if the call may no longer wait for a connection.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.send_by.is_none_or(|send_by| send_by <= now)
    }

    pub(crate) fn answer(self, answer: Result<Answer, Error>) {
        if let Some(reply) = self.reply {
            // The caller may have stopped waiting.
            reply.send(answer).ok();
        }
    }
}

/// A successful response.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) body: Bytes,
    pub(crate) zxid: Zxid,
    /// The request had been sent on an earlier connection too.
    pub(crate) repeated: bool,
}

/// A command for the session's task.
#[derive(Debug)]
pub(crate) enum Work {
    Call(Call),
    /// A watcher was dropped.
    Unwatch(WatcherId),
    /// Authenticates, now and on every later connection.
    Authenticate {
        scheme: String,
        proof: Bytes,
        reply: oneshot::Sender<Result<(), Error>>,
    },
    /// Ends the task.
    Close(Closing),
}

/// How to end the task. If both are requested, the greater takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closing {
    /// End only the task, leaving the session for another process to resume.
    Task,
    /// Close the session as well.
    Session,
}

/// The queue capacity freed by completed calls.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Released {
    requests: usize,
    bytes: usize,
}

impl Released {
    pub(crate) fn add(&mut self, call: &Call) {
        self.requests += 1;
        self.bytes += call.cost();
    }
}

/// Why a session is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Over {
    Expired,
    AuthFailed,
    NotLetIn(LoginFault),
    Closed,
}

impl Over {
    pub(crate) fn error(self, target: Target, sent: bool) -> Error {
        match self {
            Self::Expired => Error::SessionExpired { target, sent },
            Self::AuthFailed => Error::AuthFailed { target, sent },
            Self::NotLetIn(fault) => Error::NotLetIn {
                target,
                sent,
                fault,
            },
            Self::Closed => Error::Closed { target, sent },
        }
    }
}

/// The queue of a session's pending requests. See the module documentation.
#[derive(Debug)]
pub(crate) struct RequestQueue {
    limits: Limits,
    state: Mutex<State>,
    /// Wakes the task when there is work.
    work: Notify,
    /// The number of callers that want the lease extended as far as possible.
    lease_keepers: AtomicUsize,
    pub(crate) locks: LocksInUse,
}

#[derive(Debug, Default)]
struct State {
    work: VecDeque<Work>,
    /// Totals for the calls that are queued or in flight.
    requests: usize,
    bytes: usize,
    /// Parked calls in FIFO order. The slot of a cancelled call is empty.
    parked: VecDeque<Arc<Parked>>,
    /// The number of slots in `parked` that are known to be empty.
    empty: usize,
    over: Option<Over>,
    /// Whether a close was requested. Queued calls still complete, but new ones are rejected.
    closing: bool,
}

/// A call that is not in the queue yet.
#[derive(Debug)]
pub(crate) struct Parked(Mutex<Option<Call>>);

impl RequestQueue {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            state: Mutex::default(),
            work: Notify::new(),
            lease_keepers: AtomicUsize::new(0),
            locks: LocksInUse::default(),
        }
    }

    /// See [`crate::Client::keep_lease`]. Wakes the task, because its next heartbeat is now due
    /// earlier.
    pub(crate) fn keep_lease(&self) {
        self.lease_keepers.fetch_add(1, Ordering::Relaxed);
        self.work.notify_one();
    }

    /// Undoes one [`RequestQueue::keep_lease`].
    pub(crate) fn let_lease_go(&self) {
        self.lease_keepers.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn is_lease_kept(&self) -> bool {
        self.lease_keepers.load(Ordering::Relaxed) > 0
    }

    /// Enqueues a call. Returns `Some` if it was parked, in which case the handle must be passed to
    /// [`RequestQueue::forget`] if the caller is cancelled.
    pub(crate) fn join(&self, call: Call) -> Option<Arc<Parked>> {
        let mut state = self.state.lock();
        let closing = state.closing.then_some(Over::Closed);
        if let Some(over) = state.over.or(closing) {
            drop(state);
            let error = over.error(call.target.clone(), false);
            call.answer(Err(error));
            return None;
        }
        if !state.parked.is_empty() || !state.has_room(&self.limits, &call) {
            let parked = Arc::new(Parked(Mutex::new(Some(call))));
            state.parked.push_back(Arc::clone(&parked));
            return Some(parked);
        }
        state.admit(call);
        drop(state);
        self.work.notify_one();
        None
    }

    /// Enqueues work other than a call. It does not count against the limits, because there is at
    /// most one such item per handle that the application holds.
    pub(crate) fn add(&self, work: Work) {
        let mut state = self.state.lock();
        if let Some(over) = state.over {
            drop(state);
            if let Work::Authenticate { reply, .. } = work {
                let target = Target::write("authenticate", "");
                reply.send(Err(over.error(target, false))).ok();
            }
            return;
        }
        state.closing |= matches!(work, Work::Close(_));
        state.work.push_back(work);
        drop(state);
        self.work.notify_one();
    }

    /// Frees a parked call and gives up its position.
    pub(crate) fn forget(&self, parked: &Parked) {
        let call = parked.0.lock().take();
        if call.is_none() {
            return;
        }
        let mut state = self.state.lock();
        state.empty += 1;
        // Compact only when most slots are empty, which keeps the amortized cost constant.
        if state.empty > state.parked.len() / 2 {
            state.parked.retain(|parked| parked.0.lock().is_some());
            state.empty = 0;
        }
        // The removed call may have been blocking smaller ones behind it.
        self.admit_parked(state);
    }

    /// Resolves when there is work. Cancel safe.
    pub(crate) async fn wait(&self) {
        self.work.notified().await;
    }

    /// Moves all queued work to `into`.
    pub(crate) fn take(&self, into: &mut VecDeque<Work>) {
        let mut state = self.state.lock();
        if into.is_empty() {
            std::mem::swap(into, &mut state.work);
        } else {
            into.append(&mut state.work);
        }
    }

    /// Releases the capacity of completed calls.
    pub(crate) fn release(&self, released: Released) {
        if released.requests == 0 {
            return;
        }
        let mut state = self.state.lock();
        state.requests -= released.requests;
        state.bytes -= released.bytes;
        self.admit_parked(state);
    }

    /// Admits parked calls, in order, while there is capacity.
    fn admit_parked(&self, mut state: MutexGuard<'_, State>) {
        let mut admitted = false;
        while let Some(first) = state.parked.front() {
            let mut slot = first.0.lock();
            let Some(call) = slot.take() else {
                drop(slot);
                state.parked.pop_front();
                state.empty = state.empty.saturating_sub(1);
                continue;
            };
            if !state.has_room(&self.limits, &call) {
                *slot = Some(call);
                break;
            }
            drop(slot);
            state.parked.pop_front();
            state.admit(call);
            admitted = true;
        }
        drop(state);
        if admitted {
            self.work.notify_one();
        }
    }

    /// Counts a call that did not come through the queue.
    pub(crate) fn count(&self, call: &Call) {
        let mut state = self.state.lock();
        state.requests += 1;
        state.bytes += call.cost();
    }

    /// Moves the parked calls whose deadlines have passed to `late`.
    pub(crate) fn take_late(&self, now: Instant, late: &mut Vec<Call>) {
        let mut state = self.state.lock();
        state.parked.retain(|parked| {
            let mut slot = parked.0.lock();
            if slot.as_ref().is_some_and(|call| call.is_late(now)) {
                late.extend(slot.take());
            }
            slot.is_some()
        });
        state.empty = 0;
        self.admit_parked(state);
    }

    /// Restarts the wait limits of the parked calls after a connection loss.
    pub(crate) fn wait_from(&self, now: Instant) {
        let state = self.state.lock();
        for parked in &state.parked {
            if let Some(call) = parked.0.lock().as_mut() {
                call.wait_from(now);
            }
        }
    }

    /// Returns the earliest deadline of any parked call.
    pub(crate) fn next_late(&self) -> Option<Instant> {
        let state = self.state.lock();
        let parked = state.parked.iter();
        parked
            .filter_map(|parked| parked.0.lock().as_ref()?.send_by)
            .min()
    }

    /// Returns true if no capacity is in use and no call is parked.
    #[cfg(feature = "fuzzing")]
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.requests == 0 && state.bytes == 0 && state.parked.is_empty()
    }

    /// Closes the queue to new work, and returns its contents for the caller to fail.
    pub(crate) fn end(&self, over: Over) -> Vec<Work> {
        let mut state = self.state.lock();
        state.over.get_or_insert(over);
        self.drain(&mut state)
    }

    /// Empties the queue.
    pub(crate) fn clear(&self) -> Vec<Work> {
        self.drain(&mut self.state.lock())
    }

    fn drain(&self, state: &mut State) -> Vec<Work> {
        let mut rest: Vec<Work> = state.work.drain(..).collect();
        for work in &rest {
            if let Work::Call(call) = work {
                state.requests -= 1;
                state.bytes -= call.cost();
            }
        }
        let parked = state
            .parked
            .drain(..)
            .filter_map(|parked| parked.0.lock().take());
        rest.extend(parked.map(Work::Call));
        state.empty = 0;
        rest
    }
}

impl State {
    /// A call larger than the byte limit is admitted if no other call is outstanding.
    fn has_room(&self, limits: &Limits, call: &Call) -> bool {
        self.requests == 0
            || (self.requests < limits.requests && self.bytes + call.cost() <= limits.bytes)
    }

    fn admit(&mut self, call: Call) {
        self.requests += 1;
        self.bytes += call.cost();
        self.work.push_back(Work::Call(call));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(length: usize) -> (Call, oneshot::Receiver<Result<Answer, Error>>) {
        let (reply, answer) = oneshot::channel();
        let call = Call {
            target: Target::write("set", "/a"),
            op: OpCode::SetData,
            body: Bytes::from(vec![0; length]),
            wait_limit: None,
            send_by: None,
            was_sent: false,
            may_repeat: false,
            is_extension: false,
            interest: None,
            reply: Some(reply),
        };
        (call, answer)
    }

    fn lengths(queue: &RequestQueue) -> Vec<usize> {
        let mut work = VecDeque::new();
        queue.take(&mut work);
        work.iter()
            .map(|work| match work {
                Work::Call(call) => call.body.len(),
                other => panic!("not a call: {other:?}"),
            })
            .collect()
    }

    fn queue(requests: usize) -> RequestQueue {
        RequestQueue::new(Limits {
            requests,
            bytes: 1 << 20,
        })
    }

    #[test]
    fn parked_calls_are_admitted_in_order() {
        let queue = queue(2);
        let mut parked = Vec::new();
        let mut answers = Vec::new();
        for length in 1..=5 {
            let (call, answer) = call(length);
            parked.push(queue.join(call));
            answers.push(answer);
        }
        assert_eq!(lengths(&queue), [1, 2]);
        assert_eq!(parked.iter().flatten().count(), 3);
        queue.release(Released {
            requests: 1,
            bytes: CALL_OVERHEAD + 1,
        });
        assert_eq!(lengths(&queue), [3]);
        queue.release(Released {
            requests: 2,
            bytes: 2 * CALL_OVERHEAD + 5,
        });
        assert_eq!(lengths(&queue), [4, 5]);
    }

    #[test]
    fn small_call_does_not_overtake_a_parked_large_call() {
        let queue = RequestQueue::new(Limits {
            requests: 10,
            bytes: 2000,
        });
        let (first, _a) = call(1000);
        let (large, _b) = call(1500);
        let (small, _c) = call(1);
        assert!(queue.join(first).is_none());
        assert!(queue.join(large).is_some());
        assert!(queue.join(small).is_some());
        assert_eq!(lengths(&queue), [1000]);
        queue.release(Released {
            requests: 1,
            bytes: CALL_OVERHEAD + 1000,
        });
        assert_eq!(lengths(&queue), [1500]);
    }

    #[test]
    fn oversized_call_is_admitted_to_an_empty_queue() {
        let queue = RequestQueue::new(Limits {
            requests: 10,
            bytes: 100,
        });
        let (large, _answer) = call(5000);
        assert!(queue.join(large).is_none());
        assert_eq!(lengths(&queue), [5000]);
    }

    #[test]
    fn cancelled_parked_calls_are_freed() {
        let queue = queue(1);
        let (first, _answer) = call(1);
        assert!(queue.join(first).is_none());
        for _ in 0..1000 {
            let (next, _) = call(100);
            let parked = queue.join(next).expect("the queue is full");
            queue.forget(&parked);
            queue.forget(&parked);
        }
        assert!(queue.state.lock().parked.len() < 3);
        let (last, _answer) = call(7);
        queue.join(last);
        lengths(&queue);
        queue.release(Released {
            requests: 1,
            bytes: CALL_OVERHEAD + 1,
        });
        assert_eq!(lengths(&queue), [7]);
    }

    #[test]
    fn late_parked_calls_are_removed_and_unblock_others() {
        let queue = RequestQueue::new(Limits {
            requests: 10,
            bytes: 2000,
        });
        let now = Instant::now();
        let (first, _a) = call(1000);
        queue.join(Call {
            send_by: Some(now + Duration::from_secs(9)),
            ..first
        });
        for _ in 0..100 {
            // Without a deadline, this call is late immediately.
            let (large, _b) = call(1500);
            assert!(queue.join(large).is_some());
            let (small, _c) = call(1);
            queue.join(Call {
                send_by: Some(now + Duration::from_secs(9)),
                ..small
            });
            let mut late = Vec::new();
            queue.take_late(now, &mut late);
            assert_eq!(late.len(), 1);
            assert!(queue.state.lock().parked.is_empty());
            assert_eq!(lengths(&queue).last(), Some(&1), "there is room for it");
            queue.release(Released {
                requests: 1,
                bytes: CALL_OVERHEAD + 1,
            });
        }
    }

    #[test]
    fn ended_queue_returns_its_work_and_rejects_new_calls() {
        let queue = queue(1);
        let (first, _a) = call(1);
        let (second, _b) = call(2);
        queue.join(first);
        queue.join(second);
        assert_eq!(queue.end(Over::Expired).len(), 2);
        let (third, mut answer) = call(3);
        assert!(queue.join(third).is_none());
        let error = answer
            .try_recv()
            .expect("it is answered")
            .expect_err("it fails");
        assert!(matches!(error, Error::SessionExpired { sent: false, .. }));
    }
}
