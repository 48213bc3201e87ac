//! Servers that want clients to log in.

use std::fs;

use quorate_tests::process::run;
use quorate_tests::subjects::{Server, Settings, each_product};
use quorate_tests::this_test::{assert_has, assert_names};
use tempfile::TempDir;

use crate::cli::run::{LIMIT, command, quorate_fed, refused, said};

const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

/// A server that answers nobody but alice, and the file by which Java's clients are her.
fn strict(folder: &TempDir) -> (Settings, String) {
    let file = folder.path().join("jaas.conf");
    let sections = format!(
        "Server {{ {MODULE} user_alice=\"a: secret\"; }};\n\
         Client {{ {MODULE} username=\"alice\" password=\"a: secret\"; }};"
    );
    fs::write(&file, sections).unwrap();
    let file = file.display().to_string();
    let settings = Settings::default()
        .with("java.security.auth.login.config", &file)
        .with(
            "authProvider.1",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        )
        .with("sessionRequireClientSASLAuth", "true");
    (settings, file)
}

#[test]
fn every_command_logs_in_or_says_that_the_server_wants_it() {
    let folder = TempDir::new().unwrap();
    let (settings, file) = strict(&folder);
    each_product(&settings, |server| {
        let lines = folder.path().join("lines");
        let line = concat!(
            r#"{"quorate_tree":1,"path":"/b","zxid":"0x1"}"#,
            "\n",
            r#"{"path":"/b","text":"y","acl":["world:anyone:cdrwa"],"version":0,"aversion":0,"children_created":0,"#,
            r#""ctime":1,"mtime":1,"czxid":"0x1","mzxid":"0x1","pzxid":"0x1"}"#,
        );
        fs::write(&lines, line).unwrap();
        let import = format!("import {} --server {}", lines.display(), server.address());
        for (line, code) in [("ls /", 9), ("create /a x", 9), ("tree /", 9), (&import, 1)] {
            let told = refused(&server, line, code);
            assert_has(&told, "--auth sasl:user:password");
        }
        let wrong = refused(&server, "ls / --auth sasl:alice:guess", 9);
        assert_names(&wrong, &["SASL", "password"]);
        assert!(!wrong.contains("guess"), "{wrong}");

        let by_file = format!("--auth @{file}");
        said(&server, format!("create /a x {by_file}"));
        assert_eq!(said(&server, format!("get /a {by_file}")), "x");
        let in_shell = quorate_fed(&server, format!("shell {by_file}"), "get /a\n");
        assert_has(&in_shell.stdout, "x");
        assert_eq!(by_variable(&server, "get /a"), "x");
        assert_has(&by_variable(&server, &import), "1 znodes created");
        assert_eq!(by_variable(&server, "get /b"), "y");
    });
}

fn by_variable(server: &Server, line: &str) -> String {
    let mut command = command(server, line);
    command.env("QUORATE_AUTH", "sasl:alice:a: secret");
    let done = run(command, "", LIMIT).unwrap();
    assert_eq!((done.code, &*done.stderr), (Some(0), ""));
    done.stdout
}

#[test]
fn a_server_is_not_unhealthy_because_it_wants_a_login() {
    let folder = TempDir::new().unwrap();
    let (settings, file) = strict(&folder);
    each_product(&settings, |server| {
        let health = said(&server, "health");
        assert!(health.starts_with("healthy: standalone server"), "{health}");
        assert_names(&health, &["note: ", "not tested"]);
        assert_has(&said(&server, format!("health --auth @{file}")), " ms");
    });
}
