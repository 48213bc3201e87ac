//! Counts the traffic with each peer, and measures its delays.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::system::times::SharedTimes;

/// A longer sample of the round trip is a stalled process rather than a distance.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// An older sample is forgotten, because its peer may have left.
const ROUND_TRIP_LIFETIME: Duration = Duration::from_secs(60);

/// The last two samples of the round trip, and the time of the last one.
type Samples = ([Duration; 2], Instant);

/// The traffic with all peers.
#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<BTreeMap<u8, Arc<PeerTraffic>>>);

/// The traffic with one peer, on the connections that either side has opened.
#[derive(Debug, Default)]
pub(crate) struct PeerTraffic {
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
    /// Connections to the peer that could not be made.
    pub(crate) failures: AtomicU64,
    /// Consecutive attempts to connect that got no response in time.
    pub(crate) connect_timeouts: AtomicU64,
    /// Of heartbeats, which only a leader sends.
    pub(crate) round_trips: SharedTimes,
    /// The wrapper keeps the public frame types, which share this, `UnwindSafe`.
    recent_round_trips: AssertUnwindSafe<Mutex<Option<Samples>>>,
    /// How long the peer took to acknowledge the last entries from this leader.
    pub(crate) append_us: AtomicU64,
    /// Whether a connection broke with entries in flight, and the peer has acknowledged none since.
    pub(crate) loses_entries: AtomicBool,
}

impl PeerTraffic {
    pub(crate) fn on_round_trip(&self, took: Duration) {
        let (mut recent, took) = (self.recent_round_trips.lock(), took.min(ROUND_TRIP_MAX));
        let previous = recent.map_or(took, |([_, last], _)| last);
        *recent = Some(([previous, took], Instant::now()));
    }

    /// The shorter of the last two samples, so that one stall does not count. Zero without a recent sample.
    pub(crate) fn round_trip(&self) -> Duration {
        let recent = *self.recent_round_trips.lock();
        let recent = recent.filter(|(_, at)| at.elapsed() < ROUND_TRIP_LIFETIME);
        recent.map_or(Duration::ZERO, |([previous, last], _)| previous.min(last))
    }
}

impl Traffic {
    pub(crate) fn longest_round_trip(&self) -> Duration {
        let peers = self.0.lock();
        let round_trips = peers.values().map(|peer| peer.round_trip());
        round_trips.max().unwrap_or_default()
    }

    /// All invalid IDs share one entry, which bounds the table.
    pub(crate) fn with(&self, server: u64) -> Arc<PeerTraffic> {
        let id = u8::try_from(server).unwrap_or(u8::MAX);
        Arc::clone(self.0.lock().entry(id).or_default())
    }
}
