//! One version of a port's stores, made into the configurations for incoming and outgoing connections.

use std::sync::Arc;

use quorate_certificates::{Hosts, Purpose, Restrictions, Trust};
use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::sign::SingleCertAndKey;

use super::error::{StoreFault, TlsError};
use super::expiry::Lives;
use super::own::{Own, wrong_host};
use super::slot::{Slot, Stores};
use super::store::{Files, Shown};
use super::{acceptor, connector, not_safe, now, provider};
use crate::config::TlsPortSettings;

pub(super) struct InForce {
    pub(super) stores: Stores,
    pub(super) acceptor: Arc<rustls::ServerConfig>,
    pub(super) connector: Arc<rustls::ClientConfig>,
    /// The certificates of both trust stores.
    pub(super) trusted: Arc<[CertificateDer<'static>]>,
    pub(super) own: Own,
    /// The certificate of the key store for outgoing connections.
    outgoing: Option<CertificateDer<'static>>,
    /// One entry for each key store.
    pub(super) lives: Vec<(Slot, Lives)>,
    /// Why this server would reject a certificate of its own. Its peers usually trust the same CAs.
    refusal: Option<(Slot, String)>,
    /// When another certificate of a key store is the better one, in seconds since 1970.
    pub(super) better_from: Option<i64>,
    /// Set if a part of a trust store cannot be parsed.
    pub(super) omission: Option<String>,
}

/// A parsed trust store.
#[derive(Clone)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    trust: Arc<Trust>,
    omission: Option<String>,
}

impl Trusted {
    fn new(
        settings: &TlsPortSettings,
        restrictions: &Arc<Restrictions>,
        slot: Slot,
        files: Option<&Files>,
    ) -> Result<Self, TlsError> {
        let certificates = files.map(Files::trusted).transpose();
        let certificates = certificates
            .map_err(|fault| slot.error(settings, fault))?
            .unwrap_or_default();
        let trust = match settings.is_unauthenticated {
            true => Trust::unauthenticated(),
            false => Trust::new(certificates.clone(), not_safe(settings)),
        };
        if files.is_some() && trust.is_empty() {
            return Err(slot.error(settings, StoreFault::BadCertificate));
        }
        // Not an error: the unread part could only admit more clients, and servers have always started with such a file.
        let is_partial = trust.left_out() > 0 || !files.is_none_or(Files::is_whole);
        let omission = is_partial.then(|| {
            let name = slot.name(settings);
            format!("{name}: some certificates in the trust store cannot be parsed, and are not trusted: rewrite the file")
        });
        Ok(Self {
            certificates,
            trust: Arc::new(trust.restricted(Arc::clone(restrictions))),
            omission,
        })
    }

    fn refusal(&self, shown: &Shown, purpose: Purpose) -> Option<String> {
        let (first, others) = shown.identity.cert.split_first()?;
        let checked = self.trust.check(first, others, purpose, UnixTime::now());
        checked.err().map(|refusal| refusal.to_string())
    }
}

impl InForce {
    pub(super) fn new(
        settings: &TlsPortSettings,
        restrictions: &Arc<Restrictions>,
        stores: Stores,
    ) -> Result<Self, TlsError> {
        let server = stores
            .key
            .shown(&settings.key_store, Purpose::Server, now());
        let server = server.map_err(|fault| Slot::Key.error(settings, fault))?;
        let client = stores
            .outgoing_key
            .as_ref()
            .zip(settings.outgoing_key_store.as_ref());
        let client = client.map(|(files, store)| files.shown(store, Purpose::Client, now()));
        let client = client
            .transpose()
            .map_err(|fault| Slot::OutgoingKey.error(settings, fault))?;
        let provider = Arc::new(provider(settings)?);
        let incoming = Trusted::new(settings, restrictions, Slot::Trust, stores.trust.as_ref())?;
        let outgoing = match stores.outgoing_trust.as_ref() {
            None => incoming.clone(),
            files => Trusted::new(settings, restrictions, Slot::OutgoingTrust, files)?,
        };
        let (slot, connecting) = client
            .as_ref()
            .map_or((Slot::Key, &server), |it| (Slot::OutgoingKey, it));
        let refusal = outgoing
            .refusal(&server, Purpose::Server)
            .map(|why| (Slot::Key, why));
        let refusal = refusal.or_else(|| {
            incoming.refusal(connecting, Purpose::Server)?;
            Some((slot, incoming.refusal(connecting, Purpose::Client)?))
        });
        let presented = |it: &Shown| Arc::new(SingleCertAndKey::from(it.identity.clone()));
        let hosts = Hosts::new(outgoing.trust, settings.hostname_verification);
        Ok(Self {
            stores,
            acceptor: Arc::new(acceptor(
                settings,
                &incoming.trust,
                &presented(&server),
                &provider,
            )?),
            connector: Arc::new(connector(
                settings,
                hosts,
                &presented(connecting),
                &provider,
            )?),
            own: Own::new(server.identity.cert[0].clone(), &outgoing.certificates),
            outgoing: client.as_ref().map(|it| it.identity.cert[0].clone()),
            trusted: [incoming.certificates, outgoing.certificates]
                .concat()
                .into(),
            refusal,
            better_from: server
                .better_from
                .into_iter()
                .chain(connecting.better_from)
                .min(),
            omission: incoming.omission.or(outgoing.omission),
            lives: std::iter::once((Slot::Key, server.lives))
                .chain(client.map(|it| (slot, it.lives)))
                .collect(),
        })
    }

    /// Returns why clients or peers reject a certificate of this server, whichever CAs they trust.
    pub(super) fn fault(
        &self,
        settings: &TlsPortSettings,
        addresses: &[String],
    ) -> Option<TlsError> {
        let outgoing = self
            .outgoing
            .as_ref()
            .filter(|_| settings.client_hostname_verification);
        let (slot, fault) = self
            .lives
            .iter()
            .find_map(|(slot, lives)| Some((*slot, lives.fault(now())?)))
            .or_else(|| Some((Slot::Key, self.own.fault(settings, addresses)?)))
            .or_else(|| Some((Slot::OutgoingKey, wrong_host(outgoing?, addresses)?)))?;
        Some(slot.error(settings, fault))
    }

    /// Returns why peers with the same trust stores reject this server.
    pub(super) fn distrust(&self, settings: &TlsPortSettings) -> Option<TlsError> {
        let (slot, why) = self.refusal.clone().filter(|_| settings.is_for_peers())?;
        Some(slot.error(settings, StoreFault::NotBelieved(why)))
    }

    /// Logs the faults that do not prevent the use of the stores.
    pub(super) fn warn(&self, settings: &TlsPortSettings) {
        if let Some(omission) = &self.omission {
            tracing::warn!("{omission}");
        }
        if self.own.is_taken_for_an_authority(settings) {
            let fault = Slot::Trust.error(settings, StoreFault::NothingTrusted);
            tracing::warn!("{fault}");
        }
        if let Some(distrust) = self
            .distrust(settings)
            .filter(|_| settings.separates_directions())
        {
            tracing::warn!("{distrust}");
        }
        for (slot, files) in [
            (Slot::Key, Some(&self.stores.key)),
            (Slot::OutgoingKey, self.stores.outgoing_key.as_ref()),
        ] {
            if files.is_some_and(Files::is_public) {
                let name = slot.name(settings);
                tracing::warn!(
                    "{name}: the private key is world-readable: run chmod 600 on the file"
                );
            }
        }
    }
}
