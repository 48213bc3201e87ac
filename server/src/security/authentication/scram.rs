//! The server's side of SASL SCRAM-SHA-256 (RFC 5802, RFC 7677).
//!
//! Unlike with DIGEST-MD5, a captured exchange does not allow a dictionary attack at the speed of a plain hash. Channel
//! binding is not offered.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_protocol::sasl::scram::{self, HASH_BYTES, hmac_sha256, sha256, unescaped, xor};
use subtle::ConstantTimeEq as _;

use super::sasl::SaslError;

/// The minimum that RFC 7677 allows. More would gain nothing, because the passwords are stored in clear text.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");

/// The server's keys for a user, from which the password cannot be recovered.
#[derive(Clone)]
pub(super) struct Keys {
    stored: [u8; HASH_BYTES],
    server: [u8; HASH_BYTES],
}

impl Keys {
    pub(super) fn derive(password: &str, salt: &[u8]) -> Self {
        let keys = scram::Keys::derive(password, salt, ITERATIONS);
        Self {
            stored: sha256(&keys.client),
            server: keys.server,
        }
    }
}

/// A client's first message.
#[derive(Debug)]
pub(super) struct ClientFirst {
    /// The GS2 header, which the client must repeat in its final message.
    header: String,
    bare: String,
    nonce: String,
    pub(super) user: String,
}

impl ClientFirst {
    /// Returns `None` if the token is for another mechanism or requests an unsupported feature.
    pub(super) fn parse(token: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(token).ok()?;
        let (binding, rest) = text.split_once(',')?;
        let (_, bare) = rest.split_once(',')?;
        if !matches!(binding, "n" | "y") {
            return None;
        }
        let mut parts = bare.split(',');
        let name = parts.next()?.strip_prefix("n=")?;
        let nonce = parts.next()?.strip_prefix("r=")?;
        Some(Self {
            header: text[..text.len() - bare.len()].to_owned(),
            bare: bare.to_owned(),
            nonce: nonce.to_owned(),
            user: unescaped(name)?,
        })
    }
}

/// An exchange that waits for the client's proof.
pub(crate) struct Scram {
    first: ClientFirst,
    challenge: String,
    nonce: String,
}

impl Scram {
    /// `nonce` must be unpredictable, and without commas.
    pub(super) fn new(first: ClientFirst, nonce: &str, salt: &[u8]) -> Self {
        let nonce = format!("{}{nonce}", first.nonce);
        Self {
            challenge: format!("r={nonce},s={},i={ITERATIONS}", STANDARD.encode(salt)),
            nonce,
            first,
        }
    }

    pub(super) fn challenge(&self) -> &str {
        &self.challenge
    }

    pub(super) fn user(&self) -> &str {
        &self.first.user
    }

    /// Verifies the client's proof. `keys` is `None` for an unknown user. Returns the user and the server's proof that
    /// it has the keys.
    pub(super) fn verify(
        self,
        last: &[u8],
        keys: Option<&Keys>,
    ) -> Result<(String, String), SaslError> {
        let last = std::str::from_utf8(last).map_err(|_| SaslError::Malformed)?;
        let (unproved, proof) = last.rsplit_once(",p=").ok_or(SaslError::Malformed)?;
        let expected = format!("c={},r={}", STANDARD.encode(&self.first.header), self.nonce);
        let proof = STANDARD.decode(proof).ok();
        let proof = proof.and_then(|proof| <[u8; HASH_BYTES]>::try_from(proof).ok());
        let (true, Some(proof)) = (unproved == expected, proof) else {
            return Err(SaslError::Malformed);
        };
        let user = self.first.user;
        let Some(keys) = keys else {
            return Err(SaslError::WrongPassword { user });
        };
        let message = format!("{},{},{unproved}", self.first.bare, self.challenge);
        let signature = hmac_sha256(&keys.stored, message.as_bytes());
        if !bool::from(sha256(&xor(&signature, &proof)).ct_eq(&keys.stored)) {
            return Err(SaslError::WrongPassword { user });
        }
        let proof = hmac_sha256(&keys.server, message.as_bytes());
        Ok((user, format!("v={}", STANDARD.encode(proof))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7677, section 3.
    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";
    const CHALLENGE: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const LAST: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    const PROOF: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn begin() -> Scram {
        let first = ClientFirst::parse(FIRST.as_bytes()).unwrap();
        Scram::new(first, SERVER_NONCE, &STANDARD.decode(SALT).unwrap())
    }

    fn keys(password: &str) -> Keys {
        Keys::derive(password, &STANDARD.decode(SALT).unwrap())
    }

    #[test]
    fn exchange_matches_the_rfc_7677_example() {
        let exchange = begin();
        assert_eq!(exchange.challenge(), CHALLENGE);
        let proved = exchange.verify(LAST.as_bytes(), Some(&keys("pencil")));
        assert_eq!(proved, Ok(("user".to_owned(), PROOF.to_owned())));
    }

    #[test]
    fn a_wrong_password_an_unknown_user_and_another_exchange_are_refused() {
        let wrong = SaslError::WrongPassword {
            user: "user".to_owned(),
        };
        let keys = keys("pen");
        assert_eq!(
            begin().verify(LAST.as_bytes(), Some(&keys)),
            Err(wrong.clone())
        );
        assert_eq!(begin().verify(LAST.as_bytes(), None), Err(wrong));
        for (what, with) in [
            ("biws", "eSws"),
            ("r=rOpr", "r=sOpr"),
            ("p=dHzb", "p="),
            (",p=", ",q="),
        ] {
            let last = LAST.replace(what, with);
            let refused = begin().verify(last.as_bytes(), Some(&keys));
            assert_eq!(refused, Err(SaslError::Malformed), "{last}");
        }
    }

    #[test]
    fn parse_rejects_malformed_and_unsupported_first_messages() {
        let user = |text: &str| ClientFirst::parse(text.as_bytes()).map(|first| first.user);
        assert_eq!(user("y,a=me,n=a=2Cb=3Dc,r=x"), Some("a,b=c".to_owned()));
        for other in [
            "",
            "n",
            "n,,",
            "p=tls-unique,,n=a,r=x",
            "n,,m=x,n=a,r=x",
            "n,,n=a=b,r=x",
            "n,,n=a",
        ] {
            assert_eq!(user(other), None, "{other}");
        }
    }
}
