//! A server that pauses again and again, with a session and a lease whose clients are gone.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use quorate_protocol::Password;
use quorate_state::kv::{Caller, Request};

use super::*;
use crate::replica::Replica;

/// Longer than a stall must be to cause a grace period.
const PAUSE_US: u64 = 5_000_000;
const POLL: Duration = Duration::from_millis(100);

/// The system's clock, with the time that the pauses pretend to take.
#[derive(Debug, Default)]
struct PauseClock {
    system: SystemClock,
    skipped_us: AtomicU64,
}

impl Clock for PauseClock {
    fn wall_ms(&self) -> i64 {
        self.system.wall_ms()
    }

    fn monotonic_us(&self) -> u64 {
        self.system.monotonic_us() + self.skipped_us.load(SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_pauses_do_not_keep_a_silent_session_or_lease_alive() {
    let (ensemble, clock) = (
        Ensemble::new(&["participant"]),
        Arc::new(PauseClock::default()),
    );
    let environment = Environment {
        clock: Arc::<PauseClock>::clone(&clock),
        ..Environment::system()
    };
    let starting = Server::start_in(environment, ensemble.config(1), Links::default());
    let server = starting.await.unwrap();
    ready(&server).await;
    let (services, leader) = (server.node(), server.consensus());
    let alive = || {
        services.replica.inspect(|state| {
            let leases = state.kv().map_or(0, |store| store.leases().len());
            (state.session_count(), leases)
        })
    };
    let scene = async {
        services.open_kv(2379).await;
        let open = Action::OpenSession {
            timeout_ms: 30_000,
            password: Password::default(),
        };
        leader
            .propose_as_leader(leader.term(), open, None)
            .await
            .unwrap();
        let grant = Request::Grant { id: 7, ttl_s: 30 };
        services.write_kv(Caller::Nobody, grant).await.unwrap();
        while alive() != (1, 1) {
            tokio::time::sleep(POLL).await;
        }
        while alive() != (0, 0) {
            let clock = Arc::clone(&clock);
            let work = move |_: &Replica| clock.skipped_us.fetch_add(PAUSE_US, SeqCst);
            services.replica.in_pause(work).await.unwrap();
            tokio::time::sleep(POLL).await;
        }
    };
    let ended = tokio::time::timeout(PATIENCE, scene).await;
    assert!(ended.is_ok(), "sessions and leases: {:?}", alive());
    server.shutdown().await.unwrap();
}
