//! Which paths and modes a create takes, and which check of several comes first.

use super::conversation;
use crate::interop::wire::*;

/// An ACL that no create takes.
const BAD: &[Entry<'static>] = &[(31, "digest", "nocolon")];

#[test]
fn a_path_is_checked_where_something_is_written() {
    let paths = [
        "", "/", "a", "a/b", "//", "/a/", "/a//b", "/.", "/..", "/a/.", "/a/..", "/a/./b",
        "/a/../b", "/nop/..", "/nop/.", "/nop/", "/nop//x", "/...", "/.a", "/a.", "/a/...", "/ ",
        "/a b", "/a/\0b",
    ];
    // The bounds of what a path may not have in it.
    let characters = [
        '\0', '\u{1}', '\u{1f}', '\u{7f}', '\u{9f}', '\u{a0}', 'ä', '\u{d7ff}', '\u{e000}',
        '\u{f8ff}', '\u{f900}', '\u{ffef}', '\u{fff0}', '\u{fffd}', '\u{ffff}',
    ];
    conversation(|_, a| {
        a.have(&["/a"]);
        let characters = characters.map(|character| format!("/{character}"));
        let characters = characters.iter().map(String::as_str);
        let more = ["/\u{1f600}", "/zookeeper/mine"];
        for path in paths.into_iter().chain(characters).chain(more) {
            a.call(create(path, 0));
            a.call(set_data(path, b"x", -1));
            a.call(set_acl(path, OPEN, -1));
            a.call(multi(&[check(path, -1)]));
            a.call(create(path, 2));
            a.call(exists(path, false));
            a.call(get_data(path, false));
            a.call(get_children(path, false));
            a.call(get_acl(path));
            a.call(sync(path));
            if path != "/" {
                a.call(delete(path, -1));
            }
        }
        let broken = Body::default().bytes(b"/\xff\xfe").bytes(b"");
        let broken = broken.acl(OPEN).int(0);
        a.call(create("/", 0).with_body("bytes that are no UTF-8", broken));
    });
}

#[test]
fn the_built_in_znodes_cannot_be_deleted_or_created() {
    conversation(|_, a| {
        for path in ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"] {
            a.call(get_data(path, false));
            a.call(get_acl(path));
            a.call(delete(path, -1));
            a.call(delete(path, 7));
            a.call(create(path, 0));
        }
        a.call(set_data("/", b"root", -1));
        a.call(get_data("/", false));
        a.call(set_acl("/", OPEN, 0));
        a.call(get_children("/", false));
        a.call(get_children("/zookeeper", false));
        a.call(set_data("/zookeeper/config", b"x", -1));
    });
}

#[test]
fn the_first_check_that_fails_decides_the_error_of_a_create() {
    conversation(|_, a| {
        a.have(&["/p", "/p/there"]);
        a.quietly(create("/eph", 1));
        a.quietly(create_acl("/shut", &[anyone(1)]));
        for (path, acl, flags) in [
            ("x", OPEN, 99),
            ("/p/x", OPEN, -1),
            ("x", BAD, 0),
            ("/nop/x", BAD, 0),
            ("/p/there", BAD, 0),
            ("/eph/x", BAD, 0),
            ("/nop/x", &[], 0),
            ("/nop/..", OPEN, 0),
            ("/shut/..", OPEN, 0),
            ("/shut/s-", OPEN, 2),
            ("/p/there", OPEN, 0),
            ("/p/there", OPEN, 1),
            ("/eph/x", OPEN, 0),
            ("/eph/x", OPEN, 1),
            ("/eph/x", OPEN, 2),
            ("/eph", OPEN, 0),
        ] {
            for op in [1, 15] {
                a.call(create_with(op, path, b"", acl, flags));
            }
        }
    });
}

#[test]
fn the_first_check_that_fails_decides_the_error_of_other_writes() {
    conversation(|_, a| {
        a.quietly(create_acl("/shut", &[anyone(ADMIN | CREATE)]));
        a.have(&["/shut/kid", "/open", "/open/kid"]);
        a.quietly(create_acl("/open/noadmin", &[anyone(READ)]));
        for request in [
            delete("/nop/x", -1),
            delete("/shut/kid", -1),
            delete("/shut/nop", -1),
            delete("/shut/kid", 9),
            delete("/open/nop", 9),
            delete("/open", 9),
            delete("/open", -1),
            delete("/open/../x", -1),
            delete("/open/kid/", -1),
            set_data("/shut", b"", 9),
            set_data("/shut", b"", -1),
            set_data("/nop", b"", 9),
            set_data("/open", b"", 9),
            set_acl("/nop", BAD, -1),
            set_acl("/nop/", BAD, -1),
            set_acl("/nop", OPEN, 9),
            set_acl("/open/noadmin", OPEN, 9),
            set_acl("/open", OPEN, 9),
            multi(&[check("/shut", 9)]),
            multi(&[check("/nop", 0)]),
            multi(&[check("/open", 9)]),
            multi(&[check("/open", 0)]),
            get_data("/shut", false),
            get_children("/shut", false),
            get_acl("/shut"),
            get_data("/nop", false),
        ] {
            a.call(request);
        }
    });
}

#[test]
fn each_create_takes_the_modes_it_knows() {
    conversation(|_, a| {
        a.have(&["/m"]);
        for flags in -1..=8 {
            for op in [1, 15, 19] {
                let path = format!("/m/{op}x{flags}");
                a.call(create_with(op, &path, b"d", OPEN, flags));
            }
            // A negative TTL in a mode without one stops Apache ZooKeeper 3.8.0: see quorate_only.
            for ttl in [0, 1_000_000] {
                a.call(create_ttl(&format!("/m/21x{flags}x{ttl}"), flags, ttl));
            }
        }
        a.call(get_children("/m", false));
        a.call(exists("/m/19x4", false));
        // Children of a container and of a znode with a TTL.
        a.call(create2("/m/19x4/kid", b"", 0));
        a.call(create2("/m/21x5x1000000/kid", b"", 0));
        a.call(multi(&[create("/m/c", 4)]));
        a.call(multi(&[create_container("/m/d", 4)]));
        a.call(multi(&[create_ttl("/m/e", 5, 100_000)]));
        a.call(multi(&[create_ttl("/m/f", 5, i64::MAX)]));
        // From here on the znode of a millisecond may go away: nothing looks at its parent.
        for ttl in [i64::MIN, 1, (1 << 40) - 1, 1 << 40, i64::MAX] {
            a.call(create_ttl(&format!("/m/ttl{ttl}"), 5, ttl));
        }
        // The mode of a TTL without one.
        a.call(bad_multi(&[create("/m/g", 5)]));
    });
}

#[test]
fn sequential_names_count_the_children_ever_created() {
    conversation(|_, a| {
        a.have(&["/s"]);
        a.call(create("/s/n-", 2));
        a.call(create("/s/plain", 0));
        a.call(create("/s/n-", 2));
        a.call(delete("/s/plain", -1));
        a.call(create("/s/other-", 3));
        // One that is refused does not count.
        a.call(create("/s/n-0000000000", 0));
        a.call(create("/s/n-", 2));
        a.call(create("/s/", 2));
        a.call(multi(&[
            create("/s/m-", 2),
            create("/s/m-", 2),
            create("/s/p", 0),
            create("/s/m-", 3),
        ]));
        a.call(multi(&[create("/s/m-", 2), delete("/s/nop", -1)]));
        a.call(create2("/s/n-", b"", 2));
        a.call(create_acl("/s/n-", &[]));
        a.call(create_ttl("/s/t-", 6, 60_000));
        a.call(create("/r-", 2));
        a.call(exists("/s", false));
        a.call(get_children("/s", false));
        // A parent that is created anew begins at zero.
        a.have(&["/t"]);
        a.quietly(create("/t/n-", 2));
        a.quietly(delete("/t/n-0000000000", -1));
        a.quietly(delete("/t", -1));
        a.have(&["/t"]);
        a.call(create("/t/n-", 2));
    });
}
