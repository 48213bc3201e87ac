//! The fields of an X.509 certificate (RFC 5280, section 4.1).
//!
//! Version 1 certificates have no extensions, and therefore no alternative names or constraints.
//! Java accepts them, and so does this crate.

use std::collections::BTreeSet;

use crate::der::{Malformed, Reader, seconds, tag};

/// Extension OIDs. Most have the form 2.5.29.N.
pub(crate) mod extension {
    pub(crate) const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
    pub(crate) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
    pub(crate) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
    pub(crate) const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
    /// `cRLDistributionPoints`. The revocation lists that it names are never fetched.
    const REVOCATIONS: &[u8] = &[0x55, 0x1d, 31];
    pub(crate) const POLICIES: &[u8] = &[0x55, 0x1d, 32];
    pub(crate) const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
    pub(crate) const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
    pub(crate) const PURPOSES: &[u8] = &[0x55, 0x1d, 37];
    pub(crate) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
    /// `netscape-cert-type`, 2.16.840.1.113730.1.1, which predates `extendedKeyUsage`.
    pub(crate) const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];

    /// The extensions that this crate handles, and which may therefore be marked critical.
    pub(super) const UNDERSTOOD: [&[u8]; 11] = [
        KEY_USAGE,
        ALTERNATIVE_NAMES,
        BASIC_CONSTRAINTS,
        NAME_CONSTRAINTS,
        REVOCATIONS,
        POLICIES,
        POLICY_MAPPINGS,
        POLICY_CONSTRAINTS,
        PURPOSES,
        INHIBIT_ANY_POLICY,
        NETSCAPE_TYPE,
    ];
}

/// The bits of `keyUsage` that matter here.
const DIGITAL_SIGNATURE: usize = 0;
const SIGN_CERTIFICATES: usize = 5;
/// `anyExtendedKeyUsage`, 2.5.29.37.0.
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 37, 0];

/// The TLS role for which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
}

impl Purpose {
    /// Returns the OID `id-kp-serverAuth` or `id-kp-clientAuth`, under 1.3.6.1.5.5.7.3.
    fn name(self) -> &'static [u8] {
        match self {
            Self::Server => &[0x2b, 6, 1, 5, 5, 7, 3, 1],
            Self::Client => &[0x2b, 6, 1, 5, 5, 7, 3, 2],
        }
    }

    fn netscape_bit(self) -> usize {
        match self {
            Self::Client => 0,
            Self::Server => 1,
        }
    }
}

/// A parsed X.509 certificate.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'a> {
    /// The complete encoding.
    pub(crate) whole: &'a [u8],
    /// The `TBSCertificate`, which the issuer signed.
    pub(crate) signed: &'a [u8],
    /// Encoded like the TLS library's `AlgorithmIdentifier`.
    pub(crate) signature_algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
    /// 1 to 3.
    pub(crate) version: u32,
    pub(crate) serial: &'a [u8],
    /// The issuer's name, without tag and length.
    pub issuer: &'a [u8],
    /// The subject's name, without tag and length.
    pub subject: &'a [u8],
    /// Seconds since 1970.
    pub not_before: i64,
    pub not_after: i64,
    pub(crate) key: PublicKey<'a>,
    /// Validated by `parse`.
    pub(crate) extensions: Reader<'a>,
}

/// A `SubjectPublicKeyInfo`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PublicKey<'a> {
    /// The complete encoding, including tag and length.
    pub(crate) whole: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) bits: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// Parses a DER-encoded certificate.
    ///
    /// # Errors
    ///
    /// [`Malformed`] if the bytes are not a valid certificate.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut all = Reader::new(bytes);
        let mut outer = all.enter(tag::SEQUENCE)?;
        let signed = outer.element()?;
        let signature_algorithm = outer.take(tag::SEQUENCE)?;
        let signature = outer.bit_string()?;
        // Reject trailing data, which the signature does not cover.
        if signed.tag != tag::SEQUENCE || !outer.is_empty() || !all.is_empty() {
            return Err(Malformed);
        }

        let mut fields = Reader::new(signed.value);
        let version = match fields.take_if(tag::context(0))? {
            Some(number) => Reader::new(number).number()?.saturating_add(1),
            None => 1,
        };
        let serial = fields.take(tag::INTEGER)?;
        // The outer algorithm is not signed, so it must match the inner one.
        if fields.take(tag::SEQUENCE)? != signature_algorithm {
            return Err(Malformed);
        }
        let issuer = fields.take(tag::SEQUENCE)?;
        let mut validity = fields.enter(tag::SEQUENCE)?;
        let not_before = seconds(validity.element()?)?;
        let not_after = seconds(validity.element()?)?;
        let subject = fields.take(tag::SEQUENCE)?;
        let key = PublicKey::parse(fields.element()?.whole)?;
        // Skip the obsolete issuer and subject unique identifiers.
        fields.take_if(tag::context_bytes(1))?;
        fields.take_if(tag::context_bytes(2))?;
        let extensions = match fields.take_if(tag::context(3))? {
            Some(extensions) => Reader::new(extensions).enter(tag::SEQUENCE)?,
            None => Reader::new(&[]),
        };
        if !fields.is_empty() || !(1..=3).contains(&version) {
            return Err(Malformed);
        }
        // Reject duplicate extensions, which other parsers could interpret differently.
        let mut seen = BTreeSet::new();
        for extension in extensions.each(Extension::read)? {
            if version < 3 || !seen.insert(extension.id) {
                return Err(Malformed);
            }
        }
        Ok(Self {
            whole: bytes,
            signed: signed.whole,
            signature_algorithm,
            signature,
            version,
            serial,
            issuer,
            subject,
            not_before,
            not_after,
            key,
            extensions,
        })
    }

    /// Returns true if the certificate may act as an intermediate CA. This requires version 3.
    pub(crate) fn may_sign(&self) -> Result<bool, Malformed> {
        Ok(self.authority()?.is_some() && self.key_usage(SIGN_CERTIFICATES)?)
    }

    /// Returns true if the certificate may act as a CA when it is in a trust store. As in Java,
    /// every certificate older than version 3 may.
    pub fn is_authority(&self) -> bool {
        self.version < 3 || self.authority().is_ok_and(|authority| authority.is_some())
    }

    /// Reads `basicConstraints`. Returns `None` for a non-CA certificate, and otherwise the
    /// optional path length limit.
    pub(crate) fn authority(&self) -> Result<Option<Option<u32>>, Malformed> {
        let mut constraints = self.sequence(extension::BASIC_CONSTRAINTS)?;
        let is_authority = constraints.take_if(tag::BOOLEAN)?;
        let length = match constraints.is_empty() {
            true => None,
            false => Some(constraints.number()?),
        };
        Ok(is_authority
            .is_some_and(|answer| answer != [0])
            .then_some(length))
    }

    /// Returns true if `keyUsage` is absent or permits `digitalSignature`, which a handshake uses.
    ///
    /// Old certificates lack that bit. This crate accepts them, as other libraries do; Java rejects
    /// them.
    pub(crate) fn may_prove(&self) -> Result<bool, Malformed> {
        self.key_usage(DIGITAL_SIGNATURE)
    }

    /// Returns true if the certificate is valid for `purpose`. The older Netscape certificate type
    /// is enforced only if it is critical.
    ///
    /// # Errors
    ///
    /// [`Malformed`] if one of the relevant extensions is corrupt.
    pub fn is_for(&self, purpose: Purpose) -> Result<bool, Malformed> {
        let is_of_kind = match self.critical(extension::NETSCAPE_TYPE) {
            Some(kinds) => bit(kinds, purpose.netscape_bit())?,
            None => true,
        };
        Ok(is_of_kind && self.has_purpose(purpose)?)
    }

    /// Returns true if `extendedKeyUsage` is absent or permits `purpose`.
    pub(crate) fn has_purpose(&self, purpose: Purpose) -> Result<bool, Malformed> {
        let Some(purposes) = self.extension(extension::PURPOSES) else {
            return Ok(true);
        };
        let mut purposes = Reader::new(purposes).enter(tag::SEQUENCE)?;
        while !purposes.is_empty() {
            let it = purposes.take(tag::OID)?;
            if it == purpose.name() || it == ANY_PURPOSE {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn key_usage(&self, number: usize) -> Result<bool, Malformed> {
        match self.extension(extension::KEY_USAGE) {
            Some(usage) => bit(usage, number),
            None => Ok(true),
        }
    }

    /// Returns the OID of the first unsupported critical extension.
    pub(crate) fn not_understood(&self) -> Option<&'a [u8]> {
        let mut critical = self
            .extensions()
            .filter(|it| it.is_critical)
            .map(|it| it.id);
        critical.find(|id| !extension::UNDERSTOOD.contains(id))
    }

    pub(crate) fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        Some(self.extensions().find(|it| it.id == id)?.value)
    }

    /// Returns the value of an extension if it is marked critical.
    pub(crate) fn critical(&self, id: &[u8]) -> Option<&'a [u8]> {
        Some(
            self.extensions()
                .find(|it| it.id == id && it.is_critical)?
                .value,
        )
    }

    /// Returns the elements of an extension whose value is a sequence. An absent extension has
    /// none.
    pub(crate) fn sequence(&self, id: &[u8]) -> Result<Reader<'a>, Malformed> {
        match self.extension(id) {
            Some(value) => Reader::new(value).enter(tag::SEQUENCE),
            None => Ok(Reader::new(&[])),
        }
    }

    fn extensions(&self) -> impl Iterator<Item = Extension<'a>> + use<'a> {
        let mut rest = self.extensions;
        std::iter::from_fn(move || Extension::read(&mut rest).ok())
    }
}

pub(crate) struct Extension<'a> {
    pub(crate) id: &'a [u8],
    is_critical: bool,
    pub(crate) value: &'a [u8],
}

impl<'a> Extension<'a> {
    pub(crate) fn read(all: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut fields = all.enter(tag::SEQUENCE)?;
        Ok(Self {
            id: fields.take(tag::OID)?,
            is_critical: fields.take_if(tag::BOOLEAN)?.is_some_and(|it| it != [0]),
            value: fields.take(tag::OCTET_STRING)?,
        })
    }
}

/// Tests a bit of a `BIT STRING`, whose first content byte is the number of unused trailing bits.
fn bit(string: &[u8], number: usize) -> Result<bool, Malformed> {
    let bits = Reader::new(string).take(tag::BIT_STRING)?;
    let bits = bits.get(1..).ok_or(Malformed)?;
    let byte = bits.get(number / 8).copied().unwrap_or(0);
    Ok(byte & (0x80 >> (number % 8)) != 0)
}

impl<'a> PublicKey<'a> {
    fn parse(whole: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::new(whole).enter(tag::SEQUENCE)?;
        Ok(Self {
            whole,
            algorithm: fields.take(tag::SEQUENCE)?,
            bits: fields.bit_string()?,
        })
    }
}
