use quorate_protocol::{Perms, Stat};

use super::*;

const OPEN: AclId = AclId::OPEN;

fn session(id: i64) -> SessionId {
    SessionId::new(id).expect("it is not 0")
}

fn znode(zxid: i64) -> StoredZnode<'static> {
    StoredZnode {
        data: Some(b"old"),
        acl: OPEN,
        kind: Kind::Persistent,
        czxid: Zxid(zxid),
        mzxid: Zxid(zxid),
        ctime: 1,
        mtime: 1,
        version: 0,
        aversion: 0,
        children_created: 0,
        pzxid: Zxid(zxid),
    }
}

fn create(path: &str, zxid: i64, siblings_created: u64) -> StoredCreate<'_> {
    StoredCreate {
        path,
        data: Some(b"new"),
        acl: vec![Acl::world(Perms::ALL)],
        kind: Kind::Persistent,
        zxid: Zxid(zxid),
        time_ms: zxid,
        siblings_created: Some(siblings_created),
    }
}

fn stat(state: &State, path: &str) -> Stat {
    state.stat(path).unwrap_or_else(|| panic!("no {path}"))
}

#[track_caller]
fn finished(builder: StateBuilder, last_zxid: i64) -> State {
    let state = builder.finish(Zxid(last_zxid));
    assert_eq!(state.audit(9), []);
    state
}

#[test]
fn nothing_added_is_the_state_at_birth() {
    let state = finished(StateBuilder::new(), 0);
    assert_eq!(state.digest(), State::new().digest());
}

#[test]
fn a_stored_znode_keeps_every_field() {
    let mut builder = StateBuilder::new();
    let acl = builder.number_acl(vec![Acl::accepted_elsewhere(
        Perms::READ,
        quorate_protocol::Id::new("sasl", "kafka"),
    )]);
    let stored = StoredZnode {
        data: None,
        acl,
        kind: Kind::Ttl(7),
        czxid: Zxid(3),
        mzxid: Zxid(5),
        ctime: 10,
        mtime: 11,
        version: 12,
        aversion: 13,
        children_created: 14,
        pzxid: Zxid(6),
    };
    builder.add("/a", &stored).unwrap();
    let state = finished(builder, 9);
    let expected = Stat {
        czxid: Zxid(3),
        mzxid: Zxid(5),
        ctime: 10,
        mtime: 11,
        version: 12,
        cversion: 28,
        aversion: 13,
        ephemeral_owner: 0,
        data_length: 0,
        num_children: 0,
        pzxid: Zxid(6),
    };
    assert_eq!(stat(&state, "/a"), expected);
    assert_eq!(state.node_acl("/a").unwrap()[0].id().id, "kafka");
    assert_eq!(state.reapable(19, 0, 9), ["/a"], "its time to live counts");
}

/// In any order that has parents first, not only depth first.
#[test]
fn znodes_find_their_parents_wherever_they_are() {
    let mut builder = StateBuilder::new();
    let paths = [
        "/a",
        "/a/b",
        "/a/b/c",
        "/a/b2",
        "/ab",
        "/a/b/d",
        "/ab/b",
        "/zookeeper/x",
        "/a/b/c/e",
    ];
    for path in paths {
        builder.add(path, &znode(1)).unwrap();
    }
    let state = finished(builder, 1);
    for path in paths {
        assert_eq!(stat(&state, path).czxid, Zxid(1), "{path}");
    }
    assert_eq!(stat(&state, "/a/b").num_children, 2);
}

#[test]
fn what_does_not_fit_is_refused() {
    let mut builder = StateBuilder::new();
    builder.open_session(session(1), Password::default(), 1);
    let ephemeral = StoredZnode {
        kind: Kind::Ephemeral(session(1)),
        ..znode(1)
    };
    builder.add("/e", &ephemeral).unwrap();
    for (path, stored, error) in [
        ("/e", znode(1), BuildError::Twice),
        ("/e/a", znode(1), BuildError::EphemeralParent),
        ("/x/y", znode(1), BuildError::NoParent),
        ("x", znode(1), BuildError::BadPath),
        ("/x/", znode(1), BuildError::BadPath),
        ("//x", znode(1), BuildError::BadPath),
        ("x/y", znode(1), BuildError::BadPath),
        ("/x\0", znode(1), BuildError::BadPath),
        ("/zookeeper", ephemeral, BuildError::System),
    ] {
        assert_eq!(builder.add(path, &stored), Err(error), "{path:?}");
    }
    assert_eq!(
        builder.delete("/zookeeper/quota", Zxid(2)),
        Err(BuildError::System)
    );
    assert_eq!(builder.delete("/", Zxid(2)), Err(BuildError::BadPath));
    finished(builder, 2);
}

/// The snapshot has `/p` with a child of zxid 8 that took the place of one of zxid 5, and a log that
/// begins with 4 says it all again.
#[test]
fn a_log_makes_a_fuzzy_snapshot_right() {
    let mut builder = StateBuilder::new();
    let parent = StoredZnode {
        children_created: 2,
        pzxid: Zxid(8),
        ..znode(1)
    };
    builder.add("/p", &parent).unwrap();
    builder.add("/p/c", &znode(8)).unwrap();
    builder.add("/p/c/later", &znode(9)).unwrap();
    assert_eq!(builder.newest(), Zxid(9));

    builder.create(create("/gone/child", 4, 1)).unwrap();
    builder.create(create("/p/c", 5, 1)).unwrap();
    builder.set_data("/p/c", Some(b"set"), 1, Zxid(6), 6);
    builder.delete("/p/c", Zxid(7)).unwrap();
    builder.create(create("/p/c", 8, 2)).unwrap();
    builder.create(create("/p/c/later", 9, 1)).unwrap();
    let state = finished(builder, 9);

    let parent = stat(&state, "/p");
    assert_eq!((parent.cversion, parent.pzxid), (3, Zxid(8)));
    let child = stat(&state, "/p/c");
    assert_eq!((child.czxid, child.version), (Zxid(8), 0));
    assert_eq!((child.cversion, child.pzxid), (1, Zxid(9)));
    assert!(state.stat("/gone").is_none());
}

#[test]
fn ephemerals_go_with_their_session_and_without_one() {
    let mut builder = StateBuilder::new();
    builder.open_session(session(1), Password::default(), 1);
    builder.open_session(session(-2), Password::default(), 1);
    for (path, owner) in [("/one", 1), ("/two", -2), ("/nobody", 3)] {
        let kind = Kind::Ephemeral(session(owner));
        builder
            .add(path, &StoredZnode { kind, ..znode(1) })
            .unwrap();
    }
    builder.end_session(session(1), Zxid(5));
    let state = finished(builder, 7);
    assert!(state.stat("/one").is_none() && state.stat("/nobody").is_none());
    assert_eq!(stat(&state, "/two").ephemeral_owner, -2);
    assert_eq!(stat(&state, "/").pzxid, Zxid(7));
    assert_eq!(state.session_count(), 1);
}

#[test]
fn containers_go_once_they_had_a_child() {
    let container = StoredZnode {
        kind: Kind::Container,
        ..znode(1)
    };
    let mut builder = StateBuilder::new();
    builder.add("/used", &container).unwrap();
    builder.add("/in-use", &container).unwrap();
    builder.add("/unused", &container).unwrap();
    for path in ["/used/a", "/in-use/a"] {
        builder.create(create(path, 2, 1)).unwrap();
    }
    builder.delete("/used/a", Zxid(3)).unwrap();
    assert_eq!(finished(builder, 3).reapable(9, 0, 9), ["/used"]);
}

#[test]
fn one_clean_up_lists_a_bounded_number_of_long_paths() {
    let expired = StoredZnode {
        kind: Kind::Ttl(1),
        ..znode(1)
    };
    for (parent_bytes, listed) in [(10, 20), (300_000, 4), (2 << 20, 1)] {
        let parent = format!("/{}", "p".repeat(parent_bytes));
        let mut builder = StateBuilder::new();
        builder.add(&parent, &znode(1)).unwrap();
        for number in 0..20 {
            builder
                .add(&format!("{parent}/{number}"), &expired)
                .unwrap();
        }
        assert_eq!(builder.finish(Zxid(1)).reapable(9, 0, 100).len(), listed);
    }
}

#[test]
fn quotas_are_counted_when_all_is_there() {
    let mut builder = StateBuilder::new();
    builder.add("/zookeeper/quota/q", &znode(1)).unwrap();
    let limits = StoredZnode {
        data: Some(b"count=1,bytes=-1=;byteHardLimit=-1;countHardLimit=3"),
        ..znode(1)
    };
    builder
        .add("/zookeeper/quota/q/zookeeper_limits", &limits)
        .unwrap();
    builder
        .add("/zookeeper/quota/q/zookeeper_stats", &znode(1))
        .unwrap();
    builder.add("/q", &znode(1)).unwrap();
    builder.create(create("/q/a", 2, 1)).unwrap();
    let view = finished(builder, 2).view();
    let mut stats = None;
    view.for_each_znode(|path, znode| {
        if path.ends_with("zookeeper_stats") {
            stats = znode.data.map(<[u8]>::to_vec);
        }
        Ok::<_, ()>(())
    })
    .unwrap();
    assert_eq!(stats.as_deref(), Some(&b"count=2,bytes=6"[..]));
}

#[test]
fn numbers_of_sequential_znodes_do_not_come_again() {
    let mut builder = StateBuilder::new();
    builder.add("/p", &znode(1)).unwrap();
    for path in ["/p/a", "/p/b", "/p/c"] {
        builder.add(path, &znode(2)).unwrap();
    }
    let state = finished(builder, 2);
    assert_eq!(stat(&state, "/p").cversion, 3);
}

#[test]
fn a_walk_shows_what_a_builder_was_given() {
    let mut builder = StateBuilder::new();
    let acl = builder.number_acl(vec![Acl::world(Perms::READ), Acl::world(Perms::WRITE)]);
    builder.add("/a", &znode(1)).unwrap();
    builder
        .add("/a/b", &StoredZnode { acl, ..znode(2) })
        .unwrap();
    builder.add("/c", &znode(3)).unwrap();
    let state = finished(builder, 3);
    let view = state.view();

    let mut copy = StateBuilder::new();
    let mut paths = Vec::new();
    view.for_each_znode(|path, znode| {
        paths.push(path.to_owned());
        let acl = copy.number_acl(view.acl(znode.acl).to_vec());
        copy.add(path, &StoredZnode { acl, ..*znode })
    })
    .unwrap();
    assert_eq!(paths.len() as u64, view.znode_count());
    assert_eq!(paths[0], "/");
    assert_eq!(view.acls().count(), 3);
    assert_eq!(finished(copy, 3).digest(), state.digest());
}

#[test]
fn a_part_is_walked_in_the_order_of_its_names() {
    let mut builder = StateBuilder::new();
    for path in ["/b", "/b/z", "/b/a", "/b-", "/b/a/x", "/b/a-", "/a"] {
        builder.add(path, &znode(1)).unwrap();
    }
    let view = finished(builder, 1).view();
    let walk = |top: &str| {
        let mut paths = Vec::new();
        let walked = view.for_each_znode_below(top, |path, _, stat| {
            paths.push((path.to_owned(), stat.num_children));
            Ok::<_, ()>(())
        });
        walked.unwrap();
        paths
    };
    let expected = [
        ("/b", 3),
        ("/b/a", 1),
        ("/b/a/x", 0),
        ("/b/a-", 0),
        ("/b/z", 0),
    ];
    assert_eq!(
        walk("/b"),
        expected.map(|(path, count)| (path.to_owned(), count))
    );
    assert_eq!(walk("/b/a-"), [("/b/a-".to_owned(), 0)]);
    assert_eq!(walk("/b/nothing"), []);
    assert_eq!(walk("/")[0].0, "/");
    assert_eq!(walk("/").len() as u64, view.znode_count());
}
