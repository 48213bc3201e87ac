//! The keys and `server.N` forms that decide which clients are admitted.

use super::*;

const STORES: &str = "ssl.keyStore.location=/k\nssl.trustStore.location=/t\n";

fn with_tls(lines: &str) -> Files {
    Files::with(&format!("secureClientPort=2281\n{STORES}{lines}\n"))
}

#[test]
fn the_server_trust_store_replaces_the_shared_one_only_where_certificates_are_verified() {
    let line = "ssl.server.trustStore.location=/s";
    let path = |port: Option<TlsPortSettings>| port.unwrap().trust_store.unwrap().path;
    let files = with_tls(&format!(
        "{line}\nadmin.forceHttps=true\nadmin.needClientAuth=true"
    ));
    has(only(&files.warnings()), "ssl.server.trustStore.location");
    let (config, _) = files.load().unwrap();
    assert_eq!(path(config.tls.client), Path::new("/s"));
    assert_eq!(path(config.admin.tls), Path::new("/s"));
    let unused = with_tls(&format!("{line}\nssl.clientAuth=none")).config();
    assert_eq!(path(unused.tls.client), Path::new("/t"));
    Files::with(&format!(
        "secureClientPort=2281\nssl.keyStore.location=/k\n{line}"
    ))
    .config();
}

#[test]
fn a_custom_provider_for_certificates_is_rejected_only_where_they_are_verified() {
    let line = "authProvider.x509=org.example.OnlySome";
    let error = with_tls(line).load().unwrap_err().to_string();
    has(&error, "authProvider.x509");
    for files in [
        with_tls(&format!("{line}\nssl.clientAuth=none")),
        with_tls("authProvider.1=org.example.Tokens"),
        Files::with(line),
    ] {
        has(only(&files.warnings()), "authProvider.");
    }
    with_tls("authProvider.x509=").config();
    with_tls("authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider")
        .config();
}

#[test]
fn the_admin_trust_store_takes_the_clients_revocations_and_not_the_peers_restrictions() {
    let peers = STORES.replace("ssl.", "ssl.quorum.").replace("/t", "/q");
    let files = with_tls(&format!(
        "{peers}sslQuorum=true\nssl.quorum.allowedCommonNames=zk\nssl.quorum.crlFile=/peers\nssl.crlFile=/clients\n\
         admin.forceHttps=true\nadmin.needClientAuth=true\nadmin.ssl.trustStore.location=/t"
    ));
    let admin = files.config().admin.tls.unwrap();
    assert_eq!(admin.crl_file, Some("/clients".into()));
    assert!(admin.allowed_common_names.is_empty());
}

#[test]
fn a_server_line_sets_the_tls_port_and_opens_no_other() {
    let files = |ports: &str| {
        let text = format!("dataDir=/nowhere\n{STORES}server.1=a:1:2{ports}\n");
        Files::raw(text.as_bytes())
    };
    for (ports, address, is_only) in [
        (";2181;2281", "0.0.0.0:2281", false),
        (";;2281", "0.0.0.0:2281", true),
        (
            ":participant;;[::1]:2281\nsecureClientPort=2281",
            "[::1]:2281",
            true,
        ),
        (
            ";;127.0.0.2:2281\nsecureClientPortAddress=0.0.0.0",
            "127.0.0.2:2281",
            true,
        ),
        (";2181;\nsecureClientPort=2281", "0.0.0.0:2281", false),
    ] {
        let config = files(ports).config();
        assert_eq!(config.tls.secure_client_address, address.parse().ok());
        assert_eq!(config.tls.secure_clients_only, is_only, "{ports}");
        // Earlier releases must be able to parse the line that their peers send.
        assert!(!config.members[0].to_string().contains("2281"));
    }
    for line in ["secureClientPort=9", "secureClientPortAddress=127.0.0.3"] {
        let error = files(&format!(";;127.0.0.2:2281\n{line}")).error();
        names(&error, &["secureClientPort", "server.1"]);
    }
    let wider = files(";127.0.0.2:2181;2281\nclientPortAddress=0.0.0.0");
    names(only(&wider.warnings()), &["clientPortAddress", "127.0.0.2"]);
}

#[test]
fn the_jvms_revocation_switch_stops_only_a_server_that_would_ignore_it() {
    let line = "com.sun.net.ssl.checkRevocation=true";
    has(&with_tls(line).error(), "ssl.crlFile");
    Files::with(line).config();
    for remedy in ["ssl.crlFile=/c", "ssl.crl=false", "ssl.clientAuth=none"] {
        with_tls(&format!("{line}\n{remedy}")).config();
    }
}

#[test]
fn a_superuser_that_no_certificate_can_match_causes_a_warning() {
    for (identity, superuser, warns) in [
        ("uri", "CN=root", true),
        ("uri", "spiffe://a/b", true),
        ("uri", "URI=spiffe://a/b", false),
        ("subject", "URI=spiffe://a/b", true),
        ("subject", "CN=root", false),
    ] {
        let lines = format!(
            "ssl.clientIdentity={identity}\nX509AuthenticationProvider.superUser={superuser}"
        );
        let warnings = with_tls(&lines).warnings().concat();
        assert_eq!(warnings.contains("ssl.clientIdentity"), warns, "{lines}");
    }
}
