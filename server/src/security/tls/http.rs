//! The credentials of the admin port and the metrics port.

use std::sync::Arc;

use super::{Credentials, TlsError};
use crate::config::{Config, TlsPortSettings};
use crate::security::admin_credentials;

/// Apart from [`ServerTls`](super::ServerTls), which is released and gains no fields.
#[derive(Clone, Debug, Default)]
pub struct HttpTls {
    pub(crate) admin: Option<Arc<Credentials>>,
    pub(crate) metrics: Option<Arc<Credentials>>,
}

impl HttpTls {
    pub(crate) fn load(config: &Config) -> Result<Self, TlsError> {
        let metrics = config.metrics_https.as_ref();
        Ok(Self {
            admin: admin_credentials(&config.admin)?,
            metrics: metrics.map(|it| Self::of_port(&it.tls)).transpose()?,
        })
    }

    pub(crate) fn of_port(settings: &TlsPortSettings) -> Result<Arc<Credentials>, TlsError> {
        let loaded = Credentials::load_at(settings, Vec::new());
        Ok(Arc::new(loaded.map_err(|it| it.with_keys_of(settings))?))
    }
}
