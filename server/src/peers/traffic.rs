//! Counts the traffic with each peer, and estimates the round trip from which the timeouts for that peer are derived.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::wire::PeerIdentity;
use crate::system::times::SharedTimes;

/// A longer response time is a stalled process rather than a distance, unless connecting takes as long. The peer's kernel
/// accepts a connection without its process.
const STALL_MIN: Duration = Duration::from_secs(1);
/// An older sample is forgotten, because its peer may have left.
const ROUND_TRIP_LIFETIME: Duration = Duration::from_secs(60);

/// A peer counts as silent once a response is overdue by a round trip and this margin.
const RESPONSE_MARGIN: Duration = Duration::from_millis(20);

/// A running server requests a status from its peers more often than this.
const REQUEST_GAP_MAX: Duration = Duration::from_secs(3);

/// The last two independent samples of a delay.
#[derive(Debug, Default)]
struct Samples {
    previous: Option<Duration>,
    /// With the time at which it was taken.
    last: Option<(Duration, Instant)>,
}

impl Samples {
    /// One stall delays everything that is in flight, so an exchange that overlaps the last one can only lower its sample.
    fn add(&mut self, took: Duration, limit: Duration) {
        match &mut self.last {
            Some((last, at)) if at.elapsed() < took => *last = took.min(*last),
            last => {
                let previous = last.replace((took.min(limit), Instant::now()));
                self.previous = previous.map(|(took, _)| took);
            }
        }
    }

    /// The shorter of the two, so that one stall does not count.
    fn estimate(&self) -> Option<Duration> {
        let (last, _) = self
            .last
            .filter(|(_, at)| at.elapsed() < ROUND_TRIP_LIFETIME)?;
        Some(self.previous.map_or(last, |previous| previous.min(last)))
    }
}

#[derive(Debug, Default)]
struct Delays {
    round_trips: Samples,
    connects: Samples,
    /// When the first request since the last response was sent.
    unanswered_since: Option<Instant>,
}

/// The traffic with all peers.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    peers: Mutex<BTreeMap<u8, Arc<PeerTraffic>>>,
    /// For each set of voters: its other members, and how many of them a quorum with this server needs.
    quorums: Mutex<Vec<(BTreeSet<u64>, usize)>>,
    /// The bytes that have arrived of an incomplete request with entries.
    pub(crate) receiving_bytes: Arc<AtomicU64>,
}

/// The traffic with one peer, on the connections that either side has opened.
#[derive(Debug, Default)]
pub(crate) struct PeerTraffic {
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
    /// Connections to the peer that could not be made.
    pub(crate) failures: AtomicU64,
    /// Of heartbeats, which only a leader sends.
    pub(crate) round_trips: SharedTimes,
    /// The wrapper keeps the public frame types, which share this, `UnwindSafe`.
    delays: AssertUnwindSafe<Mutex<Delays>>,
    /// The addresses with an attempt to connect that has timed out, and continues only to measure the distance.
    pub(super) measuring: AssertUnwindSafe<Mutex<BTreeSet<SocketAddr>>>,
    /// The time of the peer's recent syncs, as it last reported them.
    pub(crate) sync_us: AtomicU64,
    /// How long the peer took to acknowledge the last entries from this leader.
    pub(crate) append_us: AtomicU64,
    /// Has a receiver while a snapshot is being sent to the peer.
    pub(crate) snapshot_transfers: AssertUnwindSafe<watch::Sender<()>>,
    /// The first and the last of the status requests that the peer has been sending without a gap.
    status_requests: AssertUnwindSafe<Mutex<Option<(Instant, Instant)>>>,
    /// The process that completed the last handshake.
    identity: AssertUnwindSafe<Mutex<Option<PeerIdentity>>>,
}

impl PeerTraffic {
    pub(crate) fn identity(&self) -> Option<PeerIdentity> {
        *self.identity.lock()
    }

    /// This server has dialled the peer, and `host` has responded.
    pub(super) fn set_identity(&self, host: PeerIdentity) {
        *self.identity.lock() = Some(host);
    }

    /// The peer has dialled this server. Only an outbound handshake shows that another data directory is at the peer's address.
    pub(super) fn on_admitted(&self, from: PeerIdentity) {
        let mut identity = self.identity.lock();
        if identity.is_none_or(|known| known.incarnation == from.incarnation) {
            *identity = Some(from);
        }
    }

    /// The peer has requested this server's status, so it is running and can connect to this server.
    pub(crate) fn on_status_request(&self) {
        let now = Instant::now();
        let first = self.status_requests().map_or(now, |(first, _)| first);
        *self.status_requests.lock() = Some((first, now));
    }

    /// Returns the first and the last of the peer's status requests, unless they have ceased.
    pub(crate) fn status_requests(&self) -> Option<(Instant, Instant)> {
        let requests = *self.status_requests.lock();
        requests.filter(|(_, last)| last.elapsed() < REQUEST_GAP_MAX)
    }

    pub(super) fn on_request(&self) {
        let since = &mut self.delays.lock().unanswered_since;
        since.get_or_insert_with(Instant::now);
    }

    pub(super) fn on_response(&self) {
        self.delays.lock().unanswered_since = None;
    }

    fn is_silent(&self) -> bool {
        let since = self.delays.lock().unanswered_since;
        since.is_some_and(|since| since.elapsed() > 2 * self.round_trip() + RESPONSE_MARGIN)
    }

    pub(crate) fn on_round_trip(&self, took: Duration) {
        let Delays {
            round_trips,
            connects,
            ..
        } = &mut *self.delays.lock();
        let connect_time = connects.previous.min(connects.last.map(|(last, _)| last));
        round_trips.add(took, STALL_MIN.max(2 * connect_time.unwrap_or_default()));
    }

    pub(super) fn on_connected(&self, took: Duration) {
        self.delays.lock().connects.add(took, Duration::MAX);
        self.on_round_trip(took);
    }

    /// Zero without a recent sample.
    pub(crate) fn round_trip(&self) -> Duration {
        self.delays
            .lock()
            .round_trips
            .estimate()
            .unwrap_or_default()
    }

    /// Zero if the peer has never reported it.
    pub(crate) fn sync_time(&self) -> Duration {
        Duration::from_micros(self.sync_us.load(Relaxed))
    }

    /// Extends a timeout by the round trips of a handshake.
    pub(crate) fn with_round_trips(&self, timeout: Duration) -> Duration {
        timeout + 3 * self.round_trip()
    }
}

impl Traffic {
    pub(crate) fn longest_round_trip(&self) -> Duration {
        let peers = self.peers.lock();
        let round_trips = peers.values().map(|peer| peer.round_trip());
        round_trips.max().unwrap_or_default()
    }

    pub(crate) fn set_voters(&self, own: u64, sets: &[BTreeSet<u64>]) {
        let quorum = |voters: &BTreeSet<u64>| {
            let mut others = voters.clone();
            let needed = voters.len() / 2 + usize::from(!others.remove(&own));
            (others, needed)
        };
        *self.quorums.lock() = sets.iter().map(quorum).collect();
    }

    /// The round trip to the fastest quorum of the voters that respond. If too few do, the nearest of the others complete it.
    pub(crate) fn quorum_round_trip(&self) -> Duration {
        let of = |(others, needed): &(BTreeSet<u64>, usize)| {
            let peers = others.iter().map(|server| self.with(*server));
            let mut peers: Vec<_> = peers.map(|it| (it.is_silent(), it.round_trip())).collect();
            peers.sort_unstable();
            peers.iter().take(*needed).map(|(_, took)| *took).max()
        };
        let quorums = self.quorums.lock();
        quorums.iter().filter_map(of).max().unwrap_or_default()
    }

    /// All invalid IDs share one entry, which bounds the table.
    pub(crate) fn with(&self, server: u64) -> Arc<PeerTraffic> {
        let id = u8::try_from(server).unwrap_or(u8::MAX);
        Arc::clone(self.peers.lock().entry(id).or_default())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const FAST: Duration = Duration::from_millis(1);
    const SLOW: Duration = Duration::from_secs(3);

    #[tokio::test(start_paused = true)]
    async fn a_distant_voter_counts_only_while_a_quorum_needs_it() {
        let (traffic, ms) = (Traffic::default(), Duration::from_millis);
        for (server, round_trip) in [(2, 1), (3, 600), (4, 900)] {
            traffic.with(server).on_round_trip(ms(round_trip));
        }
        traffic.set_voters(1, &[[1, 2, 3].into()]);
        assert_eq!(traffic.quorum_round_trip(), ms(1));
        traffic.with(2).on_request();
        traffic.with(3).on_request();
        tokio::time::advance(ms(600)).await;
        assert_eq!(traffic.quorum_round_trip(), ms(600));
        traffic.with(2).on_response();
        assert_eq!(traffic.quorum_round_trip(), ms(1));
        traffic.set_voters(1, &[[1, 2, 3].into(), [2, 4].into()]);
        assert_eq!(traffic.quorum_round_trip(), ms(900));
    }

    #[tokio::test(start_paused = true)]
    async fn one_stall_is_no_distance_however_many_requests_it_delays() {
        let traffic = PeerTraffic::default();
        traffic.on_round_trip(FAST);
        sleep(SLOW).await;
        for request in 0..5 {
            traffic.on_round_trip(SLOW - FAST * request);
        }
        assert_eq!(traffic.round_trip(), FAST);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_trip_of_seconds_counts_only_if_connecting_takes_as_long() {
        let traffic = PeerTraffic::default();
        for _ in 0..3 {
            sleep(SLOW).await;
            traffic.on_round_trip(SLOW);
        }
        assert_eq!(traffic.round_trip(), STALL_MIN);
        for _ in 0..3 {
            sleep(SLOW).await;
            traffic.on_connected(SLOW);
        }
        assert_eq!(traffic.round_trip(), SLOW);
    }
}
