//! Decodes the text files that operators write: as a byte order mark says, and otherwise as UTF-8.
//!
//! Invalid UTF-8 is harmless in a comment, so [`decode`] turns it into U+FFFD. Only a file's parser
//! knows what is a comment, and it must [`check`] every key and value before using it.

use std::char::REPLACEMENT_CHARACTER;

use encoding_rs::UTF_8;

const NOT_UTF_8: &str = "not valid UTF-8: convert the file, for example from Latin-1 with \
    'iconv -f ISO-8859-1 -t UTF-8 FILE > NEW_FILE'";
const NOT_UTF_16: &str =
    "the file starts as UTF-16 but is not valid UTF-16 throughout: save it as UTF-8";
const HAS_NUL: &str = "the file contains a NUL byte, from a crash or from UTF-16 without a byte order mark: rewrite \
    it as UTF-8, for example with 'iconv -f UTF-16LE -t UTF-8 FILE > NEW_FILE'";

/// A line that cannot be decoded. The error omits its text, which may be a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct EncodingError {
    /// Counted from 1.
    pub line: usize,
    pub reason: &'static str,
}

/// Returns the text without its byte order mark, and with U+FFFD in place of invalid UTF-8.
///
/// # Errors
///
/// The file has a NUL or invalid UTF-16. Even in a comment, these show that lines may be lost.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, encoding, is_lossy) = UTF_8.decode(bytes);
    // A line that `echo` has appended to UTF-16 may decode without an error, as other characters.
    if encoding != UTF_8 && matches!(bytes, [.., 1..=u8::MAX, b'\n']) {
        let (line, reason) = (text.lines().count(), NOT_UTF_16);
        return Err(EncodingError { line, reason });
    }
    let (fault, reason) = match is_lossy && encoding != UTF_8 {
        true => (REPLACEMENT_CHARACTER, NOT_UTF_16),
        false => ('\0', HAS_NUL),
    };
    match (1..).zip(text.lines()).find(|(_, it)| it.contains(fault)) {
        Some((line, _)) => Err(EncodingError { line, reason }),
        None => Ok(text.into_owned()),
    }
}

/// Checks a key or value that was read from `line`.
///
/// # Errors
///
/// `part` contains U+FFFD.
pub fn check(part: &str, line: usize) -> Result<(), EncodingError> {
    let reason = NOT_UTF_8;
    match part.contains(REPLACEMENT_CHARACTER) {
        true => Err(EncodingError { line, reason }),
        false => Ok(()),
    }
}

/// Checks all that a TOML or YAML parser has read from `text`, which no longer has line numbers.
///
/// # Errors
///
/// `parsed` contains U+FFFD. Of the lines that have one, the error prefers those without a `#` before it.
pub fn check_parsed(parsed: &str, text: &str) -> Result<(), EncodingError> {
    let faults = (1..).zip(text.lines()).filter_map(|(number, line)| {
        let before = line.split_once(REPLACEMENT_CHARACTER)?.0.trim_start();
        Some((before.starts_with('#'), before.contains('#'), number))
    });
    faults
        .min()
        .map_or(Ok(()), |(.., line)| check(parsed, line))
}
