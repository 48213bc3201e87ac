//! Forwards this server's writes to the leader, which may be this server itself.
//!
//! A new epoch begins whenever the leader changes or rejects a write, or the connection to it breaks: see
//! [`super::proposals`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::OptionalSend;
use quorate_state::Action;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::Author;
use super::election_pause::ElectionPause;
use super::handle::Raft;
use super::leadership::Leadership;
use super::proposals::{Next, Proposals};
use super::timings::RESPONSE_TIMEOUT;
use super::types::{Proposal, TypeConfig};
use super::undelivered::BrokenStreams;
use crate::peers::{ForwardStream, PeerError, Peers};
use crate::replica::Replica;

/// The pause before another stream to the same leader. A new leader rejects writes until its majority has answered, which takes
/// about a round trip.
const FORWARD_PAUSE_MIN: Duration = Duration::from_millis(5);
/// The pause doubles up to this while the same leader accepts nothing.
const FORWARD_PAUSE_MAX: Duration = Duration::from_millis(160);

/// Keeps a command out of the log if a member cannot apply its format version.
pub(crate) trait VersionGate: Send + Sync {
    /// Returns false for a command that needs no [`VersionGate::screen`].
    fn is_in_doubt(&self, command: &[u8]) -> bool;

    /// Returns the command, or a replacement with the same origin that all members can apply.
    fn screen(&self, command: Bytes) -> BoxFuture<'_, Bytes>;
}

/// Passes a command through the gate. Every path on which a leader appends a client's command calls this.
pub(crate) async fn screened(gate: &dyn VersionGate, command: Bytes) -> Bytes {
    match gate.is_in_doubt(&command) {
        true => gate.screen(command).await,
        false => command,
    }
}

/// Remembers whether the leader has rejected a write.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    any: AtomicBool,
    notify: Notify,
}

/// Notified when a write will never be in the log.
pub(crate) trait OnRejection: Send + Sync + 'static {
    fn on_rejection(&self);
}

impl OnRejection for Rejections {
    fn on_rejection(&self) {
        self.any.store(true, Relaxed);
        self.notify.notify_one();
    }
}

impl Rejections {
    /// Whether a write was rejected.
    pub(crate) fn any(&self) -> bool {
        self.any.load(Relaxed)
    }

    /// Resolves once a write was rejected. Cancel safe.
    pub(crate) async fn first(&self) {
        while !self.any() {
            self.notify.notified().await;
        }
    }

    /// Resolves once a write has been rejected since this last resolved. Cancel safe.
    pub(crate) async fn next(&self) {
        self.first().await;
        self.any.store(false, Relaxed);
    }
}

/// Reports rejected writes. Accepted writes need no report: their proposer sees them applied.
pub struct RejectionResponder<T> {
    on_rejection: Arc<dyn OnRejection>,
    is_rejection: fn(&T) -> bool,
}

impl<T: OptionalSend + 'static> openraft::raft::responder::Responder<TypeConfig, T>
    for RejectionResponder<T>
{
    fn on_complete(self, result: T) {
        if (self.is_rejection)(&result) {
            self.on_rejection.on_rejection();
        }
    }
}

/// Submits a command to the Raft library. Only the leader of `term` may append it.
///
/// # Errors
///
/// The Raft library has stopped.
pub(crate) async fn write(
    raft: &Raft,
    term: u64,
    command: Bytes,
    on_rejection: Option<Arc<dyn OnRejection>>,
) -> Result<(), super::Stopped> {
    let request = raft.write(Proposal(command)).with_leader(term);
    let request = match on_rejection {
        Some(on_rejection) => request.responder(RejectionResponder {
            on_rejection,
            is_rejection: Result::is_err,
        }),
        None => request,
    };
    request.await.map_err(|_| super::Stopped)
}

/// Waits for a new leader to hear from its majority. A rejected write would cost a new stream and a
/// marker.
pub(crate) async fn until_writable(raft: &Raft, election_pause: &ElectionPause) {
    // That majority may need the slowest voter, which first syncs the new leader's term.
    let delays = election_pause.slowest_election_time(&raft.view());
    raft.until_writable(FORWARD_PAUSE_MAX + delays).await;
}

/// The leader to which the forwarding stream has ended, until a new stream opens.
pub(crate) type LostLeader = Option<Leadership>;

/// The task that forwards writes.
pub(crate) struct Forwarder {
    pub(crate) raft: Raft,
    pub(crate) author: Author,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) peers: Peers,
    pub(crate) election_pause: Arc<ElectionPause>,
    pub(crate) broken_streams: Arc<BrokenStreams>,
    pub(crate) gate: Arc<dyn VersionGate>,
    /// Updated when the stream to the leader ends, and when a new one opens.
    pub(crate) lost: watch::Sender<LostLeader>,
}

/// The route to the leader.
enum Route {
    /// This server leads.
    Local {
        term: u64,
        rejections: Arc<Rejections>,
    },
    /// Another server leads.
    Remote(Box<ForwardStream>),
}

impl Route {
    async fn send(&mut self, raft: &Raft, batch: Vec<Bytes>) -> Result<(), SendEnd> {
        match self {
            Self::Local { term, rejections } => {
                for command in batch {
                    let on_rejection = Some(Arc::clone(rejections) as _);
                    write(raft, *term, command, on_rejection)
                        .await
                        .map_err(|_| SendEnd::Stopping)?;
                }
                Ok(())
            }
            Self::Remote(stream) => stream.send(&batch).await.map_err(|_| SendEnd::RouteEnded),
        }
    }

    /// Resolves when a write was rejected or the stream has ended. Cancel safe.
    async fn broken(&mut self) -> SendEnd {
        match self {
            Self::Local { rejections, .. } => {
                rejections.first().await;
                SendEnd::Outdated
            }
            Self::Remote(stream) => {
                let error = stream.ended().await;
                tracing::debug!(%error, "the leader ended the stream");
                match error {
                    PeerError::Failed { .. } => SendEnd::Outdated,
                    _ => SendEnd::RouteEnded,
                }
            }
        }
    }
}

/// Why sending has ended.
enum SendEnd {
    /// The route is broken: find another.
    RouteEnded,
    /// A write was rejected or the leadership has changed. The connection may still work.
    Outdated,
    /// The server is stopping.
    Stopping,
}

impl Forwarder {
    pub(crate) async fn run(self) {
        let mut pause = FORWARD_PAUSE_MIN;
        let mut before = Leadership::Unknown;
        // The newest term for which a write was sent.
        let mut sent_term = 0;
        loop {
            let now = self.raft.leadership();
            if now != before {
                (pause, before) = (FORWARD_PAUSE_MIN, now);
            }
            if let Some(route) = self.open_route(now).await {
                self.lost.send_if_modified(|lost| lost.take().is_some());
                let begun = Instant::now();
                // A send that waits for the old leader must not delay the stream to the next one.
                let end = tokio::select! {
                    biased;
                    end = self.send_epoch(now, route, &mut sent_term) => end,
                    after = self.raft.leadership_after(now) => {
                        after.map_or(SendEnd::Stopping, |_| SendEnd::Outdated)
                    }
                };
                match end {
                    SendEnd::Stopping => return,
                    SendEnd::RouteEnded => self.on_lost(now),
                    SendEnd::Outdated => {}
                }
                if let (Leadership::Other { .. }, Some(write)) = (now, self.proposals.front()) {
                    self.broken_streams.note(now, Some(write));
                }
                // The route worked for a while, so reset the backoff.
                if begun.elapsed() > FORWARD_PAUSE_MAX {
                    pause = FORWARD_PAUSE_MIN;
                }
            }
            let changed = self.raft.leadership_after(now);
            match now {
                // Nothing can be done without a leader.
                Leadership::Unknown => {
                    if changed.await.is_none() {
                        return;
                    }
                }
                // Back off before retrying the same leader: if it is partitioned, it rejects writes
                // for a long time.
                _ => {
                    if let Ok(None) = tokio::time::timeout(pause, changed).await {
                        return;
                    }
                    pause = (pause * 2).min(FORWARD_PAUSE_MAX);
                }
            }
        }
    }

    fn on_lost(&self, leader: Leadership) {
        if self.raft.leadership() == leader {
            self.lost
                .send_if_modified(|lost| lost.replace(leader) != Some(leader));
        }
    }

    async fn open_route(&self, now: Leadership) -> Option<Route> {
        match now {
            Leadership::Mine { term } => {
                until_writable(&self.raft, &self.election_pause).await;
                Some(Route::Local {
                    term,
                    rejections: Arc::default(),
                })
            }
            Leadership::Other { leader, term } => {
                let opened = tokio::select! {
                    biased;
                    opened = self.peers.shared_forward(leader, term, RESPONSE_TIMEOUT) => opened,
                    _ = self.raft.leadership_after(now) => return None,
                };
                match opened {
                    Ok(stream) => {
                        self.broken_streams.on_opened();
                        Some(Route::Remote(Box::new(stream)))
                    }
                    Err(error) => {
                        self.broken_streams.note(now, None);
                        self.on_lost(now);
                        tracing::debug!(%error, leader, term, "the leader is not accepting writes yet");
                        None
                    }
                }
            }
            Leadership::Unknown => None,
        }
    }

    /// Runs one forwarding epoch: sends on `route` until it ends.
    async fn send_epoch(&self, now: Leadership, mut route: Route, sent_term: &mut u64) -> SendEnd {
        let (Leadership::Mine { term } | Leadership::Other { term, .. }) = now else {
            return SendEnd::RouteEnded;
        };
        let (epoch, is_doubtful) = self.proposals.begin_epoch();
        // No write for an earlier term follows the first entry of this one, so that entry serves as the marker.
        let mut awaits_term = is_doubtful && *sent_term < term;
        if is_doubtful
            && !awaits_term
            && let Some(marker) = self.marker(epoch)
            && let Err(end) = route.send(&self.raft, vec![marker]).await
        {
            return end;
        }
        loop {
            match self.proposals.next() {
                Next::Send(mut batch) => {
                    // A follower screens too: a leader that was rolled back would refuse the same
                    // command forever.
                    for command in &mut batch {
                        *command = screened(&*self.gate, std::mem::take(command)).await;
                    }
                    if matches!(route, Route::Local { .. }) {
                        let bytes = batch.iter().map(|it| it.len() as u64).sum();
                        self.replica.affordable.appending.wait(bytes).await;
                    }
                    *sent_term = term.max(*sent_term);
                    if let Err(end) = route.send(&self.raft, batch).await {
                        return end;
                    }
                }
                Next::Renew => return SendEnd::Outdated,
                Next::Wait => tokio::select! {
                    () = self.proposals.work() => {}
                    () = self.raft.applied_term(term), if awaits_term => {
                        awaits_term = false;
                        self.proposals.on_marker(epoch);
                    }
                    end = route.broken() => return end,
                },
            }
        }
    }

    fn marker(&self, epoch: u64) -> Option<Bytes> {
        let run = self.author.run.run;
        self.author.own_command(Action::Marker { run, epoch })
    }
}
