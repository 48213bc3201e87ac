//! The HTTP port for administrators and probes: `admin.*`.

use std::net::SocketAddr;

use super::error::ConfigError;
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::settings::Settings;

/// ZooKeeper's.
pub const DEFAULT_ADMIN_PORT: u16 = 8080;

/// Where administrators, probes and their tools are answered, and what they may ask for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminConfig {
    /// `admin.serverAddress` and `admin.serverPort`, default 127.0.0.1:8080 (ZooKeeper: all addresses).
    /// `None`: `admin.enableServer=false`.
    pub address: Option<SocketAddr>,
    /// `admin.commandURL`, default `/commands`: begins with a slash, and does not end in one.
    pub command_url: String,
    /// `admin.idleTimeout`, milliseconds, default 30000: how long a connection may be silent.
    pub idle_timeout_ms: u32,
    /// `admin.snapshot.enabled`, default true.
    pub snapshot_enabled: bool,
    /// `admin.restore.enabled`, default true.
    pub restore_enabled: bool,
    /// `admin.rateLimiterIntervalInMS`, default 300000: one snapshot in so long.
    pub rate_limit_ms: u32,
    /// `quorate.console`, default true.
    pub console_enabled: bool,
}

impl AdminConfig {
    pub(super) fn new(set: &Settings) -> Result<Self, ConfigError> {
        let address = match set.is("admin.enableServer") {
            true => Some(set.address("admin.serverAddress", "admin.serverPort")?),
            false => None,
        };
        Ok(Self {
            address,
            command_url: set.text("admin.commandURL"),
            idle_timeout_ms: set.number("admin.idleTimeout"),
            snapshot_enabled: set.is("admin.snapshot.enabled"),
            restore_enabled: set.is("admin.restore.enabled"),
            rate_limit_ms: set.number("admin.rateLimiterIntervalInMS"),
            console_enabled: set.is("quorate.console"),
        })
    }
}

pub(super) fn command_url(entry: &Entry) -> Checked {
    let url = entry.value.trim_end_matches('/');
    let is_path = url.starts_with('/') && url.chars().all(|c| c.is_ascii_graphic());
    match is_path && !url.contains(['?', '#', '%']) {
        true => Ok((Value::Text(url.to_owned()), None)),
        false => Err(entry.invalid(format!(
            "{} is not a valid URL path prefix, such as /commands",
            entry.quoted()
        ))),
    }
}
