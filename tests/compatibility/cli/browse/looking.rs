//! Looking through subtrees.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use quorate_tests::subjects::each_product_shared;
use quorate_tests::this_test::{assert_begins, assert_has, assert_names};

use super::{ALICE, for_alice, plant_children};
use crate::cli::run::{command, plant, quorate, refused, said};

#[test]
fn tree_draws_what_is_there_and_sums_up_the_rest() {
    each_product_shared(|server| {
        let odd = "/tree/b/\u{202e}d=\u{1b}[2J";
        let znodes = format!("/tree/b/c=two\nlines, {odd}, /tree/b-1, /tree/many");
        let client = plant(&server, &znodes);
        let many = (0..103).map(|number| format!("{number:03}"));
        plant_children(&client, "/tree/many", many);
        let drawn = said(&server, "tree /tree/ --data");
        let expected = "/tree\n├── b\n│   ├── c = two ...\n│   └── \\u{202e}d = (4 B of binary data)\n├── b-1\n└── many\n    ├── 000\n";
        assert_begins(&drawn, expected);
        let end = "    ├── 099\n    └── ... 3 more\n\n106 of 109 znodes\n";
        assert!(drawn.ends_with(end), "{drawn}");
        let drawn = said(&server, "tree /tree --depth 1");
        let expected = "/tree\n├── b (2 below)\n├── b-1\n└── many (103 below)\n\n4 of 109 znodes\n";
        assert_eq!(drawn, expected);
        let drawn = said(&server, "tree /tree --all");
        assert!(drawn.ends_with("102\n\n109 znodes, 13 B of data\n"));
        for (path, code) in [("/tre", 6), ("tree", 2)] {
            let complaint = refused(&server, format!("tree {path}"), code);
            assert_has(&complaint, " /tree?");
        }
    });
}

#[test]
fn find_prints_the_paths_that_meet_all_conditions() {
    each_product_shared(|server| {
        let znodes = "/find/a.json={}, /find/b/c.json=123456789, /find/b/d e";
        let client = plant(&server, znodes);
        let ephemeral = client.wait(|c| c.create("/find/b/e", b"").ephemeral());
        ephemeral.unwrap();
        let session = client.client().session().unwrap().get();
        let owner = format!("{session:#x}");
        for (conditions, found) in [
            ("--name *.json", "/find/a.json\n/find/b/c.json\n"),
            ("--name *.json --larger 8", "/find/b/c.json\n"),
            ("--path b/.$", "/find/b/e\n"),
            ("--type ephemeral", "/find/b/e\n"),
            (&format!("--owner {owner}"), "/find/b/e\n"),
            ("--children-more 2", "/find/b\n"),
            ("--empty --type persistent", "/find/b/d e\n"),
            ("--newer 1h --depth 0", "/find\n"),
            ("-0 --name d*", "/find/b/d e\0"),
        ] {
            let all = said(&server, format!("find /find {conditions}"));
            assert_eq!(all, found, "{conditions}");
        }
        assert_eq!(refused(&server, "find /find --older 1h", 1), "");
        let complaint = refused(&server, "find --type ttl", 2);
        assert_has(&complaint, "quorate export");
        let json = said(&server, "find /find --type ephemeral -o json");
        assert_has(&json, &format!("\"ephemeral_owner\": \"{owner}\""));
    });
}

#[test]
fn grep_prints_lines_with_their_path() {
    each_product_shared(|server| {
        let znodes = "/grep/a=Red\r\nblue\nred, /grep/b=a.b, /grep/c=axb";
        let client = plant(&server, znodes);
        client.create("/grep/d", b"\x00red\x1b[2J").unwrap();
        let binary = "/grep/d: binary data matches (8 B)\n";
        for (pattern, found) in [
            ("red", &*format!("/grep/a: red\n{binary}")),
            ("-i ^red$", "/grep/a: Red\n/grep/a: red\n"),
            ("-F a.b", "/grep/b: a.b\n"),
            ("-l a.b", "/grep/b\n/grep/c\n"),
            ("-ci red", "/grep/a: 2\n/grep/d: 1\n"),
            ("-v [Rr]ed|a", "/grep/a: blue\n"),
        ] {
            let all = said(&server, format!("grep {pattern} /grep"));
            assert_eq!(all, found, "{pattern}");
        }
        assert_eq!(refused(&server, "grep green /grep", 1), "");
        let complaint = refused(&server, "grep ( /grep", 2);
        assert_eq!(complaint, "quorate: pattern (: unclosed group\n");
    });
}

#[test]
fn du_shows_the_largest_first() {
    each_product_shared(|server| {
        let large = "x".repeat(5000);
        let znodes = format!("/du/small=1, /du/large/below={large}, /du/tiny");
        plant(&server, &znodes);
        let shown = said(&server, "du /du");
        let paths = shown
            .lines()
            .filter_map(|line| line.split_whitespace().last());
        let expected = ["PATH", "/du", "/du/large", "/du/small", "/du/tiny"];
        assert!(paths.eq(expected), "{shown}");
        let large = shown.lines().nth(2).unwrap().split("  ").map(str::trim);
        let cells: Vec<&str> = large.filter(|cell| !cell.is_empty()).collect();
        assert_eq!(cells[1..3], ["4.9 KiB", "2"], "{shown}");
        let rows = said(&server, "du /du --top 2 -o csv");
        assert_eq!(rows.lines().last(), Some("5176,5000,2,/du/large"), "{rows}");
    });
}

#[test]
fn what_may_not_be_read_is_named_and_the_rest_goes_on() {
    each_product_shared(|server| {
        let client = plant(&server, "/denied/a=red, /denied/b, /denied/c=red");
        let set = client.wait(|c| c.set_acl("/denied/b", for_alice()));
        set.unwrap();
        let found = quorate(&server, "grep red /denied");
        assert_eq!(found.stdout, "/denied/a: red\n/denied/c: red\n");
        assert_eq!(found.code, Some(9));
        assert_names(&found.stderr, &["/denied/b", "--auth"]);
        let all = said(&server, format!("grep red /denied --auth {ALICE}"));
        assert_eq!(all, found.stdout);
        let drawn = quorate(&server, "tree /denied");
        assert_has(&drawn.stdout, "├── b (not permitted)\n");
    });
}

#[test]
fn a_reader_that_has_seen_enough_ends_the_command() {
    each_product_shared(|server| {
        let client = plant(&server, "/pipe");
        let name = "n".repeat(200);
        // More than a pipe holds.
        let many = (0..1000).map(|number| format!("{number:04}{name}"));
        plant_children(&client, "/pipe", many);
        for (line, beginning) in [
            ("find /pipe", "/pipe\n"),
            ("ls --recursive /pipe", "/pipe/0000"),
        ] {
            let mut command = command(&server, line);
            let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut child = command.spawn().unwrap();
            let mut stdout = BufReader::with_capacity(16, child.stdout.take().unwrap());
            let mut first = String::new();
            stdout.read_line(&mut first).unwrap();
            drop(stdout);
            assert_begins(&first, beginning);
            // A reader that has seen enough is no failure.
            let ended = child.wait_with_output().unwrap();
            assert_eq!((ended.status.code(), ended.stderr), (Some(0), Vec::new()));
        }
    });
}
