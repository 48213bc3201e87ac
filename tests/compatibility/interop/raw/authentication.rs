//! What is required of clients before they may ask for anything, and tokens of SASL that lead nowhere.

use quorate_tests::subjects::Settings;

use super::{conversation, conversation_with};
use crate::interop::wire::*;

#[test]
fn whoever_has_to_authenticate_is_refused_everything_before_it() {
    let settings = Settings::default()
        .with("enforce.auth.enabled", "true")
        .with("enforce.auth.schemes", "digest");
    conversation_with(&settings, |talk, a| {
        for request in [
            ping(),
            create("/a", 0),
            close_session(),
            Request::odd(999, Body::default()),
        ] {
            let mut early = talk.connect("early");
            early.call(request);
            early.until_closed();
        }
        a.call(auth("digest", b"u:p"));
        a.call(create("/a", 0));
        a.call(get_data("/a", false));
    });
}

#[test]
fn a_server_without_users_lets_clients_go_on_that_would_log_in() {
    conversation(|_, a| {
        // A token of SASL.
        a.call(Request::odd(102, Body::default().bytes(b"")));
        a.call(create("/a", 0));
    });
}

#[test]
fn a_scheme_that_is_turned_off_proves_nothing_and_is_in_no_acl() {
    let settings = Settings::default().with("DigestAuthenticationProvider.enabled", "false");
    conversation_with(&settings, |_, a| {
        a.call(create_acl("/a", &[(1, "digest", "u:x")]));
        a.call(auth("digest", b"u:p"));
        a.until_closed();
    });
}
