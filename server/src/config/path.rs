//! Paths in a properties file, where quotes and comments are part of the value.
//!
//! ZooKeeper takes `"/data"` for a relative path that includes the quotes, and creates it in the
//! working directory. If it exists from such a run, it is used. Otherwise the path between the
//! quotes counts.

use std::path::Path;

use super::error::{Note, quotable};
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::value::bare;

/// The path of a file that Java would be told of: it may be a URL, and have a `=` before it, which keeps Java from
/// reading others as well.
pub(super) fn java_path(entry: &Entry) -> Checked {
    let written = entry.value.trim_start_matches('=');
    let local = written.strip_prefix("file:");
    let value = match local.map(|local| local.strip_prefix("//").unwrap_or(local)) {
        Some(local) => local.to_owned(),
        None => written.to_owned(),
    };
    Entry {
        value,
        ..entry.clone()
    }
    .path()
}

impl Entry {
    /// The path, and a warning about it if there is one.
    pub(super) fn path(&self) -> Checked {
        let written = self.value.as_str();
        let inner = bare(written);
        let is_there = inner != written && Path::new(written).exists();
        let path = if is_there { written } else { inner };
        if path.is_empty() {
            return Err(self.invalid("the path is empty"));
        }
        if path.contains('\0') {
            return Err(self.invalid(format!(
                "{} is not a valid path: it contains a NUL byte",
                self.quoted()
            )));
        }
        let taken_as = |why: &str| format!("interpreted as {}: {why}", quotable(path));
        let note = if is_there {
            Some(taken_as(
                "a path with this literal name exists, including the quotes or comment; rename it, and remove \
                 them from this line",
            ))
        } else if inner != written {
            Some(taken_as(
                "this file format does not support quotes or trailing comments",
            ))
        } else if self.lost_backslash {
            Some(taken_as(
                "a backslash is an escape character in this file format; use / instead",
            ))
        } else if path.starts_with('~') || path.contains("${") || path.contains("{{") {
            Some(taken_as(
                "variables and ~ are not expanded; write the literal path",
            ))
        } else {
            None
        };
        Ok((Value::Text(path.to_owned()), note.map(Note::Advice)))
    }
}
