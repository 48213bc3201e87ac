//! Locks: one at a time, in order, and with tokens that grow.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_client::{AclEntry, Perms, Reason};
use quorate_recipes::{FencingToken, HeldBy, Kind, Mutex, Naming, StopReason, Timing};
use quorate_tests::client_scene::against_both;

use crate::recipes::{directory_of, in_line, is_free, soon};

#[test]
fn a_lock_is_held_by_one_at_a_time_in_the_order_of_arrival_with_tokens_that_grow() {
    against_both(|scene| async move {
        let first = Mutex::new(&scene.client().await, "/locks/a").identity("p1");
        let guard = soon("the first", first.acquire()).await.unwrap();
        assert!(guard.is_held());

        let (order, mut came) = tokio::sync::mpsc::unbounded_channel();
        let inside = Arc::new(AtomicUsize::new(0));
        let mut tasks = Vec::new();
        for number in 2..=5_usize {
            let lock = Mutex::new(&scene.client().await, "/locks/a").identity(format!("p{number}"));
            let (order, inside) = (order.clone(), Arc::clone(&inside));
            tasks.push(tokio::spawn(async move {
                let work = async |token: FencingToken| {
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two at once");
                    order.send((number, token)).unwrap();
                    tokio::task::yield_now().await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                };
                lock.run(|lease| work(lease.token())).await.unwrap();
            }));
            in_line(number, || first.contenders()).await;
        }
        let view = first.contenders().await.unwrap();
        let names: Vec<_> = view.iter().map(|seen| seen.identity.as_str()).collect();
        assert_eq!(names, ["p1", "p2", "p3", "p4", "p5"]);
        let holder = first.holder().await.unwrap().unwrap();
        assert_eq!(holder.identity, "p1");
        assert_eq!(holder.token, Some(guard.token()));

        let mut last = guard.token();
        guard.release().await.unwrap();
        for number in 2..=5 {
            let (next, token) = soon("the next", came.recv()).await.unwrap();
            assert_eq!(next, number);
            assert!(token > last, "{token} after {last}");
            last = token;
        }
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(first.holder().await.unwrap(), None);
    });
}

#[test]
fn who_gives_a_lock_back_makes_the_next_in_line_its_holder_in_the_same_step() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let record = async || {
            let (data, stat) = client.get("/locks/a").await.unwrap();
            let record: serde_json::Value = serde_json::from_slice(&data).unwrap();
            (record, stat)
        };
        let lock = |identity| Mutex::new(&client, "/locks/a").identity(identity);
        let first = lock("p1").acquire().await.unwrap();
        let mut waiting = Vec::new();
        for (number, lock) in ["p2", "p3", "gone"].map(lock).into_iter().enumerate() {
            waiting.push(tokio::spawn(lock.acquire().into_future()));
            in_line(number + 2, || lock.contenders()).await;
        }
        let [second, third, gone] = waiting.try_into().unwrap();
        first.release().await.unwrap();
        let second = soon("the second", second).await.unwrap().unwrap();
        let (_, before) = record().await;

        second.release().await.unwrap();
        let third = soon("the third", third).await.unwrap().unwrap();
        let (now, stat) = record().await;
        assert_eq!(stat.version, before.version + 1, "one write for both");
        assert_eq!(third.token().get(), stat.mzxid.0.unsigned_abs());
        assert_eq!(
            (&now["holderIdentity"], &now["released"]),
            (&"p3".into(), &false.into())
        );

        // The next one gives up before.
        gone.abort();
        let last = lock("p4");
        in_line(1, || last.contenders()).await;
        third.release().await.unwrap();
        let (now, _) = record().await;
        assert_eq!(
            (&now["holderIdentity"], &now["released"]),
            (&"p3".into(), &true.into())
        );
        is_free(last.acquire()).await;
    });
}

/// A holder that does not know yet would look like one that was lost.
#[test]
fn with_a_delay_after_losses_nobody_is_made_a_holder_by_others() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let lock = Mutex::new(&client, "/locks/a").lock_delay(Duration::from_secs(60));
        let first = lock.acquire().await.unwrap();
        let mut waiting = Vec::new();
        for number in 2..=3 {
            waiting.push(tokio::spawn(lock.acquire().into_future()));
            in_line(number, || lock.contenders()).await;
        }
        let [second, third] = waiting.try_into().unwrap();
        first.release().await.unwrap();
        let second = soon("the second", second).await.unwrap().unwrap();
        let version = async || client.get("/locks/a").await.unwrap().1.version;
        let before = version().await;
        second.release().await.unwrap();
        let third = soon("the third", third).await.unwrap().unwrap();
        assert_eq!(version().await, before + 2);
        third.release().await.unwrap();
    });
}

#[test]
fn a_holder_whose_session_is_shorter_says_so_itself() {
    against_both(|scene| async move {
        let lock = |client: &_| Mutex::new(client, "/locks/a");
        let (client, other) = (scene.client().await, scene.client().await);
        let short = scene.builder().session_timeout(Duration::from_secs(9));
        let short = short.connect().await.unwrap();
        let view = lock(&client);
        let first = view.acquire().await.unwrap();
        let second = tokio::spawn(lock(&other).acquire().into_future());
        in_line(2, || view.contenders()).await;
        let third = tokio::spawn(lock(&short).acquire().into_future());
        in_line(3, || view.contenders()).await;
        first.release().await.unwrap();
        let second = soon("the second", second).await.unwrap().unwrap();
        second.release().await.unwrap();
        let third = soon("the third", third).await.unwrap().unwrap();
        let (data, stat) = client.get("/locks/a").await.unwrap();
        let record: serde_json::Value = serde_json::from_slice(&data).unwrap();
        assert_eq!(record["leaseDurationSeconds"], 9);
        assert_eq!(third.token().get(), stat.mzxid.0.unsigned_abs());
        third.release().await.unwrap();
    });
}

#[test]
fn those_who_will_not_wait_are_told_who_holds_it_and_leave_nothing_behind() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let lock = Mutex::new(&client, "/locks/a").identity("holder");
        let guard = lock.acquire().try_now().await.unwrap();
        let other = Mutex::new(&scene.client().await, "/locks/a").identity("other");
        let tried = other.acquire().try_now().await;
        assert_refused!(tried, WouldBlock { holder, .. } if holder == "holder");
        let patience = Duration::from_millis(50);
        let waited = other.acquire().wait_at_most(patience).await;
        assert_refused!(waited, HeldByAnother { holder, waited, .. }
            if holder == "holder" && *waited == patience);
        // Dropped in the line.
        let mut waiting = Box::pin(other.acquire().into_future());
        tokio::select! {
            biased;
            got = &mut waiting => panic!("{got:?}"),
            () = in_line(2, || lock.contenders()) => {}
        }
        drop(waiting);
        in_line(1, || lock.contenders()).await;
        guard.release().await.unwrap();
        is_free(other.acquire()).await;
        assert!(client.children("/locks/a").await.unwrap().0.is_empty());
    });
}

#[test]
fn a_transaction_of_a_former_holder_is_refused() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.create("/report", b"").await.unwrap();
        let lock = Mutex::new(&client, "/locks/a");
        let guard = lock.acquire().await.unwrap();
        let lease = guard.lease().clone();
        guard.transaction().set("/report", b"mine").await.unwrap();
        guard.release().await.unwrap();
        let late = lease.transaction().set("/report", b"late").await;
        assert!(late.unwrap_err().is(Reason::NoNode));
        let late = client.transaction().held_by(&lease);
        let late = late.set("/report", b"late").await;
        assert!(late.unwrap_err().is(Reason::NoNode));
        assert_eq!(&client.get("/report").await.unwrap().0[..], b"mine");
    });
}

#[test]
fn each_thing_that_takes_a_lock_away_is_told_apart() {
    against_both(|scene| async move {
        let admin = scene.client().await;
        let client = scene.client().await;
        let soon_noticed = Timing::default().retry_period(Duration::from_millis(100));
        let lock = Mutex::new(&client, "/locks/a").identity("a");
        let lock = lock.timing(soon_noticed).unwrap();
        let line = Mutex::new(&admin, "/locks/a");

        let guard = lock.acquire().await.unwrap();
        let lease = guard.lease().clone();
        let ended = tokio::spawn(async move { lease.lost().await });
        assert!(line.revoke("the disk is full").await.unwrap());
        // What it is asked stands in the place of its name, which everybody knows all the same.
        assert_eq!(line.contenders().await.unwrap()[0].identity, "a");
        let tried = line.acquire().try_now().await;
        assert_refused!(tried, WouldBlock { holder, .. } if holder == "a");
        let reason = "the disk is full".to_owned();
        let news = soon("the news", guard.stopping()).await;
        assert_eq!(news, StopReason::Revoked { reason });
        assert!(guard.is_held(), "until it is given back");
        guard.release().await.unwrap();
        assert!(!soon("the end", ended).await.unwrap().is_loss());
        assert!(!line.revoke("nobody is there").await.unwrap());

        let guard = lock.acquire().await.unwrap();
        admin.delete(guard.lease().node()).await.unwrap();
        let loss = soon("the loss", guard.lost()).await;
        assert_eq!(loss, StopReason::NodeDeleted);
        assert!(loss.is_loss() && !guard.is_held());
        assert_refused!(guard.release().await, Lost { reason, .. } if *reason == loss);

        let guard = lock.acquire().await.unwrap();
        let mut nobody = AclEntry::open();
        nobody.perms = Perms::DELETE;
        admin.set_acl(guard.lease().node(), [nobody]).await.unwrap();
        let news = soon("the news", guard.stopping()).await;
        assert_eq!(news, StopReason::NoAccess);
        guard.release().await.unwrap();

        // Work that is told to stop ends in order; what it spawned is waited for.
        let (began, has_begun) = tokio::sync::oneshot::channel();
        let running = tokio::spawn({
            let lock = lock.clone();
            async move {
                lock.run(|lease| async move {
                    let part = lease.spawn({
                        let lease = lease.clone();
                        async move { lease.stopping().await }
                    });
                    began.send(()).unwrap();
                    (lease.stopping().await, part.await.unwrap())
                })
                .await
            }
        });
        has_begun.await.unwrap();
        line.revoke("").await.unwrap();
        let revoked = StopReason::Revoked {
            reason: String::new(),
        };
        let done = soon("the work", running).await.unwrap().unwrap();
        assert_eq!(done, (revoked.clone(), Some(revoked)));

        client.clone().close().await;
        assert_refused!(lock.acquire().await, Client(error) if error.needs_new_session());
    });
}

#[test]
fn another_recipes_directory_and_foreign_data_are_refused_and_left_alone() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let acquired = async |path: &str| Mutex::new(&client, path).acquire().await;
        directory_of("election", &client, "/election").await;
        client.create("/latch", b"").await.unwrap();
        let latch = client.create("/latch/_c_x-latch-", b"").sequential();
        latch.await.unwrap();
        for path in ["/election", "/latch"] {
            let refused = acquired(path).await;
            assert_refused!(refused, OtherRecipe { found, .. } if *found == Kind::Election);
        }
        client.create("/config", b"color=green").await.unwrap();
        assert_refused!(acquired("/config").await, Foreign);
        assert_eq!(&client.get("/config").await.unwrap().0[..], b"color=green");
        assert!(client.children("/config").await.unwrap().0.is_empty());

        // Strangers in a directory of ours are ignored, and stay.
        client.create("/lock", b"").await.unwrap();
        client.create("/lock/notes", b"").await.unwrap();
        client.create("/lock/job-0000000000", b"").await.unwrap();
        client.create("/lock/block-0000000000", b"").await.unwrap();
        let lock = Mutex::new(&client, "/lock");
        is_free(lock.acquire()).await;
        assert_eq!(client.children("/lock").await.unwrap().0.len(), 3);

        // It may vanish, and comes back with the next one.
        client.delete_recursive("/lock").await.unwrap();
        let guard = soon("it is back", lock.acquire()).await.unwrap();
        client.delete_recursive("/lock").await.unwrap();
        let loss = soon("the loss", guard.lost()).await;
        assert_eq!(loss, StopReason::NodeDeleted);
        let again = soon("it is back again", lock.acquire()).await.unwrap();
        assert!(again.token() > guard.token());
        let begun: Result<(), _> = guard.run(async |_| panic!("it was lost before")).await;
        assert_refused!(begun, Lost);
    });
}

#[test]
fn all_ways_to_name_a_contender_exclude_each_other_among_us() {
    against_both(|scene| async move {
        let namings = [
            Naming::Curator,
            Naming::Kazoo,
            Naming::JavaRecipe,
            Naming::Universal,
        ];
        for holder in namings {
            let client = scene.client().await;
            let held = Mutex::new(&client, "/locks/n").naming(holder);
            let guard = soon("the holder", held.acquire()).await.unwrap();
            for other in namings {
                let lock = Mutex::new(&client, "/locks/n").naming(other);
                assert_refused!(lock.acquire().try_now().await, WouldBlock);
            }
            guard.release().await.unwrap();
        }
    });
}

#[test]
fn those_whose_numbers_have_wrapped_are_still_before_those_who_came_later() {
    against_both(|scene| async move {
        let client = scene.client().await;
        // As Apache ZooKeeper writes the last number before zero, and as Quorate does.
        for (lock, last) in [("/locks/a", "-000000001"), ("/locks/b", "4294967295")] {
            let lock_of = |identity: &str| Mutex::new(&client, lock).identity(identity);
            client.ensure_path(lock).await.unwrap();
            let early = format!("{lock}/_c_00112233445566778899aabbccddeeff-lock-{last}");
            client.create(&early, b"early").ephemeral().await.unwrap();
            let waiting = tokio::spawn(lock_of("first").acquire().into_future());
            let view = lock_of("view");
            in_line(2, || view.contenders()).await;
            let later = tokio::spawn(lock_of("second").acquire().into_future());
            in_line(3, || view.contenders()).await;
            let view = view.contenders().await.unwrap();
            let names: Vec<_> = view.iter().map(|seen| seen.identity.as_str()).collect();
            assert_eq!(names, ["early", "first", "second"]);
            assert_refused!(lock_of("third").acquire().try_now().await, WouldBlock);
            client.delete(&early).await.unwrap();
            let first = soon("the first", waiting).await.unwrap().unwrap();
            let token = first.token();
            first.release().await.unwrap();
            let second = soon("the second", later).await.unwrap().unwrap();
            assert!(second.token() > token);
            second.release().await.unwrap();
        }
    });
}
