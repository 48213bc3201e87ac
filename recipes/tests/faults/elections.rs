//! Elections under connection loss, session expiry and server crashes. There is one leader at a
//! time, each has a greater token, and no candidate znode is left behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_client::{Client, OnExpiry};
use quorate_recipes::election::{HealthState, LeaderEvent};
use quorate_recipes::{Election, Error, StopReason};
use quorate_testing::{Ensemble, Fault, OpCode, TestServer};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::every_request::{Playing, at_every_request, polled};
use crate::setup::{SOON, connect, connect_for, soon, start, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_wherever_a_connection_breaks() {
    let requests = at_every_request(async |playing: &Playing<'_>| {
        let (a, b) = (playing.client().await, playing.client().await);
        let first = Election::new(&a, "/election").identity("a");
        let second = Election::new(&b, "/election").identity("b");

        let leadership = first.campaign("one").await.unwrap();
        leadership.proclaim("two").await.unwrap();
        let waiting = {
            let second = second.clone();
            tokio::spawn(async move { second.campaign("three").await })
        };
        until("the candidate", async || {
            first.candidates().await.unwrap().len() == 2
        })
        .await;
        let token = leadership.token();
        leadership.transfer_to("b").await.unwrap();
        assert!(leadership.is_held(), "until the work has ended");
        leadership.resign().await.unwrap();
        let next = waiting.await.unwrap().unwrap();
        assert!(next.token() > token);
        let seen = first.leader().await.unwrap().unwrap();
        assert_eq!(seen.identity, "b");
        assert_eq!(seen.value.as_deref(), Some("three"));
        assert_eq!(seen.token, Some(next.token()));
        assert_eq!(seen.transitions, 1);
        next.resign().await.unwrap();
        let (left, _) = a.children("/election").await.unwrap();
        assert_eq!(left, [""; 0]);
    })
    .await;
    assert!(requests > 20, "{requests}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_campaign_that_is_dropped_at_any_step_leaves_no_candidate() {
    let (_server, client) = start().await;
    let election = Election::new(&client, "/election").identity("a");
    for polls in 1.. {
        let led = polled(election.campaign("v"), polls).await;
        let is_over = led.is_some();
        drop(led);
        // The dropped campaign must not block the next candidate.
        let again = election.clone().identity("b");
        let next = soon("the next", again.campaign("w")).await;
        assert!(next.is_ok(), "after {polls} polls: {next:?}");
        drop(next);
        until("the end of both", async || {
            election.candidates().await.unwrap().is_empty()
        })
        .await;
        if is_over {
            return;
        }
    }
}

/// Three candidates each use a different server, and each leader asserts that no other leads
/// concurrently. When the leader's server hangs, the leader gets the stop signal and its work is
/// dropped if it does not return; only then may another candidate lead. If the server crashes and
/// restarts instead, leadership must not change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_candidate_leads_when_the_leader_is_partitioned() {
    let builder = Ensemble::builder().servers(3);
    let builder = builder.tick(Duration::from_millis(500));
    let ensemble = builder.start().await.unwrap();
    ensemble.wait_for_leader().await.unwrap();
    let shutdown = CancellationToken::new();
    let leading = Arc::new(AtomicUsize::new(0));
    let (tell, mut told) = mpsc::unbounded_channel();
    let mut running = Vec::new();
    for server in ensemble.servers() {
        let builder = Client::builder(&server.connect_string());
        let builder = builder.session_timeout(Duration::from_secs(4));
        let builder = builder.on_expiry(OnExpiry::NewSession);
        let client = builder.connect().await.unwrap();
        let election = Election::new(&client, "/election")
            .identity(server.id().to_string())
            .shutdown(shutdown.clone());
        let (tell, leading, id) = (tell.clone(), Arc::clone(&leading), server.id());
        running.push(tokio::spawn(async move {
            let run = election.run(|term| {
                let (tell, leading) = (tell.clone(), Arc::clone(&leading));
                async move {
                    let others = leading.fetch_add(1, Ordering::SeqCst);
                    assert_eq!(others, 0, "two lead at once");
                    let _leaves = Leaves(leading);
                    tell.send((term.token(), id)).unwrap();
                    let reason = term.stopping().await;
                    if reason != StopReason::ShutDown {
                        // Ignore the stop signal, so that the work must be dropped.
                        std::future::pending::<()>().await;
                    }
                    Ok::<_, Error>(())
                }
            });
            run.await
        }));
    }
    let (mut token, mut leader) = soon("the first leader", told.recv()).await.unwrap();
    for is_killed_first in [false, true, false] {
        let server = ensemble.server(leader);
        if is_killed_first {
            server.kill().await.unwrap();
            server.start().await.unwrap();
            server.wait_until_ready().await.unwrap();
            let client = connect(server).await;
            let seen = Election::new(&client, "/election").leader().await.unwrap();
            assert_eq!(seen.unwrap().token, Some(token), "its session lives on");
        }
        server.hang(true);
        let (next_token, next) = soon("the next leader", told.recv()).await.unwrap();
        assert!(next_token > token, "{next_token} after {token}");
        assert_ne!(next, leader);
        server.hang(false);
        (token, leader) = (next_token, next);
    }
    shutdown.cancel();
    for run in running {
        soon("the end", run).await.unwrap().unwrap();
    }
    assert_eq!(leading.load(Ordering::SeqCst), 0);
}

/// The server is down until the term is lost, and then the same session resumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn candidate_leads_again_while_its_lost_leadership_handle_exists() {
    let server = TestServer::start().await.unwrap();
    let client = connect_for(&server, Duration::from_secs(4)).await;
    let session = client.session();
    let election = Election::new(&client, "/election");
    let old = election.campaign("one").await.unwrap();
    server.stop().await.unwrap();
    let reason = soon("the loss", old.lost()).await;
    assert_eq!(reason, StopReason::SessionOver);
    server.start().await.unwrap();
    let next = soon("the next", election.campaign("two")).await.unwrap();
    assert!(next.token() > old.token());
    assert_eq!(client.session(), session, "it would have been free anyway");
    next.resign().await.unwrap();
}

struct Leaves(Arc<AtomicUsize>);

impl Drop for Leaves {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observer_reports_unknown_while_disconnected_and_then_recovers() {
    let (server, candidate) = start().await;
    let election = Election::new(&candidate, "/election").identity("a");
    let leadership = election.campaign("one").await.unwrap();
    let watching = connect(&server).await;
    let mut events = Election::new(&watching, "/election").observe();
    let mut next = async || soon("an event", events.next()).await.unwrap().unwrap();
    assert!(matches!(next().await, LeaderEvent::Elected(_)));
    server.refuse_connections(true).await;
    server.cut_connections();
    assert_eq!(next().await, LeaderEvent::Unknown);
    server.refuse_connections(false).await;
    match next().await {
        LeaderEvent::Elected(leader) => assert_eq!(leader.token, Some(leadership.token())),
        unexpected => panic!("{unexpected:?}"),
    }
    leadership.resign().await.unwrap();
    assert_eq!(next().await, LeaderEvent::Vacant);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_is_overdue_is_not_hidden_by_the_next_term() {
    let (_server, client) = start().await;
    let election = Election::new(&client, "/election").identity("a");
    let first = election.campaign("one").await.unwrap();
    client.delete(first.term().lease().node()).await.unwrap();
    soon("the loss", first.lost()).await;
    let overdue = HealthState::Overdue {
        token: first.token(),
    };
    assert_eq!(election.health().state(), overdue);
    let next = election.campaign("two").await.unwrap();
    assert_eq!(election.health().state(), overdue);
    drop(first);
    until("the end of the first", async || {
        matches!(election.health().state(), HealthState::Leading { token, .. } if token == next.token())
    })
    .await;
    next.resign().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_released_when_the_work_panics() {
    let (_server, client) = start().await;
    let election = Election::new(&client, "/election").identity("a");
    for is_spawned in [false, true] {
        let panics = election.clone();
        let run = tokio::spawn(async move {
            let run = panics.run(async |term| {
                if is_spawned {
                    let part = term.spawn(async { panic!("in a part of the work") });
                    let part: Result<Option<()>, _> = part.await;
                    return part.map(drop);
                }
                panic!("in the work")
            });
            run.await.map(drop).map_err(|error| error.to_string())
        });
        let ended = soon("the end", run).await;
        assert!(!matches!(ended, Ok(Ok(()))), "{ended:?}");
        let next = soon("the next", election.campaign("next")).await.unwrap();
        next.resign().await.unwrap();
    }
}

/// Counts the requests that a server receives from now on, by kind. Excludes pings and watch
/// removals, which no caller waits for.
struct Asked(Vec<(OpCode, Vec<Fault>)>);

impl Asked {
    const KINDS: [OpCode; 8] = [
        OpCode::GetData,
        OpCode::Create2,
        OpCode::Exists,
        OpCode::GetChildren2,
        OpCode::SetData,
        OpCode::Delete,
        OpCode::Sync,
        OpCode::Multi,
    ];
    const MAX: usize = 100;

    fn of(server: &TestServer) -> Self {
        let all = Self::KINDS.into_iter().map(|kind| {
            let all = (0..Self::MAX).map(|_| server.pass_next(kind));
            (kind, all.collect())
        });
        Self(all.collect())
    }

    /// Waits until the server has received `count` `getData` requests.
    async fn reads(&self, count: usize) {
        let (_, reads) = &self.0[0];
        soon("a read", reads[count - 1].happened()).await.unwrap();
    }

    fn total(self) -> (usize, String) {
        let came = self.0.into_iter().map(|(kind, all)| {
            let came = all.into_iter().map(|one| !one.disarm());
            (kind, came.filter(|came| *came).count())
        });
        let came: Vec<_> = came.collect();
        let total = came.iter().map(|(_, count)| count).sum();
        (total, format!("{came:?}"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn term_costs_seven_requests_or_nine_when_contended() {
    const TERMS: usize = 10;
    // Each term reads the record before the grant, the record again for the preferred candidate,
    // and the leader's own znode.
    const READS: usize = 3;
    let (server, a) = start().await;
    let b = connect(&server).await;
    let alone = Election::new(&a, "/alone");
    let both = [a, b].map(|client| Election::new(&client, "/both"));
    // Warm up, to exclude one-time requests from the count.
    for election in [&alone, &both[0], &both[1]] {
        let term = election.campaign("").await.unwrap();
        term.resign().await.unwrap();
    }

    let asked = Asked::of(&server);
    for term in 1..=TERMS {
        let leads = alone.campaign("").await.unwrap();
        asked.reads(READS * term).await;
        leads.resign().await.unwrap();
    }
    let (total, each) = asked.total();
    assert!(total <= 7 * TERMS, "{total}: {each}");

    // Each candidate campaigns while the other leads.
    let asked = Asked::of(&server);
    let mut leads = both[0].campaign("").await.unwrap();
    for term in 1..TERMS {
        let next = both[term % 2].clone();
        let next = tokio::spawn(async move { next.campaign("").await });
        // The next candidate has read its own znode, so it is now waiting.
        asked.reads(READS * term + 1).await;
        leads.resign().await.unwrap();
        leads = soon("the next", next).await.unwrap().unwrap();
    }
    asked.reads(READS * TERMS).await;
    leads.resign().await.unwrap();
    let (total, each) = asked.total();
    assert!(total <= 9 * TERMS, "{total}: {each}");
}

#[tokio::test]
async fn campaign_at_most_names_the_leader_on_timeout_and_wins_a_vacant_election() {
    let (server, client) = start().await;
    let first = Election::new(&client, "/election").identity("a");
    let second = Election::new(&connect(&server).await, "/election").identity("b");
    let leadership = first.campaign("").await.unwrap();
    let refused = second.campaign_at_most(Duration::from_millis(50), "").await;
    assert!(
        matches!(&refused, Err(Error::HeldByAnother { holder, .. }) if holder == "a"),
        "{refused:?}"
    );
    leadership.resign().await.unwrap();
    assert!(second.campaign_at_most(SOON, "").await.unwrap().is_held());
}

#[tokio::test]
async fn the_stop_signal_cancels_the_cancellation_token_while_the_term_is_still_held() {
    let (_server, client) = start().await;
    let election = Election::new(&client, "/election");
    let leadership = election.campaign("").await.unwrap();
    let term = leadership.term();
    let token = term.cancellation_token();
    assert!(term.is_good() && !token.is_cancelled());
    assert!(election.request_step_down("deploy").await.unwrap());
    soon("the stop signal", token.cancelled()).await;
    assert!(term.is_held() && !term.is_good());
}
