//! A line becomes words: of the shell, and of `quorate txn`.
//!
//! A word that begins with a quote is read as a shell reads it, so that `"two words"` is one, and what bash's `@Q` has
//! quoted is what it was. All else ends at a blank and stays as it is: zkCli does so, and `set /a {"b":1}` keeps its
//! quotes.

/// The words, or what is wrong with the line.
pub(in super::super) fn words(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let (word, after) = match first {
            '"' | '\'' => quoted(rest)?,
            _ => {
                let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
                (rest[..end].to_owned(), &rest[end..])
            }
        };
        words.push(word);
        rest = after.trim_start();
    }
    Ok(words)
}

/// A word that begins with a quote, and what follows it. Within double quotes only `\"` is special, so that
/// `"C:\temp"` needs no more.
fn quoted(text: &str) -> Result<(String, &str), String> {
    let mut word = String::new();
    let mut open = None;
    let mut letters = text.char_indices().peekable();
    while let Some((at, letter)) = letters.next() {
        match (open, letter) {
            (None, letter) if letter.is_whitespace() => return Ok((word, &text[at..])),
            (None, '"' | '\'') => open = Some(letter),
            (None, '\\') => word.extend(letters.next().map(|(_, next)| next)),
            (Some('"'), '\\') if letters.peek().is_some_and(|(_, next)| *next == '"') => {
                letters.next();
                word.push('"');
            }
            (Some(quote), letter) if letter == quote => open = None,
            (_, letter) => word.push(letter),
        }
    }
    match open {
        None => Ok((word, "")),
        Some(quote) => Err(format!("missing closing {quote}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_hold_words_together_and_stay_within_them() {
        for (line, expected) in [
            ("ls /", vec!["ls", "/"]),
            ("  get\t/a  ", vec!["get", "/a"]),
            ("set /a \"two words\"", vec!["set", "/a", "two words"]),
            ("set /a 'say \"yes\"'", vec!["set", "/a", "say \"yes\""]),
            ("set /a {\"b\":1}", vec!["set", "/a", "{\"b\":1}"]),
            ("set /a \"{\\\"b\\\": 1}\"", vec!["set", "/a", "{\"b\": 1}"]),
            ("set /a C:\\temp", vec!["set", "/a", "C:\\temp"]),
            ("create /a \"\"", vec!["create", "/a", ""]),
            ("set /a 'it'\\''s' x", vec!["set", "/a", "it's", "x"]),
            ("set /a \"C:\\temp\"", vec!["set", "/a", "C:\\temp"]),
            ("", vec![]),
        ] {
            let expected = expected.into_iter().map(str::to_owned).collect();
            assert_eq!(words(line), Ok(expected), "{line}");
        }
        assert_eq!(words("set /a \"b"), Err("missing closing \"".to_owned()));
    }
}
