//! One connection's SASL exchange, which consumes client tokens and produces challenges and finally a user.
//!
//! ZooKeeper clients do not name their mechanism, so it is inferred from the first token.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use quorate_protocol::sasl::TOKEN_BYTES_MAX;
use quorate_protocol::sasl::scram::hmac_sha256;

use super::digest_md5::DigestMd5;
use super::kerberos::{Kerberos, Pending, Rejection};
use super::scram::{ClientFirst, Keys, Scram};
use crate::config::Secret;

/// Why an exchange failed. The reason is not disclosed to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SaslError {
    #[error("the user {user:?} is unknown, or the password is wrong")]
    WrongPassword { user: String },
    #[error("the client's message is not valid DIGEST-MD5 or SCRAM-SHA-256")]
    Malformed,
    #[error(
        "the client requested Kerberos, but this server has no keytab: add a Krb5LoginModule to its JAAS file"
    )]
    NoKeytab,
    #[error(transparent)]
    Kerberos(Box<Rejection>),
    #[error(
        "no SASL users are defined: set java.security.auth.login.config to a JAAS file that defines them"
    )]
    NoUsers,
    #[error("authentication has already failed on this connection")]
    Again,
}

impl SaslError {
    /// The user or principal that the client has named, for the audit log.
    pub(crate) fn user(&self) -> Option<String> {
        match self {
            Self::WrongPassword { user } => Some(user.clone()),
            Self::Kerberos(rejection) => rejection.principal(),
            _ => None,
        }
    }
}

/// The users who may log in, and their passwords.
pub(crate) struct Users {
    users: BTreeMap<String, User>,
    /// The key for deriving unpredictable salts, including those of users that do not exist.
    salt_key: [u8; 32],
}

struct User {
    password: Secret,
    /// Derived on first use, because derivation takes a millisecond.
    scram: OnceLock<Keys>,
}

/// Shows only the user names.
impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.users.keys()).finish()
    }
}

impl Users {
    pub(crate) fn new(users: impl IntoIterator<Item = (String, Secret)>, seed: &[u8; 32]) -> Self {
        let user = |(name, password)| {
            let scram = OnceLock::new();
            (name, User { password, scram })
        };
        Self {
            users: users.into_iter().map(user).collect(),
            salt_key: *seed,
        }
    }

    pub(super) fn password_of(&self, user: &str) -> Option<&str> {
        self.users.get(user).map(|user| user.password.expose())
    }

    fn salt_of(&self, user: &str) -> [u8; 32] {
        hmac_sha256(&self.salt_key, user.as_bytes())
    }

    fn keys_of(&self, name: &str) -> Option<&Keys> {
        let user = self.users.get(name)?;
        let derive = || Keys::derive(user.password.expose(), &self.salt_of(name));
        Some(user.scram.get_or_init(derive))
    }
}

/// The token to send to the client, and the user once authentication has succeeded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    /// `None` is the null token that ends a Kerberos login. Java's client waits for it.
    pub(crate) token: Option<Vec<u8>>,
    pub(crate) user: Option<String>,
}

/// The state of one connection's exchange.
#[derive(Default)]
pub(crate) enum Exchange {
    /// No exchange is in progress. A new one may start after a successful one.
    #[default]
    Idle,
    DigestMd5(DigestMd5),
    Scram(Box<Scram>),
    Kerberos(Pending),
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Idle => "Idle",
            Self::DigestMd5(_) => "DigestMd5",
            Self::Scram(_) => "Scram",
            Self::Kerberos(_) => "Kerberos",
        })
    }
}

impl Exchange {
    /// Returns true if `token` is the first one of a Kerberos login.
    pub(crate) fn starts_kerberos(&self, token: &[u8]) -> bool {
        /// The tag of the initial GSSAPI token.
        const TAG: u8 = 0x60;
        matches!(self, Self::Idle) && token.first() == Some(&TAG)
    }

    /// Returns true if `token` is for [`Exchange::evaluate_kerberos`].
    pub(crate) fn is_kerberos(&self, token: &[u8]) -> bool {
        matches!(self, Self::Kerberos(_)) || self.starts_kerberos(token)
    }

    /// Processes the client's next token of a Kerberos login.
    pub(crate) fn evaluate_kerberos(
        &mut self,
        kerberos: &Kerberos,
        token: &[u8],
        wall_ms: i64,
    ) -> Result<Answer, SaslError> {
        let pending = match std::mem::take(self) {
            Self::Kerberos(pending) => Some(pending),
            _ => None,
        };
        let (token, user) = match kerberos.step(pending, token, wall_ms) {
            Ok(ControlFlow::Continue((challenge, pending))) => {
                *self = Self::Kerberos(pending);
                (Some(challenge), None)
            }
            Ok(ControlFlow::Break(user)) => (None, Some(user)),
            Err(rejection) => return Err(SaslError::Kerberos(Box::new(rejection))),
        };
        Ok(Answer { token, user })
    }

    /// Processes the client's next token of a password login. `random` must be unpredictable and never reused.
    pub(crate) fn evaluate(
        &mut self,
        users: &Users,
        token: &[u8],
        random: &[u8; 24],
    ) -> Result<Answer, SaslError> {
        if self.starts_kerberos(token) {
            return Err(SaslError::NoKeytab);
        }
        if token.len() > TOKEN_BYTES_MAX {
            return Err(SaslError::Malformed);
        }
        let (token, user) = match std::mem::take(self) {
            Self::Idle => {
                let challenge = self.begin(users, token, &STANDARD_NO_PAD.encode(random))?;
                (challenge, None)
            }
            Self::DigestMd5(exchange) => {
                let (user, proof) = exchange.verify(token, users)?;
                (proof, Some(user))
            }
            Self::Scram(exchange) => {
                let keys = users.keys_of(exchange.user());
                let (user, proof) = exchange.verify(token, keys)?;
                (proof, Some(user))
            }
            Self::Kerberos(_) => return Err(SaslError::NoKeytab),
        };
        let token = Some(token.into_bytes());
        Ok(Answer { token, user })
    }

    /// Detects the mechanism from the first token, and returns the challenge.
    fn begin(&mut self, users: &Users, token: &[u8], nonce: &str) -> Result<String, SaslError> {
        if DigestMd5::is_meant(token) {
            let exchange = DigestMd5::new(nonce.to_owned());
            let challenge = exchange.challenge();
            *self = Self::DigestMd5(exchange);
            return Ok(challenge);
        }
        let first = ClientFirst::parse(token).ok_or(SaslError::Malformed)?;
        let salt = users.salt_of(&first.user);
        let exchange = Scram::new(first, nonce, salt.as_ref());
        let challenge = exchange.challenge().to_owned();
        *self = Self::Scram(Box::new(exchange));
        Ok(challenge)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users() -> Users {
        let user = ("bob".to_owned(), Secret::new("secret".to_owned()));
        Users::new([user], &[7; 32])
    }

    #[test]
    fn the_first_token_decides_on_the_mechanism() {
        for (token, answer) in [
            ("", Ok("realm=\"zk-sasl-md5\",nonce=\"")),
            (
                "username=\"bob\",nonce=\"old\",nc=00000002",
                Ok("realm=\"zk-sasl-md5\",nonce=\""),
            ),
            ("n,,n=bob,r=abc", Ok("r=abc")),
            ("\x60\x28", Err(SaslError::NoKeytab)),
            ("\0bob\0secret", Err(SaslError::Malformed)),
            ("p=tls-exporter,,n=bob,r=abc", Err(SaslError::Malformed)),
        ] {
            let answered = Exchange::default().evaluate(&users(), token.as_bytes(), &[1; 24]);
            match (answered, answer) {
                (Ok(answered), Ok(begin)) => {
                    let challenge = answered.token.unwrap();
                    assert!(challenge.starts_with(begin.as_bytes()), "{token}");
                    assert_eq!(answered.user, None);
                }
                (answered, answer) => assert_eq!(answered.err(), answer.err(), "{token}"),
            }
        }
        let long = "n".repeat(TOKEN_BYTES_MAX + 1);
        let refused = Exchange::default().evaluate(&users(), long.as_bytes(), &[1; 24]);
        assert_eq!(refused, Err(SaslError::Malformed));
    }

    #[test]
    fn unknown_user_gets_a_stable_salt() {
        let challenge = |user: &str| {
            let first = format!("n,,n={user},r=abc");
            let answer = Exchange::default().evaluate(&users(), first.as_bytes(), &[1; 24]);
            answer.unwrap().token
        };
        assert_eq!(challenge("eve"), challenge("eve"));
        assert_ne!(challenge("eve"), challenge("bob"));
    }

    #[test]
    fn failed_exchange_cannot_be_continued() {
        let mut exchange = Exchange::default();
        exchange
            .evaluate(&users(), b"n,,n=bob,r=abc", &[1; 24])
            .unwrap();
        assert!(
            exchange
                .evaluate(&users(), b"c=biws,r=abc,p=AAAA", &[2; 24])
                .is_err()
        );
        assert!(matches!(exchange, Exchange::Idle));
    }

    #[test]
    fn no_password_is_in_debug_output() {
        assert_eq!(format!("{:?}", users()), "{\"bob\"}");
    }
}
