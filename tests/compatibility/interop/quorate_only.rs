//! What Quorate promises beyond, or other than, Apache ZooKeeper 3.8: nothing to compare with.
//!
//! Mostly what 3.9 does and 3.8.0 does not, and holes of ZooKeeper that Quorate does not have.

use quorate_tests::prerequisites::{Need, require};
use quorate_tests::server::Product;
use quorate_tests::subjects::{Server, Settings};

use crate::interop::programs::{python, transcript};
use crate::interop::wire::*;

/// Runs `script` against a fresh Quorate, with a connection that has a session, and expects exactly these
/// lines.
fn expect(script: impl FnOnce(&Conversation, &mut Connection), lines: &[&str]) {
    let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
    let talk = Conversation::new(server.address());
    script(&talk, &mut talk.connect("a"));
    assert_eq!(talk.into_lines(), lines);
}

#[test]
fn an_event_carries_the_zxid_of_its_transaction() {
    expect(
        |talk, a| {
            a.have(&["/e"]);
            a.quietly(get_data("/e", true));
            a.send(set_data("/e", b"", -1));
            let event = a.zxid_of_next_frame();
            let reply = a.zxid_of_next_frame();
            talk.note(format!("the same: {}", event == reply && event > Some(0)));
        },
        &["the same: true"],
    );
}

#[test]
fn operations_meant_for_servers_are_unknown_to_clients() {
    expect(
        |talk, a| {
            a.have(&["/kept"]);
            a.quietly(create_container("/container", 4));
            let delete_container = |path| (20, Body::default().text(path));
            for (op, body) in [
                delete_container("/kept"),
                delete_container("/container"),
                // createSession, a check outside of a multi, and an error.
                (-10, Body::default().int(1_000)),
                (13, check("/kept", 0).body),
                (-1, Body::default()),
            ] {
                let mut b = talk.connect("b");
                b.send(Request::odd(op, body));
                talk.note(format!("{op}: {:?}", b.error_of_next_frame()));
            }
            a.call(get_children("/", false));
        },
        &[
            "20: Some(-6)",
            "20: Some(-6)",
            "-10: Some(-6)",
            "13: Some(-6)",
            "-1: Some(-6)",
            "a children /: ok [\"container\", \"kept\", \"zookeeper\"]",
        ],
    );
}

#[test]
fn an_unknown_operation_costs_nobody_the_connection() {
    expect(
        |_, a| {
            a.quietly(get_data("/", true));
            a.call(Request::odd(999, Body::default()));
            a.call(create("/alive", 1));
            a.call(set_data("/", b"", -1));
        },
        &[
            "a op 999: error -6",
            "a create /alive: ok /alive",
            "a event: data changed /",
            "a set /: ok [c=0 m=z2 p=z1 times=0/now v=1,0,0 length=0 children=2]",
        ],
    );
}

#[test]
fn a_negative_ttl_in_a_mode_without_one_is_survived() {
    expect(
        |talk, a| {
            for flags in 0..=4 {
                a.send(create_ttl(&format!("/t{flags}"), flags, -1));
                // Refused or created: ZooKeeper 3.8.0 offers no answer to copy, it stops serving.
                talk.note(format!("answered: {}", a.error_of_next_frame().is_some()));
            }
            talk.connect("b").call(ping());
        },
        &[&["answered: true"; 5][..], &["b ping: ok"]].concat(),
    );
}

#[test]
fn watches_of_different_modes_live_side_by_side() {
    expect(
        |_, a| {
            a.have(&["/w"]);
            for watch in [
                add_watch("/w", 0),
                add_watch("/w", 1),
                get_data("/w", true),
                get_children("/w", true),
            ] {
                a.quietly(watch);
            }
            for kind in 1..=5 {
                a.call(check_watches("/w", kind));
            }
            // One event, also the second time: the persistent ones stay.
            a.call(set_data("/w", b"", -1));
            a.call(set_data("/w", b"", -1));
            // A child: for itself, and for its parent.
            a.call(create("/w/k", 0));
            a.quietly(remove_watches("/w", 4));
            // The recursive one alone, and then none.
            a.call(set_data("/w", b"", -1));
            a.quietly(remove_watches("/w", 5));
            a.call(set_data("/w", b"", -1));
            a.call(check_watches("/w", 3));
        },
        &[
            "a check watches of kind 1 on /w: ok",
            "a check watches of kind 2 on /w: ok",
            "a check watches of kind 3 on /w: ok",
            "a check watches of kind 4 on /w: ok",
            "a check watches of kind 5 on /w: ok",
            "a event: data changed /w",
            "a set /w: ok [c=z1 m=z2 p=z1 times=now/now v=1,0,0 length=0 children=0]",
            "a event: data changed /w",
            "a set /w: ok [c=z1 m=z3 p=z1 times=now/now v=2,0,0 length=0 children=0]",
            "a event: created /w/k",
            "a event: children changed /w",
            "a create /w/k: ok /w/k",
            "a event: data changed /w",
            "a set /w: ok [c=z1 m=z5 p=z4 times=now/now v=3,1,0 length=0 children=1]",
            "a set /w: ok [c=z1 m=z6 p=z4 times=now/now v=4,1,0 length=0 children=1]",
            "a check watches of kind 3 on /w: error -121",
        ],
    );
}

#[test]
fn whether_a_closed_znode_exists_is_for_readers_only() {
    expect(
        |_, a| {
            a.quietly(create_acl("/shut", &[anyone(ALL - READ)]));
            a.call(exists("/shut", false));
            a.call(exists("/shut/nothing", false));
        },
        &[
            "a exists /shut: error -102",
            "a exists /shut/nothing: error -101",
        ],
    );
}

/// Kazoo takes the empty answer for a reason to go on, and does so for ever against Apache ZooKeeper.
#[test]
fn kazoo_is_told_that_nobody_can_log_in_where_there_are_no_users() {
    require(&[Need::Kazoo("2.11."), Need::PureSasl]);
    let settings = Settings::default();
    let server = Server::start(Product::Quorate, &settings).unwrap();
    let printed = transcript(&server, python("sasl_without_users.py"));
    assert_eq!(
        printed,
        ["who logs in: error AuthFailedError", "who does not: True"]
    );
}
