//! The port for etcd's clients: `etcdPort`, `etcd.*`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::Config;
use super::error::ConfigError;
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::settings::Settings;
use super::value::list;

/// The highest value of `etcd.requestBytesMax`: a quarter of the largest log entry.
pub(super) const REQUEST_BYTES_LIMIT: i64 = 64 << 20;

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

/// The settings of the etcd API that were added after [`EtcdConfig`] was frozen.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EtcdOptions {
    /// `etcd.name`.
    pub name: Option<String>,
    /// `etcd.reconfigEnabled`: whether etcd clients may change the members.
    pub reconfig_enabled: bool,
    /// `etcd.listenUrls`: further addresses for clients.
    pub listeners: Vec<EtcdListener>,
    /// `etcd.metricsUrls`: addresses for probes and scrapes only.
    pub metrics_listeners: Vec<EtcdListener>,
    /// `etcd.corsOrigins`.
    pub cors_origins: Vec<String>,
    /// `etcd.retentionMs`. `None` leaves compaction to clients.
    pub retention: Option<Duration>,
    /// `etcd.txnOpsMax`.
    pub txn_ops_max: usize,
    /// `etcd.requestBytesMax`.
    pub request_bytes_max: usize,
    /// `etcd.tokenTtlMs`.
    pub token_ttl: Duration,
    /// `etcd.quotaLikeEtcd`.
    pub quota_like_etcd: bool,
}

/// An address that the etcd API listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EtcdListener {
    pub address: SocketAddr,
    /// Whether it accepts only TLS, configured by the `ssl.*` keys.
    pub tls: bool,
}

impl EtcdOptions {
    pub(super) fn new(set: &Settings) -> Result<Self, ConfigError> {
        const RECONFIG: &str = "etcd.reconfigEnabled";
        if set.is(RECONFIG) && !set.is("reconfigEnabled") {
            return Err(set.place(RECONFIG).invalid("requires reconfigEnabled=true"));
        }
        let name = set.set_text("etcd.name").filter(|name| !name.is_empty());
        Ok(Self {
            name: name.map(str::to_owned),
            reconfig_enabled: set.is(RECONFIG),
            listeners: listeners(set, "etcd.listenUrls")?,
            metrics_listeners: listeners(set, "etcd.metricsUrls")?,
            cors_origins: list(set.set_text("etcd.corsOrigins").unwrap_or_default()).collect(),
            retention: set.bound("etcd.retentionMs").map(Duration::from_millis),
            txn_ops_max: set.number("etcd.txnOpsMax"),
            request_bytes_max: set.number("etcd.requestBytesMax"),
            token_ttl: Duration::from_millis(set.number("etcd.tokenTtlMs")),
            quota_like_etcd: set.is("etcd.quotaLikeEtcd"),
        })
    }
}

fn listeners(set: &Settings, key: &'static str) -> Result<Vec<EtcdListener>, ConfigError> {
    let listener = |url: String| {
        let invalid = |why: &str| set.place(key).invalid(format!("{url} {why}"));
        let (tls, authority) = split_url(&url).ok_or_else(|| invalid("is not a valid URL"))?;
        if set.last("etcdPort").is_none() {
            return Err(invalid("requires etcdPort"));
        }
        if tls && !set.is("etcd.tls") {
            return Err(invalid("requires etcd.tls=true"));
        }
        let address = authority.parse().ok().or_else(|| {
            let resolved = super::lookup::addresses(authority).ok()?;
            resolved.min_by_key(SocketAddr::is_ipv6)
        });
        let address =
            address.ok_or_else(|| invalid("does not resolve: check the host and the port"))?;
        Ok(EtcdListener { address, tls })
    };
    list(set.set_text(key).unwrap_or_default())
        .map(listener)
        .collect()
}

/// Returns whether the scheme is `https`, and `host:port`.
fn split_url(url: &str) -> Option<(bool, &str)> {
    let (scheme, authority) = url.trim_end_matches('/').split_once("://")?;
    authority.rsplit_once(':')?.1.parse::<u16>().ok()?;
    matches!(scheme, "http" | "https").then_some((scheme == "https", authority))
}

pub(super) fn listen_urls(entry: &Entry) -> Checked {
    match list(&entry.value).find(|url| split_url(url).is_none()) {
        None => Ok((Value::Text(entry.value.clone()), None)),
        Some(url) => Err(entry.invalid(format!(
            "{url:?} is not a URL with a port, such as http://127.0.0.1:2379"
        ))),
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
