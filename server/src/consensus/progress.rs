//! Whether a follower makes progress.
//!
//! A follower regularly requests a read index and applies the log up to it (see `serving.rs`). That probe needs everything
//! that its clients need: the leader, the links in both directions, and the local log. `serving::stalls` decides what to do
//! when a probe does not finish.
//!
//! A probe's messages are small. So a forwarded write that breaks one connection after another, as on a link that drops large
//! packets, counts as an unfinished probe too.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::Consensus;
use super::extra::NoFields;
use super::leadership::Leadership;
use super::timings::RESPONSE_TIMEOUT;

/// The name of the request, which is part of the peer protocol. The response is true if the peer admits clients and has
/// just finished a probe.
pub(crate) const CAN_SERVE: &str = "can-serve";

#[derive(Debug)]
pub(super) struct Progress {
    pub(super) interval: Duration,
    probe: Mutex<Option<Probe>>,
    undelivered: Mutex<Option<Undelivered>>,
    is_stalled: AtomicBool,
}

/// The oldest write in flight when the stream to a leader last broke.
#[derive(Clone, Copy, Debug)]
struct Undelivered {
    write: (u64, u64),
    leadership: Leadership,
    /// When the second stream broke with this write.
    since: Option<Instant>,
}

/// A probe that has not finished. It makes progress whenever this value changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) begun: Instant,
    /// The last applied entry, once the read index is confirmed.
    applied: Option<u64>,
}

impl Progress {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            probe: Mutex::default(),
            undelivered: Mutex::default(),
            is_stalled: AtomicBool::new(false),
        }
    }

    /// A retry continues the same probe.
    pub(super) fn on_request(&self) {
        self.probe.lock().get_or_insert_with(|| Probe {
            begun: Instant::now(),
            applied: None,
        });
    }

    pub(super) fn on_confirmed(&self) {
        if let Some(probe) = &mut *self.probe.lock() {
            probe.applied = Some(0);
        }
    }

    pub(super) fn on_stream_broken(&self, leadership: Leadership, write: (u64, u64)) {
        let mut undelivered = self.undelivered.lock();
        let same = undelivered.filter(|it| (it.leadership, it.write) == (leadership, write));
        let since = same.map(|it| it.since.unwrap_or_else(Instant::now));
        *undelivered = Some(Undelivered {
            write,
            leadership,
            since,
        });
    }

    pub(super) fn on_finished(&self) {
        *self.probe.lock() = None;
    }
}

impl Consensus {
    pub(crate) fn probe_interval(&self) -> Duration {
        self.progress.interval
    }

    pub(crate) fn unfinished_probe(&self) -> Option<Probe> {
        let undelivered = *self.progress.undelivered.lock();
        if let Some(Undelivered {
            write,
            leadership,
            since: Some(begun),
        }) = undelivered
            && (self.raft.leadership(), self.proposals.front()) == (leadership, Some(write))
        {
            return Some(Probe {
                begun,
                applied: None,
            });
        }
        let probe = (*self.progress.probe.lock())?;
        let applied = probe
            .applied
            .map(|_| self.raft.applied_index().unwrap_or(0));
        Some(Probe { applied, ..probe })
    }

    /// Returns true while this server makes no progress although a peer does.
    pub(crate) fn is_stalled(&self) -> bool {
        self.progress.is_stalled.load(Relaxed)
    }

    /// Returns the previous value.
    pub(crate) fn set_stalled(&self, is_stalled: bool) -> bool {
        self.progress.is_stalled.swap(is_stalled, Relaxed)
    }

    /// Runs one probe for a peer. Returns whether it has finished in time.
    pub(crate) async fn probe(&self) -> bool {
        let probe = async {
            self.replica.reach(self.read_index().await?).await;
            Some(())
        };
        let limit = 2 * self.progress.interval + self.election_pause.election_time();
        matches!(timeout(limit, probe).await, Ok(Some(())))
    }

    /// Returns the time that the first peer took to prove that it can serve clients.
    pub(crate) async fn first_serving_peer(&self) -> Option<Duration> {
        let begun = Instant::now();
        let ask = |server| {
            self.peers
                .ask_extra(server, CAN_SERVE, &NoFields {}, RESPONSE_TIMEOUT)
        };
        let mut responses: FuturesUnordered<_> =
            self.raft.view().others().into_iter().map(ask).collect();
        while let Some(response) = responses.next().await {
            if response == Ok(true) {
                return Some(begun.elapsed());
            }
        }
        None
    }
}
