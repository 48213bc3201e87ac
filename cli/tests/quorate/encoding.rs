//! Invalid UTF-8 in the files that commands read.

use std::fs;
use std::process::Output;

use tempfile::TempDir;

use crate::environment::isolated;
use crate::run::{assert_names, said};

/// Runs `line` with `bytes` in the file `FILE`, which is also the contexts file unless `line` names it.
fn run(line: &str, bytes: &[u8]) -> Output {
    let directory = TempDir::new().expect("a temporary directory");
    let path = directory.path().join("FILE");
    fs::write(&path, bytes).expect("a file");
    let mut command = isolated(env!("CARGO_BIN_EXE_quorate"));
    command.args(line.split(' '));
    if !line.contains("FILE") {
        command.env("QUORATE_CONTEXTS", &path);
    }
    let output = command.current_dir(&directory).output().expect("it runs");
    assert_eq!(fs::read(&path).expect("a file"), bytes, "{line}");
    output
}

#[test]
fn invalid_utf_8_in_a_comment_is_ignored() {
    let contexts = b"# \xe4\n[dev] # \xe4\nserver = \"127.0.0.1:1\"\n";
    said(&run("contexts", contexts), 0);
    let etcd = b"# \xe4\nname: a # \xe4\n";
    said(&run("etcd --check --config-file=FILE", etcd), 0);
}

#[test]
fn invalid_utf_8_that_would_be_used_is_refused_with_the_line_and_the_conversion() {
    let cases: [(&str, &[u8]); 5] = [
        ("contexts", b"[dev] # \xe4\nserver = \"127.0.0.1:1/\xe4\"\n"),
        ("contexts", b"# \xe4\n[k\xf6ln]\nserver = \"127.0.0.1:1\"\n"),
        // This command would write the comment back.
        (
            "contexts --use dev",
            b"[dev]\n# \xe4\nserver = \"127.0.0.1:1\"\n",
        ),
        (
            "etcd --check --config-file=FILE",
            b"name: a # \xe4\ndata-dir: st\xe4dte\n",
        ),
        (
            "txn --file FILE --server 127.0.0.1:1",
            b"# \xe4\nset /a \xe4\n",
        ),
    ];
    for (line, bytes) in cases {
        assert_names(&said(&run(line, bytes), 2), &["line 2", "iconv"]);
    }
}
