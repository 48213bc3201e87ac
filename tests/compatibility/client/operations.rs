//! Every operation, and what it answers.

use std::time::Duration;

use quorate_client::{
    AclEntry, Client, Done, Error, Outcome, Perms, Read, Reason, SessionState, digest_id,
};
use quorate_tests::client_scene::against_both;
use quorate_tests::this_test::{assert_begins, assert_has};

#[test]
fn a_znode_is_created_read_set_and_deleted() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let created = client.create("/a", b"one").await.unwrap();
        assert_eq!(created.path, "/a");
        assert_eq!(created.stat.version, 0);
        let (data, stat) = client.get("/a").await.unwrap();
        assert_eq!((&data[..], stat.czxid), (&b"one"[..], created.stat.czxid));
        let set = client.set("/a", b"two").if_version(0).await.unwrap();
        assert_eq!(set.version, 1);
        let error = client.set("/a", b"x").if_version(0).await.unwrap_err();
        assert!(error.is(Reason::BadVersion), "{error}");
        assert_eq!(error.outcome(), Outcome::NotApplied);
        assert_eq!(client.children("/").await.unwrap().0, ["a"]);
        client.delete("/a").if_version(1).await.unwrap();
        assert_eq!(client.exists("/a").await.unwrap(), None);
        let error = client.get("/a").await.unwrap_err();
        assert!(
            matches!(
                error,
                Error::Refused {
                    reason: Reason::NoNode,
                    ..
                }
            ),
            "{error}"
        );
        assert_has(&error.to_string(), "get /a");
    });
}

#[test]
fn every_mode_creates_what_it_says() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let session = client.session().unwrap().get();
        let ephemeral = client.create("/e", b"").ephemeral().await.unwrap();
        assert_eq!(ephemeral.stat.ephemeral_owner, session);
        let first = client.create("/s-", b"").sequential().await.unwrap();
        let second = client.create("/s-", b"").ephemeral().sequential();
        let second = second.await.unwrap();
        assert_eq!(first.path.len(), "/s-0000000000".len());
        assert!(second.path > first.path);
        let below = client.create("/", b"").sequential().await.unwrap();
        assert_begins(&below.path, "/0000");
        client.create("/c", b"").container().await.unwrap();
        let ttl = client.create("/ttl", b"").ttl(Duration::from_secs(3600));
        let ttl = ttl.await.unwrap();
        assert_ne!(ttl.stat.ephemeral_owner, session);
        let named = client.ephemerals("/").await.unwrap();
        assert_eq!(named.len(), 2);
        assert!(named.contains(&"/e".to_owned()) && named.contains(&second.path));
        let create = || client.create("/x", b"");
        for contradiction in [
            create().ephemeral().container(),
            create().ephemeral().ttl(Duration::from_secs(1)),
            create().ttl(Duration::ZERO),
        ] {
            let error = contradiction.await.unwrap_err();
            assert!(matches!(error, Error::InvalidArgument { .. }), "{error}");
        }
        let error = client.create("/e/child", b"").await.unwrap_err();
        assert!(error.is(Reason::NoChildrenForEphemerals), "{error}");
    });
}

#[test]
fn invalid_paths_and_large_requests_are_refused_without_asking() {
    against_both(|scene| async move {
        let client = scene.client().await;
        for path in ["", "a", "/a/", "//", "/a/../b", "/\0"] {
            let error = client.get(path).await.unwrap_err();
            let is_known = matches!(error, Error::InvalidPath { .. });
            assert!(is_known, "{path:?}: {error}");
            let two = client.transaction().delete("/ok").delete(path);
            let error = two.await.unwrap_err();
            assert_eq!(error.target().index(), Some(1), "{path:?}: {error}");
        }
        let error = client.create("/large", vec![0; 2 << 20]).await.unwrap_err();
        assert!(matches!(error, Error::TooLarge { .. }), "{error}");
        assert_eq!(error.outcome(), Outcome::NotApplied);
        let largest = vec![7; 1_000_000];
        client.create("/large", &largest).await.unwrap();
        assert_eq!(client.get("/large").await.unwrap().0, largest);
        assert!(matches!(client.state(), SessionState::Connected { .. }));
    });
}

#[test]
fn a_transaction_is_done_as_a_whole_or_names_what_failed() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.create("/epoch", b"").await.unwrap();
        let done = client
            .transaction()
            .check("/epoch")
            .if_version(0)
            .create("/job-", b"body")
            .sequential()
            .set("/epoch", b"1")
            .if_version(0)
            .create("/gone", b"")
            .delete("/gone")
            .await
            .unwrap();
        let job = done.created(1).unwrap();
        assert_begins(&job.path, "/job-0000");
        assert_eq!(done.set(2).unwrap().version, 1);
        assert_eq!(done.results()[0], Done::Checked);
        assert_eq!(done.results()[4], Done::Deleted);
        let error = client
            .transaction()
            .create("/undone", b"")
            .check("/epoch")
            .if_version(0)
            .delete("/epoch")
            .await
            .unwrap_err();
        assert!(error.is(Reason::BadVersion), "{error}");
        assert_eq!(error.target().index(), Some(1));
        assert_eq!(error.target().path(), "/epoch");
        assert_eq!(client.exists("/undone").await.unwrap(), None);
        assert_eq!(client.transaction().await.unwrap().results(), []);
        let error = client.transaction().ephemeral().await.unwrap_err();
        assert!(matches!(error, Error::InvalidArgument { .. }), "{error}");
    });
}

#[test]
fn several_reads_are_answered_each_for_itself() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.create("/a", b"data").await.unwrap();
        client.create("/a/b", b"").await.unwrap();
        let reads = client.read_many().get("/a").children("/a").get("/none");
        let found = reads.await.unwrap();
        assert!(
            matches!(&found[0], Read::Data(data, stat) if data == "data" && stat.num_children == 1)
        );
        assert_eq!(found[1], Read::Children(vec!["b".to_owned()]));
        assert_eq!(found[2], Read::Failed(Reason::NoNode));
    });
}

#[test]
fn requests_are_done_in_the_order_of_sending_whatever_is_awaited_first() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.create("/n", 0_u32.to_be_bytes()).await.unwrap();
        let mut reads = Vec::new();
        for number in 1..500_u32 {
            let set = client.set("/n", number.to_be_bytes()).send();
            reads.push((number, client.get("/n").send()));
            // Its answer is lost, not the write.
            if number % 3 == 0 {
                drop(set);
            } else {
                reads.push((number, client.get("/n").send()));
                tokio::spawn(set);
            }
        }
        reads.reverse();
        for (number, read) in reads {
            let (data, _) = read.await.unwrap();
            // A set that was dropped before it was sent was not done.
            let read = u32::from_be_bytes(data[..].try_into().unwrap());
            let is_lost = number % 3 == 0 && read + 1 == number;
            assert!(read == number || is_lost, "{number} {read}");
        }
    });
}

#[test]
fn subtrees_are_made_listed_and_deleted() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.ensure_path("/a/b/c").await.unwrap();
        client.ensure_path("/a/b/c").await.unwrap();
        client.ensure_path("/a/b/d").await.unwrap();
        let many = (0..600).map(|number| client.create(&format!("/a/b/c/{number}"), b"").send());
        for create in many.collect::<Vec<_>>() {
            create.await.unwrap();
        }
        let all = client.list_recursive("/a").await.unwrap();
        assert_eq!(all.len(), 604);
        assert_eq!(&all[..2], ["/a", "/a/b"]);
        assert_eq!(client.count_descendants("/a").await.unwrap(), 603);
        client.delete_recursive("/a").await.unwrap();
        client.delete_recursive("/a").await.unwrap();
        assert_eq!(client.children("/").await.unwrap().0, [""; 0]);
    });
}

#[test]
fn acls_hold_for_those_who_have_not_proved_who_they_are() {
    against_both(|scene| async move {
        let stranger = scene.client().await;
        let builder = scene.builder().authenticate("digest", b"ann:secret");
        let ann = builder.connect().await.unwrap();
        let id = digest_id(b"ann:secret");
        let only_ann = [AclEntry::new(Perms::ALL, "digest", &id)];
        ann.create("/hers", b"x").acl(only_ann).await.unwrap();
        let error = stranger.get("/hers").await.unwrap_err();
        assert!(error.is(Reason::NoAuth), "{error}");
        assert_eq!(&ann.get("/hers").await.unwrap().0[..], b"x");
        let proof = stranger.authenticate("digest", b"ann:secret");
        proof.await.unwrap();
        assert_eq!(&stranger.get("/hers").await.unwrap().0[..], b"x");
        let (acl, stat) = ann.acl("/hers").await.unwrap();
        assert_eq!((acl.len(), stat.aversion), (1, 0));
        let set = ann.set_acl("/hers", [AclEntry::open()]).if_version(0);
        assert_eq!(set.await.unwrap().aversion, 1);
        let who = ann.who_am_i().await.unwrap();
        let is_ann =
            |(scheme, user): &(String, String)| scheme == "digest" && user.starts_with("ann");
        assert!(who.iter().any(is_ann), "{who:?}");
    });
}

#[test]
fn a_chroot_is_made_on_request_and_hides_what_is_above() {
    against_both(|scene| async move {
        let connect_string = format!("{}/new/root", scene.connect_string());
        let plain = Client::connect(&connect_string).await.unwrap();
        let error = plain.create("/a", b"").await.unwrap_err();
        assert!(error.is(Reason::NoNode), "{error}");
        let builder = Client::builder(&connect_string).create_chroot(true);
        let client = builder.connect().await.unwrap();
        assert_eq!(client.create("/a", b"").await.unwrap().path, "/a");
        let below = client.with_chroot("/a").unwrap();
        assert_eq!(below.session(), client.session());
        below.create("/b", b"deep").await.unwrap();
        assert_eq!(&plain.get("/a/b").await.unwrap().0[..], b"deep");
        let outside = scene.client().await;
        assert_eq!(&outside.get("/new/root/a/b").await.unwrap().0[..], b"deep");
        client.members().await.unwrap();
    });
}

#[test]
fn a_protected_create_can_be_told_by_its_mark() {
    against_both(|scene| async move {
        let client = scene.client().await;
        let seat = || client.create("/lock-", b"").sequential();
        let created = seat().ephemeral().protected().await.unwrap();
        let name = &created.path[1..];
        assert_begins(name, "_c_");
        assert_has(name, "-lock-0");
        drop(seat().delete_if_dropped().send());
        client.delete(&created.path).guaranteed().await.unwrap();
        client.delete(&created.path).guaranteed().await.unwrap();
        // Whether it was sent or not, in the end it is not there.
        let mut watch = client.watch("/").await.unwrap();
        client.sync("/").await.unwrap();
        while !client.children("/").await.unwrap().0.is_empty() {
            watch.next().await.unwrap();
        }
    });
}

#[test]
fn the_last_zxid_is_never_older_than_an_answer_that_the_caller_has() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.create("/a", b"").await.unwrap();
        for _ in 0..500 {
            let stat = client.set("/a", b"").await.unwrap();
            assert!(client.last_zxid() >= stat.mzxid);
        }
    });
}
