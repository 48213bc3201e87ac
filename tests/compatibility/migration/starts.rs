//! Migration with servers that start in different orders, some with stale data or none.

use std::path::PathBuf;

use quorate_tests::client::{Connection, EPHEMERAL, create, exists};
use quorate_tests::ensemble::{Ensemble, copy_folder};
use quorate_tests::prerequisites::{ZOOKEEPER, require};
use quorate_tests::process::Signal;
use quorate_tests::server::Product;
use quorate_tests::this_test::{say, until};
use quorate_tests::tree::{Tree, of_server};

use crate::migration::servers::{SESSION_MS, end_all, give_back, have, zookeeper};

/// Logged by servers that must not serve, because too few servers have their data.
const WAITS: &str = "on 1 of the 3 servers";

/// A startup order. In every case, server 3 lacks the last writes. The fields are the server whose
/// `dataDir` is emptied, the servers that start first, what they log if they must not serve, and
/// the server that starts once they serve or have logged that.
type Case = (Option<u64>, &'static [u64], Option<&'static str>, u64);

const CASES: [Case; 4] = [
    (None, &[3, 1], None, 2),
    (None, &[3], Some(WAITS), 2),
    (Some(1), &[1, 3], Some(WAITS), 2),
    (Some(3), &[1, 2], None, 3),
];

#[test]
fn migration_in_any_start_order_keeps_the_last_acknowledged_write() {
    require(&[ZOOKEEPER]);
    let mut ensemble = zookeeper();
    let mut client = Connection::open(ensemble.address(1), SESSION_MS).unwrap();
    assert_eq!(client.ask_with_pings(&create("/before", b"", 0)).code(), 0);
    // The remaining servers elect another leader and continue.
    ensemble.stop(3).unwrap();
    keep_data(&ensemble, 3);
    ensemble.wait_until_all_serve().unwrap();
    let mut client = Connection::open(ensemble.address(1), SESSION_MS).unwrap();
    let session = client.session();
    let mut write = |path: &str, flags| {
        let written = client.ask_with_pings(&create(path, b"data", flags));
        assert_eq!(written.code(), 0, "{path}");
        client.last_zxid
    };
    write("/held", EPHEMERAL);
    for number in 0..20 {
        write(&format!("/since-{number}"), 0);
    }

    // The first server to be replaced finds its peers still running ZooKeeper.
    ensemble.set_product(3, Product::Quorate);
    ensemble.spawn(3).unwrap();
    said(&ensemble, 3, 0, "still running");
    let last_zxid = write("/last", 0);
    assert_eq!(ensemble.role(3), None, "server 3 serves");
    let mut tree = of_server(ensemble.address(2));
    for id in [1, 2] {
        ensemble.stop(id).unwrap();
        keep_data(&ensemble, id);
        ensemble.set_product(id, Product::Quorate);
    }
    ensemble.start().unwrap();

    let has_all = |ensemble: &Ensemble, tree: &Tree, seen: i64| {
        have(ensemble, tree);
        let resumed = Connection::resume(ensemble.address(3), &session, seen).unwrap();
        let mut client = resumed.expect("the session lives");
        assert_eq!(client.ask(&exists("/held", false)).code(), 0);
    };
    has_all(&ensemble, &tree, last_zxid);
    for case in CASES {
        say(&format!("{case:?}"));
        end_all(&mut ensemble, Signal::KILL);
        for id in ensemble.ids() {
            copy_folder(&kept(&ensemble, id), &ensemble.data_dir(id)).unwrap();
        }
        if let Some(lost) = case.0 {
            ensemble.lose_data(lost).unwrap();
        }
        play(&mut ensemble, case);
        has_all(&ensemble, &tree, last_zxid);
    }

    // Roll back to ZooKeeper on all but server 3, whose data is then stale at the next migration.
    // This holds even without writes, because clients have seen the zxids of a new leader.
    let mut seen = last_zxid;
    for writes in [false, true] {
        end_all(&mut ensemble, Signal::TERM);
        for id in ensemble.ids() {
            give_back(&mut ensemble, id);
        }
        for id in [1, 2] {
            ensemble.spawn(id).unwrap();
        }
        ensemble.wait_until_all_serve().unwrap();
        let resumed = Connection::resume(ensemble.address(2), &session, seen).unwrap();
        let mut client = resumed.expect("the session lives");
        if writes {
            assert_eq!(
                client.ask_with_pings(&create("/meanwhile", b"", 0)).code(),
                0
            );
            tree = of_server(ensemble.address(2));
        }
        until(|| {
            client.ask(&exists("/held", false));
            let (epoch, written) = (client.last_zxid >> 32, client.last_zxid & 0xffff_ffff);
            match epoch > seen >> 32 && written > 0 {
                true => Ok(()),
                false => Err("its leader has written nothing yet"),
            }
        });
        seen = client.last_zxid;
        end_all(&mut ensemble, Signal::TERM);
        for id in ensemble.ids() {
            ensemble.set_product(id, Product::Quorate);
        }
        ensemble.spawn(3).unwrap();
        ensemble.start().unwrap();
        has_all(&ensemble, &tree, seen);
    }
}

fn play(ensemble: &mut Ensemble, (_, first, waits_for, last): Case) {
    let said_before = first.iter().map(|id| ensemble.log(*id).len());
    let said_before: Vec<usize> = said_before.collect();
    for id in first {
        ensemble.spawn(*id).unwrap();
    }
    match waits_for {
        Some(reason) => {
            for (id, from) in first.iter().zip(said_before) {
                said(ensemble, *id, from, reason);
                assert_eq!(ensemble.role(*id), None, "server {id} serves");
            }
        }
        None => drop(ensemble.wait_until_all_serve().unwrap()),
    }
    ensemble.spawn(last).unwrap();
    // Start any server that is still down, and wait until all serve.
    ensemble.start().unwrap();
}

/// Waits until a server's log contains `what` after byte offset `from`.
fn said(ensemble: &Ensemble, id: u64, from: usize, what: &str) {
    until(|| {
        let log = ensemble.log(id);
        let new = &log[from..];
        match new.contains(what) {
            true => Ok(()),
            false => Err(format!("server {id} has not said {what:?}:\n{new}")),
        }
    });
}

/// Returns the path of the saved copy of ZooKeeper's data.
fn kept(ensemble: &Ensemble, id: u64) -> PathBuf {
    ensemble.folder(id).join("kept")
}

fn keep_data(ensemble: &Ensemble, id: u64) {
    copy_folder(&ensemble.data_dir(id), &kept(ensemble, id)).unwrap();
}
