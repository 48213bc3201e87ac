//! Settings of `zoo.cfg` that change what a client is answered.

use quorate_tests::subjects::Settings;

use super::{conversation, conversation_with};
use crate::interop::wire::*;

#[test]
fn a_hard_quota_is_enforced_where_asked_for() {
    let settings = Settings::default().with("enforceQuota", "true");
    let quota = "/zookeeper/quota/q";
    let [limits, usage] = ["limits", "stats"].map(|what| format!("{quota}/zookeeper_{what}"));
    conversation_with(&settings, |_, a| {
        a.quietly(create_data("/q", b"123"));
        a.have(&[quota]);
        let hard = b"count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=3";
        a.call(create_data(&limits, hard));
        // Clients create this one too; ZooKeeper enforces nothing before they have.
        a.call(create_data(&usage, b"count=0,bytes=0"));
        a.call(get_data(&usage, false));
        a.call(create("/q/2", 0));
        a.call(create("/q/2/3", 0));
        // One znode too many, whatever else is wrong with it.
        a.call(create("/q/4", 0));
        a.call(create("/q/nop/4", 0));
        a.call(create("/q/2", 0));
        a.call(multi(&[create("/q/4", 0)]));
        // Ten bytes, eleven, and fewer.
        a.call(set_data("/q/2", b"1234567", -1));
        a.call(set_data("/q/2", b"12345678", -1));
        a.call(set_data("/q/2", b"12345678", 9));
        a.call(set_data("/q/2", b"1", -1));
        a.call(delete("/q/2/3", -1));
        a.call(create_data("/q/5", b"12345678"));
        a.call(create_data("/q/5", b"123456"));
        a.call(get_data(&usage, false));
        a.call(create("/outside", 0));
    });
}

#[test]
fn a_superuser_may_do_everything() {
    // The digest of `super:test` (compatibility reference, 6.3).
    let settings = Settings::default().with(
        "DigestAuthenticationProvider.superDigest",
        "super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
    );
    conversation_with(&settings, |talk, a| {
        a.quietly(create_acl("/shut", &[anyone(0)]));
        a.call(get_data("/shut", false));
        a.call(auth("digest", b"super:wrong"));
        a.call(get_data("/shut", false));
        a.call(auth("digest", b"super:test"));
        a.call(get_data("/shut", false));
        a.call(set_data("/shut", b"x", -1));
        a.call(create("/shut/kid", 0));
        a.call(get_children("/shut", false));
        a.call(get_acl("/shut"));
        a.call(set_acl("/shut", &[anyone(WRITE)], -1));
        a.call(who_am_i());
        a.call(create_acl("/own", &[(ALL, "auth", "")]));
        a.call(get_acl("/own").unordered());
        a.call(delete("/zookeeper/quota", -1));
        talk.connect("other").call(get_data("/own", false));
    });
}

#[test]
fn lists_are_not_looked_at_where_they_are_switched_off() {
    conversation_with(&Settings::default().with("skipACL", "yes"), |_, a| {
        a.call(create_acl("/shut", &[anyone(0)]));
        a.call(get_data("/shut", false));
        a.call(set_data("/shut", b"x", -1));
        a.call(create("/shut/kid", 0));
        a.call(exists("/shut", false));
        a.call(get_acl("/shut"));
        a.call(create_acl("/bad", &[(ALL, "digest", "bad")]));
        a.call(delete("/shut/kid", -1));
    });
}

#[test]
fn znodes_that_end_by_themselves_can_be_switched_off() {
    let settings = Settings::default().with("extendedTypesEnabled", "false");
    conversation_with(&settings, |_, a| {
        for (flags, ttl) in [
            (5, 1_000),
            (6, 1_000),
            (5, -1),
            (5, i64::MAX),
            (0, 1_000),
            (9, 1_000),
        ] {
            a.call(create_ttl("/t", flags, ttl));
        }
        a.call(create("/t", 5));
        a.call(create_container("/c", 4));
    });
}

#[test]
fn a_lone_server_has_no_members_to_change() {
    conversation(|_, a| {
        let joining = "server.2=127.0.0.1:1:2:participant;127.0.0.1:3";
        let body = Body::default().text(joining).int(-1).int(-1).long(-1);
        a.call(Request::odd(16, body));
    });
}
