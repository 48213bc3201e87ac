//! Reads a Java properties file into entries with line numbers.
//!
//! [`java_format`] splits and unescapes the text. This module decodes the file, limits its size,
//! and trims whitespace from keys and values, as ZooKeeper does. It does not interpret keys.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use super::encoding::{self, EncodingError};
use super::error::{ConfigError, Place};
use super::java_format::{self, BadEscape};

/// Far more than any `zoo.cfg`: a hundred server lines take some 10 KiB.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

/// One `key=value`, with surrounding whitespace trimmed.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) place: Place,
    pub(super) line: usize,
    pub(super) key: String,
    pub(super) value: String,
    /// Whether an escape consumed a backslash before a letter, as in `C:\data`.
    pub(super) lost_backslash: bool,
}

impl Entry {
    /// Refuses invalid UTF-8 in a file's key or value. Call it once any trailing comment is removed.
    pub(super) fn check_encoding(&self) -> Result<(), ConfigError> {
        if !matches!(self.place, Place::Line { .. }) {
            return Ok(());
        }
        encoding::check(&self.key, self.line)
            .and_then(|()| encoding::check(&self.value, self.line))
            .map_err(|error| self.invalid(error.reason))
    }
}

/// All entries in order, including duplicates.
pub(super) fn read(path: &Path) -> Result<Vec<Entry>, ConfigError> {
    let properties = java_format::parse(&read_text(path)?).map_err(|BadEscape { line }| {
        let reason = r"\u is to be followed by the number of a character in four hexadecimal digits; a backslash is written \\";
        malformed(path, line, reason)
    })?;
    let file: Arc<Path> = Arc::from(path);
    let entry = |property: java_format::Property| {
        let key = trim(&property.key).to_owned();
        Entry {
            place: Place::Line {
                file: Arc::clone(&file),
                line: property.line,
                key: key.clone(),
            },
            line: property.line,
            key,
            value: trim(&property.value).to_owned(),
            lost_backslash: property.lost_backslash,
        }
    };
    Ok(properties.into_iter().map(entry).collect())
}

pub(super) fn malformed(path: &Path, line: usize, reason: impl Into<String>) -> ConfigError {
    ConfigError::Malformed {
        path: path.to_owned(),
        line,
        reason: reason.into(),
    }
}

/// Reads and decodes a whole text file of at most `FILE_BYTES_MAX` bytes.
pub(super) fn read_text(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable {
        path: path.to_owned(),
        source,
    };
    let file = File::open(path).map_err(|error| unreadable(with_txt(path, error)))?;
    if file.metadata().map_err(unreadable)?.is_dir() {
        return Err(ConfigError::IsDirectory {
            path: path.to_owned(),
        });
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(ConfigError::TooLong {
            path: path.to_owned(),
            limit_bytes: FILE_BYTES_MAX,
        });
    }
    encoding::decode(&bytes).map_err(|EncodingError { line, reason }| malformed(path, line, reason))
}

/// Adds a hint to the error if the path exists with `.txt` appended. Notepad adds that extension,
/// and Windows hides it.
fn with_txt(path: &Path, error: io::Error) -> io::Error {
    let mut name = path.as_os_str().to_owned();
    name.push(".txt");
    if error.kind() != io::ErrorKind::NotFound || !Path::new(&name).exists() {
        return error;
    }
    let text = format!("{error}, but {} exists", Path::new(&name).display());
    io::Error::new(error.kind(), text)
}

/// Trims whitespace, zero-width spaces and byte order marks. The latter two occur in the middle of
/// concatenated files and of text copied from web pages.
fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}
