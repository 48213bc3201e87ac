//! Where a client's tickets come from: a credential cache that `kinit` maintains, or a keytab.
//!
//! The files are read again for every new ticket, so a renewed cache or a rotated keytab needs no restart.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::cache::Cache;
use crate::cache_name::default_cache;
use crate::files::FileError;
use crate::kdc::Kdcs;
use crate::keytab::Keytab;
use crate::krb5_conf::Krb5Conf;
use crate::messages::{Ticket, US_PER_S};
use crate::principal::Principal;

const SERVICE_DEFAULT: &str = "zookeeper";
/// A remembered ticket is replaced this long before it expires.
const RENEW_BEFORE_S: i64 = 60;
/// Tickets for more hosts than this replace all remembered ones.
const HOSTS_MAX: usize = 256;

/// Why a client has no ticket.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TicketError {
    /// A keytab, credential cache or `krb5.conf` cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// A principal name is invalid.
    #[error("{name:?} is not a valid principal: write it as name@REALM or name/host@REALM")]
    #[non_exhaustive]
    InvalidName {
        /// The name as it was given.
        name: String,
    },
    /// The credential cache has no valid ticket-granting ticket.
    #[error("{} has no unexpired AES ticket for {client}: run kinit", cache.display())]
    #[non_exhaustive]
    NoTicket {
        /// The credential cache.
        cache: PathBuf,
        /// The principal that was to log in.
        client: Principal,
    },
    /// `krb5.conf` lists no KDC for a realm.
    #[error(
        "no KDC is known for the realm {realm:?}: add a kdc line under [realms] in krb5.conf (KRB5_CONFIG); KDCs are \
         not looked up in DNS"
    )]
    #[non_exhaustive]
    NoKdc {
        /// The realm.
        realm: String,
    },
    /// No KDC of a realm responded.
    #[error("cannot reach the KDC {kdc}: {source}: check that it is running and accepts TCP")]
    #[non_exhaustive]
    Unreachable {
        /// The last KDC that was tried.
        kdc: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The KDC refused to issue a ticket.
    #[error("the KDC refused {client} a ticket for {service} (error {code}): {}", explain(*code))]
    #[non_exhaustive]
    Rejected {
        /// The principal that requested the ticket.
        client: Principal,
        /// The service that it requested.
        service: Principal,
        /// The error code (RFC 4120, section 7.5.9).
        code: i64,
    },
    /// The KDC's reply cannot be decrypted, or does not answer the request.
    #[error(
        "the KDC's reply to the request for {service} is invalid or uses another key: check that the keytab has the \
         current key, and that AES is enabled"
    )]
    #[non_exhaustive]
    InvalidReply {
        /// The service that was requested.
        service: Principal,
    },
}

fn explain(code: i64) -> &'static str {
    match code {
        6 => "the client is unknown: check its principal",
        7 => {
            "the service is unknown: connect to the host name in the server's principal, or set the service name"
        }
        14 => "there is no common encryption type: enable AES for the client and the service",
        1 | 18 | 23 => "the account is expired or locked: contact the KDC's administrator",
        24 | 25 | 31 => "the key is wrong: export the current key to the keytab, or run kinit",
        32 => "the ticket has expired: run kinit",
        33 | 37 => "clock skew too great: synchronize this host's clock with the KDC's",
        _ => "see the KDC's log",
    }
}

impl TicketError {
    /// Returns true if retrying can succeed without a change on this host.
    pub fn is_transient(&self) -> bool {
        const SERVICE_UNAVAILABLE: i64 = 29;
        match self {
            Self::Rejected { code, .. } => *code == SERVICE_UNAVAILABLE,
            _ => matches!(self, Self::Unreachable { .. }),
        }
    }
}

/// The settings of a Kerberos login.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KerberosLogin {
    keytab: Option<PathBuf>,
    cache: Option<PathBuf>,
    principal: Option<String>,
    service: Option<String>,
    config: Option<PathBuf>,
}

impl KerberosLogin {
    /// Logs in with the tickets that `kinit` obtained. The cache is the one in `KRB5CCNAME`, or else
    /// `default_ccache_name` in `krb5.conf`, or else `/tmp/krb5cc_UID`.
    pub fn from_default_cache() -> Self {
        Self::default()
    }

    /// Logs in with the tickets in this credential cache file.
    pub fn from_cache(path: impl Into<PathBuf>) -> Self {
        Self {
            cache: Some(path.into()),
            ..Self::default()
        }
    }

    /// Logs in with a keytab. New tickets are obtained as needed, so this suits long-running services.
    pub fn from_keytab(path: impl Into<PathBuf>) -> Self {
        Self {
            keytab: Some(path.into()),
            ..Self::default()
        }
    }

    /// Sets the client's principal, which is case-sensitive. The default is the owner of the cache, or the principal
    /// with the newest key in the keytab.
    #[must_use]
    pub fn principal(mut self, principal: impl Into<String>) -> Self {
        self.principal = Some(principal.into());
        self
    }

    /// Sets the servers' service name, which is `zookeeper` by default. A name without `/` is completed with the host
    /// that the client connects to. A full principal, such as `zookeeper/ensemble@EXAMPLE.COM`, applies to all servers.
    #[must_use]
    pub fn service(mut self, service: impl Into<String>) -> Self {
        self.service = Some(service.into());
        self
    }

    /// Sets the path of `krb5.conf`. The default is `KRB5_CONFIG`, or else `/etc/krb5.conf`.
    #[must_use]
    pub fn config(mut self, path: impl Into<PathBuf>) -> Self {
        self.config = Some(path.into());
        self
    }

    /// Returns the client's principal, if one was set.
    pub fn principal_name(&self) -> Option<&str> {
        self.principal.as_deref()
    }

    fn service_at(
        &self,
        host: &str,
        conf: &Krb5Conf,
        client: &Principal,
    ) -> Result<Principal, TicketError> {
        let service = self.service.as_deref().unwrap_or(SERVICE_DEFAULT);
        let name = match (service.split_once('/'), service.split_once('@')) {
            (Some(_), _) => service.to_owned(),
            (None, Some((service, realm))) => format!("{service}/{host}@{realm}"),
            (None, None) => format!("{service}/{host}"),
        };
        let host = name.split_once('/').map_or(host, |(_, host)| host);
        parse(&name, conf.realm_of(host).or(Some(client.realm())))
    }

    fn ticket_by_keytab(
        &self,
        path: &Path,
        host: &str,
        kdcs: &Kdcs<'_>,
    ) -> Result<Ticket, TicketError> {
        let named = self.principal.as_deref();
        let named = named.map(|name| parse(name, kdcs.conf.default_realm()));
        let named = named.transpose()?;
        let keytab = Keytab::read_for_client(path, named.as_ref())?;
        let client = named.as_ref().or_else(|| keytab.principals().next());
        let client = client.ok_or_else(|| FileError::new(path, "it is empty: export it again"))?;
        let service = self.service_at(host, kdcs.conf, client)?;
        kdcs.ticket_for(kdcs.log_in(client, &keytab)?, &service)
    }

    fn ticket_by_cache(&self, host: &str, kdcs: &Kdcs<'_>) -> Result<Ticket, TicketError> {
        let cache = self.cache.clone();
        let cache = cache.unwrap_or_else(|| default_cache(kdcs.conf));
        let Cache { client, tickets } = Cache::read(&cache)?;
        let client = match &self.principal {
            Some(name) => parse(name, Some(client.realm()))?,
            None => client,
        };
        let service = self.service_at(host, kdcs.conf, &client)?;
        let valid_for = |service: &Principal| {
            let is_valid = |it: &&Ticket| it.client == client && it.end_s > kdcs.now_us / US_PER_S;
            let mut valid = tickets.iter().filter(is_valid);
            valid.rfind(|it| it.service == *service).cloned()
        };
        let granting = valid_for(&Principal::ticket_granting(client.realm(), client.realm()));
        // A stored ticket may predate a key rotation, so it is only the fallback.
        match (granting, valid_for(&service)) {
            (Some(granting), stored) => kdcs
                .ticket_for(granting, &service)
                .or_else(|error| stored.ok_or(error)),
            (None, Some(stored)) => Ok(stored),
            (None, None) => Err(TicketError::NoTicket { cache, client }),
        }
    }
}

fn parse(name: &str, realm: Option<&str>) -> Result<Principal, TicketError> {
    Principal::parse(name, realm).ok_or_else(|| TicketError::InvalidName {
        name: name.to_owned(),
    })
}

/// Obtains the tickets of one login, and remembers them until shortly before they expire.
#[derive(Debug)]
pub struct Credentials {
    login: KerberosLogin,
    tickets: Mutex<HashMap<String, Ticket>>,
    failed_kdcs: Mutex<BTreeSet<String>>,
}

impl Credentials {
    /// Creates credentials without reading any file.
    pub fn new(login: KerberosLogin) -> Self {
        Self {
            login,
            tickets: Mutex::default(),
            failed_kdcs: Mutex::default(),
        }
    }

    /// Returns a ticket for the server at `host`. `now_us` is in microseconds since 1970.
    ///
    /// This function blocks while it reads files and contacts the KDC. The host name is not canonicalized through DNS,
    /// which an attacker could forge.
    ///
    /// # Errors
    ///
    /// [`TicketError`]: no ticket could be obtained.
    pub fn ticket_for(&self, host: &str, now_us: i64) -> Result<Ticket, TicketError> {
        let lasts = |ticket: &Ticket, for_s: i64| ticket.end_s - now_us / US_PER_S > for_s;
        let known = self.tickets().get(host).cloned();
        if let Some(ticket) = known.as_ref().filter(|it| lasts(it, RENEW_BEFORE_S)) {
            return Ok(ticket.clone());
        }
        let obtained = self.obtain(&host.trim_end_matches('.').to_ascii_lowercase(), now_us);
        let ticket = obtained.or_else(|error| known.filter(|it| lasts(it, 0)).ok_or(error))?;
        let mut tickets = self.tickets();
        if tickets.len() >= HOSTS_MAX {
            tickets.clear();
        }
        tickets.insert(host.to_owned(), ticket.clone());
        Ok(ticket)
    }

    /// Forgets all tickets, for example because a server has rejected one.
    pub fn forget(&self) {
        self.tickets().clear();
    }

    fn obtain(&self, host: &str, now_us: i64) -> Result<Ticket, TicketError> {
        let conf = &Krb5Conf::load(self.login.config.as_deref())?;
        let kdcs = Kdcs {
            conf,
            now_us,
            failed: &self.failed_kdcs,
        };
        match &self.login.keytab {
            Some(path) => self.login.ticket_by_keytab(path, host, &kdcs),
            None => self.login.ticket_by_cache(host, &kdcs),
        }
    }

    fn tickets(&self) -> MutexGuard<'_, HashMap<String, Ticket>> {
        self.tickets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
