//! Pipelined replication to one follower: requests are sent before earlier ones are acknowledged.
//!
//! A follower therefore learns of a commit while its disk is still syncing, and a distant follower
//! receives more than one batch per round trip. To keep batches large when responses are fast, only
//! two requests are sent without delay; each further concurrent request waits for a short pause.
//!
//! The Raft library announces each commit in a separate request. If more entries are expected soon,
//! and no write from the follower's clients is waiting for the commit, it is piggybacked on those
//! entries instead.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, Stream, StreamExt};
use openraft::error::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::log_holds::LogHolds;
use super::log_search::LogSearch;
use super::network::rpc_error;
use super::quorum_loss::Silenced;
use super::translate;
use super::types::{LogId, TypeConfig};
use crate::peers::wire::{Appended, Kind};
use crate::peers::{PeerError, RpcLane, ServiceError};

/// The number of requests that may be in flight without a pause between them. With more, each would
/// carry a single write.
const AT_ONCE: usize = 2;
/// The limit on requests in flight.
const REQUESTS_MAX: usize = 64;
/// The limit on entry bytes in flight. The last request may exceed it.
const BYTES_MAX: usize = 16 << 20;
/// How long a follower may take to store entries that it has received. The wait must be bounded,
/// because the Raft library cannot purge entries that are in flight to a hung disk. After a
/// timeout, the follower acknowledges what it has stored without another sync.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum interval between concurrent requests with entries, beyond [`AT_ONCE`].
const APPEND_PAUSE: Duration = Duration::from_millis(2);
/// How long a commit notification waits for entries to piggyback on.
const COMMIT_WAIT: Duration = Duration::from_millis(1);
/// A follower that has forwarded a write within this time is notified of commits immediately.
const FORWARDING: Duration = Duration::from_millis(100);
/// The lowest bandwidth at which a request reaches a follower before its timeout without progress
/// reports.
const BYTES_PER_SECOND_MIN: usize = 32 << 10;
/// Commits wait for entries only after entries have closely followed this many commits in a row.
/// Under any workload, fewer than 1% of commits therefore wait in vain.
const STREAK: u32 = 128;
/// At this streak length, a single gap counts as a scheduling hiccup and only lowers the streak to
/// `STREAK`.
const STREAK_MAX: u32 = STREAK + 16;

/// When each follower last forwarded a write to this server. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Forwarders(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl Forwarders {
    pub(crate) fn on_write(&self, server: u64) {
        self.0.lock().insert(server, Instant::now());
    }

    fn has(&self, server: u64, now: Instant) -> bool {
        let last = self.0.lock().get(&server).copied();
        last.is_some_and(|last| now < last + FORWARDING)
    }
}

/// The newest term in which a leader has contacted this server. Clones share it.
///
/// The Raft library ends a replaced leader's replication only once the new term is on disk. Until then, a leader with a slow
/// disk would fill a thin link with entries that the follower must reject.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewestTerm(watch::Sender<u64>);

impl NewestTerm {
    pub(crate) fn on_leader(&self, term: u64) {
        self.0.send_if_modified(|newest| {
            let is_newer = term > *newest;
            *newest = term.max(*newest);
            is_newer
        });
    }

    /// Resolves when the leader of a term after `term` has contacted this server. Cancel safe.
    pub(super) async fn exceeds(&self, term: u64) {
        self.0.subscribe().wait_for(|it| *it > term).await.ok();
    }
}

fn replaced(server: u64) -> PeerError {
    let reason = "this server is no longer the leader".to_owned();
    PeerError::Failed { server, reason }
}

/// Whether entries have been following commits closely.
#[derive(Debug, Default)]
struct Pace {
    streak: u32,
    /// When the first commit since the last entries occurred.
    commit_at: Option<Instant>,
}

impl Pace {
    fn on_entries(&mut self, now: Instant) {
        if let Some(commit_at) = self.commit_at.take() {
            self.streak = match self.streak {
                streak if now < commit_at + COMMIT_WAIT => STREAK_MAX.min(streak + 1),
                STREAK_MAX => STREAK,
                _ => 0,
            };
        }
    }

    /// Records a commit, and returns the deadline until which it should wait for entries, if any.
    fn on_commit(&mut self, now: Instant) -> Option<Instant> {
        let until = *self.commit_at.get_or_insert(now) + COMMIT_WAIT;
        (self.streak >= STREAK && now < until).then_some(until)
    }
}

/// The result of one request, as reported to the Raft library.
pub(super) type Answer = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Sends the requests, and returns their responses in order. The stream ends when the requests do,
/// or after an error or a response that does not accept all entries.
pub(super) fn answers<'s, S>(
    lane: &'s mut RpcLane,
    search: &'s LogSearch,
    holds: &'s LogHolds,
    silenced: Silenced,
    forwarders: Forwarders,
    newest_term: &NewestTerm,
    requests: S,
) -> BoxStream<'s, Answer>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let server = lane.server();
    let replication = Replication {
        lane,
        search,
        holds,
        newest_term: newest_term.0.subscribe(),
        silenced,
        requests: Requests {
            stream: requests.fuse(),
            forwarders,
            server,
            pace: Pace::default(),
            commit: None,
        },
        unanswered: VecDeque::new(),
        unanswered_bytes: 0,
        next_at: Instant::now(),
    };
    let answers = stream::unfold(Some(replication), |replication| async {
        let mut replication = replication?;
        let (answer, goes_on) = match replication.next_answer().await {
            Ok(Some((result, goes_on))) => (Ok(result), goes_on),
            Ok(None) => return None,
            Err(error) => (Err(rpc_error(&error)), false),
        };
        Some((answer, goes_on.then_some(replication)))
    });
    answers.boxed()
}

struct Replication<'s, S> {
    lane: &'s mut RpcLane,
    search: &'s LogSearch,
    holds: &'s LogHolds,
    newest_term: watch::Receiver<u64>,
    silenced: Silenced,
    requests: Requests<S>,
    unanswered: VecDeque<Sent>,
    unanswered_bytes: usize,
    /// The earliest time to send another request while `AT_ONCE` or more are in flight.
    next_at: Instant,
}

/// The Raft library's requests, without the commit notifications that were piggybacked on entries.
struct Requests<S> {
    stream: stream::Fuse<S>,
    forwarders: Forwarders,
    server: u64,
    pace: Pace,
    /// A held-back request without entries, and the deadline for entries to replace it.
    commit: Option<(AppendEntriesRequest<TypeConfig>, Instant)>,
}

impl<S> Requests<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    fn is_done(&self) -> bool {
        self.stream.is_done()
    }

    /// Returns the next request to send. A skipped request needs no response, because the next one
    /// supersedes it. Cancel safe.
    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        loop {
            let next = match &self.commit {
                Some((_, until)) => timeout_at(*until, self.stream.next()).await.ok().flatten(),
                None => self.stream.next().await,
            };
            let waiting = self.commit.take();
            let Some(request) = next else {
                return waiting.map(|(request, _)| request);
            };
            let now = Instant::now();
            if !request.entries.is_empty() {
                self.pace.on_entries(now);
                return Some(request);
            }
            match self.pace.on_commit(now) {
                Some(until) if !self.forwarders.has(self.server, now) => {
                    self.commit = Some((request, until));
                }
                _ => return Some(request),
            }
        }
    }
}

/// A request that awaits its response.
struct Sent {
    call: u64,
    /// The leader's term.
    term: u64,
    at: Instant,
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
}

impl<S> Replication<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    /// Returns the next result, and whether more may follow it. `None` once all requests are answered.
    async fn next_answer(&mut self) -> Result<Option<(AppendResult<TypeConfig>, bool)>, PeerError> {
        let server = self.lane.server();
        if self.unanswered.is_empty() {
            let Some(request) = self.requests.next().await else {
                return Ok(None);
            };
            self.search.on_attempt(server, &request);
            // A distant voter reports the end of its log while the connection is opened.
            self.silenced.check(server)?;
            if *self.newest_term.borrow() > request.vote.leader_id.term {
                return Err(replaced(server));
            }
            self.lane.open().await?;
            let previous = request.prev_log_id;
            match self.search.complete(server, request).await {
                Ok(request) => self.send(request, previous).await?,
                Err(conflict) => {
                    self.search.on_response(server);
                    return Ok(Some((Err(conflict), false)));
                }
            }
        }
        let Some((sent, appended)) = self.next_response().await? else {
            return Ok(None);
        };
        if sent.last != sent.previous {
            self.search.on_response(server);
        }
        match translate::append_result(appended, sent.previous, sent.last) {
            Ok(result) => Ok(Some((result, appended == Appended::All))),
            Err(ServiceError(reason)) => Err(PeerError::Failed { server, reason }),
        }
    }

    /// Waits for the response to the oldest request in flight, and sends further requests meanwhile.
    async fn next_response(&mut self) -> Result<Option<(Sent, Appended)>, PeerError> {
        loop {
            let Some(oldest) = self.unanswered.front() else {
                return Ok(None);
            };
            let has_room = !self.requests.is_done()
                && self.unanswered.len() < REQUESTS_MAX
                && self.unanswered_bytes < BYTES_MAX;
            let is_early = self.unanswered.len() >= AT_ONCE && Instant::now() < self.next_at;
            let transfer = Duration::from_secs((oldest.bytes / BYTES_PER_SECOND_MIN) as u64);
            let is_newer = |newest: &u64| *newest > oldest.term;
            let is_replaced = self.newest_term.wait_for(is_newer).map(|it| it.is_ok());
            tokio::select! {
                biased;
                true = is_replaced => {
                    self.lane.release();
                    return Err(replaced(self.lane.server()));
                }
                answered = self.lane.response(Kind::Appended, STORE_TIMEOUT + transfer) => {
                    let (call, appended) = answered?;
                    // Skip responses to earlier calls, which were abandoned when the Raft library
                    // started a new stream.
                    if call >= oldest.call && let Some(sent) = self.unanswered.pop_front() {
                        self.unanswered_bytes -= sent.bytes;
                        if sent.last != sent.previous {
                            let took_us = u64::try_from(sent.at.elapsed().as_micros());
                            self.lane.traffic().append_us.store(took_us.unwrap_or(u64::MAX), Relaxed);
                        }
                        return Ok(Some((sent, appended)));
                    }
                }
                request = self.requests.next(), if has_room && !is_early => {
                    if let Some(request) = request {
                        let previous = request.prev_log_id;
                        self.send(request, previous).await?;
                    }
                }
                () = sleep_until(self.next_at), if has_room && is_early => {}
            }
        }
    }

    /// Queues a request. `previous` is the `prev_log_id` of the library's original request.
    async fn send(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        previous: Option<LogId>,
    ) -> Result<(), PeerError> {
        self.silenced.check(self.lane.server())?;
        let position = previous.map_or(0, |it| it.index);
        self.holds.check(self.lane.server(), position)?;
        let last = request.entries.last().map(|entry| entry.log_id);
        let append = translate::append(request).map_err(|error| PeerError::Failed {
            server: self.lane.server(),
            reason: error.to_string(),
        })?;
        let bytes = append.entries.iter().map(|entry| entry.payload.len()).sum();
        let call = self.lane.send(Kind::Append, &append).await?;
        let at = Instant::now();
        self.next_at = at + APPEND_PAUSE;
        self.unanswered_bytes += bytes;
        self.unanswered.push_back(Sent {
            call,
            term: append.leader.term,
            at,
            previous,
            last: last.or(previous),
            bytes,
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use tokio::sync::mpsc;
    use tokio::time::sleep;

    use super::*;
    use crate::raft::log_store::to_log_id;
    use crate::raft::types::{Entry, Vote};
    use crate::storage::log::EntryId;

    type Request = AppendEntriesRequest<TypeConfig>;
    const FOLLOWER: u64 = 2;

    struct Leader {
        asks: mpsc::UnboundedSender<Request>,
        requests: Requests<BoxStream<'static, Request>>,
    }

    impl Leader {
        /// Returns a leader whose last `commits` commits were each closely followed by entries.
        fn after(commits: u32) -> Self {
            let (asks, mut asked) = mpsc::unbounded_channel();
            let stream = stream::poll_fn(move |context| asked.poll_recv(context));
            let requests = Requests {
                stream: stream.boxed().fuse(),
                forwarders: Forwarders::default(),
                server: FOLLOWER,
                pace: Pace::default(),
                commit: None,
            };
            let mut leader = Self { asks, requests };
            for _ in 0..commits {
                leader.sends_at_once(0);
                assert!(leader.sends_at_once(1));
            }
            leader
        }

        /// Submits a request with `entries` entries, and returns true if it is sent next and
        /// without delay.
        fn sends_at_once(&mut self, entries: usize) -> bool {
            let log_id = to_log_id(EntryId { term: 1, index: 1 });
            let payload = EntryPayload::Blank;
            let request = Request {
                vote: Vote::new_committed(1, 1),
                prev_log_id: None,
                leader_commit: None,
                entries: vec![Entry { log_id, payload }; entries],
            };
            self.asks.send(request).unwrap();
            let sent = tokio::task::coop::unconstrained(self.requests.next()).now_or_never();
            sent.flatten()
                .is_some_and(|sent| sent.entries.len() == entries)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_piggybacked_on_entries_after_a_streak() {
        assert!(Leader::after(STREAK - 1).sends_at_once(0));
        let mut leader = Leader::after(STREAK);
        assert!(!leader.sends_at_once(0));
        assert!(leader.sends_at_once(1));
        sleep(COMMIT_WAIT * 2).await;
        assert!(
            leader.requests.next().now_or_never().is_none(),
            "it is not sent as well"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn commit_without_entries_is_sent_after_the_wait_and_resets_the_streak() {
        let mut leader = Leader::after(STREAK);
        let begun = Instant::now();
        assert!(!leader.sends_at_once(0));
        assert!(leader.requests.next().await.unwrap().entries.is_empty());
        assert_eq!(begun.elapsed(), COMMIT_WAIT);
        assert!(leader.sends_at_once(1) && leader.sends_at_once(0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_that_waits_is_sent_when_the_requests_end() {
        let mut leader = Leader::after(STREAK);
        assert!(!leader.sends_at_once(0));
        drop(leader.asks);
        assert!(leader.requests.next().now_or_never().flatten().is_some());
        assert!(leader.requests.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn follower_that_forwards_writes_is_notified_of_commits_immediately() {
        let mut leader = Leader::after(STREAK);
        leader.requests.forwarders.on_write(FOLLOWER + 1);
        assert!(!leader.sends_at_once(0) && leader.sends_at_once(1));
        leader.requests.forwarders.on_write(FOLLOWER);
        assert!(leader.sends_at_once(0));
    }
}
