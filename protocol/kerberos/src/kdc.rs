//! Obtains tickets from a KDC, over TCP (RFC 4120, sections 3.1, 3.3 and 7.2.2).

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::asn1::{self, Fields, Value};
use crate::credentials::TicketError;
use crate::crypto::{Etype, Key};
use crate::keytab::Keytab;
use crate::krb5_conf::Krb5Conf;
use crate::messages::{self, Authenticator, Encrypted, Ticket, US_PER_S, VERSION, tag, usage};
use crate::principal::Principal;

const PORT: u16 = 88;
/// For each of connecting, writing and reading. Then the next KDC is tried.
const TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_BYTES_MAX: u32 = 1 << 20;
/// The KDC shortens this to what its policy allows.
const LIFETIME_S: i64 = 24 * 3600;
/// More realms between the client and the service are an error. This also ends referral loops.
const REALMS_MAX: usize = 8;

/// The KDC option that permits referrals to other realms (RFC 6806).
const CANONICALIZE: u32 = 1 << (31 - 15);
/// Types of pre-authentication data.
const PA_TGS_REQ: i64 = 1;
const PA_ENC_TIMESTAMP: i64 = 2;
const PA_ETYPE_INFO2: i64 = 19;
const PREAUTH_REQUIRED: i64 = 25;

/// The KDCs of a configuration, at one moment.
pub(crate) struct Kdcs<'a> {
    pub(crate) conf: &'a Krb5Conf,
    pub(crate) now_us: i64,
    /// The KDCs whose last exchange failed. They are tried last.
    pub(crate) failed: &'a Mutex<BTreeSet<String>>,
}

/// What a client asks a KDC for. The KDC is that of the service's realm.
struct Request<'a> {
    client: &'a Principal,
    service: &'a Principal,
    nonce: u32,
}

impl Kdcs<'_> {
    /// Obtains a ticket-granting ticket with the keys of `client`.
    pub(crate) fn log_in(
        &self,
        client: &Principal,
        keytab: &Keytab,
    ) -> Result<Ticket, TicketError> {
        let service = Principal::ticket_granting(client.realm(), client.realm());
        let request = Request::new(client, &service);
        let key_for = |etype: Etype| keytab.keys_of(client).find(|key| key.etype() == etype);
        let etypes = Etype::ALL.into_iter().filter(|it| key_for(*it).is_some());
        let body = request.body(0, client.encode(), etypes, self.now_us);
        let mut reply = self.exchange(client.realm(), &message(tag::AS_REQ, None, &body))?;
        let mut wanted = preauthentication_types(&reply).into_iter().flatten();
        if let Some(key) = wanted.find_map(key_for) {
            let timestamp = asn1::fields([
                (0, asn1::time(self.now_us / US_PER_S)),
                (1, asn1::integer(self.now_us.rem_euclid(US_PER_S))),
            ]);
            let proof = messages::encrypt(key, usage::TIMESTAMP, &timestamp);
            let second = message(tag::AS_REQ, Some((PA_ENC_TIMESTAMP, &proof)), &body);
            reply = self.exchange(client.realm(), &second)?;
        }
        request.ticket_in(&reply, tag::AS_REP, keytab.keys_of(client), usage::AS_REP)
    }

    /// Obtains a ticket for `service`, through other realms if necessary.
    pub(crate) fn ticket_for(
        &self,
        mut granting: Ticket,
        service: &Principal,
    ) -> Result<Ticket, TicketError> {
        let mut service = service.clone();
        for _ in 0..REALMS_MAX {
            let realm = granting.service.granted_realm().unwrap_or_default();
            let is_home = realm == service.realm();
            let wanted = match is_home {
                true => service.clone(),
                false => Principal::ticket_granting(service.realm(), realm),
            };
            granting = self.request_with(&granting, &wanted)?;
            match granting.service.granted_realm() {
                None if is_home => return Ok(granting),
                None => break,
                Some(referred) if is_home => service = service.in_realm(referred),
                Some(_) => {}
            }
        }
        Err(TicketError::InvalidReply { service })
    }

    fn request_with(&self, granting: &Ticket, service: &Principal) -> Result<Ticket, TicketError> {
        let request = Request::new(&granting.client, service);
        let body = request.body(CANONICALIZE, Vec::new(), Etype::ALL, self.now_us);
        let key = &granting.key;
        let checksum = key.checksum(usage::TGS_CHECKSUM, &body).unwrap_or_default();
        let authenticator = Authenticator {
            time_us: self.now_us,
            checksum: (key.etype().checksum_number(), &checksum),
            sequence: None,
        };
        let proof = granting.request(0, usage::TGS_AUTHENTICATOR, &authenticator);
        let sent = message(tag::TGS_REQ, Some((PA_TGS_REQ, &proof)), &body);
        let reply = self.exchange(service.realm(), &sent)?;
        request.ticket_in(&reply, tag::TGS_REP, [key], usage::TGS_REP)
    }

    /// Returns the reply of the first KDC that responds.
    fn exchange(&self, realm: &str, request: &[u8]) -> Result<Vec<u8>, TicketError> {
        let mut error = TicketError::NoKdc {
            realm: realm.to_owned(),
        };
        let failed = || self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let mut kdcs = self.conf.kdcs(realm);
        kdcs.sort_by_cached_key(|kdc| failed().contains(*kdc));
        for kdc in kdcs {
            match send(kdc, request) {
                Ok(reply) => {
                    failed().remove(kdc);
                    return Ok(reply);
                }
                Err(source) => {
                    failed().insert(kdc.to_owned());
                    let kdc = kdc.to_owned();
                    error = TicketError::Unreachable { kdc, source };
                }
            }
        }
        Err(error)
    }
}

impl<'a> Request<'a> {
    fn new(client: &'a Principal, service: &'a Principal) -> Self {
        Self {
            client,
            service,
            nonce: messages::random_number(),
        }
    }

    fn body(
        &self,
        options: u32,
        client_name: Vec<u8>,
        etypes: impl IntoIterator<Item = Etype>,
        now_us: i64,
    ) -> Vec<u8> {
        let etypes = etypes.into_iter().map(|it| asn1::integer(it.number()));
        asn1::fields([
            (0, asn1::flags(options)),
            (1, client_name),
            (2, asn1::string(self.service.realm())),
            (3, self.service.encode()),
            (5, asn1::time(now_us / US_PER_S + LIFETIME_S)),
            (7, asn1::integer(self.nonce)),
            (8, asn1::sequence(etypes)),
        ])
    }

    fn ticket_in<'k>(
        &self,
        reply: &[u8],
        kind: u32,
        keys: impl IntoIterator<Item = &'k Key>,
        usage: i32,
    ) -> Result<Ticket, TicketError> {
        let service = self.service.clone();
        if let Some(code) = error_code(reply) {
            let client = self.client.clone();
            return Err(TicketError::Rejected {
                client,
                service,
                code,
            });
        }
        let ticket = Fields::of_message(kind, reply).and_then(|reply| {
            let part = Encrypted::decode(reply.get(6)?)?;
            let part = keys.into_iter().find_map(|key| part.decrypt(key, usage))?;
            self.decode_ticket(&reply, &part)
        });
        ticket.ok_or(TicketError::InvalidReply { service })
    }

    fn decode_ticket(&self, reply: &Fields<'_>, part: &[u8]) -> Option<Ticket> {
        // KDCs use either tag in either reply.
        let part = Fields::of_message(tag::ENC_TGS_REP_PART, part)
            .or_else(|| Fields::of_message(tag::ENC_AS_REP_PART, part))?;
        let (etype, key) = messages::decode_typed(part.get(0)?)?;
        (part.get(2)?.integer()? == i64::from(self.nonce)).then_some(Ticket {
            client: messages::principal_at(reply, 3)?,
            service: messages::principal_at(&part, 9)?,
            key: Key::new(etype, key)?,
            end_s: part.get(7)?.time_s()?,
            encoded: reply.encoded(5)?.to_vec(),
        })
    }
}

fn message(kind: u32, preauthentication: Option<(i64, &[u8])>, body: &[u8]) -> Vec<u8> {
    let data = preauthentication.map(|(kind, value)| {
        let data = asn1::fields([(1, asn1::integer(kind)), (2, asn1::octets(value))]);
        asn1::sequence([data])
    });
    let request = asn1::fields([
        (1, asn1::integer(VERSION)),
        (2, asn1::integer(kind)),
        (3, data.unwrap_or_default()),
        (4, body.to_vec()),
    ]);
    asn1::application(kind, &request)
}

fn error_code(reply: &[u8]) -> Option<i64> {
    Fields::of_message(tag::ERROR, reply)?.get(6)?.integer()
}

/// The encryption types that a KDC accepts, if its reply demands pre-authentication.
fn preauthentication_types(reply: &[u8]) -> Option<Vec<Etype>> {
    error_code(reply).filter(|code| *code == PREAUTH_REQUIRED)?;
    let methods = Fields::of_message(tag::ERROR, reply)?.get(12)?.octets()?;
    let methods = Value::parse(methods)?.items()?.into_iter();
    let info = methods
        .filter_map(Value::fields)
        .find(|method| method.get(1).and_then(Value::integer) == Some(PA_ETYPE_INFO2))?;
    let entries = Value::parse(info.get(2)?.octets()?)?.items()?.into_iter();
    let etypes = entries.filter_map(|entry| Etype::of(entry.fields()?.get(0)?.integer()?));
    Some(etypes.collect())
}

/// Decodes `reply` as the response to `client`'s request for `service`.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(
    (client, service, nonce): (&Principal, &Principal, u32),
    key: &Key,
    reply: &[u8],
) -> Result<Ticket, TicketError> {
    drop(preauthentication_types(reply));
    let request = Request {
        client,
        service,
        nonce,
    };
    request.ticket_in(reply, tag::TGS_REP, [key], usage::TGS_REP)
}

/// `kdc` is a host with an optional port, as in `krb5.conf`.
fn send(kdc: &str, request: &[u8]) -> io::Result<Vec<u8>> {
    let kdc = kdc.trim_start_matches("tcp/");
    let with_default_port = |_| (kdc.trim_matches(['[', ']']), PORT).to_socket_addrs();
    let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in kdc.to_socket_addrs().or_else(with_default_port)? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, TIMEOUT));
    }
    let mut stream = connected?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let length = u32::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), request].concat())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > REPLY_BYTES_MAX {
        return Err(io::Error::other("the response is not a Kerberos message"));
    }
    let mut reply = vec![0; length as usize];
    stream.read_exact(&mut reply)?;
    Ok(reply)
}
