//! Decodes the text of a small file, whatever program has saved it.
//!
//! It can be UTF-8 or ASCII, with or without a byte order mark; UTF-16, which Notepad calls Unicode
//! and PowerShell's `>` writes; or else Latin-1, as Java reads these files. Text has no zero bytes
//! in any of them. If one is left, the file is no text or mixes two encodings, and is refused with
//! the line.

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Why the bytes cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EncodingError {
    /// The line, counted from 1.
    pub(super) line: usize,
    pub(super) reason: &'static str,
}

/// The text without the byte order mark.
pub(super) fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    // Without a mark, the first letter tells: UTF-16 has a zero byte before or after it.
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes)?,
        [1..=u8::MAX, 0, ..] => utf_16(bytes, u16::from_le_bytes)?,
        [0, 1..=u8::MAX, ..] => utf_16(bytes, u16::from_be_bytes)?,
        _ => utf_8_or_latin_1(bytes),
    };
    match text.find('\0') {
        None => Ok(text),
        Some(at) => Err(EncodingError {
            line: line_of(&text[..at]),
            reason: "the file contains a NUL byte (PowerShell's >> appends UTF-16, and a crash can leave zeros): \
                 rewrite the file as UTF-8",
        }),
    }
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks();
    let units = pairs.iter().map(|pair| unit(*pair));
    let mut text = String::with_capacity(pairs.len());
    for letter in char::decode_utf16(units) {
        text.push(letter.map_err(|_| broken_utf_16(&text))?);
    }
    if rest.is_empty() {
        Ok(text)
    } else {
        Err(broken_utf_16(&text))
    }
}

fn broken_utf_16(before: &str) -> EncodingError {
    EncodingError {
        line: line_of(before),
        reason: "the file starts as UTF-16 but is not valid UTF-16 throughout: save it as UTF-8",
    }
}

/// Reading a path as Latin-1, as Java does, would change it if it is in UTF-8.
fn utf_8_or_latin_1(bytes: &[u8]) -> String {
    let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

fn line_of(before: &str) -> usize {
    before.matches('\n').count() + 1
}
