//! Files as people have them, in `samples` and made on the spot, and connections with them.

mod directions;
mod handshakes;
mod reload;
mod restrictions;
mod stores;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::store::Files;
use super::*;
use crate::config::{Secret, Store};

fn sample(name: &str) -> PathBuf {
    Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/security/tls/samples"
    ))
    .join(name)
}

fn store(path: impl Into<PathBuf>, password: &str) -> Store {
    Store {
        path: path.into(),
        password: (!password.is_empty()).then(|| Secret::new(password.to_owned())),
        password_path: None,
    }
}

/// As without further lines.
fn settings(key_store: Store, trust_store: Store) -> TlsPortSettings {
    TlsPortSettings {
        port: TlsPort::Peer,
        http: None,
        key_store,
        trust_store: Some(trust_store),
        trust_prefix: None,
        outgoing_key_store: None,
        outgoing_trust_store: None,
        crl_prefix: None,
        crl_file: None,
        allowed_common_names: Vec::new(),
        allowed_hosts: Vec::new(),
        is_unauthenticated: false,
        tls12: true,
        tls13: true,
        cipher_suites: None,
        client_auth: ClientAuth::Need,
        hostname_verification: true,
        client_hostname_verification: true,
        takes_unsafe_certificates: false,
        handshake_detection_ms: 5000,
        reload_on_change: true,
    }
}

fn try_load(settings: &TlsPortSettings) -> Result<Credentials, TlsError> {
    Credentials::load_at(settings, Vec::new())
}

/// The error of whoever could not be loaded.
fn refusal(settings: &TlsPortSettings) -> String {
    match try_load(settings) {
        Ok(_) => panic!("{settings:?} can be used"),
        Err(error) => error.to_string(),
    }
}

/// Has one side connect to the other as `host`, and say a word. What went wrong, as both see it.
async fn connect(
    server: &Credentials,
    client: &Credentials,
    host: &'static str,
) -> Result<(), String> {
    connect_by(server, client.connector(), host).await
}

async fn connect_by(
    server: &Credentials,
    client: Arc<rustls::ClientConfig>,
    host: &'static str,
) -> Result<(), String> {
    let (here, there) = tokio::io::duplex(64 << 10);
    let accept = async {
        let mut stream = TlsAcceptor::from(server.acceptor()).accept(here).await?;
        let word = stream.read_u8().await?;
        stream.write_u8(word).await?;
        stream.flush().await
    };
    let connect = async {
        let name = ServerName::try_from(host).expect("a host's name");
        let connector = TlsConnector::from(client);
        let mut stream = connector.connect(name, there).await?;
        stream.write_u8(7).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    match tokio::join!(accept, connect) {
        (Ok(()), Ok(7)) => Ok(()),
        (accepted, connected) => Err(format!("{accepted:?} {connected:?}")),
    }
}

/// Signs certificates.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// Years in which a certificate is valid.
#[derive(Clone, Copy)]
struct Years(i32, i32);

const NOW: Years = Years(2000, 4000);

impl Authority {
    fn new() -> Self {
        Self::named("ca")
    }

    fn named(name: &str) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self {
            pem,
            issuer: Issuer::new(params, key),
        }
    }

    /// Certificate and key for a host, as one text.
    fn issue(&self, host: &str, years: Years) -> String {
        let both = [
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.issue_for(host, years, &both)
    }

    fn issue_for(
        &self,
        host: &str,
        Years(from, to): Years,
        usages: &[ExtendedKeyUsagePurpose],
    ) -> String {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.extended_key_usages = usages.to_vec();
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(to, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        certificate.pem() + &key.serialize_pem()
    }
}

/// A folder with an authority's certificate in `ca.pem`, and `server.pem` for `localhost`.
struct Folder {
    dir: tempfile::TempDir,
    authority: Authority,
}

impl Folder {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let folder = Self { dir, authority };
        folder.write("ca.pem", &folder.authority.pem);
        folder.write("server.pem", &folder.authority.issue("localhost", NOW));
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// As a whole, as programs should do it.
    fn write(&self, name: &str, text: &str) {
        let next = self.path("next");
        std::fs::write(&next, text).unwrap();
        std::fs::rename(next, self.path(name)).unwrap();
    }

    fn settings(&self) -> TlsPortSettings {
        settings(
            store(self.path("server.pem"), ""),
            store(self.path("ca.pem"), ""),
        )
    }
}
