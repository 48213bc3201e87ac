//! Whether a server makes progress, and how its peers compare.
//!
//! A follower regularly requests a read index and applies the log up to it (see `serving.rs`). That probe needs everything
//! that its clients need: the leader, the links in both directions, and the local log. `serving::stalls` decides what to do
//! when a probe does not finish.
//!
//! A probe's messages are small. So a forwarded write that breaks one connection after another, as on a link that drops large
//! packets, counts as an unfinished probe too. So does a stream of writes that cannot be opened.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::Consensus;
use super::messages::{Message, NoFields};
use crate::peers::PeerError;
use crate::raft::leadership::Leadership;
use crate::raft::timings::RESPONSE_TIMEOUT;
use crate::raft::undelivered::{BrokenStreams, Undelivered};

/// The round trips that a follower may need to follow a new leader. Both sides connect, perhaps with TLS, and the leader finds
/// the end of the follower's log, sends entries and commits them.
const FOLLOW_ROUND_TRIPS: u32 = 12;

#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) interval: Duration,
    probes: Mutex<Probes>,
    pub(super) broken_streams: Arc<BrokenStreams>,
    is_stalled: AtomicBool,
    /// The last contact with a quorum before the most recent partition.
    partitioned_after: Mutex<Option<Instant>>,
}

#[derive(Debug, Default)]
struct Probes {
    /// The unfinished probe, and the term of its latest request.
    current: Option<(Probe, Option<Term>)>,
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
pub(crate) struct Probe {
    begun: Instant,
}

impl Progress {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            probes: Mutex::default(),
            broken_streams: Arc::default(),
            is_stalled: AtomicBool::new(false),
            partitioned_after: Mutex::default(),
        }
    }

    /// A retry continues the same probe.
    pub(super) fn on_request(&self, term: Option<Term>) {
        let current = &mut self.probes.lock().current;
        let begun = current.map_or_else(Instant::now, |(probe, _)| probe.begun);
        *current = Some((Probe { begun }, term));
    }

    /// A confirmed leader calls this without having begun a probe.
    pub(super) fn on_finished(&self) {
        let mut probes = self.probes.lock();
        probes.finished += 1;
        probes.last_took = Duration::ZERO;
        if let Some((probe, term)) = probes.current.take() {
            (probes.last_term, probes.last_took) = (term, probe.begun.elapsed());
        }
    }

    /// Returns the number of probes that have finished.
    pub(crate) fn finished_probes(&self) -> u64 {
        self.probes.lock().finished
    }

    /// Returns true while this server makes no progress although a peer does.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.store(is_stalled, Relaxed);
    }

    /// Makes this server count as having no quorum until it has newer contact than `last_contact`.
    pub(crate) fn set_partitioned(&self, last_contact: Option<Instant>) {
        *self.partitioned_after.lock() = last_contact;
    }

    /// Returns true if a partition was detected after `last_contact`. Any newer contact with a quorum ends it.
    pub(super) fn is_partitioned(&self, last_contact: Option<Instant>) -> bool {
        last_contact <= *self.partitioned_after.lock()
    }
}

impl Consensus {
    pub(super) fn known_term(&self) -> Option<Term> {
        let (leader, number) = match self.raft.leadership() {
            Leadership::Mine { term } => (self.author.server, term),
            Leadership::Other { leader, term } => (leader, term),
            Leadership::Unknown => return None,
        };
        Some(Term { leader, number })
    }

    pub(crate) fn unfinished_probe(&self) -> Option<Probe> {
        let undelivered = self.progress.broken_streams.last();
        if let Some(Undelivered {
            write,
            leadership,
            since: Some(begun),
        }) = undelivered
            && self.raft.leadership() == leadership
            && (write.is_none() || write == self.proposals.front())
        {
            return Some(Probe { begun });
        }
        self.progress.probes.lock().current.map(|(probe, _)| probe)
    }

    /// Returns how long the last probe took, or the age of the unfinished one if that is longer.
    pub(crate) fn probe_time(&self) -> Duration {
        let age = self.unfinished_probe().map(|probe| probe.begun.elapsed());
        let last_took = self.progress.probes.lock().last_took;
        last_took.max(age.unwrap_or_default())
    }

    /// Returns how long a healthy follower may take to follow the leader of `term`: zero once it has finished a probe in it.
    pub(crate) fn time_to_follow(&self, term: Term) -> Duration {
        if self.progress.probes.lock().last_term == Some(term) {
            return Duration::ZERO;
        }
        FOLLOW_ROUND_TRIPS * self.peers.traffic_with(term.leader).round_trip()
    }

    /// Runs one probe for a peer. Returns the current term if it has finished in time.
    pub(crate) async fn probe(&self) -> Option<Term> {
        let probe = async {
            self.replica.reach(self.read_index().await?).await;
            self.known_term()
        };
        let limit = 2 * self.progress.interval + self.election_pause.election_time();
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
                Err(PeerError::Lost { .. }) if begun.elapsed() < self.progress.interval => {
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

    /// Returns the time of the last confirmed contact with a quorum.
    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.reads.count_applied();
        self.contact
            .followed_since(&self.raft.view(), Instant::now());
        self.contact.majority_at()
    }

    pub(crate) fn other_voters(&self) -> BTreeSet<u64> {
        let mut voters = self.raft.view().voters();
        voters.remove(&self.author.server);
        voters
    }

    /// Returns true if `servers` could elect a leader.
    pub(crate) fn is_quorum(&self, servers: &BTreeSet<u64>) -> bool {
        let is_majority =
            |voters: &BTreeSet<u64>| 2 * voters.intersection(servers).count() > voters.len();
        !servers.is_empty() && self.raft.view().voter_sets().iter().all(is_majority)
    }

    pub(crate) fn longest_round_trip_to_a_voter(&self) -> Duration {
        let voters = self.other_voters().into_iter();
        let round_trips = voters.map(|voter| self.peers.traffic_with(voter).round_trip());
        round_trips.max().unwrap_or_default()
    }

    /// Returns true if the host of `server` accepts or refuses a connection. The caller limits the time.
    pub(crate) async fn is_host_reachable(&self, server: u64) -> bool {
        self.peers.is_host_reachable(server).await
    }
}
