//! What this server shows at its ports that speak TLS.

use std::sync::Arc;

use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Credentials, PeerTls, TlsError, follow};
use crate::config::{Settings, TlsPortSettings};
use crate::system::network::tls::PlainClients;
use crate::system::tasks;

/// The credentials of each kind of port that needs any.
#[derive(Clone, Debug, Default)]
pub struct ServerTls {
    pub clients: Option<Arc<Credentials>>,
    pub peers: Option<Arc<PeerTls>>,
}

impl ServerTls {
    /// `addresses`: those at which the other servers look for this one.
    pub(crate) fn load(config: &Settings, addresses: &[String]) -> Result<Self, TlsError> {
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

    fn all(&self) -> impl Iterator<Item = &Arc<Credentials>> {
        let peers = self.peers.as_ref().map(|peers| &peers.credentials);
        self.clients.iter().chain(peers)
    }

    /// Reads all files again. What cannot be used changes nothing, and is told.
    ///
    /// # Errors
    ///
    /// [`TlsError`]: of the first that cannot be used.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let mut outcome = Ok(false);
        for credentials in self.all() {
            match (credentials.reload(), &mut outcome) {
                (Ok(has_changed), Ok(changed)) => *changed |= has_changed,
                (Err(error), Ok(_)) => outcome = Err(error),
                (_, Err(_)) => {}
            }
        }
        outcome
    }

    /// When the first certificate expires, in seconds since 1970.
    pub fn expires_at(&self) -> Option<i64> {
        let all = self
            .all()
            .filter_map(|credentials| credentials.expires_at());
        all.min()
    }

    /// When the first certificate should have been renewed, in seconds since 1970.
    pub fn renewal_due_at(&self) -> Option<i64> {
        let all = self.all();
        let all = all.filter_map(|credentials| credentials.renewal_due_at());
        all.min()
    }

    /// Takes changed files into use for as long as the guard is kept.
    pub(crate) fn follow(&self) -> DropGuard {
        let stop = CancellationToken::new();
        for credentials in self.all() {
            let following = follow(Arc::clone(credentials), stop.clone());
            tasks::spawn(following);
        }
        stop.drop_guard()
    }
}
