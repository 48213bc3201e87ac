//! ZooKeeper must not elect a server whose export lacks acknowledged writes.

use quorate_tests::client::{Connection, create, exists};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::prerequisites::{ZOOKEEPER, require};
use quorate_tests::process::Signal;
use quorate_tests::server::{Product, quorate_binary};

use crate::migration::servers::{SESSION_MS, end_all, give_back};

#[test]
fn a_server_that_never_started_after_its_restore_loses_the_election_but_raises_the_zxids() {
    require(&[ZOOKEEPER]);
    let mut ensemble = Ensemble::new(Product::Quorate, 3, None).unwrap();
    ensemble.start().unwrap();
    ensemble.stop(3).unwrap();
    ensemble.wait_until_all_serve().unwrap();
    let mut client = Connection::open(ensemble.address(1), SESSION_MS).unwrap();
    assert_eq!(client.ask_with_pings(&create("/kept", b"", 0)).code(), 0);
    // As a restore an hour later would have.
    let later = client.last_zxid + (1 << 35);
    let restore = format!("snapshot restore old.tar zoo.cfg --min-zxid {later}");
    for words in [
        "snapshot save zoo.cfg old.tar",
        "set-aside zoo.cfg",
        &restore,
    ] {
        let mut command = isolated(quorate_binary().unwrap());
        command
            .args(words.split(' '))
            .current_dir(ensemble.folder(3));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    end_all(&mut ensemble, Signal::TERM);
    for id in [1, 3] {
        give_back(&mut ensemble, id);
        ensemble.spawn(id).unwrap();
    }
    ensemble.wait_until_all_serve().unwrap();
    let mut client = Connection::open(ensemble.address(3), SESSION_MS).unwrap();
    assert_eq!(client.ask_with_pings(&exists("/kept", false)).code(), 0);
    assert!(client.last_zxid > later);
}
