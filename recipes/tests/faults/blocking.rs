//! Blocking work, cancelled work, and work that outlives its lock. `tests/end-to-end/holders` has the cases that need
//! several processes.

use std::future::pending;
use std::sync::mpsc;
use std::time::Duration;

use quorate_client::{Client, TicketFile, TicketFileError};
use quorate_recipes::{CancellationToken, Election, Error, MultiLock, Mutex, StopReason};
use tokio::sync::oneshot;

use crate::setup::{SOON, connect, connect_for_good, names, soon, start, until};

async fn is_taken(client: &Client, path: &str) -> bool {
    client.sync(path).await.unwrap();
    Mutex::new(client, path).holder().await.unwrap().is_some()
}

#[tokio::test]
async fn a_detached_tracked_thread_keeps_its_locks_and_delays_the_close() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let locks = MultiLock::new(["/a", "/b"].map(|path| Mutex::new(&client, path)));
    let guard = locks.acquire().await.unwrap();
    let ((finish, finished), (begin, has_begun)) = (mpsc::channel::<()>(), oneshot::channel());
    drop(guard.lease().spawn_blocking(move || {
        begin.send(()).unwrap();
        finished.recv().ok();
    }));
    has_begun.await.unwrap();
    let lease = guard.lease().clone();
    // Cancelling `close` would otherwise end the session immediately.
    tokio::time::timeout(Duration::ZERO, client.clone().close())
        .await
        .unwrap_err();
    soon("the stop signal", lease.stopping()).await;
    client.sync("/").await.unwrap();
    assert!(is_taken(&other, "/a").await && is_taken(&other, "/b").await);
    drop(finish);
    soon("the close", client.close()).await;
    assert!(!is_taken(&other, "/a").await);
    assert_eq!(lease.spawn_blocking(|| ()).await.unwrap(), None);
}

#[tokio::test]
async fn a_thread_under_one_lease_of_a_multi_lock_keeps_the_other_lock_too() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let locks = MultiLock::new(["/a", "/b"].map(|path| Mutex::new(&client, path)));
    let guard = locks.acquire().await.unwrap();
    let ((finish, finished), (begin, has_begun)) = (mpsc::channel::<()>(), oneshot::channel());
    let [a, b] = [0, 1].map(|at| guard.lease().leases()[at].clone());
    drop(a.spawn_blocking(move || {
        begin.send(()).unwrap();
        finished.recv().ok();
    }));
    has_begun.await.unwrap();
    drop(guard);
    soon("the stop signal", b.stopping()).await;
    client.sync("/").await.unwrap();
    assert!(b.is_held() && is_taken(&other, "/b").await);
    drop(finish);
    let next = Mutex::new(&other, "/b");
    drop(soon("the release", next.acquire()).await.unwrap());
}

#[tokio::test]
async fn a_task_under_one_lease_of_a_multi_lock_is_dropped_at_the_other_locks_deadline() {
    let (_server, client) = start().await;
    let watched = Mutex::new(&client, "/b").progress_deadline(Duration::from_millis(500));
    let locks = MultiLock::new([Mutex::new(&client, "/a"), watched]);
    let guard = locks.acquire().await.unwrap();
    let task = guard.lease().leases()[0].spawn(pending::<()>());
    assert_eq!(soon("the deadline", task).await.unwrap(), None);
}

/// Runs `work` on a runtime that shuts down as soon as the work returns.
async fn on_temporary_runtime<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    let run = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(work)
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

#[tokio::test]
async fn a_lock_from_a_runtime_that_has_shut_down_is_still_watched_and_released() {
    let (server, client) = start().await;
    let (lock, other) = (Mutex::new(&client, "/lock"), connect(&server).await);
    let (first, second) = (lock.clone(), lock.clone());
    on_temporary_runtime(async move { drop(first.acquire().await.unwrap()) }).await;
    let acquire = on_temporary_runtime(async move { second.acquire().await.unwrap() });
    let guard = soon("the release of the dropped guard", acquire).await;
    other.delete(guard.lease().node()).await.unwrap();
    let outcome = soon("the loss", guard.run(|_| pending::<()>())).await;
    assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
}

#[tokio::test]
async fn a_waiter_on_a_runtime_that_shuts_down_leaves_the_queue() {
    let (_server, client) = start().await;
    let lock = Mutex::new(&client, "/lock");
    let guard = lock.acquire().await.unwrap();
    let (waiter, observer) = (lock.clone(), client.clone());
    on_temporary_runtime(async move {
        let has_queued = async { while names(&observer, "/lock").await.len() < 2 {} };
        tokio::select! {
            _ = waiter.acquire().into_future() => panic!("the lock is taken"),
            () = has_queued => {}
        }
    })
    .await;
    guard.release().await.unwrap();
    drop(soon("the next grant", lock.acquire()).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_the_client_waits_for_work_that_blocks_its_worker() {
    let (server, client) = start().await;
    let (other, lock) = (connect(&server).await, Mutex::new(&client, "/lock"));
    let ((finish, finished), (begin, has_begun)) = (mpsc::channel::<()>(), oneshot::channel());
    let block = async move |lease| {
        begin.send(lease).unwrap();
        finished.recv().ok();
    };
    tokio::spawn(async move { lock.run(block).await });
    let lease: quorate_recipes::Lease = has_begun.await.unwrap();
    let close = tokio::spawn(client.clone().close());
    soon("the stop signal", lease.stopping()).await;
    client.sync("/").await.unwrap();
    assert!(is_taken(&other, "/lock").await);
    drop(finish);
    soon("the close", close).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_work_sees_the_stop_signal_and_may_wait_for_requests() {
    let (_server, client) = start().await;
    let work = move || {
        let lock = Mutex::new(&client, "/lock");
        lock.run_blocking(|lease| {
            assert!(!lease.is_stopping());
            assert_eq!(lease.wait_for_stop(Duration::from_millis(1)), None);
            assert!(client.runtime().block_on(lock.revoke("enough")).unwrap());
            (lease.wait_for_stop(SOON), lease.is_stopping())
        })
    };
    let stopped = tokio::task::spawn_blocking(work).await.unwrap().unwrap();
    let reason = "enough".to_owned();
    assert_eq!(stopped, (Some(StopReason::Revoked { reason }), true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocking_leader_serves_several_terms_and_is_signalled_on_shutdown() {
    let (_server, client) = start().await;
    let shutdown = CancellationToken::new();
    let election = Election::new(&client, "/election").shutdown(shutdown.clone());
    let mut terms = 0;
    let lead = move || {
        election.run_blocking(|term| {
            terms += 1;
            match terms {
                1 => term.step_down(Duration::ZERO),
                _ => shutdown.cancel(),
            }
            Ok::<_, Error>((terms, term.wait_for_stop(SOON)))
        })
    };
    let led = tokio::task::spawn_blocking(lead).await.unwrap().unwrap();
    assert_eq!(led, Some((2, Some(StopReason::ShutDown))));
}

#[tokio::test]
async fn an_async_closure_may_mutate_its_state_across_terms_in_a_spawned_task() {
    let (_server, client) = start().await;
    let (election, mut tokens) = (Election::new(&client, "/election"), Vec::new());
    let lead = async move {
        let work = async move |term: quorate_recipes::Term| {
            tokens.push(term.token());
            if tokens.len() == 1 {
                term.step_down(Duration::ZERO);
            }
            tokio::task::yield_now().await;
            Ok::<_, Error>(tokens.clone())
        };
        election.run_mut(work).await
    };
    let tokens = tokio::spawn(lead).await.unwrap().unwrap().unwrap();
    assert!(tokens.len() == 2 && tokens[0] < tokens[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_returns_after_its_znode_was_deleted_is_not_a_success() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let work = move || {
        let lock = Mutex::new(&client, "/lock");
        lock.run_blocking(|lease| {
            let delete = other.delete(lease.node()).into_future();
            other.runtime().block_on(delete).unwrap();
        })
    };
    let done = tokio::task::spawn_blocking(work).await.unwrap();
    assert!(matches!(done, Err(Error::Lost { .. })), "{done:?}");
}

#[tokio::test]
async fn work_that_blocks_its_runtime_while_its_session_is_ended_is_not_a_success() {
    let (server, _) = start().await;
    let builder = Client::builder(&server.connect_string()).session_timeout(SOON);
    let ((finish, finished), (begin, has_begun)) = (mpsc::channel::<()>(), oneshot::channel());
    let hold = async move {
        let lock = Mutex::new(&builder.connect().await.unwrap(), "/lock");
        let block = async move |lease: quorate_recipes::Lease| {
            begin.send(lease.session()).unwrap();
            finished.recv().ok();
        };
        lock.run(block).await
    };
    let holder = tokio::task::spawn_blocking(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(hold)
    });
    server.expire(has_begun.await.unwrap()).await.unwrap();
    drop(finish);
    let done = soon("the result", holder).await.unwrap();
    assert!(matches!(done, Err(Error::Lost { .. })), "{done:?}");
}

#[tokio::test]
async fn a_tracked_thread_is_signalled_when_its_runtime_shuts_down() {
    let (server, _) = start().await;
    let builder = Client::builder(&server.connect_string());
    let (report, reason) = oneshot::channel();
    let hold = async move {
        let lock = Mutex::new(&builder.connect().await.unwrap(), "/lock");
        let (guard, (begin, has_begun)) = (lock.acquire().await.unwrap(), oneshot::channel());
        let lease = guard.lease().clone();
        drop(guard.lease().spawn_blocking(move || {
            begin.send(()).unwrap();
            report.send(lease.wait_for_stop(SOON)).unwrap();
        }));
        has_begun.await.unwrap();
        guard
    };
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _guard = runtime.block_on(hold);
        drop(runtime);
    });
    assert!(reason.await.unwrap().is_some());
}

#[tokio::test]
async fn a_helper_task_does_not_delay_an_ordinary_release() {
    let (_server, client) = start().await;
    let help = async |lease: quorate_recipes::Lease| {
        let held = lease.clone();
        drop(lease.spawn(async move { held.until_stopping(pending::<()>()).await }));
    };
    let lock = Mutex::new(&client, "/lock").lock_delay(SOON * 10);
    soon("the release", lock.run(help)).await.unwrap();
    let election = Election::new(&client, "/election").lock_delay(SOON * 10);
    let failing = election.run(async |term| {
        help(term.lease().clone()).await;
        Err::<(), _>("no database")
    });
    soon("the resignation", failing).await.unwrap_err();
}

#[tokio::test]
async fn a_ticket_file_has_one_owner_follows_new_sessions_and_is_removed_only_after_the_close() {
    let (server, _) = start().await;
    let (client, directory) = (
        connect_for_good(&server).await,
        tempfile::tempdir().unwrap(),
    );
    let (path, first) = (directory.path().join("ticket"), client.session().unwrap());
    let saved = || {
        let text = std::fs::read_to_string(&path).unwrap();
        text.parse::<quorate_client::SessionTicket>()
            .unwrap()
            .session()
    };
    let file = TicketFile::keep(&client, &path).unwrap();
    assert_eq!(saved(), first);
    let second = TicketFile::keep(&client, &path);
    assert!(
        matches!(second, Err(TicketFileError::InUse { .. })),
        "{second:?}"
    );
    server.expire(first).await.unwrap();
    until("the new ticket", async || saved() != first).await;
    assert_eq!(Some(saved()), client.session());
    drop(file);
    assert!(path.exists());
    let file = TicketFile::keep(&client, &path).unwrap();
    client.close().await;
    drop(file);
    assert!(!path.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_work_cannot_wait_for_its_own_lock_but_can_try_it() {
    let (_server, client) = start().await;
    let lock = Mutex::new(&client, "/lock");
    let thread = tokio::task::spawn_blocking(move || {
        let again = |_| {
            (
                lock.run_blocking(|_| ()),
                lock.acquire().try_now().run_blocking(|_| ()),
            )
        };
        (lock.run_blocking(again).unwrap(), lock.run_blocking(|_| ()))
    });
    let ((waited, tried), afterwards) = soon("the results", thread).await.unwrap();
    assert!(
        matches!(waited, Err(Error::InvalidArgument(_))),
        "{waited:?}"
    );
    assert!(matches!(tried, Err(Error::WouldBlock { .. })), "{tried:?}");
    afterwards.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_work_stops_waiting_for_an_inner_lock_when_the_outer_one_is_lost() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let _taken = Mutex::new(&other, "/inner").acquire().await.unwrap();
    let (outer, inner) = (Mutex::new(&client, "/outer"), Mutex::new(&client, "/inner"));
    let (report, result) = oneshot::channel();
    let thread = std::thread::spawn(move || {
        outer.run_blocking(|_| report.send(inner.run_blocking(|_| ())).unwrap())
    });
    until("the inner request", async || {
        names(&other, "/inner").await.len() == 2
    })
    .await;
    let holder = names(&other, "/outer").await.remove(0);
    other.delete(&format!("/outer/{holder}")).await.unwrap();
    let result = soon("the inner result", result).await.unwrap();
    assert!(
        matches!(&result, Err(Error::Lost { path, .. }) if path == "/outer"),
        "{result:?}"
    );
    assert!(matches!(thread.join().unwrap(), Err(Error::Lost { .. })));
}
