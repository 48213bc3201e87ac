//! Rate limits: never more than is allowed, and nobody waits for ever.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use quorate_client::Outcome;
use quorate_client::metrics::Metrics;
use quorate_recipes::{Error, OnOutage, RateLimiter};
use quorate_testing::{Ensemble, TestServer};

use crate::every_request::{Playing, at_every_request};
use crate::setup::{connect, connect_for_good, soon, start, within};

const PATH: &str = "/limits/mails";
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permits_come_wherever_the_connection_breaks() {
    at_every_request(async |playing: &Playing<'_>| {
        let client = playing.client().await;
        let limits = [(); 2].map(|()| RateLimiter::new(&client, PATH, 1_000, SECOND).burst(1));
        for _ in 0..3 {
            for limit in &limits {
                limit.acquire().await.unwrap();
            }
        }
    })
    .await;
}

/// Counts writes.
#[derive(Debug, Default)]
struct Writes(AtomicU32);

impl Metrics for Writes {
    fn on_request(&self, operation: &'static str, _: Outcome, _: Duration) {
        if operation == "set" {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_processes_together_get_no_more_than_the_rate_and_few_writes_are_made() {
    within(async {
        const RATE: u32 = 2_000;
        const BURST: u32 = 200;
        let server = TestServer::start().await.unwrap();
        let (writes, count) = (Arc::new(Writes::default()), Arc::new(AtomicU32::new(0)));
        let began = Instant::now();
        let mut workers = Vec::new();
        for _ in 0..4 {
            let builder = quorate_client::Client::builder(&server.connect_string());
            let client = builder.metrics(writes.clone()).connect().await.unwrap();
            let limit = RateLimiter::new(&client, PATH, RATE, SECOND).burst(BURST);
            let count = Arc::clone(&count);
            workers.push(tokio::spawn(async move {
                while count.load(Ordering::SeqCst) < RATE * 2 {
                    limit.acquire().await.unwrap();
                    let count = count.fetch_add(1, Ordering::SeqCst) + 1;
                    // A millisecond more: the leader's clock shows no parts of it.
                    let passed = began.elapsed() + Duration::from_millis(1);
                    let allowed = passed.as_secs_f64() * f64::from(RATE) + f64::from(BURST);
                    assert!(f64::from(count) <= allowed, "{count} after {passed:?}");
                }
            }));
        }
        for worker in workers {
            soon("its permits", worker).await.unwrap();
        }
        let writes = writes.0.load(Ordering::SeqCst);
        assert!(writes < RATE / 4, "{writes} writes");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_close_to_the_servers_keeps_none_far_away_from_its_turn() {
    within(async {
        let ensemble = Ensemble::start(3).await.unwrap();
        ensemble.wait_for_leader().await.unwrap();
        let [near, far] = [1, 2].map(|id| ensemble.server(id));
        let limit = |client| RateLimiter::new(client, PATH, 200, SECOND).burst(20);
        let (greedy, modest) = (limit(&connect(near).await), limit(&connect(far).await));
        far.delay(Duration::from_millis(40));
        let taken = Arc::new(AtomicU32::new(0));
        let taking = tokio::spawn({
            let taken = Arc::clone(&taken);
            async move {
                loop {
                    greedy.acquire().await.unwrap();
                    taken.fetch_add(1, Ordering::SeqCst);
                }
            }
        });
        while taken.load(Ordering::SeqCst) < 50 {
            tokio::task::yield_now().await;
        }
        let before = taken.load(Ordering::SeqCst);
        for _ in 0..5 {
            // A block each.
            modest.acquire_many(20).await.unwrap();
        }
        let others = taken.load(Ordering::SeqCst) - before;
        // It loses a few races to write before it asks for its turn.
        assert!(others < 1_500, "{others} permits while 100 were waited for");
        taking.abort();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_server_it_waits_or_fails_as_it_was_told() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let client = connect_for_good(&server).await;
        let waits = RateLimiter::new(&client, PATH, 1_000, SECOND).burst(1);
        let fails = waits.clone().on_outage(OnOutage::Fail);
        fails.acquire().await.unwrap();
        server.stop().await.unwrap();
        let mut states = client.states();
        while states.current().is_connected() {
            states.next().await.unwrap();
        }
        let failed = soon("a refusal", fails.acquire()).await.unwrap_err();
        assert!(matches!(failed, Error::Client(_)), "{failed}");
        let tried = soon("a refusal", waits.try_acquire()).await.unwrap_err();
        assert!(matches!(tried, Error::Client(_)), "{tried}");
        let waiting = tokio::spawn(async move { waits.acquire().await });
        server.start().await.unwrap();
        soon("a permit", waiting).await.unwrap().unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_does_not_wait_takes_what_there_is_and_dropped_callers_take_nothing() {
    within(async {
        let (_server, client) = start().await;
        let limit = RateLimiter::new(&client, PATH, 3, 1_000 * SECOND);
        assert!(limit.try_acquire_many(2).await.unwrap());
        assert!(limit.try_acquire().await.unwrap());
        assert!(!limit.try_acquire().await.unwrap());
        assert!(!limit.try_acquire().await.unwrap());
        // They wait for five minutes, one after the other, for one permit.
        let version = async || client.exists(PATH).await.unwrap().unwrap().version;
        let before = version().await;
        for _ in 0..10 {
            let dropped = tokio::time::timeout(Duration::from_millis(1), limit.acquire());
            assert!(dropped.await.is_err());
        }
        assert_eq!(version().await, before, "nobody has asked for more");
        for (limit, permits, named) in [
            (limit.clone(), 4, "4 permits at once"),
            (limit.clone().burst(0), 1, "burst"),
            (
                RateLimiter::new(&client, PATH, 0, SECOND),
                1,
                "at least 1 permit",
            ),
            (
                RateLimiter::new(&client, PATH, 1, Duration::ZERO),
                1,
                "longer than zero",
            ),
        ] {
            let refused = limit.acquire_many(permits).await.unwrap_err();
            assert!(matches!(refused, Error::InvalidArgument(_)), "{refused}");
            assert!(refused.to_string().contains(named), "{refused}");
        }
        client.set(PATH, b"5").await.unwrap();
        let foreign = RateLimiter::new(&client, PATH, 3, SECOND).acquire().await;
        assert!(matches!(foreign, Err(Error::Foreign { .. })));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_permits_are_had_at_once() {
    let (_server, client) = start().await;
    let limit = RateLimiter::new(&client, PATH, 10, SECOND);
    assert!(limit.try_acquire_many(0).await.unwrap());
    soon("none", limit.acquire_many(0)).await.unwrap();
    soon("one", limit.acquire()).await.unwrap();
}
