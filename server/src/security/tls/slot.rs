//! The stores that one port can have, and the keys that its errors name for each.

use super::error::{Role, StoreFault, TlsError};
use super::store::Files;
use crate::config::{Store, TlsPortSettings};

#[derive(Clone, Copy)]
pub(super) enum Slot {
    Key,
    Trust,
    /// Replaces `Key` on connections to peers.
    OutgoingKey,
    /// Replaces `Trust` on connections to peers.
    OutgoingTrust,
}

impl Slot {
    /// Returns the prefix of the store's keys, its role, and the store if it is set.
    fn of(self, settings: &TlsPortSettings) -> (&'static str, Role, Option<&Store>) {
        let prefix = settings.prefix();
        match self {
            Self::Key => (prefix, Role::KeyStore, Some(&settings.key_store)),
            Self::Trust => (
                settings.trust_prefix.unwrap_or(prefix),
                Role::TrustStore,
                settings.trust_store.as_ref(),
            ),
            Self::OutgoingKey => (
                "ssl.quorum.client.",
                Role::KeyStore,
                settings.outgoing_key_store.as_ref(),
            ),
            Self::OutgoingTrust => (
                prefix,
                Role::TrustStore,
                settings.outgoing_trust_store.as_ref(),
            ),
        }
    }

    pub(super) fn error(self, settings: &TlsPortSettings, fault: StoreFault) -> TlsError {
        let (prefix, role, store) = self.of(settings);
        let path = store.map(|store| store.path.clone()).unwrap_or_default();
        TlsError::of_store(settings.port, prefix, role, path, fault)
    }

    /// Returns the key and the path, with which a warning begins.
    pub(super) fn name(self, settings: &TlsPortSettings) -> String {
        let (prefix, role, store) = self.of(settings);
        let path = store.map(|store| store.path.clone()).unwrap_or_default();
        format!("{prefix}{role}.location: {}", path.display())
    }

    fn read(self, settings: &TlsPortSettings) -> Result<Option<Files>, TlsError> {
        let (_, role, store) = self.of(settings);
        let files = store.map(|store| Files::read(store, role));
        files
            .transpose()
            .map_err(|fault| self.error(settings, fault))
    }
}

/// The contents of all stores of one port.
#[derive(PartialEq, Eq)]
pub(super) struct Stores {
    pub(super) key: Files,
    pub(super) trust: Option<Files>,
    pub(super) outgoing_key: Option<Files>,
    pub(super) outgoing_trust: Option<Files>,
}

impl Stores {
    pub(super) fn read(settings: &TlsPortSettings) -> Result<Self, TlsError> {
        let key = Files::read(&settings.key_store, Role::KeyStore);
        Ok(Self {
            key: key.map_err(|fault| Slot::Key.error(settings, fault))?,
            trust: Slot::Trust.read(settings)?,
            outgoing_key: Slot::OutgoingKey.read(settings)?,
            outgoing_trust: Slot::OutgoingTrust.read(settings)?,
        })
    }
}
