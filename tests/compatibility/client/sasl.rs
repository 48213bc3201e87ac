//! Logins by SASL.

use std::fs;

use quorate_client::{AclEntry, Client, ConnectError, Error, LoginFault, Perms, SaslLogin};
use quorate_tests::client_scene::{Scene, against_both_alone};
use quorate_tests::proxy::Proxy;
use quorate_tests::server::Product;
use quorate_tests::subjects::Settings;

use crate::client::until_lost;

const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

/// Servers with these users, of whom the second has nothing in Latin-1 but the name.
fn settings(folder: &tempfile::TempDir) -> Settings {
    let path = folder.path().join("jaas.conf");
    let users = format!(
        "Server {{ {MODULE} user_alice=\"b\\\"\\\\, x\" user_j\u{fc}rgen=\"\u{6771}\u{4eac}\"; }};"
    );
    fs::write(&path, users).unwrap();
    Settings::default()
        .with(
            "java.security.auth.login.config",
            &path.display().to_string(),
        )
        .with(
            "authProvider.1",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        )
}

fn alice() -> SaslLogin {
    SaslLogin::digest_md5("alice", "b\"\\, x")
}

async fn fault(scene: &Scene, login: SaslLogin) -> Option<LoginFault> {
    match scene.builder().sasl(login).connect().await {
        Ok(_) => None,
        Err(ConnectError::NotLetIn(fault)) => Some(fault),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn a_user_is_logged_in_before_anything_is_asked_on_each_connection() {
    let folder = tempfile::tempdir().unwrap();
    let settings = settings(&folder).with("sessionRequireClientSASLAuth", "true");
    against_both_alone(&settings, |scene| async move {
        let proxy = Proxy::start(scene.server.address()).unwrap();
        let builder = Client::builder(&proxy.address().to_string()).sasl(alice());
        let client = builder.connect().await.unwrap();
        let mine = [AclEntry::new(Perms::ALL, "sasl", "alice")];
        client.create("/mine", b"x").acl(mine).await.unwrap();
        let states = client.states();
        proxy.hold();
        until_lost(states).await;
        proxy.release();
        assert_eq!(&client.get("/mine").await.unwrap().0[..], b"x");

        let nobody = scene.builder().connect().await;
        let told = match nobody {
            Err(ConnectError::NotLetIn(fault)) => fault,
            Ok(client) => match client.get("/mine").await {
                Err(Error::NotLetIn { fault, .. }) => fault,
                other => panic!("{other:?}"),
            },
            Err(error) => panic!("{error}"),
        };
        assert_eq!(told, LoginFault::Required);
        let wrong = SaslLogin::digest_md5("alice", "guess");
        assert_eq!(fault(&scene, wrong).await, Some(LoginFault::WrongPassword));
    });
}

#[test]
fn each_reason_why_a_login_fails_is_told_from_the_others() {
    let folder = tempfile::tempdir().unwrap();
    against_both_alone(&settings(&folder), |scene| async move {
        for (login, expected) in [
            (alice(), None),
            (
                SaslLogin::digest_md5("j\u{fc}rgen", "\u{6771}\u{4eac}"),
                None,
            ),
            (
                SaslLogin::digest_md5("alice", "guess"),
                Some(LoginFault::WrongPassword),
            ),
            (
                SaslLogin::digest_md5("eve", "guess"),
                Some(LoginFault::WrongPassword),
            ),
        ] {
            let user = login.user().to_owned();
            assert_eq!(fault(&scene, login).await, expected, "{user}");
        }
        let scram = match scene.server.product() {
            Product::Quorate => None,
            Product::ApacheZookeeper => Some(LoginFault::MechanismRefused),
        };
        let login = SaslLogin::scram_sha_256("alice", "b\"\\, x");
        assert_eq!(fault(&scene, login).await, scram);
    });
}

#[test]
fn servers_without_users_say_so() {
    against_both_alone(&Settings::default(), |scene| async move {
        assert_eq!(fault(&scene, alice()).await, Some(LoginFault::NoUsers));
    });
}
