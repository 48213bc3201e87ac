//! Several locks at once: all or none, and no deadlock.

use std::time::Duration;

use quorate_client::{Client, Reason};
use quorate_recipes::{Error, MultiLock, Mutex, StopReason};
use quorate_tests::client_scene::against_both;

use crate::recipes::{in_line, soon};

fn all_of(client: &Client, names: &[&str]) -> MultiLock {
    let locks = names.iter().map(|name| format!("/locks/{name}"));
    MultiLock::new(locks.map(|path| Mutex::new(client, &path)))
}

#[test]
fn several_locks_are_held_together_or_not_at_all() {
    against_both(|scene| async move {
        let (client, other) = (scene.client().await, scene.client().await);
        let b = Mutex::new(&other, "/locks/b").identity("other");
        let all = all_of(&client, &["c", "a", "b"]);
        let guard = soon("all", all.acquire()).await.unwrap();
        let held: Vec<_> = guard.tokens().map(|(path, _)| path.to_owned()).collect();
        assert_eq!(held, ["/locks/a", "/locks/b", "/locks/c"]);
        assert!(guard.lease().token("/locks/b").is_some());
        assert_refused!(b.acquire().try_now().await, WouldBlock);
        client.create("/done", b"").await.unwrap();
        guard.transaction().set("/done", b"1").await.unwrap();
        let late = guard.transaction().set("/done", b"late");
        guard.release().await.unwrap();
        assert!(late.await.unwrap_err().is(Reason::NoNode));

        let free = async |name: &str| {
            let path = format!("/locks/{name}");
            while !client.children(&path).await.unwrap().0.is_empty() {
                tokio::task::yield_now().await;
            }
        };
        let held = b.acquire().await.unwrap();
        let tried = all.acquire().try_now().await;
        assert_refused!(tried, WouldBlock { path, holder }
            if path == "/locks/b" && holder == "other");
        soon("nothing is left", free("a")).await;
        let wait_limit = Duration::from_millis(200);
        let waited = soon("a wait for the second lock", async {
            loop {
                match all.acquire().wait_at_most(wait_limit).await {
                    // On a slow machine, the limit can expire while the first lock is being acquired.
                    Err(Error::TimedOut { .. }) => free("a").await,
                    waited => break waited,
                }
            }
        })
        .await;
        assert_refused!(waited, HeldByAnother { path, waited, .. }
            if path == "/locks/b" && *waited == wait_limit);
        soon("nothing is left", free("a")).await;
        // Dropped while it waits for the second.
        let mut waiting = Box::pin(all.acquire().into_future());
        tokio::select! {
            biased;
            got = &mut waiting => panic!("{got:?}"),
            () = in_line(2, || b.contenders()) => {}
        }
        drop(waiting);
        soon("nothing is left", free("a")).await;
        in_line(1, || b.contenders()).await;
        held.release().await.unwrap();

        for none_or_one_twice in [&[][..], &["a", "b", "a"]] {
            let refused = all_of(&client, none_or_one_twice).acquire().await;
            assert_refused!(refused, InvalidArgument);
        }
    });
}

#[test]
fn those_who_want_some_of_the_same_never_wait_for_each_other() {
    against_both(|scene| async move {
        let mut dining = Vec::new();
        for forks in [["a", "b"], ["b", "c"], ["c", "d"], ["d", "e"], ["e", "a"]] {
            let client = scene.client().await;
            dining.push(tokio::spawn(async move {
                for _ in 0..5 {
                    let both = all_of(&client, &forks);
                    let meal = both.run(|leases| async move {
                        tokio::task::yield_now().await;
                        assert!(leases.is_held());
                    });
                    meal.await.unwrap();
                }
            }));
        }
        for philosopher in dining {
            soon("a philosopher", philosopher).await.unwrap();
        }
    });
}

#[test]
fn work_under_several_locks_ends_when_any_of_them_is_asked_for_or_lost() {
    against_both(|scene| async move {
        let (client, admin) = (scene.client().await, scene.client().await);
        let all = all_of(&client, &["a", "b"]);
        let (began, mut has_begun) = tokio::sync::mpsc::unbounded_channel();
        let run = || {
            let (all, began) = (all.clone(), began.clone());
            tokio::spawn(async move {
                let work = |leases: quorate_recipes::MultiLease| async move {
                    let part = leases.spawn({
                        let leases = leases.clone();
                        async move { leases.stopping().await }
                    });
                    let nodes = leases.leases().iter().map(|lease| lease.node().to_owned());
                    began.send(nodes.collect::<Vec<_>>()).unwrap();
                    part.await.unwrap()
                };
                all.run(work).await
            })
        };
        let running = run();
        has_begun.recv().await.unwrap();
        Mutex::new(&admin, "/locks/b").revoke("mine").await.unwrap();
        let stopped = soon("the work", running).await.unwrap().unwrap();
        let reason = "mine".to_owned();
        assert_eq!(stopped, Some(StopReason::Revoked { reason }));

        let running = run();
        let nodes = has_begun.recv().await.unwrap();
        admin.delete(&nodes[1]).await.unwrap();
        match soon("the loss", running).await.unwrap() {
            // The work may have seen that it had to stop before it was dropped.
            Ok(stopped) => assert_eq!(stopped, Some(StopReason::NodeDeleted)),
            lost => assert_refused!(lost, Lost { path, reason }
                if path == "/locks/b" && *reason == StopReason::NodeDeleted),
        }
        let again = soon("both are free", all_of(&admin, &["a", "b"]).acquire());
        again.await.unwrap().release().await.unwrap();
    });
}
