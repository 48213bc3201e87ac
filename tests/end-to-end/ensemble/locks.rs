//! `quorate lock` and `elect` against real servers: health checks, ranks, dead holders, and the history that explains them.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_protocol::{AclEntry, Perms};
use quorate_tests::client::{Connection, create, exists, set_acl};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::process::{Finished, Signal, run, send_signal};
use quorate_tests::proxy::Proxy;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::{assert_has, until};
use serde_json::Value;

use crate::ensemble::health::{readiness, with_admin_ports};

/// No session of this length expires within a test, so a successor proves that the session was closed.
const LONG_SESSION: [&str; 2] = ["--session-timeout", "600s"];

struct Scene(Ensemble);

/// A process that is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

impl Running {
    fn line(&mut self) -> String {
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        line.trim().to_owned()
    }
}

impl Scene {
    fn start(servers: u64) -> Option<Self> {
        let mut ensemble = with_admin_ports(servers)?.with("maxSessionTimeout", "600000");
        ensemble.start().unwrap();
        Some(Self(ensemble))
    }

    fn command(&self, server: u64, words: &[&str]) -> Command {
        let mut command = isolated(quorate_binary().unwrap());
        let servers: Vec<_> = self
            .0
            .ids()
            .into_iter()
            .map(|id| self.0.address(id).to_string())
            .collect();
        command
            .env("QUORATE_SERVER", servers.join(","))
            .env("QUORATE_ADMIN", self.0.data_dir(server));
        command.args(words).stdin(Stdio::null());
        command
    }

    fn run(&self, server: u64, words: &[&str]) -> Finished {
        run(self.command(server, words), "", Duration::from_secs(60)).unwrap()
    }

    fn spawn(&self, words: &[&[&str]]) -> Running {
        let mut command = self.command(1, &words.concat());
        Running(
            command
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }

    /// Waits until `who` has rows with these values in two fields, and returns the rows.
    fn until_rows(
        &self,
        server: u64,
        words: &[&str],
        field: &str,
        expected: &[(&str, &str)],
    ) -> Vec<Value> {
        until(|| {
            let done = self.run(server, &[&["who", "-o", "json"], words].concat());
            let rows: Vec<Value> = serde_json::from_str(&done.stdout).map_err(|_| done.stderr)?;
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let found: Vec<_> = rows
                .iter()
                .map(|row| (text(&row["identity"]), text(&row[field])))
                .collect();
            let is_so = found
                .iter()
                .map(|(a, b)| (&**a, &**b))
                .eq(expected.iter().copied());
            is_so.then_some(rows).ok_or(format!("{found:?}"))
        })
    }

    fn until_queue(&self, path: &str, expected: &[(&str, &str)]) -> Vec<Value> {
        self.until_rows(1, &[path], "state", expected)
    }

    fn until_history(&self, server: u64, expected: &[(&str, &str)]) -> Vec<Value> {
        self.until_rows(server, &["--history"], "cause", expected)
    }
}

#[test]
fn the_session_of_a_killed_holder_is_closed_once_its_command_is_gone() {
    let Some(scene) = Scene::start(1) else { return };
    let deaf = [
        "--grace",
        "1s",
        "--",
        "sh",
        "-c",
        "trap '' TERM; echo $$; exec sleep 600",
    ];
    let mut holder = scene.spawn(&[&["lock", "/l", "--id", "a"], &LONG_SESSION, &deaf]);
    let process = format!("/proc/{}", holder.line());
    let waiter = scene.spawn(&[&["lock", "/l", "--id", "b"], &LONG_SESSION, &["--", "true"]]);
    scene.until_queue("/l", &[("a", "holds"), ("b", "waits")]);
    drop(waiter);
    scene.until_queue("/l", &[("a", "holds")]);

    let report = format!("test -e {process} && echo overlap || echo alone");
    let mut next = scene.spawn(&[&["lock", "/l", "--id", "c", "--", "sh", "-c", &report]]);
    scene.until_queue("/l", &[("a", "holds"), ("c", "waits")]);
    drop(holder);
    scene.until_history(1, &[("a", "killed"), ("c", "released")]);
    assert_eq!(next.line(), "alone");
}

#[test]
fn a_supervisor_closes_a_dead_holders_session_with_its_ticket() {
    let Some(scene) = Scene::start(1) else { return };
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ticket");
    let ticket = ["--ticket-file", file.to_str().unwrap()];
    let mut holder = scene.spawn(&[&["elect", "/e", "--id", "a"], &LONG_SESSION, &ticket]);
    holder.line();
    for words in [&["elect", "/e", "--id", "b"][..], &["sessions", "close"]] {
        let refused = scene.run(1, &[words, &ticket].concat());
        assert_eq!(refused.code, Some(7), "{}", refused.stderr);
    }
    let link = directory.path().join("link");
    std::os::unix::fs::symlink(&file, &link).unwrap();
    let refused = scene.run(
        1,
        &["sessions", "close", "--ticket-file", link.to_str().unwrap()],
    );
    assert_eq!(refused.code, Some(7), "{}", refused.stderr);
    drop(holder);
    scene.until_queue("/e", &[("a", "holds")]);

    let text = std::fs::read_to_string(&file).unwrap();
    let close = |text: Option<&str>| {
        text.inspect(|text| std::fs::write(&file, text).unwrap());
        let done = scene.run(
            1,
            &[&["sessions", "close", "-o", "json"][..], &ticket].concat(),
        );
        (
            done.code,
            serde_json::from_str::<Value>(&done.stdout)
                .ok()
                .and_then(|it| it["closed"].as_bool()),
        )
    };
    assert_eq!(close(Some(&text[..10])), (Some(2), None));
    assert_eq!(
        close(Some(&format!("\u{feff}{}\r\n", text.trim()))),
        (Some(0), Some(true))
    );
    scene.until_queue("/e", &[]);
    assert_eq!(
        [close(None), close(Some(&text))],
        [(Some(0), Some(false)); 2]
    );
}

#[test]
fn a_ticket_closes_no_session_while_a_process_of_the_holder_is_running() {
    let Some(scene) = Scene::start(1) else { return };
    let directory = tempfile::tempdir().unwrap();
    let (file, flag) = (
        directory.path().join("ticket"),
        directory.path().join("run"),
    );
    let ticket = ["--ticket-file", file.to_str().unwrap()];
    let wait = format!(
        "echo $PPID; while [ -e {} ]; do sleep 0.1; done",
        flag.display()
    );
    // The first survivor is found by its inherited descriptor, and the second by its environment.
    let survivors = [
        format!("env -i PATH=$PATH sh -c '{wait}' & wait"),
        format!("bash -c 'for fd in {{3..99}}; do eval \"exec $fd>&-\"; done; {wait}' & wait"),
    ];
    for survivor in survivors {
        std::fs::write(&flag, "").unwrap();
        let script = format!("printf '%s ' $PPID; {survivor}");
        let command = ["--", "sh", "-c", &script];
        let mut holder = scene.spawn(&[
            &["lock", "/l", "--id", "a"],
            &LONG_SESSION,
            &ticket,
            &command,
        ]);
        let guard = holder.line().split(' ').next().unwrap().parse().unwrap();
        // Neither may stop the command.
        send_signal(holder.0.id(), Signal::STOP).unwrap();
        send_signal(guard, Signal::KILL).unwrap();
        drop(holder);
        let close = |limit| {
            scene.run(
                1,
                &[&["sessions", "close", "--timeout", limit][..], &ticket].concat(),
            )
        };
        assert_eq!(close("1s").code, Some(7), "{survivor}");
        scene.until_queue("/l", &[("a", "holds")]);
        std::fs::remove_file(&flag).unwrap();
        assert_eq!(close("50s").code, Some(0));
        scene.until_queue("/l", &[]);
    }
}

#[test]
fn the_best_healthy_candidate_leads() {
    let Some(scene) = Scene::start(1) else { return };
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("healthy");
    let check = format!("echo no route; test -e {}", file.display());
    let check = [
        "--check",
        &check,
        "--check-interval",
        "20ms",
        "--check-threshold",
        "2",
    ];
    let refused = scene.run(
        1,
        &[&["lock", "/l", "--wait", "2s"][..], &check, &["--", "true"]].concat(),
    );
    assert!(matches!(refused.code, Some(124 | 125)), "{refused:?}");

    let elect = |id, rank| {
        [
            "elect",
            "/e",
            "--id",
            id,
            "--rank",
            rank,
            "--rank-delay",
            "0s",
        ]
    };
    let _best = scene.spawn(&[&elect("best", "1.10"), &check, &["--", "sleep", "600"]]);
    let _other = scene.spawn(&[&elect("other", "1.9")]);
    scene.until_queue("/e", &[("other", "holds")]);
    std::fs::write(&file, "").unwrap();
    scene.until_queue("/e", &[("best", "holds"), ("other", "waits")]);
    std::fs::remove_file(&file).unwrap();
    scene.until_queue("/e", &[("other", "holds")]);
    std::fs::write(&file, "").unwrap();
    scene.until_queue("/e", &[("other", "holds"), ("best", "waits")]);
    let history = scene.until_history(
        1,
        &[
            ("other", "outranked"),
            ("best", "check_failed"),
            ("other", ""),
        ],
    );
    // The output of a check may contain secrets.
    let reason = history[1]["reason"].as_str().unwrap();
    assert!(
        reason.contains(" 1") && !reason.contains("no route"),
        "{reason}"
    );
    assert!(history[0]["token"].as_u64().unwrap() < history[1]["token"].as_u64().unwrap());
    assert_has(&scene.run(1, &["who", "/e"]).stderr, "clear-penalties");
    assert_eq!(scene.run(1, &["clear-penalties", "/e"]).code, Some(0));
    scene.until_queue("/e", &[("best", "holds"), ("other", "waits")]);
}

#[test]
fn a_crashing_version_stops_deposing_the_leader_even_if_each_restart_has_a_new_identity() {
    let Some(scene) = Scene::start(1) else { return };
    let elect = |id, rank| {
        [
            "elect",
            "/e",
            "--id",
            id,
            "--rank",
            rank,
            "--rank-delay",
            "0s",
        ]
    };
    let _old = scene.spawn(&[&elect("old", "1")]);
    for (id, script, code) in [("new-1", "exit 3", 3), ("new-2", "kill -9 $$", 137)] {
        scene.until_queue("/e", &[("old", "holds")]);
        let crashed = scene.run(
            1,
            &[&elect(id, "2")[..], &["--", "sh", "-c", script]].concat(),
        );
        assert_eq!(crashed.code, Some(code));
    }
    scene.until_queue("/e", &[("old", "holds")]);
    let words = [&elect("new-3", "2")[..], &["--wait", "2s", "--", "true"]].concat();
    assert_eq!(scene.run(1, &words).code, Some(124));
    let causes = ["outranked", "failed", "outranked", "killed", ""];
    let expected = Vec::from_iter(
        ["old", "new-1", "old", "new-2", "old"]
            .into_iter()
            .zip(causes),
    );
    scene.until_history(1, &expected);
}

#[test]
fn a_period_is_retried_until_one_host_completes_it_and_is_then_skipped() {
    let Some(scene) = Scene::start(1) else { return };
    let every = ["lock", "/job", "--every", "36500d"];
    let attempt = |script| {
        let done = scene.run(1, &[&every[..], &["--", "sh", "-c", script]].concat());
        (done.code, done.stdout)
    };
    let failed = attempt("echo $QUORATE_PERIOD $QUORATE_ATTEMPT; exit 4");
    assert_eq!(failed, (Some(4), "1970-01-01 1\n".to_owned()));
    assert_has(&scene.run(1, &["get", "/job"]).stdout, "failed");

    let directory = tempfile::tempdir().unwrap();
    let flag = directory.path().join("finish");
    let script = format!(
        "echo $QUORATE_ATTEMPT; until [ -e {} ]; do sleep 0.1; done",
        flag.display()
    );
    let mut first = scene.spawn(&[&every, &["--id", "a", "--", "sh", "-c", &script]]);
    assert_eq!(first.line(), "2");
    let mut second = scene.spawn(&[&every, &["--id", "b", "--", "echo", "again"]]);
    scene.until_queue("/job", &[("a", "holds"), ("b", "waits")]);
    std::fs::write(&flag, "").unwrap();
    assert_eq!(second.line(), "");
    assert!(first.0.wait().unwrap().success() && second.0.wait().unwrap().success());
    assert_eq!(attempt("echo again"), (Some(0), String::new()));
    let invalid = scene.run(
        1,
        &[
            "lock", "/job", "--every", "1h", "--offset", "2h", "--", "true",
        ],
    );
    assert_eq!(invalid.code, Some(125));
}

#[test]
fn a_period_that_was_interrupted_or_cannot_run_is_not_a_success() {
    let Some(scene) = Scene::start(1) else { return };
    let script = "trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done";
    let mut holder = scene.spawn(&[&["lock", "/job", "--every", "1s", "--", "sh", "-c", script]]);
    assert_eq!(holder.line(), "ready");
    send_signal(holder.0.id(), Signal::TERM).unwrap();
    assert_eq!(holder.0.wait().unwrap().code(), Some(123));
    let early = [
        "lock",
        "/job",
        "--every",
        "1d",
        "--period",
        "2999-01-01",
        "--",
        "echo",
        "ran",
    ];
    let early = scene.run(1, &early);
    assert_eq!((early.code, &*early.stdout), (Some(125), ""));
}

#[test]
fn a_command_that_exits_with_0_after_an_unnoticed_loss_is_not_a_success() {
    let Some(scene) = Scene::start(1) else { return };
    for verb in ["lock", "elect"] {
        let (directory, path) = (tempfile::tempdir().unwrap(), format!("/{verb}"));
        let flag = directory.path().join("flag");
        let proxy = Proxy::start(scene.0.address(1)).unwrap();
        let script = format!(
            "echo $$; until [ -e {} ]; do sleep 0.05; done",
            flag.display()
        );
        let server = ["--server", &proxy.address().to_string()];
        let mut holder = scene.spawn(&[
            &[verb, &path],
            &server,
            &LONG_SESSION,
            &["--", "sh", "-c", &script],
        ]);
        let command = format!("/proc/{}", holder.line());
        proxy.hold();
        let revoked = scene.run(1, &["revoke", &path, "--force", "--yes"]);
        assert_eq!(revoked.code, Some(0), "{}", revoked.stderr);
        std::fs::write(&flag, "").unwrap();
        until(|| {
            (!Path::new(&command).exists())
                .then_some(())
                .ok_or("it runs".to_owned())
        });
        proxy.release();
        assert_eq!(holder.0.wait().unwrap().code(), Some(123), "{verb}");
    }
}

#[test]
fn a_command_that_ends_while_quorate_is_paused_past_its_lease_is_not_a_success() {
    let Some(scene) = Scene::start(1) else { return };
    let directory = tempfile::tempdir().unwrap();
    let flag = directory.path().join("flag");
    let script = format!(
        "echo $$ $PPID; until [ -e {} ]; do sleep 0.05; done",
        flag.display()
    );
    let mut holder = scene.spawn(&[&[
        "lock",
        "/l",
        "--session-timeout",
        "6s",
        "--",
        "sh",
        "-c",
        &script,
    ]]);
    let line = holder.line();
    let (command, guard) = line.split_once(' ').unwrap();
    let paused = [holder.0.id(), guard.parse().unwrap()];
    let signal = |signal| paused.map(|id| send_signal(id, signal).ok());
    signal(Signal::STOP);
    let next = scene.run(1, &["lock", "/l", "--", "touch", flag.to_str().unwrap()]);
    assert_eq!(next.code, Some(0), "{}", next.stderr);
    until(|| {
        let status = std::fs::read_to_string(format!("/proc/{command}/status")).unwrap();
        status.contains("zombie").then_some(()).ok_or(status)
    });
    signal(Signal::CONT);
    assert_eq!(holder.0.wait().unwrap().code(), Some(123));
}

#[test]
fn a_partitioned_holder_without_a_command_reports_its_loss_before_it_tries_to_release() {
    let Some(scene) = Scene::start(1) else { return };
    let (directory, proxy) = (
        tempfile::tempdir().unwrap(),
        Proxy::start(scene.0.address(1)).unwrap(),
    );
    let errors = directory.path().join("errors");
    let mut command = scene.command(
        1,
        &["lock", "/held", "--server", &proxy.address().to_string()],
    );
    command.stdout(Stdio::piped());
    command.stderr(std::fs::File::create(&errors).unwrap());
    let mut holder = Running(command.spawn().unwrap());
    holder.line();
    proxy.hold();
    let report = scene.run(1, &["lock", "/held", "--", "cat", errors.to_str().unwrap()]);
    assert_has(&report.stdout, "/held");
    assert_eq!(holder.0.wait().unwrap().code(), Some(123));
}

#[test]
fn only_a_lock_with_delete_when_idle_loses_its_znode() {
    let Some(ensemble) = with_admin_ports(1) else {
        return;
    };
    let mut ensemble = ensemble.with("znode.container.checkIntervalMs", "100");
    ensemble.start().unwrap();
    let scene = Scene(ensemble);
    let code = |words: &[&str]| scene.run(1, words).code;
    assert_eq!(code(&["lock", "/kept", "--", "true"]), Some(0));
    assert_eq!(
        code(&["lock", "/order", "--delete-when-idle", "--", "true"]),
        Some(0)
    );
    until(|| {
        (code(&["who", "/order"]) == Some(6))
            .then_some(())
            .ok_or("the znode still exists")
    });
    assert_eq!(code(&["who", "/kept"]), Some(0));
}

#[test]
fn a_changed_limit_applies_to_running_commands_and_to_both_listings() {
    let Some(scene) = Scene::start(1) else { return };
    let permit = |id| scene.spawn(&[&["lock", "/s", "--limit", "1", "--id", id]]);
    let _a = permit("a");
    scene.until_queue("/s", &[("a", "holds")]);
    let mut b = permit("b");
    scene.until_queue("/s", &[("a", "holds"), ("b", "waits")]);
    assert_eq!(scene.run(1, &["set-limit", "/s", "2"]).code, Some(0));
    assert!(!b.line().is_empty());
    assert_eq!(scene.run(1, &["set-limit", "/s", "1"]).code, Some(0));
    let _c = permit("c");
    let expected = [("a", "holds"), ("b", "holds"), ("c", "waits")];
    scene.until_queue("/s", &expected);
    scene.until_rows(1, &[], "state", &expected);
    assert_eq!(scene.run(1, &["set-limit", "/missing", "1"]).code, Some(6));
}

#[test]
fn the_start_period_of_the_check_applies_to_every_term() {
    let Some(scene) = Scene::start(1) else { return };
    let directory = tempfile::tempdir().unwrap();
    let (up, failures) = (
        directory.path().join("up"),
        directory.path().join("failures"),
    );
    let (up_path, failures_path) = (up.display(), failures.display());
    let check = format!(
        "[ $QUORATE_ROLE = candidate ] || {{ rm {up_path} || {{ echo >>{failures_path}; false; }}; }}"
    );
    std::fs::write(&up, "").unwrap();
    // The interval is longer than the time between two terms, so no check sees the candidate.
    let options = [
        "--check-interval",
        "2s",
        "--check-threshold",
        "2",
        "--check-start-period",
        "600s",
    ];
    let _leader = scene.spawn(&[&["elect", "/e", "--id", "a", "--check", &check], &options]);
    until(|| (!up.exists()).then_some(()).ok_or("no check has passed"));
    assert_eq!(scene.run(1, &["step-down", "/e"]).code, Some(0));
    let count = || std::fs::read(&failures).map_or(0, |lines| lines.len());
    until(|| {
        (count() >= 4)
            .then_some(())
            .ok_or("too few checks have failed")
    });
    scene.until_history(1, &[("a", "stepped_down"), ("a", "")]);
}

#[test]
fn the_history_names_every_end_on_every_server_and_after_a_restart() {
    let Some(mut scene) = Scene::start(3) else {
        return;
    };
    let elect = |id| ["elect", "/e", "--id", id];
    let mut expiring = scene.spawn(&[&elect("expiring"), &["--session-timeout", "8s"]]);
    expiring.line();
    let ended = scene.spawn(&[&["elect", "/e", "--id", "ended"], &LONG_SESSION]);
    scene.until_queue("/e", &[("expiring", "holds"), ("ended", "waits")]);
    drop(expiring);
    let session = scene.until_queue("/e", &[("ended", "holds")])[0]["session"].clone();
    drop(ended);
    assert_eq!(
        scene
            .run(2, &["sessions", "end", session.as_str().unwrap(), "--yes"])
            .code,
        Some(0)
    );

    let expected = [("expiring", "session_expired"), ("ended", "session_ended")];
    let has_details = |history: Vec<Value>| {
        let details = [
            &history[0]["last_heard"],
            &history[0]["address"],
            &history[0]["token"],
            &history[1]["by"],
        ];
        (!details.iter().any(|it| it.is_null()))
            .then_some(())
            .ok_or(format!("{history:?}"))
    };
    // Only server 2 has seen the administrator.
    until(|| has_details(scene.until_history(3, &expected)));
    for id in scene.0.ids() {
        scene.0.stop(id).unwrap();
        assert!(
            Path::new(&scene.0.data_dir(id))
                .join("lock-history.json")
                .exists()
        );
    }
    scene.0.start().unwrap();
    until(|| has_details(scene.until_history(1, &expected)));
}

#[test]
fn a_foreign_leader_is_listed_with_its_standbys_and_never_overwritten() {
    let Some(scene) = Scene::start(1) else { return };
    let [mut leader, mut standby] =
        [(); 2].map(|()| Connection::open(scene.0.address(1), 600_000).unwrap());
    let keep = vec![AclEntry::new(Perms::READ, "world", "anyone")];
    for request in [
        create("/app", b"", 0),
        create("/app/controller", br#"{"brokerid":1}"#, 1),
        create("/app/kept", b"", 0),
        create("/app/kept/child", b"", 0),
        set_acl("/app/kept", keep),
    ] {
        assert_eq!(leader.ask(&request).code(), 0);
    }
    standby.ask(&exists("/app/controller", true));
    let expected = [("broker 1", "holds"), ("", "watches")];
    scene.until_rows(1, &[], "state", &expected);
    for verb in ["step-down", "revoke"] {
        let refused = scene.run(1, &[verb, "/app/controller"]);
        assert_eq!(refused.code, Some(7), "{refused:?}");
    }
    scene.until_queue("/app/controller", &expected);

    let partial = scene.run(1, &["rm", "-r", "--yes", "--break-locks", "/app"]);
    assert_eq!(partial.code, Some(9), "{partial:?}");
    // Once in the warning, and once among the deleted znodes.
    assert_eq!(
        partial.stderr.matches("/app/controller").count(),
        2,
        "{partial:?}"
    );
    scene.until_history(1, &[("broker 1", "deleted")]);
}

#[test]
fn the_history_is_readable_on_both_ports_by_time_range_and_without_a_quorum() {
    let Some(ensemble) = with_admin_ports(3) else {
        return;
    };
    let mut ensemble = ensemble.with("readonlymode.enabled", "true");
    ensemble.start().unwrap();
    let mut scene = Scene(ensemble);
    for id in ["a", "b"] {
        assert_eq!(
            scene.run(1, &["lock", "/l", "--id", id, "--", "true"]).code,
            Some(0)
        );
    }
    let rows = scene.until_history(1, &[("a", "released"), ("b", "released")]);
    let check = |scene: &Scene, words: &[&str], expected: &[&str]| {
        for has_admin_port in [true, false] {
            until(|| {
                let mut command = scene.command(
                    1,
                    &[&["who", "/l", "--history", "-o", "json"], words].concat(),
                );
                if !has_admin_port {
                    command.env_remove("QUORATE_ADMIN");
                }
                let done = run(command, "", Duration::from_secs(60)).unwrap();
                let rows: Vec<Value> =
                    serde_json::from_str(&done.stdout).map_err(|_| done.stderr)?;
                let found =
                    Vec::from_iter(rows.iter().map(|row| row["identity"].as_str().unwrap()));
                (found == expected)
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            });
        }
    };
    check(&scene, &[], &["a", "b"]);
    check(
        &scene,
        &["--since", rows[1]["until"].as_str().unwrap()],
        &["b"],
    );
    for id in [2, 3] {
        scene.0.stop(id).unwrap();
    }
    until(|| {
        (readiness(&scene.0, 1).status != 200)
            .then_some(())
            .ok_or("it is ready")
    });
    check(
        &scene,
        &["--until", rows[0]["since"].as_str().unwrap()],
        &["a"],
    );
}
