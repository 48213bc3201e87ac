//! Partitions while connections break, sessions end and members die.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{Client, OnExpiry, Zxid};
use quorate_recipes::{Partition, Partitioner, Partitions};
use quorate_testing::{Ensemble, Server, TestServer};
use tokio::sync::watch;

use crate::counted::Counted;
use crate::every_request::{Playing, at_every_request};
use crate::setup::{connect, names, within};

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

fn partitioner(client: &Client, identity: &str, partitions: usize) -> Partitioner {
    let names = (0..partitions).map(|number| format!("p{number}"));
    Partitioner::new(client, "/parts", names)
        .identity(identity)
        .hold_off(Duration::from_millis(10))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_free_is_had_and_given_back_wherever_the_connection_breaks() {
    at_every_request(async |playing: &Playing<'_>| {
        let client = playing.client().await;
        let mut partitions = partitioner(&client, "a", 2).join().await.unwrap();
        let mut guards: Vec<Partition> = Vec::new();
        while guards.len() < 2 {
            let told = partitions.next().await.unwrap();
            guards.retain(|guard| !told.lost.contains(&guard.name().to_owned()));
            guards.extend(told.acquired);
        }
        let first = guards.pop().unwrap();
        let (name, token) = (first.name().to_owned(), first.token());
        first.release().await;
        // It is nobody else's turn.
        let again = loop {
            let told = partitions.next().await.unwrap();
            if let Some(again) = told.acquired.into_iter().find(|one| one.name() == name) {
                break again;
            }
        };
        assert!(again.token() > token);
        assert_eq!(again.fencing_token().get(), again.token().0.unsigned_abs());
        drop((again, guards));
        partitions.leave().await;
        for directory in ["/parts/owners", "/parts/members"] {
            assert_eq!(names(&client, directory).await, [""; 0]);
        }
    })
    .await;
}

#[tokio::test]
async fn hundreds_of_partitions_move_in_a_few_round_trips() {
    let server = TestServer::start().await.unwrap();
    let (giver, taker) = (
        Counted::connect(&server).await,
        Counted::connect(&server).await,
    );
    let book = Arc::new(watch::Sender::new(Ledger::default()));
    let a = partitioner(&giver.client, "a", 1000).join().await.unwrap();
    let a = tokio::spawn(work(a, "a", Arc::clone(&book)));
    until(&book, "the first has all", |it| it.workers.len() == 1000).await;
    let b = partitioner(&taker.client, "b", 1000);
    #[expect(clippy::async_yields_async, reason = "the task outlives the count")]
    let moving = async {
        let b = tokio::spawn(work(b.join().await.unwrap(), "b", Arc::clone(&book)));
        until(&book, "they share", |it| count(it, "b") == 500).await;
        b
    };
    let ((b, taken), given) = giver.count(taker.count(moving)).await;
    assert!(given.round_trips < 40 && given.requests < 4000, "{given:?}");
    assert!(
        taken.round_trips < 100 && taken.requests < 8000,
        "{taken:?}"
    );
    assert_eq!(book.borrow().broken, [""; 0]);
    a.abort();
    b.abort();
}

/// Who works on what, and the newest token of each.
#[derive(Default)]
struct Ledger {
    workers: BTreeMap<String, &'static str>,
    tokens: BTreeMap<String, Zxid>,
    /// Two at a time.
    broken: Vec<String>,
}

/// Works on what it is given, until the session is over or this is dropped.
async fn work(mut partitions: Partitions, me: &'static str, book: Arc<watch::Sender<Ledger>>) {
    let mut guards: BTreeMap<String, Partition> = BTreeMap::new();
    while let Some(told) = partitions.next().await {
        for name in told.lost.iter().chain(&told.revoked) {
            book.send_modify(|ledger| {
                if ledger.workers.get(name) == Some(&me) {
                    ledger.workers.remove(name);
                }
            });
            guards.remove(name);
        }
        for partition in told.acquired {
            let name = partition.name().to_owned();
            book.send_modify(|ledger| {
                if let Some(before) = ledger.workers.insert(name.clone(), me) {
                    let both = format!("{name} of {before} and of {me}");
                    ledger.broken.push(both);
                }
                let token = ledger.tokens.insert(name.clone(), partition.token());
                assert!(token.is_none_or(|token| token < partition.token()));
            });
            guards.insert(name, partition);
        }
    }
}

async fn until(book: &watch::Sender<Ledger>, what: &str, reached: impl Fn(&Ledger) -> bool) {
    let mut seen = book.subscribe();
    let reached = tokio::time::timeout(Duration::from_secs(30), seen.wait_for(reached)).await;
    if reached.is_err() {
        panic!("{what}: {:?}", book.borrow().workers);
    }
}

fn count(ledger: &Ledger, worker: &str) -> usize {
    let workers = ledger.workers.values();
    workers.filter(|one| **one == worker).count()
}

async fn client_of(server: &Server) -> Client {
    client_with(server, SESSION_TIMEOUT).await
}

async fn client_with(server: &Server, session_timeout: Duration) -> Client {
    let builder = Client::builder(&server.connect_string()).on_expiry(OnExpiry::NewSession);
    let builder = builder.session_timeout(session_timeout);
    builder.connect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_cut_off_stops_before_another_begins() {
    within(async {
        // On a busy machine, three servers cannot keep a leader or a session with timeouts of two seconds.
        let timeout = Duration::from_secs(10);
        let builder = Ensemble::builder().servers(3).tick(timeout / 20);
        let ensemble = builder.start().await.unwrap();
        let book = Arc::new(watch::Sender::new(Ledger::default()));
        let (cut, other) = (ensemble.server(1), ensemble.server(2));
        let one = client_with(cut, timeout).await;
        let two = client_with(other, timeout).await;
        let a = partitioner(&one, "a", 4).join().await.unwrap();
        let a = tokio::spawn(work(a, "a", Arc::clone(&book)));
        until(&book, "the first has all", |ledger| count(ledger, "a") == 4).await;
        let b = partitioner(&two, "b", 4).join().await.unwrap();
        let b = tokio::spawn(work(b, "b", Arc::clone(&book)));
        let shared = |ledger: &Ledger| count(ledger, "a") == 2 && count(ledger, "b") == 2;
        until(&book, "they share", shared).await;

        cut.refuse_connections(true).await;
        cut.cut_connections();
        let lost = |ledger: &Ledger| count(ledger, "a") == 0;
        until(&book, "the first has lost its own", lost).await;
        let taken_over = |ledger: &Ledger| count(ledger, "b") == 4;
        until(&book, "the other has them", taken_over).await;
        cut.refuse_connections(false).await;
        until(&book, "they share again", shared).await;
        assert_eq!(book.borrow().broken, [""; 0]);
        a.abort();
        b.abort();
    })
    .await;
}

/// Answers come so late that they prove nothing, and often enough for the connection to stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_session_is_not_proven_stops_though_it_is_connected() {
    within(async {
        let ensemble = Ensemble::start(1).await.unwrap();
        let server = ensemble.server(1);
        let book = Arc::new(watch::Sender::new(Ledger::default()));
        let client = client_of(server).await;
        let a = partitioner(&client, "a", 2).join().await.unwrap();
        let a = tokio::spawn(work(a, "a", Arc::clone(&book)));
        until(&book, "it has all", |ledger| count(ledger, "a") == 2).await;
        for eighths in 1..=4 {
            server.delay(SESSION_TIMEOUT * eighths / 8);
            // An answer has come through so much, before there is more.
            client.sync("/").await.ok();
        }
        until(&book, "it has lost them", |ledger| count(ledger, "a") == 0).await;
        server.delay(Duration::ZERO);
        until(&book, "it has all again", |ledger| count(ledger, "a") == 2).await;
        a.abort();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_owned_twice_while_connections_break_and_members_come_and_go() {
    within(async {
        let ensemble = Ensemble::start(1).await.unwrap();
        let server = ensemble.server(1);
        let book = Arc::new(watch::Sender::new(Ledger::default()));
        let (one, two) = (client_of(server).await, client_of(server).await);
        let a = partitioner(&one, "a", 6).join().await.unwrap();
        let a = tokio::spawn(work(a, "a", Arc::clone(&book)));
        for round in 0..6 {
            until(&book, "one has all", |ledger| count(ledger, "a") == 6).await;
            let joining = partitioner(&two, "b", 6).join();
            // In the middle of whatever they do.
            let fault = match round % 2 {
                0 => server.cut_after_commit(quorate_testing::Which::Write),
                _ => server.cut_before_next(quorate_testing::Which::Write),
            };
            let mut b = joining.await.unwrap();
            server.cut_connections();
            let mut guards: Vec<Partition> = Vec::new();
            let seen = Mutex::new(Vec::new());
            while guards.len() < 3 {
                let told = b.next().await.unwrap();
                guards.retain(|guard| !told.lost.contains(&guard.name().to_owned()));
                for partition in &told.acquired {
                    // Its former owner was told, and has let go.
                    seen.lock().push(partition.name().to_owned());
                    let ledger = book.borrow();
                    assert_eq!(ledger.workers.get(partition.name()), None, "round {round}");
                    assert!(ledger.tokens[partition.name()] < partition.token());
                }
                guards.extend(told.acquired);
            }
            assert!(seen.into_inner().len() >= 3);
            fault.happened().await.unwrap();
            drop(guards);
            b.leave().await;
        }
        assert_eq!(book.borrow().broken, [""; 0]);
        a.abort();
    })
    .await;
}

/// Whoever leaves takes along what it does not know to be its own, too.
/// On one thread, so that its task writes nothing before the fault is armed.
#[tokio::test]
async fn who_leaves_leaves_no_znode_of_a_create_whose_answer_was_lost_or_of_what_was_lost() {
    within(async {
        let ensemble = Ensemble::start(1).await.unwrap();
        let server = ensemble.server(1);
        let observer = connect(server).await;
        let client = client_of(server).await;
        let session = client.session();
        let left = async || names(&observer, "/parts/owners").await;

        let slow = partitioner(&client, "a", 3).hold_off(Duration::from_millis(100));
        // The connections that are there stay.
        server.refuse_connections(true).await;
        let partitions = slow.join().await.unwrap();
        // The next that is written are the owners' znodes.
        let fault = server.cut_after_commit(quorate_testing::Which::Write);
        fault.happened().await.unwrap();
        let leaving = tokio::spawn(partitions.leave());
        server.refuse_connections(false).await;
        leaving.await.unwrap();
        assert_eq!(left().await, [""; 0], "of a create without an answer");

        let mut partitions = partitioner(&client, "a", 3).join().await.unwrap();
        let mut guards = Vec::new();
        while guards.len() < 3 {
            guards.extend(partitions.next().await.unwrap().acquired);
        }
        // Sessions do not end while there is no server.
        server.kill().await.unwrap();
        while partitions.next().await.unwrap().lost.is_empty() {}
        let leaving = tokio::spawn(partitions.leave());
        server.start().await.unwrap();
        leaving.await.unwrap();
        assert_eq!(client.session(), session, "the session lives");
        assert_eq!(left().await, [""; 0], "of what was told to be lost");
    })
    .await;
}
