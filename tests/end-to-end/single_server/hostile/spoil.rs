//! Cases derived from a request's layout: each of its fields, spoilt in every way its kind allows.

use bytes::BytesMut;
use quorate_protocol::{OpCode, Request};
use quorate_tests::client::request_frame;

use super::layout::{Field, HEADER_BYTES, Kind, end, has_fields, layout};
use crate::single_server::harness::{BAD_ARGUMENTS, MARSHALLING_ERROR, NO_NODE};

/// The xid of every case.
pub(super) const XID: i32 = 77;

/// What a server may do with a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    /// One of these codes, and the connection goes on.
    Codes(Vec<i32>),
    /// Any answer but a complaint about bytes, and the connection goes on.
    Understood,
    /// The connection ends, without an answer.
    Closed,
    /// An answer or the end.
    Anything,
}

/// Bytes to send on an open session.
#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) op: OpCode,
    pub(super) frame: Vec<u8>,
    pub(super) expected: Expected,
}

/// All cases of one request.
pub(super) fn cases(request: &Request) -> Vec<Case> {
    let whole = request_frame(XID, request)[4..].to_vec();
    let fields = layout(request);
    // The question is no record: servers that do not know it see a ping with bytes behind its end.
    let question = match request {
        Request::PingWithQuestion => 4,
        _ => 0,
    };
    // The layout is that of its bytes.
    assert_eq!(end(&fields) + question, whole.len(), "{request:?}");
    assert_eq!(!fields.is_empty(), has_fields(request.op()));
    let mut spoiler = Spoiler {
        op: request.op(),
        whole,
        cases: Vec::new(),
    };
    spoiler.cut();
    spoiler.prolong();
    for field in &fields {
        spoiler.spoil(field);
    }
    spoiler.cases
}

struct Spoiler {
    op: OpCode,
    /// Header and body, as they should be.
    whole: Vec<u8>,
    cases: Vec<Case>,
}

impl Spoiler {
    fn add(&mut self, how: &str, body: &[u8], expected: Expected) {
        self.cases.push(Case {
            name: format!("{:?}, {how}", self.op),
            op: self.op,
            frame: frame(body),
            expected,
        });
    }

    /// What cannot be decoded: the request is refused, but for those that say who somebody is.
    fn malformed(&self) -> Expected {
        match self.op {
            OpCode::Auth | OpCode::Sasl => Expected::Closed,
            OpCode::Ping => Expected::Understood,
            _ => Expected::Codes(vec![MARSHALLING_ERROR]),
        }
    }

    fn understood(&self) -> Expected {
        match self.op {
            // Nobody can be told by a token, and a session ends only once.
            OpCode::Sasl | OpCode::CloseSession => Expected::Anything,
            _ => Expected::Understood,
        }
    }

    fn cut(&mut self) {
        for length in 0..self.whole.len() {
            let expected = match length {
                0..HEADER_BYTES => Expected::Closed,
                _ => self.malformed(),
            };
            let body = self.whole[..length].to_vec();
            self.add(&format!("cut to {length} bytes"), &body, expected);
        }
    }

    fn prolong(&mut self) {
        for bytes in [1, 4, 1_000, 100_000] {
            let mut body = self.whole.clone();
            body.resize(body.len() + bytes, 0xff);
            let expected = self.understood();
            self.add(&format!("{bytes} bytes behind its end"), &body, expected);
        }
    }

    fn spoil(&mut self, field: &Field) {
        match field.kind {
            Kind::Bool | Kind::Byte => self.spoil_bool(field),
            Kind::Int => self.spoil_int(field),
            Kind::Long => self.spoil_long(field),
            Kind::Text { bytes, nullable } => {
                self.spoil_length(field, bytes, nullable);
                self.spoil_text(field, bytes);
            }
            Kind::Buffer { bytes, nullable } => {
                self.spoil_length(field, bytes, nullable);
                self.spoil_buffer(field, bytes);
            }
            Kind::Null => self.spoil_length(field, 0, true),
            Kind::Count(count) => self.spoil_count(field, count),
        }
    }

    fn spoil_bool(&mut self, field: &Field) {
        for byte in [2, 0x80, 0xff] {
            let mut body = self.whole.clone();
            body[field.at] = byte;
            // In a multi it may end the list too early, or not at all.
            let expected = match field.name.as_str() {
                "done" => Expected::Anything,
                _ => self.understood(),
            };
            self.add(&format!("{} {byte}", field.name), &body, expected);
        }
    }

    fn spoil_int(&mut self, field: &Field) {
        const MAX: i32 = i32::MAX;
        let small = [-113, -2, -1, 0, 1, 2, 3, 6, 7, 13, 14, 127, 255];
        let large = [i32::MIN, i32::MIN + 1, 0x0100_0000, MAX - 1, MAX];
        for number in small.into_iter().chain(large) {
            let expected = match field.name.as_str() {
                "flags" if !(0..=6).contains(&number) => match self.op {
                    // ZooKeeper fails to decode it.
                    OpCode::Multi => Expected::Codes(vec![MARSHALLING_ERROR]),
                    _ => Expected::Codes(vec![BAD_ARGUMENTS]),
                },
                "mode" if !(0..=1).contains(&number) => self.malformed(),
                "watcher_type" if !(1..=5).contains(&number) => self.malformed(),
                "type" | "err" => Expected::Anything,
                _ => self.understood(),
            };
            self.put(field, &number.to_be_bytes(), &number.to_string(), expected);
        }
    }

    fn spoil_long(&mut self, field: &Field) {
        const MAX: i64 = i64::MAX;
        let small = [i64::MIN, i64::MIN + 1, -2, -1, 0, 1, (1 << 31) - 1, 1 << 31];
        let large = [(1 << 40) - 1, 1 << 40, MAX - 1, MAX];
        for number in small.into_iter().chain(large) {
            let expected = match field.name.as_str() {
                // What is wrong with one operation of a multi is in its results.
                "ttl_ms" if self.op != OpCode::Multi && !(1..1 << 40).contains(&number) => {
                    Expected::Codes(vec![BAD_ARGUMENTS])
                }
                _ => self.understood(),
            };
            self.put(field, &number.to_be_bytes(), &number.to_string(), expected);
        }
    }

    fn put(&mut self, field: &Field, bytes: &[u8], shown: &str, expected: Expected) {
        let mut body = self.whole.clone();
        body[field.at..field.at + bytes.len()].copy_from_slice(bytes);
        self.add(&format!("{} {shown}", field.name), &body, expected);
    }

    /// The length in front of a text or a buffer.
    fn spoil_length(&mut self, field: &Field, bytes: usize, nullable: bool) {
        let left = self.whole.len() - field.at - 4;
        let beyond = i32::try_from(left + 1).unwrap();
        let negative = [i32::MIN, i32::MIN + 1, -2];
        let large = [beyond, 0x000f_ffff, 0x00ff_ffff, 0x7fff_ff00, i32::MAX];
        for length in negative.into_iter().chain(large) {
            let shown = format!("of {length} bytes");
            self.put(field, &length.to_be_bytes(), &shown, self.malformed());
        }
        if !nullable {
            self.put(field, &(-1_i32).to_be_bytes(), "null", self.malformed());
        }
        // One off: what follows is read at the wrong place, or is cut off.
        let bytes = i32::try_from(bytes).unwrap();
        for length in [bytes - 1, bytes + 1, -1] {
            let shown = format!("of {length} bytes, one off or null");
            self.put(field, &length.to_be_bytes(), &shown, Expected::Anything);
        }
    }

    fn spoil_count(&mut self, field: &Field, count: usize) {
        let left = self.whole.len() - field.at - 4;
        let beyond = i32::try_from(left + 1).unwrap();
        for count in [beyond, 0x000f_ffff, 0x00ff_ffff, i32::MAX] {
            let shown = format!("of {count} elements");
            self.put(field, &count.to_be_bytes(), &shown, self.malformed());
        }
        let count = i32::try_from(count).unwrap();
        for count in [i32::MIN, -2, -1, 0, count - 1, count + 1] {
            let shown = format!("of {count} elements, or as if");
            self.put(field, &count.to_be_bytes(), &shown, Expected::Anything);
        }
    }

    fn spoil_buffer(&mut self, field: &Field, bytes: usize) {
        for (name, contents) in [
            ("empty", &b""[..]),
            ("of zeros", &[0; 64]),
            ("of colons", &[b':'; 64]),
            ("without a colon", b"nobody"),
            ("no UTF-8", b"\xff\xfe:\xc0\x80"),
            ("large", &[b'a'; 300_000]),
        ] {
            self.replace(field, bytes, name, contents, Expected::Anything);
        }
    }

    fn spoil_text(&mut self, field: &Field, bytes: usize) {
        let is_path = field.name == "path" || field.name.ends_with(".path");
        let long = "a".repeat(65_536);
        let texts = NO_UTF8.iter().chain(&TEXTS).copied();
        for (name, text) in texts.chain([("of 64 KiB", long.as_bytes())]) {
            let expected = match self.op {
                OpCode::Create if is_path && std::str::from_utf8(text).is_err() => {
                    Expected::Codes(vec![BAD_ARGUMENTS, MARSHALLING_ERROR])
                }
                _ => Expected::Anything,
            };
            self.replace(field, bytes, name, text, expected);
        }
        // Once is enough for what takes long.
        if is_path && matches!(self.op, OpCode::Create | OpCode::GetData | OpCode::AddWatch) {
            let (long, expected) = (format!("/{}", "a".repeat(900_000)), Expected::Understood);
            self.replace(field, bytes, "of 900,000 bytes", long.as_bytes(), expected);
            let deep = "/x".repeat(200_000);
            let expected = self.for_no_path(&deep);
            self.replace(field, bytes, "very deep", deep.as_bytes(), expected);
        }
        if is_path {
            let odd = ODD_LETTERS
                .map(|letter| (format!("with {letter:?}"), format!("/hostile{letter}x")));
            let wrong = WRONG_PATHS.map(|(name, path)| (name.to_owned(), path.to_owned()));
            for (name, path) in wrong.into_iter().chain(odd) {
                let expected = self.for_no_path(&path);
                let name = format!("{name}: paths that are none are refused");
                self.replace(field, bytes, &name, path.as_bytes(), expected);
            }
        }
    }

    /// What is said to a path that breaks a rule.
    fn for_no_path(&self, path: &str) -> Expected {
        match self.op {
            OpCode::Create
            | OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Delete
            | OpCode::SetData
            | OpCode::SetAcl => Expected::Codes(vec![BAD_ARGUMENTS, NO_NODE]),
            // Reads look no further than whether it is there, and the empty path is the root.
            OpCode::Exists
            | OpCode::GetData
            | OpCode::GetChildren
            | OpCode::GetChildren2
            | OpCode::GetAcl
            | OpCode::GetAllChildrenNumber => match path {
                "" => Expected::Codes(vec![0]),
                _ => Expected::Codes(vec![BAD_ARGUMENTS, NO_NODE]),
            },
            // One operation's refusal is a result, and any string can be watched or synced.
            _ => self.understood(),
        }
    }

    fn replace(
        &mut self,
        field: &Field,
        bytes: usize,
        how: &str,
        contents: &[u8],
        expected: Expected,
    ) {
        let mut body = self.whole[..field.at].to_vec();
        body.extend(i32::try_from(contents.len()).unwrap().to_be_bytes());
        body.extend(contents);
        body.extend(&self.whole[field.at + 4 + bytes..]);
        self.add(&format!("{} {how}", field.name), &body, expected);
    }
}

pub(super) fn frame(body: &[u8]) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    bytes.extend_from_slice(&i32::try_from(body.len()).unwrap().to_be_bytes());
    bytes.extend_from_slice(body);
    bytes.to_vec()
}

const NO_UTF8: [(&str, &[u8]); 10] = [
    ("with a byte that is none", b"/\xff"),
    ("with an overlong slash", b"/\xc0\xaf"),
    ("with an overlong NUL", b"/\xc0\x80"),
    ("with a lone high surrogate", b"/\xed\xa0\x80"),
    ("with a lone low surrogate", b"/\xed\xb0\x80"),
    (
        "with surrogates, as Java writes",
        b"/\xed\xa0\xbd\xed\xb8\x80",
    ),
    ("with a code above the last", b"/\xf4\x90\x80\x80"),
    ("with half a character", b"/\xe2\x82"),
    ("with a lone continuation", b"/\x80\x80"),
    ("with five bytes for one", b"/\xf8\x88\x80\x80\x80"),
];

const TEXTS: [(&str, &[u8]); 7] = [
    ("with a NUL", b"/a\0b"),
    ("NUL alone", b"\0"),
    ("of line ends", b"\r\n\r\n"),
    ("with an emoji", "/\u{1f600}".as_bytes()),
    ("with a byte order mark", "\u{feff}/x".as_bytes()),
    ("that runs from right to left", "/\u{202e}x".as_bytes()),
    ("of format marks", b"{}%s%n${jndi:ldap://x}"),
];

/// One path for each rule that it breaks.
const WRONG_PATHS: [(&str, &str); 10] = [
    ("empty", ""),
    ("relative", "x"),
    ("of two slashes", "//"),
    ("of many slashes", "////////////////////////////////"),
    ("with a slash at its end", "/hostile/"),
    ("with an empty component", "/hostile//x"),
    ("with a dot", "/./hostile"),
    ("ending in a dot", "/hostile/."),
    ("with two dots", "/../hostile"),
    ("ending in two dots", "/hostile/.."),
];

/// No path has one of these in it.
const ODD_LETTERS: [char; 14] = [
    '\0',
    '\u{1}',
    '\t',
    '\u{1f}',
    '\u{7f}',
    '\u{85}',
    '\u{9f}',
    '\u{e000}',
    '\u{f8ff}',
    '\u{fff0}',
    '\u{fffd}',
    '\u{fffe}',
    '\u{ffff}',
    '\u{10ffff}',
];
