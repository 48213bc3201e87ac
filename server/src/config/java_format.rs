//! The format of Java's `Properties`: continued lines, escapes, and three separators between key
//! and value.
//!
//! Parsing follows `java.util.Properties.load`, but the input is Unicode text instead of Latin-1.

use std::iter::Peekable;
use std::str::Chars;

/// Characters that Java treats as blanks here, besides line ends.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];
const BYTE_ORDER_MARK: char = '\u{feff}';

/// One `key=value`, with all escapes replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Property {
    /// Its first line, counted from 1.
    pub(super) line: usize,
    pub(super) key: String,
    pub(super) value: String,
    /// Whether an escape consumed a backslash before a letter, as in `C:\data`.
    pub(super) lost_backslash: bool,
}

/// An invalid `\u` escape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BadEscape {
    pub(super) line: usize,
}

/// All properties in order, including duplicates.
pub(super) fn parse(text: &str) -> Result<Vec<Property>, BadEscape> {
    let joined = join_lines(text).into_iter();
    // A line with only a backslash is not a property.
    let filled = joined.filter(|(_, text)| !text.is_empty());
    filled.map(|(line, text)| property(line, &text)).collect()
}

/// Joins lines that end in a backslash with the next ones. Comments are never continued, and a
/// comment sign in a continued line is part of the value.
fn join_lines(text: &str) -> Vec<(usize, String)> {
    let mut joined: Vec<(usize, String)> = Vec::new();
    let mut goes_on = false;
    let unified = text.replace("\r\n", "\n");
    for (number, line) in (1..).zip(unified.split(['\n', '\r'])) {
        let line = line.trim_start_matches(|c| c == BYTE_ORDER_MARK || BLANKS.contains(&c));
        if !goes_on && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        let ends_in_escape = backslashes % 2 == 1;
        let part = &line[..line.len() - usize::from(ends_in_escape)];
        match joined.last_mut().filter(|_| goes_on) {
            Some((_, before)) => before.push_str(part),
            None => joined.push((number, part.to_owned())),
        }
        goes_on = ends_in_escape;
    }
    joined
}

fn property(line: usize, text: &str) -> Result<Property, BadEscape> {
    let is_separator = |c: char| BLANKS.contains(&c) || matches!(c, '=' | ':');
    let mut is_escaped = false;
    let key_end = text.find(|c| {
        let ends = !is_escaped && is_separator(c);
        is_escaped = !is_escaped && c == '\\';
        ends
    });
    let (key, rest) = text.split_at(key_end.unwrap_or(text.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    let unescape = |text| unescape(text).ok_or(BadEscape { line });
    Ok(Property {
        line,
        key: unescape(key)?,
        value: unescape(value.trim_start_matches(BLANKS))?,
        lost_backslash: escapes_a_letter(text),
    })
}

/// Replaces all escapes. `None` for an invalid `\u`.
fn unescape(text: &str) -> Option<String> {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        plain.push(match c {
            '\\' => match chars.next()? {
                't' => '\t',
                'n' => '\n',
                'f' => '\x0c',
                'r' => '\r',
                'u' => by_number(&mut chars)?,
                other => other,
            },
            c => c,
        });
    }
    Some(plain)
}

/// Decodes a `\u` escape. Java writes characters above U+FFFF as a surrogate pair of two escapes.
fn by_number(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    let first = number(chars)?;
    if let Some(c) = char::from_u32(first.into()) {
        return Some(c);
    }
    let second = match (chars.next()?, chars.next()?) {
        ('\\', 'u') => number(chars)?,
        _ => return None,
    };
    char::decode_utf16([first, second]).next()?.ok()
}

fn number(chars: &mut Peekable<Chars<'_>>) -> Option<u16> {
    let digits: String = chars.by_ref().take(4).collect();
    let is_number = digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_hexdigit());
    u16::from_str_radix(&digits, 16).ok().filter(|_| is_number)
}

/// Returns true if a backslash precedes a letter or digit. `\u` is exempt, because it is either a
/// valid Unicode escape or an error.
fn escapes_a_letter(text: &str) -> bool {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c == '\\'
            && chars
                .next()
                .is_some_and(|c| c.is_alphanumeric() && c != 'u')
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(usize, String, String)> {
        let all = parse(text).expect("no bad escape").into_iter();
        all.map(|it| (it.line, it.key, it.value)).collect()
    }

    #[track_caller]
    fn check(text: &str, key: &str, value: &str) {
        assert_eq!(pairs(text), [(1, key.to_owned(), value.to_owned())]);
    }

    #[test]
    fn keys_end_at_a_blank_an_equals_sign_or_a_colon_that_is_not_escaped() {
        check("a=b", "a", "b");
        check("a : b ", "a", "b ");
        check("  a b=c", "a", "b=c");
        check("a", "a", "");
        check("a==b", "a", "=b");
        check(r"a\ b\=c\:d=e", "a b=c:d", "e");
        check("=b", "", "b");
        check("a \t= \x0cb", "a", "b");
    }

    #[test]
    fn lines_continue_after_an_odd_number_of_backslashes() {
        check("a=b\\\n   c", "a", "bc");
        check("a=b\\\r\n\t#c\\", "a", "b#c");
        assert_eq!(pairs("\\\n\\"), []);
        assert_eq!(pairs("a=b\\\\\nc=d").len(), 2);
        assert_eq!(
            pairs("# a\\\n! b\n\nc=\\\n\nd=e"),
            [
                (4, "c".to_owned(), String::new()),
                (6, "d".to_owned(), "e".to_owned())
            ]
        );
    }

    #[test]
    fn unicode_escapes_are_decoded_and_validated() {
        check(r"a=\u00e4\ud83d\ude00\t", "a", "ä😀\t");
        for bad in [r"\u12", r"\u+123", r"\ud83d", r"\ud83dx\ude00", r"\u12g4"] {
            let text = format!("x=y\na={bad}");
            assert_eq!(parse(&text), Err(BadEscape { line: 2 }), "{bad}");
        }
    }

    #[test]
    fn backslash_before_a_letter_is_flagged() {
        let lost = |text| parse(text).expect("no bad escape")[0].lost_backslash;
        assert!(lost(r"dataDir=C:\data"));
        assert!(!lost(r"dataDir=C\:\\data\u0041"));
    }
}
