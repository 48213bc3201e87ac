//! Operator procedures over an ensemble's lifetime: address changes, growing and shrinking, lost
//! disks, and copies and backups of data.
//!
//! The tests work as operators do, on a stopped server's files and `zoo.cfg`. One connect string
//! must never lead to two ensembles, data on a majority must not be lost, and a server that cannot
//! serve must report why. The first startup is covered with the
//! [four-letter words](crate::ensemble::words), and losing a disk while peers serve in
//! [rejoining](crate::ensemble::rejoining).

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

/// Returns whether server `id` has a znode, after a `sync`.
fn has(ensemble: &Ensemble, id: u64, path: &str) -> bool {
    let mut client = open(ensemble, id);
    assert_eq!(client.ask(&sync("/")).code(), 0);
    let code = client.ask(&get_data(path, false)).code();
    assert!(code == 0 || code == ErrorCode::NoNode.code(), "{code}");
    code == 0
}

/// Asserts that every server sees a new write through each of the others, and the znodes `before`.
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

/// Waits until all servers serve, and asserts that they form one ensemble with these znodes.
pub(crate) fn all_serve(ensemble: &mut Ensemble, before: &[&str]) {
    ensemble.wait_until_all_serve().unwrap();
    are_one_ensemble(ensemble, &ensemble.ids(), before);
}

/// Starts three servers that all have this znode.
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

/// Starts a server whose file names no peer.
fn spawn_alone(ensemble: &mut Ensemble, id: u64) {
    ensemble.set_lines(id, Some(ensemble.member_lines(&[id])));
    ensemble.spawn(id).unwrap();
}

/// Runs `quorate recover`, as the log advises when an operator must choose the data to keep.
fn recover(ensemble: &Ensemble, id: u64) {
    let done = ensemble.quorate(id, "recover", &["--yes"]).unwrap();
    assert!(done.success, "{}{}", done.stdout, done.stderr);
}

/// Asserts that none of these servers has a role or accepts a session.
fn serve_nobody(ensemble: &Ensemble, ids: &[u64]) {
    for id in ids {
        assert_eq!(ensemble.role(*id), None, "server {id}");
        let session = Connection::open(ensemble.address(*id), 10_000);
        assert!(session.is_err(), "server {id} has a session for a client");
    }
}
