//! The fields of an X.509 certificate (RFC 5280, section 4.1).
//!
//! Certificates of version 1 have no extensions: neither names beside the subject's nor constraints. Java takes
//! them, and so do the rules here.

use std::collections::BTreeSet;

use crate::der::{Malformed, Reader, seconds, tag};

/// Extensions, by the last number of their names: 2.5.29.N.
pub(crate) mod extension {
    pub(crate) const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
    pub(crate) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
    pub(crate) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
    pub(crate) const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
    /// Where an authority lists what it has revoked. Nobody asks there.
    const REVOCATIONS: &[u8] = &[0x55, 0x1d, 31];
    pub(crate) const POLICIES: &[u8] = &[0x55, 0x1d, 32];
    pub(crate) const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
    pub(crate) const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
    pub(crate) const PURPOSES: &[u8] = &[0x55, 0x1d, 37];
    pub(crate) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
    /// `netscape-cert-type`, 2.16.840.1.113730.1.1, from before there were purposes.
    pub(crate) const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];

    /// Those whose meaning is seen to, so that they may be critical.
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

/// What a certificate is shown for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
}

impl Purpose {
    /// `id-kp-serverAuth` and `id-kp-clientAuth`, 1.3.6.1.5.5.7.3.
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

/// One certificate, as it was read.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'a> {
    /// The complete encoding.
    pub(crate) whole: &'a [u8],
    /// What the issuer has signed.
    pub(crate) signed: &'a [u8],
    /// With which algorithm, as in the TLS library's `AlgorithmIdentifier`.
    pub(crate) signature_algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
    /// 1 to 3.
    pub(crate) version: u32,
    pub(crate) serial: &'a [u8],
    /// The issuer's name, without tag and length.
    pub issuer: &'a [u8],
    /// The subject's name, likewise.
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
    /// All of it, with tag and length.
    pub(crate) whole: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) bits: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// # Errors
    ///
    /// [`Malformed`]: these bytes are no certificate.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut all = Reader::new(bytes);
        let mut outer = all.enter(tag::SEQUENCE)?;
        let signed = outer.element()?;
        let signature_algorithm = outer.take(tag::SEQUENCE)?;
        let signature = outer.bit_string()?;
        // Nobody has signed what comes behind.
        if signed.tag != tag::SEQUENCE || !outer.is_empty() || !all.is_empty() {
            return Err(Malformed);
        }

        let mut fields = Reader::new(signed.value);
        let version = match fields.take_if(tag::context(0))? {
            Some(number) => Reader::new(number).number()?.saturating_add(1),
            None => 1,
        };
        let serial = fields.take(tag::INTEGER)?;
        // Nobody has signed the algorithm outside.
        if fields.take(tag::SEQUENCE)? != signature_algorithm {
            return Err(Malformed);
        }
        let issuer = fields.take(tag::SEQUENCE)?;
        let mut validity = fields.enter(tag::SEQUENCE)?;
        let not_before = seconds(validity.element()?)?;
        let not_after = seconds(validity.element()?)?;
        let subject = fields.take(tag::SEQUENCE)?;
        let key = PublicKey::parse(fields.element()?.whole)?;
        // Unique identifiers, which nobody has used for long.
        fields.take_if(tag::context_bytes(1))?;
        fields.take_if(tag::context_bytes(2))?;
        let extensions = match fields.take_if(tag::context(3))? {
            Some(extensions) => Reader::new(extensions).enter(tag::SEQUENCE)?,
            None => Reader::new(&[]),
        };
        if !fields.is_empty() || !(1..=3).contains(&version) {
            return Err(Malformed);
        }
        // One that is there twice could mean one thing here and another elsewhere.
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

    /// Whether it may sign others as one that somebody shows. Before version 3 no certificate says so.
    pub(crate) fn may_sign(&self) -> Result<bool, Malformed> {
        Ok(self.authority()?.is_some() && self.key_usage(SIGN_CERTIFICATES)?)
    }

    /// Whether it may sign others as one of a trust store: there, Java takes any of version 1 for an authority's.
    pub fn is_authority(&self) -> bool {
        self.version < 3 || self.authority().is_ok_and(|authority| authority.is_some())
    }

    /// `None`: it is no authority's. Otherwise how many more may follow it, if it says so.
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

    /// Whether its key may prove whose connection it is. Old certificates do not say so and are believed here, as they
    /// are by other libraries; Java refuses them.
    pub(crate) fn may_prove(&self) -> Result<bool, Malformed> {
        self.key_usage(DIGITAL_SIGNATURE)
    }

    /// Whether it may be shown for this. The Netscape type, which is older than the purposes, counts only if it is critical.
    ///
    /// # Errors
    ///
    /// [`Malformed`]: what it says of that is damaged.
    pub fn is_for(&self, purpose: Purpose) -> Result<bool, Malformed> {
        let is_of_kind = match self.critical(extension::NETSCAPE_TYPE) {
            Some(kinds) => bit(kinds, purpose.netscape_bit())?,
            None => true,
        };
        Ok(is_of_kind && self.has_purpose(purpose)?)
    }

    /// One that names no purpose is for all.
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

    /// The name of an extension that has to be understood, and is not.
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

    /// An extension that nobody may pass over.
    pub(crate) fn critical(&self, id: &[u8]) -> Option<&'a [u8]> {
        Some(
            self.extensions()
                .find(|it| it.id == id && it.is_critical)?
                .value,
        )
    }

    /// The elements of an extension whose value is a sequence. An absent extension has none.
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

/// Whether a bit is set of a `BIT STRING`, whose first byte says how many of the last ones do not count.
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
