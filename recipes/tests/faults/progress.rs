//! Work that hangs loses its lock, but only after it has ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use quorate_recipes::{Election, Error, HealthState, Mutex, StopReason};
use tokio::sync::oneshot;

use crate::setup::{connect, soon, start, until};

const DEADLINE: Duration = Duration::from_millis(200);
const STALLED: StopReason = StopReason::Stalled { deadline: DEADLINE };

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_work_is_dropped_before_the_next_holder_is_granted_the_lock() {
    let (server, client) = start().await;
    let lock = Mutex::new(&client, "/lock").progress_deadline(DEADLINE);
    let guard = lock.acquire().await.unwrap();
    let (token, is_dropped) = (guard.token(), Arc::new(AtomicBool::new(false)));
    let work = SetOnDrop(Arc::clone(&is_dropped));
    let hung = tokio::spawn(guard.run(async move |_| {
        let _work = work;
        std::future::pending::<()>().await;
    }));
    let other = connect(&server).await;
    let next = soon("the next holder", Mutex::new(&other, "/lock").acquire())
        .await
        .unwrap();
    assert!(is_dropped.load(SeqCst) && next.token() > token);
    let lost = hung.await.unwrap();
    assert!(
        matches!(
            lost,
            Err(Error::Lost {
                reason: STALLED,
                ..
            })
        ),
        "{lost:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn work_that_blocks_its_thread_keeps_leadership_and_fails_the_liveness_probe() {
    let (server, client) = start().await;
    let deadline = Duration::from_secs(2);
    let election = Election::new(&client, "/election")
        .identity("a")
        .progress_deadline(deadline);
    let (health, (unblock, blocked)) = (election.health(), std::sync::mpsc::channel::<()>());
    let (begin, has_begun) = oneshot::channel();
    let leading = tokio::spawn(async move {
        let block = async move |_| {
            begin.send(()).unwrap();
            tokio::task::block_in_place(|| blocked.recv())
        };
        election.run_once(block).await
    });
    has_begun.await.unwrap();
    until("the probe fails", async || {
        matches!(health.state(), HealthState::Overdue { .. })
    })
    .await;
    let other = Election::new(&connect(&server).await, "/election").identity("b");
    let refused = other.try_campaign("").await;
    assert!(
        matches!(refused, Err(Error::WouldBlock { .. })),
        "{refused:?}"
    );
    unblock.send(()).unwrap();
    leading.await.unwrap().unwrap();
    drop(soon("the next leader", other.campaign("")).await.unwrap());
}

#[tokio::test]
async fn a_stalled_guard_keeps_the_lock_until_it_is_dropped_and_the_record_says_why() {
    let (_server, client) = start().await;
    let lock = Mutex::new(&client, "/lock").progress_deadline(DEADLINE);
    let guard = lock.acquire().await.unwrap();
    assert_eq!(soon("the deadline", guard.lost()).await, STALLED);
    guard.lease().report_progress();
    assert!(!guard.is_held() && lock.holder().await.unwrap().is_some());
    guard.release().await.unwrap();
    let record: serde_json::Value =
        serde_json::from_slice(&client.get("/lock").await.unwrap().0).unwrap();
    assert_eq!(record["reason"], STALLED.to_string());

    let refused = lock.progress_deadline(Duration::ZERO).acquire().await;
    assert!(
        matches!(refused, Err(Error::InvalidArgument(_))),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_for_the_second_of_two_locks_does_not_count_against_the_first() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let blocker = Mutex::new(&other, "/b").acquire().await.unwrap();
    let deadline = Duration::from_secs(2);
    let locks = ["/a", "/b"].map(|path| Mutex::new(&client, path).progress_deadline(deadline));
    let both = tokio::spawn(
        quorate_recipes::MultiLock::new(locks)
            .acquire()
            .into_future(),
    );
    let waiters = async || crate::setup::names(&other, "/b").await;
    until("it waits for the second lock", async || {
        waiters().await.len() == 2
    })
    .await;
    let first = other.children("/a").await.unwrap().0;
    // A holder that began later and has the same deadline is lost, so the first lock's deadline has passed too.
    let witness = Mutex::new(&other, "/c").progress_deadline(deadline);
    witness.acquire().await.unwrap().lease().lost().await;
    blocker.release().await.unwrap();
    let _both = both.await.unwrap().unwrap();
    assert_eq!(other.children("/a").await.unwrap().0, first);
}
