//! Four-letter words from the first moment on, whether or not there is an ensemble. Scripts that start
//! servers one after the other, and probes that restart them, live by these answers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use quorate_tests::client::{Connection, get_data, hello};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::server::Product;
use quorate_tests::this_test::{assert_begins, assert_has, until};

use crate::ensemble::scene::{ensemble, product};

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// Waits until `id` answers `word` with what `is_wanted`; returns that.
pub(crate) fn wait_for(
    ensemble: &Ensemble,
    id: u64,
    word: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> String {
    until(|| match ensemble.word(id, word) {
        Ok(text) if is_wanted(&text) => Ok(text),
        answer => Err(format!("{word}: {answer:?}")),
    })
}

/// What each word says on a server that runs and serves nobody.
fn check_without_service(ensemble: &Ensemble, id: u64) {
    assert_eq!(ensemble.word(id, "ruok").unwrap(), "imok");
    assert_eq!(ensemble.word(id, "isro").unwrap(), "null");
    for word in ["mntr", "conf", "cons", "dump", "wchs", "dirs"] {
        assert_eq!(ensemble.word(id, word).unwrap(), NOT_SERVING, "{word}");
    }
    for word in ["srvr", "stat"] {
        let answer = ensemble.word(id, word).unwrap();
        assert!(answer.starts_with(NOT_SERVING), "{word}: {answer}");
        assert!(!answer.contains("Mode:"), "{word}: {answer}");
    }
    assert_has(&ensemble.word(id, "envi").unwrap(), "host.name=");
}

#[test]
fn words_are_answered_before_the_ensemble_is_there_while_it_is_and_when_its_majority_is_lost() {
    // Whoever says nothing is to be waited for, however long the others take to start.
    let mut ensemble = ensemble(3).with("nio.sessionlessCnxnTimeout", "120000");
    ensemble.spawn(1).unwrap();
    wait_for(&ensemble, 1, "ruok", |answer| answer == "imok");
    check_without_service(&ensemble, 1);
    // Connected before the others exist, and asking when they do.
    let mut early =
        (product() == Product::Quorate).then(|| Connection::dial(ensemble.address(1)).unwrap());
    // A client that asks too early is turned away without an answer.
    let mut hasty = Connection::dial(ensemble.address(1)).unwrap();
    assert!(!matches!(hasty.handshake(&hello(10_000)), Ok(Some(_))));

    ensemble.spawn(2).unwrap();
    ensemble.spawn(3).unwrap();
    let leader = ensemble.wait_until_all_serve().unwrap();
    if let Some(early) = &mut early {
        early.handshake(&hello(10_000)).unwrap().unwrap();
        assert_eq!(early.ask(&get_data("/", false)).code(), 0);
    }
    for id in ensemble.ids() {
        assert_eq!(ensemble.word(id, "isro").unwrap(), "rw");
        let mntr = ensemble.word(id, "mntr").unwrap();
        assert_begins(&mntr, "zk_version\t");
    }
    let synced = |mntr: &str| mntr.contains("\nzk_synced_followers\t2\n");
    wait_for(&ensemble, leader, "mntr", synced);

    for id in ensemble.others(leader) {
        ensemble.kill(id);
    }
    wait_for(&ensemble, leader, "mntr", |answer| answer == NOT_SERVING);
    check_without_service(&ensemble, leader);
}

#[test]
fn losing_the_quorum_disconnects_clients_but_not_probes() {
    if product() != Product::Quorate {
        // ZooKeeper closes every connection when it leaves the quorum.
        return;
    }
    let mut ensemble = ensemble(3).with("nio.sessionlessCnxnTimeout", "120000");
    for id in ensemble.ids() {
        ensemble.spawn(id).unwrap();
    }
    let leader = ensemble.wait_until_all_serve().unwrap();
    // Connections are accepted in order, so the probe is registered once the client has its session.
    let mut probe = TcpStream::connect(ensemble.address(leader)).unwrap();
    let mut client = Connection::open(ensemble.address(leader), 60_000).unwrap();

    for id in ensemble.others(leader) {
        ensemble.kill(id);
    }
    client.read_to_close().unwrap();

    let mut answer = String::new();
    probe
        .set_read_timeout(Some(Duration::from_mins(1)))
        .unwrap();
    probe.write_all(b"ruok").unwrap();
    probe.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "imok");
}

#[test]
fn a_server_that_looks_for_its_ensemble_stops_without_waiting_for_it() {
    let mut ensemble = ensemble(3);
    ensemble.spawn(2).unwrap();
    wait_for(&ensemble, 2, "ruok", |answer| answer == "imok");
    let status = ensemble.stop(2).unwrap();
    if product() == Product::Quorate {
        assert_eq!(status.code(), Some(0), "{}", ensemble.log(2));
    }
}
