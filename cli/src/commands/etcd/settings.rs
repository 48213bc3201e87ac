//! Translates etcd's flags into the keys of `zoo.cfg`. The configuration checks most values, and its errors name the flag.

use std::fmt::{self, Display};
use std::fs;
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_server::config::Override;
use quorate_server::system::network::unix::PEER_PREFIX;

use super::flags::Flags;
use super::tls::SelfSigned;
use crate::Failure;

/// How a member of etcd differs from a server of `quorate serve`.
const DEFAULTS: [(&str, &str); 9] = [
    ("quorate.zookeeperPortEnabled", "false"),
    ("standaloneEnabled", "false"),
    ("reconfigEnabled", "true"),
    ("etcd.reconfigEnabled", "true"),
    ("etcd.corsOrigins", "*"),
    ("etcd.quotaLikeEtcd", "true"),
    ("maxClientCnxns", "0"),
    // Clients of a server without a quorum move on after three seconds, as etcd's watches do.
    ("tickTime", "1000"),
    ("syncLimit", "3"),
];

/// The range of `quorate.heartbeatMs`.
const HEARTBEAT_MS: (i64, i64) = (20, 200);
const DEFAULT_PEER_PORT: u16 = 2380;
const QUOTA_UNLIMITED: i64 = 1 << 50;
const TLS_1_3_SUITES: &str =
    "TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256";

fn is_supported_suite(name: &str) -> bool {
    let prefixes = ["TLS_ECDHE_ECDSA_WITH_", "TLS_ECDHE_RSA_WITH_", "TLS_"];
    let cipher = prefixes.iter().find_map(|it| name.strip_prefix(it));
    // TLS 1.2 has the same three ciphers.
    let mut supported = TLS_1_3_SUITES.split(',');
    cipher.is_some_and(|cipher| supported.any(|it| it.strip_prefix("TLS_") == Some(cipher)))
}

/// A URL of etcd's flags.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Url {
    /// With brackets if it is an IPv6 address.
    pub(super) host: String,
    pub(super) port: u16,
    tls: bool,
    /// The path of a Unix socket. If it has the form `NAME:PORT`, these are the host and the port, which are otherwise
    /// `localhost` and 0.
    socket: Option<String>,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let parse = || {
            let (scheme, address) = text.trim_end_matches('/').split_once("://")?;
            let parts = address.rsplit_once(':');
            let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
            let (host, port, socket) = match scheme {
                "http" | "https" => match parts? {
                    ("", port) => ("0.0.0.0".to_owned(), port, None),
                    (host, port) => (host.to_ascii_lowercase(), port, None),
                },
                "unix" | "unixs" => {
                    let is_name = |name: &str| !name.is_empty() && !name.contains(['/', ':']);
                    let named = parts.filter(|(name, _)| is_name(name));
                    let (name, port) = named.unwrap_or(("localhost", 0));
                    (name.to_owned(), port, Some(address.to_owned()))
                }
                _ => return None,
            };
            let tls = scheme.ends_with('s');
            Some(Self {
                host,
                port,
                tls,
                socket,
            })
        };
        parse().ok_or_else(|| {
            format!("{text} is not a URL of the form http://HOST:PORT, https://HOST:PORT, unix://PATH or unixs://PATH")
        })
    }

    /// Returns the host and the port for a `server.N` line. Port 0 stands for etcd's default, where no peer will find the member.
    pub(super) fn peer_address(&self) -> Result<(String, u16), String> {
        match (&self.socket, self.port) {
            (None, 0) => Ok((self.host.clone(), DEFAULT_PEER_PORT)),
            (None, port) => Ok((self.host.clone(), port)),
            (Some(_), 0) => Err(format!(
                "{self} is not a peer URL: name a socket in the working directory, as in unix://NAME:2380"
            )),
            (Some(_), port) => Ok((format!("{PEER_PREFIX}{}", self.host), port)),
        }
    }

    /// Returns true if the URLs are known to name different endpoints. As in etcd, a host is judged by what it resolves to. A
    /// name that does not resolve yet, or only to this machine's loopback interface, shows no difference.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        let rest = |url: &Self| (url.tls, url.port, url.socket.clone());
        if self == other || rest(self) != rest(other) {
            return self != other;
        }
        let addresses = |url: &Self| {
            let found = (&*url.host, url.port)
                .to_socket_addrs()
                .into_iter()
                .flatten();
            let is_alias = |ip: &IpAddr| ip.is_loopback() && url.host.parse::<IpAddr>().is_err();
            let found: Vec<IpAddr> = found.map(|it| it.ip()).collect();
            if found.is_empty() {
                tracing::warn!(
                    "cannot resolve {url}: assuming that {self} and {other} are the same address"
                );
            }
            Some(found).filter(|found| url.host == "localhost" || !found.iter().all(is_alias))
        };
        let both = addresses(self).zip(addresses(other));
        both.is_some_and(|(ours, theirs)| !ours.iter().any(|ip| theirs.contains(ip)))
    }

    /// Returns true if a peer on another machine cannot connect to the host of a `server.N` line.
    pub(super) fn is_local_host(host: &str) -> bool {
        let ip = host.parse::<IpAddr>();
        host.starts_with(PEER_PREFIX)
            || host == "localhost"
            || ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
    }
}

impl Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secure = if self.tls { "s" } else { "" };
        match &self.socket {
            Some(path) => write!(f, "unix{secure}://{path}"),
            None => write!(f, "http{secure}://{}:{}", self.host, self.port),
        }
    }
}

pub(super) fn urls(flags: &Flags, name: &str) -> Result<Vec<Url>, Failure> {
    let mut urls = Vec::new();
    for text in flags.list(name) {
        let url = Url::parse(text).map_err(|why| flags.invalid(name, why))?;
        // As in etcd, a repeated URL counts once.
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

fn joined(urls: &[Url]) -> String {
    urls.iter()
        .map(Url::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

fn localhost(port: u16) -> Url {
    Url {
        host: "localhost".to_owned(),
        port,
        tls: false,
        socket: None,
    }
}

/// Where this server listens for its peers.
pub(super) struct PeerUrls {
    pub(super) listened: Url,
    /// `None` if the flag is missing, which etcd allows once a member has data.
    pub(super) advertised: Option<Url>,
    /// All listen URLs, of which `listened` is the first.
    all_listened: Vec<Url>,
}

impl PeerUrls {
    /// The URL of a new member that `--initial-cluster` does not name.
    pub(super) fn own(&self) -> Url {
        match (&self.advertised, &self.listened.socket) {
            (Some(advertised), _) => advertised.clone(),
            (None, Some(_)) => self.listened.clone(),
            (None, None) => localhost(self.listened.port),
        }
    }

    /// Returns true if the system picks the port, which peers therefore cannot know.
    pub(super) fn has_random_port(&self) -> bool {
        self.listened.socket.is_none() && self.listened.port == 0
    }

    /// Returns true if the listen URLs show that a peer can be on another machine.
    ///
    /// `etcdctl member update` can have published such an address, although the flags advertise none. A wildcard does not count
    /// if the flags name the advertised URL.
    pub(super) fn listens_for_other_machines(&self) -> bool {
        self.all_listened.iter().any(|url| {
            let host = url.host.trim_matches(['[', ']']);
            let is_wildcard = host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
            let is_remote = match is_wildcard {
                true => self.advertised.is_none(),
                false => !Url::is_local_host(host),
            };
            is_remote && url.socket.is_none() && url.port != 0
        })
    }
}

pub(super) struct Translation {
    pub(super) data_dir: PathBuf,
    /// Where the links to certificates and the self-signed ones go.
    pub(super) key_dir: PathBuf,
    pub(super) peer: PeerUrls,
    /// All settings except the members.
    pub(super) overrides: Vec<Override>,
    /// Warnings for the log.
    pub(super) notes: Vec<String>,
    /// Symbolic links to make, with their targets.
    links: Vec<(PathBuf, PathBuf)>,
    /// Targets of links that may have to be created first.
    self_signed: Vec<SelfSigned>,
}

pub(super) fn name(flags: &Flags) -> &str {
    flags.get("name").unwrap_or("default")
}

/// `key_dir` replaces the data directory as the place for certificates.
pub(super) fn translate(flags: &Flags, key_dir: Option<&Path>) -> Result<Translation, Failure> {
    let data_dir = flags.get("data-dir").map(str::to_owned);
    let data_dir = data_dir.unwrap_or_else(|| format!("{}.etcd", name(flags)));
    let all_listened = urls(flags, "listen-peer-urls")?;
    let listened = all_listened.first().cloned();
    let mut translation = Translation {
        data_dir: PathBuf::from(&data_dir),
        key_dir: key_dir.unwrap_or(Path::new(&data_dir)).to_owned(),
        peer: PeerUrls {
            listened: listened.unwrap_or_else(|| localhost(DEFAULT_PEER_PORT)),
            advertised: urls(flags, "initial-advertise-peer-urls")?
                .into_iter()
                .next(),
            all_listened,
        },
        overrides: Vec::new(),
        notes: Vec::new(),
        links: Vec::new(),
        self_signed: Vec::new(),
    };
    for (key, value) in DEFAULTS {
        translation.set(key, value, "quorate etcd".to_owned());
    }
    translation.set("dataDir", data_dir, flags.source("data-dir"));
    translation.set("etcd.name", name(flags), flags.source("name"));
    for (flag, key) in [
        ("wal-dir", "dataLogDir"),
        ("max-txn-ops", "etcd.txnOpsMax"),
        ("max-request-bytes", "etcd.requestBytesMax"),
        ("cors", "etcd.corsOrigins"),
    ] {
        if let Some(value) = flags.get(flag) {
            translation.set(key, value, flags.source(flag));
        }
    }
    translation.add_numbers(flags)?;
    translation.add_tokens(flags);
    const GATEWAY: &str = "enable-grpc-gateway";
    if flags.get(GATEWAY).is_some() && matches!(flags.is_on(GATEWAY), Ok(false)) {
        translation.set("etcd.gatewayEnabled", false, flags.source(GATEWAY));
    }
    translation.add_compaction(flags)?;
    translation.add_client_urls(flags)?;
    translation.add_peer_urls(flags)?;
    translation.add_restrictions(flags);
    for setting in &flags.settings {
        let Some((key, value)) = setting.split_once('=') else {
            bail!(Usage: "--set {setting:?}: expected KEY=VALUE, with a key of zoo.cfg");
        };
        translation.set(key.to_owned().leak(), value, format!("--set {key}"));
    }
    Ok(translation)
}

fn number(flags: &Flags, name: &str) -> Result<Option<i64>, Failure> {
    let parse = |text: &str| {
        text.parse()
            .map_err(|_| flags.invalid(name, "expected an integer"))
    };
    flags.get(name).map(parse).transpose()
}

fn duration(flags: &Flags, name: &str, text: &str) -> Result<Duration, Failure> {
    let parsed = humantime::parse_duration(text);
    parsed.map_err(|_| flags.invalid(name, "expected a duration, such as 5s or 1h30m"))
}

impl Translation {
    pub(super) fn set(&mut self, key: &'static str, value: impl Display, name: String) {
        let value = value.to_string();
        self.overrides.push(Override { key, value, name });
    }

    /// In etcd, 0 stands for the default.
    fn add_numbers(&mut self, flags: &Flags) -> Result<(), Failure> {
        let positive = |name| Ok::<_, Failure>(number(flags, name)?.filter(|it| *it != 0));
        if let Some(bytes) = positive("quota-backend-bytes")? {
            let bytes = if bytes < 0 { QUOTA_UNLIMITED } else { bytes };
            self.set(
                "etcd.quotaBytes",
                bytes,
                flags.source("quota-backend-bytes"),
            );
        }
        if let Some(seconds) = positive("auth-token-ttl")? {
            let ms = seconds.saturating_mul(1000);
            self.set("etcd.tokenTtlMs", ms, flags.source("auth-token-ttl"));
        }
        if let Some(given) = positive("heartbeat-interval")? {
            let (ms, source) = (
                given.clamp(HEARTBEAT_MS.0, HEARTBEAT_MS.1),
                flags.source("heartbeat-interval"),
            );
            if ms != given {
                self.notes.push(format!(
                    "{source} is outside the supported range: using {ms} ms"
                ));
            }
            self.set("quorate.heartbeatMs", ms, source);
        }
        // etcd's snapshot is a marker, and ours writes the whole store, so its count would cost far more here.
        if positive("snapshot-count")?.is_some() {
            let source = flags.source("snapshot-count");
            self.notes.push(format!(
                "{source} has no effect: a snapshot writes the whole store; to change how often, use --set snapCount=N"
            ));
        }
        const PROGRESS: &str = "watch-progress-notify-interval";
        if let Some(text) = flags.get(PROGRESS).filter(|text| *text != "0") {
            let ms = duration(flags, PROGRESS, text)?.as_millis();
            if ms > 0 {
                self.set(
                    "etcd.progressIntervalMs",
                    ms.max(100),
                    flags.source(PROGRESS),
                );
            }
        }
        Ok(())
    }

    /// Takes the lifetime of a JWT, which overrides `--auth-token-ttl` as in etcd. The tokens themselves are always the ensemble's.
    fn add_tokens(&mut self, flags: &Flags) {
        const TOKEN: &str = "auth-token";
        let (options, source) = (flags.list(TOKEN), flags.source(TOKEN));
        if options.first() != Some(&"jwt") {
            if options.first().is_some_and(|kind| *kind != "simple") {
                self.notes
                    .push(format!("{source} has no effect: expected simple or jwt"));
            }
            return;
        }
        if let Some(ttl) = options.iter().rev().find_map(|it| it.strip_prefix("ttl=")) {
            match humantime::parse_duration(ttl) {
                Ok(ttl) => self.set(
                    "etcd.tokenTtlMs",
                    ttl.as_millis().clamp(1000, 1 << 50),
                    source.clone(),
                ),
                Err(_) => self.notes.push(format!(
                    "{source}: ignoring ttl={ttl}: expected a duration, such as 24h"
                )),
            }
        }
        self.notes.push(format!(
            "{source}: only ttl is used, and each use of a token restarts it; tokens are signed by the ensemble and are not \
             JWTs, and JWTs from other issuers are rejected"
        ));
    }

    fn add_compaction(&mut self, flags: &Flags) -> Result<(), Failure> {
        const RETENTION: &str = "auto-compaction-retention";
        let (text, source) = (flags.get(RETENTION).unwrap_or("0"), flags.source(RETENTION));
        match flags.get("auto-compaction-mode") {
            Some("revision") => self.set("etcd.revisionsKept", text, source),
            None | Some("periodic") => {
                let retention = match text.parse::<u32>() {
                    Ok(hours) => Duration::from_hours(hours.into()),
                    Err(_) => duration(flags, RETENTION, text)?,
                };
                self.set("etcd.retentionMs", retention.as_millis(), source);
            }
            Some(_) => {
                return Err(flags.invalid("auto-compaction-mode", "expected periodic or revision"));
            }
        }
        Ok(())
    }

    fn first_of<'a>(&mut self, flags: &'a Flags, name: &str) -> Option<&'a str> {
        let all = flags.list(name);
        if all.len() > 1 {
            let source = flags.source(name);
            self.notes
                .push(format!("{source}: only the first URL is used"));
        }
        all.first().copied()
    }

    fn add_client_urls(&mut self, flags: &Flags) -> Result<(), Failure> {
        const LISTEN: &str = "listen-client-urls";
        let mut listened = urls(flags, LISTEN)?;
        if listened.is_empty() {
            listened.push(localhost(2379));
        }
        listened.extend(urls(flags, "listen-client-http-urls")?);
        // `etcd.tls` applies to the first address, and the others can use TLS only if that one does.
        listened.sort_by_key(|url| !url.tls);
        let first = listened[0].clone();
        let source = flags.source(LISTEN);
        if first.socket.is_none() {
            listened.remove(0);
            let host = first.host.trim_matches(['[', ']']);
            self.set("etcdPortAddress", host, source.clone());
            self.set("etcdPort", first.port, source.clone());
        }
        self.set("etcd.tls", first.tls, source.clone());
        self.set("etcd.listenUrls", joined(&listened), source);
        let metrics = joined(&urls(flags, "listen-metrics-urls")?);
        self.set(
            "etcd.metricsUrls",
            metrics,
            flags.source("listen-metrics-urls"),
        );
        if let Some(url) = self.first_of(flags, "advertise-client-urls") {
            self.set("etcd.url", url, flags.source("advertise-client-urls"));
        }
        if !first.tls {
            self.note_unused_tls(
                flags,
                &[
                    "auto-tls",
                    "cert-file",
                    "trusted-ca-file",
                    "client-cert-auth",
                ],
                LISTEN,
            );
            return Ok(());
        }
        self.add_identity(flags, "", "ssl.keyStore.location")?;
        let authenticates = flags.is_on("client-cert-auth")?;
        match flags.get("trusted-ca-file") {
            Some(file) => {
                self.set(
                    "ssl.trustStore.location",
                    file,
                    flags.source("trusted-ca-file"),
                );
                if !authenticates {
                    self.notes.push(format!(
                        "{} requires client certificates, as in etcd; unlike in etcd, their common names also log users in",
                        flags.source("trusted-ca-file")
                    ));
                }
            }
            None if authenticates => {
                return Err(flags.invalid("client-cert-auth", "requires --trusted-ca-file"));
            }
            None => self.set("ssl.clientAuth", "none", "quorate etcd".to_owned()),
        }
        self.add_protocols(flags, ["ssl.enabledProtocols", "ssl.ciphersuites"])
    }

    fn add_peer_urls(&mut self, flags: &Flags) -> Result<(), Failure> {
        const LISTEN: &str = "listen-peer-urls";
        self.first_of(flags, "initial-advertise-peer-urls");
        let tls = self.peer.listened.tls;
        let urls = urls(flags, LISTEN)?.into_iter();
        let (listened, unused): (Vec<Url>, Vec<Url>) = urls.partition(|url| url.tls == tls);
        if !unused.is_empty() {
            self.notes.push(format!(
                "{}: ignoring {}, because all peers use TLS or none does, as the first URL says",
                flags.source(LISTEN),
                joined(&unused)
            ));
        }
        self.set(
            "etcd.peerListenUrls",
            joined(&listened),
            flags.source(LISTEN),
        );
        if self
            .peer
            .advertised
            .as_ref()
            .is_some_and(|url| url.tls != tls)
        {
            let why = format!("the scheme differs from that of {}", flags.source(LISTEN));
            return Err(flags.invalid("initial-advertise-peer-urls", why));
        }
        if !tls {
            self.note_unused_tls(
                flags,
                &[
                    "peer-auto-tls",
                    "peer-cert-file",
                    "peer-trusted-ca-file",
                    "peer-client-cert-auth",
                ],
                LISTEN,
            );
            return Ok(());
        }
        self.set("sslQuorum", true, flags.source(LISTEN));
        self.add_identity(flags, "peer-", "ssl.quorum.keyStore.location")?;
        self.add_peer_trust(flags)?;
        const SKIP: &str = "peer-skip-client-san-verification";
        self.set(
            "ssl.quorum.clientHostnameVerification",
            !flags.is_on(SKIP)?,
            flags.source(SKIP),
        );
        self.add_protocols(
            flags,
            ["ssl.quorum.enabledProtocols", "ssl.quorum.ciphersuites"],
        )
    }

    fn note_unused_tls(&mut self, flags: &Flags, names: &[&str], listen: &str) {
        for name in names
            .iter()
            .filter(|name| flags.get(name).is_some_and(|it| it != "false"))
        {
            let (source, listen) = (flags.source(name), flags.source(listen));
            self.notes
                .push(format!("{source} has no effect: {listen} has no https URL"));
        }
    }

    /// The server looks for a key beside its certificate, so files with unrelated names are linked to such a pair.
    fn add_identity(
        &mut self,
        flags: &Flags,
        prefix: &str,
        key: &'static str,
    ) -> Result<(), Failure> {
        let file = |flag: &str| {
            let path = flags
                .get(flag)
                .ok_or_else(|| flags.invalid(flag, "is required with an https URL"))?;
            let opened = fs::File::open(path).and_then(|_| std::path::absolute(path));
            opened.map_err(|error| flags.invalid(flag, error))
        };
        let certificate_flag = format!("{prefix}cert-file");
        let (mut certificate, private_key) = match self.self_signed(flags, prefix)? {
            Some(own) => {
                let files = (own.certificate.clone(), own.key.clone());
                self.self_signed.push(own);
                files
            }
            None => (
                file(&certificate_flag)?,
                file(&format!("{prefix}key-file"))?,
            ),
        };
        if private_key != certificate && private_key != certificate.with_extension("key") {
            let link = self.key_dir.join(format!("{prefix}tls.crt"));
            self.links.push((link.with_extension("key"), private_key));
            self.links.push((link.clone(), certificate));
            certificate = link;
        }
        self.set(key, certificate.display(), flags.source(&certificate_flag));
        Ok(())
    }

    fn add_protocols(
        &mut self,
        flags: &Flags,
        [protocols, suites]: [&'static str; 2],
    ) -> Result<(), Failure> {
        let version = |flag, default| match flags.get(flag) {
            None => Ok(default),
            Some("TLS1.2") => Ok(2),
            Some("TLS1.3") => Ok(3),
            Some(_) => Err(flags.invalid(flag, "expected TLS1.2 or TLS1.3")),
        };
        let versions = version("tls-min-version", 2)?..=version("tls-max-version", 3)?;
        if versions.is_empty() {
            return Err(flags.invalid("tls-min-version", "is above --tls-max-version"));
        }
        let versions: Vec<String> = versions.map(|minor| format!("TLSv1.{minor}")).collect();
        self.set(
            protocols,
            versions.join(","),
            flags.source("tls-min-version"),
        );
        // Go has two names for these suites, and does not let the list restrict TLS 1.3.
        let standard = |name: &str| match name.ends_with("_POLY1305") {
            true => format!("{name}_SHA256"),
            false => name.to_owned(),
        };
        let named: Vec<String> = flags
            .list("cipher-suites")
            .into_iter()
            .map(standard)
            .collect();
        for name in named.iter().filter(|name| !is_supported_suite(name)) {
            let source = flags.source("cipher-suites");
            let note = format!("{source}: ignoring {name}, which is unknown or not supported");
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        if !named.is_empty() {
            let all = format!("{},{TLS_1_3_SUITES}", named.join(","));
            self.set(suites, all, flags.source("cipher-suites"));
        }
        Ok(())
    }

    /// Makes the self-signed certificates and the links of [`Self::add_identity`] in the data directory.
    pub(super) fn link_keys(&mut self) -> Result<(), Failure> {
        self.self_signed.iter().try_for_each(SelfSigned::create)?;
        for (link, target) in self.links.drain(..) {
            // A check makes its links elsewhere, but fails for a file that is in the way of the real one.
            let real = self.data_dir.join(link.file_name().unwrap_or_default());
            if real.exists() && !real.is_symlink() {
                bail!(DataDirectory: "cannot create the link {}: a file has that name: rename the file", real.display());
            }
            relink(&link, &target).map_err(
                |error| failure!(DataDirectory: "cannot create the link {}: {error}: check --data-dir", link.display()),
            )?;
        }
        Ok(())
    }
}

fn relink(link: &Path, target: &Path) -> io::Result<()> {
    match fs::read_link(link) {
        Ok(found) if found == target => return Ok(()),
        Ok(_) => fs::remove_file(link)?,
        Err(_) => {}
    }
    std::os::unix::fs::symlink(target, link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lifetime_of_a_jwt_becomes_that_of_a_token() {
        for (words, expected) in [
            (
                "--auth-token=jwt,pub-key=a,sign-method=RS256,ttl=24h",
                Some("86400000"),
            ),
            (
                "--auth-token=jwt,ttl=1.5h --auth-token-ttl=7",
                Some("5400000"),
            ),
            ("--auth-token=simple --auth-token-ttl=7", Some("7000")),
            ("--auth-token=jwt,ttl=long", None),
        ] {
            let flags = Flags::read(
                words.split(' ').map(Into::into).collect(),
                std::iter::empty(),
            );
            let overrides = translate(&flags.unwrap(), None).unwrap().overrides;
            let ttl = overrides.iter().rfind(|it| it.key == "etcd.tokenTtlMs");
            assert_eq!(ttl.map(|it| it.value.as_str()), expected, "{words}");
        }
    }
}
