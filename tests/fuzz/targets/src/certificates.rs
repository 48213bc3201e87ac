//! Certificates that others show, revocation lists and key stores.

use std::sync::LazyLock;
use std::time::Duration;

use quorate_certificates::der::{Reader, element, tag};
use quorate_certificates::internal::RevocationList;
use quorate_certificates::{Certificate, Purpose, Trust, Unsafe, subject_of};
use quorate_server::config::{FullConfig, TlsPortSettings};
use quorate_server::security::tls::Credentials;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use crate::memory_file::MemoryFile;

/// The beginning of 2030.
const NOW: Duration = Duration::from_secs(1_893_456_000);
/// `id-Ed25519`, 1.3.101.112.
const ALGORITHM: &[u8] = &[tag::OID, 3, 0x2b, 0x65, 0x70];

static OWN: LazyLock<Ed25519KeyPair> = LazyLock::new(|| key(1));
static STRANGER: LazyLock<Ed25519KeyPair> = LazyLock::new(|| key(2));

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("any 32 bytes are a key")
}

/// What is to be signed of several certificates, one after the other: of the one that is shown, of those that come with
/// it, and of the trusted one. All are signed by one key, which is theirs in the seeds: otherwise chance would never get
/// beyond the signatures.
///
/// Whoever is believed by strict rules is so by others, and nobody is whom another key has signed.
pub fn certificates(input: &[u8]) -> bool {
    read(input);
    let mut rest = Reader::new(input);
    let contents: Vec<&[u8]> = std::iter::from_fn(|| rest.element().ok())
        .map(|content| content.whole)
        .filter(|content| read(&with_signature(content, &[0; 64])))
        .collect();
    let (&[shown, ref others @ ..], Some(trusted)) = (&*contents, contents.last()) else {
        return false;
    };
    let others: Vec<_> = others.iter().map(|it| signed(it, &OWN)).collect();
    let trusted = signed(trusted, &OWN);
    let trust = |not_safe| Trust::new([trusted.clone()], not_safe);
    let purpose = match input.len() % 2 {
        0 => Purpose::Server,
        _ => Purpose::Client,
    };
    let check = |not_safe, key| {
        let now = UnixTime::since_unix_epoch(NOW);
        trust(not_safe).check(&signed(shown, key), &others, purpose, now)
    };
    if check(Unsafe::Refused { setting: "setting" }, &OWN).is_ok() {
        assert_eq!(check(Unsafe::Believed, &OWN), Ok(()));
        assert!(check(Unsafe::Believed, &STRANGER).is_err());
    }
    true
}

/// A revocation list in DER. Its signature is not checked.
pub fn revocation_list(input: &[u8]) -> bool {
    let Ok(list) = RevocationList::parse(input) else {
        return false;
    };
    list.issuer();
    assert!(list.replaces(&list, &[]));
    true
}

/// A key store in PEM, PKCS12 or JKS format. The password is empty, so the digest of a JKS file is not checked.
pub fn key_store(input: &[u8]) -> bool {
    static SETTINGS: LazyLock<TlsPortSettings> = LazyLock::new(|| {
        let file = MemoryFile::new(
            b"dataDir=/dev/null\nsecureClientPort=2281\nssl.keyStore.location=/dev/null\nssl.clientAuth=none\n",
        );
        let (full, _) = FullConfig::load(Some(&file.path), &[]).expect("the settings are valid");
        full.config.tls.client.expect("there is a TLS port")
    });
    let (file, mut settings) = (MemoryFile::new(input), SETTINGS.clone());
    settings.key_store.path.clone_from(&file.path);
    if let Err(error) = Credentials::load_at(&settings, Vec::new()) {
        drop(error.to_string());
    }
    input.starts_with(b"-----BEGIN ")
        || input.starts_with(&[0xfe, 0xed, 0xfe, 0xed])
        || Reader::new(input).enter(tag::SEQUENCE).is_ok()
}

/// Whether it is a certificate. Its names are read, too, which may be damaged: hosts are the same in capitals.
fn read(bytes: &[u8]) -> bool {
    subject_of(bytes);
    let certificate = Certificate::parse(bytes);
    certificate.is_ok_and(|it| {
        assert_eq!(it.is_for_host("zk1.a.com"), it.is_for_host("ZK1.A.COM"));
        true
    })
}

fn signed(content: &[u8], key: &Ed25519KeyPair) -> CertificateDer<'static> {
    with_signature(content, key.sign(content).as_ref()).into()
}

fn with_signature(content: &[u8], signature: &[u8]) -> Vec<u8> {
    let algorithm = element(tag::SEQUENCE, ALGORITHM);
    let signature = element(tag::BIT_STRING, &[&[0], signature].concat());
    element(tag::SEQUENCE, &[content, &algorithm, &signature].concat())
}

/// What is to be signed of a certificate. `extensions`: each with its name and what is in it; all are critical.
pub fn content(issuer: &str, subject: &str, extensions: &[(&[u8], &[u8])]) -> Vec<u8> {
    let sequence = |parts: &[&[u8]]| element(tag::SEQUENCE, &parts.concat());
    let name = |text: &str| {
        let text = element(0x0c, text.as_bytes());
        let attribute = sequence(&[&[tag::OID, 3, 0x55, 4, 3], &text]);
        sequence(&[&element(tag::SET, &attribute)])
    };
    let date = |text: &[u8]| element(tag::UTC_TIME, text);
    let algorithm = sequence(&[ALGORITHM]);
    let key = element(tag::BIT_STRING, &[&[0], OWN.public_key().as_ref()].concat());
    let extensions = extensions.iter().flat_map(|(id, value)| {
        let value = element(tag::OCTET_STRING, value);
        sequence(&[&element(tag::OID, id), &[tag::BOOLEAN, 1, 0xff], &value])
    });
    let extensions: Vec<u8> = extensions.collect();
    sequence(&[
        &[tag::context(0), 3, tag::INTEGER, 1, 2],
        &[tag::INTEGER, 1, 1],
        &algorithm,
        &name(issuer),
        &sequence(&[&date(b"200101000000Z"), &date(b"490101000000Z")]),
        &name(subject),
        &sequence(&[&algorithm, &key]),
        &element(tag::context(3), &sequence(&[&extensions])),
    ])
}
