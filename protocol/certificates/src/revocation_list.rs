//! One certificate revocation list (RFC 5280, section 5.1): its serial numbers, and the fields that identify its issuer.

use std::collections::HashSet;

use crate::algorithms::{self, Signature};
use crate::certificate::{Certificate, Extension};
use crate::der::{Malformed, Reader, tag};
use crate::names::are_same;
use crate::subject::printed;

/// Extensions 2.5.29.N.
const DELTA_INDICATOR: &[u8] = &[0x55, 0x1d, 27];
const DISTRIBUTION_POINT: &[u8] = &[0x55, 0x1d, 28];
const AUTHORITY_KEY: &[u8] = &[0x55, 0x1d, 35];

/// A parsed revocation list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationList {
    pub(crate) serials: HashSet<Vec<u8>>,
    issuer: Vec<u8>,
    key_id: Option<Vec<u8>>,
    /// Distinguishes the lists of an issuer that divides its revocations among several.
    partition: Option<Vec<u8>>,
    is_delta: bool,
    /// `thisUpdate`, with a four-digit year, so that later times compare as greater.
    issued: Vec<u8>,
    signed: Vec<u8>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
}

impl RevocationList {
    /// Parses one list in DER. An unreadable signature or extension is treated as absent.
    ///
    /// # Errors
    ///
    /// [`Malformed`]: the bytes are not exactly one revocation list.
    pub fn parse(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut all = Reader::new(bytes);
        let mut list = all.enter(tag::SEQUENCE)?;
        let signed = list.element()?.whole;
        let mut fields = Reader::new(signed).enter(tag::SEQUENCE)?;
        let _version = fields.take_if(tag::INTEGER)?;
        let algorithm = fields.take(tag::SEQUENCE)?;
        let issuer = fields.take(tag::SEQUENCE)?;
        let issued = take_time(&mut fields)?.ok_or(Malformed)?;
        let _next_update = take_time(&mut fields)?;
        let entries = fields.take_if(tag::SEQUENCE)?.unwrap_or_default();
        let extensions = fields.take_if(tag::context(0))?.unwrap_or_default();
        if !fields.is_empty() || !all.is_empty() {
            return Err(Malformed);
        }
        let serials = Reader::new(entries).each(|entries| {
            let serial = entries.enter(tag::SEQUENCE)?.take(tag::INTEGER)?;
            Ok(without_padding(serial).to_vec())
        })?;
        let extensions = Reader::new(extensions).enter(tag::SEQUENCE);
        let extensions = extensions
            .and_then(|it| it.each(Extension::read))
            .unwrap_or_default();
        let extension = |id: &[u8]| extensions.iter().find(|it| it.id == id).map(|it| it.value);
        let key_id = extension(AUTHORITY_KEY).and_then(|value| {
            let mut fields = Reader::new(value).enter(tag::SEQUENCE).ok()?;
            fields.take(tag::context_bytes(0)).ok()
        });
        let signature = list.take(tag::SEQUENCE).and_then(|_| list.bit_string());
        Ok(Self {
            serials: serials.into_iter().collect(),
            issuer: issuer.to_vec(),
            key_id: key_id.map(<[u8]>::to_vec),
            partition: extension(DISTRIBUTION_POINT).map(<[u8]>::to_vec),
            is_delta: extension(DELTA_INDICATOR).is_some(),
            issued,
            signed: signed.to_vec(),
            algorithm: algorithm.to_vec(),
            signature: signature.unwrap_or_default().to_vec(),
        })
    }

    /// Returns the issuer's name, for messages.
    pub fn issuer(&self) -> String {
        printed(&self.issuer).unwrap_or_default()
    }

    /// Returns true if `ca` has signed this list. If the signature's algorithm is unsupported, the name decides.
    pub fn is_from(&self, ca: &Certificate<'_>) -> bool {
        // A list is signed in the same way as a certificate.
        let signed = Certificate {
            signed: &self.signed,
            signature_algorithm: &self.algorithm,
            signature: &self.signature,
            ..*ca
        };
        are_same(ca.subject, &self.issuer)
            && !matches!(algorithms::signature(&ca.key, &signed), Signature::Wrong)
    }

    /// Returns true if this list is a later edition of `earlier`, or has all its revocations. The `trusted` CAs
    /// distinguish issuers that share a name.
    pub fn replaces(&self, earlier: &Self, trusted: &[Certificate<'_>]) -> bool {
        let has_key =
            self.key_id.is_none() || earlier.key_id.is_none() || self.key_id == earlier.key_id;
        let is_newer = match (self.is_delta, earlier.is_delta) {
            (true, false) => return false,
            // A complete list has the revocations of the deltas before it.
            (false, true) => self.issued > earlier.issued,
            _ => self.issued >= earlier.issued,
        };
        let has_scope = is_newer && self.partition == earlier.partition;
        self == earlier
            || (are_same(&self.issuer, &earlier.issuer)
                && has_key
                && (has_scope || self.serials.is_superset(&earlier.serials))
                && trusted
                    .iter()
                    .all(|ca| self.is_from(ca) == earlier.is_from(ca)))
    }

    pub(crate) fn revokes(&self, certificate: &Certificate<'_>) -> bool {
        self.serials.contains(without_padding(certificate.serial))
            && are_same(certificate.issuer, &self.issuer)
    }
}

/// Reads a time as `GeneralizedTime`. A two-digit year is from 1950 to 2049 (RFC 5280, section 5.1.2.4).
fn take_time(fields: &mut Reader<'_>) -> Result<Option<Vec<u8>>, Malformed> {
    Ok(match fields.take_if(tag::UTC_TIME)? {
        Some(time) if time < b"50".as_slice() => Some([b"20", time].concat()),
        Some(time) => Some([b"19", time].concat()),
        None => fields.take_if(tag::GENERALIZED_TIME)?.map(<[u8]>::to_vec),
    })
}

pub(crate) fn without_padding(serial: &[u8]) -> &[u8] {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    &serial[zeros..]
}
