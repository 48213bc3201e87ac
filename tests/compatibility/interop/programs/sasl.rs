//! Clients that log in by SASL, with a file of users in the format of JAAS.

use std::fs;

use quorate_tests::prerequisites::Need;
use quorate_tests::subjects::Settings;
use tempfile::TempDir;

use super::{JAVA, KAZOO, alike, java, python};

/// As in a file that serves clients and servers, with a password that needs escapes.
const USERS: &str = r#"// Who may log in.
QuorumServer {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_peer="p";
};
Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_super="s"
    user_root="r"
    user_alice="secret of alice"
    user_bob="b\"\\, x"
    user_carl="ü";
};
"#;

/// Settings with these users, in a file.
fn settings(folder: &TempDir) -> Settings {
    let path = folder.path().join("jaas.conf");
    fs::write(&path, USERS).unwrap();
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let users = path.display().to_string();
    Settings::default()
        .with("java.security.auth.login.config", &users)
        .with("authProvider.1", provider)
        .with("superUser", "root")
}

#[test]
fn kazoo_logs_in_by_sasl_alike() {
    let folder = TempDir::new().unwrap();
    let needs = [KAZOO, Need::PureSasl];
    alike(&needs, &settings(&folder), || python("sasl.py"));
}

#[test]
fn the_java_client_logs_in_by_sasl_alike() {
    let folder = TempDir::new().unwrap();
    alike(JAVA, &settings(&folder), || java("Sasl"));
}
