//! Pipelined replication to one follower: requests are sent before earlier ones are acknowledged.
//!
//! A follower therefore learns of a commit while its disk is still syncing, and a distant follower
//! receives more than one batch per round trip. To keep batches large when responses are fast, only
//! two requests are sent without delay; each further concurrent request waits for a short pause.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, Stream, StreamExt};
use openraft::error::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::commits::{Forwarders, Requests};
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
/// The lowest bandwidth at which a request reaches a follower before its timeout without progress
/// reports.
const BYTES_PER_SECOND_MIN: usize = 32 << 10;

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
        requests: Requests::new(requests, forwarders, server),
        last_sent: None,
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
    /// The entry at which the last request of this stream ended.
    last_sent: Option<LogId>,
    unanswered: VecDeque<Sent>,
    unanswered_bytes: usize,
    /// The earliest time to send another request while `AT_ONCE` or more are in flight.
    next_at: Instant,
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
        while self.unanswered.is_empty() {
            if self.last_sent.is_some() {
                self.lane.flush().await;
            }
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
        let end = last.or(previous);
        // The response to a bare commit would only repeat that of the request before it.
        let is_commit = last.is_none() && end.is_some() && end == self.last_sent;
        self.last_sent = end;
        if is_commit && self.lane.try_queue_commit(&append) {
            return Ok(());
        }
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
            last: end,
            bytes,
        });
        Ok(())
    }
}
