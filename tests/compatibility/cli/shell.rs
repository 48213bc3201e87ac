//! The shell, in a terminal and without one.

use quorate_tests::prerequisites::{Need, require};
use quorate_tests::subjects::each_product_shared;
use quorate_tests::this_test::{assert_begins, assert_has};

use crate::cli::run::{command, plant, quorate_fed, said};
use crate::cli::terminal::Terminal;

#[test]
fn a_script_of_zkcli_commands_does_what_zkcli_does() {
    each_product_shared(|server| {
        let script = "\
            # as people type it\n\
            create /shell-script\n\
            create /shell-script/a \"two words\"\n\
            create -s /shell-script/n- x\n\
            create -e /shell-script/e x\n\
            set /shell-script/a {\"b\":1} 0\n\
            get /shell-script/a\n\
            ls /shell-script\n\
            getAllChildrenNumber /shell-script\n\
            delete /shell-script/n-0000000001\n\
            getEphemerals /shell-script\n";
        let done = quorate_fed(&server, "shell", script);
        assert_eq!((done.code, &*done.stderr), (Some(0), ""), "{}", done.stdout);
        for line in [
            "{\"b\":1}",
            "a",
            "e",
            "n-0000000001",
            "3",
            "/shell-script/e",
        ] {
            let mut lines = done.stdout.lines();
            assert!(lines.any(|said| said == line), "{line}: {}", done.stdout);
        }
        // What was ephemeral is gone with the shell.
        assert_eq!(said(&server, "ls /shell-script"), "a\n");
        let done = quorate_fed(&server, "shell", "rmr /shell-script\n");
        // It asks, and nobody can answer.
        assert_eq!(done.code, Some(2), "{}", done.stderr);
        said(&server, "shell --yes -c 'deleteall /shell-script'");
    });
}

#[test]
fn a_script_ends_at_its_first_failure_with_its_line_and_exit_code() {
    each_product_shared(|server| {
        let script = "create /shell-failure\n\nget /shell-failure/nowhere\ndelete /shell-failure\n";
        let done = quorate_fed(&server, "shell", script);
        assert_eq!(done.code, Some(6));
        assert_begins(&done.stderr, "quorate: line 3: get /shell-failure/nowhere");
        let done = quorate_fed(&server, "shell --keep-going", &script[22..]);
        assert_eq!(done.code, Some(6), "the first failure's");
        let left = said(&server, "ls /");
        assert!(!left.lines().any(|name| name == "shell-failure"));
    });
}

#[test]
fn on_a_terminal_it_completes_tells_of_watches_and_outlives_ctrl_c() {
    require(&[Need::Tmux]);
    each_product_shared(|server| {
        plant(&server, "/shell-terminal/configuration=blue");
        let home = tempfile::tempdir().unwrap();
        let mut shell = command(&server, "shell");
        shell.env("HOME", home.path());
        shell.env("XDG_STATE_HOME", home.path());
        let terminal = Terminal::start(&shell);
        let prompt = format!("{}>", server.address());
        terminal.until(|screen| screen.ends_with(&prompt));

        terminal.press(&["-l", "get /shell-terminal/conf"]);
        terminal.press(&["Tab"]);
        terminal.until(|screen| screen.ends_with("get /shell-terminal/configuration"));
        terminal.press(&["Enter"]);
        terminal.until_shown("\nblue\n");

        terminal.enter("get -w /shell-terminal/configuration");
        terminal.until(|screen| screen.matches("\nblue\n").count() == 2);
        said(&server, "set /shell-terminal/configuration green");
        terminal
            .until_shown("WatchedEvent type:NodeDataChanged path:/shell-terminal/configuration");

        terminal.enter("get /shell-terminal/konfiguration");
        // What is typed before the prompt is there may be lost.
        let asks_after = |text: &str| {
            terminal.until(|screen| screen.contains(text) && screen.ends_with(&prompt))
        };
        asks_after("/shell-terminal/configuration?");
        terminal.press(&["-l", "half a line"]);
        terminal.until(|screen| screen.ends_with("half a line"));
        terminal.press(&["C-c"]);
        asks_after("half a line");
        terminal.enter("addauth digest a:secret");
        asks_after("addauth digest a:secret");
        terminal.enter("history");
        let screen = asks_after("  history");
        assert!(!screen.contains("   addauth"), "{screen}");
        terminal.enter("quit");
        terminal.until_ended();
        let history = std::fs::read_to_string(home.path().join("quorate/history"));
        let history = history.unwrap();
        assert_has(&history, "get -w");
        assert!(!history.contains("secret"), "{history}");
        said(&server, "rm --recursive --yes /shell-terminal");
    });
}
