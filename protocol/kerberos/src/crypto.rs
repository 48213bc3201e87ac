//! Keys of the four AES encryption types. RC4 and DES are deprecated (RFC 8429, RFC 6649) and not supported.

use std::fmt;

use aes::{Aes128, Aes256};
use cts::{CbcCs3, Decrypt as _, Encrypt as _, KeyIvInit as _};
use hmac::{Hmac, KeyInit, Mac};
use picky_krb::crypto::{Cipher, CipherSuite};
use sha1::Sha1;
use sha2::{Sha256, Sha384};
use subtle::ConstantTimeEq as _;

const BLOCK_BYTES: usize = 16;
const ZERO_IV: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The purposes for which keys are derived (RFC 3961, section 5.3).
const CHECKSUM: u8 = 0x99;
const ENCRYPTION: u8 = 0xaa;
const INTEGRITY: u8 = 0x55;

/// An encryption type, with its IANA number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Etype {
    Aes128Sha1 = 17,
    Aes256Sha1 = 18,
    Aes128Sha256 = 19,
    Aes256Sha384 = 20,
}

impl Etype {
    /// In the order of preference.
    pub(crate) const ALL: [Self; 4] = [
        Self::Aes256Sha1,
        Self::Aes256Sha384,
        Self::Aes128Sha1,
        Self::Aes128Sha256,
    ];

    pub(crate) fn of(number: i64) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.number() == number)
    }

    pub(crate) fn number(self) -> i64 {
        self as i64
    }

    pub(crate) fn checksum_number(self) -> i64 {
        match self {
            Self::Aes128Sha1 => 15,
            Self::Aes256Sha1 => 16,
            Self::Aes128Sha256 => 19,
            Self::Aes256Sha384 => 20,
        }
    }

    fn key_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes128Sha256 => 16,
            Self::Aes256Sha1 | Self::Aes256Sha384 => 32,
        }
    }

    pub(crate) fn mac_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => 12,
            Self::Aes128Sha256 => 16,
            Self::Aes256Sha384 => 24,
        }
    }

    /// The implementation of an encryption type of RFC 3962.
    fn library(self) -> Option<Box<dyn Cipher>> {
        match self {
            Self::Aes128Sha1 => Some(CipherSuite::Aes128CtsHmacSha196.cipher()),
            Self::Aes256Sha1 => Some(CipherSuite::Aes256CtsHmacSha196.cipher()),
            Self::Aes128Sha256 | Self::Aes256Sha384 => None,
        }
    }

    fn hmac(self, key: &[u8], parts: &[&[u8]], bytes: usize) -> Option<Vec<u8>> {
        fn with<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]]) -> Option<Vec<u8>> {
            let mut mac = M::new_from_slice(key).ok()?;
            for part in parts {
                mac.update(part);
            }
            Some(mac.finalize().into_bytes().to_vec())
        }
        let mut mac = match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => with::<Hmac<Sha1>>(key, parts),
            Self::Aes128Sha256 => with::<Hmac<Sha256>>(key, parts),
            Self::Aes256Sha384 => with::<Hmac<Sha384>>(key, parts),
        }?;
        mac.truncate(bytes);
        Some(mac)
    }
}

/// A key whose length matches its encryption type.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Key {
    etype: Etype,
    bytes: Vec<u8>,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.etype.fmt(f)
    }
}

impl Key {
    pub(crate) fn new(etype: i64, bytes: &[u8]) -> Option<Self> {
        let etype = Etype::of(etype).filter(|etype| etype.key_bytes() == bytes.len())?;
        let bytes = bytes.to_vec();
        Some(Self { etype, bytes })
    }

    pub(crate) fn random(etype: Etype) -> Self {
        let bytes = (0..etype.key_bytes()).map(|_| rand::random()).collect();
        Self { etype, bytes }
    }

    pub(crate) fn etype(&self) -> Etype {
        self.etype
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn encrypt(&self, usage: i32, plaintext: &[u8]) -> Vec<u8> {
        let encrypted = match self.etype.library() {
            Some(cipher) => cipher.encrypt(&self.bytes, usage, plaintext).ok(),
            None => self.encrypt_sha2(usage, plaintext),
        };
        // Only a key of the wrong length fails. A peer would reject the empty result.
        encrypted.unwrap_or_default()
    }

    /// Returns `None` unless the message was encrypted with this key and usage, and is unmodified.
    pub(crate) fn decrypt(&self, usage: i32, message: &[u8]) -> Option<Vec<u8>> {
        let mac_bytes = self.etype.mac_bytes();
        let (ciphertext, mac) = message.split_at_checked(message.len().checked_sub(mac_bytes)?)?;
        if ciphertext.len() <= BLOCK_BYTES {
            return None;
        }
        let Some(cipher) = self.etype.library() else {
            return self.decrypt_sha2(usage, ciphertext, mac);
        };
        // The library's own comparison of the MAC does not take constant time.
        let opened = cipher.decrypt_no_checksum(&self.bytes, usage, message);
        let opened = opened.ok()?;
        let parts = [&opened.confounder[..], &opened.plaintext];
        let expected = self.etype.hmac(&opened.ki, &parts, mac_bytes)?;
        bool::from(expected.ct_eq(mac)).then_some(opened.plaintext)
    }

    pub(crate) fn checksum(&self, usage: i32, message: &[u8]) -> Option<Vec<u8>> {
        match self.etype.library() {
            Some(cipher) => {
                let hasher = cipher.checksum_type().hasher();
                hasher.checksum(&self.bytes, usage, message).ok()
            }
            None => self.mac_sha2(usage, CHECKSUM, &[message]),
        }
    }

    /// RFC 8009, section 3.
    fn derive_sha2(&self, usage: i32, purpose: u8, bytes: usize) -> Option<Vec<u8>> {
        let bits = u32::try_from(bytes * 8).ok()?.to_be_bytes();
        let parts = [
            &[0, 0, 0, 1],
            &usage.to_be_bytes(),
            &[purpose, 0][..],
            &bits,
        ];
        self.etype.hmac(&self.bytes, &parts, bytes)
    }

    fn mac_sha2(&self, usage: i32, purpose: u8, parts: &[&[u8]]) -> Option<Vec<u8>> {
        let bytes = self.etype.mac_bytes();
        let key = self.derive_sha2(usage, purpose, bytes)?;
        self.etype.hmac(&key, parts, bytes)
    }

    /// RFC 8009, section 5.
    fn encrypt_sha2(&self, usage: i32, plaintext: &[u8]) -> Option<Vec<u8>> {
        let key = self.derive_sha2(usage, ENCRYPTION, self.bytes.len())?;
        let mut data = [&rand::random::<[u8; BLOCK_BYTES]>(), plaintext].concat();
        let encrypted = match CbcCs3::<Aes128>::new_from_slices(&key, &ZERO_IV) {
            Ok(cipher) => cipher.encrypt(&mut data),
            Err(_) => (CbcCs3::<Aes256>::new_from_slices(&key, &ZERO_IV).ok()?).encrypt(&mut data),
        };
        encrypted.ok()?;
        data.extend(self.mac_sha2(usage, INTEGRITY, &[&ZERO_IV, &data])?);
        Some(data)
    }

    fn decrypt_sha2(&self, usage: i32, ciphertext: &[u8], mac: &[u8]) -> Option<Vec<u8>> {
        let expected = self.mac_sha2(usage, INTEGRITY, &[&ZERO_IV, ciphertext])?;
        if !bool::from(expected.ct_eq(mac)) {
            return None;
        }
        let key = self.derive_sha2(usage, ENCRYPTION, self.bytes.len())?;
        let mut data = ciphertext.to_vec();
        let decrypted = match CbcCs3::<Aes128>::new_from_slices(&key, &ZERO_IV) {
            Ok(cipher) => cipher.decrypt(&mut data),
            Err(_) => (CbcCs3::<Aes256>::new_from_slices(&key, &ZERO_IV).ok()?).decrypt(&mut data),
        };
        decrypted.ok()?;
        data.get(BLOCK_BYTES..).map(<[u8]>::to_vec)
    }
}
