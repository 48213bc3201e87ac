//! The credentials that this server presents on its TLS ports.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Credentials, HttpTls, PeerTls, TlsError, follow};
use crate::config::{Config, TlsPortSettings};
use crate::system::network::tls::PlainClients;
use crate::system::tasks;

/// The credentials of each kind of port that needs any.
#[derive(Clone, Debug, Default)]
pub struct ServerTls {
    pub clients: Option<Arc<Credentials>>,
    pub peers: Option<Arc<PeerTls>>,
}

impl ServerTls {
    /// Loads the credentials. `addresses` are the addresses at which peers connect to this server.
    pub(crate) fn load(config: &Config, addresses: &[String]) -> Result<Self, TlsError> {
        let config = &config.tls;
        let load = |settings: &Option<TlsPortSettings>| -> Result<_, TlsError> {
            let settings = settings.as_ref();
            let credentials =
                settings.map(|settings| Credentials::load_at(settings, addresses.to_vec()));
            Ok(credentials.transpose()?.map(Arc::new))
        };
        let peers = load(&config.peers)?.map(|credentials| {
            Arc::new(PeerTls {
                credentials,
                is_dialled: config.quorum,
                plain: match config.quorum_port_unification {
                    true => PlainClients::Served,
                    false => PlainClients::Refused,
                },
            })
        });
        Ok(Self {
            clients: load(&config.client)?,
            peers,
        })
    }

    /// Returns these credentials together with those of the HTTP ports.
    pub(crate) fn with(&self, http: &HttpTls) -> CredentialSet {
        let peers = self.peers.as_ref().map(|peers| &peers.credentials);
        let all = self.clients.iter().chain(peers);
        let all = all.chain(&http.admin).chain(&http.metrics);
        CredentialSet(all.cloned().collect())
    }

    /// Reloads all files. An unusable file is reported, and the previous credentials stay in use.
    ///
    /// # Errors
    ///
    /// [`TlsError`] for the first file that cannot be used.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.with(&HttpTls::default()).reload()
    }

    /// Returns the earliest certificate expiry, in seconds since 1970.
    pub fn expires_at(&self) -> Option<i64> {
        self.with(&HttpTls::default()).expires_at()
    }
}

/// The credentials of several ports.
pub(crate) struct CredentialSet(Vec<Arc<Credentials>>);

impl CredentialSet {
    /// Reloads all of them, and returns the first error.
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let mut outcome = Ok(false);
        for credentials in &self.0 {
            match (credentials.reload(), &mut outcome) {
                (Ok(has_changed), Ok(changed)) => *changed |= has_changed,
                (Err(error), Ok(_)) => outcome = Err(error),
                (_, Err(_)) => {}
            }
        }
        outcome
    }

    pub(crate) fn expires_at(&self) -> Option<i64> {
        self.0.iter().filter_map(|it| it.expires_at()).min()
    }

    pub(crate) fn renewal_due_at(&self) -> Option<i64> {
        self.0.iter().filter_map(|it| it.renewal_due_at()).min()
    }

    /// Each failure appears once, although ports may share a file.
    pub(crate) fn reload_failures(&self) -> BTreeSet<String> {
        self.0.iter().filter_map(|it| it.reload_failure()).collect()
    }

    pub(crate) fn omissions(&self) -> BTreeSet<String> {
        self.0.iter().filter_map(|it| it.omission()).collect()
    }

    /// Reloads changed files until the guard is dropped.
    pub(crate) fn follow(&self) -> DropGuard {
        let stop = CancellationToken::new();
        for credentials in &self.0 {
            let following = follow(Arc::clone(credentials), stop.clone());
            tasks::spawn(following);
        }
        stop.drop_guard()
    }
}
