//! A rolling restart: SIGTERM, one server after the other, while clients work.

use quorate_tests::server::Product;

use crate::ensemble::scene::{ensemble, faults, leader_first, product};

#[test]
fn a_rolling_restart_under_load_loses_nothing() {
    faults(ensemble(3), 1, |scene, _| {
        for id in leader_first(scene) {
            scene.load();
            scene.disturb(&[id]);
            let status = scene.ensemble.stop(id).unwrap();
            // A Java program that is told to end by a signal says so.
            if product() == Product::Quorate {
                assert_eq!(status.code(), Some(0), "server {id}");
            }
            scene.load();
            scene.recover();
        }
    });
}
