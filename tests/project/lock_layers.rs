//! Checks that the files of `recipes/src/lock` keep the order that the table in each `mod.rs` gives, and so form no import cycle.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::layers::{names_after, sources, upward_imports};

fn lock() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../recipes/src/lock")
}

/// Returns the first column of the table in a comment.
fn listed_modules(source: &str) -> Vec<&str> {
    let comments = source.lines().filter_map(|line| line.strip_prefix("//"));
    let rows = comments.filter_map(|line| line.trim_start_matches('!').strip_prefix(" | `"));
    rows.filter_map(|row| row.split('`').next()).collect()
}

#[test]
fn lock_modules_use_only_those_listed_before_them() {
    let files = sources(&lock()).unwrap();
    let directories = BTreeSet::from_iter(files.iter().filter_map(|file| file.parent()));
    assert!(directories.len() > 1, "{directories:?}");
    for directory in directories {
        let index = directory.join("mod.rs");
        let source = fs::read_to_string(&index).unwrap();
        let order = listed_modules(&source);
        let inside = files
            .iter()
            .filter_map(|it| it.strip_prefix(directory).ok());
        let mut present = BTreeSet::from_iter(inside.filter_map(|it| {
            let module = it.iter().next()?.to_str()?;
            Some(module.trim_end_matches(".rs"))
        }));
        present.remove("mod");
        assert_eq!(
            BTreeSet::from_iter(order.iter().copied()),
            present,
            "the table in {} must list every module",
            index.display()
        );
        let root = format!("{}::", directory.file_name().unwrap().display());
        let found = upward_imports(directory, &root, &order).unwrap();
        assert!(
            found.is_empty(),
            "move the code that both modules need further up the table in {}: {found:#?}",
            index.display()
        );
    }
}

/// A re-export, such as `crate::Guard`, would hide which module is used.
#[test]
fn lock_modules_import_items_from_where_they_are_defined() {
    for file in sources(&lock()).unwrap() {
        // A macro's paths belong to the module that calls it.
        let source = fs::read_to_string(&file).unwrap().replace("$crate::", "");
        let mut names = names_after(&source, &["crate::"]);
        names.retain(|name| !["Error", "lock", "shared"].contains(&name.as_str()));
        let from_parent = names_after(&source, &["super::", "election::"]).into_iter();
        names.extend(from_parent.filter(|name| name.starts_with(char::is_uppercase)));
        assert!(
            names.is_empty(),
            "{} must import {names:?} from the defining modules",
            file.display()
        );
    }
}
