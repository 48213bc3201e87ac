//! Password-based encryption in PKCS #12 and PKCS #8, with both legacy and current schemes.
//!
//! OpenSSL 1 and Java 8 use 3DES and RC2, with the key derivation of PKCS #12 (RFC 7292, appendix
//! B). Later versions use AES with PBKDF2 (RFC 8018).

use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use des::{TdesEde2, TdesEde3};
use rc2::Rc2;
use ring::{digest, pbkdf2};
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::Fault;
use crate::security::tls::der::{Reader, tag};

/// A hundred times the count that common tools use. This many iterations take a few seconds.
const ITERATIONS_MAX: u32 = 10_000_000;

/// `PBES2`, 1.2.840.113549.1.5.13.
const BY_PBKDF2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 13];
const PBKDF2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 12];
/// `pkcs-12PbeIds`, 1.2.840.113549.1.12.1, without the last number.
const BY_PKCS12: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 1];
/// `hmacWithSHA...`, 1.2.840.113549.2, without the last number.
const HMAC: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 2];
/// `aes`, 2.16.840.1.101.3.4.1, without the last number.
const AES: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 1];
const TRIPLE_DES: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 3, 7];

/// Reads a PKCS #8 private key, decrypting it if necessary.
pub(super) fn decrypt_key(bytes: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, Fault> {
    let mut fields = Reader::new(bytes).enter(tag::SEQUENCE)?;
    let first = fields.element()?;
    // An unencrypted key begins with its version, an encrypted key with the algorithm.
    let key = match first.tag {
        tag::INTEGER => bytes.to_vec(),
        tag::SEQUENCE => decrypt(first.value, fields.take(tag::OCTET_STRING)?, password)?,
        _ => return Err(Fault::Damaged),
    };
    Ok(PrivatePkcs8KeyDer::from(key).into())
}

/// Decrypts `bytes`. `algorithm` is the contents of the `AlgorithmIdentifier`.
pub(super) fn decrypt(algorithm: &[u8], bytes: &[u8], password: &str) -> Result<Vec<u8>, Fault> {
    let mut fields = Reader::new(algorithm);
    let scheme = fields.take(tag::OID)?;
    let parameters = fields.enter(tag::SEQUENCE)?;
    if scheme == BY_PBKDF2 {
        return decrypt_by_pbkdf2(parameters, bytes, password);
    }
    match scheme.strip_prefix(BY_PKCS12) {
        Some([way]) => decrypt_by_pkcs12(*way, parameters, bytes, password),
        _ => Err(Fault::UnknownEncryption),
    }
}

fn decrypt_by_pbkdf2(
    mut parameters: Reader<'_>,
    bytes: &[u8],
    password: &str,
) -> Result<Vec<u8>, Fault> {
    let mut derivation = parameters.enter(tag::SEQUENCE)?;
    let mut cipher = parameters.enter(tag::SEQUENCE)?;
    if derivation.take(tag::OID)? != PBKDF2 {
        return Err(Fault::UnknownEncryption);
    }
    let mut derivation = derivation.enter(tag::SEQUENCE)?;
    let salt = derivation.take(tag::OCTET_STRING)?;
    let iterations = iterations(derivation.number()?)?;
    // The length of the key follows from the cipher.
    derivation.take_if(tag::INTEGER)?;
    let algorithm = match derivation.take_if(tag::SEQUENCE)? {
        None => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(hash) => match Reader::new(hash).take(tag::OID)?.strip_prefix(HMAC) {
            Some([7]) => pbkdf2::PBKDF2_HMAC_SHA1,
            Some([9]) => pbkdf2::PBKDF2_HMAC_SHA256,
            Some([10]) => pbkdf2::PBKDF2_HMAC_SHA384,
            Some([11]) => pbkdf2::PBKDF2_HMAC_SHA512,
            _ => return Err(Fault::UnknownEncryption),
        },
    };
    let name = cipher.take(tag::OID)?;
    let iv = cipher.take(tag::OCTET_STRING)?;
    let key = |length: usize| {
        let mut key = vec![0; length];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut key);
        key
    };
    match name.strip_prefix(AES) {
        Some([2]) => decrypt_cbc::<Aes128>(&key(16), iv, bytes),
        Some([22]) => decrypt_cbc::<Aes192>(&key(24), iv, bytes),
        Some([42]) => decrypt_cbc::<Aes256>(&key(32), iv, bytes),
        None if name == TRIPLE_DES => decrypt_cbc::<TdesEde3>(&key(24), iv, bytes),
        _ => Err(Fault::UnknownEncryption),
    }
}

fn decrypt_by_pkcs12(
    way: u8,
    mut parameters: Reader<'_>,
    bytes: &[u8],
    password: &str,
) -> Result<Vec<u8>, Fault> {
    let salt = parameters.take(tag::OCTET_STRING)?;
    let iterations = iterations(parameters.number()?)?;
    let decrypt = |password: &[u8]| {
        let hash = &digest::SHA1_FOR_LEGACY_USE_ONLY;
        let key = |length| derive(hash, Purpose::Key, password, salt, iterations, length);
        let iv = derive(hash, Purpose::InitialVector, password, salt, iterations, 8);
        match way {
            3 => decrypt_cbc::<TdesEde3>(&key(24), &iv, bytes),
            4 => decrypt_cbc::<TdesEde2>(&key(16), &iv, bytes),
            5 => decrypt_cbc::<Rc2>(&key(16), &iv, bytes),
            6 => decrypt_cbc::<Rc2>(&key(5), &iv, bytes),
            _ => Err(Fault::UnknownEncryption),
        }
    };
    first_of(password, decrypt)
}

/// Tries each encoding of the password that tools are known to use.
pub(super) fn first_of<T>(
    password: &str,
    attempt: impl Fn(&[u8]) -> Result<T, Fault>,
) -> Result<T, Fault> {
    let mut bytes: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    bytes.extend([0, 0]);
    match attempt(&bytes) {
        // Some tools encode an empty password as a terminator only, others as zero bytes of input.
        Err(Fault::WrongPassword) if password.is_empty() => attempt(&[]),
        outcome => outcome,
    }
}

pub(super) fn iterations(number: u32) -> Result<NonZeroU32, Fault> {
    let number = NonZeroU32::new(number).ok_or(Fault::Damaged)?;
    match number.get() > ITERATIONS_MAX {
        true => Err(Fault::UnknownEncryption),
        false => Ok(number),
    }
}

/// Invalid padding almost always means a wrong password.
fn decrypt_cbc<C>(key: &[u8], iv: &[u8], bytes: &[u8]) -> Result<Vec<u8>, Fault>
where
    C: BlockCipherDecrypt + KeyInit,
{
    let cipher = Decryptor::<C>::new_from_slices(key, iv).map_err(|_| Fault::Damaged)?;
    cipher
        .decrypt_padded_vec::<Pkcs7>(bytes)
        .map_err(|_| Fault::WrongPassword)
}

/// The purpose of derived bytes. Each purpose yields different bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Key = 1,
    InitialVector = 2,
    Integrity = 3,
}

/// Derives `length` bytes from a password (RFC 7292, appendix B.2).
pub(super) fn derive(
    hash: &'static digest::Algorithm,
    purpose: Purpose,
    password: &[u8],
    salt: &[u8],
    iterations: NonZeroU32,
    length: usize,
) -> Vec<u8> {
    let block = hash.block_len();
    let whole_blocks = |bytes: &[u8]| -> Vec<u8> {
        let length = bytes.len().div_ceil(block) * block;
        bytes.iter().copied().cycle().take(length).collect()
    };
    let mut input = [whole_blocks(salt), whole_blocks(password)].concat();
    let diversifier = vec![purpose as u8; block];
    let mut derived = Vec::new();
    loop {
        let mut context = digest::Context::new(hash);
        context.update(&diversifier);
        context.update(&input);
        let mut round = context.finish();
        for _ in 1..iterations.get() {
            round = digest::digest(hash, round.as_ref());
        }
        derived.extend_from_slice(round.as_ref());
        if derived.len() >= length {
            derived.truncate(length);
            return derived;
        }
        // Add the digest plus one to each block of the input.
        for block in input.chunks_mut(block) {
            let mut carry = 1;
            let summand = round.as_ref().iter().cycle().take(block.len());
            let summand: Vec<u8> = summand.copied().collect();
            for (byte, add) in block.iter_mut().zip(summand).rev() {
                let sum = u16::from(*byte) + u16::from(add) + carry;
                *byte = sum.to_be_bytes()[1];
                carry = sum >> 8;
            }
        }
    }
}
