//! A lock for readers and writers: readers together, a writer alone, in the order of arrival.

use std::time::Duration;

use quorate_client::Reason;
use quorate_recipes::{Kind, Mutex, Naming, ReadWriteLock, StopReason};
use quorate_tests::client_scene::against_both;

use crate::recipes::{in_line, is_free, soon};

#[test]
fn readers_share_and_a_writer_is_alone_in_the_order_of_arrival() {
    against_both(|scene| async move {
        for naming in [Naming::Curator, Naming::Kazoo] {
            let path = format!("/locks/{naming:?}");
            let client = scene.client().await;
            let lock = |name: &str| {
                let lock = ReadWriteLock::new(&client, &path);
                lock.naming(naming).identity(name)
            };
            let first = soon("a reader", lock("r1").read()).await.unwrap();
            let second = soon("another", lock("r2").read()).await.unwrap();
            assert!(second.token() > first.token());
            let view = lock("");
            let holders = view.holders().await.unwrap();
            let seen = holders
                .iter()
                .map(|seen| (seen.identity.as_str(), seen.token));
            let expected = [("r1", Some(first.token())), ("r2", Some(second.token()))];
            assert!(seen.eq(expected), "{holders:?}");

            // A writer waits for the readers before it, and the readers behind it for the writer.
            let (told, mut order) = tokio::sync::mpsc::unbounded_channel();
            let mut waiting = Vec::new();
            for (name, count) in ["w1", "r3", "r4", "w2", "r5"].into_iter().zip(3..) {
                let (lock, told) = (lock(name), told.clone());
                waiting.push(tokio::spawn(async move {
                    let is_writer = name.starts_with('w');
                    let acquire = if is_writer { lock.write() } else { lock.read() };
                    let guard = acquire.await.unwrap();
                    told.send((name, guard)).unwrap();
                }));
                in_line(count, || view.contenders()).await;
            }
            let contenders = view.contenders().await.unwrap();
            let readers: Vec<_> = contenders.iter().map(|seen| seen.is_reader).collect();
            assert_eq!(readers, [true, true, false, true, true, false, true]);
            let tried = lock("late").read().try_now().await;
            assert_refused!(tried, WouldBlock { holder, .. } if holder == "r1");
            let patience = Duration::from_millis(30);
            let late = lock("late").read().wait_at_most(patience).await;
            assert_refused!(late, HeldByAnother);

            let mut last = second.token();
            first.release().await.unwrap();
            second.release().await.unwrap();
            let (name, writer) = soon("the writer", order.recv()).await.unwrap();
            assert_eq!(name, "w1");
            assert!(writer.token() > last);
            last = writer.token();
            let holders = view.holders().await.unwrap();
            assert_eq!(holders[0].token, Some(writer.token()));
            let late = writer.transaction();
            writer.release().await.unwrap();
            assert!(late.set(&path, b"").await.unwrap_err().is(Reason::NoNode));
            // Both readers at once, and not the one behind the next writer.
            let mut readers = Vec::new();
            for _ in 0..2 {
                let (name, reader) = soon("a reader", order.recv()).await.unwrap();
                assert!(reader.token() > last);
                readers.push((name, reader));
            }
            readers.sort_by_key(|(name, _)| *name);
            assert_eq!([readers[0].0, readers[1].0], ["r3", "r4"]);
            assert!(order.try_recv().is_err());
            last = readers[0].1.token().max(readers[1].1.token());

            // Whoever holds it is asked, all of them.
            assert!(view.revoke("maintenance").await.unwrap());
            let reason = "maintenance".to_owned();
            let revoked = StopReason::Revoked { reason };
            for (_, reader) in readers {
                assert_eq!(soon("the news", reader.stopping()).await, revoked);
                reader.release().await.unwrap();
            }
            let (name, writer) = soon("the writer", order.recv()).await.unwrap();
            assert_eq!(name, "w2");
            assert!(writer.token() > last);
            assert!(view.revoke("").await.unwrap());
            soon("the news", writer.stopping()).await;
            last = writer.token();
            drop(writer);
            let (name, reader) = soon("the reader", order.recv()).await.unwrap();
            assert_eq!(name, "r5");
            assert!(reader.token() > last);
            reader.release().await.unwrap();
            assert!(!view.revoke("nobody is there").await.unwrap());
            for task in waiting {
                task.await.unwrap();
            }
            let (left, _) = client.children(&path).await.unwrap();
            assert!(left.is_empty(), "{left:?}");
        }
    });
}

#[test]
fn many_readers_that_come_at_once_do_not_wait_for_each_other() {
    against_both(|scene| async move {
        let mut reading = Vec::new();
        for _ in 0..4 {
            let lock = ReadWriteLock::new(&scene.client().await, "/locks/a");
            for _ in 0..50 {
                reading.push(tokio::spawn(lock.read().into_future()));
            }
        }
        let mut guards = Vec::new();
        for reader in reading {
            guards.push(soon("a reader", reader).await.unwrap().unwrap());
        }
        let mut tokens: Vec<_> = guards.iter().map(|guard| guard.token()).collect();
        tokens.sort();
        tokens.dedup();
        assert_eq!(tokens.len(), 200, "each its own");
        let newest = tokens[199];
        let lock = ReadWriteLock::new(&scene.client().await, "/locks/a");
        let writer = tokio::spawn(lock.write().into_future());
        in_line(201, || lock.contenders()).await;
        drop(guards);
        let writer = soon("the writer", writer).await.unwrap().unwrap();
        assert!(writer.token() > newest);
    });
}

#[test]
fn a_lock_for_readers_is_told_from_others() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let lock = ReadWriteLock::new(&client, "/locks/a");
        let guard = lock.read().await.unwrap();
        let other = Mutex::new(&client, "/locks/a").acquire().await;
        assert_refused!(other, OtherRecipe { found, .. } if *found == Kind::ReadWriteLock);
        guard.release().await.unwrap();
        let java = lock.clone().naming(Naming::JavaRecipe);
        assert_refused!(java.read().await, InvalidArgument);
        is_free(java.write()).await;
    });
}
