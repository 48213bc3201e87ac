//! `quorate lock` as scripts use it: background work, nested calls, and commands that could break a lock.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::Signal;

use crate::cron::{Host, exit_code, run};
use crate::dev::has_ended;
use crate::environment::isolated;
use crate::lone::signal;
use crate::run::{assert_names, said, until};

/// Prints the ID of a background process that would run for a minute.
const LEAVES_WORK: &str = "sleep 60 & until grep -q sleep /proc/$!/comm; do :; done; echo $!";
/// Prints the ID of a daemon that has closed all inherited descriptors but the one that it reads until its end.
const LEAVES_DAEMON: &str = r#"exec 3<&0; setsid bash -c 'for fd in /proc/$$/fd/*; do fd=${fd##*/}; [ $fd = 3 ] || exec {fd}>&-; done
    read -u 3' & echo $!"#;
/// A job whose period does not end during a test.
const JOB: &str = "lock /job --every 36500d --session-timeout 600s --grace 0s";

impl Host {
    /// Returns once the job's script has exited with 0. Its background process runs until standard input is closed.
    fn start_upload(&self, job: &str) -> Child {
        let script = "exec 3<&0; (while kill -0 $$ 2>/dev/null; do sleep 0.02; done; echo ready; read _ <&3; echo uploaded) &";
        let (child, line) = self.start_script(job, script);
        assert_eq!(line, "ready");
        child
    }

    /// Also returns the first line of the script's output.
    fn start_script(&self, job: &str, script: &str) -> (Child, String) {
        let mut command = self.command(&format!("{job} -- sh -c"));
        command
            .arg(script)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let (mut child, mut line) = (command.spawn().expect("it starts"), String::new());
        let output = child.stdout.as_mut().expect("it is piped");
        BufReader::new(output).read_line(&mut line).expect("a line");
        (child, line.trim_end().to_owned())
    }
}

fn first_message(child: &mut Child) -> String {
    let errors = BufReader::new(child.stderr.as_mut().expect("it is piped"));
    errors.lines().next().expect("a line").expect("UTF-8")
}

fn is_running(pid: &str) -> bool {
    !has_ended(pid.parse().expect("a process ID"))
}

#[test]
fn background_work_keeps_the_lock_is_named_and_completes_the_period() {
    let host = Host::start();
    let (mut holder, pid) =
        host.start_script(JOB, "exec 3<&0; (read _ <&3; echo uploaded) & echo $!");
    assert_names(&first_message(&mut holder), &[&pid, "--stop-background"]);
    run(&mut host.command(&format!("{JOB} --wait 0 -- true")), 124);
    assert_eq!(host.record()["state"], "running");
    assert_eq!(
        said(&holder.wait_with_output().expect("it exits"), 0),
        "uploaded\n"
    );
    assert_eq!(host.record()["state"], "done");
}

#[test]
fn a_child_that_was_started_without_descriptors_keeps_the_lock_and_so_does_a_new_session_with_them()
{
    let host = Host::start();
    for script in [
        &*LEAVES_DAEMON.replace("setsid ", ""),
        "exec 3<&0; setsid sh -c 'cat <&3' & echo $!",
    ] {
        let (mut holder, pid) = host.start_script("lock /l --grace 1s", script);
        assert_names(&first_message(&mut holder), &[&pid]);
        run(&mut host.command("lock /l --wait 0 -- true"), 124);
        drop(holder.stdin.take());
        assert_eq!(exit_code(&mut holder), Some(0));
    }
}

#[test]
fn a_daemon_keeps_running_without_the_lock() {
    let host = Host::start();
    let (mut holder, pid) = host.start_script(JOB, LEAVES_DAEMON);
    assert_eq!(exit_code(&mut holder), Some(0));
    assert!(is_running(&pid));
    assert_eq!(host.record()["state"], "done");
    run(&mut host.command("lock /job/lock --wait 0 -- true"), 0);
}

#[test]
fn a_daemon_is_awaited_on_request_and_is_stopped_with_a_revoked_lock() {
    let host = Host::start();
    let (mut holder, pid) =
        host.start_script(&format!("{JOB} --wait-for-background"), LEAVES_DAEMON);
    until("the daemon has closed its descriptors", || {
        std::fs::read_dir(format!("/proc/{pid}/fd")).is_ok_and(|it| it.count() == 1)
    });
    run(&mut host.command(&format!("{JOB} --wait 0 -- true")), 124);
    run(&mut host.command("revoke /job/lock"), 0);
    assert_eq!(exit_code(&mut holder), Some(123));
    assert!(!is_running(&pid));
}

#[test]
fn stopped_background_work_is_a_success_only_on_request() {
    let host = Host::start();
    let job = format!("{JOB} --stop-background");
    for (words, code) in [
        (&*job, 0),
        ("elect /e --grace 0s --stop-background", 0),
        ("elect /e --grace 0s", 123),
    ] {
        let output = run(
            host.command(&format!("{words} -- sh -c")).arg(LEAVES_WORK),
            code,
        );
        let (pid, message) = output.split_once('\n').expect("a process ID");
        assert_names(message, &["sleep", pid]);
        assert!(!is_running(pid));
    }
    assert_eq!(host.record()["state"], "done");
    // Work that ends within the grace period was not stopped.
    let script = "(while kill -0 $$ 2>/dev/null; do sleep 0.02; done) &";
    run(
        host.command("elect /e --grace 600s -- sh -c").arg(script),
        0,
    );
}

#[test]
fn interrupting_background_work_does_not_complete_the_period() {
    let host = Host::start();
    for job in [JOB, &format!("{JOB} --wait-for-background")] {
        for sent in [Signal::TERM, Signal::USR1] {
            let mut holder = host.start_upload(job);
            signal(&holder, sent);
            assert_eq!(exit_code(&mut holder), Some(128 + sent.as_raw()));
            assert_ne!(host.record()["state"], "done");
        }
        let mut holder = host.start_upload(job);
        run(&mut host.command("revoke /job/lock"), 0);
        assert_eq!(exit_code(&mut holder), Some(123));
        assert_ne!(host.record()["state"], "done");
    }
}

#[test]
fn a_command_that_handles_a_signal_does_not_succeed_if_its_work_had_to_be_stopped() {
    let host = Host::start();
    let script = "trap 'exit 0' TERM; (trap '' TERM; echo ready; exec sleep 60) & wait";
    let (mut holder, _) = host.start_script("lock /l --grace 0s", script);
    signal(&holder, Signal::TERM);
    assert_eq!(exit_code(&mut holder), Some(123));
}

#[test]
fn even_the_daemons_of_a_killed_command_are_stopped() {
    let host = Host::start();
    let (mut holder, pid) =
        host.start_script(JOB, &format!("{LEAVES_DAEMON}; read _ <&3 & kill -9 $$"));
    assert_eq!(exit_code(&mut holder), Some(137));
    assert!(!is_running(&pid));
}

#[test]
fn a_nested_call_fails_only_if_its_caller_blocks_it() {
    let host = Host::start();
    let nest = |calls: &[&str], code| {
        let mut command = host.command(calls[0]);
        for call in &calls[1..] {
            command
                .args(["--", env!("CARGO_BIN_EXE_quorate")])
                .args(call.split(' '));
        }
        run(command.args(["--", "true"]), code)
    };
    assert_names(&nest(&["lock /a", "lock /a"], 125), &["/a"]);
    nest(&["lock /a", "lock /b", "lock /a --wait 1h"], 124);
    nest(&["elect /e", "elect /e"], 125);
    nest(&[JOB, JOB], 125);
    nest(&["lock /s --limit 2"; 3], 125);
    nest(&["lock /s --limit 2"; 2], 0);
    nest(&["lock /a", "lock /b", "lock /a/c"], 0);
    let other = Host::start();
    nest(
        &[
            "lock /a",
            &format!("lock /a --server {}", other.server.address()),
        ],
        0,
    );

    // A process that has outlived its lock waits for the next holder.
    let chain = run(
        &mut host.command("lock /a -- printenv QUORATE_LOCK_CHAIN"),
        0,
    );
    let (mut holder, _) = host.start_script("lock /a", "echo held; cat");
    let mut late = host.command("lock /a --id late -- true");
    let mut late = late
        .env("QUORATE_LOCK_CHAIN", chain.trim())
        .spawn()
        .expect("it starts");
    until("it waits", || {
        run(&mut host.command("who /a"), 0).contains("late")
    });
    drop(holder.stdin.take());
    assert_eq!([&mut holder, &mut late].map(exit_code), [Some(0); 2]);
}

#[test]
fn a_recursive_delete_spares_held_locks_unless_told_to_break_them() {
    let host = Host::start();
    run(&mut host.command("lock /idle/lock -- true"), 0);
    run(&mut host.command("rm -r --yes /idle"), 0);
    run(&mut host.command("create /other"), 0);
    let (mut holder, _) = host.start_script("lock /app/lock", "echo held; cat");
    for words in ["rm -r --yes /other /app", "rm -r -y -f /app/lock"] {
        assert_names(
            &run(&mut host.command(words), 7),
            &["/app/lock", "--break-locks"],
        );
    }
    run(host.command("shell --yes -c").arg("deleteall /app"), 7);
    run(&mut host.command("stat /other"), 0);
    run(&mut host.command("lock /app/lock --wait 0 -- true"), 124);
    run(&mut host.command("rm -r --yes --break-locks /app"), 0);
    assert_eq!(exit_code(&mut holder), Some(123));
}

#[test]
fn the_advice_to_clear_a_znode_can_be_pasted() {
    let host = Host::start();
    let path = "/a #b's $(c)";
    for znode in ["/a", path] {
        run(host.command("create").args([znode, "data"]), 0);
    }
    let message = run(host.command("lock").args([path, "--", "true"]), 125);
    let advice = message.split('`').nth(1).expect("a command");
    let script = advice.replacen("quorate", "\"$0\"", 1);
    let mut shell = isolated("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_quorate")]);
    run(shell.env("QUORATE_SERVER", host.server.address()), 0);
    assert_eq!(run(&mut host.command("get /a"), 0), "data");
    run(host.command("lock").args([path, "--", "true"]), 0);
}

#[test]
fn a_ticket_file_is_in_use_while_its_owner_holds_an_fcntl_lock() {
    let (host, directory) = (Host::start(), tempfile::tempdir().expect("a directory"));
    let [ticket, lock] = ["ticket", "ticket.lock"].map(|it| directory.path().join(it));
    let file = std::fs::File::create(lock).expect("a file");
    let try_lock = || fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive);
    let keep = format!("lock /l --ticket-file {}", ticket.display());
    let close = format!("sessions close --ticket-file {}", ticket.display());

    let (mut holder, _) = host.start_script(&keep, "echo $$; cat");
    assert!(try_lock().is_err(), "a Java process could take over");
    let text = std::fs::read_to_string(&ticket).expect("a ticket");
    drop(holder.stdin.take());
    assert_eq!(exit_code(&mut holder), Some(0));

    try_lock().expect("the owner has exited");
    std::fs::write(&ticket, format!("fcntl:{text}")).expect("a file");
    let refused = host.command(&close).output().expect("it starts");
    assert_names(
        &String::from_utf8_lossy(&refused.stderr),
        &["still running"],
    );
    assert_names(
        &run(&mut host.command(&format!("{keep} -- true")), 125),
        &["still running"],
    );
    drop(file);
    run(&mut host.command(&close), 0);
    assert!(!ticket.exists());
}
