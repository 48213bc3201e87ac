//! Counts the traffic with each peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use crate::system::times::SharedTimes;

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
    /// Of heartbeats, which only a leader sends.
    pub(crate) round_trips: SharedTimes,
}

impl Traffic {
    /// All invalid IDs share one entry, which bounds the table.
    pub(crate) fn with(&self, server: u64) -> Arc<PeerTraffic> {
        let id = u8::try_from(server).unwrap_or(u8::MAX);
        Arc::clone(self.0.lock().entry(id).or_default())
    }
}
