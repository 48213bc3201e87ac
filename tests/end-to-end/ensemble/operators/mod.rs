//! What operators do to an ensemble between its first start and its last: new addresses, more servers and
//! fewer, lost disks, copies and backups of data.
//!
//! All of it is done as people do it, with a stopped server's files and a changed `zoo.cfg`. What must hold:
//! never two ensembles for one connect string, nothing lost that a majority has, and whoever cannot serve says
//! why. The first start, server by server, is among the [four-letter words](crate::ensemble::words); a disk that is lost
//! while others serve, in [rejoining](crate::ensemble::rejoining).

mod addresses;
mod copies;
mod data;
mod lines;

use std::sync::atomic::{AtomicU32, Ordering};

use quorate_protocol::ErrorCode;
use quorate_tests::client::{Connection, create, get_data, sync};
use quorate_tests::ensemble::Ensemble;

use crate::ensemble::members::open;

/// Creates a znode through `id`.
pub(crate) fn write(ensemble: &Ensemble, id: u64, path: &str) {
    let reply = open(ensemble, id).ask(&create(path, b"", 0));
    assert_eq!(reply.code(), 0, "{path} through server {id}");
}

/// Whether `id` has a znode, when it has caught up.
fn has(ensemble: &Ensemble, id: u64, path: &str) -> bool {
    let mut client = open(ensemble, id);
    assert_eq!(client.ask(&sync("/")).code(), 0);
    let code = client.ask(&get_data(path, false)).code();
    assert!(code == 0 || code == ErrorCode::NoNode.code(), "{code}");
    code == 0
}

/// Every one of these servers has what each of them is given now, and the znodes `before`.
fn are_one_ensemble(ensemble: &Ensemble, ids: &[u64], before: &[&str]) {
    static ROUND: AtomicU32 = AtomicU32::new(0);
    let round = ROUND.fetch_add(1, Ordering::Relaxed);
    let mut all: Vec<String> = before.iter().map(|path| (*path).to_owned()).collect();
    for id in ids {
        all.push(format!("/round-{round}-through-{id}"));
        write(ensemble, *id, &all[all.len() - 1]);
    }
    for id in ids {
        let missing: Vec<&String> = all
            .iter()
            .filter(|path| !has(ensemble, *id, path))
            .collect();
        assert!(missing.is_empty(), "server {id} lacks {missing:?}");
    }
}

/// All servers come to serve, as one ensemble that has these znodes.
pub(crate) fn all_serve(ensemble: &mut Ensemble, before: &[&str]) {
    ensemble.wait_until_all_serve().unwrap();
    are_one_ensemble(ensemble, &ensemble.ids(), before);
}

/// An ensemble of three that has this znode on all of its disks.
fn three_with(path: &str) -> Ensemble {
    let mut ensemble = crate::ensemble::scene::ensemble(3);
    ensemble.start().unwrap();
    write(&ensemble, 1, path);
    assert!((1..=3).all(|id| has(&ensemble, id, path)));
    ensemble
}

fn spawn(ensemble: &mut Ensemble, ids: &[u64]) {
    for id in ids {
        ensemble.spawn(*id).unwrap();
    }
}

fn stop(ensemble: &mut Ensemble, ids: &[u64]) {
    for id in ids {
        ensemble.stop(*id).unwrap();
    }
}

fn lose_data(ensemble: &mut Ensemble, ids: &[u64]) {
    for id in ids {
        ensemble.lose_data(*id).unwrap();
    }
}

/// Starts a server whose file names nobody else.
fn spawn_alone(ensemble: &mut Ensemble, id: u64) {
    ensemble.set_lines(id, Some(ensemble.member_lines(&[id])));
    ensemble.spawn(id).unwrap();
}

/// Does what the log says where data have to be chosen.
fn recover(ensemble: &Ensemble, id: u64) {
    let done = ensemble.quorate(id, "recover", &["--yes"]).unwrap();
    assert!(done.success, "{}{}", done.stdout, done.stderr);
}

/// Nobody gets a session from any of these, nor a role.
fn serve_nobody(ensemble: &Ensemble, ids: &[u64]) {
    for id in ids {
        assert_eq!(ensemble.role(*id), None, "server {id}");
        let session = Connection::open(ensemble.address(*id), 10_000);
        assert!(session.is_err(), "server {id} has a session for a client");
    }
}
