//! `quorate kv`, and `quorate import --from-etcd`.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use quorate_tests::environment::isolated;
use quorate_tests::http;
use quorate_tests::process::{Finished, Process, run};
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::{assert_has, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::etcd::beside_etcd::Both;
use quorate_tests::etcd::{Gateway, base64, ensemble, started};

fn command(at: &Gateway, words: &str) -> Command {
    // Under `nohup`, the command would inherit an ignored SIGHUP.
    let mut command = isolated("env");
    command
        .arg("--default-signal=HUP")
        .arg(quorate_binary().expect("it is built"))
        .args(words.split(' '))
        .arg(format!("--endpoint=http://{}", at.address));
    command
}

fn quorate(at: &Gateway, words: &str) -> Finished {
    run(command(at, words), "from a pipe", Duration::from_secs(60)).expect("it ends")
}

fn until_said(process: &Process, words: &str) {
    until(|| {
        Some(process.log_tail())
            .filter(|said| !said.contains(words))
            .map_or(Ok(()), Err)
    });
}

#[test]
fn keys_are_put_read_watched_and_deleted_and_holders_shown() {
    let mut ensemble = ensemble(1).with("admin.enableServer", "true");
    let admin = SocketAddr::new(ensemble.address(1).ip(), 8080);
    ensemble.set("admin.serverAddress", &admin.ip().to_string());
    let ensemble = started(ensemble);
    let one = Gateway::of(&ensemble, 1);
    let watching = command(&one, "kv watch app/ --prefix --since 1");
    let watching =
        Process::start("watch", watching, &ensemble.folder(1).join("watch.log")).unwrap();
    one.succeed("lease/grant", &json!({ "ID": 26, "TTL": 600 }));
    for (words, code, said) in [
        ("kv put app/a -1", 0, "2\n"),
        ("kv put app/b", 0, "3\n"),
        ("kv get app/b", 0, "from a pipe"),
        (
            "kv get app/ --prefix -o raw",
            0,
            "app/a\t2\t\t-1\napp/b\t3\t\tfrom a pipe\n",
        ),
        ("kv get app/a -o json", 0, "\"mod_revision\": 2"),
        ("kv get app/", 6, "--prefix"),
        ("kv del app/ --prefix", 2, "--yes"),
        ("kv del app/ --prefix --yes", 0, "2\n"),
        ("kv del app/a", 6, "no such key: app/a"),
        ("who etcd:door", 0, "etcd:door is not held"),
    ] {
        let done = quorate(&one, words);
        assert_eq!(done.code, Some(code), "{words}: {done:?}");
        assert_has(&(done.stdout + &done.stderr), said);
    }
    until_said(
        &watching,
        "3  put  app/b  from a pipe\n4  delete  app/a\n4  delete  app/b",
    );
    one.succeed("lock/lock", &json!({ "name": base64("door"), "lease": 26 }));
    one.succeed("lease/grant", &json!({ "ID": 27, "TTL": 300 }));
    let second = json!({ "key": base64("door/1b"), "value": base64("bob"), "lease": 27 });
    one.succeed("kv/put", &second);
    let line = quorate(&one, "who etcd:door -o json").stdout;
    let line: Value = serde_json::from_str(&line).unwrap();
    let seat = |place: usize| {
        ["state", "identity", "token", "lease_seconds", "session"]
            .map(|key| line[place][key].clone())
    };
    assert_eq!(
        json!([seat(0), seat(1)]),
        json!([
            ["holds", "", 5, 600.0, "1a"],
            ["waits", "bob", null, 300.0, "1b"]
        ])
    );
    let metrics = || http::get(admin, "/metrics").unwrap().body;
    assert_has(
        &metrics(),
        "quorate_lock_contenders{directory=\"etcd:door\"} 2",
    );
    one.succeed("lease/revoke", &json!({ "ID": 26 }));
    assert_has(
        &metrics(),
        "quorate_lock_handovers_total{directory=\"etcd:door\"} 1",
    );

    one.succeed(
        "auth/user/add",
        &json!({ "name": "root", "password": "a:b" }),
    );
    one.succeed(
        "auth/user/grant",
        &json!({ "user": "root", "role": "root" }),
    );
    one.succeed("auth/enable", &json!({}));
    assert_eq!(quorate(&one, "kv put a 1").code, Some(9));
    assert_eq!(
        quorate(&one, "kv put a 1 --auth etcd:root:a:b").stdout,
        "8\n"
    );
    assert_eq!(
        quorate(&Gateway::at(ensemble.address(1)), "kv get a").code,
        Some(8)
    );
}

#[test]
fn an_import_that_is_begun_again_ends_with_the_keys_revisions_and_leases_of_etcd() {
    let both = Both::start();
    let (etcd, ours) = (&both.etcd, &both.quorate);
    for page in 0..11 {
        let put = |key| json!({ "request_put": { "key": base64(format!("{page}/{key}")), "value": base64("x") } });
        etcd.succeed(
            "kv/txn",
            &json!({ "success": (0..100).map(put).collect::<Vec<_>>() }),
        );
    }
    etcd.put("large", &"x".repeat(1_000_000));
    let words = format!("import --from-etcd http://{}", etcd.address);
    let undecided = command(ours, &words).output().unwrap();
    assert_eq!(undecided.status.code(), Some(2));
    let words = format!("{words} --leave-etcd-running");
    let import = |log: &str| {
        let import = Process::start(
            "import",
            command(ours, &words),
            &both.servers.1.folder(1).join(log),
        )
        .unwrap();
        until_said(&import, "replicating changes");
        import
    };
    import("first.log").kill();
    // Nor does a lost terminal finish it.
    let mut hung_up = import("hung-up.log");
    hung_up.signal(Signal::HUP).unwrap();
    let ended = until(|| hung_up.exit_status().ok_or("it runs"));
    assert_eq!(ended.code(), Some(129));
    assert_has(
        &ours.call("kv/range", &json!({ "key": base64("large") }))["message"].to_string(),
        "quorate import --from-etcd",
    );
    let copied = etcd.put("0/0", "y");
    let mut import = import("second.log");
    etcd.succeed("lease/grant", &json!({ "ID": 26, "TTL": 600 }));
    etcd.succeed("lock/lock", &json!({ "name": base64("door"), "lease": 26 }));
    etcd.succeed(
        "kv/deleterange",
        &json!({ "key": base64("1/"), "range_end": base64("10") }),
    );
    import.signal(Signal::TERM).unwrap();
    until_said(&import, "Ctrl-C again");
    // A client that was not stopped in time.
    let last = etcd.put("0/0", "z");
    let ended = until(|| import.exit_status().ok_or("it runs"));
    assert!(ended.success(), "{}", import.log_tail());

    let mut everything = json!({ "key": base64("\0"), "range_end": base64("\0") });
    assert_eq!(both.call("kv/range", &everything)["count"], "1002");
    everything["start_revision"] = (copied + 1).into();
    assert_eq!(
        ours.watch(&everything).events_up_to(last),
        etcd.watch(&everything).events_up_to(last)
    );
    assert_eq!(
        ours.call("lease/keepalive", &json!({ "ID": 26 }))["result"]["TTL"],
        "600"
    );
    both.call("lease/revoke", &json!({ "ID": 26 }));
    assert_eq!(ours.get("door/1a"), None);
    assert_has(&quorate(ours, &words).stderr, "never used");
}

#[test]
fn the_rest_of_a_script_is_not_taken_for_a_value() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let mut shell = isolated(quorate_binary().unwrap());
    shell.args(["shell", "--server", &ensemble.address(1).to_string()]);
    let script = format!(
        "kv put k --endpoint http://{}\ncreate /after\n",
        one.address
    );
    let done = run(shell, &script, Duration::from_secs(60)).unwrap();
    assert_has(&done.stderr, "standard input");
    assert_eq!(one.get("k"), None);
}
