//! The server side of SASL DIGEST-MD5 (RFC 2831), as used by ZooKeeper clients.
//!
//! The server sends a challenge, the client responds with a hash that proves it knows the password,
//! and the server returns its own proof. Later traffic is not encrypted; use TLS for that.

use quorate_protocol::sasl::SERVICE;
use quorate_protocol::sasl::digest_md5::{Directives, Exchange, REALM, Side, hashed_form, secret};
use subtle::ConstantTimeEq as _;

use super::sasl::{SaslError, Users};

/// An exchange whose challenge has been sent.
#[derive(Debug)]
pub(crate) struct DigestMd5 {
    nonce: String,
}

impl DigestMd5 {
    /// Returns true if a client's first token selects this mechanism. The token is either empty or
    /// a response to an earlier connection's challenge, which the Cyrus client sends to save a
    /// round trip.
    pub(super) fn is_meant(token: &[u8]) -> bool {
        token.is_empty()
            || Directives::parse(token).is_some_and(|found| found.get("nonce").is_some())
    }

    /// Starts an exchange. `nonce` must be unpredictable and must not contain quotes.
    pub(super) fn new(nonce: String) -> Self {
        Self { nonce }
    }

    pub(super) fn challenge(&self) -> String {
        let nonce = &self.nonce;
        format!("realm=\"{REALM}\",nonce=\"{nonce}\",qop=\"auth\",charset=utf-8,algorithm=md5-sess")
    }

    /// Verifies the response to the challenge. Returns the user name and the server's proof that it
    /// also knows the password.
    pub(super) fn verify(
        &self,
        answer: &[u8],
        users: &Users,
    ) -> Result<(String, String), SaslError> {
        let found = Directives::parse(answer).ok_or(SaslError::Malformed)?;
        let needed = |key| found.get(key).ok_or(SaslError::Malformed);
        let (username, nonce, cnonce) = (needed("username")?, needed("nonce")?, needed("cnonce")?);
        let (count, uri, response) = (needed("nc")?, needed("digest-uri")?, needed("response")?);
        let realm = found.get("realm").unwrap_or_default();
        let qop = found.get("qop").unwrap_or(b"auth");
        // A response is valid only once, which prevents replay attacks.
        if nonce != self.nonce.as_bytes()
            || count != b"00000001"
            || qop != b"auth"
            || !is_for_us(uri)
        {
            return Err(SaslError::Malformed);
        }
        let user = text(username);
        let password = users.password_of(&user);
        let exchange = Exchange {
            nonce,
            cnonce,
            count,
            qop,
            uri,
            // The Java client sends `authzid`. It is only hashed: the identity is always the
            // authenticated user.
            authorization: found.get("authzid"),
        };
        // An unknown user takes as long as a wrong password, so timing does not reveal user names.
        for secret in secrets(username, realm, password.unwrap_or_default()) {
            let expected = exchange.proof(&secret, Side::Client);
            if bool::from(expected.as_bytes().ct_eq(response)) && password.is_some() {
                let proof = exchange.proof(&secret, Side::Server);
                return Ok((user, format!("rspauth={proof}")));
            }
        }
        Err(SaslError::WrongPassword { user })
    }
}

/// Returns true if the digest URI names the ZooKeeper service, since the same password may be used
/// for other services. The host is not checked, because clients send arbitrary values.
fn is_for_us(uri: &[u8]) -> bool {
    let service = uri.split(|byte| *byte == b'/').next();
    service.is_some_and(|service| service.eq_ignore_ascii_case(SERVICE.as_bytes()))
        && uri.contains(&b'/')
}

/// Returns every hash of user, realm and password that a client may have computed. Java encodes the
/// name and the password each as Latin-1 if possible, while other clients always use UTF-8.
fn secrets(username: &[u8], realm: &[u8], password: &str) -> Vec<[u8; 16]> {
    let users = [username.to_vec(), hashed_form(&text(username))];
    let passwords = [password.as_bytes().to_vec(), hashed_form(password)];
    let mut secrets: Vec<[u8; 16]> = Vec::new();
    for user in &users {
        for password in &passwords {
            let secret = secret(user, realm, password);
            if !secrets.contains(&secret) {
                secrets.push(secret);
            }
        }
    }
    secrets
}

/// Decodes `bytes` as UTF-8, falling back to Latin-1.
fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Secret;

    const NONCE: &str = "OA6MG9tEQGm2hh";

    fn verify(answer: &str) -> Result<(String, String), SaslError> {
        let chris = ("chris".to_owned(), Secret::new("secret".to_owned()));
        let users = Users::new([chris], &[0; 32]);
        DigestMd5::new(NONCE.to_owned()).verify(answer.as_bytes(), &users)
    }

    /// A test vector computed independently with Python's hashlib.
    const GOOD: &str = "username=\"chris\",realm=\"zk-sasl-md5\",nonce=\"OA6MG9tEQGm2hh\",nc=00000001,\
        cnonce=\"OA6MHXh6VqTrRk\",digest-uri=\"zookeeper/zk-sasl-md5\",qop=auth,charset=utf-8,\
        response=RESPONSE";
    const RESPONSE: &str = "08659cbbde96b164e9ebf4020a889fa8";
    const PROOF: &str = "rspauth=6141d16333713b2592fc5680f8d67c3e";

    #[test]
    fn a_correct_password_is_accepted_and_the_server_returns_its_proof() {
        let good = GOOD.replace("RESPONSE", RESPONSE);
        let expected = ("chris".to_owned(), PROOF.to_owned());
        assert_eq!(verify(&good), Ok(expected.clone()));
        let spaced = good.replace(',', " , ,");
        assert_eq!(verify(&spaced), Ok(expected));
    }

    /// The response was captured from the Java client 3.8.
    #[test]
    fn a_response_with_an_authzid_is_accepted() {
        let alice = (
            "alice".to_owned(),
            Secret::new("secret of alice".to_owned()),
        );
        let users = Users::new([alice], &[0; 32]);
        let answer = "charset=utf-8,username=\"alice\",realm=\"zk-sasl-md5\",\
            nonce=\"NYrY4clDDzkRnwUIlDq3vsiYxIxwTGAW\",nc=00000001,\
            cnonce=\"/2JfNFm9bcXO75oC9N9ndnqpdhbuIxZQ8+n1AOYT\",digest-uri=\"zookeeper/zk-sasl-md5\",\
            maxbuf=65536,response=93d8b23d57eac8f841c261ae19d729e9,qop=auth,authzid=\"alice\"";
        let exchange = DigestMd5::new("NYrY4clDDzkRnwUIlDq3vsiYxIxwTGAW".to_owned());
        let proved = exchange.verify(answer.as_bytes(), &users);
        let proof = "rspauth=69ea0e4e1cf4768b59e78f4284a490cc".to_owned();
        assert_eq!(proved, Ok(("alice".to_owned(), proof)));
    }

    #[test]
    fn wrong_credentials_and_malformed_responses_are_rejected() {
        let good = GOOD.replace("RESPONSE", RESPONSE);
        let wrong = |user: &str| {
            Err(SaslError::WrongPassword {
                user: user.to_owned(),
            })
        };
        assert_eq!(verify(&good.replace("chris", "nobody")), wrong("nobody"));
        assert_eq!(verify(&good.replace("TrRk", "TrRj")), wrong("chris"));
        for (what, with) in [
            ("OA6MG9tEQGm2hh", "another"),
            ("nc=00000001", "nc=00000002"),
            ("qop=auth", "qop=auth-conf"),
            ("zookeeper/", "imap/"),
            ("username=", "user="),
            ("username=\"chris\"", "username=\"chris"),
            ("qop=auth", "username=\"eve\""),
        ] {
            assert_eq!(
                verify(&good.replace(what, with)),
                Err(SaslError::Malformed),
                "{with}"
            );
        }
    }

    #[test]
    fn the_mechanism_is_detected_from_the_first_token() {
        for (token, is_meant) in [
            ("", true),
            (GOOD, true),
            ("n,,n=user,r=abc", false),
            ("\x60\x28", false),
        ] {
            assert_eq!(DigestMd5::is_meant(token.as_bytes()), is_meant, "{token}");
        }
    }

    /// RFC 2831 and Java choose the encoding separately for the name and the password.
    #[test]
    fn names_and_passwords_may_be_hashed_in_latin1_and_in_utf8() {
        let uri = b"zookeeper/zk-sasl-md5";
        let utf8 = |text: &str| text.as_bytes().to_vec();
        for (user, password) in [
            ("j\u{fc}rgen", "\u{6771}"),
            ("j\u{fc}rgen", "\u{e9}"),
            ("a", "b"),
        ] {
            let known = (user.to_owned(), Secret::new(password.to_owned()));
            let users = Users::new([known], &[0; 32]);
            for hashed in [
                [hashed_form(user), hashed_form(password)],
                [utf8(user), utf8(password)],
            ] {
                let exchange = Exchange {
                    nonce: NONCE.as_bytes(),
                    cnonce: b"x",
                    count: b"00000001",
                    qop: b"auth",
                    uri,
                    authorization: None,
                };
                let secret = secret(&hashed[0], REALM.as_bytes(), &hashed[1]);
                let response = exchange.proof(&secret, Side::Client);
                let answer = format!(
                    "username=\"{user}\",realm=\"{REALM}\",nonce=\"{NONCE}\",nc=00000001,cnonce=\"x\",\
                     digest-uri=\"zookeeper/zk-sasl-md5\",response={response}"
                );
                let proved = DigestMd5::new(NONCE.to_owned()).verify(answer.as_bytes(), &users);
                assert_eq!(proved.expect("it is right").0, user);
            }
        }
    }
}
