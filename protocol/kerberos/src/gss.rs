//! The GSS-API tokens around Kerberos messages (RFC 4121), and the choice of a SASL security layer (RFC 4752).

use subtle::ConstantTimeEq as _;

use crate::asn1::{self, Value};
use crate::crypto::Key;

/// The encoding of the OID 1.2.840.113554.1.2.2.
const MECHANISM: [u8; 11] = [6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 1, 2, 2];
pub(crate) const AP_REQ: [u8; 2] = [1, 0];
pub(crate) const AP_REP: [u8; 2] = [2, 0];
const WRAP: [u8; 2] = [5, 4];

/// The checksum type of an authenticator that carries GSS-API flags.
pub(crate) const CHECKSUM_TYPE: i64 = 0x8003;
pub(crate) const MUTUAL: u32 = 2;
pub(crate) const REPLAY: u32 = 4;
pub(crate) const SEQUENCE: u32 = 8;
pub(crate) const INTEGRITY: u32 = 32;
/// The offset of the flags in that checksum, after a length and the hash of the channel bindings.
const FLAGS_AT: usize = 20;

/// Flags of a wrap token.
const FROM_ACCEPTOR: u8 = 1;
const SEALED: u8 = 2;
const ACCEPTOR_SUBKEY: u8 = 4;
const HEADER_BYTES: usize = 16;

/// Offers or selects no security layer, with a maximum message size of 0.
pub(crate) const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

pub(crate) fn frame(kind: [u8; 2], message: &[u8]) -> Vec<u8> {
    asn1::application(0, &[&MECHANISM[..], &kind, message].concat())
}

pub(crate) fn unframe(kind: [u8; 2], token: &[u8]) -> Option<&[u8]> {
    let contents = Value::parse(token)?.application(0)?;
    contents.strip_prefix(&MECHANISM)?.strip_prefix(&kind)
}

/// The checksum of an authenticator without channel bindings.
pub(crate) fn checksum(flags: u32) -> Vec<u8> {
    [&16_u32.to_le_bytes()[..], &[0; 16], &flags.to_le_bytes()].concat()
}

pub(crate) fn flags_in(checksum: &[u8]) -> Option<u32> {
    let flags = checksum.get(FLAGS_AT..)?.first_chunk()?;
    Some(u32::from_le_bytes(*flags))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Acceptor,
    Initiator,
}

/// An established security context. SASL wraps one message in each direction.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) key: Key,
    pub(crate) is_acceptor_subkey: bool,
    pub(crate) acceptor_sequence: u32,
    pub(crate) initiator_sequence: u32,
    /// Whether a received token must have the expected sequence number. An acceptor checks that only if the initiator
    /// requested replay or sequence detection (RFC 2743, section 1.2.3). Clients built on gokrb5 request neither, and send 0.
    pub(crate) checks_sequence: bool,
}

impl Context {
    /// The key usage, flags and sequence number of a message from `sender`.
    fn parameters(&self, sender: Side) -> (i32, u8, u32) {
        let subkey = u8::from(self.is_acceptor_subkey) * ACCEPTOR_SUBKEY;
        match sender {
            Side::Acceptor => (22, subkey | FROM_ACCEPTOR, self.acceptor_sequence),
            Side::Initiator => (24, subkey, self.initiator_sequence),
        }
    }

    /// Protects the integrity of a message.
    pub(crate) fn wrap(&self, sender: Side, message: &[u8]) -> Vec<u8> {
        let (usage, flags, sequence) = self.parameters(sender);
        let sequence = u64::from(sequence).to_be_bytes();
        let header = |extra| [&WRAP[..], &[flags, 0xff, 0, extra, 0, 0], &sequence].concat();
        let mac = self.key.checksum(usage, &[message, &header(0)].concat());
        let mac = mac.unwrap_or_default();
        let extra = u8::try_from(mac.len()).unwrap_or_default();
        [&header(extra), message, &mac].concat()
    }

    /// Returns the message in a wrap token, if `sender` made the token in this context.
    pub(crate) fn unwrap(&self, sender: Side, token: &[u8]) -> Option<Vec<u8>> {
        let (usage, flags, sequence) = self.parameters(sender);
        let (header, body) = token.split_first_chunk::<HEADER_BYTES>()?;
        let is_expected = header[..2] == WRAP
            && header[2] & (FROM_ACCEPTOR | ACCEPTOR_SUBKEY) == flags
            && header[3] == 0xff
            && (!self.checks_sequence || header[12..] == sequence.to_be_bytes());
        if !is_expected {
            return None;
        }
        let extra_bytes = usize::from(u16::from_be_bytes([header[4], header[5]]));
        let rotation = usize::from(u16::from_be_bytes([header[6], header[7]]));
        let (mut header, mut body) = (*header, body.to_vec());
        let rotation = rotation.checked_rem(body.len())?;
        body.rotate_left(rotation);
        header[6..8].fill(0);
        if header[2] & SEALED != 0 {
            let plaintext = self.key.decrypt(usage, &body)?;
            let padded = plaintext.strip_suffix(&header)?;
            return Some(padded[..padded.len().checked_sub(extra_bytes)?].to_vec());
        }
        header[4..6].fill(0);
        let (message, mac) = body.split_at(body.len().checked_sub(extra_bytes)?);
        let expected = self.key.checksum(usage, &[message, &header].concat())?;
        bool::from(expected.ct_eq(mac)).then(|| message.to_vec())
    }
}

/// Returns true if an offer or a selection includes "no security layer".
pub(crate) fn has_no_layer(message: &[u8]) -> bool {
    matches!(message, [layers, _, _, _, ..] if layers & NO_LAYER[0] != 0)
}
