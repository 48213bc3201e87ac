//! The port for etcd's clients: `etcdPort`, `etcd.*`.

use std::net::{IpAddr, SocketAddr};

use super::Config;
use super::error::ConfigError;
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::settings::Settings;

/// Where etcd's clients are answered, and what they may store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdConfig {
    /// `etcdPortAddress` and `etcdPort`. `None` without the latter.
    pub address: Option<SocketAddr>,
    /// `etcd.tls`: with the files and rules of `ssl.*`.
    pub tls: bool,
    /// `etcd.url`: see [`Config::etcd_url`].
    pub url: Option<String>,
    /// `etcd.quotaBytes`.
    pub quota_bytes: u64,
    /// `etcd.revisionsKept`. `None` leaves compaction to clients.
    pub revisions_kept: Option<u64>,
    /// `etcd.progressIntervalMs`.
    pub progress_interval_ms: u32,
}

impl EtcdConfig {
    /// `clients`: where ZooKeeper's connect, without TLS and with it.
    pub(super) fn new(
        set: &Settings,
        clients: (SocketAddr, Option<SocketAddr>),
    ) -> Result<Self, ConfigError> {
        let address = match (set.set_number("etcdPort"), set.last("etcdPortAddress")) {
            (Some(port), None) => Some(SocketAddr::new(clients.0.ip(), port)),
            (Some(_), Some(_)) => Some(set.address("etcdPortAddress", "etcdPort")?),
            (None, Some(host)) => {
                return Err(host.place.invalid("this address has no port: set etcdPort"));
            }
            (None, None) => None,
        };
        let is_taken = |port: &u16| {
            *port != 0
                && [Some(clients.0), clients.1]
                    .iter()
                    .flatten()
                    .any(|it| it.port() == *port)
        };
        if let (Some(port), Some(line)) = (
            address.map(|it| it.port()).filter(is_taken),
            set.last("etcdPort"),
        ) {
            return Err(line.place.invalid(format!(
                "port {port} is already the ZooKeeper client port: choose another, such as 2379"
            )));
        }
        Ok(Self {
            address,
            tls: set.is("etcd.tls"),
            url: set.set_text("etcd.url").map(str::to_owned),
            quota_bytes: set.number("etcd.quotaBytes"),
            revisions_kept: set.bound("etcd.revisionsKept"),
            progress_interval_ms: set.number("etcd.progressIntervalMs"),
        })
    }
}

impl Config {
    /// Where etcd's clients are told that this server is, if its port for them is `port`.
    pub fn etcd_url(&self, port: u16) -> String {
        let etcd = &self.etcd;
        let own = etcd
            .address
            .map(|address| address.ip())
            .filter(|ip| !ip.is_unspecified());
        let listed = || {
            self.this_member()?
                .addresses
                .first()
                .map(|address| address.host.clone())
        };
        let host = own.map(|ip| ip.to_string()).or_else(listed);
        let host = host.filter(|host| !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()));
        let host = match host.as_deref().unwrap_or("localhost") {
            host if host.contains(':') && !host.starts_with('[') => format!("[{host}]"),
            host => host.to_owned(),
        };
        let scheme = if etcd.tls { "https" } else { "http" };
        etcd.url
            .clone()
            .unwrap_or_else(|| format!("{scheme}://{host}:{port}"))
    }
}

pub(super) fn url(entry: &Entry) -> Checked {
    let url = entry.value.trim_end_matches('/');
    let host = url.strip_prefix("http://").or(url.strip_prefix("https://"));
    match host.is_some_and(|host| !host.is_empty() && !host.contains([',', '/', ' '])) {
        true => Ok((Value::Text(url.to_owned()), None)),
        false => Err(entry.invalid(format!(
            "{} is not a single URL, such as http://zk1:2379",
            entry.quoted()
        ))),
    }
}
