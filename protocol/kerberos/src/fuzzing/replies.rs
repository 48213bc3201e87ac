//! The fuzz target for what a client receives: the replies of a KDC, and the tokens of a server.

use super::{NOW_S, Realm};
use crate::crypto::Etype;
use crate::messages::{self, US_PER_S, VERSION, tag, usage};
use crate::{Initiator, Ticket, TicketError, asn1, gss, kdc};

const NONCE: u32 = 7;

/// Values of an input's first byte, which selects the part of the exchange that the input replaces.
const KDC_REPLY: u8 = 0;
const KDC_PLAINTEXT: u8 = 1;
const SERVER_TOKEN: u8 = 2;
const SERVER_PLAINTEXT: u8 = 3;
const OFFER: u8 = 4;

/// Checks an exchange in which one reply is arbitrary. The first byte selects the reply, and the second the encryption type.
///
/// # Panics
///
/// If one token of a server completes a login, or if a valid reply is rejected.
pub fn reply(input: &[u8]) {
    let Some((&[part, etype], bytes)) = input.split_first_chunk() else {
        return;
    };
    let realm = Realm::new(Etype::ALL[usize::from(etype) % Etype::ALL.len()]);
    let log_in = |ticket: &Ticket| Initiator::start(ticket, NOW_S * US_PER_S).0;
    let part = part % (OFFER + 1);
    let reply = match part {
        KDC_REPLY => bytes.to_vec(),
        KDC_PLAINTEXT => realm.kdc_reply(bytes),
        _ => realm.kdc_reply(&realm.kdc_plaintext()),
    };
    let mut initiator = match realm.ticket_in(&reply) {
        Ok(ticket) => log_in(&ticket),
        Err(error) => return assert!(part <= KDC_PLAINTEXT, "the reply is valid: {error}"),
    };
    let token = match part {
        SERVER_TOKEN => bytes.to_vec(),
        SERVER_PLAINTEXT => realm.server_token(bytes),
        _ => realm.server_token(&server_plaintext()),
    };
    let response = initiator.respond(&token);
    assert!(!initiator.is_complete());
    if part == OFFER {
        response.expect("the first token is valid");
        assert_eq!(initiator.respond(bytes).is_ok(), initiator.is_complete());
    }
}

/// Returns a well-formed input for each reply, with its name.
pub fn seeds() -> [(&'static str, Vec<u8>); 6] {
    let realm = Realm::new(Etype::ALL[0]);
    let (from_kdc, from_server) = (realm.kdc_plaintext(), server_plaintext());
    let context = gss::Context {
        key: realm.session_key.clone(),
        is_acceptor_subkey: false,
        acceptor_sequence: 0,
        initiator_sequence: 0,
        checks_sequence: true,
    };
    let offer = context.wrap(gss::Side::Acceptor, &gss::NO_LAYER);
    let token = realm.server_token(&from_server);
    [
        ("kdc-error", KDC_REPLY, preauthentication_required()),
        ("kdc-reply", KDC_REPLY, realm.kdc_reply(&from_kdc)),
        ("kdc-plaintext", KDC_PLAINTEXT, from_kdc),
        ("server-token", SERVER_TOKEN, token),
        ("server-plaintext", SERVER_PLAINTEXT, from_server),
        ("offer", OFFER, offer),
    ]
    .map(|(name, part, bytes)| (name, [&[part, 0], &bytes[..]].concat()))
}

/// Returns KRB-ERROR 25 with a PA-ETYPE-INFO2 that lists AES-256.
fn preauthentication_required() -> Vec<u8> {
    let etypes = asn1::sequence([asn1::fields([(0, asn1::integer(18))])]);
    let method = asn1::fields([(1, asn1::integer(19)), (2, asn1::octets(&etypes))]);
    let methods = asn1::octets(&asn1::sequence([method]));
    let fields = asn1::fields([(6, asn1::integer(25)), (12, methods)]);
    asn1::application(tag::ERROR, &fields)
}

/// Returns the plaintext of a valid AP-REP.
fn server_plaintext() -> Vec<u8> {
    let fields = asn1::fields([
        (0, asn1::time(NOW_S)),
        (1, asn1::integer(0)),
        (3, asn1::integer(0)),
    ]);
    asn1::application(tag::ENC_AP_REP_PART, &fields)
}

impl Realm {
    fn ticket_in(&self, reply: &[u8]) -> Result<Ticket, TicketError> {
        let request = (&self.client, &self.service, NONCE);
        kdc::fuzzing(request, &self.service_key, reply)
    }

    /// Returns the plaintext of a valid TGS-REP.
    fn kdc_plaintext(&self) -> Vec<u8> {
        let key = &self.session_key;
        let fields = asn1::fields([
            (0, messages::typed(key.etype().number(), key.bytes())),
            (2, asn1::integer(NONCE)),
            (7, asn1::time(NOW_S + 3600)),
            (9, asn1::string(self.service.realm())),
            (10, self.service.encode()),
        ]);
        asn1::application(tag::ENC_TGS_REP_PART, &fields)
    }

    fn kdc_reply(&self, plaintext: &[u8]) -> Vec<u8> {
        let encrypted = messages::encrypt(&self.service_key, usage::TGS_REP, plaintext);
        let fields = asn1::fields([
            (3, asn1::string(self.client.realm())),
            (4, self.client.encode()),
            (5, asn1::application(tag::TICKET, &asn1::sequence([]))),
            (6, encrypted),
        ]);
        asn1::application(tag::TGS_REP, &fields)
    }

    fn server_token(&self, plaintext: &[u8]) -> Vec<u8> {
        let encrypted = messages::encrypt(&self.session_key, usage::AP_REP, plaintext);
        let fields = asn1::fields([
            (0, asn1::integer(VERSION)),
            (1, asn1::integer(tag::AP_REP)),
            (2, encrypted),
        ]);
        gss::frame(gss::AP_REP, &asn1::application(tag::AP_REP, &fields))
    }
}
