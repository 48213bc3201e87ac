//! The server's side of the SASL exchange.
//!
//! 1. The client sends a ticket and an authenticator.
//! 2. If the client requested mutual authentication, the server proves its identity and the client sends an empty token.
//! 3. The server offers no security layer, and the client accepts that.
//!
//! A client is authenticated only after step 3. With mutual authentication that step uses a fresh key, so a recording
//! of the exchange is useless on any server. Without it, only the replay cache stops a recording.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::asn1::{self, Fields, Value};
use crate::crypto::{Etype, Key};
use crate::gss::{self, Context, Side};
use crate::keytab::Keytab;
use crate::messages::{self, Encrypted, US_PER_S, VERSION, tag, usage};
use crate::principal::Principal;
use crate::replay::{Rejection, ReplayCache};

/// The maximum size of a token. Active Directory's tickets list group memberships, and reach 48,000 bytes.
pub const TOKEN_BYTES_MAX: usize = 64 << 10;

/// Ticket flags (RFC 4120, section 5.3).
const INVALID: u32 = 1 << (31 - 7);
const TRANSIT_CHECKED: u32 = 1 << (31 - 12);

/// Why a server rejected a client. The message is for the server's log, not for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcceptError {
    /// A token is not a valid message for this step of the exchange.
    #[error("the client's token is not valid for Kerberos (GSSAPI), or was modified in transit")]
    Malformed,
    /// The ticket is for another service, which does not share this server's key.
    #[error(
        "the client's ticket is for {requested}, and no key of this server, {expected}, decrypts it: connect to \
         the host name in the server's principal, or correct the client's service name"
    )]
    #[non_exhaustive]
    WrongService {
        /// The service that the ticket names.
        requested: Principal,
        /// The service that this server is.
        expected: Principal,
    },
    /// No key in the keytab decrypts the ticket.
    #[error(
        "no key in the keytab decrypts the ticket for {service} (key version {version}, encryption type {etype}): \
         export the current key to the keytab, or have the client obtain a new ticket"
    )]
    #[non_exhaustive]
    NoKey {
        /// The service that the ticket names.
        service: Principal,
        /// The key version (kvno) that the ticket names, or 0.
        version: i64,
        /// The IANA number of the ticket's encryption type.
        etype: i64,
    },
    /// The ticket or a session key does not use AES.
    #[error(
        "the ticket uses encryption type {etype}, but only AES (17 to 20) is supported: enable AES for the client \
         and the service in the KDC"
    )]
    #[non_exhaustive]
    UnsupportedEncryption {
        /// The IANA number of the encryption type.
        etype: i64,
    },
    /// The ticket has expired.
    #[error(
        "the ticket of {client} expired {ago_s} s ago: renew it with kinit, or check this server's clock"
    )]
    #[non_exhaustive]
    Expired {
        /// The ticket's owner.
        client: Principal,
        /// Seconds since the ticket's end.
        ago_s: i64,
    },
    /// The ticket is genuine but may not be used.
    #[error("the ticket of {client} cannot be used: {why}")]
    #[non_exhaustive]
    Unusable {
        /// The ticket's owner.
        client: Principal,
        /// The reason, and what to do.
        why: &'static str,
    },
    /// The clocks of the client and the server differ by too much.
    #[error(
        "clock skew too great: the clock of {client} differs from this server's by {skew_s} s, and clockskew allows \
         {allowed_s} s: synchronize the clocks"
    )]
    #[non_exhaustive]
    ClockSkew {
        /// The ticket's owner.
        client: Principal,
        /// The client's time minus the server's, in seconds.
        skew_s: i64,
        /// The limit in seconds.
        allowed_s: i64,
    },
    /// The authenticator was used before.
    #[error("the token of {client} is a replay: it may have been recorded on the network; use TLS")]
    #[non_exhaustive]
    Replayed {
        /// The ticket's owner.
        client: Principal,
    },
    /// The replay cache is full.
    #[error(
        "cannot accept {client} because the replay cache is full: find the clients that reconnect in a loop, or \
         lower clockskew"
    )]
    #[non_exhaustive]
    Overloaded {
        /// The ticket's owner.
        client: Principal,
    },
    /// The client requires SASL integrity or confidentiality.
    #[error(
        "{client} requires a SASL security layer, which is not supported: set its QOP to auth, and use TLS"
    )]
    #[non_exhaustive]
    SecurityLayer {
        /// The ticket's owner.
        client: Principal,
    },
}

impl AcceptError {
    /// Returns the owner of the ticket, if the ticket was genuine.
    pub fn client(&self) -> Option<&Principal> {
        match self {
            Self::Expired { client, .. }
            | Self::Unusable { client, .. }
            | Self::ClockSkew { client, .. }
            | Self::Replayed { client }
            | Self::Overloaded { client }
            | Self::SecurityLayer { client } => Some(client),
            _ => None,
        }
    }
}

/// Verifies the tickets of clients. One server has one acceptor, because it contains the replay cache.
#[derive(Debug)]
pub struct Acceptor {
    service: Option<Principal>,
    skew_s: i64,
    replays: Mutex<ReplayCache>,
}

/// An exchange that waits for the client's next token.
#[derive(Debug)]
pub struct Accepting {
    client: Principal,
    context: Context,
    has_offered: bool,
}

/// The result of one step of an exchange.
#[derive(Debug)]
#[non_exhaustive]
pub enum Progress {
    /// Send this token, and pass the client's response to [`Accepting::next`].
    Challenge(Vec<u8>, Box<Accepting>),
    /// The client is this principal.
    Authenticated(Principal),
}

/// The decrypted part of a ticket.
struct Granted<'a> {
    flags: u32,
    key: (i64, &'a [u8]),
    client: Principal,
    has_transited: bool,
    start_s: i64,
    end_s: i64,
}

/// A decrypted authenticator.
struct Stated<'a> {
    client: Principal,
    gss_flags: u32,
    time_s: i64,
    fraction_us: i64,
    subkey: Option<(i64, &'a [u8])>,
    sequence: u32,
}

impl Acceptor {
    /// Creates an acceptor for `service`, or with `None` for every service in the keytab. `clock_skew` is how much the
    /// clocks of clients and the KDC may differ from this server's.
    pub fn new(service: Option<Principal>, clock_skew: Duration) -> Self {
        Self {
            service,
            skew_s: u32::try_from(clock_skew.as_secs())
                .unwrap_or(u32::MAX)
                .into(),
            replays: Mutex::default(),
        }
    }

    /// Verifies a client's first token. `now_us` is in microseconds since 1970.
    ///
    /// # Errors
    ///
    /// [`AcceptError`]: the client is rejected.
    pub fn accept(
        &self,
        keytab: &Keytab,
        token: &[u8],
        now_us: i64,
    ) -> Result<Progress, AcceptError> {
        use AcceptError::Malformed;
        let (service, ticket, authenticator) = decode_request(token).ok_or(Malformed)?;
        let ticket = self.open(keytab, service, &ticket)?;
        let granted = Granted::decode(&ticket).ok_or(Malformed)?;
        let session_key = key_of(granted.key)?;
        let stated = authenticator.decrypt(&session_key, usage::AUTHENTICATOR);
        let stated = stated.as_deref().and_then(Stated::decode);
        let stated = stated.filter(|stated| stated.client == granted.client);
        let stated = stated.ok_or(Malformed)?;
        self.check_validity(&granted, &stated, now_us / US_PER_S)?;
        let key = stated.subkey.map_or(Ok(session_key.clone()), key_of)?;
        self.check_replay(&stated, authenticator.ciphertext, now_us / US_PER_S)?;
        let mut accepting = Box::new(Accepting {
            client: granted.client,
            context: Context {
                key,
                is_acceptor_subkey: false,
                acceptor_sequence: stated.sequence,
                initiator_sequence: stated.sequence,
                checks_sequence: stated.gss_flags & (gss::REPLAY | gss::SEQUENCE) != 0,
            },
            has_offered: false,
        });
        Ok(match stated.gss_flags & gss::MUTUAL {
            0 => accepting.offer(),
            _ => Progress::Challenge(accepting.prove(&session_key, &stated), accepting),
        })
    }

    /// Decrypts a ticket. Only the key shows that a ticket is for this server, as in Java.
    ///
    /// The service name and the key version are hints, because nothing protects them from modification. In Active
    /// Directory, all service names of an account share its key, and keytabs often have a wrong version.
    fn open(
        &self,
        keytab: &Keytab,
        service: Principal,
        ticket: &Encrypted<'_>,
    ) -> Result<Vec<u8>, AcceptError> {
        let is_listed = || keytab.principals().any(|it| it.is_service(&service));
        let owner = self
            .service
            .as_ref()
            .or_else(|| is_listed().then_some(&service));
        let opened = keytab
            .service_keys(owner)
            .find_map(|key| ticket.decrypt(key, usage::TICKET));
        let etype = ticket.etype;
        opened.ok_or_else(|| match &self.service {
            _ if Etype::of(etype).is_none() => AcceptError::UnsupportedEncryption { etype },
            Some(expected) if !expected.is_service(&service) => AcceptError::WrongService {
                requested: service,
                expected: expected.clone(),
            },
            _ => AcceptError::NoKey {
                service,
                version: ticket.version.unwrap_or(0),
                etype,
            },
        })
    }

    /// RFC 4120, section 3.2.3.
    fn check_validity(
        &self,
        granted: &Granted<'_>,
        stated: &Stated<'_>,
        now_s: i64,
    ) -> Result<(), AcceptError> {
        let client = granted.client.clone();
        let skew_s = stated.time_s - now_s;
        if skew_s.abs() > self.skew_s {
            return Err(AcceptError::ClockSkew {
                client,
                skew_s,
                allowed_s: self.skew_s,
            });
        }
        let ago_s = now_s - granted.end_s;
        if ago_s > self.skew_s {
            return Err(AcceptError::Expired { client, ago_s });
        }
        let why = if granted.start_s - now_s > self.skew_s {
            "it is not valid yet: synchronize the clocks of the KDC and this server"
        } else if granted.flags & INVALID != 0 {
            "it is postdated: validate it with kinit -v"
        } else if granted.has_transited && granted.flags & TRANSIT_CHECKED == 0 {
            "the KDC has not approved the realms that it passed through: configure [capaths] in the KDC"
        } else if client.components() == ["WELLKNOWN", "ANONYMOUS"] {
            "it is anonymous: log in as a named principal"
        } else {
            return Ok(());
        };
        Err(AcceptError::Unusable { client, why })
    }

    fn check_replay(
        &self,
        stated: &Stated<'_>,
        ciphertext: &[u8],
        now_s: i64,
    ) -> Result<(), AcceptError> {
        /// Concurrent logins read the clock at slightly different times, and the clock may be set back.
        const MARGIN_S: i64 = 30;
        let time_us = stated.time_s * US_PER_S + stated.fraction_us;
        let mut replays = self.replays.lock().unwrap_or_else(PoisonError::into_inner);
        replays.sweep((now_s - self.skew_s - MARGIN_S).saturating_mul(US_PER_S));
        let admitted = replays.admit(&stated.client, time_us, ciphertext);
        admitted.map_err(|rejection| {
            let client = stated.client.clone();
            match rejection {
                Rejection::Replayed => AcceptError::Replayed { client },
                Rejection::Full => AcceptError::Overloaded { client },
            }
        })
    }
}

impl Accepting {
    /// Returns the principal in the ticket. It is not authenticated until the exchange is complete.
    pub fn client(&self) -> &Principal {
        &self.client
    }

    /// Takes the client's next token.
    ///
    /// # Errors
    ///
    /// [`AcceptError`]: the client is rejected.
    pub fn next(self: Box<Self>, token: &[u8]) -> Result<Progress, AcceptError> {
        if !self.has_offered && token.is_empty() {
            return Ok(self.offer());
        }
        if !self.has_offered || token.len() > TOKEN_BYTES_MAX {
            return Err(AcceptError::Malformed);
        }
        // The selection ends with an authorization identity. It is ignored, as in ZooKeeper: a client is its principal.
        let selection = self.context.unwrap(Side::Initiator, token);
        let client = self.client;
        match gss::has_no_layer(&selection.ok_or(AcceptError::Malformed)?) {
            true => Ok(Progress::Authenticated(client)),
            false => Err(AcceptError::SecurityLayer { client }),
        }
    }

    fn offer(mut self: Box<Self>) -> Progress {
        self.has_offered = true;
        Progress::Challenge(self.context.wrap(Side::Acceptor, &gss::NO_LAYER), self)
    }

    /// Switches to a fresh key, and returns the AP-REP that carries it.
    fn prove(&mut self, session_key: &Key, stated: &Stated<'_>) -> Vec<u8> {
        let context = &mut self.context;
        context.key = Key::random(context.key.etype());
        context.is_acceptor_subkey = true;
        context.acceptor_sequence = messages::random_number();
        let subkey = messages::typed(context.key.etype().number(), context.key.bytes());
        let part = asn1::fields([
            (0, asn1::time(stated.time_s)),
            (1, asn1::integer(stated.fraction_us)),
            (2, subkey),
            (3, asn1::integer(context.acceptor_sequence)),
        ]);
        let part = asn1::application(tag::ENC_AP_REP_PART, &part);
        let reply = asn1::fields([
            (0, asn1::integer(VERSION)),
            (1, asn1::integer(tag::AP_REP)),
            (2, messages::encrypt(session_key, usage::AP_REP, &part)),
        ]);
        gss::frame(gss::AP_REP, &asn1::application(tag::AP_REP, &reply))
    }
}

fn key_of((etype, bytes): (i64, &[u8])) -> Result<Key, AcceptError> {
    Key::new(etype, bytes).ok_or(AcceptError::UnsupportedEncryption { etype })
}

/// Returns the service, the ticket and the authenticator of an AP-REQ.
fn decode_request(token: &[u8]) -> Option<(Principal, Encrypted<'_>, Encrypted<'_>)> {
    if token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let request = Fields::of_message(tag::AP_REQ, gss::unframe(gss::AP_REQ, token)?)?;
    if request.get(0)?.integer()? != VERSION {
        return None;
    }
    let ticket = Fields::of_message(tag::TICKET, request.encoded(3)?)?;
    Some((
        messages::principal_at(&ticket, 1)?,
        Encrypted::decode(ticket.get(3)?)?,
        Encrypted::decode(request.get(4)?)?,
    ))
}

impl<'a> Granted<'a> {
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let fields = Fields::of_message(tag::ENC_TICKET_PART, bytes)?;
        let authenticated_s = fields.get(5)?.time_s()?;
        Some(Self {
            flags: fields.get(0)?.flags()?,
            key: messages::decode_typed(fields.get(1)?)?,
            client: messages::principal_at(&fields, 2)?,
            has_transited: !messages::decode_typed(fields.get(4)?)?.1.is_empty(),
            start_s: fields
                .optional(6, Value::time_s)?
                .unwrap_or(authenticated_s),
            end_s: fields.get(7)?.time_s()?,
        })
    }
}

impl<'a> Stated<'a> {
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let fields = Fields::of_message(tag::AUTHENTICATOR, bytes)?;
        let checksum = messages::decode_typed(fields.get(3)?);
        let (_, checksum) = checksum.filter(|(kind, _)| *kind == gss::CHECKSUM_TYPE)?;
        let fraction_us = fields.get(4)?.integer();
        Some(Self {
            client: messages::principal_at(&fields, 1)?,
            gss_flags: gss::flags_in(checksum)?,
            time_s: fields.get(5)?.time_s()?,
            // Some clients add a counter to keep timestamps unique, and exceed a second.
            fraction_us: fraction_us.filter(|us| u32::try_from(*us).is_ok())?,
            subkey: fields.optional(6, messages::decode_typed)?,
            sequence: fields.optional(7, messages::decode_sequence)?.unwrap_or(0),
        })
    }
}
