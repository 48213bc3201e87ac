//! TLS between servers and towards clients, while both work.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use quorate_client::{Client, ConnectError, TlsOptions};
use quorate_tests::certificates::{Authority, replace};
use quorate_tests::ensemble::{Ensemble, PATIENCE};
use quorate_tests::scene::play;
use quorate_tests::this_test::until;

use crate::ensemble::load::Load;
use crate::ensemble::scene::{ours, wait_for_line};

/// Relative to the folder of each server, where it runs.
const OWN: &str = "own.pem";
const TRUSTED: &str = "trusted.pem";

/// Gives each server a certificate for its own address, and has all trust `authority`.
fn certify(ensemble: &Ensemble, authority: &Authority) {
    for id in ensemble.ids() {
        let folder = ensemble.folder(id);
        let host = ensemble.address(id).ip().to_string();
        authority.issue(&format!("server {id}"), &[&host], &folder.join(OWN));
        fs::copy(authority.certificate(), folder.join(TRUSTED)).unwrap();
    }
}

/// Sets the stores of one kind of port: `ssl.` or `ssl.quorum.`.
fn with_stores(ensemble: Ensemble, prefix: &str) -> Ensemble {
    ensemble
        .with(&format!("{prefix}keyStore.location"), OWN)
        .with(&format!("{prefix}trustStore.location"), TRUSTED)
}

#[test]
fn an_ensemble_comes_to_encrypt_between_its_servers_while_clients_work() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let Some(ensemble) = ours(3) else { return };
    let ensemble = with_stores(ensemble, "ssl.quorum.");
    certify(&ensemble, &authority);
    play(ensemble, |scene| {
        let load = Load::start(&scene.ensemble.connect_string());
        for (key, value) in [
            ("portUnification", "true"),
            ("sslQuorum", "true"),
            ("portUnification", "false"),
        ] {
            scene.ensemble.set(key, value);
            for id in scene.ensemble.ids() {
                load.writes(20);
                scene.disturb(&[id]);
                let status = scene.ensemble.stop(id).unwrap();
                assert_eq!(status.code(), Some(0), "server {id}");
                scene.recover();
            }
        }
        load.writes(20);
        load.end();
        // Whoever does not encrypt is shown the door.
        let peer_port = (scene.ensemble.address(1).ip(), 2888);
        let mut plain = TcpStream::connect(peer_port).unwrap();
        plain.set_read_timeout(Some(PATIENCE)).unwrap();
        plain.write_all(b"QuPeers\x01").unwrap();
        let mut answer = Vec::new();
        // It may be reset instead, as what was sent was not read.
        let _ = plain.read_to_end(&mut answer);
        assert_eq!(answer, b"");
    });
}

#[test]
fn a_server_with_the_certificate_of_another_is_not_let_in() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let Some(ensemble) = ours(3) else { return };
    let mut ensemble = with_stores(ensemble, "ssl.quorum.").with("sslQuorum", "true");
    certify(&ensemble, &authority);
    fs::copy(ensemble.folder(2).join(OWN), ensemble.folder(3).join(OWN)).unwrap();
    ensemble.bootstrap(&[1, 2]).unwrap();
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    ensemble.wait_until_all_serve().unwrap();
    ensemble.spawn(3).unwrap();
    wait_for_line(&ensemble, 1, &["certificate", "server 3", "server.N"]);
    assert_eq!(ensemble.role(3), None, "it serves");
    // With its own it is.
    let host = ensemble.address(3).ip().to_string();
    authority.issue("server 3", &[&host], &ensemble.folder(3).join(OWN));
    ensemble.wait_until_all_serve().unwrap();
}

#[test]
fn certificates_are_rotated_and_clients_that_work_do_not_notice() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| Authority::new(folder.path(), name));
    let Some(ensemble) = ours(3) else { return };
    let ensemble = with_stores(ensemble, "ssl.").with("client.portUnification", "true");
    certify(&ensemble, &old);
    let worker = folder.path().join("worker.pem");
    old.issue("worker", &["worker"], &worker);
    play(ensemble, |scene| {
        let connect_string = scene.ensemble.connect_string();
        let load = Load::start_with(&connect_string, Some(&trusting(&old, &worker)));
        load.writes(50);
        // First everybody trusts both, then servers show the new ones.
        let both =
            [old.certificate(), new.certificate()].map(|file| fs::read_to_string(file).unwrap());
        for id in scene.ensemble.ids() {
            replace(&scene.ensemble.folder(id).join(TRUSTED), &both.concat());
            let host = scene.ensemble.address(id).ip().to_string();
            let own = scene.ensemble.folder(id).join(OWN);
            new.issue(&format!("server {id}"), &[&host], &own);
        }
        let renewed = folder.path().join("renewed.pem");
        new.issue("worker", &["worker"], &renewed);
        for id in scene.ensemble.ids() {
            let address = scene.ensemble.address(id).to_string();
            connect(&address, &trusting(&new, &renewed));
        }
        load.writes(50);
        load.end();
    });
}

/// A client that believes one authority, and shows the certificate in `own`.
fn trusting(authority: &Authority, own: &Path) -> TlsOptions {
    let options = TlsOptions::from_files(authority.certificate());
    options.client_files(own, own).build().unwrap()
}

/// Connects as soon as the server shows a certificate that the client trusts. The client itself does not wait for that.
fn connect(address: &str, tls: &TlsOptions) {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_all().build().unwrap();
    until(|| {
        runtime.block_on(async {
            let client = Client::builder(address).tls(tls.clone());
            client.connect().await?.close().await;
            Ok::<(), ConnectError>(())
        })
    });
}
