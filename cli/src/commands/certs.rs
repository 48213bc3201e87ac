//! `quorate certs init`: generates a private CA and certificates for testing TLS.
//!
//! Existing files are never overwritten. A rerun with more servers creates only the missing files,
//! signed by the same CA.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::value_parser;
use quorate_protocol::internal::shell_word;
use quorate_server::storage::file::sync_name;
use quorate_server::system::clock::{Clock as _, SystemClock};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

use crate::{Failure, print};

const AUTHORITY: &str = "ca";
const CLIENT: &str = "client";
/// The CA's validity period. It is long because an expired CA is disruptive.
const AUTHORITY_DAYS: u32 = 3650;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Generate certificates for testing TLS
#[derive(clap::Subcommand)]
#[command(disable_help_subcommand = true)]
pub(crate) enum Certs {
    Init(Init),
}

/// Generate a CA, server certificates and a client certificate
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate certs init\n  \
    quorate certs init zk1.example.com zk2.example.com,10.0.0.2\n\n\
    Each server and the client get one .pem file with a certificate and its private key, and also need ca.pem. ca.key \
    signs all certificates: do not copy it to the servers. Existing files are never overwritten. To add a server, \
    rerun the command with its name. To renew a certificate, delete its file and rerun the command.")]
pub(crate) struct Init {
    /// Host of a server as in its server.N line, optionally followed by comma-separated alternative names
    #[arg(id = "SERVER", default_value = "localhost,127.0.0.1")]
    servers: Vec<String>,
    /// Output directory
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
    /// Validity period of the certificates
    #[arg(long, value_name = "DAYS", value_parser = value_parser!(u32).range(1..=i64::from(AUTHORITY_DAYS)), default_value = "365")]
    days: u32,
}

pub(crate) fn run(Certs::Init(given): &Certs) -> Result<(), Failure> {
    init(given)
}

fn init(given: &Init) -> Result<(), Failure> {
    let Init { dir, days, servers } = given;
    let servers: Vec<Vec<String>> = servers
        .iter()
        .map(|names| hosts(names))
        .collect::<Result<_, _>>()?;
    let mut names: BTreeSet<&str> = [AUTHORITY, CLIENT].into();
    if let Some(twice) = servers.iter().find(|hosts| !names.insert(&hosts[0])) {
        bail!(Usage: "{}: duplicate file name: list each server once, and do not name one \"ca\" or \"client\"", twice[0]);
    }

    let is_new = !dir.exists();
    fs::create_dir_all(dir).map_err(|error| failed(dir, &error))?;
    let dir = &fs::canonicalize(dir).map_err(|error| failed(dir, &error))?;
    if is_new {
        sync_name(dir).map_err(|error| failed(dir, &error))?;
    }
    let authority = authority(dir)?;
    let mut made = Vec::new();
    for hosts in &servers {
        let file = dir.join(format!("{}.pem", hosts[0]));
        made.push((make(&file, &authority, hosts, *days)?, file));
    }
    let client = dir.join("client.pem");
    made.push((make(&client, &authority, &[], *days)?, client));
    print::out(|out| explain(out, dir, &made, &servers))
}

/// Parses and validates the comma-separated names of one server.
fn hosts(names: &str) -> Result<Vec<String>, Failure> {
    let is_host = |name: &str| {
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        let is_name = !name.starts_with('.') && name.chars().all(is_name);
        !name.is_empty() && (is_name || name.parse::<IpAddr>().is_ok())
    };
    let names: Vec<String> = names
        .split(',')
        .map(|name| name.trim().to_owned())
        .collect();
    match names.iter().find(|name| !is_host(name)) {
        None => Ok(names),
        Some(name) => Err(
            failure!(Usage: "{name:?} is not a valid host name or IP address: use the hosts from the server.N lines, \
                without ports"),
        ),
    }
}

/// Loads the CA from `dir`, or creates one if there is none.
fn authority(dir: &Path) -> Result<Issuer<'static, KeyPair>, Failure> {
    let key_file = dir.join("ca.key");
    let certificate_file = dir.join("ca.pem");
    let key = match fs::read_to_string(&key_file) {
        Ok(text) => KeyPair::from_pem(&text).map_err(|error| failed(&key_file, &error))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if certificate_file.exists() {
                bail!(Usage: "{}: cannot sign more certificates because ca.key is missing: restore ca.key, or choose \
                    another directory with --dir", certificate_file.display());
            }
            let key = KeyPair::generate().map_err(|error| failed(&key_file, &error))?;
            write_new(&key_file, &key.serialize_pem())?;
            key
        }
        Err(error) => return Err(failed(&key_file, &error)),
    };

    // Derive the name from the key. The name must be stable across runs, because issued
    // certificates refer to it, and must differ between CAs so that they are not confused.
    let own: u32 = key.public_key_raw().iter().fold(0, |sum, byte| {
        sum.wrapping_mul(31).wrapping_add((*byte).into())
    });
    let name = format!("Authority {own:08x} of a trial of Quorate");
    let mut params = params(&name, AUTHORITY_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    if !certificate_file.exists() {
        let certificate = params.self_signed(&key);
        let certificate = certificate.map_err(|error| failed(&certificate_file, &error))?;
        write_new(&certificate_file, &certificate.pem())?;
    }
    Ok(Issuer::new(params, key))
}

/// Creates a certificate and its key, for a client if `hosts` is empty. Returns false if the file
/// already exists.
fn make(
    file: &Path,
    authority: &Issuer<'static, KeyPair>,
    hosts: &[String],
    days: u32,
) -> Result<bool, Failure> {
    if file.exists() {
        return Ok(false);
    }
    let text = || -> Result<String, rcgen::Error> {
        let key = KeyPair::generate()?;
        let name = hosts.first().map_or(CLIENT, String::as_str);
        let mut params = params(name, days);
        params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !hosts.is_empty() {
            let usage = ExtendedKeyUsagePurpose::ServerAuth;
            params.extended_key_usages.push(usage);
        }
        let certificate = params.signed_by(&key, authority)?;
        Ok(certificate.pem() + &key.serialize_pem())
    };
    let text = text().map_err(|error| failed(file, &error))?;
    write_new(file, &text)?;
    Ok(true)
}

pub(super) fn params(name: &str, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let since_1970 = u64::try_from(SystemClock::new().wall_ms()).unwrap_or_default();
    let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(since_1970);
    // Allow for clock skew.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    params
}

/// Creates a file that only its owner can read. The file is removed if writing fails.
fn write_new(file: &Path, text: &str) -> Result<(), Failure> {
    let write = || -> io::Result<()> {
        let mut opened = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(file)?;
        let written = opened
            .write_all(text.as_bytes())
            .and_then(|()| opened.sync_all())
            .and_then(|()| sync_name(file));
        if written.is_err() {
            // This call created the file, so it is safe to remove the partial result.
            let _ = fs::remove_file(file);
        }
        written
    };
    write().map_err(|error| failed(file, &error))
}

fn failed(path: &Path, error: &dyn std::fmt::Display) -> Failure {
    failure!(Other: "{}: {error}", path.display())
}

fn explain(
    out: &mut dyn Write,
    dir: &Path,
    made: &[(bool, PathBuf)],
    servers: &[Vec<String>],
) -> io::Result<()> {
    for (is_new, file) in made {
        let what = if *is_new {
            "made"
        } else {
            "already exists, unchanged"
        };
        say!(out: "{}: {what}", file.display());
    }
    let host = &servers[0][0];
    let own = dir.join(format!("{host}.pem"));
    let (own, ca) = (own.display(), dir.join("ca.pem"));
    let ca = ca.display();
    let client = dir.join("client.pem");
    let client = client.display();
    say!(out: "\n\
        zoo.cfg for {host} (on other servers, replace {host}.pem with their own file):\n\n\
        secureClientPort=2281\n\
        ssl.keyStore.location={own}\n\
        ssl.trustStore.location={ca}");
    if servers.len() > 1 {
        say!(out: "sslQuorum=true\nssl.quorum.keyStore.location={own}\nssl.quorum.trustStore.location={ca}");
    }
    let flags = shell_word(format_args!(
        "-Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
         -Dzookeeper.ssl.keyStore.location={client} -Dzookeeper.ssl.trustStore.location={ca}"
    ));
    let server = shell_word(format_args!("{host}:2281"));
    writeln!(
        out,
        "\nA client in Python (kazoo):\n\n\
         KazooClient(\"{host}:2281\", use_ssl=True, ca=\"{ca}\", certfile=\"{client}\", keyfile=\"{client}\")\n\n\
         A client in Rust (quorate-client with the feature `tls`):\n\n\
         let tls = TlsOptions::from_files(\"{ca}\").client_files(\"{client}\", \"{client}\").build()?;\n\
         Client::builder(\"{host}:2281\").tls(tls).connect().await?\n\n\
         zkCli.sh, and programs in Java with the same properties:\n\n\
         CLIENT_JVMFLAGS={flags} zkCli.sh -server {server}"
    )
}
