//! Compares the certificate parser with `x509-cert`.
//!
//! Both must extract the same fields. `x509-cert` cannot replace the parser, because it rejects encodings that released
//! versions accept; the second test lists them.

use ring::signature::{Ed25519KeyPair, KeyPair as _};
use x509_cert::der::{Decode as _, Encode as _};

use super::*;

#[test]
fn x509_cert_extracts_the_same_fields() {
    for (name, bytes) in Samples::read().0 {
        let ours = Certificate::parse(&bytes).unwrap();
        let theirs = x509_cert::Certificate::from_der(&bytes).expect(name);
        assert_eq!(ours.signature, theirs.signature().raw_bytes(), "{name}");
        let theirs = theirs.tbs_certificate();
        for (ours, theirs) in [
            (ours.signed.to_vec(), theirs.to_der()),
            (sequence(&[ours.issuer]), theirs.issuer().to_der()),
            (sequence(&[ours.subject]), theirs.subject().to_der()),
            (
                ours.key.whole.to_vec(),
                theirs.subject_public_key_info().to_der(),
            ),
        ] {
            assert_eq!(Ok(ours), theirs, "{name}");
        }
        let validity = [theirs.validity().not_before, theirs.validity().not_after];
        let validity = validity.map(|it| it.to_unix_duration().as_secs().cast_signed());
        assert_eq!([ours.not_before, ours.not_after], validity, "{name}");
        for extension in theirs.extensions().into_iter().flatten() {
            let (id, value) = (
                extension.extn_id.as_bytes(),
                extension.extn_value.as_bytes(),
            );
            assert_eq!(ours.extension(id), Some(value), "{name}");
            assert_eq!(ours.critical(id).is_some(), extension.critical, "{name}");
        }
    }
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    element(tag::SEQUENCE, &parts.concat())
}

fn name(value: &[u8]) -> Vec<u8> {
    let attribute = sequence(&[&[tag::OID, 3, 0x55, 4, 3], value]);
    sequence(&[&element(tag::SET, &attribute)])
}

fn validity(start: &[u8]) -> Vec<u8> {
    sequence(&[
        &element(tag::UTC_TIME, start),
        &element(tag::UTC_TIME, b"490101000000Z"),
    ])
}

fn extensions(id: &[u8], critical: &[u8], value: &[u8]) -> Vec<u8> {
    let extension = sequence(&[
        &element(tag::OID, id),
        critical,
        &element(tag::OCTET_STRING, value),
    ]);
    element(tag::context(3), &sequence(&[&extension]))
}

const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
// Positions in a `TBSCertificate`.
const SERIAL: usize = 1;
const VALIDITY: usize = 4;
const SUBJECT: usize = 5;
const EXTENSIONS: usize = 7;

/// Returns a certificate that "ca" has signed, with one field replaced.
fn signed_with(position: usize, field: Vec<u8>) -> CertificateDer<'static> {
    let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    let algorithm = sequence(&[&[tag::OID, 3, 0x2b, 0x65, 0x70]]);
    let bits = |bytes: &[u8]| element(tag::BIT_STRING, &[&[0], bytes].concat());
    let mut fields = [
        vec![tag::context(0), 3, tag::INTEGER, 1, 2],
        vec![tag::INTEGER, 1, 1],
        algorithm.clone(),
        name(b"\x0c\x02ca"),
        validity(b"200101000000Z"),
        name(b"\x0c\x03zk1"),
        sequence(&[&algorithm, &bits(key.public_key().as_ref())]),
        extensions(BASIC_CONSTRAINTS, &[], &[0x30, 3, tag::BOOLEAN, 1, 0xff]),
    ];
    fields[position] = field;
    let signed = sequence(&[&fields.concat()]);
    sequence(&[&signed, &algorithm, &bits(key.sign(&signed).as_ref())]).into()
}

#[test]
fn encodings_that_x509_cert_rejects_are_accepted() {
    let root = signed_with(SUBJECT, name(b"\x0c\x02ca"));
    assert!(x509_cert::Certificate::from_der(&root).is_ok());
    let trust = Trust::new([root], REFUSED);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
    let uuid = [&[0x69][..], &[0x81; 18], &[1]].concat();
    for (case, position, field) in [
        ("long serial", SERIAL, element(tag::INTEGER, &[1; 32])),
        ("padded serial", SERIAL, element(tag::INTEGER, &[0, 0, 1])),
        ("padded length", SERIAL, vec![tag::INTEGER, 0x82, 0, 1, 1]),
        ("valid since 1969", VALIDITY, validity(b"691231000000Z")),
        ("UniversalString", SUBJECT, name(b"\x1c\x04\0\0\0a")),
        (
            "OID below 2.25",
            EXTENSIONS,
            extensions(&uuid, &[], &[5, 0]),
        ),
        (
            "TRUE as 1",
            EXTENSIONS,
            extensions(BASIC_CONSTRAINTS, &[tag::BOOLEAN, 1, 1], &[0x30, 0]),
        ),
    ] {
        let shown = signed_with(position, field);
        assert!(x509_cert::Certificate::from_der(&shown).is_err(), "{case}");
        assert_eq!(
            trust.check(&shown, &[], Purpose::Server, now),
            Ok(()),
            "{case}"
        );
    }
}
