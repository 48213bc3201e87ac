//! Makes text that clients have chosen safe to show on a page or in a terminal.

use std::borrow::Cow;
use std::fmt::Write;

use quorate_protocol::internal::shell_word;

/// Whether a terminal would do something else than show it. Newlines and tabs count: a path with one would look
/// like two.
fn acts(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{200e}' | '\u{200f}' | '\u{2028}' | '\u{2029}')
        || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns true for a character that acts, has no shape, or looks like a space and is none.
pub(crate) fn is_unseen(letter: char) -> bool {
    acts(letter)
        || letter.is_whitespace() && letter != ' '
        || matches!(
            letter,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{2800}'
        )
        || matches!(
            letter,
            '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}' | '\u{3164}'
        )
        || matches!(letter, '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
        || matches!(letter, '\u{fe00}'..='\u{fe0f}' | '\u{ffa0}' | '\u{e0000}'..='\u{e0fff}')
}

/// Quotes text for a POSIX shell in visible characters, which survive being copied from a page.
pub(crate) fn shell_text(text: &str) -> String {
    if !text.contains(is_unseen) {
        return shell_word(text);
    }
    let mut format = String::new();
    for byte in text.bytes() {
        match byte.is_ascii_alphanumeric() || b"/._".contains(&byte) {
            true => format.push(byte.into()),
            false => {
                let _ = write!(format, "\\{byte:03o}");
            }
        }
    }
    format!("\"$(printf '{format}')\"")
}

/// The same text with `\x1b` and the like for what a terminal would obey, and for what nobody could see.
pub fn escaped(text: &str) -> Cow<'_, str> {
    match text.contains(is_unseen) {
        true => Cow::Owned(escape(text, is_unseen)),
        false => Cow::Borrowed(text),
    }
}

/// Returns the data as text if it is UTF-8 without control characters other than line ends and tabs.
pub fn readable(data: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(data).ok()?;
    let is_odd = |c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t');
    (!text.contains(is_odd)).then_some(text)
}

/// Data as lines of text; other bytes than UTF-8 become `\xff`.
pub fn data_text(data: &[u8]) -> String {
    let mut text = String::new();
    for chunk in data.utf8_chunks() {
        text.push_str(&escape(chunk.valid(), |letter| {
            acts(letter) && !matches!(letter, '\n' | '\t')
        }));
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

fn escape(text: &str, acts: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\n' if acts(letter) => escaped.push_str("\\n"),
            '\t' if acts(letter) => escaped.push_str("\\t"),
            '\r' => escaped.push_str("\\r"),
            letter if !acts(letter) => escaped.push(letter),
            letter if u32::from(letter) < 0x100 => {
                let _ = write!(escaped, "\\x{:02x}", u32::from(letter));
            }
            letter => {
                let _ = write!(escaped, "\\u{{{:x}}}", u32::from(letter));
            }
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_a_terminal_obeys_is_left() {
        for (text, expected) in [
            ("/app/köln", "/app/köln"),
            ("/a\u{1b}[31mred", "/a\\x1b[31mred"),
            ("a\nb\tc\rd", "a\\nb\\tc\\rd"),
            ("a  b\u{a0}c\u{200b}", "a  b\\xa0c\\u{200b}"),
            ("\u{9b}2J", "\\x9b2J"),
            ("gpj.\u{202e}exe", "gpj.\\u{202e}exe"),
        ] {
            assert_eq!(escaped(text), expected);
        }
    }

    #[test]
    fn data_keep_their_lines_and_show_other_bytes() {
        assert_eq!(data_text(b"a\nb\tc"), "a\nb\tc");
        assert_eq!(
            data_text(b"\xff\x00\x1b]0;x\x07"),
            "\\xff\\x00\\x1b]0;x\\x07"
        );
    }
}
