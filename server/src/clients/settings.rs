//! What the configuration says of clients.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use crate::security::authentication::Authentication;
use crate::security::authentication::kerberos::Kerberos;

/// So many of the longest requests of one connection may be under way.
const FRAMES_UNDER_WAY: usize = 4;

/// What a connection may ask for and hold.
#[derive(Clone, Debug)]
pub(super) struct ConnectionSettings {
    pub(super) frame_bytes_max: usize,
    pub(super) requests_per_connection_max: usize,
    /// How many bytes of requests one connection may have under way that are answered here: those for
    /// the log are admitted for all connections together.
    pub(super) request_bytes_per_connection_max: usize,
    pub(super) outbox_bytes_max: usize,
    pub(super) handshake_timeout: Duration,
    /// How long a client that has seen more than this server waits for it to catch up.
    pub(super) behind_patience: Duration,
    pub(super) session_timeout_min_ms: i32,
    pub(super) session_timeout_max_ms: i32,
    pub(super) recursive_delete_max: i32,
    pub(super) linearizable_reads: bool,
    pub(super) reconfig_enabled: bool,
    pub(super) zookeeper_passwords: bool,
    pub(super) authentication: Arc<Authentication>,
    /// One for all client ports, because it contains the replay cache.
    pub(super) kerberos: Option<Arc<Kerberos>>,
}

impl ConnectionSettings {
    pub(super) fn new(config: &Config, authentication: Arc<Authentication>) -> Self {
        let ms = |ms: u32| Duration::from_millis(ms.into());
        let i32_of = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
        Self {
            frame_bytes_max: config.frame_bytes_max as usize,
            requests_per_connection_max: config.requests_per_connection_max as usize,
            request_bytes_per_connection_max: FRAMES_UNDER_WAY * config.frame_bytes_max as usize,
            outbox_bytes_max: usize::try_from(config.outbox_bytes_max).unwrap_or(usize::MAX),
            handshake_timeout: ms(config.client_handshake_timeout_ms),
            behind_patience: ms(config.tick_ms),
            session_timeout_min_ms: i32_of(config.session_timeout_min_ms),
            session_timeout_max_ms: i32_of(config.session_timeout_max_ms),
            recursive_delete_max: i32_of(config.recursive_delete_max),
            linearizable_reads: config.linearizable_reads,
            reconfig_enabled: config.reconfig_enabled,
            zookeeper_passwords: config.zookeeper_session_passwords,
            authentication,
            kerberos: None,
        }
    }

    /// The session timeout a client gets: what it asked for, within the server's bounds.
    pub(super) fn grant_timeout(&self, asked_ms: i32) -> i32 {
        asked_ms.clamp(self.session_timeout_min_ms, self.session_timeout_max_ms)
    }
}
