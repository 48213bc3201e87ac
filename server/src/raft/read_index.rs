//! Read indexes, which determine the entries that a read must see without writing to the log.
//!
//! A server requests the leader's commit index, and the leader confirms its leadership with a
//! majority, of which the request itself may be a part (see `endorsement`). The request
//! begins after the reads that it serves have arrived, and lists the sessions
//! that were active on this server. Once the index is confirmed,
//!
//! - a ping may be acknowledged, because the leader has recorded it (unless it arrived too late:
//!   see `leader`);
//! - a sync or a linearizable read may be answered as soon as this server has applied the index.
//!
//! Clients that arrive while a request is in flight share the next one, so thousands of clients
//! cost no more than one. If the leader is distant, the next request begins before the previous one
//! ends. With no clients waiting, a follower sends only occasional requests to check that its
//! leader still has a majority. Without a majority, clients get no response: they time out and move
//! to another server.
//!
//! The ZooKeeper port queues a [`ReadIndexWaiter`] for each request, within each connection's limit. All other reads, such as
//! those of the etcd API, await a `SharedIndex` and add nothing else to the queue.

mod endorsement;
mod leader;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesOrdered;
use openraft::raft::linearizable_read::LinearizerOption;
use parking_lot::Mutex;
use quorate_protocol::{SessionId, Zxid};
use tokio::sync::{Notify, SetOnce, mpsc};
use tokio::time::{Instant, MissedTickBehavior, sleep, sleep_until};

pub(crate) use self::leader::{ReadIndex, ReadIndexLeader};

use super::confirmations::{OVERLAPPING_MAX, overlap_interval};
use super::handle::Raft;
use super::leadership::Leadership;
use super::quorum_contact::QuorumContact;
use super::timings::{READ_INDEX_PATIENCE, READ_INDEX_PAUSE, RESPONSE_TIMEOUT};
use super::zxids::Zxids;
use crate::peers::wire::Endorsement;
use crate::peers::{PeerRequest, PeerResponse, Peers};
use crate::replica::Replica;
use crate::replica::outbox::ReplyHandle;
use crate::storage::log::Log;

/// Maximum number of confirmed read indexes that wait for their entries to be applied.
const UNAPPLIED_MAX: usize = 1024;

/// A client request that waits for a read index.
#[derive(Debug)]
pub(crate) struct ReadIndexWaiter {
    pub reply: ReplyHandle,
    pub session: SessionId,
    /// True if the response depends on the state, so that the log must first be applied up to the
    /// read index.
    pub sees_state: bool,
}

/// The read index of one round. Its readers are woken together, so a connection can send their responses in one write.
type SharedIndex = Arc<SetOnce<u64>>;

/// Clients' requests that share the next read index.
#[derive(Debug, Default)]
pub(crate) struct ReadIndexQueue {
    waiting: Mutex<Vec<ReadIndexWaiter>>,
    /// More than one only after rounds have failed.
    shared: Mutex<Vec<SharedIndex>>,
    asked: Notify,
}

impl ReadIndexQueue {
    pub(crate) fn push(&self, waiter: ReadIndexWaiter) {
        let mut waiting = self.waiting.lock();
        waiting.push(waiter);
        let is_first = waiting.len() == 1;
        drop(waiting);
        if is_first {
            self.asked.notify_one();
        }
    }

    /// Returns the future result of a request that begins after this call. Failed requests are retried while it is held.
    pub(crate) fn next_index(&self) -> SharedIndex {
        let mut shared = self.shared.lock();
        if let Some(queued) = shared.last() {
            return Arc::clone(queued);
        }
        let index = SharedIndex::default();
        shared.push(Arc::clone(&index));
        drop(shared);
        self.asked.notify_one();
        index
    }

    /// Must be called before the request begins, so that later reads get a later request.
    fn take_shared(&self) -> Vec<SharedIndex> {
        std::mem::take(&mut *self.shared.lock())
    }

    /// Requeues the indexes that still have a reader. Returns true if any index is queued.
    fn requeue_shared(&self, failed: Vec<SharedIndex>) -> bool {
        let mut shared = self.shared.lock();
        shared.extend(failed);
        shared.retain(|index| Arc::strong_count(index) > 1);
        !shared.is_empty()
    }
}

/// Obtains read indexes, on a leader or a follower. Clones share their state.
#[derive(Clone)]
pub(crate) struct ReadIndexes {
    pub(crate) leader: ReadIndexLeader,
    pub(crate) queue: Arc<ReadIndexQueue>,
    peers: Peers,
    log: Arc<Log>,
    /// How often to report active sessions to the leader when no client waits.
    flush: Duration,
    /// How long the last successful request took.
    request_time: Arc<Mutex<Duration>>,
    /// The start of the first request in the current series of failures.
    failing_since: Arc<Mutex<Option<Instant>>>,
}

/// The clients whose read index is being requested.
struct Round {
    waiters: Vec<ReadIndexWaiter>,
    shared: Vec<SharedIndex>,
    /// The leadership when the request began.
    leadership: Leadership,
    begun_ms: u64,
    /// Whether the request reports all sessions that were active since the last such request.
    flushes: bool,
}

impl ReadIndexes {
    pub(crate) fn new(
        leader: ReadIndexLeader,
        peers: Peers,
        log: Arc<Log>,
        flush: Duration,
    ) -> Self {
        Self {
            leader,
            queue: Arc::default(),
            peers,
            log,
            flush,
            request_time: Arc::default(),
            failing_since: Arc::default(),
        }
    }

    /// Requests read indexes for the clients that wait. Runs until it is dropped.
    pub(crate) async fn run(self) {
        let (confirmed, unapplied) = mpsc::channel(UNAPPLIED_MAX);
        let ReadIndexLeader { replica, zxids, .. } = &self.leader;
        let (replica, zxids) = (Arc::clone(replica), Arc::clone(zxids));
        let answer = answer_when_applied(replica, zxids, unapplied);
        tokio::select! {
            () = self.run_rounds(confirmed) => {}
            () = answer => {}
        }
    }

    async fn run_rounds(&self, confirmed: mpsc::Sender<(u64, Vec<ReadIndexWaiter>)>) {
        let ReadIndexLeader {
            sessions, clock, ..
        } = &self.leader;
        let mut flushed_ms = clock.monotonic_ms();
        let mut flush = tokio::time::interval(self.flush);
        // After a slow request, a single flush replaces the missed ones.
        flush.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Both are in the order in which the requests began.
        let (mut rounds, mut requests) = (VecDeque::<Round>::new(), FuturesOrdered::new());
        let mut overlap_at = Instant::now();
        // Waiters whose session may be expiring. They retry after a pause, which delays no other
        // read.
        let (mut late, mut late_retry_at) = (Vec::new(), Instant::now());
        loop {
            let next_round = async {
                if !rounds.is_empty() {
                    sleep_until(overlap_at).await;
                }
                tokio::select! {
                    biased;
                    () = self.queue.asked.notified() => {}
                    _ = flush.tick(), if rounds.is_empty() => {}
                }
            };
            let response: Option<Option<ReadIndex>> = tokio::select! {
                biased;
                response = requests.next(), if !rounds.is_empty() => response,
                () = async { sleep_until(late_retry_at).await }, if !late.is_empty() => {
                    self.requeue(std::mem::take(&mut late), Vec::new());
                    continue;
                }
                () = next_round, if rounds.len() < OVERLAPPING_MAX => None,
            };
            let Some((response, round)) = response.and_then(|it| Some((it, rounds.pop_front()?)))
            else {
                let waiters = std::mem::take(&mut *self.queue.waiting.lock());
                let shared = self.queue.take_shared();
                let begun_ms = clock.monotonic_ms();
                let mut touched: Vec<SessionId> = waiters.iter().map(|w| w.session).collect();
                let flushes = begun_ms.saturating_sub(flushed_ms) >= millis(self.flush)
                    && !rounds.iter().any(|round| round.flushes);
                if flushes {
                    touched.extend(sessions.touched_since(flushed_ms));
                }
                let has_readers = !waiters.is_empty() || !shared.is_empty();
                if has_readers || !touched.is_empty() && !self.leader.raft.leads() {
                    rounds.push_back(Round {
                        waiters,
                        shared,
                        leadership: self.leader.raft.leadership(),
                        begun_ms,
                        flushes,
                    });
                    requests.push_back(self.request_with(touched, self.endorsement()));
                    overlap_at = Instant::now() + self.overlap_interval();
                }
                continue;
            };
            let Some(ReadIndex { index, expiring }) = response else {
                // The later requests went to the same leader.
                requests = FuturesOrdered::new();
                let asked = round.leadership;
                rounds.push_front(round);
                let (mut waiters, mut shared) = (Vec::new(), Vec::new());
                for round in rounds.drain(..) {
                    waiters.extend(round.waiters);
                    shared.extend(round.shared);
                }
                if self.requeue(waiters, shared) {
                    self.pause_after_failure(asked).await;
                }
                continue;
            };
            for shared in round.shared {
                shared.set(index).ok();
            }
            // Advance only on success, so that the next request reports the sessions of a failed
            // one.
            if round.flushes {
                flushed_ms = round.begun_ms;
            }
            let mut waiters = round.waiters;
            let reported = waiters.iter().map(|waiter| waiter.session);
            sessions.on_reported(reported.filter(|it| !expiring.contains(it)), round.begun_ms);
            let came_late = |waiter: &mut ReadIndexWaiter| expiring.contains(&waiter.session);
            if late.is_empty() {
                late_retry_at = Instant::now() + READ_INDEX_PAUSE;
            }
            late.extend(waiters.extract_if(.., came_late));
            if !waiters.is_empty() && confirmed.send((index, waiters)).await.is_err() {
                return;
            }
        }
    }

    fn overlap_interval(&self) -> Duration {
        overlap_interval(*self.request_time.lock())
    }

    /// Requests one read index from the current leader. `touched` lists the sessions that were
    /// active on this server.
    ///
    /// The read index counts as quorum contact. On the leader, it counts through the heartbeats that confirm it.
    pub(crate) async fn request(&self, touched: Vec<SessionId>) -> Option<ReadIndex> {
        self.request_with(touched, None).await
    }

    /// Must be called after the reads that the request serves have been taken from the queue.
    pub(crate) fn endorsement(&self) -> Option<Endorsement> {
        let view = self.leader.raft.view();
        let Leadership::Other { leader, .. } = view.leadership else {
            return None;
        };
        if !endorsement::is_quorum_with(&view, leader) {
            return None;
        }
        Some(Endorsement {
            // The library's view may not show a vote that it has already granted.
            term: self.log.state().vote?.term,
            incarnation: self.leader.electorate.intact_incarnation()?,
        })
    }

    async fn request_with(
        &self,
        touched: Vec<SessionId>,
        endorsement: Option<Endorsement>,
    ) -> Option<ReadIndex> {
        let begun = Instant::now();
        let Some(index) = self.request_from_leader(touched, endorsement).await else {
            self.failing_since.lock().get_or_insert(begun);
            return None;
        };
        *self.request_time.lock() = begun.elapsed();
        *self.failing_since.lock() = None;
        Some(index)
    }

    /// Returns how long requests have been failing. During that time, the leader has not learned
    /// which sessions are active on this server.
    pub(crate) fn failing_for(&self) -> Duration {
        let since = *self.failing_since.lock();
        since.map(|since| since.elapsed()).unwrap_or_default()
    }

    async fn request_from_leader(
        &self,
        touched: Vec<SessionId>,
        endorsement: Option<Endorsement>,
    ) -> Option<ReadIndex> {
        let raft = &self.leader.raft;
        match raft.leadership() {
            Leadership::Mine { .. } => self.leader.confirm(&touched).await,
            now @ Leadership::Other { leader, .. } => {
                let touched = touched.into_iter().map(SessionId::get).collect();
                let request = match endorsement {
                    Some(endorsement) => PeerRequest::EndorsedReadIndex {
                        touched,
                        endorsement,
                    },
                    None => PeerRequest::ReadIndex { touched },
                };
                let asked_at = Instant::now();
                let answered = tokio::select! {
                    biased;
                    answered = self.peers.ask(leader, request, RESPONSE_TIMEOUT) => answered,
                    // Stop waiting for an unresponsive leader as soon as the leadership changes.
                    Some(_) = raft.leadership_after(now) => return None,
                };
                match answered {
                    Ok(PeerResponse::Confirmed { index, expiring }) => {
                        if endorsement.is_none() {
                            self.leader.contact.on_confirmed(index, asked_at);
                            self.count_applied();
                        }
                        Some(ReadIndex {
                            index,
                            expiring: expiring.into_iter().filter_map(SessionId::new).collect(),
                        })
                    }
                    Ok(_) => None,
                    Err(error) => {
                        tracing::debug!(%error, leader, "a read index was not confirmed");
                        None
                    }
                }
            }
            Leadership::Unknown => None,
        }
    }

    /// Counts the read indexes that have been applied by now as quorum contact.
    pub(crate) fn count_applied(&self) {
        let ReadIndexLeader { raft, contact, .. } = &self.leader;
        contact.count_applied(|| raft.applied_index());
    }

    /// Requeues reads for the next read index, unless their clients are gone. Returns true if any read is queued.
    fn requeue(&self, mut waiters: Vec<ReadIndexWaiter>, shared: Vec<SharedIndex>) -> bool {
        let has_shared = self.queue.requeue_shared(shared);
        waiters.retain(|waiter| {
            let number = waiter.reply.outbox.number();
            self.leader.replica.is_connected(number)
        });
        let mut waiting = self.queue.waiting.lock();
        waiters.append(&mut waiting);
        *waiting = waiters;
        let has_reads = has_shared || !waiting.is_empty();
        drop(waiting);
        if has_reads {
            self.queue.asked.notify_one();
        }
        has_reads
    }

    /// Waits briefly, unless the leadership differs from `asked`, under which the failed request began.
    async fn pause_after_failure(&self, asked: Leadership) {
        tokio::select! {
            biased;
            Some(_) = self.leader.raft.leadership_after(asked) => {}
            () = sleep(READ_INDEX_PAUSE) => {}
        }
    }
}

/// Responds to the waiters of confirmed read indexes. Waiters that need the state are completed in
/// order and do not delay the rest.
async fn answer_when_applied(
    replica: Arc<Replica>,
    zxids: Arc<Zxids>,
    mut confirmed: mpsc::Receiver<(u64, Vec<ReadIndexWaiter>)>,
) {
    let mut unapplied = VecDeque::<(Zxid, Vec<ReadIndexWaiter>)>::new();
    loop {
        let awaited = unapplied.front().map(|(zxid, _)| replica.reach(*zxid));
        let next = tokio::select! {
            biased;
            Some(()) = OptionFuture::from(awaited) => None,
            next = confirmed.recv(), if unapplied.len() < UNAPPLIED_MAX => Some(next),
        };
        let waiters = match next {
            None => unapplied.pop_front().map(|(_, it)| it).unwrap_or_default(),
            Some(None) => return,
            Some(Some((index, mut waiters))) => {
                let zxid = zxids.zxid(index);
                replica.pause().over().await;
                if replica.last_zxid() < zxid {
                    let waiting = Vec::from_iter(waiters.extract_if(.., |it| it.sees_state));
                    unapplied.extend((!waiting.is_empty()).then_some((zxid, waiting)));
                }
                waiters
            }
        };
        for waiter in waiters {
            replica.confirm(&waiter.reply);
        }
    }
}

/// Waits for `applied`, which resolves when a read index that this server issued as leader has been
/// applied.
///
/// Returns false if the leadership changes from `known` first. A new leader issues the index of its
/// first entry, which may never commit if that leader is replaced.
pub(crate) async fn is_applied(
    raft: &Raft,
    known: Leadership,
    applied: impl Future<Output = ()>,
) -> bool {
    tokio::select! {
        biased;
        () = applied => true,
        _ = raft.leadership_after(known) => false,
    }
}

/// Confirms this server's leadership with a majority. Returns the commit index, or the index of
/// this leader's first entry: see [`is_applied`].
pub(crate) async fn confirm_leadership(raft: &Raft, contact: &QuorumContact) -> Option<u64> {
    let view = raft.view();
    let Leadership::Mine { term } = view.leadership else {
        return None;
    };
    let is_confirmed = |round| contact.confirmations.confirmed(raft, term, round);
    lead_index(raft, contact, term, is_confirmed).await
}

/// Begins a round of heartbeats, and returns the read index if this server leads `term` and that round `is_confirmed`.
async fn lead_index<F: Future<Output = bool>>(
    raft: &Raft,
    contact: &QuorumContact,
    term: u64,
    is_confirmed: impl FnOnce(u64) -> F,
) -> Option<u64> {
    let (view, round) = (raft.view(), contact.confirmations.begin());
    let confirmed = async {
        if view.members().voter_ids().any(|id| id != view.server) {
            raft.trigger().heartbeat().await.ok()?;
        }
        // This only fetches the index. The library may rely on its lease for that, because
        // `is_confirmed` proves leadership.
        let within_lease = LinearizerOption::new(None, true);
        let linearizer = raft.get_read_linearizer(within_lease).await.ok()?;
        let read_at = linearizer.read_log_id();
        let is_led = read_at.committed_leader_id().term == term && is_confirmed(round).await;
        is_led.then(|| read_at.index())
    };
    let patience = READ_INDEX_PATIENCE + 2 * contact.longest_round_trip();
    tokio::time::timeout(patience, confirmed).await.ok()?
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_share_an_index_only_until_its_request_begins() {
        let queue = ReadIndexQueue::default();
        let (first, second) = (queue.next_index(), queue.next_index());
        let round = queue.take_shared();
        let later = queue.next_index();
        round[0].set(7).unwrap();
        assert_eq!(
            [first.get(), second.get(), later.get()],
            [Some(&7), Some(&7), None]
        );
    }

    #[test]
    fn a_failed_request_is_retried_only_while_it_has_a_reader() {
        let queue = ReadIndexQueue::default();
        let reader = queue.next_index();
        assert!(queue.requeue_shared(queue.take_shared()));
        let retry = queue.take_shared();
        assert!(Arc::ptr_eq(&retry[0], &reader));
        drop(reader);
        assert!(!queue.requeue_shared(retry));
    }
}
