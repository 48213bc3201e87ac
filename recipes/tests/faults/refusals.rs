//! Server rejections and missing znodes are reported, are not retried endlessly, and lose no data.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_client::metrics::Metrics;
use quorate_client::{AclEntry, Client, Outcome, Perms, Reason};
use quorate_recipes::{
    Barrier, Decision, DelayQueue, DoubleBarrier, Error, Group, IdBlocks, Number, Queue,
    SharedValue, TwoPhaseCommit, Vote,
};
use quorate_testing::{Fault, OpCode, TestServer};

use crate::setup::{connect, start, within};

const ALL_BUT_CREATE: Perms = Perms(Perms::ALL.0 & !Perms::CREATE.0);

fn anyone(perms: Perms) -> Vec<AclEntry> {
    vec![AclEntry::new(perms, "world", "anyone")]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_chroot_is_an_error_in_every_recipe() {
    within(async {
        let (_server, client) = start().await;
        let client = client.with_chroot("/missing").unwrap();
        let is_told = |result: Result<(), Error>| {
            let error = result.unwrap_err();
            assert!(error.is(Reason::NoNode), "{error}");
        };
        is_told(Queue::new(&client, "/queue").put("a").await);
        is_told(Barrier::new(&client, "/barrier").set().await);
        is_told(Number::new(&client, "/number").add(1).await.map(drop));
        is_told(IdBlocks::new(&client, "/ids").next().await.map(drop));
        let value = SharedValue::new(&client, "/value");
        is_told(value.set(&"a".into()).await.map(drop));
        is_told(Group::new(&client, "/group").join("a", "").await.map(drop));
        let barrier = DoubleBarrier::new(&client, "/double", 1);
        is_told(barrier.enter().await.map(drop));
        let commits = TwoPhaseCommit::new(&client, "/commits");
        is_told(commits.begin("1", ["a"], "").await.map(drop));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_znode_is_reported_and_not_treated_as_absent() {
    within(async {
        let (_server, client) = start().await;
        client.create("/barrier", b"").await.unwrap();
        let closed = anyone(Perms::ADMIN);
        let ready = client.create("/barrier/ready", b"").acl(closed.clone());
        ready.await.unwrap();
        let entered = DoubleBarrier::new(&client, "/barrier", 1).enter().await;
        assert!(entered.unwrap_err().is(Reason::NoAuth));

        let commits = TwoPhaseCommit::new(&client, "/commits");
        let proposal = commits.begin("1", ["a"], "").await.unwrap();
        let mut participant = commits.participant("a");
        let ballot = participant.next().await.unwrap();
        assert_eq!(ballot.vote(Vote::Commit).await.unwrap(), Decision::Commit);
        client.set_acl("/commits/1", closed).await.unwrap();
        assert!(ballot.done().await.unwrap_err().is(Reason::NoAuth));
        let open = vec![AclEntry::open()];
        client.set_acl("/commits/1", open).await.unwrap();
        ballot.done().await.unwrap();
        proposal.done().await.unwrap();
        let (left, _) = client.children("/commits").await.unwrap();
        assert_eq!(left, [""; 0]);
    })
    .await;
}

/// The item was removed from the queue but never delivered. It must not be lost because the server
/// rejects putting it back.
///
/// This test runs on one thread, so that the delete cannot complete between the two polls of the `select!`.
#[tokio::test]
async fn rejected_put_back_is_retried_until_it_succeeds() {
    within(async {
        let (server, client) = start().await;
        let queue = Queue::new(&client, "/queue");
        queue.put("job").await.unwrap();
        let closed = anyone(ALL_BUT_CREATE);
        client.set_acl("/queue", closed).await.unwrap();
        let mut deleted = client.watch("/queue").recursive().await.unwrap();
        // Drop the take before it receives the response to its last request.
        let mut taking = Box::pin(queue.take().into_future());
        loop {
            tokio::select! {
                biased;
                event = deleted.next() => match event.unwrap() {
                    quorate_client::watch::Item::Event(event)
                        if event.kind == quorate_client::EventType::NodeDeleted
                            && event.path.starts_with("/queue/qn-")
                            && event.path.matches('/').count() == 2 => break,
                    _ => {}
                },
                taken = &mut taking => panic!("it was to be dropped before: {taken:?}"),
            }
        }
        let refused = server.pass_next(OpCode::Multi);
        drop(taking);
        refused.happened().await.unwrap();
        let open = vec![AclEntry::open()];
        client.set_acl("/queue", open).await.unwrap();
        assert_eq!(queue.take().await.unwrap(), "job");
    })
    .await;
}

/// A server may reject writes temporarily, for example while its disk is full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporarily_rejected_writes_are_retried_with_backoff() {
    within(async {
        let (server, client) = start().await;
        let queue = Queue::new(&client, "/queue");
        let commits = TwoPhaseCommit::new(&client, "/commits");
        // Create the directories first.
        queue.put("a").await.unwrap();
        let proposal = commits.begin("1", ["a"], "").await.unwrap();
        let mut participant = commits.participant("a");
        let ballot = participant.next().await.unwrap();

        let (multi, set) = (OpCode::Multi, OpCode::SetData);
        refused_for_a_while(&server, multi, queue.put("b")).await;
        let item = refused_for_a_while(&server, multi, queue.take().locked()).await;
        refused_for_a_while(&server, multi, item.done()).await;
        let other = commits.begin("2", ["b"], "");
        let other = refused_for_a_while(&server, multi, other).await;
        let voted = refused_for_a_while(&server, set, ballot.vote(Vote::Commit)).await;
        assert_eq!(voted, Decision::Commit);
        refused_for_a_while(&server, set, other.abort()).await;
        assert_eq!(queue.take().await.unwrap(), "b");
        drop(proposal);
    })
    .await;
}

/// Asserts that `ask` succeeds although the server rejects the first three `op` requests, and that
/// it backs off after each.
async fn refused_for_a_while<T>(
    server: &TestServer,
    op: OpCode,
    ask: impl IntoFuture<Output = Result<T, Error>>,
) -> T {
    let refusals = [(); 3].map(|()| server.refuse_next(op));
    let began = Instant::now();
    let done = ask.await.unwrap();
    assert!(refusals.iter().all(Fault::has_happened));
    // The pauses are 50 ms, 100 ms and 200 ms, and jitter may halve each.
    let took = began.elapsed();
    assert!(took >= Duration::from_millis(25 + 50 + 100), "{took:?}");
    done
}

/// A directory's ACL controls who may create and delete children, so it matters as much as theirs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recipe_acl_also_applies_to_its_directories() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let builder = Client::builder(&server.connect_string());
        let client = builder.authenticate("digest", b"me:secret").connect();
        let client = client.await.unwrap();
        let stranger = connect(&server).await;
        let mine = vec![AclEntry::new(Perms::ALL, "auth", "")];
        let queue = Queue::new(&client, "/queue").acl(mine.clone());
        queue.put("a").await.unwrap();
        let group = Group::new(&client, "/group").acl(mine.clone());
        let membership = group.join("a", "").await.unwrap();
        let commits = TwoPhaseCommit::new(&client, "/commits").acl(mine.clone());
        commits.begin("1", ["a"], "").await.unwrap();
        let barrier = DoubleBarrier::new(&client, "/barrier", 1).acl(mine.clone());
        let inside = barrier.enter().await.unwrap();
        let parts = quorate_recipes::Partitioner::new(&client, "/parts", ["p"]).acl(mine);
        let partitions = parts.join().await.unwrap();
        for directory in [
            "/queue",
            "/group",
            "/commits",
            "/barrier",
            "/parts",
            "/parts/owners",
            "/parts/members",
        ] {
            let path = format!("{directory}/stranger");
            let created = stranger.create(&path, b"").await;
            assert!(created.unwrap_err().is(Reason::NoAuth), "{directory}");
        }
        partitions.leave().await;
        inside.leave().await.unwrap();
        membership.leave().await.unwrap();
    })
    .await;
}

/// Each handle has a mark znode. A long-lived session must keep only the marks of live handles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_handles_leave_no_marks() {
    within(async {
        let (_server, client) = start().await;
        let kept = Number::new(&client, "/number");
        kept.add(1).await.unwrap();
        for _ in 0..5 {
            Number::new(&client, "/number").add(1).await.unwrap();
            IdBlocks::new(&client, "/ids").next().await.unwrap();
            Queue::new(&client, "/queue").put("a").await.unwrap();
            let queue = Queue::new(&client, "/queue");
            assert_eq!(queue.take().await.unwrap(), "a");
        }
        // The deletes were sent when the handles were dropped, so they precede these reads.
        for (path, expected) in [("/number", 1), ("/ids", 0), ("/queue", 0)] {
            let left = client.children(path).await.unwrap().0;
            assert_eq!(left.len(), expected, "{left:?}");
        }
        assert_eq!(kept.add(1).await.unwrap(), 7);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_puts_within_the_bound_all_succeed() {
    // An attempt fails only when another put succeeds, and each put has more attempts than rivals.
    const MANY: usize = 12;
    within(async {
        let (_server, client) = start().await;
        let puts: Vec<_> = (0..MANY)
            .map(|number| {
                // Each task uses its own handle.
                let queue = Queue::new(&client, "/queue").bound(MANY);
                tokio::spawn(async move { queue.put(number.to_string()).await })
            })
            .collect();
        for put in puts {
            put.await.unwrap().unwrap();
        }
        let queue = Queue::new(&client, "/queue").bound(MANY);
        assert_eq!(queue.count().await.unwrap(), MANY);
        assert!(!queue.try_put("one more").await.unwrap());
    })
    .await;
}

/// How often a client has listed children.
#[derive(Clone, Debug, Default)]
struct Listed(Arc<AtomicUsize>);

impl Metrics for Listed {
    fn on_request(&self, operation: &'static str, _: Outcome, _: Duration) {
        if operation == "children" {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_taker_coalesces_a_burst_of_events() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let listed = Listed::default();
        let builder = Client::builder(&server.connect_string());
        let taker = builder.metrics(Arc::new(listed.clone())).connect();
        let taker = taker.await.unwrap();
        let other = connect(&server).await;
        let queue = DelayQueue::new(&other, "/queue");
        let hour = Duration::from_secs(3600);
        queue.put_in(hour, "late").await.unwrap();
        let watched = server.pass_next(OpCode::AddWatch);
        let taking = tokio::spawn(DelayQueue::new(&taker, "/queue").take().into_future());
        watched.happened().await.unwrap();
        let mut many = other.transaction();
        for _ in 0..200 {
            many = many.create("/queue/at-00ffffffffffffff-", b"").sequential();
        }
        many.await.unwrap();
        // Long enough for the taker to list the children once per event, if it did not coalesce
        // them.
        let soon = Duration::from_millis(500);
        queue.put_in(soon, "due").await.unwrap();
        assert_eq!(taking.await.unwrap().unwrap(), "due");
        let count = listed.0.load(Ordering::SeqCst);
        assert!((2..20).contains(&count), "{count}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inaccessible_item_does_not_block_other_items() {
    within(async {
        let (_server, client) = start().await;
        let queue = Queue::new(&client, "/queue");
        queue.put("first").await.unwrap();
        let no_delete = Perms(Perms::READ.0 | Perms::CREATE.0);
        for perms in [Perms::READ, no_delete, Perms::ADMIN, ALL_BUT_CREATE] {
            let create = client.create("/queue/qn-", b"closed").sequential();
            create.acl(anyone(perms)).await.unwrap();
        }
        queue.put_all(["second", "third"]).await.unwrap();
        for expected in ["first", "second", "third"] {
            assert_eq!(queue.take().await.unwrap(), expected);
        }
        // With only inaccessible items left, taking fails, so that a client without permission does
        // not wait forever.
        assert!(queue.try_take().await.unwrap_err().is(Reason::NoAuth));
        assert!(queue.take().await.unwrap_err().is(Reason::NoAuth));
        assert_eq!(queue.count().await.unwrap(), 4);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_child_does_not_prevent_finishing_a_transaction() {
    within(async {
        let (_server, client) = start().await;
        let commits = TwoPhaseCommit::new(&client, "/commits").identity("coordinator");
        let mut participant = commits.participant("a");
        let first = commits.begin("1", ["a"], "payload").await.unwrap();
        client.create("/commits/notes", b"foreign").await.unwrap();
        client.create("/commits/1/notes", b"foreign").await.unwrap();
        let second = commits.begin("2", ["a"], "payload").await.unwrap();
        for proposal in [first, second] {
            let ballot = participant.next().await.unwrap();
            assert_eq!(ballot.id(), proposal.id());
            assert_eq!(ballot.vote(Vote::Commit).await.unwrap(), Decision::Commit);
            assert_eq!(proposal.decision().await.unwrap(), Decision::Commit);
            ballot.done().await.unwrap();
            proposal.done().await.unwrap();
            proposal.done().await.unwrap();
        }
        assert!(commits.unfinished().await.unwrap().is_empty());
        let (mut left, _) = client.children("/commits").await.unwrap();
        left.sort();
        assert_eq!(left, ["1", "notes"]);
        // Only the foreign child remains.
        let (left, _) = client.children("/commits/1").await.unwrap();
        assert_eq!(left, ["notes"]);
    })
    .await;
}
