//! ZooKeeper must not serve or elect data that lack acknowledged writes.

use quorate_tests::client::{Connection, create, exists};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::prerequisites::{ZOOKEEPER, require};
use quorate_tests::process::Signal;
use quorate_tests::server::{Product, quorate_binary};

use crate::migration::servers::{SESSION_MS, end_all, give_back, start_all, zookeeper};

#[test]
fn zookeeper_exits_in_a_migrated_directory_until_the_export() {
    require(&[ZOOKEEPER]);
    let mut ensemble = zookeeper();
    Connection::open(ensemble.address(1), SESSION_MS).unwrap();
    end_all(&mut ensemble, Signal::TERM);
    start_all(&mut ensemble, Product::ApacheZookeeper, Product::Quorate);
    let mut client = Connection::open(ensemble.address(1), SESSION_MS).unwrap();
    assert_eq!(client.ask_with_pings(&create("/kept", b"", 0)).code(), 0);
    end_all(&mut ensemble, Signal::KILL);
    for id in ensemble.ids() {
        ensemble.set_product(id, Product::ApacheZookeeper);
        ensemble.spawn(id).unwrap();
        assert!(!ensemble.wait_exit(id).unwrap().success());
    }

    start_all(&mut ensemble, Product::Quorate, Product::ApacheZookeeper);
    let mut client = Connection::open(ensemble.address(3), SESSION_MS).unwrap();
    assert_eq!(client.ask_with_pings(&exists("/kept", false)).code(), 0);
}

#[test]
fn a_member_that_never_started_after_its_restore_is_not_exported() {
    require(&[ZOOKEEPER]);
    let mut ensemble = Ensemble::new(Product::Quorate, 3, None).unwrap();
    ensemble.start().unwrap();
    ensemble.stop(3).unwrap();
    ensemble.wait_until_all_serve().unwrap();
    let mut client = Connection::open(ensemble.address(1), SESSION_MS).unwrap();
    assert_eq!(client.ask_with_pings(&create("/kept", b"", 0)).code(), 0);
    for words in [
        "snapshot save zoo.cfg old.tar",
        "set-aside zoo.cfg",
        "snapshot restore old.tar zoo.cfg",
    ] {
        let mut command = isolated(quorate_binary().unwrap());
        command
            .args(words.split(' '))
            .current_dir(ensemble.folder(3));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    end_all(&mut ensemble, Signal::TERM);
    let refused = ensemble.quorate(3, "export", &[]).unwrap();
    assert!(!refused.success && refused.stderr.contains("set-aside"));
    assert!(ensemble.quorate(3, "set-aside", &[]).unwrap().success);
    ensemble.set_product(3, Product::ApacheZookeeper);
    give_back(&mut ensemble, 1);
    for id in [1, 3] {
        ensemble.spawn(id).unwrap();
    }
    ensemble.wait_until_all_serve().unwrap();
    let mut client = Connection::open(ensemble.address(3), SESSION_MS).unwrap();
    assert_eq!(client.ask_with_pings(&exists("/kept", false)).code(), 0);
}
