//! Selects the private key and certificate chain that a TLS endpoint presents.
//!
//! A file may hold several identities, because a renewed certificate is often stored under a new
//! alias beside the old one. Among the valid certificates, the one that expires last is presented.
//! Java presents an arbitrary valid one.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, alg_id,
};
use tokio_rustls::rustls::sign::{CertifiedKey, SigningKey};

use crate::algorithms::{Signature, signature};
use crate::certificate::{Certificate, PublicKey, Purpose};
use crate::der::{Malformed, Reader, element, tag};
use crate::names::are_same;
use crate::p521;

/// The selected key and certificate chain.
#[derive(Debug)]
pub struct Identity {
    pub shown: CertifiedKey,
    /// The number of candidate certificates.
    pub choices: usize,
    /// When a better candidate becomes valid, in seconds since 1970.
    pub better_from: Option<i64>,
}

/// Why no identity could be selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unusable {
    BadCertificate,
    UnsupportedKey,
    /// No certificate matches any of the keys.
    KeyMismatch,
}

impl Identity {
    /// Matches certificates to keys, in any order, and selects the best pair. `now` is in seconds
    /// since 1970.
    ///
    /// # Errors
    ///
    /// [`Unusable`] if a certificate is malformed or no key is usable. In the latter case, the
    /// error describes the first key.
    pub fn choose(
        keys: &[PrivateKeyDer<'static>],
        certificates: &[CertificateDer<'static>],
        purpose: Purpose,
        now: i64,
    ) -> Result<Self, Unusable> {
        let parse = |certificate| Certificate::parse(certificate);
        let parsed: Vec<Certificate<'_>> = certificates
            .iter()
            .map(|certificate| parse(certificate))
            .collect::<Result<_, Malformed>>()
            .map_err(|_| Unusable::BadCertificate)?;
        let mut pairs = Vec::new();
        let mut fault = None;
        for key in keys {
            match owned(key, &parsed) {
                Ok((key, own)) => pairs.extend(own.into_iter().map(|at| (at, Arc::clone(&key)))),
                Err(unusable) => fault = fault.or(Some(unusable)),
            }
        }
        let is_valid = |it: &Certificate<'_>| it.not_before <= now && now <= it.not_after;
        let fits =
            |it: &Certificate<'_>| it.is_for(purpose) == Ok(true) && it.may_prove() == Ok(true);
        let worth = |at: usize| {
            let it = &parsed[at];
            (is_valid(it), fits(it), it.not_after)
        };
        let best = pairs.iter().max_by_key(|(at, _)| worth(*at));
        let (own, key) = best.ok_or(fault.unwrap_or(Unusable::KeyMismatch))?;
        let later = pairs.iter().map(|(at, _)| &parsed[*at]).filter(|it| {
            it.not_before > now
                && (!is_valid(&parsed[*own]) || it.not_after > parsed[*own].not_after)
        });
        let better_from = later.map(|it| it.not_before).min();
        let chain = chain(*own, &parsed);
        let chain = chain.into_iter().map(|at| certificates[at].clone());
        Ok(Self {
            shown: CertifiedKey::new(chain.collect(), Arc::clone(key)),
            choices: pairs.len(),
            better_from,
        })
    }
}

/// Returns the signing key and the indices of its certificates, such as an old and a renewed one.
fn owned(
    key: &PrivateKeyDer<'static>,
    certificates: &[Certificate<'_>],
) -> Result<(Arc<dyn SigningKey>, Vec<usize>), Unusable> {
    let key = signing_key(key, certificates)?;
    let public = key.public_key().ok_or(Unusable::UnsupportedKey)?;
    let is_own = |at: &usize| certificates[*at].key.whole == public.as_ref();
    let own: Vec<usize> = (0..certificates.len()).filter(is_own).collect();
    match own.is_empty() {
        true => Err(Unusable::KeyMismatch),
        false => Ok((key, own)),
    }
}

/// Returns the indices of the chain from `own` to the last available issuer. Checks signatures,
/// because several issuers may have the same name.
fn chain(own: usize, certificates: &[Certificate<'_>]) -> Vec<usize> {
    let mut chain = vec![own];
    let mut last = own;
    let issuer = |chain: &[usize], last: usize| {
        let last = &certificates[last];
        let mut others = (0..certificates.len()).filter(|at| !chain.contains(at));
        others.find(|at| {
            let issuer = &certificates[*at];
            are_same(issuer.subject, last.issuer)
                && signature(&issuer.key, last) != Signature::Wrong
        })
    };
    while let Some(next) = issuer(&chain, last) {
        chain.push(next);
        last = next;
    }
    chain
}

fn signing_key(
    key: &PrivateKeyDer<'static>,
    certificates: &[Certificate<'_>],
) -> Result<Arc<dyn SigningKey>, Unusable> {
    if let Ok(key) = any_supported_type(key) {
        return Ok(key);
    }
    if let Some(key) = p521::Key::read(key) {
        return Ok(Arc::new(key));
    }
    let PrivateKeyDer::Pkcs8(key) = key else {
        return Err(Unusable::UnsupportedKey);
    };
    // Java omits the public key from EC private keys, but the TLS library requires it.
    let candidates = certificates.iter().filter(|it| is_elliptic(&it.key));
    let mut error = Unusable::UnsupportedKey;
    for certificate in candidates {
        let Ok(Some(whole)) = with_public_half(key.secret_pkcs8_der(), &certificate.key) else {
            continue;
        };
        match any_supported_type(&PrivatePkcs8KeyDer::from(whole).into()) {
            Ok(key) => return Ok(key),
            Err(_) => error = Unusable::KeyMismatch,
        }
    }
    Err(error)
}

fn is_elliptic(key: &PublicKey<'_>) -> bool {
    let curves: [AlgorithmIdentifier; 2] = [alg_id::ECDSA_P256, alg_id::ECDSA_P384];
    curves.iter().any(|curve| curve.as_ref() == key.algorithm)
}

/// Adds the public key to a PKCS #8 (RFC 5958) EC private key (RFC 5915). Returns `None` if the two
/// keys use different curves.
fn with_public_half(key: &[u8], public: &PublicKey<'_>) -> Result<Option<Vec<u8>>, Malformed> {
    let mut fields = Reader::new(key).enter(tag::SEQUENCE)?;
    let version = fields.element()?;
    let algorithm = fields.element()?;
    if algorithm.value != public.algorithm {
        return Ok(None);
    }
    let mut private = fields.enter(tag::OCTET_STRING)?.enter(tag::SEQUENCE)?;
    let private_version = private.element()?;
    // A point is a format byte followed by two coordinates of this length.
    let length = public.bits.len().saturating_sub(1) / 2;
    let number = of_length(private.take(tag::OCTET_STRING)?, length)?;

    let bits = element(tag::BIT_STRING, &[&[0], public.bits].concat());
    let private = [
        private_version.whole,
        &element(tag::OCTET_STRING, &number),
        &element(tag::context(1), &bits),
    ]
    .concat();
    let private = element(tag::OCTET_STRING, &element(tag::SEQUENCE, &private));
    let whole = [version.whole, algorithm.whole, &private].concat();
    Ok(Some(element(tag::SEQUENCE, &whole)))
}

/// Normalizes a private scalar to `length` bytes. Java has written scalars without their leading
/// zeros, or with an extra one.
pub(crate) fn of_length(number: &[u8], length: usize) -> Result<Vec<u8>, Malformed> {
    let number = &number[number.iter().take_while(|digit| **digit == 0).count()..];
    let zeros = length.checked_sub(number.len()).ok_or(Malformed)?;
    Ok([&vec![0; zeros], number].concat())
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd,
    };

    use super::*;

    /// The start of the years 2030 and 2600.
    const NOW: i64 = 1_893_456_000;
    const LATER: i64 = 19_880_899_200;

    fn years(from: i32, to: i32) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(to, 1, 1);
        params
    }

    fn private(key: &KeyPair) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(key.serialize_der()).into()
    }

    #[test]
    fn a_future_certificate_is_selected_once_it_is_valid() {
        let key = KeyPair::generate().unwrap();
        let both = [years(2500, 4000), years(2000, 3000)];
        let both = both.map(|it| it.self_signed(&key).unwrap().der().clone());
        let choose = |now| Identity::choose(&[private(&key)], &both, Purpose::Server, now).unwrap();
        let now = choose(NOW);
        assert_eq!(now.shown.cert[0], both[1]);
        let from = now.better_from.expect("there is a better one");
        assert!(NOW < from && from < LATER);
        let later = choose(LATER);
        assert_eq!((&later.shown.cert[0], later.better_from), (&both[0], None));
    }

    #[test]
    fn chain_uses_the_signing_ca_when_two_cas_share_a_name() {
        let mut params = years(2000, 4000);
        params.distinguished_name.push(DnType::CommonName, "ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let keys = [(); 2].map(|()| KeyPair::generate().unwrap());
        let [old, new] = keys
            .each_ref()
            .map(|key| params.self_signed(key).unwrap().der().clone());
        let issuer = Issuer::new(params, &keys[1]);
        let key = KeyPair::generate().unwrap();
        let own = years(2000, 4000)
            .signed_by(&key, &issuer)
            .unwrap()
            .der()
            .clone();
        let all = [old, own.clone(), new.clone()];
        let identity = Identity::choose(&[private(&key)], &all, Purpose::Server, NOW).unwrap();
        assert_eq!(identity.shown.cert, [own, new]);
    }
}
