//! Watches: what fires, to whom, in which order, and what a reconnect brings back.

use super::conversation;
use crate::interop::wire::*;

#[test]
fn a_change_fires_the_watches_it_should_once_and_before_its_own_answer() {
    conversation(|talk, a| {
        let mut b = talk.connect("b");
        // Of these the first alone leaves a watch.
        a.call(exists("/w", true));
        a.call(get_data("/w", true));
        a.call(get_children("/w", true));
        b.call(create("/w", 0));
        a.settle();
        a.call(set_data("/w", b"", -1));
        // Two watches on one znode: one event, and none for the next set.
        a.call(get_data("/w", true));
        a.call(exists("/w", true));
        a.call(set_data("/w", b"1", -1));
        a.call(set_data("/w", b"2", -1));
        // A new ACL fires none, nor does what fails.
        a.call(get_data("/w", true));
        a.call(set_acl("/w", OPEN, -1));
        a.call(set_data("/w", b"", 77));
        a.call(multi(&[set_data("/w", b"", -1), delete("/nop", -1)]));
        // Children that come, and neither their data nor theirs.
        a.call(get_children("/w", true));
        a.call(create("/w/k", 0));
        a.call(get_children2("/w", true));
        a.call(set_data("/w/k", b"", -1));
        a.call(create("/w/k/g", 0));
        a.call(delete("/w/k/g", -1));
        // One that goes: an event for it and one for its parent, and then nothing is left.
        a.call(get_data("/w/k", true));
        a.call(get_children("/w/k", true));
        a.call(delete("/w/k", -1));
        a.call(create("/w/k", 0));
        a.call(get_children("/w/k", true));
        a.call(delete("/w/k", -1));
        // Changes of one multi, in their order.
        a.call(exists("/w/k", true));
        a.call(multi(&[create("/w/k", 0), delete("/w/k", -1)]));
        a.call(get_data("/w", true));
        a.call(get_children("/w", true));
        a.call(multi(&[
            create("/w/1", 0),
            set_data("/w", b"", -1),
            create("/w/2", 0),
            delete("/w/1", -1),
        ]));
        b.settle();
        a.settle();
    });
}

#[test]
fn watches_of_several_connections_fire_each_for_itself() {
    conversation(|talk, a| {
        let mut b = talk.connect("b");
        a.have(&["/t"]);
        for _ in 0..3 {
            a.call(get_data("/t", true));
        }
        b.call(get_data("/t", true));
        b.call(get_children("/t", true));
        a.call(set_data("/t", b"", -1));
        b.settle();
        a.call(create("/t/k", 0));
        b.settle();
        a.call(exists("/t/k", true));
        b.call(get_children("/t", true));
        b.call(delete("/t/k", -1));
        a.settle();
        b.settle();
    });
}

#[test]
fn persistent_watches_stay_and_recursive_ones_cover_what_is_below() {
    conversation(|talk, a| {
        let [mut persistent, mut recursive] = ["p", "r"].map(|name| talk.connect(name));
        persistent.call(add_watch("/a", 0));
        recursive.call(add_watch("/a", 1));
        for request in [
            create("/a", 0),
            set_data("/a", b"", -1),
            set_data("/a", b"", -1),
            create("/a/b", 0),
            create("/a/b/c", 0),
            set_data("/a/b/c", b"", -1),
            delete("/a/b/c", -1),
            create("/ab", 0),
            set_acl("/a", OPEN, -1),
            multi(&[
                create("/a/m", 0),
                set_data("/a/m", b"", -1),
                delete("/a/m", -1),
            ]),
            delete("/a/b", -1),
            delete("/a", -1),
            create("/a", 0),
        ] {
            a.call(request);
            persistent.settle();
            recursive.settle();
        }
        for mode in [-1, 2, 7] {
            persistent.call(add_watch("/a", mode));
        }
        persistent.call(add_watch("no path", 0));
        persistent.call(add_watch("/a//b/", 1));
        recursive.call(add_watch("/", 1));
        a.call(create("/else", 0));
        recursive.settle();
        a.call(create("/zookeeper/else", 0));
        recursive.settle();
    });
}

#[test]
fn a_recursive_watch_and_a_child_watch_on_one_path_both_fire() {
    conversation(|_, a| {
        a.have(&["/b"]);
        a.call(add_watch("/", 1));
        a.call(get_children("/b", true));
        a.call(create("/b/k", 0));
        a.call(create("/b/l", 0));
        a.call(get_data("/b/k", true));
        a.call(set_data("/b/k", b"", -1));
        a.call(set_data("/b/k", b"", -1));
    });
}

#[test]
fn a_watch_can_be_looked_for_and_removed() {
    conversation(|talk, a| {
        a.have(&["/k"]);
        let probe = |a: &mut Connection| {
            for kind in 1..=3 {
                a.call(check_watches("/k", kind));
            }
        };
        probe(a);
        a.call(get_data("/k", true));
        probe(a);
        a.call(remove_watches("/k", 1));
        a.call(remove_watches("/k", 2));
        probe(a);
        a.call(get_children("/k", true));
        probe(a);
        a.call(remove_watches("/k", 3));
        probe(a);
        // On a znode that is yet to come.
        a.call(exists("/gone", true));
        a.call(check_watches("/gone", 2));
        a.call(remove_watches("/gone", 2));
        a.call(create("/gone", 0));
        // Persistent and recursive ones, which then fire no more.
        a.call(add_watch("/k", 0));
        a.call(check_watches("/k", 3));
        a.call(remove_watches("/k", 3));
        a.call(set_data("/k", b"", -1));
        a.call(add_watch("/k", 1));
        a.call(check_watches("/k", 3));
        a.call(check_watches("/k/x", 3));
        a.call(remove_watches("/k", 3));
        a.call(create("/k/x", 0));
        for kind in [0, 6, -1, 99] {
            a.call(check_watches("/k", kind));
            a.call(remove_watches("/k", kind));
        }
        // One of another connection.
        let [mut b, mut c] = ["b", "c"].map(|name| talk.connect(name));
        b.call(get_data("/k", true));
        c.call(check_watches("/k", 3));
        c.call(remove_watches("/k", 3));
        a.call(set_data("/k", b"", -1));
        b.settle();
    });
}

#[test]
fn set_watches_tells_what_was_missed_and_registers_the_rest() {
    conversation(|talk, a| {
        a.have(&["/same", "/changed", "/kids", "/here", "/late"]);
        a.quietly(set_data("/same", b"1", -1));
        let seen = a.last_zxid;
        a.quietly(set_data("/changed", b"1", -1));
        a.have(&["/kids/k", "/late/k"]);
        a.quietly(delete("/late/k", -1));
        let watches: [&[&str]; 5] = [
            &["/same", "/changed", "/kids", "/gone"],
            &["/never", "/here", "/changed"],
            &["/same", "/kids", "/late", "/gone2"],
            &["/same", "/gone", "/never"],
            &["/kids", "/gone"],
        ];
        // By setWatches, which has three lists, and by setWatches2.
        for lists in [3, 5] {
            let mut b = talk.connect("b");
            for only in 0..lists {
                let mut chosen: Vec<&[&str]> = vec![&[]; lists];
                chosen[only] = watches[only];
                b.call(set_watches(seen, &chosen));
            }
            for request in [
                set_data("/same", b"2", -1),
                create("/same/kid", 0),
                create("/never", 0),
                set_data("/kids", b"2", -1),
                delete("/same/kid", -1),
                delete("/never", -1),
            ] {
                a.quietly(request);
                b.settle();
            }
        }
        let mut b = talk.connect("b");
        b.call(set_watches(0, &[&["/same"], &[], &["/same"]]));
        b.call(set_watches(i64::MAX, &[&["/same"], &[], &["/same"]]));
        b.call(multi(&[set_data("/same", b"", -1), create("/same/x", 0)]));
        let none = set_watches(0, &[&[], &[], &[], &[], &[]]);
        b.call(none.clone());
        let short = Body::default().long(0).int(0).int(0).int(0);
        b.call(none.with_body("with three lists", short));
    });
}

#[test]
fn an_event_reaches_only_those_who_may_read() {
    conversation(|talk, a| {
        let mut w = talk.connect("w");
        w.have(&["/top"]);
        a.call(add_watch("/top", 1));
        w.call(create_acl("/top/secret", &[anyone(ALL - READ)]));
        a.settle();
        w.call(set_data("/top/secret", b"", -1));
        a.settle();
        w.call(create("/top/plain", 0));
        a.settle();
        a.call(get_data("/top/plain", true));
        w.call(set_acl("/top/plain", &[anyone(WRITE)], -1));
        w.call(set_data("/top/plain", b"", -1));
        a.settle();
        w.call(delete("/top/plain", -1));
        w.call(delete("/top/secret", -1));
        a.settle();
    });
}
