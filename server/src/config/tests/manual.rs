//! `docs/configuration.md` says of keys what `keys.rs` says.

use std::collections::HashSet;

use super::outcomes::ALL_ON;
use super::*;
use crate::config::keys::{self, Key, TABLES};
use crate::config::spelling::{KeyCorrection, meant};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");

fn table(rows: &[Key]) -> String {
    let has_defaults = rows.iter().any(|row| !row.default.is_empty());
    let (head, line) = match has_defaults {
        true => ("| Key | Default | Meaning |", "| --- | --- | --- |"),
        false => ("| Key | Meaning |", "| --- | --- |"),
    };
    let mut table = format!("{head}\n{line}\n");
    for row in rows {
        let mut names: Vec<String> = row.keys().map(str::to_owned).collect();
        if let Some(flag) = row.flag {
            names.extend(flag.secret_variable.map(str::to_owned));
            names.extend([format!("--{}", flag.long), flag.variable.to_owned()]);
        }
        let names = format!("`{}`", names.join("`, `"));
        let default = match has_defaults {
            true => format!(" {} |", row.default_text()),
            false => String::new(),
        };
        table += &format!("| {names} |{default} {} |\n", row.meaning);
    }
    table.replace("|  |", "| |")
}

/// `page` with the tables that begin with a key replaced by those of `keys.rs`, in their order.
fn with_tables(page: &str) -> String {
    let mut tables = TABLES.iter();
    let mut is_in_table = false;
    let mut written = String::new();
    for line in page.split_inclusive('\n') {
        if line.starts_with("| Key") {
            let rows = tables
                .next()
                .expect("the page has no table that keys.rs lacks");
            written += &table(rows);
            is_in_table = true;
        }
        is_in_table &= line.starts_with('|');
        if !is_in_table {
            written += line;
        }
    }
    assert!(
        tables.next().is_none(),
        "a table of keys.rs is not in the page"
    );
    written
}

#[test]
fn the_manual_has_the_table_of_keys() {
    let page = fs::read_to_string(PAGE).unwrap();
    let written = with_tables(&page);
    if std::env::var_os("QUORATE_WRITE_MANUAL").is_some() {
        fs::write(PAGE, &written).unwrap();
    } else {
        let remedy = "QUORATE_WRITE_MANUAL=1 cargo test --lib manual";
        assert!(
            page == written,
            "this writes the page as keys.rs has it: {remedy}"
        );
    }
}

#[test]
fn a_line_with_the_default_changes_nothing() {
    let without = Files::with(ALL_ON);
    for row in TABLES.iter().copied().flatten() {
        // A file with `ALL_ON` meets every condition.
        let default = row.conditional_default.map_or(row.default, |(_, it)| it);
        let is_in_words = default.is_empty() || default.contains([' ', '`']);
        for key in row
            .keys()
            .filter(|key| !is_in_words && !ALL_ON.contains(&format!("{key}=")))
        {
            let text = fs::read_to_string(without.path("zoo.cfg")).unwrap();
            without.write("one.cfg", format!("{text}{key}={default}\n").as_bytes());
            let (with, _) = Config::load(Some(&without.path("one.cfg")), &[]).unwrap();
            let (plain, _) = without.load().unwrap();
            assert_eq!(with, plain, "{key}={default}");
        }
    }
}

#[test]
fn every_key_is_there_once_and_known_in_any_spelling() {
    let mut seen = HashSet::new();
    for row in TABLES.iter().copied().flatten() {
        for key in row.keys() {
            assert!(seen.insert(key), "{key} is there twice");
        }
    }
    for key in keys::known() {
        let correction = match keys::find(key).unwrap().grants {
            true => KeyCorrection::Likely(key),
            false => KeyCorrection::Certain(key.to_owned()),
        };
        assert_eq!(meant(key), None);
        assert_eq!(meant(&key.to_uppercase()), Some(correction));
    }
}
