//! SASL login: the credentials, and the responses to a server's challenges.
//!
//! [`Conversation`] consumes and produces tokens; `dial/login.rs` does the I/O. Passwords never appear in debug output,
//! errors or logs.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
#[cfg(feature = "kerberos")]
use quorate_kerberos::KerberosLogin;
use quorate_protocol::sasl::SERVICE;
use quorate_protocol::sasl::digest_md5::{self, Directives, Exchange, Side, hashed_form, quoted};
use quorate_protocol::sasl::scram::{self, HASH_BYTES, Keys, escaped, hmac_sha256, xor};

/// The header of SCRAM's first message: no channel binding and no authorization identity.
const SCRAM_HEADER: &str = "n,,";
/// The highest SCRAM iteration count accepted, which takes on the order of ten milliseconds. Without a limit, a server
/// could make the client compute for hours.
const ITERATIONS_MAX: u32 = 100_000;

/// The credentials for [`ClientBuilder::sasl`](crate::ClientBuilder::sasl). `Debug` does not show the password.
#[derive(Clone, PartialEq, Eq)]
pub struct SaslLogin {
    pub(crate) method: Method,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Method {
    Password(Password),
    #[cfg(feature = "kerberos")]
    Kerberos(KerberosLogin),
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Password {
    mechanism: Mechanism,
    user: String,
    password: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mechanism {
    DigestMd5,
    ScramSha256,
}

impl SaslLogin {
    /// Creates a DIGEST-MD5 login, which both Apache ZooKeeper and Quorate support.
    ///
    /// An eavesdropper can run an offline dictionary attack on the exchange, so use TLS or a strong
    /// random password.
    pub fn digest_md5(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::with_password(Mechanism::DigestMd5, user.into(), password.into())
    }

    /// Creates a SCRAM-SHA-256 login, which is stronger than DIGEST-MD5 but supported only by
    /// Quorate.
    pub fn scram_sha_256(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::with_password(Mechanism::ScramSha256, user.into(), password.into())
    }

    /// Creates a Kerberos (GSSAPI) login, which both Apache ZooKeeper and Quorate support.
    ///
    /// Tickets are obtained when the client connects. A failure to obtain one is a
    /// [`DialError::Kerberos`](crate::DialError::Kerberos); an established session keeps retrying.
    ///
    /// ```
    /// # use quorate_client::{KerberosLogin, SaslLogin};
    /// let login = SaslLogin::kerberos(KerberosLogin::from_keytab("/etc/app.keytab").principal("app@EXAMPLE.COM"));
    /// ```
    #[cfg(feature = "kerberos")]
    #[doc(alias = "gssapi")]
    pub fn kerberos(login: KerberosLogin) -> Self {
        let method = Method::Kerberos(login);
        Self { method }
    }

    fn with_password(mechanism: Mechanism, user: String, password: String) -> Self {
        let method = Method::Password(Password {
            mechanism,
            user,
            password,
        });
        Self { method }
    }

    /// Returns the user name. For Kerberos this is the principal, or empty if none was set.
    pub fn user(&self) -> &str {
        match &self.method {
            Method::Password(login) => &login.user,
            #[cfg(feature = "kerberos")]
            Method::Kerberos(login) => login.principal_name().unwrap_or_default(),
        }
    }
}

impl fmt::Debug for SaslLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mechanism: &dyn fmt::Debug = match &self.method {
            Method::Password(login) => &login.mechanism,
            #[cfg(feature = "kerberos")]
            Method::Kerberos(login) => login,
        };
        f.debug_struct("SaslLogin")
            .field("mechanism", mechanism)
            .field("user", &self.user())
            .finish_non_exhaustive()
    }
}

/// Why a reachable server denied the client access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum LoginFault {
    /// The user is unknown or the password is wrong.
    #[error("SASL login failed: the user is unknown or the password is wrong")]
    WrongPassword,
    /// The server has no SASL users configured.
    #[error(
        "the server has no SASL users: connect without SASL, or set \
         java.security.auth.login.config on the server to a file that lists users"
    )]
    NoUsers,
    /// The server requires authentication, and this client has not authenticated.
    #[error(
        "the server requires authentication: log in with SASL or with a scheme listed in its \
         enforce.auth.schemes"
    )]
    Required,
    /// The server does not support the SASL mechanism.
    #[error(
        "the server rejected the SASL mechanism: only Quorate supports SCRAM-SHA-256, and Apache \
         ZooKeeper rejects DIGEST-MD5 in FIPS mode (zookeeper.fips-mode)"
    )]
    MechanismRefused,
    /// The server accepted the login but did not prove that it knows the password. It may be an
    /// impostor.
    #[error(
        "SASL mutual authentication failed: the server did not prove that it knows the password; \
         check that this is the intended server"
    )]
    Unproved,
    /// The server did not accept the Kerberos ticket. Only its log has the reason.
    #[error(
        "the server rejected the Kerberos login; its log has the reason, such as clock skew, a wrong \
         service name, an outdated keytab, or no Kerberos configuration"
    )]
    KerberosRejected,
    /// The server did not prove that it has the service's Kerberos key, or it requires a SASL
    /// security layer.
    #[error(
        "Kerberos mutual authentication failed: the server did not prove that it has the service's \
         key, or requires a QOP other than auth; check that this is the intended server"
    )]
    KerberosUnproved,
}

/// The next step of a login.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Send(Vec<u8>),
    /// Both sides have proved that they have the password.
    Done,
}

/// One password login on one connection.
pub(crate) struct Conversation<'a> {
    login: &'a Password,
    /// Alphanumeric, and fresh for each login.
    nonce: String,
    /// The proof expected from the server, or `None` until its challenge has arrived.
    due: Option<String>,
}

impl<'a> Conversation<'a> {
    pub(crate) fn new(login: &'a Password, random: u128) -> Self {
        Self {
            login,
            nonce: format!("{random:032x}"),
            due: None,
        }
    }

    /// The first token.
    pub(crate) fn begin(&self) -> Vec<u8> {
        match self.login.mechanism {
            Mechanism::DigestMd5 => Vec::new(),
            Mechanism::ScramSha256 => format!("{SCRAM_HEADER}{}", self.scram_first()).into_bytes(),
        }
    }

    /// Processes the server's next token. `None` is a null token: a rejection, or no challenge at all.
    pub(crate) fn next(&mut self, token: Option<&[u8]>) -> Result<Next, LoginFault> {
        match (&self.due, token) {
            (None, None) => Err(LoginFault::NoUsers),
            (None, Some(challenge)) => {
                let answered = match self.login.mechanism {
                    Mechanism::DigestMd5 => self.answer_digest(challenge),
                    Mechanism::ScramSha256 => self.answer_scram(challenge),
                };
                let (answer, due) = answered.ok_or(LoginFault::MechanismRefused)?;
                self.due = Some(due);
                Ok(Next::Send(answer.into_bytes()))
            }
            // With `allowSaslFailedClients`, the server may keep the client connected but unauthenticated, which is not
            // what the caller requested.
            (Some(_), None) => Err(LoginFault::WrongPassword),
            (Some(due), Some(proof)) if due.as_bytes() == proof.trim_ascii() => Ok(Next::Done),
            (Some(_), Some(_)) => Err(LoginFault::Unproved),
        }
    }

    /// Returns the fault to report when the server has rejected the last token.
    pub(crate) fn refused(&self) -> LoginFault {
        match self.due {
            None => LoginFault::MechanismRefused,
            Some(_) => LoginFault::WrongPassword,
        }
    }

    /// Returns the response to a challenge, and the proof that the server must send in return.
    fn answer_digest(&self, challenge: &[u8]) -> Option<(String, String)> {
        let challenge = Directives::parse(challenge)?;
        let text = |key| std::str::from_utf8(challenge.get(key)?).ok();
        let (nonce, realm) = (text("nonce")?, text("realm").unwrap_or_default());
        let qops = text("qop").unwrap_or("auth");
        if !qops.split(',').any(|qop| qop.trim() == "auth") {
            return None;
        }
        let Password { user, password, .. } = self.login;
        // The URI does not depend on the host name.
        let uri = format!("{SERVICE}/{}", digest_md5::REALM);
        let exchange = Exchange {
            nonce: nonce.as_bytes(),
            cnonce: self.nonce.as_bytes(),
            count: b"00000001",
            qop: b"auth",
            uri: uri.as_bytes(),
            authorization: None,
        };
        let (hashed, password) = (hashed_form(user), hashed_form(password));
        let secret = digest_md5::secret(&hashed, realm.as_bytes(), &password);
        let response = exchange.proof(&secret, Side::Client);
        let answer = format!(
            "charset=utf-8,username={},realm={},nonce={},nc=00000001,cnonce=\"{}\",digest-uri=\"{uri}\",\
             response={response},qop=auth",
            quoted(user),
            quoted(realm),
            quoted(nonce),
            self.nonce,
        );
        let due = format!("rspauth={}", exchange.proof(&secret, Side::Server));
        Some((answer, due))
    }

    fn scram_first(&self) -> String {
        format!("n={},r={}", escaped(&self.login.user), self.nonce)
    }

    /// As [`Self::answer_digest`]; RFC 5802, section 3.
    fn answer_scram(&self, challenge: &[u8]) -> Option<(String, String)> {
        let challenge = std::str::from_utf8(challenge).ok()?;
        let mut parts = challenge.split(',');
        let nonce = parts.next()?.strip_prefix("r=")?;
        let salt = STANDARD.decode(parts.next()?.strip_prefix("s=")?).ok()?;
        let iterations: NonZeroU32 = parts.next()?.strip_prefix("i=")?.parse().ok()?;
        // The server's nonce must extend the client's, or the challenge belongs to another login.
        let is_ours = nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce);
        if !is_ours || iterations.get() > ITERATIONS_MAX {
            return None;
        }
        let keys = Keys::derive(&self.login.password, &salt, iterations);
        let unproved = format!("c={},r={nonce}", STANDARD.encode(SCRAM_HEADER));
        let message = format!("{},{challenge},{unproved}", self.scram_first());
        let signature = hmac_sha256(&scram::sha256(&keys.client), message.as_bytes());
        let proof: [u8; HASH_BYTES] = xor(&keys.client, &signature);
        let due = hmac_sha256(&keys.server, message.as_bytes());
        Some((
            format!("{unproved},p={}", STANDARD.encode(proof)),
            format!("v={}", STANDARD.encode(due)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conversation(login: &SaslLogin) -> Conversation<'_> {
        let login = match &login.method {
            Method::Password(login) => login,
            #[cfg(feature = "kerberos")]
            Method::Kerberos(_) => panic!("these tests use passwords"),
        };
        Conversation {
            login,
            nonce: "rOprNGfwEbeRWgbNEkqO".to_owned(),
            due: None,
        }
    }

    /// RFC 7677, section 3.
    #[test]
    fn scram_reproduces_the_rfc_7677_example() {
        let login = SaslLogin::scram_sha_256("user", "pencil");
        let mut talk = conversation(&login);
        assert_eq!(talk.begin(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge =
            b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let last = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
            p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(talk.next(Some(challenge)), Ok(Next::Send(last.to_vec())));
        let proof = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(talk.next(Some(proof)), Ok(Next::Done));
    }

    #[test]
    fn each_login_failure_has_its_own_fault() {
        let challenge =
            b"realm=\"zk-sasl-md5\",nonce=\"x\",qop=\"auth\",charset=utf-8,algorithm=md5-sess";
        let login = SaslLogin::digest_md5("a\"b", "secret");
        let mut talk = conversation(&login);
        assert_eq!(talk.refused(), LoginFault::MechanismRefused);
        assert_eq!(talk.next(None), Err(LoginFault::NoUsers));
        for other in [&b"\x60\x28"[..], b"r=x", b"nonce=\"x\",qop=\"auth-conf\""] {
            assert_eq!(talk.next(Some(other)), Err(LoginFault::MechanismRefused));
        }
        let Ok(Next::Send(answer)) = talk.next(Some(challenge)) else {
            panic!("it is a good challenge");
        };
        let answer = Directives::parse(&answer).expect("it is well-formed");
        assert_eq!(answer.get("username"), Some(&b"a\"b"[..]));
        assert_eq!(
            answer.get("digest-uri"),
            Some(&b"zookeeper/zk-sasl-md5"[..])
        );
        assert_eq!(talk.refused(), LoginFault::WrongPassword);
        assert_eq!(talk.next(None), Err(LoginFault::WrongPassword));
        assert_eq!(talk.next(Some(b"rspauth=0")), Err(LoginFault::Unproved));
    }

    #[test]
    fn scram_rejects_invalid_iteration_counts_and_foreign_nonces() {
        let login = SaslLogin::scram_sha_256("user", "pencil");
        for challenge in [
            "r=rOprNGfwEbeRWgbNEkqOx,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4000000000",
            "r=rOprNGfwEbeRWgbNEkqOx,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=0",
            "r=rOprNGfwEbeRWgbNEkqO,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "r=other,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
        ] {
            let next = conversation(&login).next(Some(challenge.as_bytes()));
            assert_eq!(next, Err(LoginFault::MechanismRefused), "{challenge}");
        }
    }

    #[test]
    fn debug_shows_the_user_and_not_the_password() {
        let shown = format!("{:?}", SaslLogin::digest_md5("alice", "secret"));
        assert!(
            shown.contains("alice") && !shown.contains("secret"),
            "{shown}"
        );
    }
}
