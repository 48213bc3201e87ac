//! A server has lost its data and is taken in again, while the leader that does so is killed.

use std::cell::Cell;
use std::thread;
use std::time::Duration;

use quorate_tests::client::{Connection, get_data, set_data};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::scene::Scene;
use quorate_tests::this_test::{say, until};
use rand::RngExt;

use crate::ensemble::members::{CONFIG, text};
use crate::ensemble::scene::{faults, ours, wait_for_line, wait_for_role};

/// What it says when it asks the leader.
const ASKS: &str = "requesting to rejoin the ensemble";
/// What the leader says that has taken it in.
const DONE: &str = "rejoins as a learner";
/// Taking it in takes about so long.
const TAKEN_IN: Duration = Duration::from_millis(60);

/// What clients read of the members.
fn config(ensemble: &Ensemble, server: u64) -> String {
    let mut client = Connection::open(ensemble.address(server), 10_000).unwrap();
    text(&client.ask(&get_data(CONFIG, false)))
}

#[test]
fn a_server_that_lost_its_data_is_taken_in_again_though_the_leader_is_killed() {
    let Some(ensemble) = ours(3) else { return };
    let by_the_next = Cell::new(0);
    faults(ensemble, 2, |scene, _| {
        let said = |scene: &Scene, id, words| scene.ensemble.log(id).matches(words).count();
        let lost = scene.follower();
        let leader = scene.leader();
        let before = config(&scene.ensemble, leader);
        scene.kill(&[lost]);
        scene.ensemble.lose_data(lost).unwrap();
        let asked_before = said(scene, lost, ASKS);
        // For a moment it takes both others to do anything.
        let all = scene.ensemble.ids();
        scene.disturb(&all);
        let leader = scene.leader();
        scene.ensemble.spawn(lost).unwrap();
        until(|| match said(scene, lost, ASKS) > asked_before {
            true => Ok(()),
            false => Err("it does not ask"),
        });
        let done_before = said(scene, leader, DONE);
        thread::sleep(scene.rng.random_range(Duration::ZERO..TAKEN_IN));
        scene.kill(&[leader]);
        let is_done = said(scene, leader, DONE) > done_before;
        by_the_next.update(|count| count + u32::from(!is_done));
        scene.recover();
        until(|| match scene.ensemble.role(lost) {
            Some(role) if role == "follower" || role == "leader" => Ok(()),
            role => Err(format!("it has no vote: {role:?}")),
        });
        // To clients it was a member all the time.
        assert_eq!(config(&scene.ensemble, lost), before);
    });
    say(&format!("{} times by the next leader", by_the_next.get()));
}

/// Others have presented themselves to it, and it to nobody. It has voted and acknowledged like them, so
/// it may not come back as the member that it was.
#[test]
fn a_server_that_led_from_the_beginning_comes_back_without_its_data_as_a_newcomer() {
    let Some(mut ensemble) = ours(3) else { return };
    let leader = ensemble.start().unwrap();
    let mut client = Connection::open(ensemble.address(leader), 10_000).unwrap();
    for _ in 0..100 {
        assert_eq!(client.ask(&set_data("/", b"x", -1)).code(), 0);
    }
    // What the others had only in memory is gone as well.
    ensemble.ids().into_iter().for_each(|id| ensemble.kill(id));
    ensemble.lose_data(leader).unwrap();
    let others = ensemble.others(leader);
    for id in &others {
        ensemble.spawn(*id).unwrap();
    }
    ensemble.wait_for_leader(&others).unwrap();
    ensemble.spawn(leader).unwrap();
    wait_for_role(&ensemble, leader, Some("follower"));
    wait_for_line(&ensemble, leader, &[ASKS]);
}
