//! `ssl.*`, `secureClientPort`, `sslQuorum` and their like.

use super::*;

const STORES: &str = "ssl.keyStore.location=/k.jks\nssl.trustStore.location=/t.jks\n";
const PEER_STORES: &str =
    "ssl.quorum.keyStore.location=/k.pem\nssl.quorum.trustStore.location=/t.pem\n";

#[test]
fn the_lines_that_kazoo_writes_give_a_second_port() {
    let files = Files::with(
        "secureClientPort=2281\nssl.keyStore.location=/k.jks\nssl.keyStore.password=apassword\n\
         ssl.trustStore.location=/t.jks\nssl.trustStore.password=apassword\n",
    );
    let config = files.config();
    assert_eq!(config.client_address.to_string(), "0.0.0.0:2181");
    let tls = &config.tls;
    assert_eq!(
        tls.secure_client_address.unwrap().to_string(),
        "0.0.0.0:2281"
    );
    assert!(!tls.secure_clients_only && !tls.client_port_unification && !tls.quorum);
    assert_eq!(tls.peers, None);
    let client = tls.client.as_ref().unwrap();
    assert_eq!(client.key_store.path, PathBuf::from("/k.jks"));
    let password = client.key_store.password.as_ref().unwrap();
    assert_eq!(password.expose(), "apassword");
    assert_eq!(client.client_auth, ClientAuth::Need);
    assert!(client.tls12 && client.tls13 && client.reload_on_change);
    assert!(!format!("{config:?}").contains("apassword"));
}

#[test]
fn without_a_client_port_there_is_none_without_tls() {
    let files = Files::raw(b"");
    let text = format!(
        "dataDir={}\nsecureClientPort=2281\nsecureClientPortAddress=127.0.0.1\n{STORES}",
        files.path("data").display()
    );
    files.write("zoo.cfg", text.as_bytes());
    let config = files.config();
    assert!(config.tls.secure_clients_only);
    assert_eq!(config.client_address.to_string(), "127.0.0.1:2281");
    assert_eq!(
        config.tls.secure_client_address,
        Some(config.client_address)
    );
}

#[test]
fn servers_have_settings_of_their_own() {
    let files = Files::with(&format!(
        "{PEER_STORES}sslQuorum=true\nzookeeper.ssl.quorum.hostnameVerification=false\n\
         ssl.quorum.enabledProtocols=TLSv1.3\nsslQuorumReloadCertFiles=false\n"
    ));
    let tls = files.config().tls;
    assert!(tls.quorum && !tls.quorum_port_unification);
    assert_eq!(tls.client, None);
    let peers = tls.peers.unwrap();
    assert!(!peers.hostname_verification && !peers.client_hostname_verification);
    assert!(peers.tls13 && !peers.tls12 && !peers.reload_on_change);
}

#[test]
fn versions_of_tls_are_named_as_in_java() {
    for (line, expected) in [
        ("", (true, true)),
        ("ssl.protocol=TLSv1.2", (true, false)),
        ("ssl.protocol=TLSv1.3", (true, true)),
        ("ssl.enabledProtocols=TLSv1.2,TLSv1.3", (true, true)),
        (
            "ssl.protocol=TLSv1.2\nssl.enabledProtocols=TLSv1.3",
            (false, true),
        ),
    ] {
        let files = Files::with(&format!("client.portUnification=true\n{STORES}{line}\n"));
        let client = files.config().tls.client.unwrap();
        assert_eq!((client.tls12, client.tls13), expected, "{line}");
    }
    let files = Files::with("ssl.enabledProtocols=TLSv1.1,TLSv1.2\n");
    let warnings = files.warnings();
    has(&warnings[0], "only TLSv1.2 and TLSv1.3 are enabled");
}

#[test]
fn passwords_count_as_they_are_written() {
    for password in ["\"quoted\"", "a # b", "a // b;", "x,", "'"] {
        let files = Files::with(&format!(
            "client.portUnification=true\n{STORES}ssl.keyStore.password={password}\n"
        ));
        let store = files.config().tls.client.unwrap().key_store;
        assert_eq!(store.password.unwrap().expose(), password);
    }
}

#[test]
fn what_would_leave_the_server_more_open_than_asked_is_refused() {
    for (lines, reason) in [
        "ssl.crl=true => certificate revocation is not",
        "ssl.ocsp=true => certificate revocation is not",
        "ssl.quorum.crl=true => not supported yet",
        "ssl.clientHostnameVerification=true => not supported yet",
        "ssl.quorum.clientAuth=none => peers without a certificate",
        "ssl.context.supplier.class=a.B => a Java class",
        "ssl.keyStore.type=BCFKS => Bouncy Castle",
        "ssl.enabledProtocols=TLSv1.1 => use TLSv1.2 or TLSv1.3",
        "ssl.protocol=TLSv1 => use TLSv1.2 or TLSv1.3",
        "ssl.clientAuth=maybe => need, want or none",
        "secureClientPortAddress=127.0.0.1 => set secureClientPort",
        "ssl.keyStore.location=/k\nsecureClientPort=2281 => needs ssl.trustStore.location",
        "ssl.keyStore.location=/k\nssl.clientAuth=none\nsecureClientPort=2181 => 2181 is also the secureClientPort",
    ].map(case) {
        let error = Files::with(&format!("{lines}\n")).error();
        has(&error, reason);
    }
}

#[test]
fn a_restriction_that_cannot_be_enforced_is_refused() {
    let clients = format!("secureClientPort=2281\n{STORES}");
    let optional = format!("{clients}ssl.clientAuth=want\n");
    let anonymous = format!("{clients}ssl.clientAuth=none\n");
    let peers = format!("sslQuorum=true\n{PEER_STORES}");
    let open_peers = "sslQuorum=true\nssl.quorum.keyStore.location=/k.pem\nssl.quorum.allowUnauthenticated=true\n";
    for (lines, key, is_accepted) in [
        (&*clients, "ssl.crlFile", true),
        (&clients, "ssl.allowedHostnames", true),
        (&clients, "ssl.quorum.crlFile", false),
        (&optional, "ssl.crlFile", true),
        (&optional, "ssl.allowedCommonNames", false),
        (&anonymous, "ssl.crlFile", false),
        (&peers, "ssl.quorum.allowedCommonNames", true),
        (&peers, "ssl.allowedHostnames", false),
        (open_peers, "ssl.quorum.keyStore.location", true),
        (open_peers, "ssl.quorum.crlFile", false),
        (open_peers, "ssl.quorum.allowedHostnames", false),
        (open_peers, "ssl.quorum.trustStore.location", false),
    ] {
        match Files::with(&format!("{lines}{key}=/x\n")).load() {
            Ok(_) => assert!(is_accepted, "{lines}{key}"),
            Err(error) => assert!(
                !is_accepted && error.to_string().contains(key),
                "{lines}{error}"
            ),
        }
    }
}
