//! Prepares PEM text for a parser that skips every line it does not recognize.
//!
//! Files that are joined with `cat` can have a byte order mark or the previous END marker in front of a BEGIN marker. Such a
//! parser would silently skip that section.

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// A full line of a section has 64 characters, and no word of a comment is nearly as long.
const BASE64_LINE_MIN: usize = 60;

/// PEM text in which every marker has a line of its own.
// No `Debug`: the text may contain a private key.
pub struct Pem {
    pub text: String,
    /// The label of each section, such as `CERTIFICATE`.
    pub labels: Vec<String>,
    /// False if something that is not a comment lies outside the sections: binary data, JSON, HTML, or a part of a section.
    pub is_whole: bool,
}

impl Pem {
    pub fn new(bytes: &[u8]) -> Self {
        let mut pem = Self {
            text: String::with_capacity(bytes.len()),
            labels: Vec::new(),
            is_whole: true,
        };
        let mut is_inside = false;
        // Comments may be in any encoding.
        let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
        for mut rest in text.split(['\n', '\r']) {
            while !rest.is_empty() {
                let line;
                (line, rest) = split_after_end(rest);
                if let Some(label) = line.strip_prefix(BEGIN) {
                    pem.is_whole &= !std::mem::replace(&mut is_inside, true);
                    let label = label.trim_end().trim_end_matches('-');
                    pem.labels.push(label.to_owned());
                } else if line.starts_with(END) {
                    pem.is_whole &= std::mem::replace(&mut is_inside, false);
                } else if !is_inside {
                    pem.is_whole &= is_comment(line);
                }
                pem.text.extend([line, "\n"]);
            }
        }
        pem.is_whole &= !is_inside;
        pem
    }
}

/// Splits a line after the END marker that it begins with, if any.
fn split_after_end(line: &str) -> (&str, &str) {
    match line.strip_prefix(END).and_then(|rest| rest.find(DASHES)) {
        Some(at) => {
            let (marker, rest) = line.split_at(END.len() + at + DASHES.len());
            (marker, rest.trim_start())
        }
        None => (line, ""),
    }
}

/// Returns true for text such as the output of `openssl crl -text`.
fn is_comment(line: &str) -> bool {
    // The response of a failed download takes the place of a section.
    if line.starts_with('{')
        || ["<html", "<!doctype", "<?xml"]
            .iter()
            .any(|it| line.to_ascii_lowercase().starts_with(it))
    {
        return false;
    }
    // Windows' `copy a+b` ends a file with Ctrl-Z.
    let line = line.trim_end_matches('\u{1a}').trim();
    let is_binary = line.contains(|c: char| c.is_ascii_control() && c != '\t');
    let is_marker = line.contains("--BEGIN")
        || line.contains("--END")
        || line.len() > DASHES.len() && BEGIN.starts_with(line);
    let is_base64 = line.len() >= BASE64_LINE_MIN
        && line.contains(|c: char| c.is_ascii_alphabetic())
        && line
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
    !is_binary && (line.starts_with('#') || !is_marker && !is_base64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECTION: &str = "-----BEGIN X-----\nQUJD\n-----END X-----";

    #[test]
    fn joined_sections_are_separated() {
        for joint in ["", " ", "\n", "\r\n", "\r", "\u{feff}", "\n\u{feff}"] {
            let pem = Pem::new(format!("\u{feff}{SECTION}{joint}{SECTION}").as_bytes());
            assert_eq!(pem.text, format!("{SECTION}\n{SECTION}\n"), "{joint:?}");
            assert!(pem.is_whole && pem.labels == ["X", "X"], "{joint:?}");
        }
    }

    #[test]
    fn only_comments_may_lie_outside_the_sections() {
        let (base64, rule) = ("QUJD".repeat(16), "=".repeat(70));
        for (rest, is_whole) in [
            ("Issuer: CN = a\n\t30:45:02", true),
            ("# -----BEGIN X-----\n# QUJD\n# -----END X-----", true),
            ("--------\n\u{1a}", true),
            (&rule, true),
            (&base64, false),
            (r#"{"errors":["permission denied"]}"#, false),
            ("<HTML>502 Bad Gateway</HTML>", false),
            ("0\u{2}\u{1}", false),
            ("-----BEG", false),
            ("-----BEGIN X-----\nQUJD", false),
            ("QUJD\n-----END X-----", false),
            (&format!("-----BEGIN X-----\n{SECTION}"), false),
            (&format!("# no newline{SECTION}"), false),
            (&SECTION.replace("-----B", "  -----B"), false),
        ] {
            let pem = Pem::new(format!("{SECTION}\n{rest}").as_bytes());
            assert_eq!(pem.is_whole, is_whole, "{rest:?}");
        }
    }
}
