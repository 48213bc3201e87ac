//! Parses files of users and passwords in the format of Java's login configuration (JAAS).
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_alice="her password"
//!     user_bob="his";
//! };
//! ```
//!
//! Quotes, escapes and comments are as in Java. A missing semicolon before a closing brace is
//! tolerated. Errors never contain a value, because it may be a password.

use std::str::Chars;

use super::encoding;

/// One login module of a section, with its options in file order.
#[derive(Clone, PartialEq, Eq)]
pub struct Module {
    pub class: String,
    pub options: Vec<(String, String)>,
}

/// A named section of the file, such as `Server`.
#[derive(Clone, PartialEq, Eq)]
pub struct Section {
    pub name: String,
    pub modules: Vec<Module>,
}

/// A syntax error and its line number, counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct JaasError {
    pub line: usize,
    pub reason: String,
}

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// Parses all sections of a JAAS file.
///
/// # Errors
///
/// [`JaasError`]: the first error in the file.
pub fn parse(text: &str) -> Result<Vec<Section>, JaasError> {
    let mut reader = Reader {
        rest: text,
        line: 1,
        next: None,
    };
    reader.advance()?;
    let mut sections: Vec<Section> = Vec::new();
    loop {
        while reader.skip(';')? {}
        let line = reader.line;
        let Some(name) = reader.word("a section name, such as Server")? else {
            return Ok(sections);
        };
        if sections.iter().any(|section| section.name == name) {
            let name = name.escape_debug();
            let reason =
                format!("section {name} is defined twice: merge the users into one section");
            return Err(JaasError { line, reason });
        }
        if !reader.skip('{')? {
            return Err(reader.error("expected { after the section name"));
        }
        let mut modules = Vec::new();
        while !reader.skip('}')? {
            modules.push(module(&mut reader)?);
        }
        sections.push(Section { name, modules });
    }
}

fn module(reader: &mut Reader<'_>) -> Result<Module, JaasError> {
    const ENDS: &str = "the file ends inside a section: a } is missing";
    let class = reader.word("a login module class, or }")?;
    let class = class.ok_or_else(|| reader.error(ENDS))?;
    let flag = reader.word("'required' after the login module class")?;
    if !flag.is_some_and(|flag| FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag))) {
        return Err(reader.error("expected 'required' after the login module class"));
    }
    let mut options = Vec::new();
    while !reader.skip(';')? && reader.next != Some(Token::Sign('}')) {
        let key = reader.word("an option, or ; after the last option")?;
        let key = key.ok_or_else(|| reader.error(ENDS))?;
        let shown = key.escape_debug();
        if !reader.skip('=')? {
            return Err(reader.error(format!("expected = after the option {shown}")));
        }
        let value = reader.word(&format!("a quoted value for the option {shown}"))?;
        let value = value.unwrap_or_default();
        if value.contains("${") {
            return Err(reader.error(format!(
                "the value of {shown} contains ${{, but variables are not expanded: write the literal value"
            )));
        }
        options.push((key, value));
    }
    Ok(Module { class, options })
}

#[derive(PartialEq, Eq)]
enum Token {
    Word(String),
    Sign(char),
}

struct Reader<'a> {
    rest: &'a str,
    /// The line on which the next token begins.
    line: usize,
    next: Option<Token>,
}

impl Reader<'_> {
    fn error(&self, reason: impl Into<String>) -> JaasError {
        JaasError {
            line: self.line,
            reason: reason.into(),
        }
    }

    /// Advances to the next token, and returns the current one.
    fn advance(&mut self) -> Result<Option<Token>, JaasError> {
        self.skip_blanks();
        let mut chars = self.rest.chars();
        let token = match chars.next() {
            None => return Ok(self.next.take()),
            Some(sign @ ('{' | '}' | '=' | ';')) => Token::Sign(sign),
            Some(quote @ ('"' | '\'')) => {
                let word = quoted(&mut chars, quote);
                Token::Word(word.ok_or_else(|| self.error("unterminated quote on this line"))?)
            }
            Some(_) => {
                let ends = |c: char| c.is_whitespace() || "{}=;\"'".contains(c);
                let end = self.rest.find(ends).unwrap_or(self.rest.len());
                chars = self.rest[end..].chars();
                Token::Word(self.rest[..end].to_owned())
            }
        };
        if let Token::Word(word) = &token {
            encoding::check(word, self.line).map_err(|error| self.error(error.reason))?;
        }
        self.rest = chars.as_str();
        Ok(self.next.replace(token))
    }

    fn skip(&mut self, sign: char) -> Result<bool, JaasError> {
        let is_there = self.next == Some(Token::Sign(sign));
        if is_there {
            self.advance()?;
        }
        Ok(is_there)
    }

    /// Consumes the next token, which must be a word. Returns `None` at the end of the file.
    fn word(&mut self, what: &str) -> Result<Option<String>, JaasError> {
        if let Some(Token::Sign(_)) = self.next {
            return Err(self.error(format!("expected {what}")));
        }
        Ok(self.advance()?.and_then(|token| match token {
            Token::Word(word) => Some(word),
            Token::Sign(_) => None,
        }))
    }

    /// Skips whitespace and comments: `//` and `#` to the end of the line, and `/* */`.
    fn skip_blanks(&mut self) {
        let before = self.rest;
        loop {
            let is_blank = |c: char| c.is_whitespace() || c == '\u{feff}';
            self.rest = self.rest.trim_start_matches(is_blank);
            self.rest = match self.rest.strip_prefix("/*") {
                Some(comment) => comment.split_once("*/").map_or("", |(_, rest)| rest),
                // In Java, a single slash also begins a comment.
                None if self.rest.starts_with(['#', '/']) => {
                    self.rest.find('\n').map_or("", |end| &self.rest[end..])
                }
                None => break,
            };
        }
        let skipped = &before[..before.len() - self.rest.len()];
        self.line += skipped.matches('\n').count();
    }
}

/// Reads a string up to the closing `quote`. Returns `None` if the line ends first.
fn quoted(chars: &mut Chars<'_>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match chars.next()? {
            '\n' | '\r' => return None,
            end if end == quote => return Some(text),
            '\\' => text.push(escaped(chars)?),
            other => text.push(other),
        }
    }
}

fn escaped(chars: &mut Chars<'_>) -> Option<char> {
    let text = chars.as_str();
    Some(match chars.next()? {
        '\n' | '\r' => return None,
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        first @ '0'..='7' => {
            // Up to \377, as in C.
            let most = if first <= '3' { 3 } else { 2 };
            let digits = text
                .bytes()
                .take(most)
                .take_while(|byte| (b'0'..=b'7').contains(byte));
            let (code, rest) = text.split_at(digits.count());
            *chars = rest.chars();
            char::from_u32(u32::from_str_radix(code, 8).ok()?)?
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::{JaasError, parse};

    const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";

    /// Returns the options of the first module of the section `Server`.
    fn options(text: &str) -> Vec<(String, String)> {
        let sections = parse(text).unwrap();
        let server = sections
            .into_iter()
            .find(|section| section.name == "Server");
        server.unwrap().modules.remove(0).options
    }

    fn error(text: &str) -> JaasError {
        match parse(text) {
            Err(error) => error,
            Ok(_) => panic!("it is taken: {text}"),
        }
    }

    #[test]
    fn parses_users_with_any_line_ending_quoting_or_comments() {
        let plain = format!("Server {{\n {DIGEST} required\n user_a=\"x y\"\n user_b=\"\";\n}};\n");
        let bob = |password: &str| vec![("user_bob".to_owned(), password.to_owned())];
        assert_eq!(
            options(&plain),
            [("user_a", "x y"), ("user_b", "")].map(|(a, b)| (a.to_owned(), b.to_owned()))
        );
        assert_eq!(options(&plain.replace('\n', "\r\n")), options(&plain));
        assert_eq!(options(&format!("\u{feff}{plain}")), options(&plain));
        assert_eq!(
            options(&plain.replace("required", "REQUIRED")),
            options(&plain)
        );
        for (inner, password) in [
            (r#"user_bob="a\"b\\c\101";"#, "a\"b\\cA"),
            (r#"user_bob="// no comment #";"#, "// no comment #"),
            ("user_bob=unquoted1;", "unquoted1"),
            ("user_bob='single';", "single"),
            // Java requires the semicolon.
            ("user_bob=\"forgotten\"", "forgotten"),
            ("// a\n /* b\n c */ user_bob=\"x\" # d\n;", "x"),
        ] {
            let text = format!("Server {{ {DIGEST} required {inner} }};");
            assert_eq!(options(&text), bob(password), "{inner}");
        }
    }

    #[test]
    fn parses_files_with_unrelated_sections() {
        let text = format!(
            "QuorumServer {{ {DIGEST} required user_q=\"1\"; }};\n\
             Client {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
             keyTab=\"/etc/a.keytab\"; }};\n\
             Server {{ {DIGEST} required user_bob=\"x\"; {DIGEST} optional; }}\n"
        );
        let names: Vec<String> = parse(&text)
            .unwrap()
            .into_iter()
            .map(|section| section.name)
            .collect();
        assert_eq!(names, ["QuorumServer", "Client", "Server"]);
        assert_eq!(options(&text).len(), 1);
        assert!(parse("").unwrap().is_empty());
        assert!(parse("\n// nothing\n").unwrap().is_empty());
    }

    #[test]
    fn errors_name_the_line_and_omit_passwords() {
        let begin = format!("Server {{\n  {DIGEST} required\n");
        for (text, line, words) in [
            ("Server".to_owned(), 1, "expected {"),
            ("Server { x; };".to_owned(), 1, "expected 'required'"),
            ("= {".to_owned(), 1, "a section name"),
            (
                format!("{begin} user_a=\"secret\n\";}};"),
                3,
                "unterminated quote",
            ),
            (
                format!("{begin} user_a \"secret\";}};"),
                3,
                "= after the option user_a",
            ),
            (
                format!("{begin} user_a=\"${{secret}}\";}};"),
                3,
                "not expanded",
            ),
            (
                format!("{begin} // \u{fffd}\n user_a=\"secret\u{fffd}\";}};"),
                4,
                "iconv",
            ),
            (format!("{begin} user_a=\"secret\";\n"), 4, "a } is missing"),
            (
                format!("{begin};}};\n{begin};}};"),
                4,
                "section Server is defined twice",
            ),
        ] {
            let found = error(&text);
            assert_eq!(found.line, line, "{text}: {found}");
            assert!(found.reason.contains(words), "{text}: {found}");
            assert!(!found.reason.contains("secret"), "{found}");
        }
    }
}
