//! etcd's flags for whom to trust: self-signed certificates, CAs for peers, revocation lists and allowed names.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_certificates::Certificate;
use quorate_server::storage::file::sync_name;
use quorate_server::system::clock::{Clock as _, SystemClock};
use quorate_server::system::ownership::{create_directories, inherit_owner};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};

use super::flags::Flags;
use super::settings::{Translation, urls};
use crate::Failure;
use crate::commands::certs;

/// The configuration rejects each of these keys if the port does not verify certificates.
const RESTRICTIONS: [(&str, &str); 6] = [
    ("client-crl-file", "ssl.crlFile"),
    ("client-cert-allowed-cn", "ssl.allowedCommonNames"),
    ("client-cert-allowed-hostname", "ssl.allowedHostnames"),
    ("peer-crl-file", "ssl.quorum.crlFile"),
    ("peer-cert-allowed-cn", "ssl.quorum.allowedCommonNames"),
    ("peer-cert-allowed-hostname", "ssl.quorum.allowedHostnames"),
];

/// Where Debian, Red Hat, SUSE, and Alpine and macOS keep the system's CA certificates.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

const VALIDITY: &str = "self-signed-cert-validity";
/// Keeps the expiry below the year 9999, which is the last that a certificate can have.
const VALIDITY_YEARS_MAX: u32 = 5000;

/// A self-signed certificate and its key, in the files that etcd uses. They may not exist before [`Self::create`].
pub(super) struct SelfSigned {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
    hosts: Vec<String>,
    days: u32,
    /// Both files exist, and the certificate has not expired.
    is_kept: bool,
}

/// `prefix` is empty for clients, and `peer-` for peers. As in etcd, a given certificate takes precedence.
fn is_self_signed(flags: &Flags, prefix: &str) -> Result<bool, Failure> {
    let is_given = |name| flags.get(&format!("{prefix}{name}")).is_some();
    Ok(flags.is_on(&format!("{prefix}auto-tls"))?
        && !is_given("cert-file")
        && !is_given("key-file"))
}

impl Translation {
    pub(super) fn add_restrictions(&mut self, flags: &Flags) {
        for (flag, key) in RESTRICTIONS {
            if let Some(value) = flags.get(flag) {
                self.set(key, value, flags.source(flag));
            }
        }
    }

    /// Returns the certificate of `--auto-tls`, or of `--peer-auto-tls` if `prefix` is `peer-`.
    pub(super) fn self_signed(
        &mut self,
        flags: &Flags,
        prefix: &str,
    ) -> Result<Option<SelfSigned>, Failure> {
        let flag = format!("{prefix}auto-tls");
        let source = flags.source(&flag);
        if !is_self_signed(flags, prefix)? {
            if flags.is_on(&flag)? {
                let note = format!("{source} has no effect: --{prefix}cert-file takes precedence");
                self.notes.push(note);
            }
            return Ok(None);
        }
        let years = flags.get(VALIDITY).map_or(Some(1), |it| it.parse().ok());
        let years: u32 = years
            .filter(|years| *years > 0)
            .ok_or_else(|| flags.invalid(VALIDITY, "expected a positive number of years"))?;
        let (side, url_flags, risk) = match prefix {
            "" => (
                "client",
                "listen-client-urls listen-client-http-urls advertise-client-urls",
                "clients cannot authenticate this server without a copy of its certificate",
            ),
            _ => (
                "peer",
                "listen-peer-urls initial-advertise-peer-urls",
                "peers are not authenticated, so any host that reaches the peer port can read and change all data",
            ),
        };
        self.notes.push(format!(
            "{source}: connections are encrypted with a self-signed certificate, but {risk}"
        ));
        let mut hosts = Vec::new();
        for url in url_flags
            .split(' ')
            .flat_map(|flag| urls(flags, flag))
            .flatten()
        {
            hosts.push(url.host.trim_matches(['[', ']']).to_owned());
        }
        hosts.sort();
        hosts.dedup();
        let below = |parent: &Path| {
            let directory = std::path::absolute(parent.join("fixtures").join(side));
            let directory = directory.map_err(|error| flags.invalid("data-dir", error))?;
            Ok::<_, Failure>(SelfSigned {
                certificate: directory.join("cert.pem"),
                key: directory.join("key.pem"),
                hosts: hosts.clone(),
                days: years.min(VALIDITY_YEARS_MAX) * 365,
                is_kept: false,
            })
        };
        // A check loads the files that a start would keep.
        let mut existing = below(&self.data_dir)?;
        existing.is_kept =
            existing.key.exists() && existing.certificate.exists() && !existing.has_expired();
        match existing.is_kept {
            true => Ok(Some(existing)),
            false => below(&self.key_dir).map(Some),
        }
    }

    pub(super) fn add_peer_trust(&mut self, flags: &Flags) -> Result<(), Failure> {
        const CA: &str = "peer-trusted-ca-file";
        const AUTH: &str = "peer-client-cert-auth";
        if is_self_signed(flags, "peer-")? {
            // etcd ignores these flags, and then accepts any peer.
            let demands = flags.get(CA).map(|_| CA);
            if let Some(flag) = demands.or(flags.is_on(AUTH)?.then_some(AUTH)) {
                let why = "cannot authenticate self-signed peers: remove it, or replace --peer-auto-tls with \
                           --peer-cert-file and --peer-key-file";
                return Err(flags.invalid(flag, why));
            }
            let source = flags.source("peer-auto-tls");
            self.set("ssl.quorum.allowUnauthenticated", true, source);
            return Ok(());
        }
        let file = match flags.get(CA) {
            Some(file) => PathBuf::from(file),
            None => {
                let file = system_ca_file().ok_or_else(|| {
                    flags.invalid(CA, "is required, because the system has no CA certificates")
                })?;
                self.notes.push(format!(
                    "--{CA} is not set: trusting the CAs in {}; unlike in etcd, peers that connect are verified too",
                    file.display()
                ));
                file
            }
        };
        self.set(
            "ssl.quorum.trustStore.location",
            file.display(),
            flags.source(CA),
        );
        Ok(())
    }
}

fn system_ca_file() -> Option<PathBuf> {
    let named = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty());
    let mut usual = SYSTEM_CA_FILES.into_iter().map(PathBuf::from);
    named
        .map(PathBuf::from)
        .or_else(|| usual.find(|file| file.is_file()))
}

impl SelfSigned {
    /// Creates the files, unless both exist and the certificate has not expired. Clients may have a copy of it.
    pub(super) fn create(&self) -> Result<(), Failure> {
        if self.is_kept {
            return Ok(());
        }
        let path = self.certificate.display();
        self.generate().map_err(
            |error| failure!(DataDirectory: "cannot create the self-signed certificate {path}: {error}: check --data-dir"),
        )?;
        tracing::info!(
            days = self.days,
            "created the self-signed certificate {path}"
        );
        Ok(())
    }

    /// The server reports a file that cannot be read.
    fn has_expired(&self) -> bool {
        let expiry = || {
            let text = fs::read_to_string(&self.certificate).ok()?;
            let lines = text.lines().filter(|line| !line.starts_with("-----"));
            let der = STANDARD.decode(lines.collect::<String>()).ok()?;
            Some(Certificate::parse(&der).ok()?.not_after)
        };
        expiry().is_some_and(|seconds| seconds < SystemClock::new().wall_ms() / 1000)
    }

    fn generate(&self) -> io::Result<()> {
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let names = CertificateParams::new(self.hosts.clone()).map_err(io::Error::other)?;
        let mut params = certs::params("quorate etcd", self.days);
        params.subject_alt_names = names.subject_alt_names;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = params.self_signed(&key).map_err(io::Error::other)?;
        let directory = self.key.parent().unwrap_or(Path::new("."));
        create_directories(directory, 0o700)?;
        // The certificate goes first and comes last, so that a crash cannot leave it beside another key.
        if self.certificate.exists() {
            fs::remove_file(&self.certificate)?;
            sync_name(&self.certificate)?;
        }
        for (path, text) in [
            (&self.key, key.serialize_pem()),
            (&self.certificate, certificate.pem()),
        ] {
            // Only its owner can read a temporary file.
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            inherit_owner(file.as_file(), file.path());
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            file.persist(path)?;
            sync_name(path)?;
        }
        Ok(())
    }
}
