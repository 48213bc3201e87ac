//! What is read of each kind of file, and what is said of one that cannot be used.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use super::*;

const PASSWORD: &str = "a password";

#[test]
fn stores_of_all_kinds_hold_a_key_and_its_certificate() {
    for (name, password) in [
        ("pkcs8.pem", ""),
        ("sec1.pem", ""),
        ("aes.pem", PASSWORD),
        ("des.pem", PASSWORD),
        ("pkcs12-des.pem", PASSWORD),
        ("openssl1.p12", PASSWORD),
        ("openssl3.p12", PASSWORD),
        ("openssl-old.p12", PASSWORD),
        ("openssl-open.p12", ""),
        ("no-password.p12", ""),
        ("keytool.p12", PASSWORD),
        ("keytool.jks", PASSWORD),
        // What keytool makes now, whatever the file is called.
        ("keytool-pkcs12.jks", PASSWORD),
        ("pyjks.jks", "apassword"),
        ("old-client.pem", ""),
    ] {
        let settings = settings(store(sample(name), password), store(sample("ca.pem"), ""));
        if let Err(error) = try_load(&settings) {
            panic!("{name}: {error}");
        }
    }
}

#[tokio::test]
async fn trust_stores_of_all_kinds_hold_an_authority() {
    for (name, password) in [
        ("ca.pem", ""),
        ("keytool-trust.jks", PASSWORD),
        ("keytool-trust.jks", ""),
        ("keytool-trust.pkcs12", PASSWORD),
        ("keytool-open.pkcs12", ""),
        ("openssl-trust.p12", PASSWORD),
    ] {
        let key = store(sample("pkcs8.pem"), "");
        let settings = settings(key, store(sample(name), password));
        let credentials = try_load(&settings);
        let credentials = credentials.unwrap_or_else(|error| panic!("{name}: {error}"));
        let connected = connect(&credentials, &credentials, "zk1.example.com").await;
        assert_eq!(connected, Ok(()), "{name}");
    }
}

#[test]
fn a_file_that_cannot_be_used_is_named_with_the_reason() {
    let folder = Folder::new();
    let authority = Authority::new();
    let whole = fs::read(sample("keytool.p12")).unwrap();
    fs::write(folder.path("half.p12"), &whole[..whole.len() / 2]).unwrap();
    let whole = fs::read(sample("keytool.jks")).unwrap();
    fs::write(folder.path("half.jks"), &whole[..whole.len() / 2]).unwrap();
    fs::write(folder.path("empty.pem"), "").unwrap();
    fs::write(folder.path("notes.txt"), "todo").unwrap();
    let (server, other) = (
        fs::read_to_string(folder.path("server.pem")).unwrap(),
        authority.issue("localhost", NOW),
    );
    let key_at = other.find("-----BEGIN PRIVATE KEY").unwrap();
    let certificate_end = server.find("-----BEGIN PRIVATE KEY").unwrap();
    folder.write(
        "strangers.pem",
        &(server[..certificate_end].to_owned() + &other[key_at..]),
    );
    folder.write("key.pem", &other[key_at..]);
    folder.write("half.pem", &server[..certificate_end - 40]);

    let own = |name: &str| folder.path(name);
    for (path, password, reason) in [
        (own("absent.pem"), "", "cannot be read (No such file"),
        (own(""), "", "cannot be read (is a directory"),
        (own("empty.pem"), "", "is empty"),
        (own("notes.txt"), "", "PEM, PKCS12 or JKS"),
        (own("half.p12"), PASSWORD, "is a damaged PKCS12 file"),
        (own("half.jks"), PASSWORD, "is a damaged JKS file"),
        (own("half.pem"), "", "is a damaged PEM file"),
        (
            own("strangers.pem"),
            "",
            "no certificate matches the private key",
        ),
        (own("key.pem"), "", "contains no certificate"),
        (
            own("ca.pem"),
            "",
            "contains no private key, and neither does ",
        ),
        (sample("keytool-trust.jks"), PASSWORD, "not a trust store"),
        (sample("keytool.jceks"), PASSWORD, "with keytool"),
        (
            sample("scrypt.pem"),
            PASSWORD,
            "convert it with openssl pkcs8",
        ),
        (
            sample("rfc1421.pem"),
            PASSWORD,
            "convert it with openssl pkcs8",
        ),
        (sample("aes.pem"), "", "ssl.quorum.keyStore.passwordPath"),
        (
            sample("aes.pem"),
            "wrong",
            "check ssl.quorum.keyStore.password",
        ),
        (sample("keytool.p12"), "wrong", "the password is wrong"),
        (sample("openssl1.p12"), "wrong", "the password is wrong"),
        (sample("keytool.jks"), "wrong", "the password is wrong"),
        (sample("keytool.jks"), "", "a password is required"),
    ] {
        let text = refusal(&settings(store(&path, password), store(own("ca.pem"), "")));
        let begin = format!("ssl.quorum.keyStore.location: {}: ", path.display());
        assert!(text.starts_with(&begin), "{text}");
        assert!(text.contains(reason), "{text}");
        assert!(
            !text.contains("a password ") || password.is_empty(),
            "{text}"
        );
    }
    for (path, password, reason) in [
        (own("absent.pem"), "", "cannot be read (No such file"),
        (own("key.pem"), "", "contains only private key entries"),
        (
            sample("keytool.p12"),
            PASSWORD,
            "contains only private key entries",
        ),
        (
            sample("keytool-trust.jks"),
            "wrong",
            "check ssl.quorum.trustStore.password",
        ),
    ] {
        let text = refusal(&settings(
            store(own("server.pem"), ""),
            store(&path, password),
        ));
        let begin = format!("ssl.quorum.trustStore.location: {}: ", path.display());
        assert!(text.starts_with(&begin), "{text}");
        assert!(text.contains(reason), "{text}");
    }
}

#[test]
fn a_password_is_read_from_its_file_without_the_line_break() {
    let folder = Folder::new();
    for text in [
        "a password",
        "a password\n",
        "a password\r\n",
        "\u{feff}a password\r\n",
    ] {
        folder.write("password", text);
        let key_store = Store {
            password_path: Some(folder.path("password")),
            ..store(sample("keytool.jks"), "another, which does not count")
        };
        let settings = settings(key_store, store(sample("ca.pem"), ""));
        try_load(&settings).unwrap_or_else(|error| panic!("{text:?}: {error}"));
    }
    let key_store = Store {
        password_path: Some(folder.path("absent")),
        ..store(sample("keytool.jks"), "")
    };
    let text = refusal(&settings(key_store, store(sample("ca.pem"), "")));
    assert!(text.contains("the password file "), "{text}");
}

#[test]
fn a_key_beside_its_certificate_is_found_as_kubernetes_mounts_them() {
    let folder = Folder::new();
    let text = fs::read_to_string(folder.path("server.pem")).unwrap();
    let (certificate, key) = text.split_at(text.find("-----BEGIN PRIVATE KEY").unwrap());
    fs::create_dir(folder.path("..data")).unwrap();
    fs::write(folder.path("..data/tls.crt"), certificate).unwrap();
    fs::write(folder.path("..data/tls.key"), key).unwrap();
    for name in ["tls.crt", "tls.key"] {
        symlink(format!("..data/{name}"), folder.path(name)).unwrap();
    }
    let key_store = store(folder.path("tls.crt"), "");
    try_load(&settings(key_store, store(folder.path("ca.pem"), ""))).unwrap();
}

#[test]
fn a_key_that_everybody_can_read_is_noticed() {
    let folder = Folder::new();
    let path = folder.path("server.pem");
    for (mode, is_public) in [(0o600, false), (0o640, false), (0o644, true)] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        let files = Files::read(&store(&path, ""), Role::KeyStore).unwrap();
        assert_eq!(files.is_public(), is_public, "{mode:o}");
    }
}

#[test]
fn certificates_are_found_in_any_order() {
    let folder = Folder::new();
    let text = fs::read_to_string(folder.path("server.pem")).unwrap();
    folder.write("server.pem", &(folder.authority.pem.clone() + &text));
    try_load(&folder.settings()).unwrap();
}

#[test]
fn of_several_keys_the_one_is_shown_that_is_valid_and_lasts_longest() {
    let folder = Folder::new();
    let [expired, older, newer, later] = [
        Years(2000, 2001),
        Years(2000, 3000),
        Years(2000, 3500),
        Years(3000, 4000),
    ]
    .map(|years| folder.authority.issue("localhost", years));
    let all = [expired.as_str(), &older, &newer, &later];
    for turn in 0..all.len() {
        let mut all = all;
        all.rotate_left(turn);
        folder.write("server.pem", &all.concat());
        let credentials = try_load(&folder.settings()).unwrap();
        // The first of January of the year 3500.
        assert_eq!(credentials.expires_at(), Some(48_282_134_400));
    }
}

#[test]
fn a_store_in_which_all_certificates_have_expired_says_so() {
    let folder = Folder::new();
    let issue = |years| folder.authority.issue("localhost", years);
    let both = issue(Years(2000, 2001)) + &issue(Years(2000, 2002));
    folder.write("server.pem", &both);
    let credentials = try_load(&folder.settings()).unwrap();
    let warning = credentials.warning().unwrap().to_string();
    let said = "the certificates of all its keys have expired (2; the latest ";
    assert!(warning.contains(said), "{warning}");
    let key = "ssl.quorum.keyStore.location: ";
    assert!(warning.starts_with(key), "{warning}");
}

#[test]
fn cipher_suites_have_their_names_in_java() {
    let folder = Folder::new();
    let suites = |names: &[&str]| TlsPortSettings {
        cipher_suites: Some(names.iter().map(|name| (*name).to_owned()).collect()),
        ..folder.settings()
    };
    let old = "TLS_RSA_WITH_AES_128_CBC_SHA";
    let new = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    for names in [&[new][..], &[old, new], &["TLS_AES_256_GCM_SHA384"]] {
        try_load(&suites(names)).unwrap();
    }
    let text = refusal(&suites(&[old]));
    assert!(text.starts_with("ssl.quorum.ciphersuites: none"), "{text}");
    assert!(text.contains("TLS_AES_128_GCM_SHA256"), "{text}");
}

#[test]
fn no_damage_to_a_file_makes_the_server_panic() {
    for (name, password) in [
        ("keytool.jks", PASSWORD),
        ("keytool.p12", PASSWORD),
        ("openssl1.p12", PASSWORD),
        ("aes.pem", PASSWORD),
        ("old-client.pem", ""),
    ] {
        let folder = Folder::new();
        let whole = fs::read(sample(name)).unwrap();
        // Each costs thousands of digests.
        for at in (0..whole.len()).step_by(23) {
            let mut changed = whole.clone();
            changed[at] = changed[at].wrapping_add(0x7f);
            for bytes in [&whole[..at], &changed] {
                fs::write(folder.path("damaged"), bytes).unwrap();
                let damaged = || store(folder.path("damaged"), password);
                // A changed comment or name changes nothing.
                let _ = try_load(&settings(damaged(), damaged()));
            }
        }
    }
}

#[test]
fn a_servers_own_certificate_as_the_trust_store_is_noticed_where_clients_would_be_refused() {
    let folder = Folder::new();
    let own = |is_ca| {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.is_ca = is_ca;
        params.self_signed(&key).unwrap().pem() + &key.serialize_pem()
    };
    let authority = own(IsCa::Ca(BasicConstraints::Unconstrained));
    let other = own(IsCa::NoCa);
    for (trusted, port, client_auth, is_noticed) in [
        (String::new(), TlsPort::Client, ClientAuth::Need, true),
        (String::new(), TlsPort::Client, ClientAuth::None, false),
        // All servers may have the same file.
        (String::new(), TlsPort::Peer, ClientAuth::Need, false),
        (other, TlsPort::Client, ClientAuth::Need, false),
    ] {
        let text = own(IsCa::ExplicitNoCa);
        folder.write("server.pem", &text);
        folder.write("ca.pem", &(text + &trusted));
        let settings = TlsPortSettings {
            port,
            client_auth,
            ..folder.settings()
        };
        let read = try_load(&settings).unwrap().in_force.into_inner();
        assert_eq!(read.own.is_taken_for_an_authority(&settings), is_noticed);
    }
    folder.write("server.pem", &authority);
    folder.write("ca.pem", &authority);
    let settings = TlsPortSettings {
        port: TlsPort::Client,
        ..folder.settings()
    };
    let read = try_load(&settings).unwrap().in_force.into_inner();
    assert!(!read.own.is_taken_for_an_authority(&settings));
}
