//! Checks that the directories of `cli/src` do not import each other in a cycle.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// From the top layer down. A directory may use only those after it.
const LAYERS: [&str; 3] = ["commands", "online", "shared"];

fn sources(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(sources(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    Ok(found)
}

/// Returns true if `source` names `module` in a path or in a `use` list.
fn uses(source: &str, module: &str) -> bool {
    let has_word = |text: &str| {
        text.split(|c: char| !c.is_alphanumeric() && c != '_')
            .any(|word| word == module)
    };
    let lines = source.lines().map(str::trim);
    let code: Vec<&str> = lines.filter(|line| !line.starts_with("//")).collect();
    let code = code.join(" ");
    ["crate::", "super::"].iter().any(|root| {
        code.split(root).skip(1).any(|rest| {
            let is_end = |c: char| match rest.starts_with('{') {
                true => c == ';',
                false => !c.is_alphanumeric() && c != '_',
            };
            rest.split(is_end).next().is_some_and(has_word)
        })
    })
}

#[test]
fn cli_directories_do_not_use_higher_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cli/src");
    for (index, layer) in LAYERS.iter().enumerate() {
        let paths = sources(&root.join(layer)).unwrap();
        assert!(!paths.is_empty(), "{layer} has no sources");
        for path in paths {
            let source = fs::read_to_string(&path).unwrap();
            for higher in &LAYERS[..index] {
                assert!(
                    !uses(&source, higher),
                    "{} uses `{higher}`: move the code that both need to cli/src/shared",
                    path.display()
                );
            }
        }
    }
}

#[test]
fn imports_are_recognized_in_every_form() {
    for (source, expected) in [
        ("use crate::online::Auth;", true),
        ("use crate::{\n    Exit,\n    online,\n};", true),
        ("use super::super::online as client;", true),
        ("let time = crate::online::parse_time(text);", true),
        ("// See crate::online.", false),
        ("use crate::{Exit, print};\nlet online = true;", false),
    ] {
        assert_eq!(uses(source, "online"), expected, "{source}");
    }
}
