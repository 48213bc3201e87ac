//! The port for etcd's clients: `etcdPort`, `etcd.*`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use super::Config;
use super::error::ConfigError;
use super::exposure::ZOOKEEPER_PORT_ENABLED;
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::raw::RawSettings;
use super::value::list;
use crate::system::network::unix::PEER_PREFIX;

/// The highest value of `etcd.requestBytesMax`: a quarter of the largest log entry.
pub(super) const REQUEST_BYTES_LIMIT: i64 = 64 << 20;
const METRICS_URLS: &str = "etcd.metricsUrls";
const RECONFIG: &str = "etcd.reconfigEnabled";

/// The settings of the etcd API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdSettings {
    /// `None` if the API is disabled.
    pub address: Option<SocketAddr>,
    /// Whether a Unix socket enables the API in place of `etcdPort`, so that `address` is not bound.
    pub is_without_port: bool,
    pub tls: bool,
    /// Further TCP addresses for clients.
    pub listeners: Vec<EtcdListener>,
    /// TCP addresses for probes and scrapes only.
    pub metrics_listeners: Vec<EtcdListener>,
    /// The Unix sockets of both kinds.
    pub sockets: Vec<EtcdSocket>,
    pub peer_listeners: Vec<ListenAddress>,
    pub listens_before_bootstrap: bool,
    pub is_new_cluster: bool,
    /// Overrides [`Config::etcd_url`].
    pub url: Option<String>,
    pub name: Option<String>,
    pub reconfig_enabled: bool,
    pub gateway_enabled: bool,
    pub cors_origins: Vec<String>,
    pub quota_bytes: u64,
    pub quota_like_etcd: bool,
    /// If this and `retention` are `None`, only clients compact.
    pub revisions_kept: Option<u64>,
    pub retention: Option<Duration>,
    pub progress_interval_ms: u32,
    pub txn_ops_max: usize,
    pub request_bytes_max: usize,
    pub token_ttl: Duration,
}

impl EtcdSettings {
    /// `clients` are the ZooKeeper client ports, without and with TLS.
    pub(super) fn new(
        set: &RawSettings,
        clients: (SocketAddr, Option<SocketAddr>),
    ) -> Result<Self, ConfigError> {
        let address = match (set.set_number("etcdPort"), set.last("etcdPortAddress")) {
            (Some(port), None) => Some(SocketAddr::new(clients.0.ip(), port)),
            (Some(_), Some(_)) => Some(set.address("etcdPortAddress", "etcdPort")?),
            (None, Some(host)) => {
                return Err(host.place.invalid("this address has no port: set etcdPort"));
            }
            (None, None) => first_socket(set).map(|_| (Ipv4Addr::LOCALHOST, 0).into()),
        };
        let is_taken = |port: &u16| {
            *port != 0
                && set.is(ZOOKEEPER_PORT_ENABLED)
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
        if set.is(RECONFIG) && !set.is("reconfigEnabled") {
            return Err(set.place(RECONFIG).invalid("requires reconfigEnabled=true"));
        }
        let name = set.set_text("etcd.name").filter(|name| !name.is_empty());
        let socket = first_socket(set).filter(|_| set.last("etcdPort").is_none());
        let mut sockets = Vec::new();
        let peer_listeners = addresses(set, "etcd.peerListenUrls")?.into_iter();
        Ok(Self {
            address,
            is_without_port: socket.is_some(),
            tls: set.is("etcd.tls"),
            listeners: listeners(set, "etcd.listenUrls", &mut sockets)?,
            metrics_listeners: listeners(set, METRICS_URLS, &mut sockets)?,
            sockets,
            peer_listeners: peer_listeners.map(|(address, _)| address).collect(),
            listens_before_bootstrap: set.is("etcd.listenBeforeBootstrap"),
            is_new_cluster: set.is("etcd.newCluster"),
            url: set.set_text("etcd.url").map(str::to_owned).or(socket),
            name: name.map(str::to_owned),
            reconfig_enabled: set.is(RECONFIG),
            gateway_enabled: set.is("etcd.gatewayEnabled"),
            cors_origins: list(set.set_text("etcd.corsOrigins").unwrap_or_default()).collect(),
            quota_bytes: set.number("etcd.quotaBytes"),
            quota_like_etcd: set.is("etcd.quotaLikeEtcd"),
            revisions_kept: set.bound("etcd.revisionsKept"),
            retention: set.bound("etcd.retentionMs").map(Duration::from_millis),
            progress_interval_ms: set.number("etcd.progressIntervalMs"),
            txn_ops_max: set.number("etcd.txnOpsMax"),
            request_bytes_max: set.number("etcd.requestBytesMax"),
            token_ttl: Duration::from_millis(set.number("etcd.tokenTtlMs")),
        })
    }

    /// Returns true if the system picks every peer port, so that this server is not at the address in its line.
    pub(crate) fn has_random_peer_ports(&self) -> bool {
        let is_random = |it: &ListenAddress| matches!(it, ListenAddress::Tcp(at) if at.port() == 0);
        !self.peer_listeners.is_empty() && self.peer_listeners.iter().all(is_random)
    }
}

/// A Unix socket that the etcd API listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EtcdSocket {
    pub path: PathBuf,
    pub tls: bool,
    pub is_for_metrics: bool,
}

/// What a URL says to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// An address that the etcd API listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EtcdListener {
    pub address: SocketAddr,
    /// Whether it accepts only TLS, configured by the `ssl.*` keys.
    pub tls: bool,
}

/// Returns the TCP addresses for clients in `key`, and adds its Unix sockets to `sockets`.
fn listeners(
    set: &RawSettings,
    key: &'static str,
    sockets: &mut Vec<EtcdSocket>,
) -> Result<Vec<EtcdListener>, ConfigError> {
    let mut listeners = Vec::new();
    for (address, tls) in addresses(set, key)? {
        let invalid = |why: &str| set.place(key).invalid(format!("{address} {why}"));
        if set.last("etcdPort").is_none() && first_socket(set).is_none() {
            return Err(invalid("requires etcdPort"));
        }
        if tls && !set.is("etcd.tls") {
            return Err(invalid("uses TLS, which requires etcd.tls=true"));
        }
        match address {
            ListenAddress::Tcp(address) => listeners.push(EtcdListener { address, tls }),
            ListenAddress::Unix(path) => sockets.push(EtcdSocket {
                path,
                tls,
                is_for_metrics: key == METRICS_URLS,
            }),
        }
    }
    Ok(listeners)
}

/// Resolves the URLs in `key`, and returns with each whether it uses TLS.
fn addresses(
    set: &RawSettings,
    key: &'static str,
) -> Result<Vec<(ListenAddress, bool)>, ConfigError> {
    let address = |url: String| {
        let invalid = |why: &str| set.place(key).invalid(format!("{url} {why}"));
        if let Some((tls, path)) = split_socket_url(&url) {
            return Ok((ListenAddress::Unix(path.into()), tls));
        }
        let (tls, authority) = split_url(&url).ok_or_else(|| invalid("is not a valid URL"))?;
        let address = authority.parse().ok().or_else(|| {
            let resolved = super::lookup::addresses(authority).ok()?;
            resolved.min_by_key(SocketAddr::is_ipv6)
        });
        let address =
            address.ok_or_else(|| invalid("does not resolve: check the host and the port"))?;
        Ok((ListenAddress::Tcp(address), tls))
    };
    list(set.set_text(key).unwrap_or_default())
        .map(address)
        .collect()
}

/// Returns the URL of the first Unix socket for clients.
fn first_socket(set: &RawSettings) -> Option<String> {
    list(set.set_text("etcd.listenUrls")?).find(|url| split_socket_url(url).is_some())
}

/// Returns whether the scheme is `https`, and `host:port`.
fn split_url(url: &str) -> Option<(bool, &str)> {
    let (scheme, authority) = url.trim_end_matches('/').split_once("://")?;
    authority.rsplit_once(':')?.1.parse::<u16>().ok()?;
    matches!(scheme, "http" | "https").then_some((scheme == "https", authority))
}

/// Returns whether the scheme is `unixs`, and the path.
fn split_socket_url(url: &str) -> Option<(bool, &str)> {
    let (scheme, path) = url.split_once("://")?;
    (matches!(scheme, "unix" | "unixs") && !path.is_empty()).then_some((scheme == "unixs", path))
}

pub(super) fn listen_urls(entry: &Entry) -> Checked {
    match list(&entry.value).find(|url| split_url(url).or(split_socket_url(url)).is_none()) {
        None => Ok((Value::Text(entry.value.clone()), None)),
        Some(url) => Err(entry.invalid(format!(
            "{url:?} is not a URL with a port, such as http://127.0.0.1:2379, or of a socket, such as unix:///run/etcd.sock"
        ))),
    }
}

impl Config {
    /// Returns the URL that this server advertises to etcd clients if it listens on `port`.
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
                .filter(|host| !host.starts_with(PEER_PREFIX))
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
    let is_socket = split_socket_url(url).is_some_and(|(_, path)| !path.contains(','));
    match is_socket || host.is_some_and(|host| !host.is_empty() && !host.contains([',', '/', ' ']))
    {
        true => Ok((Value::Text(url.to_owned()), None)),
        false => Err(entry.invalid(format!(
            "{} is not a single URL, such as http://zk1:2379",
            entry.quoted()
        ))),
    }
}
