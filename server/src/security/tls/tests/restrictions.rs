//! Revocation lists, allowed names, and peers that are not authenticated.

use rcgen::{
    CertificateRevocationList, CertificateRevocationListParams, CrlDistributionPoint,
    CrlIssuingDistributionPoint, KeyIdMethod, RevokedCertParams,
};

use super::*;

impl Folder {
    /// The credentials of a peer with this certificate, and without restrictions.
    fn peer(&self, common_name: &str, hosts: &[&str], serial: u64) -> Credentials {
        let key = KeyPair::generate().unwrap();
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        params.serial_number = Some(serial.into());
        let certificate = params.signed_by(&key, &self.authority.issuer).unwrap();
        self.write("peer.pem", &(certificate.pem() + &key.serialize_pem()));
        let key_store = store(self.path("peer.pem"), "");
        try_load(&TlsPortSettings {
            key_store,
            ..self.settings()
        })
        .unwrap()
    }

    fn revocation_list(&self, serials: &[u64]) -> CertificateRevocationList {
        self.edition(2001, None, serials)
    }

    fn edition(&self, year: i32, part: Option<&str>, serials: &[u64]) -> CertificateRevocationList {
        let date = date_time_ymd(year, 1, 1);
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date,
            // An outdated list still applies.
            next_update: date_time_ymd(2002, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: part.map(|it| CrlIssuingDistributionPoint {
                distribution_point: CrlDistributionPoint {
                    uris: vec![it.to_owned()],
                },
                scope: None,
            }),
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.authority.issuer).unwrap()
    }

    fn revoke(&self, serials: &[u64]) {
        self.write("crl", &self.revocation_list(serials).pem().unwrap());
    }

    fn with_revocation_list(&self) -> Result<Credentials, TlsError> {
        try_load(&TlsPortSettings {
            crl_file: Some(self.path("crl")),
            ..self.settings()
        })
    }
}

async fn admits(server: &Credentials, peer: &Credentials) -> bool {
    connect(server, peer, "localhost").await.is_ok()
}

#[tokio::test]
async fn a_revoked_certificate_is_rejected_in_both_directions_and_formats() {
    let folder = Folder::new();
    // The second serial number has a leading zero byte in DER.
    let [good, revoked] = [1, 0x80].map(|serial| folder.peer("peer", &["localhost"], serial));
    let (other, list) = (
        folder.revocation_list(&[7]),
        folder.revocation_list(&[0x80]),
    );
    let (first, second) = (other.pem().unwrap(), list.pem().unwrap());
    // Vault writes no final newline, and editors on Windows write a byte order mark.
    let joined = [
        "\n",
        "",
        "\n\u{feff}",
        "\u{feff}",
        "\r\nIssuer: CN = ca\r\n",
        "\n# The intermediate CA\n==========\n",
        "\nCertificate Revocation List (CRL):\n        Version 2 (0x1)\nRevoked Certificates:\n    Serial Number: 80\n",
    ]
    .map(|joint| format!("{}{joint}{second}", first.trim_end()).into_bytes());
    for bytes in joined.into_iter().chain([list.der().to_vec()]) {
        std::fs::write(folder.path("crl"), bytes).unwrap();
        let server = folder.with_revocation_list().unwrap();
        assert!(admits(&server, &good).await && admits(&good, &server).await);
        assert!(!admits(&server, &revoked).await);
        assert!(!admits(&revoked, &server).await);
    }
}

#[tokio::test]
async fn a_replaced_list_applies_even_if_the_key_store_cannot_be_reloaded() {
    let folder = Folder::new();
    let peer = folder.peer("peer", &["localhost"], 1);
    folder.revoke(&[]);
    let server = folder.with_revocation_list().unwrap();
    assert!(admits(&server, &peer).await);
    assert!(!server.reload().unwrap());
    folder.revoke(&[1]);
    assert!(server.reload().unwrap());
    assert!(!admits(&server, &peer).await);
    folder.revoke(&[]);
    assert!(server.reload().unwrap());
    assert!(admits(&server, &peer).await);

    folder.write("server.pem", "");
    folder.revoke(&[1]);
    server.reload().unwrap_err();
    assert!(!admits(&server, &peer).await);
}

#[tokio::test]
async fn an_unusable_list_stops_the_start_and_never_replaces_a_good_one() {
    let folder = Folder::new();
    let peer = folder.peer("peer", &["localhost"], 1);
    folder.revoke(&[1]);
    let server = folder.with_revocation_list().unwrap();
    let empty = folder.revocation_list(&[]);
    let (pem, der) = (empty.pem().unwrap(), empty.der().to_vec());
    for bytes in [
        Some(Vec::new()),
        Some(der[..der.len() - 1].to_vec()),
        Some(der.repeat(2)),
        Some(format!("{pem}{}", &pem[..pem.len() / 2]).into_bytes()),
        Some(folder.authority.pem.clone().into_bytes()),
        Some(format!("{pem}404 page not found").into_bytes()),
        Some(format!("{pem} {{\"errors\":[]}}").into_bytes()),
        Some(format!("{pem}---").into_bytes()),
        Some(
            format!("{pem}Certificate Revocation List (CRL):\n    Serial Number: 01\n")
                .into_bytes(),
        ),
        Some([pem.as_bytes(), &der].concat()),
        Some([&der, pem.as_bytes()].concat()),
        Some(format!("{pem}{}", &pem[pem.len() / 2..]).into_bytes()),
        Some(format!("{pem}{}", pem.replace("X509 CRL", "PKCS7")).into_bytes()),
        Some(format!("{pem}{}", pem.replace("-----", "  -----")).into_bytes()),
        None,
    ] {
        match bytes {
            Some(bytes) => std::fs::write(folder.path("crl"), bytes).unwrap(),
            None => std::fs::remove_file(folder.path("crl")).unwrap(),
        }
        let error = folder.with_revocation_list().unwrap_err().to_string();
        assert!(error.starts_with("ssl.quorum.crlFile: "), "{error}");
        server.reload().unwrap_err();
        assert_eq!(server.reload_failure(), Some(error));
        assert!(!admits(&server, &peer).await);
    }
    folder.revoke(&[1]);
    server.reload().unwrap();
    assert_eq!(server.reload_failure(), None);
}

#[tokio::test]
async fn unknown_text_is_reported_and_never_takes_the_place_of_a_loaded_list() {
    let folder = Folder::new();
    let peer = folder.peer("peer", &["localhost"], 1);
    let [root, intermediate] =
        [7, 1].map(|serial| folder.revocation_list(&[serial]).pem().unwrap());
    folder.write("crl", &format!("Root CA\n{root}{intermediate}"));
    let server = folder.with_revocation_list().unwrap();
    assert!(server.omission().unwrap().contains("Root CA"));
    assert!(!admits(&server, &peer).await);

    for substitute in ["Bad Gateway", &folder.authority.pem] {
        folder.write("crl", &format!("{root}{substitute}"));
        server.reload().unwrap_err();
        assert!(!admits(&server, &peer).await);
    }

    folder.write("crl", &root);
    assert!(server.reload().unwrap());
    assert_eq!(server.omission(), None);
    assert!(admits(&server, &peer).await);
}

#[tokio::test]
async fn joined_stores_are_read_whole_and_an_unreadable_part_is_reported() {
    let (folder, other) = (Folder::new(), Authority::new());
    let peer = folder.peer("peer", &["localhost"], 1);
    let own = folder.authority.issue("localhost", NOW);
    folder.write("server.pem", &own.replace("-----\n-----", "----------"));
    for joint in ["", "\u{feff}", "\n\u{feff}"] {
        let joined = format!("{}{joint}{}", other.pem.trim_end(), folder.authority.pem);
        folder.write("ca.pem", &joined);
        let server = try_load(&folder.settings()).unwrap();
        assert!(admits(&server, &peer).await, "{joint:?}");
        assert_eq!(server.omission(), None);
    }
    let indented = other.pem.replace("-----BEGIN", " -----BEGIN");
    folder.write("ca.pem", &format!("{}{indented}", folder.authority.pem));
    let server = try_load(&folder.settings()).unwrap();
    assert!(server.omission().unwrap().contains("ca.pem"));
}

#[tokio::test]
async fn only_allowed_names_are_admitted() {
    let folder = Folder::new();
    let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    for (common_names, hosts, (common_name, alternative), is_admitted) in [
        ("a b", "", ("b", &["x"][..]), true),
        ("a b", "", ("B", &["b"]), false),
        ("", "a B.test", ("x", &["y", "b.test"]), true),
        ("", "b.test", ("x", &["*.test"]), true),
        ("", "b.test", ("x", &["b*.test"]), false),
        ("", "b.test", ("b.test", &[]), false),
        ("", "127.0.0.1", ("x", &["127.0.0.1"]), true),
        ("", "127.0.0.1", ("x", &["127.0.0.2"]), false),
        ("a", "b", ("a", &["b"]), true),
        ("a", "b", ("a", &["a"]), false),
    ] {
        let settings = TlsPortSettings {
            allowed_common_names: names(common_names),
            allowed_hosts: names(hosts),
            hostname_verification: false,
            ..folder.settings()
        };
        let server = try_load(&settings).unwrap();
        let peer = folder.peer(common_name, alternative, 1);
        let both = (admits(&server, &peer).await, admits(&peer, &server).await);
        assert_eq!(
            both,
            (is_admitted, is_admitted),
            "{common_names:?} {hosts:?} {common_name} {alternative:?}"
        );
    }
}

#[tokio::test]
async fn unauthenticated_peers_accept_each_other_but_verifying_peers_reject_them() {
    let unauthenticated = || {
        let folder = Folder::new();
        let settings = TlsPortSettings {
            trust_store: None,
            client_auth: ClientAuth::None,
            hostname_verification: false,
            is_unauthenticated: true,
            ..folder.settings()
        };
        try_load(&settings).unwrap()
    };
    let (one, other) = (unauthenticated(), unauthenticated());
    assert!(admits(&one, &other).await);
    let verifying = try_load(&Folder::new().settings()).unwrap();
    assert!(!admits(&verifying, &one).await && !admits(&one, &verifying).await);
}

/// Returns two directories whose trust stores have both CAs. The first one's file revokes serial number 1 of the second CA.
fn two_issuers(second: Authority, folder: Folder) -> (Folder, Folder) {
    let other = Folder {
        authority: second,
        ..Folder::new()
    };
    let both = format!("{}{}", folder.authority.pem, other.authority.pem);
    folder.write("ca.pem", &both);
    other.write("ca.pem", &both);
    folder.write("crl", &(list(&folder, &[]) + &list(&other, &[1])));
    (folder, other)
}

fn list(folder: &Folder, serials: &[u64]) -> String {
    folder.revocation_list(serials).pem().unwrap()
}

#[tokio::test]
async fn a_lost_list_of_a_trusted_ca_is_kept_while_the_other_lists_are_updated() {
    // A CA's successor may have the same name.
    for (name, has_certificate) in [("other", true), ("other", false), ("ca", false)] {
        let (folder, other) = two_issuers(Authority::named(name), Folder::new());
        let [revoked, good] = [1, 2].map(|serial| other.peer("peer", &["localhost"], serial));
        let later = folder.peer("peer", &["localhost"], 3);
        let server = folder.with_revocation_list().unwrap();
        let substitute = other.authority.pem.repeat(has_certificate.into());
        folder.write("crl", &(list(&folder, &[3]) + &substitute));
        for _ in 0..2 {
            server.reload().unwrap_err();
            assert!(
                server
                    .reload_failure()
                    .unwrap()
                    .contains(&format!("CN={name}"))
            );
            assert!(!admits(&server, &revoked).await && !admits(&server, &later).await);
            assert!(admits(&server, &good).await);
        }
        assert_eq!(folder.with_revocation_list().is_err(), has_certificate);

        folder.write("crl", &(list(&folder, &[]) + &list(&other, &[])));
        assert!(server.reload().unwrap());
        assert!(admits(&server, &revoked).await);
    }
}

#[tokio::test]
async fn either_of_two_lists_of_one_ca_is_kept_until_the_other_has_its_revocations() {
    let folder = Folder::new();
    let part = |serials: &[u64]| {
        folder
            .edition(2001, Some("urn:part"), serials)
            .pem()
            .unwrap()
    };
    let peers = [1, 2].map(|serial| folder.peer("peer", &["localhost"], serial));
    for remaining in [list(&folder, &[1]), part(&[2])] {
        folder.write("crl", &(list(&folder, &[1]) + &part(&[2])));
        let server = folder.with_revocation_list().unwrap();
        folder.write("crl", &remaining);
        server.reload().unwrap_err();
        assert!(!admits(&server, &peers[0]).await && !admits(&server, &peers[1]).await);
        folder.revoke(&[1, 2]);
        server.reload().unwrap();
        assert_eq!(server.omission(), None);
    }
}

#[tokio::test]
async fn an_older_edition_of_a_list_readmits_no_client() {
    let folder = Folder::new();
    let peer = folder.peer("peer", &["localhost"], 1);
    folder.revoke(&[1]);
    let server = folder.with_revocation_list().unwrap();
    folder.write("crl", &folder.edition(1999, None, &[]).pem().unwrap());
    server.reload().unwrap_err();
    assert!(!admits(&server, &peer).await);
    folder.revoke(&[]);
    server.reload().unwrap();
    assert!(admits(&server, &peer).await);
}

#[tokio::test]
async fn a_ca_and_its_list_can_be_retired_in_any_order() {
    for name in ["other", "ca"] {
        for steps in ["ca list", "ca reload list", "list reload ca"] {
            let (folder, _) = two_issuers(Authority::named(name), Folder::new());
            let server = folder.with_revocation_list().unwrap();
            for step in steps.split(' ') {
                match step {
                    "ca" => folder.write("ca.pem", &folder.authority.pem),
                    "list" => folder.revoke(&[]),
                    _ => assert_eq!(server.reload().is_ok(), steps.starts_with("ca")),
                }
            }
            server.reload().unwrap();
            assert_eq!(server.omission(), None, "{name}: {steps}");
            assert!(admits(&server, &folder.peer("peer", &["localhost"], 1)).await);
        }
    }
}

#[tokio::test]
async fn the_lost_list_of_an_intermediate_is_kept_for_its_own_certificates() {
    let (folder, key) = (Folder::new(), KeyPair::generate().unwrap());
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "middle");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = params
        .signed_by(&key, &folder.authority.issuer)
        .unwrap()
        .pem();
    let issuer = Issuer::new(params, key);
    let (folder, middle) = two_issuers(Authority { pem, issuer }, folder);
    folder.write("ca.pem", &folder.authority.pem);
    let [revoked, good] = [1, 2].map(|serial| {
        let peer = middle.peer("peer", &["localhost"], serial);
        let own = std::fs::read_to_string(middle.path("peer.pem")).unwrap();
        middle.write("peer.pem", &(own + &middle.authority.pem));
        peer.reload().unwrap();
        peer
    });
    let server = folder.with_revocation_list().unwrap();
    folder.revoke(&[]);
    server.reload().unwrap();
    assert!(server.omission().unwrap().contains("CN=middle"));
    assert!(admits(&server, &good).await && !admits(&server, &revoked).await);
    assert!(admits(&server, &folder.peer("peer", &["localhost"], 1)).await);
    folder.write("crl", &(list(&folder, &[]) + &middle.authority.pem));
    server.reload().unwrap_err();
}

#[tokio::test]
async fn a_certificate_in_place_of_a_list_stops_the_start_but_not_a_running_server() {
    let (folder, other) = (Folder::new(), Authority::named("other"));
    let [good, revoked] = [1, 2].map(|serial| folder.peer("peer", &["localhost"], serial));
    // A certificate beside its own list is harmless.
    folder.write("crl", &(list(&folder, &[]) + &folder.authority.pem));
    let server = folder.with_revocation_list().unwrap();

    folder.write("crl", &(list(&folder, &[2]) + &other.pem));
    let error = folder.with_revocation_list().unwrap_err().to_string();
    assert!(error.contains("crlFile") && error.contains("CN=other"));
    server.reload().unwrap_err();
    assert!(admits(&server, &good).await && !admits(&server, &revoked).await);
}
