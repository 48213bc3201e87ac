//! Java's clients over TLS, each with a kind of key and trust store that Java programs have.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_tests::server::Product;
use quorate_tests::subjects::{Server, Settings};
use quorate_tests::this_test::until;
use tempfile::TempDir;

use super::{JAVA, java, transcript, zkcli};
use crate::interop::compare;

/// The name in the certificate that the server shows.
const HOST: &str = "zk1.example.com";

/// As `quorate certs init` says, with a PEM file.
const ZKCLI: [&str; 2] = [
    "-Dzookeeper.client.secure=true",
    "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
];

const ZKCLI_COMMANDS: &str = "\
whoami
create /zkcli z auth::cdrwa
getAcl /zkcli
get /zkcli
";

/// Stores made by keytool, OpenSSL and pyjks; `make` beside them says how.
fn stores() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/src/security/tls/samples")
}

/// A client port for clients with TLS and without, and two authorities that are believed.
fn settings(folder: &Path) -> Settings {
    let authorities = folder.join("authorities.pem");
    let certificates =
        ["ca.pem", "old-ca.pem"].map(|name| fs::read_to_string(stores().join(name)).unwrap());
    fs::write(&authorities, certificates.concat()).unwrap();
    let server = "org.apache.zookeeper.server";
    let x509 = format!("{server}.auth.X509AuthenticationProvider");
    let key_store = stores().join("keytool.p12").display().to_string();
    let authorities = authorities.display().to_string();
    Settings::default()
        .with("client.portUnification", "true")
        .with(
            "serverCnxnFactory",
            &format!("{server}.NettyServerCnxnFactory"),
        )
        .with("authProvider.x509", &x509)
        .with("ssl.keyStore.location", &key_store)
        .with("ssl.keyStore.password", "a password")
        .with("ssl.trustStore.location", &authorities)
}

#[test]
fn what_java_programs_create_with_a_certificate_is_refused_to_others() {
    let folder = TempDir::new().unwrap();
    compare(JAVA, &settings(folder.path()), |server| {
        let hosts = folder.path().join(format!("hosts-{:?}", server.product()));
        fs::write(&hosts, format!("{} {HOST}\n", server.address().ip())).unwrap();
        let mut lines = zkcli_session(server, &hosts);
        let mut command = java("Tls");
        command.arg(&hosts).arg(HOST).arg(stores());
        lines.extend(transcript(server, command));
        if server.product() == Product::Quorate {
            until(|| {
                let log = server.log();
                let says_why = log.contains("presented no certificate");
                says_why.then_some(()).ok_or(log)
            });
        }
        lines
    });
}

fn zkcli_session(server: &Server, hosts: &Path) -> Vec<String> {
    let (key, trusted) = (stores().join("pkcs8.pem"), stores().join("ca.pem"));
    let mut flags = ZKCLI.map(str::to_owned).to_vec();
    flags.extend([
        format!("-Djdk.net.hosts.file={}", hosts.display()),
        format!("-Dzookeeper.ssl.keyStore.location={}", key.display()),
        format!("-Dzookeeper.ssl.trustStore.location={}", trusted.display()),
    ]);
    let address = format!("{HOST}:{}", server.address().port());
    zkcli::session(&address, &flags, ZKCLI_COMMANDS)
}
