//! kazoo 2.11, the Python client.

use quorate_tests::subjects::Settings;

use super::{KAZOO, alike, python};
use crate::interop::recording::record;

fn prints_the_same(script: &str) {
    alike(&[KAZOO], &Settings::default(), || python(script));
}

#[test]
fn kazoo_sends_the_bytes_that_were_recorded() {
    record("kazoo-2.11.txt", &[KAZOO], || {
        ["operations.py", "sessions.py"].map(python).into()
    });
}

#[test]
fn every_operation_of_kazoo_has_the_same_outcome() {
    prints_the_same("operations.py");
}

#[test]
fn watches_and_sessions_of_kazoo_behave_alike() {
    prints_the_same("sessions.py");
}

#[test]
fn recipes_of_kazoo_work_alike() {
    prints_the_same("recipes.py");
}
