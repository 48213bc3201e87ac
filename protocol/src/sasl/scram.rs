//! SASL SCRAM-SHA-256 (RFC 5802, RFC 7677): key derivation and user name escaping.

use std::num::NonZeroU32;

use sha2::{Digest as _, Sha256};

/// The length of each key and hash.
pub const HASH_BYTES: usize = 32;

/// The SCRAM `ClientKey` and `ServerKey` derived from a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    /// The `ClientKey`, which proves that the client knows the password. The server stores only its
    /// [`sha256`].
    pub client: [u8; HASH_BYTES],
    /// The `ServerKey`, which authenticates the server.
    pub server: [u8; HASH_BYTES],
}

impl Keys {
    /// Derives the keys from a password. The running time is proportional to `iterations`.
    pub fn derive(password: &str, salt: &[u8], iterations: NonZeroU32) -> Self {
        // PBKDF2 (RFC 8018, section 5.2), whose result is one hash long here.
        let by_password = Hmac::new(password.as_bytes());
        let mut round = by_password.sign(&[salt, &1u32.to_be_bytes()]);
        let mut salted = round;
        for _ in 1..iterations.get() {
            round = by_password.sign(&[&round]);
            salted = xor(&salted, &round);
        }
        let by_salted = Hmac::new(&salted);
        Self {
            client: by_salted.sign(&[b"Client Key"]),
            server: by_salted.sign(&[b"Server Key"]),
        }
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

/// HMAC with SHA-256 (RFC 2104).
pub fn hmac_sha256(key: &[u8], message: &[u8]) -> [u8; HASH_BYTES] {
    Hmac::new(key).sign(&[message])
}

/// SHA-256.
pub fn sha256(bytes: &[u8]) -> [u8; HASH_BYTES] {
    Sha256::digest(bytes).into()
}

/// Returns the bytewise XOR of two hashes.
pub fn xor(a: &[u8; HASH_BYTES], b: &[u8; HASH_BYTES]) -> [u8; HASH_BYTES] {
    std::array::from_fn(|at| a[at] ^ b[at])
}

/// Escapes `,` and `=` in a user name for a SCRAM message.
pub fn escaped(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// Reverses [`escaped`]. Returns `None` for an invalid escape sequence.
pub fn unescaped(written: &str) -> Option<String> {
    let mut parts = written.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (c, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (None, rest) => ('=', rest?),
        };
        name.push(c);
        name.push_str(rest);
    }
    Some(name)
}

/// An HMAC-SHA-256 state with the padded key already hashed, reusable across messages.
struct Hmac {
    inner: Sha256,
    outer: Sha256,
}

impl Hmac {
    fn new(key: &[u8]) -> Self {
        const BLOCK_BYTES: usize = 64;
        let mut block = [0; BLOCK_BYTES];
        match key.len() {
            ..=BLOCK_BYTES => block[..key.len()].copy_from_slice(key),
            _ => block[..HASH_BYTES].copy_from_slice(&sha256(key)),
        }
        let begin = |pad: u8| Sha256::new_with_prefix(block.map(|byte| byte ^ pad));
        Self {
            inner: begin(0x36),
            outer: begin(0x5c),
        }
    }

    fn sign(&self, message: &[&[u8]]) -> [u8; HASH_BYTES] {
        let mut inner = self.inner.clone();
        for part in message {
            inner.update(part);
        }
        let mut outer = self.outer.clone();
        outer.update(inner.finalize());
        outer.finalize().into()
    }
}
