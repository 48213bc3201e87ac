//! ConnectRequest and ConnectResponse, and what may come right behind.

use quorate_tests::subjects::Settings;

use super::{conversation, conversation_with};
use crate::interop::wire::*;

#[test]
fn the_answer_to_a_connect_request_has_the_form_of_the_request() {
    conversation(|talk, _| {
        let hello = Hello::default;
        let mut longer = hello().frame()[4..].to_vec();
        longer.extend([1, 2, 3, 4]);
        for (label, frame) in [
            ("45 bytes", hello().frame()),
            ("44 bytes", hello().read_only(None).frame()),
            ("read only", hello().read_only(Some(true)).frame()),
            ("another version", hello().version(7).frame()),
            ("no password", hello().password(None).frame()),
            ("empty password", hello().password(Some(b"")).frame()),
            ("short password", hello().password(Some(b"short")).frame()),
            ("long password", hello().password(Some(&[7; 40])).frame()),
            (
                "no password, no flag",
                hello().password(None).read_only(None).frame(),
            ),
            ("bytes after the flag", frame(&longer)),
        ] {
            talk.handshake(label, &frame);
        }
    });
}

#[test]
fn the_session_timeout_is_brought_within_the_bounds() {
    let settings = Settings::default().with("minSessionTimeout", "700");
    let lower = settings.clone().with("maxSessionTimeout", "9000");
    for settings in [settings, lower] {
        conversation_with(&settings, |talk, _| {
            let around_bounds = [699, 700, 701, 8_999, 9_000, 9_001, 59_999, 60_000, 60_001];
            for timeout_ms in [i32::MIN, -1, 0, 1, i32::MAX]
                .into_iter()
                .chain(around_bounds)
            {
                let hello = Hello::default().timeout_ms(timeout_ms);
                talk.handshake(&format!("asks for {timeout_ms}"), &hello.frame());
            }
        });
    }
}

#[test]
fn a_resumed_session_keeps_its_identity_and_a_wrong_one_is_refused() {
    conversation(|talk, _| {
        let (mut first, welcome) = talk.connect_as("first", &Hello::default());
        first.call(create("/kept", 1));
        let again = Hello::resuming(&welcome).last_zxid_seen(first.last_zxid);
        let (mut second, seen) = talk.handshake("right password", &again.frame());
        let is_same = seen.unwrap().password == welcome.password;
        talk.note(format!("same password: {is_same}"));
        first.until_closed();
        second.call(exists("/kept", false));

        let shorter = again.clone().timeout_ms(8_000).read_only(None);
        let (mut third, _) = talk.handshake("another timeout", &shorter.frame());
        third.call(exists("/kept", false));

        let refused = |label, hello: Hello<'_>| {
            talk.handshake(label, &hello.frame()).0.until_closed();
        };
        let unknown = again.clone().session(0x7777);
        refused("unknown session", unknown.clone());
        refused("unknown session, 44 bytes", unknown.read_only(None));
        third.call(close_session());
        third.until_closed();
        refused("closed session", again);
    });
}

#[test]
fn a_wrong_password_is_answered_like_an_expired_session() {
    conversation(|talk, _| {
        let (first, welcome) = talk.connect_as("first", &Hello::default());
        drop(first);
        let right = Hello::resuming(&welcome);
        for (label, password) in [
            ("zeros", Some(&[0; 16][..])),
            ("null", None),
            ("empty", Some(&[][..])),
            ("a prefix", Some(&welcome.password[..8])),
        ] {
            let wrong = right.clone().password(password);
            talk.handshake(label, &wrong.frame()).0.until_closed();
        }
        let (mut resumed, _) = talk.handshake("the session is still there", &right.frame());
        resumed.call(exists("/", false));
    });
}

#[test]
fn a_client_that_has_seen_the_future_is_refused_without_a_word() {
    conversation(|talk, _| {
        let ahead = Hello::default().last_zxid_seen(1 << 60);
        talk.handshake("new session", &ahead.frame());
        let (first, welcome) = talk.connect_as("first", &Hello::default());
        drop(first);
        let resume = Hello::resuming(&welcome);
        for zxid in [1 << 60, i64::MAX - 1, i64::MAX] {
            let ahead = resume.clone().last_zxid_seen(zxid);
            talk.handshake("known session", &ahead.frame());
        }
        talk.handshake("which still exists", &resume.frame());
        for zxid in [-5, i64::MIN] {
            talk.handshake("negative", &Hello::default().last_zxid_seen(zxid).frame());
        }
    });
}

#[test]
fn frames_right_behind_the_connect_request_are_answered_in_order() {
    conversation(|talk, _| {
        let mut b = talk.dial("b");
        let mut bytes = Hello::default().frame();
        let requests = [
            auth("digest", b"u:p"),
            set_watches(0, &[&["/missing"], &[], &[]]),
            create("/behind", 1),
            get_children("/", false),
            set_data("/behind", b"2", 0),
            get_data("/behind", false),
            ping(),
        ];
        let count = requests.len();
        bytes.extend(requests.into_iter().flat_map(|request| b.encode(request)));
        b.send_raw(&bytes);
        talk.note(format!("welcome: {}", b.welcome().is_some()));
        for _ in 0..count {
            b.reply();
        }
    });
}

#[test]
fn a_connection_that_does_not_start_with_a_connect_request_is_closed() {
    conversation(|talk, _| {
        talk.handshake("length 0", &[0, 0, 0, 0]);
        talk.handshake("length -1", &(-1_i32).to_be_bytes());
        talk.handshake("length of 64 MiB", &(64_i32 << 20).to_be_bytes());
        talk.handshake("28 bytes of 44", &frame(&Hello::default().frame()[4..32]));
        talk.handshake("an HTTP request", b"GET / HTTP/1.1\r\n\r\n");
        talk.handshake("still serving", &Hello::default().frame());
    });
}
