//! The subset of SASL DIGEST-MD5 (RFC 2831) that ZooKeeper clients and servers use.

use md5::{Digest as _, Md5};

/// The fixed realm that ZooKeeper servers use, regardless of their host name.
pub const REALM: &str = "zk-sasl-md5";

/// The values that both sides hash into their proofs.
#[derive(Clone, Copy, Debug)]
pub struct Exchange<'a> {
    /// The server's nonce.
    pub nonce: &'a [u8],
    /// The client's nonce.
    pub cnonce: &'a [u8],
    /// The nonce count (`nc`), as eight hexadecimal digits.
    pub count: &'a [u8],
    /// The quality of protection.
    pub qop: &'a [u8],
    /// The `digest-uri`, which names the service.
    pub uri: &'a [u8],
    /// The authorization identity (`authzid`) that the client wants to act as.
    pub authorization: Option<&'a [u8]>,
}

/// The side whose proof is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The client, whose proof is the `response` directive.
    Client,
    /// The server, whose proof is the `rspauth` directive.
    Server,
}

impl Exchange<'_> {
    /// Computes one side's proof that it knows the [`secret`] (RFC 2831, section 2.1.2.1).
    pub fn proof(&self, secret: &[u8; 16], side: Side) -> String {
        let (colon, authorization) = match self.authorization {
            Some(name) => (&b":"[..], name),
            None => (&b""[..], &b""[..]),
        };
        let a1 = md5(&[
            secret,
            b":",
            self.nonce,
            b":",
            self.cnonce,
            colon,
            authorization,
        ]);
        let kind: &[u8] = match side {
            Side::Client => b"AUTHENTICATE:",
            Side::Server => b":",
        };
        let a2 = md5(&[kind, self.uri]);
        let parts = [
            hex::encode(a1).as_bytes(),
            self.nonce,
            self.count,
            self.cnonce,
            self.qop,
            hex::encode(a2).as_bytes(),
        ]
        .join(&b':');
        hex::encode(md5(&[&parts]))
    }
}

/// Hashes a user, realm and password into the secret from which proofs are computed.
pub fn secret(user: &[u8], realm: &[u8], password: &[u8]) -> [u8; 16] {
    md5(&[user, b":", realm, b":", password])
}

/// Encodes a name or password for hashing: Latin-1 if possible, otherwise UTF-8 (RFC 2831, section
/// 2.1.2.1). As in Java, the choice is made for each string separately.
pub fn hashed_form(text: &str) -> Vec<u8> {
    let latin1: Option<Vec<u8>> = text
        .chars()
        .map(|c| u8::try_from(u32::from(c)).ok())
        .collect();
    latin1.unwrap_or_else(|| text.as_bytes().to_vec())
}

/// Formats `value` as a quoted string.
pub fn quoted(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{escaped}\"")
}

/// A parsed challenge or response: `key=value,key="value"`, with unique keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directives(Vec<(String, Vec<u8>)>);

impl Directives {
    /// Parses a directive list, or returns `None` if it is malformed.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut found = Self(Vec::new());
        let mut rest = text.trim_ascii();
        while !rest.is_empty() {
            let equals = rest.iter().position(|byte| *byte == b'=')?;
            let key = std::str::from_utf8(&rest[..equals]).ok()?.trim();
            let (value, after) = value(rest[equals + 1..].trim_ascii_start())?;
            if found.get(key).is_some() {
                return None;
            }
            found.0.push((key.to_owned(), value));
            rest = after.trim_ascii_start();
            // Empty elements are allowed.
            while let Some(next) = rest.strip_prefix(b",") {
                rest = next.trim_ascii_start();
            }
        }
        Some(found)
    }

    /// Returns the value of `key`, matched case-insensitively.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        let mut all = self.0.iter();
        let found = all.find(|(known, _)| known.eq_ignore_ascii_case(key));
        found.map(|(_, value)| &**value)
    }
}

/// The value at the beginning, and what stands behind it: nothing, or a comma and more.
fn value(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let Some(quoted) = text.strip_prefix(b"\"") else {
        let end = text.iter().position(|byte| *byte == b',');
        let (value, after) = text.split_at(end.unwrap_or(text.len()));
        return Some((value.trim_ascii_end().to_vec(), after));
    };
    let mut value = Vec::new();
    let mut bytes = quoted.iter().enumerate();
    loop {
        match bytes.next()? {
            (_, b'\\') => value.push(*bytes.next()?.1),
            (end, b'"') => {
                let after = quoted[end + 1..].trim_ascii_start();
                return (after.is_empty() || after.starts_with(b",")).then_some((value, after));
            }
            (_, byte) => value.push(*byte),
        }
    }
}

fn md5(parts: &[&[u8]]) -> [u8; 16] {
    let mut hash = Md5::new();
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}
