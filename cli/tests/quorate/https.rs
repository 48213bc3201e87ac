//! TLS on the admin and metrics ports, failed reloads, and URI identities.

use std::fs;
use std::process::Output;

use quorate_client::TlsOptions;
use quorate_ports::reserve_port;
use quorate_server::system::network::Stream;
use quorate_server::system::network::tls::ServerName;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::environment::isolated;
use crate::lone::wait;
use crate::run::{assert_names, quorate, said, text, until};
use crate::serve::Server;

/// `super:secret`.
const SUPERUSER: &str =
    "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// A directory with the files of two CAs, in `ours` and `theirs`. `@` in arguments and settings stands for it.
struct Lab {
    directory: TempDir,
    client: u16,
    admin: u16,
}

impl Lab {
    fn new() -> Self {
        let lab = Self {
            directory: TempDir::new().expect("a directory"),
            client: reserve_port(),
            admin: reserve_port(),
        };
        for name in ["ours", "theirs"] {
            said(&lab.run(&format!("certs init --dir @/{name} 127.0.0.1")), 0);
        }
        lab
    }

    fn expand(&self, words: &str) -> String {
        words.replace('@', text(self.directory.path()))
    }

    fn run(&self, words: &str) -> Output {
        quorate(&Vec::from_iter(self.expand(words).split(' ')))
    }

    fn configure(&self, lines: &str) {
        let Self { client, admin, .. } = self;
        let lines = format!(
            "dataDir=@/data\nclientPort={client}\nclientPortAddress=127.0.0.1\nadmin.serverPort={admin}\n{SUPERUSER}\n{lines}"
        );
        fs::write(self.expand("@/zoo.cfg"), self.expand(&lines)).expect("a file");
    }

    fn start(&self, lines: &str) -> Server {
        self.configure(lines);
        let mut server = Server::run(&["serve", &self.expand("@/zoo.cfg")], &[]);
        server.says("serving clients");
        until("the key is written", || {
            self.run("admin-key @/data").status.success()
        });
        server
    }

    /// Returns the status of a request, or `None` without a response. `ca` and `client` name the directories of the files.
    fn get(&self, port: u16, path: &str, ca: Option<&str>, client: Option<&str>) -> Option<u16> {
        let options = ca.map(|ca| {
            let options = TlsOptions::from_files(self.expand(&format!("@/{ca}/ca.pem")));
            match client.map(|it| self.expand(&format!("@/{it}/client.pem"))) {
                Some(file) => options.client_files(&file, &file),
                None => options,
            }
        });
        wait(async {
            let mut stream = Stream::Tcp(
                tokio::net::TcpStream::connect(("127.0.0.1", port))
                    .await
                    .ok()?,
            );
            if let Some(options) = options {
                let (config, _) = options.build().expect("good files").for_rustls();
                let name = ServerName::try_from("127.0.0.1").expect("an address");
                stream = stream.connect_tls(config, name).await.ok()?;
            }
            let (mut reader, mut writer) = stream.into_split();
            writer
                .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
                .await
                .ok()?;
            let mut response = String::new();
            reader.read_to_string(&mut response).await.ok()?;
            response.split(' ').nth(1)?.parse().ok()
        })
    }
}

const PEER_FILES: &str = "ssl.quorum.keyStore.location=@/ours/127.0.0.1.pem\nssl.quorum.trustStore.location=@/ours/ca.pem\n";
const OURS: Option<&str> = Some("ours");
const THEIRS: Option<&str> = Some("theirs");

#[test]
fn an_https_admin_port_serves_commands_only_to_trusted_certificates() {
    let lab = Lab::new();
    let _server = lab.start(&format!(
        "{PEER_FILES}admin.forceHttps=true\nadmin.needClientAuth=true\n"
    ));
    for (path, ca, client, expected) in [
        ("/livez", None, None, Some(200)),
        ("/readyz?voting", None, None, Some(200)),
        ("/metrics", None, None, Some(400)),
        ("/console/", None, None, Some(400)),
        ("/bootstrap", None, None, Some(400)),
        ("/commands/stat", None, None, Some(400)),
        ("/livez", OURS, None, Some(200)),
        ("/readyz?voting", OURS, None, Some(200)),
        ("/metrics", OURS, None, Some(403)),
        ("/console/", OURS, None, Some(403)),
        ("/bootstrap", OURS, None, Some(403)),
        ("/commands/stat", OURS, None, Some(403)),
        ("/commands/stat", OURS, OURS, Some(200)),
    ] {
        assert_eq!(
            lab.get(lab.admin, path, ca, client),
            expected,
            "{path} {ca:?} {client:?}"
        );
    }
    assert_ne!(
        lab.get(lab.admin, "/commands/stat", OURS, THEIRS),
        Some(200)
    );

    let place = format!("127.0.0.1:{}", lab.admin);
    let save = |scheme: &str, flags: &str| {
        lab.run(&format!(
            "snapshot save {scheme}://{place} @/a.tar --force --auth digest:super:secret{flags}"
        ))
    };
    let trusted = " --ca @/ours/ca.pem --cert @/ours/client.pem";
    assert_names(&said(&save("http", trusted), 8), &["https://"]);
    assert_names(&said(&save("https", ""), 2), &["--ca"]);
    assert_names(&said(&save("https", " --ca @/theirs/ca.pem"), 8), &["--ca"]);
    assert_names(&said(&save("https", " --ca @/ours/ca.pem"), 9), &["--cert"]);
    said(&save("https", trusted), 0);
    said(&lab.run("snapshot verify @/a.tar"), 0);
    let limits = format!("limits --admin https://{place} --auth digest:super:secret{trusted}");
    said(&lab.run(&limits), 0);

    // Local commands need no certificate, and their listener serves nothing without the key.
    said(&lab.run("undrain @/data"), 0);
    let access = fs::read_to_string(lab.expand("@/data/admin-access")).expect("a file");
    let local = access
        .split([':', ' '])
        .nth(1)
        .and_then(|port| port.parse().ok());
    assert_eq!(
        lab.get(local.expect("a port"), "/commands/stat", None, None),
        Some(401)
    );
}

#[test]
fn both_ports_reload_their_files_and_a_failed_reload_shows_in_health() {
    let (lab, metrics) = (Lab::new(), reserve_port());
    let lines = format!(
        "{PEER_FILES}admin.portUnification=true\nmetricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpsPort={metrics}\n\
         metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
         metricsProvider.ssl.keyStore.location=@/ours/127.0.0.1.pem\nmetricsProvider.ssl.trustStore.location=@/ours/ca.pem\n"
    );
    lab.configure(&format!("{lines}metricsProvider.httpPort={metrics}\n"));
    assert_names(
        &said(&lab.run("check @/zoo.cfg"), 2),
        &["metricsProvider.httpPort"],
    );
    let mut server = lab.start(&lines);
    until("metrics are served", || {
        lab.get(metrics, "/metrics", OURS, OURS) == Some(200)
    });
    for (ca, client) in [(None, None), (OURS, None), (OURS, THEIRS)] {
        assert_eq!(
            lab.get(metrics, "/metrics", ca, client),
            None,
            "{ca:?} {client:?}"
        );
    }
    for ca in [None, OURS] {
        assert_eq!(lab.get(lab.admin, "/commands/stat", ca, None), Some(200));
    }

    let mut replace = |contents: &[u8]| {
        fs::write(lab.expand("@/next"), contents).expect("a file");
        fs::rename(lab.expand("@/next"), lab.expand("@/ours/127.0.0.1.pem")).expect("a file");
        server.signal(Signal::HUP);
        server.says("SIGHUP");
    };
    let health = || lab.run(&format!("health --server 127.0.0.1:{}", lab.client));
    replace(b"");
    let keys = [
        "ssl.quorum.keyStore.location",
        "metricsProvider.ssl.keyStore.location",
    ];
    assert_names(&said(&health(), 1), &keys);
    assert_names(&said(&lab.run("check @/zoo.cfg"), 2), &keys[..1]);
    assert_eq!(lab.get(metrics, "/metrics", OURS, OURS), Some(200));
    replace(&fs::read(lab.expand("@/theirs/127.0.0.1.pem")).expect("a file"));
    until("it is healthy", || health().status.success());
    assert_eq!(lab.get(metrics, "/metrics", THEIRS, OURS), Some(200));
    assert_eq!(lab.get(lab.admin, "/livez", THEIRS, None), Some(200));
}

#[test]
fn missing_files_stop_only_a_server_whose_admin_port_requires_tls() {
    let lab = Lab::new();
    let missing = "ssl.quorum.keyStore.location=@/absent.pem\n";
    lab.configure(&format!("{missing}admin.forceHttps=true\n"));
    said(&lab.run("check @/zoo.cfg"), 2);
    let _server = lab.start(&format!("{missing}admin.portUnification=true\n"));
    assert_eq!(lab.get(lab.admin, "/livez", None, None), Some(200));
}

#[test]
fn one_client_certificate_passes_both_ports_when_servers_have_their_own_ca() {
    let (lab, secure) = (Lab::new(), reserve_port());
    let _server = lab.start(&format!(
        "{PEER_FILES}secureClientPort={secure}\nsecureClientPortAddress=127.0.0.1\nssl.keyStore.location=@/ours/127.0.0.1.pem\n\
         ssl.trustStore.location=@/ours/ca.pem\nssl.server.trustStore.location=@/theirs/ca.pem\nadmin.forceHttps=true\n\
         admin.needClientAuth=true\nadmin.ssl.trustStore.location=@/theirs/ca.pem\nadmin.ssl.allowedCommonNames=client\n"
    ));
    let run_as = |name: &str, words: &str| {
        lab.run(&format!("{words} --server 127.0.0.1:{secure} --ca @/ours/ca.pem --cert @/{name}.pem --auth digest:super:secret"))
    };
    said(&run_as("theirs/client", "create /app"), 0);
    assert!(!run_as("ours/client", "ls /").status.success());
    let url = format!("https://127.0.0.1:{}", lab.admin);
    said(
        &run_as(
            "theirs/client",
            &format!("undo /app --from {url} --latest --dry-run"),
        ),
        0,
    );
    for (name, code) in [
        ("theirs/client", 0),
        ("ours/client", 8),
        ("theirs/127.0.0.1", 8),
    ] {
        said(&run_as(name, &format!("limits --admin {url}")), code);
    }
}

#[test]
fn check_and_startup_warn_of_a_file_that_may_have_lost_a_revocation_list() {
    let (lab, key) = (Lab::new(), rcgen::KeyPair::generate().expect("a key"));
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = params.self_signed(&key).expect("a certificate").pem();
    let list = rcgen::CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2001, 1, 1),
        next_update: rcgen::date_time_ymd(2101, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&rcgen::Issuer::new(params, key));
    let write = |path, text: &str| fs::write(lab.expand(path), text).expect("a file");
    write("@/crl.pem", &list.expect("a list").pem().expect("PEM"));
    let other = fs::read_to_string(lab.expand("@/theirs/ca.pem")).expect("a file");
    lab.configure(&format!(
        "secureClientPort={}\nsecureClientPortAddress=127.0.0.1\nssl.keyStore.location=@/ours/127.0.0.1.pem\n\
         ssl.trustStore.location=@/cas.pem\nssl.crlFile=@/crl.pem\n",
        reserve_port()
    ));
    for (trusted, warns) in [(ca.clone(), false), (ca + &other, true)] {
        write("@/cas.pem", &trusted);
        let report = said(&lab.run("check @/zoo.cfg"), 0);
        assert_eq!(report.contains("ssl.crlFile"), warns, "{report}");
    }
    let mut server = Server::run(&["serve", &lab.expand("@/zoo.cfg")], &[]);
    server.says("ssl.crlFile");
    server.says("serving clients");
}

mod ci_tier {
    use std::path::Path;

    use quorate_etcd::client::{Client, Code};
    use quorate_etcd::wire::{RangeRequest, RangeResponse};

    use super::*;

    fn openssl(directory: &Path, words: &str) {
        let mut command = isolated("openssl");
        let output = command
            .args(words.split_whitespace())
            .current_dir(directory)
            .output();
        said(&output.expect("openssl is installed"), 0);
    }

    #[test]
    #[ignore = "CI tier: needs OpenSSL and curl"]
    fn workloads_with_one_subject_are_told_apart_by_their_uri_names() {
        let (lab, secure, etcd) = (Lab::new(), reserve_port(), reserve_port());
        let new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
        let here = lab.directory.path();
        openssl(
            here,
            &format!("{new} -subj /CN=mesh -keyout mesh.key -out mesh.crt"),
        );
        for (name, subject, names) in [
            ("a", "/O=SPIRE", "URI:spiffe://mesh/ns/a"),
            ("b", "/O=SPIRE", "URI:spiffe://mesh/ns/b,DNS:b"),
            ("nameless", "/", "critical,URI:spiffe://mesh/c+d"),
            (
                "both",
                "/O=SPIRE",
                "URI:spiffe://mesh/ns/a,URI:spiffe://mesh/ns/b",
            ),
            ("none", "/O=SPIRE/CN=root", "DNS:a"),
        ] {
            let files = format!("-CA mesh.crt -CAkey mesh.key -keyout {name}.key -out {name}.crt");
            let extensions =
                format!("-addext basicConstraints=CA:FALSE -addext subjectAltName={names}");
            openssl(here, &format!("{new} -subj {subject} {files} {extensions}"));
        }
        let lines = format!(
            "secureClientPort={secure}\nsecureClientPortAddress=127.0.0.1\nssl.keyStore.location=@/ours/127.0.0.1.pem\n\
             ssl.trustStore.location=@/mesh.crt\netcdPort={etcd}\netcd.tls=true\n"
        );
        let run_as = |name: &str, words: &str| {
            let files = format!("--ca @/ours/ca.pem --cert @/{name}.crt --key @/{name}.key");
            lab.run(&format!("{words} --server 127.0.0.1:{secure} {files}"))
        };

        let server = lab.start(&lines);
        said(&run_as("a", "create /shared x --acl auth:cdrwa"), 0);
        said(&run_as("b", "get /shared"), 0);
        server.end();

        let _server = lab.start(&format!("{lines}ssl.clientIdentity=uri\n"));
        said(&run_as("a", "create /own x --acl auth:cdrwa"), 0);
        assert_names(
            &said(&run_as("a", "acl get /own"), 0),
            &["URI=spiffe://mesh/ns/a"],
        );
        for other in ["b", "nameless", "both", "none"] {
            said(&run_as(other, "get /own"), 9);
            said(&run_as(other, "get /shared"), 9);
        }
        said(
            &run_as("a", r"acl set /own x509:URI=spiffe://mesh/c\+d:ra"),
            0,
        );
        said(&run_as("nameless", "get /own"), 0);

        // On the etcd port, the URI is the user's name, and the common name no longer counts.
        let connect = async |name: &str| {
            let [certificate, key] = ["crt", "key"].map(|it| lab.expand(&format!("@/{name}.{it}")));
            let options = TlsOptions::from_files(lab.expand("@/ours/ca.pem"));
            let options = options
                .client_files(certificate, key)
                .build()
                .expect("good files");
            let client =
                Client::connect(&format!("127.0.0.1:{etcd}"), Some(options.for_rustls())).await;
            client.expect("it connects")
        };
        until("the etcd API is served", || {
            run_as("a", &format!("kv put k v --endpoint 127.0.0.1:{etcd}"))
                .status
                .success()
        });
        for (call, body) in [
            ("user/add", r#"{"name":"root","password":"x"}"#),
            ("user/grant", r#"{"user":"root","role":"root"}"#),
            (
                "user/add",
                r#"{"name":"spiffe://mesh/ns/a","options":{"no_password":true}}"#,
            ),
            (
                "user/grant",
                r#"{"user":"spiffe://mesh/ns/a","role":"root"}"#,
            ),
            ("enable", "{}"),
        ] {
            let mut curl = isolated("curl");
            curl.args(
                "--fail --noproxy * --cacert ours/ca.pem --cert b.crt --key b.key".split(' '),
            );
            let url = format!("https://127.0.0.1:{etcd}/v3/auth/{call}");
            said(
                &curl
                    .args([&url, "-d", body])
                    .current_dir(here)
                    .output()
                    .expect("curl is installed"),
                0,
            );
        }
        for (name, may_read) in [("a", true), ("b", false), ("none", false)] {
            let request = RangeRequest {
                key: "k".into(),
                ..RangeRequest::default()
            };
            let read: Result<RangeResponse, _> = wait(async {
                connect(name)
                    .await
                    .call("/etcdserverpb.KV/Range", &request)
                    .await
            });
            let is_denied = read.as_ref().is_err_and(|it| {
                matches!(it.code(), Code::PermissionDenied | Code::InvalidArgument)
            });
            assert_eq!((read.is_ok(), is_denied), (may_read, !may_read), "{name}");
        }
    }
}
