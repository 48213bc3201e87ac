//! Errors and warnings about a configuration.
//!
//! Each message is one line: the location (`zoo.cfg:7: tickTime`, `--tick-ms`), the problem, and
//! the remedy. Messages never contain secrets: a value is quoted only if it cannot be one.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The origin of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// The key was not set.
    Default { key: &'static str },
    /// A line of a properties file, counted from 1.
    Line {
        file: Arc<Path>,
        line: usize,
        key: String,
    },
    /// The name of a flag or an environment variable.
    Setting { name: String },
}

impl Place {
    pub(crate) fn invalid(&self, reason: impl Into<String>) -> ConfigError {
        ConfigError::Invalid {
            place: self.clone(),
            reason: reason.into(),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default { key } => write!(f, "{key} (default)"),
            // A key may contain any character, even a newline, as `\n` is an escape in properties
            // files.
            Self::Line { file, line, key } => {
                write!(f, "{}:{line}: {}", one_line(file.display()), quotable(key))
            }
            Self::Setting { name } => f.write_str(name),
        }
    }
}

/// An error that prevents startup. All variants use the exit code for configuration errors.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{}: cannot be read ({}): check the path and permissions",
            one_line(path.display()), one_line(source))]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: is a directory: pass the path of the configuration file, such as {}",
            one_line(path.display()), one_line(path.join("zoo.cfg").display()))]
    IsDirectory { path: PathBuf },
    #[error("{}: larger than {limit_bytes} bytes: check that this is the configuration file", one_line(path.display()))]
    TooLong { path: PathBuf, limit_bytes: u64 },
    #[error("{}:{line}: {}", one_line(path.display()), one_line(reason))]
    Malformed {
        path: PathBuf,
        line: usize,
        reason: String,
    },
    #[error("{place}: {}", one_line(reason))]
    Invalid { place: Place, reason: String },
    #[error("{place}: {what} not supported yet: {remedy}")]
    NotSupported {
        place: Place,
        what: &'static str,
        remedy: &'static str,
    },
    #[error(
        "{place}: rejected because Quorate never acknowledges a write that is not on disk: remove the line \
         (concurrent writes share one fsync)"
    )]
    UnsafeSync { place: Place },
    #[error("{}: {key} is not set: {remedy}", one_line(path.display()))]
    Missing {
        path: PathBuf,
        key: &'static str,
        remedy: &'static str,
    },
    #[error(
        "the minimum session timeout, {min_ms} ms ({min_place}), exceeds the maximum, {max_ms} ms ({max_place}): \
         change one of them"
    )]
    SessionTimeouts {
        min_ms: u32,
        min_place: Place,
        max_ms: u32,
        max_place: Place,
    },
    #[error(
        "{place}: {bytes} bytes is less than the maximum request size, {frame_bytes} bytes ({frame_place}), so \
         the largest requests could never be served: raise this limit or lower the request size"
    )]
    BelowFrame {
        place: Place,
        bytes: u64,
        frame_bytes: u32,
        frame_place: Place,
    },
    #[error("{}: {}", one_line(path.display()), one_line(reason))]
    MyId { path: PathBuf, reason: String },
}

/// A warning about a setting that has no effect, or not the intended one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigWarning {
    pub place: Place,
    pub note: Note,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The key is neither ZooKeeper's nor ours.
    UnknownKey,
    /// The key is unknown but resembles a known key.
    MisspeltKey { meant: &'static str },
    /// A ZooKeeper key that has no effect here, with the reason.
    NoEffect(&'static str),
    /// A later line sets the key again and takes precedence.
    Duplicate { later_line: usize },
    /// The value was out of bounds and was corrected, as in ZooKeeper.
    Adjusted { to: u64, why: &'static str },
    /// The setting works, but another one would be better.
    Advice(String),
    /// Two settings disagree. ZooKeeper accepts that.
    Disagreement(String),
}

impl fmt::Display for ConfigWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = &self.place;
        match &self.note {
            Note::UnknownKey => write!(f, "{place}: unknown key, ignored"),
            Note::MisspeltKey { meant } => {
                write!(f, "{place}: unknown key, ignored: did you mean {meant}?")
            }
            Note::NoEffect(why) => write!(f, "{place}: no effect: {why}"),
            Note::Duplicate { later_line } => {
                write!(f, "{place}: ignored, set again on line {later_line}")
            }
            Note::Adjusted { to, why } => write!(f, "{place}: using {to}: {why}"),
            Note::Advice(what) | Note::Disagreement(what) => {
                write!(f, "{place}: {}", one_line(what))
            }
        }
    }
}

/// Escapes the control characters in a path, or in a reason that may name one.
///
/// A path from a properties file can contain them by accident: `C:\new` holds a newline.
fn one_line(text: impl fmt::Display) -> String {
    let text = text.to_string();
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            line.extend(character.escape_debug());
        } else {
            line.push(character);
        }
    }
    line
}

/// Escapes and truncates text from a file for use in a one-line message.
pub(super) fn quotable(text: &str) -> String {
    const CHARS_MAX: usize = 80;
    let mut quoted: String = text
        .chars()
        .take(CHARS_MAX)
        .flat_map(char::escape_debug)
        .collect();
    if text.chars().nth(CHARS_MAX).is_some() {
        quoted.push_str("...");
    }
    quoted
}
