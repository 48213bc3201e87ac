//! The ensemble's capacity holds while followers lag, fall silent and return.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_checker::history::{CreateKind, Outcome, Request};
use quorate_protocol::ErrorCode;
use quorate_sim::calm;
use quorate_sim::ensemble::{Ensemble, node};
use quorate_sim::gray::session_at;
use tokio::time::sleep;

const MIB: u64 = 1 << 20;
const CAPACITY_BYTES: u64 = 8 * MIB;
/// The windows together have half of the smallest reserve. The allocator's rounding adds less than 2% to values of this size.
const OVERSHOOT_BYTES_MAX: u64 = 4 * MIB + 4 * MIB / 50;
const VALUE_BYTES: usize = 65_000;
/// Their first writes alone would exceed the windows.
const CLIENTS_PER_SERVER: u64 = 40;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Several status exchanges, and one save of the table.
const SETTLING: Duration = Duration::from_secs(8);

async fn restart_with(ensemble: &mut Ensemble, id: u64, capacity_bytes: u64) {
    ensemble.keys = vec![("quorate.capacityBytes", capacity_bytes.to_string())];
    ensemble.kill(id);
    ensemble.start(id);
    drop(session_at(&ensemble.network, id).await);
    sleep(SETTLING).await;
}

fn stored_bytes(ensemble: &Ensemble, id: u64) -> u64 {
    let server = ensemble.server(id).expect("the server is running");
    server.node().stored_bytes()
}

/// Creates znodes through server `id` until one is rejected.
async fn flood(ensemble: &Ensemble, id: u64, prefix: String) {
    let mut client = session_at(&ensemble.network, id).await;
    for number in 0..2 * CAPACITY_BYTES / VALUE_BYTES as u64 {
        let create = Request::Create {
            path: format!("{prefix}-{number}").into(),
            data: vec![1; VALUE_BYTES].into(),
            kind: CreateKind::Persistent,
            acl: None,
            with_stat: false,
        };
        match client.call(create, TIMEOUT).await {
            Some(Outcome::Done { .. }) => {}
            Some(Outcome::Refused { code, .. }) if code == ErrorCode::QuotaExceeded.code() => {
                assert!(stored_bytes(ensemble, id) >= CAPACITY_BYTES);
                return;
            }
            // A lagging server sends its clients away.
            None => client = session_at(&ensemble.network, id).await,
            outcome => panic!("server {id} responded with {outcome:?}"),
        }
    }
    panic!("server {id} has rejected no write");
}

/// Floods the servers concurrently. The data must end up at the capacity, and each server must still grant a lock.
async fn fill(ensemble: &Ensemble, ids: &[u64]) {
    let clients = ids
        .iter()
        .flat_map(|id| (0..CLIENTS_PER_SERVER).map(move |n| (*id, n)));
    join_all(clients.map(|(id, n)| flood(ensemble, id, format!("/{id}-{n}")))).await;
    for &id in ids {
        let mut client = session_at(&ensemble.network, id).await;
        let path = format!("/lock-{id}");
        let lock = client.create(&path, CreateKind::Ephemeral, TIMEOUT).await;
        assert!(matches!(lock, Some(Outcome::Done { .. })), "{lock:?}");
        let stored = stored_bytes(ensemble, id);
        assert!(stored <= CAPACITY_BYTES + OVERSHOOT_BYTES_MAX, "{stored}");
    }
}

#[test]
fn a_lagging_follower_overfills_the_ensemble_by_no_more_than_its_window() {
    calm::with_ensemble(1, (0, 1), calm::settings(3), async |mut ensemble, _| {
        for id in ensemble.ids() {
            restart_with(&mut ensemble, id, CAPACITY_BYTES).await;
        }
        let leader = calm::next_leader(&ensemble, None, TIMEOUT).await.unwrap();
        // Its writes are committed immediately, but it applies everything late.
        let to_follower = (node(leader), node(leader % 3 + 1));
        let delay = Some(Duration::from_millis(200));
        ensemble.network.slow_down(&[to_follower], delay);
        fill(&ensemble, &[1, 2, 3]).await;
    });
}

#[test]
fn a_silent_voter_limits_its_peers_after_their_restarts_and_rejects_growth_when_it_returns() {
    calm::with_ensemble(2, (0, 1), calm::settings(3), async |mut ensemble, _| {
        restart_with(&mut ensemble, 3, CAPACITY_BYTES).await;
        ensemble.kill(3);
        ensemble.keys.clear();
        for id in [1, 2] {
            ensemble.kill(id);
        }
        for id in [1, 2] {
            ensemble.start(id);
        }
        fill(&ensemble, &[1, 2]).await;
        let full = stored_bytes(&ensemble, 1);
        restart_with(&mut ensemble, 3, CAPACITY_BYTES).await;
        flood(&ensemble, 3, "/late".to_owned()).await;
        assert!(stored_bytes(&ensemble, 3) < full + VALUE_BYTES as u64);
    });
}
