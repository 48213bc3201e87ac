//! Identities, access control lists and what they allow.

use super::conversation;
use crate::interop::wire::*;

/// The digest of `u:p` (compatibility reference, 6.3).
const U_P: &str = "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=";

#[test]
fn ids_are_valid_or_not_by_the_rules_of_their_scheme() {
    conversation(|_, a| {
        a.have(&["/i"]);
        let ids: &[(&str, &[&str])] = &[
            ("world", &["anyone", "", "Anyone", "any one"]),
            (
                "ip",
                &[
                    "127.0.0.1",
                    "10.0.0.0/8",
                    "10.1.2.3/32",
                    "10.1.2.3/33",
                    "10.1.2.3/0",
                    "10.1.2.3/-1",
                    "10.1.2.3/",
                    "/8",
                    "10.1.2",
                    "10.1.2.3.4",
                    "256.1.1.1",
                    "localhost",
                    "",
                    "a",
                    "10.1.2.3/8/8",
                    "10.1.2.3/x",
                    "1.2.3.4 ",
                ],
            ),
            (
                "digest",
                &["a:b", ":b", "a:b:", "a", "a:", ":", "a:b:c", "", "a b:c d"],
            ),
            ("auth", &["", "x"]),
            ("super", &["", "x:y"]),
            ("host", &["example.com"]),
            ("sasl", &["x"]),
            ("x509", &["CN=x"]),
            ("", &["", "x"]),
            ("World", &["anyone"]),
            ("nonsense", &["x"]),
        ];
        for (scheme, ids) in ids {
            for (number, id) in ids.iter().enumerate() {
                let path = format!("/i/{scheme}{number}");
                a.call(create_acl(&path, &[(ALL, scheme, id)]));
                a.call(get_acl(&path));
            }
        }
        for permissions in [0, 31, 32, 0x7fff_ffff, -1, i32::MIN] {
            let path = format!("/i/p{permissions}");
            a.call(create_acl(&path, &[anyone(permissions)]));
            a.call(get_acl(&path));
        }
    });
}

#[test]
fn lists_are_completed_and_freed_of_duplicates() {
    let lists: &[&[Entry<'_>]] = &[
        &[],
        &[anyone(ALL), anyone(ALL)],
        &[anyone(ALL), (1, "ip", "1.2.3.4"), anyone(ALL)],
        &[anyone(1), anyone(2)],
        &[(ALL, "auth", "")],
        &[anyone(1), (ALL, "auth", "ignored")],
        &[(1, "auth", ""), (2, "auth", "")],
        &[anyone(ALL), (ALL, "digest", "bad")],
        &[(ALL, "digest", U_P), (ALL, "auth", "")],
    ];
    conversation(|_, a| {
        let mut try_all = |who: &str, users: &[&[u8]]| {
            for user in users {
                a.call(auth("digest", user));
            }
            for (number, list) in lists.iter().enumerate() {
                let path = format!("/{who}{number}");
                a.call(create_acl(&path, list));
                // If that was refused, there is something to set all the same.
                a.call(create(&path, 0));
                a.call(set_acl(&path, list, -1));
                // Of several identities the expansion of `auth` has no order.
                a.call(get_acl(&path).unordered());
            }
        };
        try_all("nobody", &[]);
        try_all("u", &[b"u:p"]);
        try_all("uv", &[b"v:p", b"u:p"]);
    });
}

#[test]
fn each_permission_allows_what_it_should() {
    conversation(|talk, _| {
        for permissions in [0, READ, WRITE, CREATE, DELETE, ADMIN, READ | ADMIN, ALL] {
            let mut owner = talk.connect("owner");
            owner.quietly(auth("digest", b"u:p"));
            let mut other = talk.connect("other");
            let root = format!("/p{permissions}");
            let path = format!("{root}/n");
            let acl = [anyone(permissions), (ALL, "digest", U_P)];
            owner.have(&[&root]);
            owner.quietly(create_acl(&path, &acl));
            owner.have(&[&format!("{path}/kid")]);
            other.call(get_data(&path, false));
            other.call(get_children(&path, false));
            other.call(get_all_children_number(&path));
            other.call(get_acl(&path));
            other.call(set_data(&path, b"x", -1));
            other.call(multi(&[check(&path, -1)]));
            other.call(create(&format!("{path}/mine"), 0));
            other.call(delete(&format!("{path}/kid"), -1));
            other.call(set_acl(&path, &acl, -1));
            owner.call(get_acl(&path));
        }
    });
}

#[test]
fn the_digest_of_another_is_masked_from_those_who_may_not_administer() {
    conversation(|_, a| {
        let paths = ["/read", "/admin", "/both", "/none"];
        for (path, permissions) in paths.iter().zip([READ, ADMIN, READ | ADMIN, WRITE]) {
            let acl = [
                anyone(permissions),
                (ALL, "digest", U_P),
                (ALL, "digest", "a:b"),
                (ALL, "digest", ":b"),
                (ALL, "ip", "10.0.0.0/8"),
            ];
            a.call(create_acl(path, &acl));
            a.call(get_acl(path));
        }
        a.quietly(auth("digest", b"u:p"));
        for path in paths {
            a.call(get_acl(path));
        }
    });
}

#[test]
fn an_address_in_the_list_is_matched_against_the_peer() {
    conversation(|_, a| {
        let ids = [
            "127.0.0.1",
            "127.0.0.0/8",
            "127.0.0.1/32",
            "0.0.0.0/0",
            "128.0.0.0/1",
            "10.0.0.1",
            "127.0.0.2/31",
            "::1",
            "::/0",
        ];
        for (number, id) in ids.iter().enumerate() {
            let path = format!("/ip{number}");
            a.call(create_acl(&path, &[(READ, "ip", id)]));
            a.call(get_data(&path, false));
        }
    });
}
