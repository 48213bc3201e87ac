//! The HTTP port for administrators and probes: `admin.*`.

use std::net::SocketAddr;

use super::error::ConfigError;
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::raw::RawSettings;
use super::tls::TlsPortSettings;
use super::{https, value};

/// ZooKeeper's.
pub const DEFAULT_ADMIN_PORT: u16 = 8080;

/// The settings of the admin port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminSettings {
    /// `None` if the port is disabled.
    pub address: Option<SocketAddr>,
    /// Set if the port accepts TLS.
    pub tls: Option<TlsPortSettings>,
    /// Whether it accepts nothing else.
    pub is_tls_only: bool,
    /// Further names for the `Host` header, or `*`. Empty if the key is not set.
    pub allowed_hosts: Vec<String>,
    /// Whether every request needs the key in the `admin-access` file.
    pub is_key_only: bool,
    /// Begins with a slash, and does not end in one.
    pub command_url: String,
    pub idle_timeout_ms: u32,
    pub snapshot_enabled: bool,
    pub restore_enabled: bool,
    /// The minimum time between two snapshots.
    pub rate_limit_ms: u32,
    pub console_enabled: bool,
}

impl AdminSettings {
    pub(super) fn new(set: &RawSettings) -> Result<Self, ConfigError> {
        let address = match set.is("admin.enableServer") {
            true => Some(set.address("admin.serverAddress", "admin.serverPort")?),
            false => None,
        };
        let tls = https::admin(set)?;
        Ok(Self {
            address,
            is_tls_only: tls.is_some() && set.is(https::FORCE_HTTPS),
            tls,
            allowed_hosts: allowed_hosts(set)?,
            is_key_only: set.is("quorate.adminKeyOnly"),
            command_url: set.text("admin.commandURL"),
            idle_timeout_ms: set.number("admin.idleTimeout"),
            snapshot_enabled: set.is("admin.snapshot.enabled"),
            restore_enabled: set.is("admin.restore.enabled"),
            rate_limit_ms: set.number("admin.rateLimiterIntervalInMS"),
            console_enabled: set.is("quorate.console"),
        })
    }
}

/// Rejects entries that could never match a `Host` header, such as a URL or a wildcard pattern.
fn allowed_hosts(set: &RawSettings) -> Result<Vec<String>, ConfigError> {
    const KEY: &str = "admin.allowedHosts";
    let names: Vec<String> = value::list(set.set_text(KEY).unwrap_or_default()).collect();
    let is_invalid = |name: &&String| *name != "*" && name.contains(['*', '/', ' ', '\t']);
    match names.iter().find(is_invalid) {
        Some(name) => Err(set.place(KEY).invalid(format!(
            "{name:?} is not a host name: list whole names separated by commas, or * for any name"
        ))),
        None => Ok(names),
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
