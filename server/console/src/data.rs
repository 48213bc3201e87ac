//! A znode's data for people: as text, as JSON or as hex, and back from a form.

use std::fmt::Write as _;
use std::io::Read as _;

use flate2::read::MultiGzDecoder;
use maud::{Html, html};

use crate::failure::Failure;
use crate::page::{bytes, link};
use crate::text::{data_text, readable};

const TEXT_BYTES_MAX: usize = 64 << 10;
const HEX_BYTES_MAX: usize = 8 << 10;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Decompresses a little more of gzip data than is shown.
pub(crate) fn gunzipped(data: &[u8]) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    let decoder = data
        .starts_with(&GZIP_MAGIC)
        .then(|| MultiGzDecoder::new(data))?;
    decoder
        .take(TEXT_BYTES_MAX as u64 + 4)
        .read_to_end(&mut plain)
        .ok()?;
    Some(plain)
}

/// Fails if text begins like a JSON object or array, and is not valid JSON.
pub(crate) fn check_json(data: &[u8]) -> Result<(), Failure> {
    if !matches!(data.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return Ok(());
    }
    let parsed = serde_json::from_slice::<serde_json::Value>(data).map(drop);
    parsed.map_err(|error| {
        failure!(Usage: "Nothing was saved, because the data looks like JSON and is not valid: {error}. Correct it, or \
            select \"Do not validate JSON\"")
    })
}

/// In the form that is `wanted`, or else in the one that suits them. `view` and `subject` make the links to other forms.
pub(crate) fn shown((view, subject): (&str, (&str, &str)), stored: &[u8], wanted: &str) -> Html {
    let plain = gunzipped(stored);
    let data = plain
        .as_deref()
        .filter(|_| wanted != "hex")
        .unwrap_or(stored);
    let is_json = |data: &&[u8]| {
        data.len() <= TEXT_BYTES_MAX
            && data
                .trim_ascii_start()
                .first()
                .is_some_and(|it| b"{[".contains(it))
    };
    let json = Some(data)
        .filter(is_json)
        .and_then(|data| str::from_utf8(data).ok())
        .and_then(indented);
    let form = match wanted {
        "text" | "hex" => wanted,
        _ if json.is_some() => "json",
        _ if readable(data).is_some() || plain.is_some() && data.len() > TEXT_BYTES_MAX => "text",
        _ => "hex",
    };
    let data = if form == "hex" { stored } else { data };
    let is_decompressed = plain.is_some() && form != "hex";
    let part = &data[..data.len().min(if form == "hex" {
        HEX_BYTES_MAX
    } else {
        TEXT_BYTES_MAX
    })];
    let text = match (form, &json) {
        ("json", Some(json)) => data_text(json.as_bytes()),
        ("hex", _) => dump(part),
        _ => data_text(String::from_utf8_lossy(part).as_bytes()),
    };
    html! {
        nav.forms aria-label="Data format" {
            @for (name, title) in [("text", "Text"), ("json", "JSON"), ("hex", "Hex")] {
                @if name != "json" || json.is_some() {
                    a href=(link(view, &[subject, ("as", name)])) aria-current=[(name == form).then_some("true")] { (title) }
                }
            }
        }
        pre tabindex="0" { "\n" (text) }
        @if is_decompressed {
            p.none { "Decompressed from gzip" @if part.len() < data.len() { "; showing the first " (bytes(part.len() as u64)) } "." }
        } @else if part.len() < data.len() {
            p.none { "Showing the first " (bytes(part.len() as u64)) " of " (bytes(data.len() as u64)) ": the command line prints all of it." }
        }
    }
}

/// Only the white space differs: keys keep their order, and numbers their digits.
fn indented(json: &str) -> Option<String> {
    serde_json::from_str::<serde_json::Value>(json).ok()?;
    let (mut out, mut depth, mut in_string, mut is_escaped) = (String::new(), 0, false, false);
    let line = |out: &mut String, depth: usize| write!(out, "\n{:1$}", "", 2 * depth.min(16)).ok();
    for letter in json.chars() {
        if in_string || !letter.is_whitespace() {
            if !in_string && matches!(letter, '}' | ']') {
                depth -= 1;
                line(&mut out, depth);
            }
            out.push(letter);
        }
        match letter {
            '"' if !is_escaped => in_string = !in_string,
            '{' | '[' | ',' if !in_string => {
                depth += usize::from(letter != ',');
                line(&mut out, depth);
            }
            ':' if !in_string => out.push(' '),
            _ => {}
        }
        is_escaped = letter == '\\' && !is_escaped;
    }
    Some(out)
}

pub(crate) fn hex(row: &[u8]) -> String {
    row.iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .join(" ")
}

fn dump(data: &[u8]) -> String {
    let rows = data.chunks(16).enumerate().map(|(number, row)| {
        let letters: String = row
            .iter()
            .map(|byte| {
                if byte.is_ascii_graphic() {
                    char::from(*byte)
                } else {
                    '.'
                }
            })
            .collect();
        format!("{:06x}  {:47}  {letters}\n", 16 * number, hex(row))
    });
    rows.collect()
}

/// For a form, and whether that is hex: browsers change the ends of lines, so text with a carriage return is none.
pub(crate) fn editable(data: &[u8]) -> (String, bool) {
    match readable(data).filter(|text| !text.contains('\r')) {
        Some(text) => (text.to_owned(), false),
        None => (data.chunks(16).map(|row| hex(row) + "\n").collect(), true),
    }
}

/// From a form.
pub(crate) fn typed(text: &str, is_hex: bool) -> Result<Vec<u8>, Failure> {
    if !is_hex {
        return Ok(text.replace("\r\n", "\n").into());
    }
    hex::decode(text.replace(char::is_whitespace, ""))
        .map_err(|_| failure!(Usage: "Invalid hex: write each byte as two digits, 0-9 or a-f"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_data_come_back_from_a_form_as_they_were() {
        for data in [
            &b""[..],
            b"\nline\n",
            b"dos\r\n",
            b"\0\xff",
            "ü <b>".as_bytes(),
        ] {
            let (text, is_hex) = editable(data);
            assert_eq!(typed(&text.replace('\n', "\r\n"), is_hex).unwrap(), data);
        }
        assert!(typed("0", true).is_err() && typed("+1", true).is_err());
    }

    #[test]
    fn gzip_data_is_shown_as_text_within_the_limit_and_as_stored_in_hex() {
        let gzip = |plain: &[u8]| {
            let mut packed = Vec::new();
            flate2::read::GzEncoder::new(plain, flate2::Compression::fast())
                .read_to_end(&mut packed)
                .unwrap();
            packed
        };
        let page = |data: &[u8], form| shown(("tree", ("path", "/a")), data, form).into_string();
        let small = gzip(b"needle");
        assert!(page(&small, "").contains("needle") && page(&small, "hex").contains("1f 8b"));
        assert!(page(&small[..12], "").contains("1f 8b"));
        assert!(page(&gzip(&vec![b'x'; 4 << 20]), "").len() < 2 * TEXT_BYTES_MAX);
    }

    #[test]
    fn only_text_that_begins_like_json_is_validated() {
        for (text, is_accepted) in [
            ("", true),
            ("a=1", true),
            (" {\"a\": 1}\n", true),
            ("{\"a\": 1,}", false),
            ("[1", false),
        ] {
            assert_eq!(check_json(text.as_bytes()).is_ok(), is_accepted, "{text}");
        }
    }

    #[test]
    fn json_is_indented_and_otherwise_as_it_is() {
        let json = r#"{"z":12345678901234567890123, "a":["{\\", "\","]}"#;
        let expected = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [\n    \"{\\\\\",\n    \"\\\",\"\n  ]\n}";
        assert_eq!(indented(json).as_deref(), Some(expected));
        assert_eq!(indented("{]"), None);
    }
}
