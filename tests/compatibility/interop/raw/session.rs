//! Closing, expiry, and what becomes of a session's znodes.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::conversation;
use crate::interop::wire::*;

#[test]
fn closing_a_session_deletes_its_ephemerals_before_the_answer() {
    conversation(|talk, a| {
        let mut b = talk.connect("b");
        a.have(&["/c"]);
        a.call(create2("/c/e", b"", 1));
        b.call(exists("/c/e", true));
        b.call(get_children("/c", true));
        a.call(get_data("/c/e", true));
        a.send(close_session());
        a.until_closed();
        b.settle();
        b.call(exists("/c/e", false));
        b.call(exists("/c", false));
    });
}

#[test]
fn a_persistent_watcher_sees_its_own_session_end() {
    conversation(|_, a| {
        a.have(&["/w"]);
        a.call(add_watch("/w", 1));
        a.call(create("/w/e", 1));
        a.send(close_session());
        a.until_closed();
    });
}

#[test]
fn a_silent_session_expires_but_not_before_its_timeout() {
    conversation(|talk, watcher| {
        let hello = Hello::default().timeout_ms(1_000);
        let (mut b, welcome) = talk.connect_as("b", &hello);
        b.have(&["/x"]);
        b.call(create("/x/one", 1));
        b.call(multi(&[create("/x/two", 1)]));
        watcher.call(exists("/x/one", true));
        // The server hears the ping between the two.
        let asked = Instant::now();
        b.quietly(ping());
        // The connection stays open: silence alone ends a session, without a word.
        b.until_closed();
        let is_in_time = asked.elapsed() >= Duration::from_millis(1_000);
        let when = if is_in_time { "in time" } else { "early" };
        talk.note(format!("it ends {when}"));
        // In an ensemble of ZooKeeper the connection may end before the session.
        watcher.event();
        watcher.call(get_children("/x", false));
        watcher.call(exists("/x", false));
        let resume = Hello::resuming(&welcome).timeout_ms(1_000);
        talk.handshake("resume", &resume.frame()).0.until_closed();
    });
}

#[test]
fn any_request_keeps_a_session_alive() {
    conversation(|talk, _| {
        // The first session is silent during six more handshakes, each of which waits for the disk.
        let short = Hello::default().timeout_ms(5_000);
        let mut clients = [
            ping(),
            exists("/", false),
            get_data("/none", false),
            set_data("/", b"", -1),
            delete("/none", -1),
            sync("/"),
            who_am_i(),
        ]
        .map(|request| (talk.connect_as("b", &short).0, request));
        // For longer than two of their timeouts.
        for _ in 0..16 {
            sleep(Duration::from_millis(700));
            for (client, request) in &mut clients {
                client.call(request.clone());
            }
        }
    });
}

#[test]
fn a_resumed_connection_starts_without_the_watches_of_the_last() {
    conversation(|talk, _| {
        let (mut b, welcome) = talk.connect_as("b", &Hello::default());
        b.have(&["/r"]);
        b.call(get_data("/r", true));
        b.call(add_watch("/r", 1));
        let (mut again, _) = talk.connect_as("again", &Hello::resuming(&welcome));
        again.call(set_data("/r", b"", -1));
        again.settle();
        b.until_closed();
    });
}
