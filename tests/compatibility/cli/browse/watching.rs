//! Changes as they happen.

use quorate_tests::process::Signal;
use quorate_tests::server::{Product, quorate_binary};
use quorate_tests::subjects::{Server, Settings, each_product_shared};
use quorate_tests::this_test::{assert_begins, assert_has};

use crate::cli::run::{Running, plant, refused};

#[track_caller]
fn expect(watch: &mut Running, line: &str) {
    assert_eq!(watch.line(), line);
}

#[track_caller]
fn expect_end(mut watch: Running) {
    expect(&mut watch, "the end");
    assert_eq!(watch.end().0, Some(0));
}

#[test]
fn watch_prints_changes_and_their_data() {
    each_product_shared(|server| {
        let client = plant(&server, "/watch/a=0");
        let mut watch = Running::start(&server, "watch /watch -r --data --initial --count 3");
        expect(&mut watch, "initial /watch");
        client.set("/watch/a", "one\ntwo").unwrap();
        expect(&mut watch, "changed /watch/a = one\\ntwo");
        client.create("/watch/a/b", "\u{1b}[2J").unwrap();
        expect(&mut watch, "created /watch/a/b = \\x1b[2J");
        client.delete("/watch/a/b").unwrap();
        expect(&mut watch, "deleted /watch/a/b");
        expect_end(watch);
    });
}

#[test]
fn watch_waits_for_a_znode_and_ends_with_an_interrupt() {
    each_product_shared(|server| {
        let client = plant(&server, "/waiting");
        let mut watch = Running::start(&server, "watch /waiting -r --initial -o json");
        assert_has(&watch.line(), "\"event\":\"initial\"");
        client.create("/waiting/for", "it").unwrap();
        let created = "\"event\":\"created\",\"path\":\"/waiting/for\"";
        assert_has(&watch.line(), created);
        watch.signal(Signal::INT);
        expect_end(watch);
    });
}

#[test]
fn watch_runs_a_command_for_each_change() {
    each_product_shared(|server| {
        let client = plant(&server, "/exec=0");
        let binary = quorate_binary().unwrap().display().to_string();
        // The first run lasts until both changes have happened, and they are one.
        let script = format!(
            "echo \"$QUORATE_EVENT $QUORATE_PATH $(cat)\"; \
             while [ $QUORATE_EVENT = initial ] && [ \"$({binary} get /exec)\" != 2 ]; do :; done"
        );
        let watch = ("watch /exec --initial --once -- sh -c", &*script);
        let mut watch = Running::start(&server, watch);
        expect(&mut watch, "initial /exec 0");
        client.set("/exec", "1").unwrap();
        client.set("/exec", "2").unwrap();
        expect(&mut watch, "changed /exec 2");
        expect_end(watch);
    });
}

#[test]
fn watch_goes_on_after_a_restart_and_says_what_may_be_missing() {
    let settings = Settings::default().with("quorate.historyBytes", "0");
    let mut server = Server::start(Product::Quorate, &settings).unwrap();
    let client = plant(&server, "/restart=0");
    let mut watch = Running::start(&server, "watch /restart --initial --count 2");
    expect(&mut watch, "initial /restart");
    server.restart().unwrap();
    assert_begins(&watch.line(), "gap /restart: changes since 0x");
    client.set("/restart", "1").unwrap();
    expect(&mut watch, "changed /restart");
    expect_end(watch);
}

#[test]
fn watch_begins_after_a_write_or_says_that_it_cannot() {
    each_product_shared(|server| {
        let client = plant(&server, "/since/a=0");
        let since = client.client().last_zxid().0;
        client.set("/since/a", "1").unwrap();
        let mut watch = Running::start(
            &server,
            &*format!("watch /since -r --once --since {since:#x}"),
        );
        match server.product() {
            Product::Quorate => expect(&mut watch, "changed /since/a"),
            _ => assert_begins(
                &watch.line(),
                &format!("gap /since: changes since {since:#x}"),
            ),
        }
        expect_end(watch);
        assert_has(
            &refused(&server, "watch /since --since 0x7fffffffffffffff", 2),
            "--since 0x7fffffffffffffff",
        );
    });
}
