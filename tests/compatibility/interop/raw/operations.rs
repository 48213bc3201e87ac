//! What operations do to the Stat of a znode and of its parent, and the smaller operations.

use super::conversation;
use crate::interop::wire::*;

#[test]
fn every_operation_changes_the_stat_fields_it_should_and_no_other() {
    conversation(|_, a| {
        a.call(exists("/", false));
        a.call(create2("/n", b"hi", 0));
        a.call(exists("/", false));
        a.call(create2("/n/k", b"", 0));
        a.call(exists("/n", false));
        a.call(create2("/n/e", b"12345", 1));
        a.call(create2("/n/k/g", b"", 0));
        a.call(exists("/n", false));
        a.call(set_data("/n", b"longer", 0));
        // Equal data is a change as well.
        a.call(set_data("/n", b"longer", 1));
        a.call(set_data("/n/k", b"x", -1));
        a.call(exists("/n", false));
        a.call(set_acl("/n", OPEN, 0));
        a.call(set_acl("/n", &[anyone(ALL), (1, "ip", "10.0.0.1")], 1));
        a.call(get_data("/n", false));
        a.call(delete("/n/e", 0));
        a.call(get_children2("/n", false));
        // Those that fail change nothing.
        a.call(create("/n/k", 0));
        a.call(delete("/n", -1));
        a.call(exists("/n", false));
        let null = Body::default().text("/n").int(-1).int(-1);
        a.call(set_data("/n", b"", -1).with_body("null", null));
        a.call(get_data("/n", false));
        a.call(set_data("/n", b"", -1));
        a.call(get_data("/n", false));
        a.call(create_container("/c", 4));
        a.call(get_data("/c", false));
        a.call(get_children2("/n/k", false));
        for built_in in ["/zookeeper", "/zookeeper/config", "/zookeeper/quota"] {
            a.call(exists(built_in, false));
        }
    });
}

#[test]
fn a_version_has_to_match_exactly_or_be_minus_one() {
    conversation(|_, a| {
        a.have(&["/v"]);
        for version in [0, 0, 1, -1, 2, 3, -2, i32::MAX, i32::MIN] {
            a.call(set_data("/v", b"x", version));
        }
        for version in [0, 0, 1, -1, -2, 9] {
            a.call(set_acl("/v", OPEN, version));
        }
        for version in [0, -2, i32::MAX, 4] {
            a.call(delete("/v", version));
        }
        a.call(create2("/v", b"", 0));
    });
}

#[test]
fn descendants_and_own_ephemerals_are_found() {
    conversation(|talk, a| {
        let mut b = talk.connect("b");
        a.have(&["/g", "/g/x"]);
        for ephemeral in ["/g/e1", "/g/x/e2", "/ge"] {
            a.quietly(create(ephemeral, 1));
        }
        b.quietly(create("/g/other", 1));
        for path in ["/", "/g", "/g/x", "/g/e1", "/nop", ""] {
            a.call(get_all_children_number(path));
        }
        for prefix in ["/", "/g", "/g/", "/g/x", "/nop", "", " ", "g"] {
            a.call(get_ephemerals(prefix));
        }
        let null = Body::default().int(-1);
        a.call(get_ephemerals("").with_body("below null", null));
        b.call(get_ephemerals("/"));
    });
}

#[test]
fn small_operations_answer_what_they_should() {
    conversation(|_, a| {
        for path in ["/", "/nop", "no path at all"] {
            a.call(sync(path));
        }
        a.call(who_am_i());
        for user in ["u:p", "u:p", "v:p:q", "w"] {
            a.call(auth("digest", user.as_bytes()));
        }
        a.call(who_am_i());
        a.call(ping());
        a.call(sync("").with_body("null", Body::default().int(-1)));
    });
}

#[test]
fn pipelined_requests_are_answered_in_order_and_see_each_other() {
    conversation(|_, a| {
        a.have(&["/q"]);
        let requests = [
            set_data("/q", b"1", -1),
            get_data("/q", false),
            set_data("/q", b"2", 1),
            create("/q", 0),
            get_data("/q", true),
            set_data("/q", b"3", 9),
            exists("/q", false),
            create("/q/a", 0),
            get_children("/q", false),
            delete("/q/a", -1),
            get_all_children_number("/q"),
            multi(&[create("/q/b", 0), set_data("/q", b"4", -1)]),
            get_children2("/q", false),
            sync("/q"),
            set_data("/q", b"5", -1),
            ping(),
            get_acl("/q"),
            create2("/q/z", b"", 2),
        ];
        let count = requests.len();
        let encoded = requests.into_iter().flat_map(|request| a.encode(request));
        let bytes: Vec<u8> = encoded.collect();
        a.send_raw(&bytes);
        for _ in 0..count {
            a.reply();
        }
    });
}
