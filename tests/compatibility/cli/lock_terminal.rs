//! `quorate lock` on a terminal. Where it must behave as flock(1) does, the same script runs under both.

use std::fs;

use quorate_tests::process::{Signal, send_signal};
use quorate_tests::server::{Product, quorate_binary};
use quorate_tests::subjects::{Server, Settings};
use quorate_tests::this_test::until;
use tempfile::TempDir;

use crate::cli::run::{Running, program, quorate, said};
use crate::cli::terminal::Terminal;

const QUORATE: &str = "quorate lock /l --";
const LOCKS: [&str; 2] = ["flock file", QUORATE];
const PROMPT: &str = "prompt>";

/// An interactive bash in an empty directory.
struct Shell {
    terminal: Terminal,
    directory: TempDir,
    server: Server,
}

impl Shell {
    fn start() -> Self {
        let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
        let directory = TempDir::new().unwrap();
        std::os::unix::fs::symlink(quorate_binary().unwrap(), directory.path().join("quorate"))
            .unwrap();
        let mut bash = program("env", &server.address().to_string());
        bash.args(["--default-signal", "-C"]).arg(directory.path());
        bash.args([
            &format!("PS1={PROMPT}"),
            "HISTFILE=",
            "PATH=.:/usr/bin:/bin",
            "bash",
            "--norc",
            "-i",
        ]);
        let terminal = Terminal::start(&bash);
        terminal.until_shown(PROMPT);
        Self {
            terminal,
            directory,
            server,
        }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    /// Runs a script, in which `LOCK` stands for `lock`.
    fn run(&self, lock: &str, script: &str) {
        self.write("script", &script.replace("LOCK", lock));
        self.terminal.enter("bash script");
    }

    /// Waits for the shell's next prompt, and returns the screen.
    fn until_prompt(&self) -> String {
        self.terminal.until(|screen| screen.ends_with(PROMPT))
    }
}

#[test]
fn ctrl_c_stops_the_calling_script() {
    for lock in LOCKS {
        for call in [
            "LOCK sh -c 'echo on-$0; exec sleep 600' $host",
            "LOCK sh -c 'echo on-$0; exec sleep 600' $host | cat",
            "LOCK sh -c 'trap \"exit 0\" INT; echo on-$0; while :; do sleep 0.05; done' $host",
        ] {
            let shell = Shell::start();
            shell.run(
                lock,
                &format!("for host in a b; do {call}; done; echo on-last"),
            );
            shell.terminal.until_shown("on-a");
            shell.terminal.press(&["C-c"]);
            let screen = shell
                .terminal
                .until(|it| it.ends_with(PROMPT) || it.contains("on-b"));
            assert_eq!(screen.matches("on-").count(), 1, "{lock}: {screen}");
            said(&shell.server, "lock /l -- true");
        }
    }
}

#[test]
fn ctrl_c_stops_a_script_that_waits_for_the_lock_or_for_background_work() {
    let shell = Shell::start();
    let holder = Running::start(&shell.server, "lock /l --id other");
    until(|| {
        quorate(&shell.server, "who /l")
            .stdout
            .contains("other")
            .then_some(())
            .ok_or("not held")
    });
    shell.run(QUORATE, "LOCK true; echo continued");
    shell.terminal.until_shown("other");
    shell.terminal.press(&["C-c"]);
    shell.until_prompt();
    drop(holder);
    shell.run(
        "quorate lock /m --grace 0s --",
        "LOCK sh -c 'sleep 600 &'; echo continued",
    );
    shell.terminal.until_shown("--stop-background");
    shell.terminal.press(&["C-c"]);
    let screen = shell.until_prompt();
    assert!(!screen.contains("continued"), "{screen}");
}

#[test]
fn the_command_receives_each_interrupt_once_and_its_caller_only_ctrl_c() {
    let shell = Shell::start();
    // SIGUSR1 is forwarded after any SIGINT that has preceded it.
    let command = "n=0; trap 'n=$((n+1)); echo count-$n' INT; trap 'echo total-$n; exit' USR1
        read _ _ _ holder _ </proc/$PPID/stat; echo $holder >holder; echo ready; while :; do sleep 0.05 & wait; done";
    shell.write("command", command);
    shell.run(QUORATE, "trap 'echo caller' INT USR1; LOCK bash command");
    shell.terminal.until_shown("ready");
    let holder = fs::read_to_string(shell.directory.path().join("holder")).unwrap();
    let send = |signal| send_signal(holder.trim().parse().unwrap(), signal).unwrap();
    shell.terminal.press(&["C-c"]);
    shell.terminal.until_shown("count-1");
    send(Signal::INT);
    shell.terminal.until_shown("count-2");
    send(Signal::USR1);
    let screen = shell.until_prompt();
    assert!(
        screen.contains("total-2") && screen.matches("caller").count() == 1,
        "{screen}"
    );
}

#[test]
fn the_command_and_the_script_share_the_terminal() {
    for lock in LOCKS {
        let shell = Shell::start();
        shell.run(lock, "LOCK sh -c 'read line; stty echo; echo command-$line'
            LOCK sh -c 'touch held; until [ -e answered ]; do sleep 0.05; done' &
            until [ -e held ]; do sleep 0.05; done; echo ready; read line; touch answered; wait; echo script-$line");
        shell.terminal.enter("one");
        shell.terminal.until_shown("ready");
        shell.terminal.enter("two");
        let screen = shell.until_prompt();
        assert!(
            screen.contains("command-one") && screen.contains("script-two"),
            "{lock}: {screen}"
        );
    }
}

#[test]
fn a_revoked_lock_stops_the_command_and_its_children_but_not_the_script() {
    let shell = Shell::start();
    shell.write(
        "child",
        "trap 'echo cleaned; exit' TERM; echo ready; while :; do sleep 0.05; done",
    );
    shell.run(
        QUORATE,
        "LOCK sh -c 'trap : TERM; sh child' | cat; echo code-${PIPESTATUS[0]}",
    );
    shell.terminal.until_shown("ready");
    said(&shell.server, "revoke /l");
    let screen = shell.until_prompt();
    assert!(
        screen.contains("cleaned") && screen.contains("code-123"),
        "{screen}"
    );
}

#[test]
fn the_script_gets_the_terminal_back_from_an_interactive_shell_that_was_killed() {
    let shell = Shell::start();
    shell.run(
        "quorate lock /l --grace 0s --",
        "LOCK env PS1=inner: bash --norc -i; echo code-$?; read line; echo script-$line",
    );
    shell.terminal.until_shown("inner:");
    said(&shell.server, "revoke /l");
    shell.terminal.until_shown("code-123");
    shell.terminal.enter("one");
    let screen = shell.until_prompt();
    assert!(screen.contains("script-one"), "{screen}");
}

#[test]
fn ctrl_z_suspends_a_script_but_not_its_holder() {
    for line in ["LOCK sh command", "LOCK sh command | cat", "bash script"] {
        let shell = Shell::start();
        shell.write(
            "command",
            "echo ready; until [ -e go ]; do sleep 0.05; done; echo finished",
        );
        shell.write("script", &format!("{QUORATE} sh command; echo continued"));
        shell.terminal.enter(&line.replace("LOCK", QUORATE));
        shell.terminal.until_shown("ready");
        shell.terminal.press(&["C-z"]);
        shell.terminal.until_shown("Ctrl-C");
        shell.write("go", "");
        shell.terminal.until_shown("finished");
        said(&shell.server, "lock /l -- true");
        if line == "bash script" {
            assert!(!shell.terminal.screen().contains("continued"));
            shell.terminal.enter("fg");
            shell.terminal.until_shown("continued");
        }
    }
}

#[test]
fn a_background_job_gets_the_terminal_after_fg() {
    let shell = Shell::start();
    shell
        .terminal
        .enter(&format!("{QUORATE} sh -c 'read line; echo got-$line' &"));
    shell.terminal.until_shown("'fg'");
    shell.terminal.enter("fg");
    shell.terminal.enter("one");
    shell.terminal.until_shown("got-one");
}
