//! The fuzz target for a client's tokens and for keytabs.
//!
//! A fuzzer cannot guess a MAC, so the target can also encrypt its input with the right key. That reaches the decoders
//! of tickets and authenticators, whose plaintext any principal of the realm, or its KDC, chooses.

pub mod replies;

use std::time::Duration;

use crate::crypto::{Etype, Key};
use crate::keytab::Entry;
use crate::messages::{self, US_PER_S, VERSION, tag, usage};
use crate::{AcceptError, Acceptor, Keytab, Principal, Progress, asn1, gss};

const NOW_S: i64 = 1_800_000_000;
const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// Values of an input's first byte, which selects the part of a login that the input replaces.
const TOKEN: u8 = 0;
const TICKET: u8 = 1;
const AUTHENTICATOR: u8 = 2;
const SELECTION: u8 = 3;
const KEYTAB: u8 = 4;

/// Checks a login in which one part is arbitrary. The first byte selects the part, and the second the encryption type.
///
/// # Panics
///
/// If a client is accepted under another name than its ticket's, completes a login without the fresh key, or causes
/// an error message that could forge a log line.
pub fn login(input: &[u8]) {
    let Some((&[part, etype], bytes)) = input.split_first_chunk() else {
        return;
    };
    let realm = Realm::new(Etype::ALL[usize::from(etype) % Etype::ALL.len()]);
    let part = part % (KEYTAB + 1);
    let token = match part {
        TOKEN => bytes.to_vec(),
        TICKET => realm.token(bytes, &realm.authenticator()),
        AUTHENTICATOR => realm.token(&realm.ticket(), bytes),
        SELECTION => realm.token(&realm.ticket(), &realm.authenticator()),
        _ => return drop(Keytab::parse(bytes)),
    };
    match realm.accept(&token) {
        Ok(Progress::Challenge(_, accepting)) => {
            assert_eq!(accepting.client(), &realm.client);
            if part == SELECTION {
                let Ok(Progress::Challenge(_, offered)) = accepting.next(&[]) else {
                    panic!("the server must make its offer after an empty token");
                };
                assert!(offered.next(bytes).is_err(), "the key is fresh");
            }
        }
        Ok(Progress::Authenticated(_)) => panic!("one token must not complete a login"),
        Err(error) => {
            assert_ne!(part, SELECTION, "the first token is valid: {error}");
            assert!(!error.to_string().contains(char::is_control), "{error:?}");
        }
    }
}

/// Returns a well-formed input for each part of a login, with its name.
pub fn seeds() -> [(&'static str, Vec<u8>); 5] {
    let realm = Realm::new(Etype::ALL[0]);
    let (ticket, authenticator) = (realm.ticket(), realm.authenticator());
    let context = gss::Context {
        key: realm.session_key.clone(),
        is_acceptor_subkey: true,
        acceptor_sequence: 0,
        initiator_sequence: 0,
        checks_sequence: true,
    };
    let selection = context.wrap(gss::Side::Initiator, &gss::NO_LAYER);
    let keytab =
        b"\x05\x02\0\0\0\x25\0\x01\0\x01R\0\x01s\0\0\0\x01\0\0\0\0\x01\0\x11\0\x100123456789abcdef";
    [
        ("token", TOKEN, realm.token(&ticket, &authenticator)),
        ("ticket", TICKET, ticket),
        ("authenticator", AUTHENTICATOR, authenticator),
        ("selection", SELECTION, selection),
        ("keytab", KEYTAB, keytab.to_vec()),
    ]
    .map(|(name, part, bytes)| (name, [&[part, 0], &bytes[..]].concat()))
}

/// One client and one service, with fixed keys so that a stored token stays valid.
struct Realm {
    client: Principal,
    service: Principal,
    service_key: Key,
    session_key: Key,
}

impl Realm {
    fn new(etype: Etype) -> Self {
        let name = |text| Principal::parse(text, None).expect("the name has a realm");
        let key = |byte| {
            let key = |length| Key::new(etype.number(), &[byte; 32][..length]);
            key(16).or(key(32)).expect("AES keys have 16 or 32 bytes")
        };
        Self {
            client: name("alice@R"),
            service: name("zookeeper/zk1@R"),
            service_key: key(1),
            session_key: key(2),
        }
    }

    fn accept(&self, token: &[u8]) -> Result<Progress, AcceptError> {
        let entries = vec![Entry {
            principal: self.service.clone(),
            version: 1,
            key: self.service_key.clone(),
        }];
        let acceptor = Acceptor::new(Some(self.service.clone()), CLOCK_SKEW);
        acceptor.accept(&Keytab { entries }, token, NOW_S * US_PER_S)
    }

    /// Returns the plaintext of a valid ticket.
    fn ticket(&self) -> Vec<u8> {
        let key = &self.session_key;
        let fields = asn1::fields([
            (0, asn1::flags(0)),
            (1, messages::typed(key.etype().number(), key.bytes())),
            (2, asn1::string(self.client.realm())),
            (3, self.client.encode()),
            (4, messages::typed(1, &[])),
            (5, asn1::time(NOW_S)),
            (7, asn1::time(NOW_S + 3600)),
        ]);
        asn1::application(tag::ENC_TICKET_PART, &fields)
    }

    /// Returns the plaintext of a valid authenticator that requests mutual authentication.
    fn authenticator(&self) -> Vec<u8> {
        let checksum = gss::checksum(gss::MUTUAL);
        let fields = asn1::fields([
            (0, asn1::integer(VERSION)),
            (1, asn1::string(self.client.realm())),
            (2, self.client.encode()),
            (3, messages::typed(gss::CHECKSUM_TYPE, &checksum)),
            (4, asn1::integer(0)),
            (5, asn1::time(NOW_S)),
            (7, asn1::integer(0)),
        ]);
        asn1::application(tag::AUTHENTICATOR, &fields)
    }

    /// Encrypts both plaintexts, and returns the client's first token.
    fn token(&self, ticket: &[u8], authenticator: &[u8]) -> Vec<u8> {
        let ticket = messages::encrypt(&self.service_key, usage::TICKET, ticket);
        let ticket = asn1::fields([
            (0, asn1::integer(VERSION)),
            (1, asn1::string(self.service.realm())),
            (2, self.service.encode()),
            (3, ticket),
        ]);
        let authenticator =
            messages::encrypt(&self.session_key, usage::AUTHENTICATOR, authenticator);
        let request = asn1::fields([
            (0, asn1::integer(VERSION)),
            (1, asn1::integer(tag::AP_REQ)),
            (2, asn1::flags(0)),
            (3, asn1::application(tag::TICKET, &ticket)),
            (4, authenticator),
        ]);
        gss::frame(gss::AP_REQ, &asn1::application(tag::AP_REQ, &request))
    }
}
