//! Signature algorithms: those of the TLS library, plus others that Java produces and accepts.
//!
//! ring supports each elliptic curve only with the hash of matching length, and lacks P-521. The
//! missing combinations come from `RustCrypto`, which is slower and is used only for those.

use std::sync::LazyLock;

use ring::digest;
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, ring as library};
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

use crate::certificate::{Certificate, PublicKey};
use crate::der::{Reader, tag};
use crate::refusal::number;

pub(crate) type Way = &'static dyn SignatureVerificationAlgorithm;

/// The algorithms that the TLS library supports.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but builds for every target without CMake"
)]
pub(crate) static KNOWN: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| library::default_provider().signature_verification_algorithms);

/// `ecdsa-with-SHA1`, 1.2.840.10045.4.1.
const ECDSA_SHA1: AlgorithmIdentifier =
    AlgorithmIdentifier::from_slice(&[0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1]);
/// `sha1WithRSAEncryption`, 1.2.840.113549.1.1.5.
const RSA_SHA1: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(&[
    0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5, 0x05, 0x00,
]);

static MORE: &[Way] = &[
    &Ecdsa(Curve::P521, alg_id::ECDSA_SHA512, &digest::SHA512),
    &Ecdsa(Curve::P521, alg_id::ECDSA_SHA384, &digest::SHA384),
    &Ecdsa(Curve::P521, alg_id::ECDSA_SHA256, &digest::SHA256),
    &Ecdsa(Curve::P384, alg_id::ECDSA_SHA512, &digest::SHA512),
    &Ecdsa(Curve::P256, alg_id::ECDSA_SHA512, &digest::SHA512),
];

/// Algorithms whose signatures an attacker with enough computing power can forge.
static WEAK: &[Way] = &[
    &Rsa(
        RSA_SHA1,
        &ring::signature::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY,
    ),
    &Rsa(
        alg_id::RSA_PKCS1_SHA256,
        &ring::signature::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
    ),
    &Rsa(
        alg_id::RSA_PKCS1_SHA512,
        &ring::signature::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
    ),
    &Ecdsa(Curve::P256, ECDSA_SHA1, &digest::SHA1_FOR_LEGACY_USE_ONLY),
    &Ecdsa(Curve::P384, ECDSA_SHA1, &digest::SHA1_FOR_LEGACY_USE_ONLY),
    &Ecdsa(Curve::P521, ECDSA_SHA1, &digest::SHA1_FOR_LEGACY_USE_ONLY),
];

/// The result of verifying a certificate's signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signature {
    Good,
    /// The signature verifies, but only with an algorithm that allows forgery.
    Weak,
    Wrong,
    Unsupported,
}

/// Verifies the signature on `certificate` with the `issuer` key.
pub(crate) fn signature(issuer: &PublicKey<'_>, certificate: &Certificate<'_>) -> Signature {
    let mut is_known = false;
    let mut is_valid = |way: &&Way| {
        way.public_key_alg_id().as_ref() == issuer.algorithm
            && way.signature_alg_id().as_ref() == certificate.signature_algorithm
            && {
                is_known = true;
                let (signed, signature) = (certificate.signed, certificate.signature);
                way.verify_signature(issuer.bits, signed, signature).is_ok()
            }
    };
    if KNOWN.all.iter().chain(MORE).any(|way| is_valid(&way)) {
        Signature::Good
    } else if WEAK.iter().any(|way| is_valid(&way)) {
        Signature::Weak
    } else if is_known {
        Signature::Wrong
    } else {
        Signature::Unsupported
    }
}

/// Returns true if the type and size of this key are supported for handshake signatures.
pub(crate) fn can_prove(key: &PublicKey<'_>) -> bool {
    /// A modulus of 2048 bits, without leading zeros.
    const RSA_BYTES_MIN: usize = 256;

    let known = [
        alg_id::ECDSA_P256,
        alg_id::ECDSA_P384,
        alg_id::ECDSA_P521,
        alg_id::ED25519,
    ];
    if key.algorithm != alg_id::RSA_ENCRYPTION.as_ref() {
        return known.iter().any(|known| known.as_ref() == key.algorithm);
    }
    let modulus = Reader::new(key.bits)
        .enter(tag::SEQUENCE)
        .and_then(|mut numbers| numbers.take(tag::INTEGER));
    modulus.is_ok_and(|digits| {
        let zeros = digits.iter().take_while(|digit| **digit == 0).count();
        digits.len() - zeros >= RSA_BYTES_MIN
    })
}

/// Returns a human-readable name for an algorithm.
pub(crate) fn name(algorithm: &[u8]) -> String {
    /// `md5WithRSAEncryption`, `RSASSA-PSS` and `Ed448`, which occur in practice.
    const NAMES: [(&[u8], &str); 3] = [
        (
            &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 4],
            "RSA with MD5",
        ),
        (
            &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10],
            "RSA-PSS with a salt length that differs from the digest length",
        ),
        (&[0x2b, 0x65, 0x71], "Ed448"),
    ];
    let id = Reader::new(algorithm).take(tag::OID).unwrap_or_default();
    let found = NAMES.iter().find(|(known, _)| *known == id);
    found.map_or_else(|| number(id), |(_, name)| (*name).to_owned())
}

/// Returns the handshake signature schemes accepted from peers, in order of preference.
pub(crate) fn schemes() -> Vec<SignatureScheme> {
    let mut schemes = KNOWN.supported_schemes();
    schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
    schemes
}

/// Returns the verification algorithms for a scheme. TLS 1.3 allows only the first.
pub(crate) fn ways(scheme: SignatureScheme) -> Vec<Way> {
    if scheme == SignatureScheme::ECDSA_NISTP521_SHA512 {
        let sha512 = |way: &&Way| way.signature_alg_id() == alg_id::ECDSA_SHA512;
        return MORE.iter().filter(|way| sha512(way)).copied().collect();
    }
    let mut known = KNOWN.mapping.iter();
    let found = known.find(|(known, _)| *known == scheme);
    found.map_or_else(Vec::new, |(_, ways)| ways.to_vec())
}

#[derive(Debug)]
struct Rsa(
    AlgorithmIdentifier,
    &'static dyn ring::signature::VerificationAlgorithm,
);

impl SignatureVerificationAlgorithm for Rsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = ring::signature::UnparsedPublicKey::new(self.1, key);
        key.verify(message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::RSA_ENCRYPTION
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }
}

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
struct Ecdsa(Curve, AlgorithmIdentifier, &'static digest::Algorithm);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        use p521::ecdsa::signature::hazmat::PrehashVerifier as _;

        let digest = digest::digest(self.2, message);
        let digest = digest.as_ref();
        let verified = match self.0 {
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                let signature = p256::ecdsa::Signature::from_der(signature)?;
                key.verify_prehash(digest, &signature)
            }),
            Curve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                let signature = p384::ecdsa::Signature::from_der(signature)?;
                key.verify_prehash(digest, &signature)
            }),
            Curve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                let signature = p521::ecdsa::Signature::from_der(signature)?;
                key.verify_prehash(digest, &signature)
            }),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1
    }
}
