//! Reads PKCS #12 files (RFC 7292): encrypted bags of certificates and keys, protected by a MAC.

use ring::{digest, hmac};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::encryption::{Purpose, decrypt, decrypt_key, derive, first_of, iterations};
use super::{Contents, Fault};
use crate::security::tls::der::{Reader, tag};

/// `data` and `encryptedData`, 1.2.840.113549.1.7, without the last number.
const CONTENT: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7];
/// `bagtypes`, 1.2.840.113549.1.12.10.1, without the last number.
const BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1];
/// `x509Certificate`, 1.2.840.113549.1.9.22.1.
const X509: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 22, 1];
/// 2.16.840.1.113894.746875.1.1, the attribute with which Java marks trusted certificates.
const TRUSTED: &[u8] = &[
    0x60, 0x86, 0x48, 1, 0x86, 0xf9, 0x66, 0xad, 0xca, 0x7b, 1, 1,
];
const SHA1: &[u8] = &[0x2b, 0x0e, 3, 2, 0x1a];
/// `hashAlgs`, 2.16.840.1.101.3.4.2, without the last number.
const SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];

pub(super) fn read(bytes: &[u8], password: &str) -> Result<Contents, Fault> {
    let mut file = Reader::new(bytes).enter(tag::SEQUENCE)?;
    const VERSION: u32 = 3;
    if file.number()? != VERSION {
        return Err(Fault::Damaged);
    }
    let (kind, safe) = content_info(file.enter(tag::SEQUENCE)?)?;
    if kind != 1 {
        // Public-key integrity mode, which uses a signature instead of a password, is not
        // supported.
        return Err(Fault::UnknownEncryption);
    }
    let safe = octets(safe)?;
    if let Some(code) = file.take_if(tag::SEQUENCE)? {
        check(Reader::new(code), &safe, password)?;
    }

    let mut found = Found::default();
    let mut parts = Reader::new(&safe).enter(tag::SEQUENCE)?;
    while !parts.is_empty() {
        let (kind, content) = content_info(parts.enter(tag::SEQUENCE)?)?;
        let bags = match kind {
            1 => octets(content)?,
            6 => decrypted(content, password)?,
            _ => return Err(Fault::UnknownEncryption),
        };
        found.take_bags(&bags, password)?;
    }
    Ok(found.contents())
}

/// Parses a `ContentInfo` into the last number of its type OID and its content.
fn content_info<'a>(mut info: Reader<'a>) -> Result<(u8, Reader<'a>), Fault> {
    match info.take(tag::OID)?.strip_prefix(CONTENT) {
        Some([kind]) => Ok((*kind, info.enter(tag::context(0))?)),
        _ => Err(Fault::Damaged),
    }
}

/// Reads a primitive or constructed octet string.
fn octets(mut content: Reader<'_>) -> Result<Vec<u8>, Fault> {
    const IN_PIECES: u8 = tag::OCTET_STRING | 0x20;
    let whole = content.element()?;
    match whole.tag {
        tag::OCTET_STRING => Ok(whole.value.to_vec()),
        IN_PIECES => pieces(whole.value),
        _ => Err(Fault::Damaged),
    }
}

fn pieces(bytes: &[u8]) -> Result<Vec<u8>, Fault> {
    let mut pieces = Reader::new(bytes);
    let mut whole = Vec::new();
    while !pieces.is_empty() {
        whole.extend_from_slice(pieces.take(tag::OCTET_STRING)?);
    }
    Ok(whole)
}

fn decrypted(mut content: Reader<'_>, password: &str) -> Result<Vec<u8>, Fault> {
    let mut data = content.enter(tag::SEQUENCE)?;
    data.number()?;
    let mut info = data.enter(tag::SEQUENCE)?;
    info.take(tag::OID)?;
    let algorithm = info.take(tag::SEQUENCE)?;
    let encrypted = info.element()?;
    match encrypted.tag {
        _ if encrypted.tag == tag::context_bytes(0) => {
            decrypt(algorithm, encrypted.value, password)
        }
        _ if encrypted.tag == tag::context(0) => {
            decrypt(algorithm, &pieces(encrypted.value)?, password)
        }
        _ => Err(Fault::Damaged),
    }
}

/// Verifies the MAC over the contents, which distinguishes a wrong password from a damaged file.
fn check(mut code: Reader<'_>, safe: &[u8], password: &str) -> Result<(), Fault> {
    let mut expected = code.enter(tag::SEQUENCE)?;
    let algorithm = expected.enter(tag::SEQUENCE)?.take(tag::OID)?;
    let expected = expected.take(tag::OCTET_STRING)?;
    let salt = code.take(tag::OCTET_STRING)?;
    let iterations = match code.is_empty() {
        true => iterations(1)?,
        false => iterations(code.number()?)?,
    };
    let (hash, mac) = match (algorithm, algorithm.strip_prefix(SHA2)) {
        (SHA1, _) => (
            &digest::SHA1_FOR_LEGACY_USE_ONLY,
            hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        ),
        (_, Some([1])) => (&digest::SHA256, hmac::HMAC_SHA256),
        (_, Some([2])) => (&digest::SHA384, hmac::HMAC_SHA384),
        (_, Some([3])) => (&digest::SHA512, hmac::HMAC_SHA512),
        // Skip newer MAC algorithms. Decryption also detects a wrong password.
        _ => return Ok(()),
    };
    first_of(password, |password| {
        let length = hash.output_len();
        let key = derive(hash, Purpose::Integrity, password, salt, iterations, length);
        hmac::verify(&hmac::Key::new(mac, &key), safe, expected).map_err(|_| Fault::WrongPassword)
    })
}

#[derive(Default)]
struct Found {
    contents: Contents,
    /// The certificates that Java has marked as trusted.
    marked: Vec<CertificateDer<'static>>,
}

impl Found {
    fn take_bags(&mut self, bags: &[u8], password: &str) -> Result<(), Fault> {
        let mut bags = Reader::new(bags).enter(tag::SEQUENCE)?;
        while !bags.is_empty() {
            let mut bag = bags.enter(tag::SEQUENCE)?;
            let kind = bag.take(tag::OID)?.strip_prefix(BAG);
            let mut value = bag.enter(tag::context(0))?;
            match kind {
                Some([1 | 2]) => {
                    let key = decrypt_key(value.element()?.whole, password);
                    self.contents.keys.push(key);
                }
                Some([3]) => {
                    let mut certificate = value.enter(tag::SEQUENCE)?;
                    if certificate.take(tag::OID)? != X509 {
                        continue;
                    }
                    let certificate = octets(certificate.enter(tag::context(0))?)?;
                    let certificate = CertificateDer::from(certificate);
                    match bag.take_if(tag::SET)? {
                        Some(attributes) if is_marked(attributes)? => self.marked.push(certificate),
                        _ => self.contents.certificates.push(certificate),
                    }
                }
                // Ignore revocation lists, secrets and nested bags.
                _ => {}
            }
        }
        Ok(())
    }

    /// Treats all certificates as trusted if the file has no trust marks and no key. Such a file
    /// can only be a trust store; OpenSSL creates them.
    fn contents(mut self) -> Contents {
        self.contents.trusted = match self.marked.is_empty() && self.contents.keys.is_empty() {
            true => self.contents.certificates.clone(),
            false => self.marked,
        };
        self.contents
    }
}

fn is_marked(attributes: &[u8]) -> Result<bool, Fault> {
    let mut attributes = Reader::new(attributes);
    while !attributes.is_empty() {
        if attributes.enter(tag::SEQUENCE)?.take(tag::OID)? == TRUSTED {
            return Ok(true);
        }
    }
    Ok(false)
}
