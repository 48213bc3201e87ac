//! Requests that are not what they should be.

use super::conversation;
use crate::interop::wire::*;

#[test]
fn a_body_that_cannot_be_decoded_is_answered_and_the_connection_stays() {
    conversation(|_, a| {
        for request in [
            create("/x", 0),
            create2("/x", b"", 0),
            delete("/x", -1),
            exists("/x", false),
            get_data("/x", false),
            set_data("/x", b"", -1),
            get_acl("/x"),
            set_acl("/x", OPEN, -1),
            get_children("/x", false),
            get_children2("/x", false),
            sync("/x"),
            multi(&[]),
            remove_watches("/x", 3),
            get_all_children_number("/x"),
            add_watch("/x", 0),
            set_watches(0, &[&[], &[], &[]]),
        ] {
            let all_but_one = request.body.bytes.len() - 1;
            a.call(request.clone().cut_to(0));
            a.call(request.cut_to(all_but_one));
        }
        a.call(ping());
    });
}

#[test]
fn lengths_that_cannot_be_are_a_decoding_error() {
    conversation(|_, a| {
        let body = Body::default;
        let world = |body: Body| body.acl(OPEN).int(0);
        let data = |length| body().text("/d").int(length);
        let acl_count = |count| body().text("/acl").bytes(b"").int(count);
        let one_entry = |path| body().text(path).bytes(b"").int(1).int(31);
        let null_id = one_entry("/nid").text("world").int(-1);
        let null_scheme = one_entry("/nsc").int(-1).text("x");
        for (what, body) in [
            ("null path", world(body().int(-1).bytes(b""))),
            ("path length -2", world(body().int(-2).bytes(b""))),
            ("path longer than the frame", body().int(5_000).raw(b"/x")),
            ("path of 2 GiB", body().int(i32::MAX).raw(b"/x")),
            ("data length -2", world(data(-2))),
            ("data of 2 GiB", data(i32::MAX)),
            ("null data", world(body().text("/null").int(-1))),
            ("acl count -1", acl_count(-1).int(0)),
            ("acl count -2", acl_count(-2).int(0)),
            ("acl count too large", acl_count(1_000_000).int(31)),
            ("acl count of 2^31-1", acl_count(i32::MAX)),
            ("null acl id", null_id.int(0)),
            ("null acl scheme", null_scheme.int(0)),
        ] {
            a.call(create("/", 0).with_body(what, body));
        }
        a.call(get_data("/null", false));
        let null_path = || body().int(-1).bool(false);
        a.call(exists("/", false).with_body("null path", null_path()));
        a.call(get_children("/", false).with_body("null path", null_path()));
        for count in [-1, 1_000] {
            let lists = body().long(0).int(count).int(0).int(0);
            let what = format!("a list of {count}");
            a.call(set_watches(0, &[&[], &[], &[]]).with_body(&what, lists));
        }
        a.call(ping());
    });
}

#[test]
fn bytes_after_a_request_are_ignored() {
    conversation(|_, a| {
        for request in [
            create("/more", 0),
            set_data("/more", b"x", -1),
            exists("/more", false),
            get_children("/", false),
            multi(&[set_data("/more", b"y", -1)]),
            ping(),
            add_watch("/more", 0),
            delete("/more", -1),
        ] {
            a.call(request.followed_by(&[1, 2, 3, 4, 5, 6, 7, 8, 9]));
        }
    });
}

#[test]
fn any_xid_is_echoed_except_that_of_a_ping() {
    conversation(|_, a| {
        let mut call_as = |xid, request| {
            let bytes = a.encode_as(xid, request);
            a.send_raw(&bytes);
            a.reply();
        };
        for xid in [0, -1, -2, -4, -8, -100, 5, 5, 4, i32::MAX, i32::MIN] {
            // An answer with xid -1 cannot be told from an event by its header alone.
            if xid != -1 {
                call_as(xid, exists("/", false));
            }
            call_as(xid, ping());
        }
        call_as(33, auth("digest", b"u:p"));
        call_as(-4, auth("digest", b"u:q"));
    });
}

#[test]
fn frames_of_impossible_length_end_the_connection() {
    conversation(|talk, _| {
        let lengths = [0, -1, i32::MIN, 1_048_576, i32::MAX];
        let lengths = lengths.map(|length: i32| length.to_be_bytes().to_vec());
        let short_headers = [frame(&[0, 0, 0, 1]), frame(&[0, 0, 0, 1, 0, 0, 0])];
        for bytes in lengths.iter().chain(&short_headers) {
            let mut b = talk.connect("b");
            b.send_raw(bytes);
            b.until_closed();
        }
    });
}

#[test]
fn a_request_as_large_as_the_limit_is_served_and_one_byte_more_is_not() {
    conversation(|talk, a| {
        // Frame: header 8, path 4 + 4, data length 4, acl 4 + 4 + 9 + 10, flags 4.
        let fits = 1_048_575 - 8 - 8 - 4 - 27 - 4;
        a.call(create_data("/big", &vec![7; fits]));
        a.call(get_data("/big", false));
        a.send(create_data("/bog", &vec![7; fits + 1]));
        a.until_closed();
        talk.connect("b").call(exists("/bog", false));
    });
}

#[test]
fn an_operation_that_is_none_is_refused_as_unimplemented() {
    conversation(|talk, a| {
        for op in [0, 10, 23, 99, 108, 999, -2, -12, i32::MAX, i32::MIN] {
            let mut b = talk.connect("b");
            // ZooKeeper closes then, Quorate need not: see quorate_only.
            b.send(Request::odd(op, Body::default().text("/x").int(0)));
            talk.note(format!("op {op}: {:?}", b.error_of_next_frame()));
        }
        a.call(bad_multi(&[Request::odd(999, Body::default())]));
        a.call(ping());
    });
}

#[test]
fn a_malformed_auth_packet_ends_the_connection() {
    conversation(|talk, _| {
        let cut_short = Body::default().int(0).text("digest").int(50);
        for request in [
            Request::odd(100, Body::default()),
            Request::odd(100, cut_short),
            auth("nothing", b"x"),
            auth("world", b"anyone"),
        ] {
            let mut b = talk.connect("b");
            b.send(request);
            b.until_closed();
        }
    });
}
