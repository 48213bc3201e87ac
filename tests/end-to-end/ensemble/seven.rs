//! Seven servers do without three; without four they serve nobody, until one of those is back.

use rand::seq::IndexedRandom;

use crate::ensemble::scene::{ensemble, faults, wait_for_role};

#[test]
fn seven_servers_lose_three_and_go_on_lose_a_fourth_and_wait_for_one() {
    faults(ensemble(7), 1, |scene, _| {
        let lost = scene.some(4);
        scene.kill(&lost[..3]);
        scene.load();
        scene.load();
        // Without the fourth the rest serves nobody, so their clients may notice as well.
        let all = scene.ensemble.ids();
        scene.disturb(&all);
        scene.kill(&lost[3..]);
        // Nobody has heard of a majority for too long.
        for id in scene.ensemble.awake() {
            wait_for_role(&scene.ensemble, id, None);
        }
        let one = *lost.choose(&mut scene.rng).unwrap();
        scene.ensemble.spawn(one).unwrap();
        scene.ensemble.wait_until_all_serve().unwrap();
        scene.load();
    });
}
