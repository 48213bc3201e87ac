//! Multi and multiRead.

use super::conversation;
use crate::interop::wire::*;

#[test]
fn a_multi_that_succeeds_shows_each_state_in_turn() {
    conversation(|_, a| {
        a.call(multi(&[]));
        a.have(&["/m"]);
        a.call(multi(&[
            create("/m/p", 0),
            create("/m/p/c", 0),
            check("/m/p", 0),
            set_data("/m/p", b"xy", 0),
        ]));
        // Both have one zxid.
        a.call(exists("/m/p", false));
        a.call(exists("/m/p/c", false));
        a.call(multi(&[set_data("/m", b"a", 0), set_data("/m", b"bc", 1)]));
        a.call(multi(&[create("/m/t", 0), delete("/m/t", 0)]));
        a.call(multi(&[
            delete("/m/p/c", -1),
            create("/m/p/c", 0),
            set_data("/m/p/c", b"", 0),
        ]));
        // The parent's Stat counts the children on the way.
        a.call(multi(&[
            create("/m/1", 0),
            set_data("/m", b"", -1),
            create("/m/2", 1),
            set_data("/m", b"", -1),
            delete("/m/1", 0),
            set_data("/m", b"", -1),
        ]));
        a.call(multi(&[
            create("/m/s-", 3),
            create("/m/s-", 2),
            delete("/m/2", -1),
        ]));
        a.call(multi(&[create_container("/m/c", 4)]));
        a.call(multi(&[create_ttl("/m/ttl", 5, 60_000)]));
        a.call(multi(&[create2("/m/two", b"d", 0)]));
        a.call(get_children2("/m", false));
    });
}

#[test]
fn a_multi_that_fails_changes_nothing_and_says_which_operation_failed() {
    conversation(|_, a| {
        a.have(&["/m", "/m/k"]);
        a.quietly(create("/m/e", 1));
        a.quietly(create_acl("/m/shut", &[anyone(1 | ADMIN)]));
        for fails in [
            create("/m/k", 0),
            delete("/m/nop", -1),
            delete("/m", -1),
            set_data("/m", b"", 5),
            check("/m", 5),
            check("/m/nop", -1),
            create("/m/e/x", 0),
            set_data("/m/shut", b"", -1),
            create("/m//x", 0),
            create_acl("/m/x", &[]),
            create("/m/nop/x", 0),
            delete("/zookeeper", -1),
        ] {
            a.call(multi(&[create("/m/new", 0), fails, delete("/m/k", -1)]));
        }
        a.call(multi(&[create("/m/new", 0), create("/m/new", 0)]));
        a.call(multi(&[delete("/m/nop", -1), delete("/m/k", -1)]));
        a.call(multi(&[delete("/m/k", -1), delete("/m/nop", -1)]));
        a.call(multi(&[delete("/m/nop", -1)]));
        let shut = create_acl("/m/own", &[anyone(1)]);
        a.call(multi(&[shut, create("/m/own/x", 0)]));
        a.call(get_children2("/m", false));
    });
}

#[test]
fn a_multi_with_an_operation_that_does_not_belong_is_refused_as_a_whole() {
    conversation(|_, a| {
        a.have(&["/m"]);
        for request in [
            set_acl("/m", OPEN, -1),
            get_data("/m", false),
            get_children("/m", false),
            exists("/m", false),
            sync("/m"),
            multi(&[]),
            ping(),
            auth("digest", b"u:p"),
            add_watch("/m", 0),
            close_session(),
            // What only servers ask of each other, and what nobody does.
            Request::odd(20, Body::default().text("/m")),
            Request::odd(999, Body::default()),
        ] {
            a.call(bad_multi(&[create("/m/x", 0), request]));
        }
        let whole = multi(&[create("/m/x", 0)]);
        let without_end = whole.body.bytes.len() - 9;
        a.call(whole.clone().cut_to(without_end));
        a.call(whole.cut_to(20));
        a.call(get_children("/m", false));
    });
}

#[test]
fn a_multi_read_answers_each_operation_by_itself() {
    conversation(|talk, a| {
        a.quietly(create_data("/r", b"data"));
        a.have(&["/r/k"]);
        a.quietly(create_acl("/r/shut", &[anyone(ALL - 1)]));
        a.call(multi_read(&[]));
        a.call(multi_read(&[
            get_data("/r", false),
            get_children("/r", false),
            get_data("/nop", false),
            get_data("/r/shut", false),
            get_children("/r/shut", false),
            get_data("/r/k", false),
        ]));
        // Quorate also takes exists, getChildren2 and watches: `tests/end-to-end/single_server/extensions.rs` has those.
        let mut b = talk.connect("b");
        for does_not_belong in [get_acl("/r"), create("/r/new", 0)] {
            b.call(multi_read(&[get_data("/r", false), does_not_belong]));
        }
        b.call(exists("/r/new", false));
    });
}
