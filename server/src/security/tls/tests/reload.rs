//! Files that change while the server runs.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::*;

#[test]
fn changed_files_count_for_new_connections() {
    let folder = Folder::new();
    let credentials = try_load(&folder.settings()).unwrap();
    let before = credentials.acceptor();
    assert!(!credentials.reload().unwrap());
    assert!(Arc::ptr_eq(&before, &credentials.acceptor()));

    let until = Years(2000, 3000);
    folder.write("server.pem", &folder.authority.issue("localhost", until));
    assert!(credentials.reload().unwrap());
    assert!(!Arc::ptr_eq(&before, &credentials.acceptor()));
    // The first of January of the year 3000.
    assert_eq!(credentials.expires_at(), Some(32_503_680_000));
}

#[test]
fn what_cannot_be_used_leaves_the_old_files_in_use_until_it_can() {
    let folder = Folder::new();
    let credentials = try_load(&folder.settings()).unwrap();
    let before = credentials.acceptor();
    let good = folder.authority.issue("localhost", NOW);
    let expired = folder.authority.issue("localhost", Years(2000, 2001));
    let early = folder.authority.issue("localhost", Years(4000, 4001));
    for (text, reason) in [
        ("", "is empty"),
        (&good[..good.len() / 2], "ssl.quorum.keyStore.location"),
        (&expired, "the certificate expired"),
        (&early, "the certificate is not valid for another"),
    ] {
        folder.write("server.pem", text);
        for _ in 0..2 {
            let error = credentials.reload().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
            assert!(Arc::ptr_eq(&before, &credentials.acceptor()));
        }
    }
    fs::remove_file(folder.path("server.pem")).unwrap();
    credentials.reload().unwrap_err();
    folder.write("server.pem", &good);
    assert!(credentials.reload().unwrap());
}

#[test]
fn a_new_certificate_that_others_refuse_leaves_the_old_one_in_use() {
    let folder = Folder::new();
    let client_port = TlsPortSettings {
        port: TlsPort::Client,
        ..folder.settings()
    };
    let nameless = TlsPortSettings {
        hostname_verification: false,
        ..folder.settings()
    };
    let other = folder.authority.issue("other.example", NOW);
    let for_clients = [ExtendedKeyUsagePurpose::ClientAuth];
    let for_clients = folder.authority.issue_for("localhost", NOW, &for_clients);
    let is_other = "is valid for other.example, but peers connect to this server as localhost ";
    let is_clients = "the certificate is not valid for servers";
    let here = || vec!["localhost:2888".to_owned()];
    for (settings, addresses, text, reason) in [
        (folder.settings(), here(), &other, Some(is_other)),
        (folder.settings(), vec![], &other, None),
        (nameless.clone(), here(), &other, None),
        (client_port.clone(), here(), &other, None),
        (folder.settings(), here(), &for_clients, Some(is_clients)),
        (nameless, here(), &for_clients, Some(is_clients)),
        (client_port, here(), &for_clients, Some(is_clients)),
    ] {
        folder.write("server.pem", &folder.authority.issue("localhost", NOW));
        let credentials = Credentials::load_at(&settings, addresses.clone()).unwrap();
        let before = credentials.acceptor();
        folder.write("server.pem", text);
        let reloaded = credentials.reload();
        let is_kept = Arc::ptr_eq(&before, &credentials.acceptor());
        assert_eq!(is_kept, reason.is_some(), "{settings:?}");
        match reason {
            Some(reason) => {
                let error = reloaded.unwrap_err().to_string();
                assert!(error.contains(reason), "{error}");
            }
            None => assert!(reloaded.unwrap()),
        }

        // At a start there is no old one: the server has it, and says so.
        let started = Credentials::load_at(&settings, addresses).unwrap();
        let warning = started.warning().map(|warning| warning.to_string());
        assert_eq!(warning.is_some(), reason.is_some(), "{warning:?}");
        assert!(warning.is_none_or(|it| it.contains(reason.unwrap_or_default())));
        folder.write("server.pem", &folder.authority.issue("localhost", NOW));
        assert!(started.reload().unwrap());
        assert!(started.warning().is_none());
    }
}

#[test]
fn between_servers_a_certificate_of_a_new_authority_counts_once_that_is_trusted() {
    let (folder, new) = (Folder::new(), Folder::new());
    let credentials = try_load(&folder.settings()).unwrap();
    folder.write("server.pem", &new.authority.issue("localhost", NOW));
    let error = credentials.reload().unwrap_err().to_string();
    assert!(
        error.contains("does not trust its own certificate"),
        "{error}"
    );
    folder.write(
        "ca.pem",
        &(folder.authority.pem.clone() + &new.authority.pem),
    );
    assert!(credentials.reload().unwrap());
}

#[test]
fn a_certificate_that_is_itself_trusted_may_be_for_anything() {
    let folder = Folder::new();
    let for_clients = [ExtendedKeyUsagePurpose::ClientAuth];
    let text = folder.authority.issue_for("localhost", NOW, &for_clients);
    folder.write("server.pem", &text);
    let certificate = &text[..text.find("-----BEGIN PRIVATE KEY").unwrap()];
    folder.write("ca.pem", &(folder.authority.pem.clone() + certificate));
    let credentials = try_load(&folder.settings()).unwrap();
    assert!(credentials.warning().is_none());
}

#[test]
fn a_server_that_is_moved_takes_a_certificate_for_its_new_name() {
    let folder = Folder::new();
    let addresses = vec!["localhost:2888".to_owned()];
    let credentials = Credentials::load_at(&folder.settings(), addresses).unwrap();
    folder.write("server.pem", &folder.authority.issue("new", NOW));
    credentials.reload().unwrap_err();
    credentials.follow_addresses(Box::new(|| vec!["new:2888".to_owned()]));
    assert!(credentials.reload().unwrap());
}

#[test]
fn a_certificate_that_is_replaced_before_its_key_waits_for_it() {
    let folder = Folder::new();
    let replace = |ends: &[&str]| {
        let text = folder.authority.issue("localhost", NOW);
        let (certificate, key) = text.split_at(text.find("-----BEGIN PRIVATE KEY").unwrap());
        for end in ends {
            let part = if *end == "crt" { certificate } else { key };
            folder.write(&format!("tls.{end}"), part);
        }
        key.to_owned()
    };
    replace(&["crt", "key"]);
    let settings = TlsPortSettings {
        key_store: store(folder.path("tls.crt"), ""),
        ..folder.settings()
    };
    let credentials = try_load(&settings).unwrap();
    let key = replace(&["crt"]);
    let error = credentials.reload().unwrap_err().to_string();
    assert!(
        error.contains("no certificate matches the private key"),
        "{error}"
    );
    folder.write("tls.key", &key);
    assert!(credentials.reload().unwrap());
}

#[tokio::test]
async fn an_authority_is_replaced_while_both_are_trusted() {
    let (old, new) = (Folder::new(), Folder::new());
    let both = old.authority.pem.clone() + &new.authority.pem;
    for folder in [&old, &new] {
        folder.write("ca.pem", &both);
    }
    let old = try_load(&old.settings()).unwrap();
    let new = try_load(&new.settings()).unwrap();
    assert_eq!(connect(&old, &new, "localhost").await, Ok(()));
    assert_eq!(connect(&new, &old, "localhost").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_is_swapped_behind_a_link_is_noticed() {
    let folder = Folder::new();
    for (name, to) in [("one", NOW), ("two", Years(2000, 3000))] {
        fs::create_dir(folder.path(name)).unwrap();
        let text = folder.authority.issue("localhost", to);
        fs::write(folder.path(name).join("server.pem"), text).unwrap();
    }
    let point_to = |name| {
        symlink(name, folder.path("..next")).unwrap();
        fs::rename(folder.path("..next"), folder.path("..data")).unwrap();
    };
    point_to("one");
    let settings = TlsPortSettings {
        key_store: store(folder.path("..data/server.pem"), ""),
        ..folder.settings()
    };
    let credentials = Arc::new(try_load(&settings).unwrap());
    let before = credentials.expires_at();
    let stop = CancellationToken::new();
    let task = tokio::spawn(follow(Arc::clone(&credentials), stop.clone()));
    point_to("two");
    while credentials.expires_at() == before {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stop.cancel();
    task.await.unwrap();
}
