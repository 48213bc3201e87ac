//! The results of a `zoo.cfg`, the environment and flags, and the errors.

mod administration;
mod admission;
mod anything;
mod authentication;
mod exposure;
mod flags;
mod format;
mod half_done;
mod layers;
mod manual;
mod members;
mod near_miss;
mod outcomes;
mod placement;
mod saved;
mod tls;
mod values;

use std::fs;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::*;

/// A directory with a `zoo.cfg` and other files.
struct Files {
    dir: TempDir,
}

impl Files {
    /// A file with the required keys, followed by `lines`. The data directory is `data` beside it.
    fn with(lines: &str) -> Self {
        let files = Self::raw(b"");
        let data = files.path("data");
        let text = format!("dataDir={}\nclientPort=2181\n{lines}", data.display());
        files.write("zoo.cfg", text.as_bytes());
        files
    }

    fn raw(bytes: &[u8]) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let files = Self { dir };
        files.write("zoo.cfg", bytes);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    fn load(&self) -> Result<(Config, Vec<ConfigWarning>), ConfigError> {
        Config::load(Some(&self.path("zoo.cfg")), &[])
    }

    /// The configuration, which must load without warnings.
    fn config(&self) -> Config {
        let (config, warnings) = self.load().unwrap();
        assert_eq!(texts(self, &warnings), Vec::<String>::new());
        config
    }

    /// The warnings without the directory in their text.
    fn warnings(&self) -> Vec<String> {
        let (_, warnings) = self.load().unwrap();
        texts(self, &warnings)
    }

    /// The place of each warning, without the directory, and its kind.
    fn notes(&self) -> Vec<(String, Note)> {
        let (_, warnings) = self.load().unwrap();
        let note = |it: ConfigWarning| (self.short(&it.place.to_string()), it.note);
        warnings.into_iter().map(note).collect()
    }

    /// The error without the directory in its text.
    fn error(&self) -> String {
        self.short(&self.load().unwrap_err().to_string())
    }

    fn short(&self, text: &str) -> String {
        text.replace(&format!("{}/", self.dir.path().display()), "")
    }
}

fn texts(files: &Files, warnings: &[ConfigWarning]) -> Vec<String> {
    warnings
        .iter()
        .map(|warning| files.short(&warning.to_string()))
        .collect()
}

#[track_caller]
fn has(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in {text:?}");
}

/// Fails unless `text` contains all `facts`: the paths, keys, flags and ids that a message must name.
#[track_caller]
fn names(text: &str, facts: &[&str]) {
    for fact in facts {
        assert!(text.contains(fact), "{fact:?} is not in:\n{text}");
    }
}

#[track_caller]
fn begins(text: &str, words: &str) {
    assert!(
        text.starts_with(words),
        "{text:?} does not begin with {words:?}"
    );
}

#[track_caller]
fn ends(text: &str, words: &str) {
    assert!(text.ends_with(words), "{text:?} does not end in {words:?}");
}

/// The one there is.
#[track_caller]
fn only(warnings: &[String]) -> &str {
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    &warnings[0]
}

/// A row of a table: `what is written => what comes of it`.
fn case(row: &'static str) -> (&'static str, &'static str) {
    row.split_once(" => ").expect("both sides")
}

fn flag(key: &'static str, name: &str, value: &str) -> Override {
    Override {
        key,
        value: value.to_owned(),
        name: name.to_owned(),
    }
}

fn some(number: u32) -> Option<NonZeroU32> {
    NonZeroU32::new(number)
}
