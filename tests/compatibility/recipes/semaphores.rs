//! Semaphores: so many at a time, in the order of arrival.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_recipes::{Kind, Mutex, Semaphore, StopReason};
use quorate_tests::client_scene::against_both;

use crate::recipes::{has_children, in_line, soon};

#[test]
fn so_many_hold_a_permit_at_a_time_in_the_order_of_arrival() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let semaphore = |name: &str| Semaphore::new(&client, "/limits/a", 2).identity(name);
        let first = soon("a permit", semaphore("p1").acquire()).await.unwrap();
        let second = semaphore("p2").acquire().try_now();
        let second = soon("another", second).await.unwrap();
        assert!(second.token() > first.token());
        assert_eq!(first.lease().path(), "/limits/a");
        let view = semaphore("");
        let holders = view.holders().await.unwrap();
        let seen = holders
            .iter()
            .map(|seen| (seen.identity.as_str(), seen.token));
        let expected = [("p1", Some(first.token())), ("p2", Some(second.token()))];
        assert!(seen.eq(expected), "{holders:?}");
        in_line(2, || view.contenders()).await;

        let tried = semaphore("late").acquire().try_now().await;
        assert_refused!(tried, WouldBlock { path, holder }
            if path == "/limits/a" && holder == "p1");
        let patience = Duration::from_millis(30);
        let late = semaphore("late").acquire().wait_at_most(patience).await;
        assert_refused!(late, HeldByAnother);
        // Permits are granted in the order of the znodes in `leases`, which a waiter creates after it has queued.
        let queued = async |count| {
            in_line(count, || view.contenders()).await;
            has_children(count, &client, "/limits/a/leases").await;
        };
        soon("the withdrawal", queued(2)).await;

        let (told, mut order) = tokio::sync::mpsc::unbounded_channel();
        for (name, count) in ["p3", "p4", "p5"].into_iter().zip(3..) {
            let (waiting, told) = (semaphore(name), told.clone());
            tokio::spawn(async move {
                let guard = waiting.acquire().await.unwrap();
                told.send((name, guard)).unwrap();
            });
            soon(name, queued(count)).await;
        }
        let mut last = second.token();
        let mut held = VecDeque::from([second, first]);
        for expected in ["p3", "p4", "p5"] {
            assert!(order.try_recv().is_err(), "one too many");
            held.pop_front().unwrap().release().await.unwrap();
            let (name, guard) = soon("the next", order.recv()).await.unwrap();
            assert_eq!(name, expected);
            assert!(guard.token() > last);
            last = guard.token();
            held.push_back(guard);
        }
        // One of them is asked to go.
        let holders = view.holders().await.unwrap();
        let asked = holders.iter().find(|holder| holder.identity == "p5");
        let node = &asked.unwrap().node;
        assert!(view.revoke(node, "too slow").await.unwrap());
        assert!(!view.revoke("nobody", "").await.unwrap());
        let reason = "too slow".to_owned();
        let last = held.pop_back().unwrap();
        let news = soon("the news", last.stopping()).await;
        assert_eq!(news, StopReason::Revoked { reason });
        assert_eq!(held[0].lease().stop_reason(), None);
        last.release().await.unwrap();
        held.pop_back().unwrap().release().await.unwrap();
        in_line(0, || view.contenders()).await;
        for below in ["/limits/a/locks", "/limits/a/leases"] {
            let (left, _) = client.children(below).await.unwrap();
            assert!(left.is_empty(), "{below}: {left:?}");
        }
    });
}

#[test]
fn never_more_than_so_many_are_inside() {
    against_both(|scene| async move {
        let (inside, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let mut tasks = Vec::new();
        for _ in 0..3 {
            let semaphore = Semaphore::new(&scene.client().await, "/limits/a", 3);
            for _ in 0..10 {
                let (semaphore, inside) = (semaphore.clone(), Arc::clone(&inside));
                let most = Arc::clone(&most);
                tasks.push(tokio::spawn(async move {
                    let work = |_| async move {
                        let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
                        most.fetch_max(now, Ordering::SeqCst);
                        tokio::task::yield_now().await;
                        inside.fetch_sub(1, Ordering::SeqCst);
                    };
                    semaphore.run(work).await.unwrap();
                }));
            }
        }
        for task in tasks {
            soon("a task", task).await.unwrap();
        }
        let most = most.load(Ordering::SeqCst);
        assert!((1..=3).contains(&most), "{most}");
    });
}

#[test]
fn all_agree_on_the_number_of_permits() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let of = |permits| Semaphore::new(&client, "/limits/a", permits);
        let guard = of(2).acquire().await.unwrap();
        assert_refused!(of(3).acquire().await, LimitMismatch { ours, theirs, .. }
            if (*ours, *theirs) == (3, 2));
        assert_refused!(of(0).acquire().await, InvalidArgument);
        let lock = Mutex::new(&client, "/limits/a").acquire().await;
        assert_refused!(lock, OtherRecipe { found, .. } if *found == Kind::Semaphore);
        // What an operator has written beside it stays.
        let noted = br#"{"recipe":"semaphore","note":"ask Ann"}"#;
        client.set("/limits/a", noted).await.unwrap();
        let other = soon("it is agreed anew", of(4).acquire()).await.unwrap();
        let (data, _) = client.get("/limits/a").await.unwrap();
        let text = String::from_utf8_lossy(&data).into_owned();
        for part in ["ask Ann", r#""limit":4"#] {
            assert!(text.contains(part), "{text}");
        }
        guard.release().await.unwrap();
        other.release().await.unwrap();
    });
}
