//! The exchange with tickets that the tests issue themselves. `tests/compatibility/kerberos` uses a real KDC.

use std::time::Duration;

use crate::crypto::{Etype, Key};
use crate::keytab::Entry;
use crate::messages::{self, US_PER_S, tag, usage};
use crate::*;

const NOW_S: i64 = 1_800_000_000;
const NOW_US: i64 = NOW_S * US_PER_S + 7;
const SERVICE: &str = "zookeeper/zk1@R";

fn name(text: &str) -> Principal {
    Principal::parse(text, None).expect("a valid name")
}

struct Realm {
    keytab: Keytab,
    acceptor: Acceptor,
}

impl Realm {
    fn new(etype: Etype) -> Self {
        let entries = vec![Entry {
            principal: name(SERVICE),
            version: 1,
            key: Key::random(etype),
        }];
        Self {
            keytab: Keytab { entries },
            acceptor: Acceptor::new(Some(name(SERVICE)), Duration::from_secs(300)),
        }
    }

    fn issue(&self, client: &str, flags: u32, transited: &str, times_s: (i64, i64)) -> Ticket {
        self.issue_for(SERVICE, client, flags, transited, times_s)
    }

    /// Encrypts with the first key in the keytab, whatever `service` is.
    fn issue_for(
        &self,
        service: &str,
        client: &str,
        flags: u32,
        transited: &str,
        times_s: (i64, i64),
    ) -> Ticket {
        let (client, service) = (name(client), name(service));
        let service_key = &self.keytab.entries[0].key;
        let key = Key::random(service_key.etype());
        let part = asn1::fields([
            (0, asn1::flags(flags)),
            (1, messages::typed(key.etype().number(), key.bytes())),
            (2, asn1::string(client.realm())),
            (3, client.encode()),
            (4, messages::typed(1, transited.as_bytes())),
            (5, asn1::time(NOW_S + times_s.0)),
            (7, asn1::time(NOW_S + times_s.1)),
        ]);
        let part = asn1::application(tag::ENC_TICKET_PART, &part);
        let encoded = asn1::fields([
            (0, asn1::integer(5)),
            (1, asn1::string(service.realm())),
            (2, service.encode()),
            (3, messages::encrypt(service_key, usage::TICKET, &part)),
        ]);
        Ticket {
            client,
            service,
            key,
            end_s: NOW_S + times_s.1,
            encoded: asn1::application(tag::TICKET, &encoded),
        }
    }

    fn ticket(&self) -> Ticket {
        self.issue("alice@R", 0, "", (0, 3600))
    }

    /// Returns the client's tokens.
    fn log_in(&self, ticket: &Ticket, client_us: i64) -> Result<Vec<Vec<u8>>, AcceptError> {
        let (mut initiator, token) = Initiator::start(ticket, client_us);
        let mut progress = self.acceptor.accept(&self.keytab, &token, NOW_US)?;
        let mut tokens = vec![token];
        while let Progress::Challenge(challenge, accepting) = progress {
            let response = initiator.respond(&challenge).expect("a genuine server");
            progress = accepting.next(&response)?;
            tokens.push(response);
        }
        assert!(matches!(progress, Progress::Authenticated(client) if client == ticket.client));
        assert!(initiator.is_complete());
        Ok(tokens)
    }
}

fn replay(acceptor: &Acceptor, keytab: &Keytab, tokens: &[Vec<u8>]) -> Result<(), AcceptError> {
    let mut progress = acceptor.accept(keytab, &tokens[0], NOW_US)?;
    for token in &tokens[1..] {
        if let Progress::Challenge(_, accepting) = progress {
            progress = accepting.next(token)?;
        }
    }
    Ok(())
}

#[test]
fn a_recorded_login_is_rejected_by_the_same_server_and_by_another() {
    for etype in Etype::ALL {
        let realm = Realm::new(etype);
        let tokens = realm.log_in(&realm.ticket(), NOW_US).expect("a login");
        let again = replay(&realm.acceptor, &realm.keytab, &tokens);
        assert!(matches!(again, Err(AcceptError::Replayed { .. })));
        let other = Acceptor::new(None, Duration::from_secs(300));
        let elsewhere = replay(&other, &realm.keytab, &tokens);
        assert_eq!(elsewhere, Err(AcceptError::Malformed));
    }
}

#[test]
fn times_are_checked_with_the_clock_skew_as_tolerance() {
    let realm = Realm::new(Etype::Aes256Sha1);
    let log_in = |times_s, skew_s| {
        let ticket = realm.issue("alice@R", 0, "", times_s);
        realm.log_in(&ticket, NOW_US + skew_s * US_PER_S).err()
    };
    assert_eq!(log_in((300, 900), 300), None);
    assert_eq!(log_in((-900, -300), -300), None);
    for skew_s in [-301, 301] {
        let error = log_in((0, 900), skew_s);
        assert!(matches!(error, Some(AcceptError::ClockSkew { .. })));
    }
    let (expired, early) = (log_in((-900, -301), 0), log_in((301, 900), 0));
    assert!(matches!(expired, Some(AcceptError::Expired { .. })));
    assert!(matches!(early, Some(AcceptError::Unusable { .. })));
}

#[test]
fn postdated_anonymous_and_unapproved_cross_realm_tickets_are_rejected() {
    let realm = Realm::new(Etype::Aes128Sha256);
    for (client, flags, transited, is_accepted) in [
        ("alice@R", 0x0100_0000, "", false),
        ("WELLKNOWN/ANONYMOUS@R", 0, "", false),
        ("alice@FAR", 0, "BETWEEN", false),
        ("alice@FAR", 0x0008_0000, "BETWEEN", true),
    ] {
        let result = realm.log_in(&realm.issue(client, flags, transited, (0, 900)), NOW_US);
        assert_eq!(result.is_ok(), is_accepted, "{client}");
    }
}

#[test]
fn a_ticket_cannot_be_used_under_another_name_or_without_the_service_key() {
    let realm = Realm::new(Etype::Aes256Sha384);
    let mut posing = realm.ticket();
    posing.client = name("root@R");
    assert_eq!(realm.log_in(&posing, NOW_US), Err(AcceptError::Malformed));
    let forged = realm.log_in(&Realm::new(Etype::Aes256Sha384).ticket(), NOW_US);
    assert!(matches!(forged, Err(AcceptError::NoKey { .. })));
}

#[test]
fn a_ticket_for_another_name_is_accepted_only_with_a_key_of_the_service() {
    let (mut realm, mut web) = (Realm::new(Etype::Aes256Sha1), Realm::new(Etype::Aes256Sha1));
    web.keytab.entries[0].principal = name("HTTP/zk1@R");
    realm.keytab.entries.extend(web.keytab.entries.clone());
    let stranger = Realm::new(Etype::Aes256Sha1);
    let tickets = [
        (&realm, "zookeeper/alias@R"),
        (&web, "HTTP/zk1@R"),
        (&web, "HTTP/alias@R"),
        (&web, SERVICE),
        (&stranger, "zookeeper/alias@R"),
    ]
    .map(|(issuer, service)| issuer.issue_for(service, "alice@R", 0, "", (0, 900)));
    let accepted = |realm: &Realm| {
        tickets
            .each_ref()
            .map(|it| realm.log_in(it, NOW_US).is_ok())
    };
    assert_eq!(accepted(&realm), [true, false, false, false, false]);
    let error = realm.log_in(&tickets[1], NOW_US);
    assert!(matches!(error, Err(AcceptError::WrongService { .. })));
    realm.acceptor = Acceptor::new(None, Duration::from_secs(300));
    assert_eq!(accepted(&realm), [true, true, true, false, false]);
}

#[test]
fn a_replay_is_rejected_under_another_service_name() {
    let realm = Realm::new(Etype::Aes256Sha1);
    let mut tokens = realm.log_in(&realm.ticket(), NOW_US).expect("a login");
    let at = tokens[0].windows(3).position(|it| it == b"zk1");
    tokens[0][at.expect("the name is in clear text") + 2] = b'2';
    let again = replay(&realm.acceptor, &realm.keytab, &tokens);
    assert!(matches!(again, Err(AcceptError::Replayed { .. })));
}

#[test]
fn the_sequence_number_is_checked_only_if_the_client_requests_that() {
    const FIRST: u32 = 1000;
    let realm = Realm::new(Etype::Aes256Sha1);
    let ticket = realm.ticket();
    let is_accepted = |flags, sequence, key: &Key| {
        let authenticator = messages::Authenticator {
            time_us: NOW_US,
            checksum: (gss::CHECKSUM_TYPE, &gss::checksum(gss::INTEGRITY | flags)),
            sequence: Some(FIRST),
        };
        let request = ticket.request(0, usage::AUTHENTICATOR, &authenticator);
        let context = gss::Context {
            key: key.clone(),
            is_acceptor_subkey: false,
            acceptor_sequence: FIRST,
            initiator_sequence: sequence,
            checks_sequence: false,
        };
        let tokens = [
            gss::frame(gss::AP_REQ, &request),
            context.wrap(gss::Side::Initiator, &gss::NO_LAYER),
        ];
        replay(&realm.acceptor, &realm.keytab, &tokens).is_ok()
    };
    assert!(is_accepted(0, 0, &ticket.key));
    assert!(!is_accepted(0, 0, &Key::random(Etype::Aes256Sha1)));
    for flags in [gss::REPLAY, gss::SEQUENCE] {
        assert!(is_accepted(flags, FIRST, &ticket.key));
        assert!(!is_accepted(flags, 0, &ticket.key));
    }
}

#[test]
fn a_client_rejects_the_proof_from_an_earlier_login() {
    let realm = Realm::new(Etype::Aes128Sha1);
    let ticket = realm.ticket();
    let (_, token) = Initiator::start(&ticket, NOW_US);
    let Ok(Progress::Challenge(proof, _)) = realm.acceptor.accept(&realm.keytab, &token, NOW_US)
    else {
        panic!("the token is valid");
    };
    let (mut later, _) = Initiator::start(&ticket, NOW_US + 1);
    assert_eq!(later.respond(&proof), Err(ServerError::Unproved));
}

#[test]
fn a_damaged_token_never_panics_or_repeats_a_login() {
    for etype in [Etype::Aes128Sha1, Etype::Aes128Sha256] {
        let realm = Realm::new(etype);
        let token = realm.log_in(&realm.ticket(), NOW_US).expect("a login");
        let token = &token[0];
        for at in 0..token.len() {
            let mut flipped = token.clone();
            flipped[at] ^= 0x81;
            let huge_length = [&token[..at], &[0x88], &[0xff; 8], &token[at + 1..]].concat();
            for damaged in [&token[..at], &flipped, &huge_length] {
                let result = realm.acceptor.accept(&realm.keytab, damaged, NOW_US);
                assert!(result.is_err(), "byte {at}");
            }
        }
    }
}

#[test]
fn messages_of_every_length_are_encrypted_and_authenticated() {
    for key in Etype::ALL.map(Key::random) {
        for length in 1..70 {
            let message = vec![7; length];
            let encrypted = key.encrypt(2, &message);
            assert_eq!(key.decrypt(3, &encrypted), None);
            assert_eq!(key.decrypt(2, &message), None);
            assert_eq!(key.decrypt(2, &encrypted), Some(message));
        }
    }
}

#[test]
fn a_wrap_token_is_valid_only_unmodified_and_in_its_direction() {
    let context = gss::Context {
        key: Key::random(Etype::Aes256Sha1),
        is_acceptor_subkey: true,
        acceptor_sequence: 5,
        initiator_sequence: 5,
        checks_sequence: false,
    };
    let token = context.wrap(gss::Side::Initiator, b"data");
    let unwrap = |token: &[u8]| context.unwrap(gss::Side::Initiator, token);
    assert_eq!(unwrap(&token).as_deref(), Some(&b"data"[..]));
    assert_eq!(context.unwrap(gss::Side::Acceptor, &token), None);
    // Byte 6 rotates this body by a multiple of its length.
    for at in (0..token.len()).filter(|at| *at != 6) {
        let mut flipped = token.clone();
        flipped[at] ^= 3;
        assert_eq!((unwrap(&flipped), unwrap(&token[..at])), (None, None));
    }
    // Windows rotates the body.
    let mut rotated = token.clone();
    rotated[7] = 12;
    rotated[16..].rotate_right(12);
    assert_eq!(unwrap(&rotated), unwrap(&token));
}

#[test]
fn principals_map_to_users_as_in_zookeeper() {
    let custom = r"RULE:[2:$1@$0](.*@\QA.B\E$)s/@.*// RULE:[1:$1]s/(o)/$1x/g DEFAULT";
    #[rustfmt::skip]
    let cases = [
        ("DEFAULT", false, false, "hbase/h@R", Some("hbase/h@R")),
        ("DEFAULT", true, false, "hbase/h@R", Some("hbase@R")),
        ("DEFAULT", false, true, "hbase/h@R", Some("hbase/h")),
        ("DEFAULT", true, true, "hbase/h@R", Some("hbase")),
        ("DEFAULT", true, true, "hbase/h@OTHER", None),
        ("DEFAULT", true, true, "a/b/c@R", None),
        (custom, true, false, "hbase/h@A.B", Some("hbase@A.B")),
        (custom, true, true, "hbase/h@AxB", None),
        (custom, true, true, "foo@ANY", Some("foxox")),
        ("RULE:[1:$1@$0] DEFAULT", true, true, "alice@R", None),
    ];
    for (rules, host, realm, principal, user) in cases {
        let rules = NameRules::parse(rules, "R").expect("valid rules");
        let rules = rules.remove_host(host).remove_realm(realm);
        assert_eq!(rules.user_of(&name(principal)).as_deref(), user);
        assert!(user.is_none_or(|user| rules.could_give(user)));
    }
    let rules = NameRules::parse("DEFAULT", "R").expect("valid rules");
    let posing = Principal::new(vec!["hbase/h".to_owned()], "R").expect("a short name");
    assert_eq!(rules.user_of(&posing), None);
    assert!(!rules.could_give("hbase") && !rules.could_give("hbase@OTHER"));
    for invalid in ["", "default", "RULE:[1:$2]", "RULE:[1:$1]([)", "DEFAULT/L"] {
        assert!(NameRules::parse(invalid, "R").is_err(), "{invalid}");
    }
}

#[test]
fn krb5_conf_is_read_with_its_includes() {
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("a file");
        path
    };
    write(
        "a.conf",
        "[libdefaults]\n default_realm = R\n clockskew = 2m",
    );
    let text = format!(
        "includedir {}\n[libdefaults]\n# default_realm = X\ndefault_realm = LATER\n[realms]\nR = {{\n kdc = a\n \
         kdc = b:750\n}}\nS = {{\n kdc = c\n}}\n[domain_realm]\n.example.com = S",
        directory.path().display()
    );
    let conf = Krb5Conf::load(Some(&write("main.ini", &text))).expect("a valid file");
    assert_eq!(conf.default_realm(), Some("R"));
    assert_eq!(conf.clock_skew(), Duration::from_secs(120));
    assert_eq!(conf.kdcs("R"), ["a", "b:750"]);
    assert_eq!(conf.realm_of("zk1.eu.example.com"), Some("S"));
    assert!(Krb5Conf::load(Some(&write("cycle.conf", &text))).is_err());
}

#[test]
fn keytabs_skip_deleted_and_unsupported_entries_and_reject_truncation() {
    let entry = |version: u8, etype: u8| {
        let start = [0, 1, 0, 1, b'R', 0, 1, b'a', 0, 0, 0, 1, 0, 0, 0, 0];
        let key = [version, 0, etype, 0, 16];
        [&[0, 0, 0, 37][..], &start, &key, &[9; 16]].concat()
    };
    let deleted = vec![0xff, 0xff, 0xff, 0xfe, 0, 0];
    let bytes = [
        vec![5, 2],
        entry(1, 17),
        deleted,
        entry(3, 23),
        entry(2, 19),
    ]
    .concat();
    let keytab = Keytab::parse(&bytes).expect("a valid keytab");
    let versions: Vec<u32> = keytab.entries.iter().map(|it| it.version).collect();
    assert_eq!(versions, [2, 1]);
    assert_eq!(Keytab::parse(&bytes[..bytes.len() - 1]), None);
    assert!(!format!("{keytab:?}").contains("9, 9"));
}
