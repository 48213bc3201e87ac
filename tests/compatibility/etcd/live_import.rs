//! `quorate import --from-etcd` from an etcd 3.7 that is in use.

use quorate_tests::environment::isolated;
use quorate_tests::etcd::{Gateway, base64, ensemble, number};
use quorate_tests::process::Process;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::{assert_has, until};
use rustix::process::Signal;
use serde_json::json;

use super::beside_etcd::Both;
use super::members::{contents, program};

fn following(both: &Both, stop_command: &str) -> Process {
    let mut command = isolated(quorate_binary().unwrap());
    command.arg("import").args([
        format!("--from-etcd=http://{}", both.etcd.address),
        format!("--endpoint=http://{}", both.quorate.address),
        format!("--stop-etcd={stop_command}"),
    ]);
    let log = both.servers.1.folder(1).join("import.log");
    let import = Process::start("import", command, &log).unwrap();
    until(|| {
        import
            .log_tail()
            .contains("Ctrl-C")
            .then_some(())
            .ok_or("still copying")
    });
    import
}

fn finish(import: &mut Process) -> bool {
    end_by(import, Signal::INT)
}

fn end_by(import: &mut Process, signal: Signal) -> bool {
    import.signal(signal).unwrap();
    until(|| import.exit_status().ok_or("it runs")).success()
}

fn kill_etcd(both: &Both) -> String {
    format!("kill -KILL {}", both.servers.0.id())
}

#[test]
fn the_copy_is_compacted_with_its_source_and_takes_values_above_the_limit() {
    let mut etcd = program("etcd");
    etcd.arg("--max-request-bytes=3000000");
    let both = Both::with(etcd, ensemble(1).with("etcd.quotaBytes", "6000000"));
    both.etcd.put("large", &"x".repeat(2_500_000));
    let mut import = following(&both, &kill_etcd(&both));
    assert_has(&import.log_tail(), "key large");
    let status = || both.quorate.succeed("maintenance/status", &json!({}));
    // Together, these values exceed the quota.
    for _ in 0..3 {
        let revisions = [(); 4].map(|()| both.etcd.put("node", &"x".repeat(500_000)));
        both.etcd
            .succeed("kv/compaction", &json!({ "revision": revisions[3] }));
        until(|| {
            let status = status();
            let is_compacted = number(&status["header"]["revision"]) == revisions[3]
                && number(&status["dbSize"]) < 3_100_000;
            is_compacted.then_some(()).ok_or(status)
        });
    }
    let expected = contents(&both.etcd, 0);
    assert!(finish(&mut import), "{}", import.log_tail());
    assert_eq!(contents(&both.quorate, 0), expected);
}

/// Counts up until a write fails. Returns the last number that was acknowledged.
fn count(etcd: &Gateway) -> i64 {
    let mut acknowledged = 0;
    loop {
        match etcd.try_call("kv/put", &json!({ "key": base64("counter") })) {
            Ok(response) if response.get("code").is_none() => acknowledged += 1,
            _ => return acknowledged,
        }
    }
}

#[test]
fn a_switch_under_load_keeps_every_acknowledged_write() {
    let both = Both::with(program("etcd"), ensemble(1));
    let mut import = following(&both, &kill_etcd(&both));
    // The writer runs until etcd stops, so a scoped thread would turn a failed assertion into a hang.
    let etcd = both.etcd.clone();
    let writer = std::thread::spawn(move || count(&etcd));
    until(|| both.etcd.get("counter").ok_or("no write yet"));
    assert!(finish(&mut import), "{}", import.log_tail());
    let acknowledged = writer.join().unwrap();
    assert_eq!(
        number(&both.quorate.get("counter").unwrap()["version"]),
        acknowledged
    );
}

#[test]
fn sigterm_cancels_the_import_and_leaves_etcd_running() {
    let both = Both::with(program("etcd"), ensemble(1));
    assert!(!end_by(
        &mut following(&both, &kill_etcd(&both)),
        Signal::TERM
    ));
    both.etcd.put("key", "1");
}

#[test]
fn a_stop_command_that_leaves_etcd_running_gives_the_clients_back_to_it() {
    let both = Both::with(program("etcd"), ensemble(1));
    assert!(!finish(&mut following(&both, "true")));
    both.etcd.put("key", "1");
    assert_eq!(
        both.quorate
            .call("kv/put", &json!({ "key": base64("key") }))["code"],
        14
    );
}
