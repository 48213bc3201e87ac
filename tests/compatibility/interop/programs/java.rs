//! The Java client of Apache ZooKeeper, and Curator.

use quorate_tests::subjects::Settings;

use super::{JAVA, alike, java};
use crate::interop::recording::record;

fn prints_the_same(main: &str) {
    alike(JAVA, &Settings::default(), || java(main));
}

#[test]
fn the_java_client_sends_the_bytes_that_were_recorded() {
    record("java-3.8.0.txt", JAVA, || {
        ["Operations", "Watches", "Sessions"].map(java).into()
    });
}

#[test]
fn every_operation_of_the_java_client_has_the_same_outcome() {
    prints_the_same("Operations");
}

#[test]
fn watches_of_the_java_client_fire_alike_and_survive_a_reconnect() {
    prints_the_same("Watches");
}

#[test]
fn sessions_of_the_java_client_are_resumed_expired_and_closed_alike() {
    prints_the_same("Sessions");
}

#[test]
fn recipes_of_curator_work_alike() {
    prints_the_same("Recipes");
}
