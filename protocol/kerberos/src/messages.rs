//! The Kerberos messages that more than one party handles (RFC 4120, section 5).

use std::fmt;

use crate::asn1::{self, Fields, Value};
use crate::crypto::Key;
use crate::principal::Principal;

pub(crate) const VERSION: i64 = 5;

/// Application tags, which are also the message types.
pub(crate) mod tag {
    pub(crate) const TICKET: u32 = 1;
    pub(crate) const AUTHENTICATOR: u32 = 2;
    pub(crate) const ENC_TICKET_PART: u32 = 3;
    pub(crate) const AS_REQ: u32 = 10;
    pub(crate) const AS_REP: u32 = 11;
    pub(crate) const TGS_REQ: u32 = 12;
    pub(crate) const TGS_REP: u32 = 13;
    pub(crate) const AP_REQ: u32 = 14;
    pub(crate) const AP_REP: u32 = 15;
    pub(crate) const ENC_AS_REP_PART: u32 = 25;
    pub(crate) const ENC_TGS_REP_PART: u32 = 26;
    pub(crate) const ENC_AP_REP_PART: u32 = 27;
    pub(crate) const ERROR: u32 = 30;
}

/// Key usage numbers (RFC 4120, section 7.5.1).
pub(crate) mod usage {
    pub(crate) const TIMESTAMP: i32 = 1;
    pub(crate) const TICKET: i32 = 2;
    pub(crate) const AS_REP: i32 = 3;
    pub(crate) const TGS_CHECKSUM: i32 = 6;
    pub(crate) const TGS_AUTHENTICATOR: i32 = 7;
    pub(crate) const TGS_REP: i32 = 8;
    pub(crate) const AUTHENTICATOR: i32 = 11;
    pub(crate) const AP_REP: i32 = 12;
}

pub(crate) const US_PER_S: i64 = 1_000_000;

/// A ticket for one service, with its session key.
#[derive(Clone)]
pub struct Ticket {
    pub(crate) client: Principal,
    pub(crate) service: Principal,
    pub(crate) key: Key,
    pub(crate) end_s: i64,
    pub(crate) encoded: Vec<u8>,
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("client", &self.client)
            .field("service", &self.service)
            .finish_non_exhaustive()
    }
}

/// What a client states next to a ticket.
pub(crate) struct Authenticator<'a> {
    pub(crate) time_us: i64,
    /// The type and the value.
    pub(crate) checksum: (i64, &'a [u8]),
    pub(crate) sequence: Option<u32>,
}

impl Ticket {
    /// Encodes an AP-REQ.
    pub(crate) fn request(&self, options: u32, usage: i32, with: &Authenticator<'_>) -> Vec<u8> {
        let authenticator = asn1::fields([
            (0, asn1::integer(VERSION)),
            (1, asn1::string(self.client.realm())),
            (2, self.client.encode()),
            (3, typed(with.checksum.0, with.checksum.1)),
            (4, asn1::integer(with.time_us.rem_euclid(US_PER_S))),
            (5, asn1::time(with.time_us / US_PER_S)),
            (7, with.sequence.map(asn1::integer).unwrap_or_default()),
        ]);
        let authenticator = asn1::application(tag::AUTHENTICATOR, &authenticator);
        let request = asn1::fields([
            (0, asn1::integer(VERSION)),
            (1, asn1::integer(tag::AP_REQ)),
            (2, asn1::flags(options)),
            (3, self.encoded.clone()),
            (4, encrypt(&self.key, usage, &authenticator)),
        ]);
        asn1::application(tag::AP_REQ, &request)
    }
}

/// An `EncryptedData`.
pub(crate) struct Encrypted<'a> {
    pub(crate) etype: i64,
    pub(crate) version: Option<i64>,
    pub(crate) ciphertext: &'a [u8],
}

impl<'a> Encrypted<'a> {
    pub(crate) fn decode(value: Value<'a>) -> Option<Self> {
        let fields = value.fields()?;
        Some(Self {
            etype: fields.get(0)?.integer()?,
            version: fields.get(1).and_then(Value::integer),
            ciphertext: fields.get(2)?.octets()?,
        })
    }

    pub(crate) fn decrypt(&self, key: &Key, usage: i32) -> Option<Vec<u8>> {
        (key.etype().number() == self.etype).then(|| key.decrypt(usage, self.ciphertext))?
    }
}

/// Encodes an `EncryptedData`.
pub(crate) fn encrypt(key: &Key, usage: i32, plaintext: &[u8]) -> Vec<u8> {
    asn1::fields([
        (0, asn1::integer(key.etype().number())),
        (2, asn1::octets(&key.encrypt(usage, plaintext))),
    ])
}

/// Encodes a type and a value: the shape of keys, checksums and transited paths.
pub(crate) fn typed(kind: i64, value: &[u8]) -> Vec<u8> {
    asn1::fields([(0, asn1::integer(kind)), (1, asn1::octets(value))])
}

pub(crate) fn decode_typed(value: Value<'_>) -> Option<(i64, &[u8])> {
    let fields = value.fields()?;
    Some((fields.get(0)?.integer()?, fields.get(1)?.octets()?))
}

/// Reads a principal whose realm is field `number`, and whose name is the next field.
pub(crate) fn principal_at(fields: &Fields<'_>, number: u32) -> Option<Principal> {
    Principal::decode(fields.get(number)?, fields.get(number + 1)?)
}

/// Reads a sequence number. Some implementations encode large ones as negative numbers.
pub(crate) fn decode_sequence(value: Value<'_>) -> Option<u32> {
    u32::try_from(value.integer()?.rem_euclid(1 << 32)).ok()
}

/// Returns a nonce or initial sequence number that is the same whether a peer reads it as signed or not.
pub(crate) fn random_number() -> u32 {
    rand::random::<u32>() >> 2
}
