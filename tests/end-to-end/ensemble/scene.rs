//! What all of these tests are about: how many faults, of whose servers.

use quorate_checker::Tally;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::scene::{PURGE, Scene, play};
use quorate_tests::server::Product;
use quorate_tests::this_test::{number, until};

/// Who is tested.
pub(crate) fn product() -> Product {
    match std::env::var("QUORATE_ENSEMBLE") {
        Ok(name) if name == "zookeeper" => Product::ApacheZookeeper,
        Ok(name) => panic!("QUORATE_ENSEMBLE={name}: only zookeeper is another product"),
        Err(_) => Product::Quorate,
    }
}

/// An ensemble with the settings of these tests.
pub(crate) fn ensemble(servers: u64) -> Ensemble {
    let ensemble = Ensemble::new(product(), servers, None).unwrap();
    ensemble.with(PURGE, "0")
}

/// For what is promised by Quorate alone: nothing where others are tested.
pub(crate) fn ours(servers: u64) -> Option<Ensemble> {
    (product() == Product::Quorate).then(|| ensemble(servers))
}

/// How many faults a test makes: a few, or as many as `QUORATE_FAULTS` says.
pub(crate) fn times(few: u32) -> u32 {
    number("QUORATE_FAULTS").unwrap_or(few)
}

/// Makes faults while clients work, and judges what they saw. Each is told its number; all recovers after it.
pub(crate) fn faults(ensemble: Ensemble, few: u32, fault: impl Fn(&mut Scene, u32)) -> Tally {
    play(ensemble, |scene| {
        for number in 0..times(few) {
            scene.load();
            fault(scene, number);
            scene.recover();
        }
    })
}

/// The leader and followers in turn.
pub(crate) fn one_or_other(scene: &mut Scene, number: u32) -> u64 {
    match number % 2 {
        0 => scene.leader(),
        _ => scene.follower(),
    }
}

/// All servers, so that leadership moves if they stop in turn; it may move to one that is yet to go.
pub(crate) fn leader_first(scene: &mut Scene) -> Vec<u64> {
    let leader = scene.leader();
    [vec![leader], scene.ensemble.others(leader)].concat()
}

/// Waits until a server has this role; without any, it serves nobody.
pub(crate) fn wait_for_role(ensemble: &Ensemble, id: u64, role: Option<&str>) {
    until(|| match ensemble.role(id) {
        found if found.as_deref() == role => Ok(()),
        found => Err(format!("server {id} is {found:?}, not {role:?}")),
    });
}

/// Waits until the log of `id` has all of these in one line.
pub(crate) fn wait_for_line(ensemble: &Ensemble, id: u64, parts: &[&str]) {
    until(|| {
        let log = ensemble.log(id);
        let mut lines = log.lines();
        let is_there = lines.any(|line| parts.iter().all(|part| line.contains(part)));
        is_there
            .then_some(())
            .ok_or(format!("no {parts:?} in {log}"))
    });
}
