//! Finds the imports of a module from the layers above it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Returns the files of the module `name` in `parent`, which is a file or a directory.
fn module_sources(parent: &Path, name: &str) -> io::Result<Vec<PathBuf>> {
    let file = parent.join(name).with_extension("rs");
    let mut found = Vec::from_iter(file.is_file().then_some(file));
    if found.is_empty() || parent.join(name).is_dir() {
        found.extend(sources(&parent.join(name))?);
    }
    Ok(found)
}

pub(crate) fn sources(directory: &Path) -> io::Result<Vec<PathBuf>> {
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

/// Returns the names that follow one of `roots`, such as `crate::`, in a path or in a `use` list.
pub(crate) fn names_after(source: &str, roots: &[&str]) -> Vec<String> {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    let lines = source.lines().map(str::trim);
    let code: Vec<&str> = lines.filter(|line| !line.starts_with("//")).collect();
    let code = code.join(" ");
    let rests = roots.iter().flat_map(|root| code.split(root).skip(1));
    let paths = rests.filter_map(|rest| match rest.starts_with('{') {
        true => rest.split(';').next(),
        false => rest.split(is_separator).next(),
    });
    let names = paths.flat_map(|path| path.split(is_separator));
    let names = names.filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

/// Describes each use of a higher layer. `layers` are modules in `parent`, from the lowest up, and `root` precedes their names in
/// a path.
pub(crate) fn upward_imports(
    parent: &Path,
    root: &str,
    layers: &[&str],
) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for (index, layer) in layers.iter().enumerate() {
        let paths = module_sources(parent, layer)?;
        assert!(!paths.is_empty(), "{layer} has no sources");
        for path in paths {
            let mut names = names_after(&fs::read_to_string(&path)?, &[root, "super::"]);
            names.retain(|name| layers[index + 1..].contains(&name.as_str()));
            let describe = |name| format!("{} uses `{name}`", path.display());
            found.extend(names.iter().map(describe));
        }
    }
    Ok(found)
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
        let names = names_after(source, &["crate::", "super::"]);
        assert_eq!(names.contains(&"online".to_owned()), expected, "{source}");
    }
}
