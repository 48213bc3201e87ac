//! Measures how network latency between distant servers affects write latency.
//!
//! The measurement uses virtual time, in which computation is free, so only network delays and
//! syncs count.

use std::time::Duration;

use quorate_checker::history::{Data, Outcome, Request};
use quorate_workload::{Connected, Manners, Raw, Recorder};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::calm;
use crate::ensemble::{Ensemble, node};
use crate::network::SimNetwork;

/// The number of clients, which run on their server's machine.
const CLIENTS: u32 = 40;
/// The number of measured writes per client.
const WRITES: usize = 20;

/// Write latencies.
#[derive(Clone, Copy, Debug)]
pub struct Waits {
    pub median: Duration,
    /// The 90th percentile. A few percent of writes are delayed because the simulated network
    /// fragments requests.
    pub p90: Duration,
}

/// Measures the latency of occasional writes, first at the leader and then at a follower.
///
/// # Panics
///
/// If a write fails.
pub fn measure(servers: u64, round_trip_ms: u64) -> [Waits; 2] {
    let way_ms = round_trip_ms / 2;
    let settings = calm::settings(servers);
    calm::with_ensemble(
        servers,
        (way_ms, way_ms),
        settings,
        async |ensemble, leader| {
            let follower = leader % servers + 1;
            [
                write_at(&ensemble.network, leader).await,
                write_at(&ensemble.network, follower).await,
            ]
        },
    )
}

async fn write_at(network: &SimNetwork, server: u64) -> Waits {
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let network = network.of(node(server));
        clients.spawn(async move {
            let place = (server, Ensemble::client_address(server));
            let recorder = Recorder::new();
            let mut raw = Raw::new(
                client,
                network,
                vec![place].into(),
                recorder,
                Manners::default(),
            );
            assert_eq!(raw.connect(server).await, Connected::Yes);
            let mut random = SmallRng::seed_from_u64(client.into());
            let mut waits = Vec::new();
            for _ in 0..WRITES {
                sleep(Duration::from_millis(random.random_range(0..1_000))).await;
                let begun = Instant::now();
                let set = Request::SetData {
                    path: "/".into(),
                    data: Data::default(),
                    version: -1,
                };
                let outcome = raw.call(set, Duration::from_secs(10)).await;
                assert!(matches!(outcome, Some(Outcome::Done { .. })), "{outcome:?}");
                waits.push(begun.elapsed());
            }
            raw.close(Duration::from_secs(2)).await;
            waits
        });
    }
    let mut waits = clients.join_all().await.concat();
    waits.sort_unstable();
    Waits {
        median: waits[waits.len() / 2],
        p90: waits[waits.len() * 9 / 10],
    }
}
