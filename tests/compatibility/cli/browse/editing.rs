//! Data in an editor, which is a shell's command here.

use std::fs;
use std::os::unix::fs::MetadataExt;

use quorate_tests::process::{Finished, run};
use quorate_tests::server::quorate_binary;
use quorate_tests::subjects::{Server, each_product_shared};
use quorate_tests::this_test::assert_has;

use crate::cli::run::{LIMIT, command, plant};

fn edit(server: &Server, editor: &str, arguments: &str) -> Finished {
    let mut command = command(server, format!("edit {arguments}"));
    command
        .env("EDITOR", editor)
        .env_remove("VISUAL")
        .env("QUORATE", quorate_binary().unwrap());
    run(command, "", LIMIT).unwrap()
}

#[test]
fn edit_writes_what_has_changed_and_adds_no_newline() {
    each_product_shared(|server| {
        let client = plant(&server, "/edit/a=green");
        // As editors do, it ends the last line.
        let done = edit(&server, "f() { echo red > \"$1\"; }; f", "/edit/a");
        assert_eq!((done.code, &*done.stderr), (Some(0), ""));
        assert_eq!(client.get("/edit/a").unwrap().0, "red");
        let done = edit(&server, "true", "/edit/a");
        assert_eq!(done.stdout, "/edit/a is unchanged\n");
        let (_, stat) = client.get("/edit/a").unwrap();
        assert_eq!(stat.version, 1);
        let done = edit(&server, "false", "/edit/a");
        assert_has(&done.stderr, "nothing was written");
        client.set("/edit/a", b"\x00\xff").unwrap();
        let done = edit(&server, "true", "/edit/a");
        assert_eq!(done.code, Some(2));
        assert_has(&done.stderr, "binary data");
    });
}

#[test]
fn edit_keeps_the_text_when_somebody_else_was_faster() {
    each_product_shared(|server| {
        let client = plant(&server, "/raced=green");
        let editor = "f() { \"$QUORATE\" set /raced blue; echo red > \"$1\"; }; f";
        let done = edit(&server, editor, "/raced");
        assert_eq!(done.code, Some(7), "{}", done.stderr);
        assert_eq!(client.get("/raced").unwrap().0, "blue");
        let (_, kept) = done.stderr.trim_end().rsplit_once(' ').unwrap();
        assert_eq!(fs::read_to_string(kept).unwrap(), "red\n");
        let mode = fs::metadata(kept).unwrap().mode();
        assert_eq!(mode & 0o077, 0, "others can read it");
        fs::remove_file(kept).unwrap();
    });
}

#[test]
fn edit_does_not_break_json_unasked() {
    each_product_shared(|server| {
        let client = plant(&server, "/json={\"a\": 1}");
        let editor = "f() { echo '{\"a\": 1' > \"$1\"; }; f";
        for (arguments, word) in [
            ("/json", "--yes"),
            ("/json --validate json --yes", "not valid JSON"),
        ] {
            let done = edit(&server, editor, arguments);
            assert_eq!(done.code, Some(2), "{}", done.stderr);
            assert_has(&done.stderr, word);
            let (_, kept) = done.stderr.trim_end().rsplit_once(' ').unwrap();
            fs::remove_file(kept).unwrap();
        }
        assert_eq!(client.get("/json").unwrap().0, "{\"a\": 1}");
        assert_eq!(edit(&server, editor, "/json --yes").code, Some(0));
        assert_eq!(client.get("/json").unwrap().0, "{\"a\": 1");
    });
}
