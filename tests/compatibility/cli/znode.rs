//! One znode at a time.

use std::io::Write;
use std::process::Stdio;

use quorate_tests::prerequisites::{ZOOKEEPER, require};
use quorate_tests::process::{Signal, run};
use quorate_tests::server::java;
use quorate_tests::subjects::{Server, Settings, each_product, each_product_shared};
use quorate_tests::this_test::{assert_begins, assert_has, assert_names, numbers_in};
use serde_json::Value;

use crate::cli::run::{
    LIMIT, Running, Words, command, json, plant, quorate, quorate_fed, refused, said,
};

/// What it prints, as bytes.
fn bytes(server: &Server, arguments: impl Into<Words>) -> Vec<u8> {
    let done = command(server, arguments).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    done.stdout
}

fn fed_with(server: &Server, line: &str, input: &[u8]) {
    let mut child = command(server, line).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    assert!(child.wait().unwrap().success(), "{line}");
}

#[test]
fn get_prints_the_data_and_nothing_else() {
    each_product_shared(|server| {
        assert_eq!(said(&server, "get /"), "");
        let complaint = refused(&server, "get /nowhere", 6);
        assert_eq!(complaint, "quorate: get /nowhere: no such znode\n");
        assert_eq!(said(&server, "get /nowhere --default 7"), "7");
        plant(&server, "/get, /get/a=one, /get/b=two");
        assert_eq!(said(&server, "get /get/a /get/b"), "onetwo");
        refused(&server, "get /get/a /get/none", 6);
        let done = quorate(&server, "get /get/a --stat");
        assert_eq!(done.stdout, "one");
        assert_begins(&done.stderr, "/get/a: version=0 ");
        let found = json(&server, "get /get/a");
        assert_eq!(found["text"], "one");
        assert_eq!(found["version"], 0);
        assert_eq!(json(&server, "get /get/a /get/b")[1]["text"], "two");
    });
}

#[test]
fn a_slip_in_a_path_is_answered_with_the_one_that_was_meant() {
    each_product_shared(|server| {
        said(&server, "create /slips/config/limit 5 --parents");
        for (given, code) in [
            ("get /slips/config/limti", 6),
            ("stat /slps/confg/limit", 6),
            ("acl get /slips/CONFIG/limit", 6),
            ("rm /slips/config/limit/", 2),
            ("set slips/config/limit 6", 2),
        ] {
            let complaint = refused(&server, given, code);
            let hint = "did you mean /slips/config/limit?\n";
            assert!(complaint.ends_with(hint), "{given:?}: {complaint}");
            assert_eq!(complaint.lines().count(), 1, "{complaint}");
        }
    });
}

#[test]
fn any_bytes_come_back_as_they_went_in() {
    let data: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    each_product_shared(|server| {
        fed_with(&server, "set /bytes --create", &data);
        assert_eq!(bytes(&server, "get /bytes"), data);
        fed_with(&server, "set /bytes -", b"\0\r\n");
        assert_eq!(bytes(&server, "get /bytes -o raw"), b"\0\r\n");
        assert_eq!(json(&server, "get /bytes")["base64"], "AA0K");
        let file = std::env::temp_dir().join(format!("quorate-data-{}", std::process::id()));
        std::fs::write(&file, &data).unwrap();
        let path = file.to_str().unwrap();
        said(&server, format!("set /bytes --file {path}"));
        assert_eq!(bytes(&server, "get /bytes"), data);
        std::fs::remove_file(&file).unwrap();
        refused(&server, format!("set /bytes --file {path}"), 2);
        assert_eq!(bytes(&server, "get /bytes"), data);
        let done = quorate_fed(&server, "set /bytes", &"x".repeat(2 << 20));
        assert_eq!(done.code, Some(2));
        assert_has(&done.stderr, "jute.maxbuffer");
    });
}

#[test]
fn set_without_data_and_without_a_pipe_says_so_instead_of_waiting() {
    each_product_shared(|server| {
        said(&server, "create /kept data");
        let mut set = command(&server, "set /kept");
        let done = set.stdin(Stdio::null()).output().unwrap();
        assert_eq!(done.status.code(), Some(2));
        let complaint = String::from_utf8_lossy(&done.stderr);
        assert_names(&complaint, &["--file"]);
        assert_eq!(said(&server, "get /kept"), "data");
    });
}

#[test]
fn of_two_who_set_the_same_version_one_is_refused() {
    each_product_shared(|server| {
        said(&server, "create /cas a");
        said(&server, "set /cas b --if-version 0");
        let complaint = refused(&server, "set /cas c --if-version 0", 7);
        assert_names(&complaint, &["set /cas", "version"]);
        assert_eq!(numbers_in(&complaint), [1], "{complaint}");
        assert_eq!(said(&server, "get /cas"), "b");
        assert_eq!(json(&server, "set /cas -5")["version"], 2);
        assert_eq!(said(&server, "get /cas"), "-5");
        // A slip in an option is no data.
        refused(&server, "set /cas --if-verison 0", 2);
    });
}

#[test]
fn create_prints_the_path_that_was_made() {
    each_product_shared(|server| {
        let complaint = refused(&server, "create /made/here/a", 6);
        assert_has(&complaint, "add --parents");
        assert_eq!(said(&server, "create /made/here/a -p"), "/made/here/a\n");
        refused(&server, "create /made/here/a", 7);
        let again = "create /made/here/a other --if-missing";
        assert_eq!(said(&server, again), "/made/here/a\n");
        assert_eq!(said(&server, "get /made/here/a"), "");
        assert_eq!(json(&server, again)["created"], false);
        for number in 0..2 {
            let made = said(&server, "create /made/job- --sequential");
            assert_eq!(made, format!("/made/job-{:010}\n", number + 1));
        }
        let text = said(&server, "create /made/ --sequential");
        assert_eq!(text, "/made/0000000003\n");
        said(&server, "create /made/container --container");
        said(&server, "create /made/brief --ttl 5m");
        refused(&server, "create /made/both --ttl 5m --container", 2);
        let acl = "world:anyone:r,ip:127.0.0.1:cdrwa";
        said(&server, format!("create /made/mine --acl {acl}"));
        let text = said(&server, "acl get /made/mine");
        assert_eq!(text, "world:anyone:r\nip:127.0.0.1:cdrwa\n");
    });
}

/// A `create --ephemeral` that has printed its path.
fn holder(server: &Server, path: &str) -> Running {
    let mut create = command(server, format!("create {path} --ephemeral"));
    let mut running = Running::of(create.stdin(Stdio::piped()));
    assert_eq!(running.line(), path);
    running
}

#[test]
fn an_ephemeral_znode_is_there_as_long_as_its_command() {
    each_product_shared(|server| {
        let by_signal = holder(&server, "/held-1");
        let mut by_pipe = holder(&server, "/held-2");
        let by_other = holder(&server, "/held-3");
        let both = json(&server, "stat /held-1 /held-2");
        assert_eq!(both[0]["num_children"], 0);
        let owner = &json(&server, "stat /held-1")["ephemeral_owner"];
        assert_begins(owner.as_str().unwrap(), "0x");
        by_signal.signal(Signal::INT);
        drop(by_pipe.child.stdin.take());
        for ended in [by_signal, by_pipe] {
            assert_eq!(ended.end().0, Some(0));
        }
        refused(&server, "stat /held-1", 6);
        refused(&server, "stat /held-2", 6);
        said(&server, "rm /held-3");
        let (code, complaint) = by_other.end();
        assert_eq!(code, Some(6));
        assert_names(&complaint, &["/held-3", "deleted"]);
    });
}

#[test]
fn rm_deletes_a_tree_only_when_told_so_twice() {
    each_product_shared(|server| {
        plant(&server, "/rm, /rm/a, /rm/a/b, /rm/a/b/c, /rm/a/d, /rm/e");
        let complaint = refused(&server, "rm /rm/a", 7);
        assert_has(&complaint, "--recursive");
        let complaint = refused(&server, "rm -r /rm", 2);
        assert_names(&complaint, &["/rm ", " 5 "]);
        assert_has(&complaint, "--yes");
        said(&server, "rm /rm/e --if-version 0");
        refused(&server, "rm /rm/a/d --if-version 3", 7);
        said(&server, "rm -r --yes /rm");
        refused(&server, "stat /rm", 6);
        refused(&server, "rm -r --yes /rm", 6);
        said(&server, "rm --if-exists /rm");
        said(&server, "rm -r --yes --if-exists /rm");
    });
}

#[test]
fn what_servers_need_is_not_deleted_whatever_is_asked() {
    each_product_shared(|server| {
        for path in ["/", "/zookeeper", "/zookeeper/quota"] {
            let complaint = refused(&server, format!("rm -r -y -f {path}"), 2);
            assert_has(&complaint, "cannot delete");
        }
        refused(&server, "rm /", 2);
    });
}

#[test]
fn one_that_cannot_be_deleted_does_not_keep_the_others() {
    each_product_shared(|server| {
        plant(&server, "/several, /several/a, /several/b, /several/b/c");
        let complaint = refused(&server, "rm /several/none /several/b /several/a", 6);
        assert_eq!(complaint.lines().count(), 2, "{complaint}");
        assert_eq!(said(&server, "ls /several"), "b\n");
    });
}

#[test]
fn a_large_tree_is_listed_and_deleted_while_others_add_to_it() {
    const ZNODES: usize = 3_000;
    each_product_shared(|server| {
        said(&server, "create /large");
        let name = "n".repeat(200);
        let creates = |from: usize| -> String {
            let lines = (from..from + ZNODES / 3)
                .map(|number| format!("create /large/{name}{number:05} x\n"));
            lines.collect()
        };
        for third in 0..3 {
            let done = quorate_fed(&server, "txn", &creates(third * ZNODES / 3));
            assert_eq!((done.code, &*done.stderr), (Some(0), ""));
        }
        let names = said(&server, "ls /large");
        assert_eq!(names.lines().count(), ZNODES);
        assert!(names.lines().is_sorted());
        let rows = json(&server, "ls --long /large");
        assert_eq!(rows[ZNODES - 1]["data_length"], 1);
        // Until it has gone, another client puts something below it again and again.
        std::thread::scope(|scope| {
            let others = scope.spawn(|| {
                for _ in 0..5 {
                    quorate(&server, "create /large/late- --sequential");
                }
            });
            said(&server, "rm -r --yes /large");
            others.join().unwrap();
        });
        refused(&server, "stat /large", 6);
    });
}

#[test]
fn ls_lists_in_order_and_as_deep_as_asked() {
    each_product_shared(|server| {
        plant(&server, "/ls, /ls/b, /ls/b/x, /ls/a, /ls/b-1, /ls/käse");
        assert_eq!(said(&server, "ls /ls"), "a\nb\nb-1\nkäse\n");
        let paths = "/ls/a\n/ls/b\n/ls/b/x\n/ls/b-1\n/ls/käse\n";
        assert_eq!(said(&server, "ls --recursive /ls"), paths);
        assert_eq!(said(&server, "ls --full-path /ls/b"), "/ls/b/x\n");
        let long = said(&server, "ls --long /ls");
        let headings = long.lines().next().unwrap().split_whitespace();
        let headings: Vec<_> = headings.collect();
        assert_eq!(headings[..3], ["KIND", "VERSION", "BYTES"], "{long}");
        assert_eq!(json(&server, "ls /ls/b"), serde_json::json!(["x"]));
        assert!(said(&server, "ls").lines().any(|name| name == "zookeeper"));
        assert_eq!(said(&server, "ls /ls/a"), "");
    });
}

#[test]
fn stat_shows_every_field_with_its_meaning() {
    each_product_shared(|server| {
        said(&server, "create /stat 12345");
        let text = said(&server, "stat /stat");
        assert_has(&text, "number of data changes");
        assert_eq!(said(&server, "stat /stat --field version"), "0\n");
        let fields = json(&server, "stat /stat");
        assert_eq!(fields["data_length"], 5);
        for (field, begin) in [("czxid", "0x"), ("mtime", "20")] {
            let value = fields[field].as_str().unwrap_or_default();
            assert!(value.starts_with(begin), "{field}: {value}");
            assert!(text.contains(value), "{field}: {text}");
        }
    });
}

#[test]
fn an_acl_is_written_as_zkcli_has_it_and_keeps_others_out() {
    const ANN: &str = "--auth digest:ann:secret";
    each_product_shared(|server| {
        let digest = said(&server, "acl digest ann:secret");
        let piped = quorate_fed(&server, "acl digest", "ann:secret\n").stdout;
        assert_eq!(digest, piped);
        let ann = format!("digest:{}:cdrwa", digest.trim());
        said(&server, "create /acl/below x --parents");
        let line = format!("acl set --recursive /acl world:anyone:r {ann}");
        said(&server, line);
        for path in ["/acl", "/acl/below"] {
            let all = said(&server, format!("acl get {path} {ANN}"));
            assert_eq!(all, format!("world:anyone:r\n{ann}\n"));
        }
        let complaint = refused(&server, "set /acl/below y", 9);
        assert_has(&complaint, "--auth");
        said(&server, format!("set /acl/below y {ANN}"));
        said(&server, format!("acl add /acl/below world:anyone:w {ANN}"));
        said(&server, "set /acl/below z");
        said(&server, format!("acl rm /acl/below world:anyone {ANN}"));
        refused(&server, "get /acl/below", 9);
        let value = json(&server, &format!("acl get /acl/below {ANN}"));
        assert_eq!(value["acl"], serde_json::json!([ann]));
        assert_eq!(value["aversion"], 3);
        let old = format!("acl set /acl/below world:anyone:cdrwa --if-version 1 {ANN}");
        let complaint = refused(&server, old, 7);
        assert_names(&complaint, &["ACL version", " 3"]);
    });
}

#[test]
fn an_acl_that_locks_everybody_out_needs_a_yes() {
    each_product_shared(|server| {
        said(&server, "create /locked");
        let complaint = refused(&server, "acl set /locked world:anyone:r", 2);
        assert_names(&complaint, &["/locked", "superuser"]);
        let complaint = refused(&server, "acl set /locked digest:ann:secret:cdrwa", 2);
        assert_has(&complaint, "quorate acl digest");
        assert_eq!(said(&server, "acl get /locked"), "world:anyone:cdrwa\n");
        said(&server, "acl set /locked world:anyone:r --yes");
        refused(&server, "acl add /locked world:anyone:a", 9);
    });
}

/// What zkCli prints when it is told this.
fn zkcli(server: &Server, commands: &str) -> String {
    let jars = "zookeeper zookeeper-jute slf4j-simple netty-codec netty-resolver";
    let mut zkcli = java(&jars.split(' ').collect::<Vec<_>>());
    zkcli
        .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
        .arg("-Dzookeeper.cli.prompt=false")
        .arg("org.apache.zookeeper.ZooKeeperMain")
        .args([
            "-waitforconnection",
            "-server",
            &server.address().to_string(),
        ]);
    run(zkcli, commands, LIMIT).unwrap().stdout
}

#[test]
fn a_quota_is_the_same_for_zkcli() {
    require(&[ZOOKEEPER]);
    let settings = Settings::default().with("enforceQuota", "true");
    each_product(&settings, |server| {
        plant(&server, "/quota, /quota/a, /quota/a/b=12345, /quota/other");
        said(&server, "quota set /quota/a --count 5 --hard-bytes 100");
        let script = "setquota -n 7 /quota/other\nlistquota /quota/a\nquit\n";
        let told = zkcli(&server, script);
        let limits =
            "Output quota for /quota/a count=5,bytes=-1=;byteHardLimit=100;countHardLimit=-1";
        assert_has(&told, limits);
        assert_has(&told, "Output stat for /quota/a count=2,bytes=5");
        let ours = json(&server, "quota get /quota/a");
        let count = serde_json::json!({"used": 2, "limit": 5, "hard_limit": null});
        let bytes = serde_json::json!({"used": 5, "limit": null, "hard_limit": 100});
        assert_eq!((&ours["count"], &ours["bytes"]), (&count, &bytes));
        let theirs = json(&server, "quota get /quota/other");
        assert_eq!(theirs["count"]["limit"], 7);
        let all = said(&server, "quota get");
        assert_has(&all, "/quota/a ");
        assert_has(&all, "/quota/other ");

        refused(&server, "quota set /quota --count 5", 7);
        let complaint = refused(&server, "quota set /quota/a/b --count 5", 7);
        assert_names(&complaint, &["/quota/a/b", "/quota/a "]);
        let complaint = refused(&server, "quota get /quota/a/b", 6);
        assert_has(&complaint, "quota of /quota/a");
        refused(&server, "quota set / --count 5", 2);
        said(&server, "quota rm --count /quota/a");
        let ours = json(&server, "quota get /quota/a");
        assert_eq!(ours["count"]["limit"], Value::Null);
        said(&server, "quota rm /quota/a");
        said(&server, "quota rm /quota/other");
        refused(&server, "quota get /quota/a", 6);
        refused(&server, "stat /zookeeper/quota/quota", 6);
    });
}

#[test]
fn a_quota_is_found_from_below_a_chroot() {
    each_product_shared(|server| {
        said(&server, "create /rooted/a --parents");
        let below = format!("--server {}/rooted", server.address());
        said(&server, format!("quota set /a --bytes 9 {below}"));
        let seen = json(&server, &format!("quota get /a {below}"));
        assert_eq!(seen["path"], "/a");
        assert_eq!(seen["bytes"]["limit"], 9);
        assert_eq!(json(&server, "quota get /rooted/a")["bytes"]["limit"], 9);
        said(&server, "quota rm /rooted/a");
    });
}

#[test]
fn a_transaction_does_all_or_says_what_stood_in_the_way() {
    each_product_shared(|server| {
        said(&server, "create /txn old");
        let lines = "# a comment\n\
                     check /txn 0\n\
                     \n\
                     create /txn/a 'two words'\n\
                     create /txn/s- --sequential\n\
                     set /txn new --if-version 0\n";
        let done = quorate_fed(&server, "txn", lines);
        assert_eq!((done.code, &*done.stderr), (Some(0), ""));
        assert_eq!(done.stdout, "/txn/a\n/txn/s-0000000001\n");
        assert_eq!(said(&server, "get /txn/a /txn"), "two wordsnew");
        let done = quorate_fed(&server, "txn", lines);
        assert_eq!((done.code, &*done.stdout), (Some(7), ""));
        assert_names(&done.stderr, &["line 2", "check /txn 0", "version"]);
        assert_eq!(numbers_in(&done.stderr), [2, 0, 1], "{}", done.stderr);
        let complaint = refused(&server, "txn 'delete /txn/a' 'create /txn/none/b'", 6);
        assert_has(&complaint, "operation 2, create /txn/none/b: its parent");
        said(&server, "get /txn/a");
        let values = json(&server, "txn 'delete /txn/a' 'set /txn again'");
        assert_eq!(values[0]["operation"], "delete");
        assert_eq!(values[1]["version"], 2);
        for wrong in [
            "set /txn",
            "set /txn 'a",
            "sett /txn a",
            "set /txn a --if-version x",
            "set /txn -",
        ] {
            let complaint = refused(&server, ("txn 'delete /txn'", wrong), 2);
            assert_begins(&complaint, "quorate: txn: operation 2, ");
            assert_eq!(complaint.lines().count(), 1, "{complaint}");
        }
        refused(&server, "txn", 2);
    });
}

#[test]
fn sync_says_nothing() {
    each_product_shared(|server| assert_eq!(said(&server, "sync"), ""));
}

#[test]
fn text_that_a_terminal_or_a_spreadsheet_would_obey_stays_text() {
    const EVIL: &str = "=cmd|'/c calc'!A1\u{1b}]0;owned\u{7}";
    each_product_shared(|server| {
        said(&server, ("create --parents /evil/\u{202e}gpj", EVIL));
        let table = said(&server, "ls --long /evil");
        assert_has(&table, "\\u{202e}gpj");
        // A script gets the name that it can ask for.
        let path = said(&server, "ls --full-path /evil");
        assert_eq!(bytes(&server, format!("get {path}")), EVIL.as_bytes());
        said(&server, format!("set {path} =1+1"));
        let csv = said(&server, format!("get {path} -o csv"));
        assert_has(&csv, ",'=1+1,");
        let complaint = refused(&server, "get /evil/\u{1b}[2J", 2);
        assert!(!complaint.contains('\u{1b}'), "{complaint:?}");
    });
}
