//! Keys on the curve P-521, which ring does not have.

use std::fmt;
use std::sync::Arc;

use ::p521::ecdsa::signature::Signer as _;
use ::p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use tokio_rustls::rustls::sign::{self, Signer};
use tokio_rustls::rustls::{Error, SignatureAlgorithm, SignatureScheme};

use crate::der::{Malformed, Reader, element, tag};
use crate::identity::of_length;

const NUMBER_BYTES: usize = 66;

#[derive(Clone)]
pub(crate) struct Key(Arc<SigningKey>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl Key {
    /// `None` if it is another kind of key.
    pub(crate) fn read(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let number = match key {
            PrivateKeyDer::Pkcs8(key) => in_pkcs8(key.secret_pkcs8_der()),
            PrivateKeyDer::Sec1(key) => in_sec1(key.secret_sec1_der()),
            _ => Err(Malformed),
        };
        let key = SigningKey::from_slice(&number.ok()?).ok()?;
        Some(Self(Arc::new(key)))
    }
}

/// RFC 5958.
fn in_pkcs8(key: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut fields = Reader::new(key).enter(tag::SEQUENCE)?;
    fields.take(tag::INTEGER)?;
    if fields.take(tag::SEQUENCE)? != alg_id::ECDSA_P521.as_ref() {
        return Err(Malformed);
    }
    number(fields.enter(tag::OCTET_STRING)?.enter(tag::SEQUENCE)?)
}

/// RFC 5915. The curve stands behind the number.
fn in_sec1(key: &[u8]) -> Result<Vec<u8>, Malformed> {
    let fields = Reader::new(key).enter(tag::SEQUENCE)?;
    let mut parameters = fields;
    parameters.take(tag::INTEGER)?;
    parameters.take(tag::OCTET_STRING)?;
    let curve = parameters.take(tag::context(0))?;
    match alg_id::ECDSA_P521.as_ref().ends_with(curve) {
        true => number(fields),
        false => Err(Malformed),
    }
}

fn number(mut fields: Reader<'_>) -> Result<Vec<u8>, Malformed> {
    fields.take(tag::INTEGER)?;
    of_length(fields.take(tag::OCTET_STRING)?, NUMBER_BYTES)
}

impl sign::SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered
            .contains(&SignatureScheme::ECDSA_NISTP521_SHA512)
            .then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = VerifyingKey::from(&*self.0).to_sec1_point(false);
        let bits = element(tag::BIT_STRING, &[&[0], point.as_bytes()].concat());
        let algorithm = element(tag::SEQUENCE, alg_id::ECDSA_P521.as_ref());
        let whole = element(tag::SEQUENCE, &[algorithm, bits].concat());
        Some(SubjectPublicKeyInfoDer::from(whole))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature = self
            .0
            .try_sign(message)
            .map_err(|_| Error::General("P-521 signing failed".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
