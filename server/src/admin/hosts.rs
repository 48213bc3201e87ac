//! Decides which `Host` headers the admin port accepts, as a defence against DNS rebinding.
//!
//! A web page can point its own DNS name at this port, and then read responses as if they were its own. The browser
//! still sends that name as `Host`. So a request is safe if it uses a name that no outsider can control.

use std::net::IpAddr;

use axum::http::{HeaderMap, header};

use crate::config::Config;

/// Domains that public DNS does not delegate (RFC 6761, RFC 6762, RFC 8375, ICANN's `internal`), the conventional
/// `localdomain`, and Kubernetes' `svc`.
const PRIVATE_SUFFIXES: [&str; 6] = [
    ".localhost",
    ".localdomain",
    ".local",
    ".home.arpa",
    ".internal",
    ".svc",
];

#[derive(Debug)]
pub(super) enum AllowedHosts {
    Any,
    /// These names, in lower case, besides IP addresses and private names.
    Only(Vec<String>),
}

impl AllowedHosts {
    pub(super) fn new(config: &Config) -> Self {
        let listed = &config.admin.allowed_hosts;
        let address = config.admin.address;
        let is_exposed = address.is_some_and(|address| !address.ip().is_loopback());
        // The names of a port that other machines reach cannot be known unless they are listed.
        if listed.iter().any(|name| name == "*") || listed.is_empty() && is_exposed {
            return Self::Any;
        }
        let addresses = config.members.iter().flat_map(|member| &member.addresses);
        let names = listed.iter().chain(addresses.map(|address| &address.host));
        Self::Only(names.map(|name| name_of(name)).collect())
    }

    pub(super) fn allow(&self, headers: &HeaderMap) -> bool {
        // A browser always sends the header.
        let (Self::Only(names), Some(host)) = (self, headers.get(header::HOST)) else {
            return true;
        };
        let name = name_of(&String::from_utf8_lossy(host.as_bytes()));
        name.parse::<IpAddr>().is_ok()
            || !name.contains('.')
            || PRIVATE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            || names.contains(&name)
            || is_from_proxy(headers)
    }
}

/// Recognizes a reverse proxy that passes its own name on. A page can forge `X-Forwarded-For`, but neither `Via` nor
/// `Sec-Fetch-Site`. Browsers send the latter to a public name only over TLS, and this port's certificate is not valid
/// for an outsider's name.
fn is_from_proxy(headers: &HeaderMap) -> bool {
    headers.contains_key("x-forwarded-for")
        && (headers.contains_key(header::VIA) || headers.contains_key("sec-fetch-site"))
}

/// Returns the name or address in `host`, in lower case and without a port, brackets or a final dot.
fn name_of(host: &str) -> String {
    let name = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => host.split(':').next(),
    };
    name.unwrap_or(host)
        .trim_end_matches('.')
        .to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(lines: &str, host: &str, more: &[&'static str]) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zoo.cfg");
        std::fs::write(&file, format!("dataDir=/nowhere\nclientPort=2181\n{lines}")).unwrap();
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        for name in more {
            headers.insert(*name, "x".parse().unwrap());
        }
        AllowedHosts::new(&Config::load(Some(&file), &[]).unwrap().0).allow(&headers)
    }

    #[test]
    fn only_names_that_no_outsider_controls_are_allowed_by_default() {
        let private = "127.0.0.1:8080 10.0.0.1 [::1]:8080 [::ffff:10.0.0.1] localhost:8080 localhost.localdomain zk-0 zk.ns.svc \
                       zk-0.zk.ns.svc.cluster.local.:8080 HOST.DOCKER.INTERNAL";
        for host in private.split(' ') {
            assert!(allows("", host, &[]), "{host}");
        }
        let public = "a.example a.example.:8080 localhost.a.example 127.0.0.1.a.example a.svc.example a.notlocal";
        for host in public.split(' ') {
            assert!(!allows("", host, &[]), "{host}");
        }
    }

    #[test]
    fn public_names_are_allowed_by_the_configuration() {
        for (lines, is_allowed) in [
            ("admin.allowedHosts=b.example, A.example:8080", true),
            ("admin.allowedHosts=*", true),
            ("server.1=a.example:2888:3888", true),
            ("admin.serverAddress=0.0.0.0", true),
            (
                "admin.serverAddress=0.0.0.0\nadmin.allowedHosts=b.example",
                false,
            ),
        ] {
            assert_eq!(allows(lines, "a.example:80", &[]), is_allowed, "{lines}");
        }
    }

    #[test]
    fn a_proxy_is_recognized_only_by_headers_that_a_page_cannot_set() {
        assert!(!allows("", "a.example", &["x-forwarded-for"]));
        assert!(allows(
            "",
            "a.example",
            &["x-forwarded-for", "sec-fetch-site"]
        ));
        assert!(allows("", "a.example", &["x-forwarded-for", "via"]));
    }
}
