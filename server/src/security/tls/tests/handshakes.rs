//! Who is believed, and who is not.

use std::fs;

use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::sign::CertifiedKey;

use super::*;

/// The certificates of kazoo's own tests: of version 1, without alternative names.
fn kazoo() -> (TlsPortSettings, TlsPortSettings) {
    let trust = || store(sample("pyjks-trust.jks"), "apassword");
    (
        settings(store(sample("pyjks.jks"), "apassword"), trust()),
        settings(store(sample("old-client.pem"), ""), trust()),
    )
}

fn load(settings: &TlsPortSettings) -> Credentials {
    try_load(settings).unwrap()
}

#[tokio::test]
async fn certificates_of_version_1_are_believed_by_their_issuer() {
    let (server, client) = kazoo();
    for (tls12, tls13) in [(true, false), (false, true)] {
        let server = TlsPortSettings {
            tls12,
            tls13,
            ..server.clone()
        };
        let (server, client) = (load(&server), load(&client));
        let connected = connect(&server, &client, "localhost").await;
        assert_eq!(connected, Ok(()), "TLS 1.3: {tls13}");
        // By the common name, as there is no other.
        let elsewhere = connect(&server, &client, "zk9.example.com").await;
        assert!(elsewhere.unwrap_err().contains("NotValidForName"));
    }
}

#[tokio::test]
async fn certificates_of_version_1_are_refused_from_another_issuer() {
    let (server, client) = kazoo();
    let stranger = Folder::new();
    let server = TlsPortSettings {
        trust_store: Some(store(stranger.path("ca.pem"), "")),
        ..server
    };
    let connected = connect(&load(&server), &load(&client), "localhost").await;
    assert!(connected.unwrap_err().contains("UnknownIssuer"));
}

#[tokio::test]
async fn servers_are_believed_under_the_names_in_their_certificate() {
    let folder = Folder::new();
    folder.write(
        "server.pem",
        &folder.authority.issue("*.zk.example.com", NOW),
    );
    let credentials = load(&folder.settings());
    for (host, is_believed) in [
        ("zk1.zk.example.com", true),
        ("ZK1.zk.example.com", true),
        ("zk.example.com", false),
        ("a.b.zk.example.com", false),
        ("10.0.0.1", false),
    ] {
        let connected = connect(&credentials, &credentials, host).await;
        assert_eq!(connected.is_ok(), is_believed, "{host}: {connected:?}");
    }
    let lenient = TlsPortSettings {
        hostname_verification: false,
        ..folder.settings()
    };
    let lenient = load(&lenient);
    assert_eq!(connect(&credentials, &lenient, "10.0.0.1").await, Ok(()));
}

#[tokio::test]
async fn a_certificate_in_the_trust_store_is_believed_and_may_not_sign_others() {
    // As `keytool -genkeypair` makes them, and `openssl req -x509`, which says that it is an authority's.
    for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
        let is_authority = is_ca != IsCa::NoCa;
        let folder = Folder::new();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let own = params.self_signed(&key).unwrap().pem();
        folder.write("server.pem", &(own.clone() + &key.serialize_pem()));
        folder.write("ca.pem", &own);
        let itself = load(&folder.settings());
        assert_eq!(connect(&itself, &itself, "localhost").await, Ok(()));

        let signer = Authority {
            pem: own,
            issuer: Issuer::new(params, key),
        };
        folder.write("server.pem", &signer.issue("localhost", NOW));
        let signed = load(&folder.settings());
        let connected = connect(&itself, &signed, "localhost").await;
        assert_eq!(connected.is_ok(), is_authority, "{connected:?}");
    }
}

#[tokio::test]
async fn who_shows_no_certificate_or_a_strangers_gets_in_only_where_that_is_allowed() {
    /// Shows none.
    #[derive(Debug)]
    struct Nobody;

    impl ResolvesClientCert for Nobody {
        fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
            None
        }

        fn has_certs(&self) -> bool {
            false
        }
    }

    let (here, elsewhere) = (Folder::new(), Folder::new());
    fs::copy(here.path("ca.pem"), elsewhere.path("ca.pem")).unwrap();
    let stranger = load(&elsewhere.settings()).connector();
    let mut anonymous = rustls::ClientConfig::clone(&stranger);
    anonymous.client_auth_cert_resolver = Arc::new(Nobody);
    let anonymous = Arc::new(anonymous);
    for (client_auth, anonymous_gets_in, stranger_gets_in) in [
        (ClientAuth::Need, false, false),
        (ClientAuth::Want, true, false),
        (ClientAuth::None, true, true),
    ] {
        let server = load(&TlsPortSettings {
            client_auth,
            ..here.settings()
        });
        let connected = connect_by(&server, Arc::clone(&anonymous), "localhost").await;
        assert_eq!(connected.is_ok(), anonymous_gets_in, "{client_auth:?}");
        let connected = connect_by(&server, Arc::clone(&stranger), "localhost").await;
        assert_eq!(connected.is_ok(), stranger_gets_in, "{client_auth:?}");
    }
}

/// What operators made by `openssl x509 -req` with the extensions of their authority.
#[tokio::test]
async fn a_certificate_of_an_authority_is_believed_if_a_trusted_one_has_signed_it() {
    let folder = Folder::new();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.signed_by(&key, &folder.authority.issuer).unwrap();
    folder.write("server.pem", &(certificate.pem() + &key.serialize_pem()));
    for port in [TlsPort::Peer, TlsPort::Client] {
        let settings = TlsPortSettings {
            port,
            ..folder.settings()
        };
        let both = load(&settings);
        assert_eq!(connect(&both, &both, "localhost").await, Ok(()));
    }
}

#[tokio::test]
async fn a_key_on_p_521_proves_a_connection_in_both_versions_of_tls() {
    // OpenSSL writes the second form by `ecparam -genkey`, and Java leaves the public half out.
    for (name, password) in [
        ("p521.pem", ""),
        ("p521-sec1.pem", ""),
        ("p521.jks", "a password"),
    ] {
        for (tls12, tls13) in [(true, false), (false, true)] {
            let settings = TlsPortSettings {
                tls12,
                tls13,
                ..settings(store(sample(name), password), store(sample("p521.pem"), ""))
            };
            let both = load(&settings);
            let connected = connect(&both, &both, "zk1.example.com").await;
            assert_eq!(connected, Ok(()), "{name}, TLS 1.3: {tls13}");
        }
    }
}

#[tokio::test]
async fn an_expired_certificate_is_refused_by_the_other_side() {
    let folder = Folder::new();
    let good = load(&folder.settings());
    for years in [Years(2000, 2001), Years(4000, 4001)] {
        folder.write("server.pem", &folder.authority.issue("localhost", years));
        // It is there all the same, for those that do not ask.
        let bad = load(&folder.settings());
        assert!(connect(&bad, &good, "localhost").await.is_err());
        assert!(connect(&good, &bad, "localhost").await.is_err());
    }
}

#[tokio::test]
async fn a_certificate_for_servers_is_enough_between_servers() {
    let folder = Folder::new();
    let usage = [ExtendedKeyUsagePurpose::ServerAuth];
    let text = folder.authority.issue_for("localhost", NOW, &usage);
    folder.write("server.pem", &text);
    let peer = load(&folder.settings());
    assert_eq!(connect(&peer, &peer, "localhost").await, Ok(()));

    let for_clients = load(&TlsPortSettings {
        port: TlsPort::Client,
        ..folder.settings()
    });
    let connected = connect(&for_clients, &peer, "localhost").await;
    assert!(connected.unwrap_err().contains("InvalidPurpose"));
}

#[tokio::test]
async fn a_trust_store_with_very_many_authorities_is_no_obstacle() {
    let folder = Folder::new();
    let key = KeyPair::generate().unwrap();
    let mut all = folder.authority.pem.clone();
    for number in 0..80 {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let name = format!("{number}{}", "x".repeat(1000));
        params.distinguished_name.push(DnType::CommonName, name);
        all += &params.self_signed(&key).unwrap().pem();
    }
    folder.write("ca.pem", &all);
    let peer = load(&folder.settings());
    assert_eq!(connect(&peer, &peer, "localhost").await, Ok(()));
}

/// One authority may sign for both.
#[tokio::test]
async fn a_certificate_for_clients_lets_nobody_in_as_a_server() {
    let folder = Folder::new();
    let peer_port = load(&folder.settings());
    let client_port = load(&TlsPortSettings {
        port: TlsPort::Client,
        ..folder.settings()
    });
    let usage = [ExtendedKeyUsagePurpose::ClientAuth];
    let text = folder.authority.issue_for("localhost", NOW, &usage);
    folder.write("server.pem", &text);
    let client = load(&folder.settings());
    assert_eq!(connect(&client_port, &client, "localhost").await, Ok(()));
    let connected = connect(&peer_port, &client, "localhost").await;
    assert!(connected.unwrap_err().contains("InvalidPurpose"));
}

/// Reverse DNS would find `localhost`, and for other addresses whatever their owners like.
#[tokio::test]
async fn an_address_is_never_turned_into_a_name() {
    use tokio_rustls::rustls::pki_types::CertificateDer;
    use tokio_rustls::rustls::pki_types::pem::PemObject as _;

    let folder = Folder::new();
    let credentials = load(&folder.settings());
    let connected = connect(&credentials, &credentials, "127.0.0.1").await;
    assert!(connected.unwrap_err().contains("NotValidForName"));
    let shown = CertificateDer::from_pem_file(folder.path("server.pem")).unwrap();
    assert!(is_for_host(&shown, "localhost"));
    assert!(!is_for_host(&shown, "127.0.0.1"));
}
