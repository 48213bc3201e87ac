//! Every name that ZooKeeper 3.9.5's `mntr` has is in Quorate's. `record-names` has written down what a real one says.

use std::collections::BTreeSet;
use std::fs;

use quorate_tests::ensemble::Ensemble;
use quorate_tests::this_test::until;

use crate::monitoring::{file, servers};

/// Parts of names that have a key in them as well, a server or the first part of a path. They appear only
/// with traffic in that namespace, or are left out, as `docs/monitoring` explains.
const WITH_KEY: [&str; 2] = ["_learner_handler_qp_", "_per_namespace"];

/// The names in an answer to `mntr`.
fn names(answer: &str) -> BTreeSet<String> {
    let names = answer.lines().map(|line| {
        let (name, value) = line.split_once('\t').unwrap_or_else(|| panic!("{line}"));
        assert!(!value.is_empty() && !value.contains('\t'), "{line}");
        let name = name.strip_prefix("zk_");
        name.unwrap_or_else(|| panic!("{line}")).to_owned()
    });
    names.collect()
}

fn check(ensemble: &Ensemble, id: u64, recorded: &str) {
    let path = file("tests/compatibility/monitoring/names").join(recorded);
    let recorded = fs::read_to_string(path).unwrap();
    let ours = until(|| {
        let answer = ensemble
            .word(id, "mntr")
            .map_err(|error| error.to_string())?;
        let is_there = answer.contains("zk_uptime");
        is_there.then(|| names(&answer)).ok_or(answer)
    });
    let has_key = |name: &str| WITH_KEY.iter().any(|part| name.contains(part));
    let mut missing: Vec<&str> = recorded.lines().collect();
    missing.retain(|name| !ours.contains(*name) && !has_key(name));
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn a_single_server_has_all_names_of_zookeepers() {
    let mut ensemble = servers(1);
    ensemble.start().unwrap();
    check(&ensemble, 1, "standalone");
}

#[test]
fn leaders_and_followers_have_all_names_of_zookeepers() {
    let mut ensemble = servers(3);
    let leader = ensemble.start().unwrap();
    let follower = ensemble.follower().unwrap();
    check(&ensemble, leader, "leader");
    check(&ensemble, follower, "follower");
    let answer = ensemble.word(follower, "mntr").unwrap();
    // By this, scripts find the leader.
    assert!(!names(&answer).contains("synced_followers"), "{answer}");
}
