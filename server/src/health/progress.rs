//! Whether a server makes progress, and how its peers compare.
//!
//! A follower regularly requests a read index and applies the log up to it (see `readiness.rs`). That probe needs everything
//! that its clients need: the leader, the links in both directions, and the local log. `stalls.rs` decides what to do
//! when a probe does not finish.
//!
//! A probe's messages are small. So a forwarded write that breaks one connection after another, as on a link that drops large
//! packets, counts as an unfinished probe too. So does a stream of writes that cannot be opened.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::messages::{Message, NoFields};
use crate::peers::{PeerError, Peers};
use crate::raft::election_pause::ElectionPause;
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::raft::proposals::Proposals;
use crate::raft::read_index::ReadIndexes;
use crate::raft::timings::RESPONSE_TIMEOUT;
use crate::raft::undelivered::{BrokenStreams, Undelivered};

/// The round trips that a follower may need to follow a new leader. Both sides connect, perhaps with TLS, and the leader finds
/// the end of the follower's log, sends entries and commits them.
const FOLLOW_ROUND_TRIPS: u32 = 12;

/// This server's probes.
pub(crate) struct Progress {
    pub(crate) interval: Duration,
    pub(crate) broken_streams: Arc<BrokenStreams>,
    probes: Mutex<Probes>,
    raft: Raft,
    reads: ReadIndexes,
    peers: Peers,
    proposals: Arc<Proposals>,
    pub(super) election_pause: Arc<ElectionPause>,
}

#[derive(Debug, Default)]
struct Probes {
    unfinished: Option<UnfinishedProbe>,
    /// The term of the unfinished probe's latest request.
    term: Option<Term>,
    /// The term of the last probe that finished, and how long it took.
    last_term: Option<Term>,
    last_took: Duration,
    finished: u64,
}

/// A leader and its term. The field names are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Term {
    leader: u64,
    number: u64,
}

/// A peer that has proved that it can serve clients.
#[derive(Debug)]
pub(crate) struct ServingPeer {
    pub(crate) term: Term,
    /// How long the proof took.
    pub(crate) took: Duration,
}

/// A probe that has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnfinishedProbe {
    begun: Instant,
}

impl Progress {
    pub(crate) fn new(
        interval: Duration,
        reads: &ReadIndexes,
        peers: &Peers,
        proposals: &Arc<Proposals>,
        election_pause: &Arc<ElectionPause>,
    ) -> Self {
        Self {
            interval,
            broken_streams: Arc::default(),
            probes: Mutex::default(),
            raft: reads.leader.raft.clone(),
            reads: reads.clone(),
            peers: peers.clone(),
            proposals: Arc::clone(proposals),
            election_pause: Arc::clone(election_pause),
        }
    }

    /// A retry continues the same probe.
    pub(super) fn on_request(&self) {
        let term = self.known_term();
        let mut probes = self.probes.lock();
        probes.unfinished.get_or_insert_with(|| UnfinishedProbe {
            begun: Instant::now(),
        });
        probes.term = term;
    }

    /// A confirmed leader calls this without having begun a probe.
    pub(super) fn on_finished(&self) {
        let mut probes = self.probes.lock();
        probes.finished += 1;
        probes.last_took = Duration::ZERO;
        if let Some(probe) = probes.unfinished.take() {
            (probes.last_term, probes.last_took) = (probes.term, probe.begun.elapsed());
        }
    }

    /// Returns the number of probes that have finished.
    pub(crate) fn finished_probes(&self) -> u64 {
        self.probes.lock().finished
    }

    fn known_term(&self) -> Option<Term> {
        let (leader, number) = match self.raft.leadership() {
            Leadership::Mine { term } => (self.raft.view().server, term),
            Leadership::Other { leader, term } => (leader, term),
            Leadership::Unknown => return None,
        };
        Some(Term { leader, number })
    }

    /// Returns the oldest one, so that a second symptom of a stall does not restart its detection.
    pub(crate) fn unfinished_probe(&self) -> Option<UnfinishedProbe> {
        let undelivered = self
            .undelivered_since()
            .map(|begun| UnfinishedProbe { begun });
        let probes = [undelivered, self.probes.lock().unfinished];
        probes.into_iter().flatten().min_by_key(|it| it.begun)
    }

    fn undelivered_since(&self) -> Option<Instant> {
        let Undelivered {
            write,
            leadership,
            since,
        } = self.broken_streams.last()?;
        since.filter(|_| {
            self.raft.leadership() == leadership
                && (write.is_none() || write == self.proposals.front())
        })
    }

    /// Returns how long the last probe took, or the age of the unfinished one if that is longer.
    pub(crate) fn probe_time(&self) -> Duration {
        let age = self.unfinished_probe().map(|probe| probe.begun.elapsed());
        let last_took = self.probes.lock().last_took;
        last_took.max(age.unwrap_or_default())
    }

    /// Returns how long a healthy follower may take to follow the leader of `term`: zero once it has finished a probe in it.
    pub(crate) fn time_to_follow(&self, term: Term) -> Duration {
        if self.probes.lock().last_term == Some(term) {
            return Duration::ZERO;
        }
        FOLLOW_ROUND_TRIPS * self.peers.traffic_with(term.leader).round_trip()
    }

    /// Runs one probe at the request of a peer. Returns the current term if it has finished in time.
    pub(crate) async fn probe(&self) -> Option<Term> {
        let probe = async {
            let (read, leader) = (self.reads.request(Vec::new()).await?, &self.reads.leader);
            leader.replica.reach(leader.zxids.zxid(read.index)).await;
            self.known_term()
        };
        let limit = 2 * self.interval + self.election_pause.election_time();
        timeout(limit, probe).await.ok()?
    }

    /// Returns the first peer that proves that it can serve clients.
    pub(crate) async fn first_serving_peer(&self) -> Option<ServingPeer> {
        let begun = Instant::now();
        let message = Message::CanServe(NoFields {});
        let send = |server| message.send(&self.peers, server, RESPONSE_TIMEOUT);
        let ask = |server| async move {
            match send(server).await {
                // A connection from before the peer lost power fails at its first use. Without a second request, that peer
                // would be asked again only after the request to an unreachable one has timed out.
                Err(PeerError::Lost { .. }) if begun.elapsed() < self.interval => {
                    send(server).await
                }
                response => response,
            }
        };
        let mut responses: FuturesUnordered<_> =
            self.raft.view().others().into_iter().map(ask).collect();
        while let Some(response) = responses.next().await {
            if let Ok(Some(term)) = response {
                let took = begun.elapsed();
                return Some(ServingPeer { term, took });
            }
        }
        None
    }
}
