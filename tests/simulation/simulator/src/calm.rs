//! A simulated ensemble with no faults other than those that a test injects.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::ensemble::Ensemble;
use crate::network::{SimNetwork, Weather};
use crate::plan::Settings;
use crate::verdict::play;

/// The deadline for a stable leader, long enough for any timeout settings.
const START: Duration = Duration::from_secs(600);
/// A leader that lasts this long counts as stable. With distant servers, the first leader may lose
/// its term before it has connected to its peers.
const SETTLED: Duration = Duration::from_secs(5);

/// Returns the default server settings, with a fast disk.
pub fn settings(servers: u64) -> Settings {
    Settings {
        servers,
        tick_ms: 2_000,
        snapshot_entries: 100_000,
        log_segment_bytes: 1 << 20,
        linearizable_reads: false,
        heartbeat_ms: 50,
        sync_ms: (1, 1),
        has_etcd: false,
        limits: Vec::new(),
    }
}

/// Starts servers with the given one-way latency. Calls `act` with the ensemble and its leader once
/// all servers are voters.
///
/// # Panics
///
/// If no stable leader emerges.
pub fn with_ensemble<T>(
    seed: u64,
    latency_ms: (u64, u64),
    settings: Settings,
    act: impl AsyncFnOnce(Ensemble, u64) -> T,
) -> T {
    play(seed, false, async |trace| {
        let weather = Weather {
            latency_ms,
            loss: 0.0,
        };
        let network = SimNetwork::new(seed, weather, trace.clone());
        let delivering = tokio::spawn(network.clone().run());
        let mut ensemble = Ensemble::new(seed, settings, network, trace);
        for id in ensemble.ids() {
            ensemble.start(id);
        }
        let begun = Instant::now();
        let leader = loop {
            let leader = next_leader(&ensemble, None, START).await;
            sleep(SETTLED).await;
            if ensemble.is_whole() && ensemble.leaders() == Vec::from_iter(leader) {
                break leader.expect("a first leader");
            }
            assert!(begun.elapsed() < START, "no leader stays");
        };
        let done = act(ensemble, leader).await;
        delivering.abort();
        done
    })
    .seen
}

/// Waits for a leader other than `last`.
pub async fn next_leader(ensemble: &Ensemble, last: Option<u64>, limit: Duration) -> Option<u64> {
    let begun = Instant::now();
    while begun.elapsed() < limit {
        let leaders = ensemble.leaders();
        if let Some(leader) = leaders.into_iter().find(|id| Some(*id) != last) {
            return Some(leader);
        }
        sleep(Duration::from_millis(1)).await;
    }
    None
}
