//! Rolling upgrades, rollbacks and membership changes in ensembles that have servers of a released version.

use std::net::SocketAddr;
use std::path::PathBuf;

use quorate_tests::http;
use quorate_tests::scene::play;
use quorate_tests::this_test::until;

use quorate_protocol::Request;
use quorate_protocol::extension::{ExtendedWrite, Subtree};
use quorate_state::Numbers;
use quorate_tests::client::Connection;
use quorate_tests::ensemble::Ensemble;

use super::released;
use crate::ensemble::load::Load;
use crate::ensemble::members::wait_for_vote;
use crate::ensemble::operators::{all_serve, write};
use crate::ensemble::scene::ensemble;

#[test]
#[ignore = "CI tier: needs a released binary"]
fn released_servers_are_upgraded_and_rolled_back_and_upgraded_again_and_no_client_notices() {
    let released = released();
    let mut ensemble = ensemble(3);
    for id in 1..=3 {
        ensemble.launch(id).program = Some(released.clone());
    }
    play(ensemble, |scene| {
        let load = Load::start(&scene.ensemble.connect_string());
        for program in [None, Some(released), None] {
            for id in 1..=3 {
                scene.load();
                load.writes(20);
                scene.disturb(&[id]);
                let status = scene.ensemble.stop(id).unwrap();
                assert_eq!(status.code(), Some(0), "server {id}");
                scene.ensemble.launch(id).program = program.clone();
                scene.recover();
            }
        }
        load.writes(20);
        load.end();
    });
}

/// Two servers are an ensemble, and the third comes for the first time.
fn join(programs: [Option<PathBuf>; 3]) {
    let mut ensemble = ensemble(3);
    for (id, program) in (1..).zip(programs) {
        ensemble.launch(id).program = program;
    }
    ensemble.bootstrap(&[1, 2]).unwrap();
    for id in [1, 2] {
        ensemble.spawn(id).unwrap();
    }
    ensemble.wait_until_all_serve().unwrap();
    write(&ensemble, 2, "/before");
    let is_current = ensemble.launch(3).program.is_none();
    let admin = SocketAddr::new(ensemble.address(3).ip(), 8080);
    if is_current {
        ensemble.set("admin.enableServer", "true");
        ensemble.set("admin.serverAddress", &admin.ip().to_string());
    }
    ensemble.spawn(3).unwrap();
    all_serve(&mut ensemble, &["/before"]);
    // Server 3 serves before it votes. Not every release reports votes, so query a server of this version.
    if is_current {
        until(|| match http::get(admin, "/readyz?voting") {
            Ok(answer) if answer.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        });
    } else {
        wait_for_vote(&ensemble, 2, 3);
    }
    // The vote is reported before that change is committed. A later write commits it.
    write(&ensemble, 2, "/voting");
    ensemble.kill(1);
    ensemble.wait_for_leader(&[2, 3]).unwrap();
}

#[test]
#[ignore = "CI tier: needs a released binary"]
fn a_blank_released_server_joins_servers_of_this_version() {
    join([None, None, Some(released())]);
}

#[test]
#[ignore = "CI tier: needs a released binary"]
fn a_blank_server_of_this_version_joins_released_ones() {
    join([Some(released()), Some(released()), None]);
}

/// One of three comes back without its data, and is taken in by the leader of the two others.
fn come_back_empty(returning: Option<PathBuf>, others: Option<&PathBuf>) {
    let mut ensemble = ensemble(3);
    for id in 1..=3 {
        ensemble.launch(id).program = others.cloned();
    }
    ensemble.start().unwrap();
    write(&ensemble, 2, "/before");
    let lost = ensemble.follower().unwrap();
    ensemble.kill(lost);
    ensemble.lose_data(lost).unwrap();
    ensemble.launch(lost).program = returning;
    ensemble.spawn(lost).unwrap();
    all_serve(&mut ensemble, &["/before"]);
    let log = ensemble.log(lost);
    assert!(log.contains("requesting to rejoin the ensemble"), "{log}");
}

#[test]
#[ignore = "CI tier: needs a released binary"]
fn a_released_server_without_its_data_is_taken_in_by_servers_of_this_version() {
    come_back_empty(Some(released()), None);
}

#[test]
#[ignore = "CI tier: needs a released binary"]
fn a_server_of_this_version_without_its_data_is_taken_in_by_released_ones() {
    come_back_empty(None, Some(&released()));
}

/// Whether a server advertises extended writes, and its response to a recursive delete.
fn recursive_delete(ensemble: &Ensemble, id: u64) -> (bool, i32) {
    let is_offered = until(|| ensemble.word(id, "ftfl")).contains("try_remove\t1");
    let top = Subtree {
        path: "/gone".to_owned(),
        limit: 10,
    };
    let mut client = Connection::open(ensemble.address(id), 10_000).unwrap();
    (
        is_offered,
        client
            .ask(&Request::ExtendedWrite(ExtendedWrite::RemoveRecursive(top)))
            .code(),
    )
}

fn restart_as(ensemble: &mut Ensemble, id: u64, program: Option<&PathBuf>) {
    ensemble.stop(id).unwrap();
    ensemble.launch(id).program = program.cloned();
    ensemble.spawn(id).unwrap();
    all_serve(ensemble, &[]);
}

fn until_offered(ensemble: &Ensemble, id: u64) {
    until(|| match recursive_delete(ensemble, id) {
        (true, 0) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
#[ignore = "CI tier: needs a released binary"]
fn extended_writes_stay_available_through_an_upgrade_with_an_absent_member() {
    let mut ensemble = ensemble(3);
    ensemble.bootstrap(&[1, 2]).unwrap();
    for id in [1, 2] {
        ensemble.launch(id).program = Some(released());
        ensemble.spawn(id).unwrap();
    }
    ensemble.wait_until_all_serve().unwrap();
    for id in [1, 2] {
        ensemble.stop(id).unwrap();
        ensemble.launch(id).program = None;
        ensemble.spawn(id).unwrap();
        ensemble.wait_until_all_serve().unwrap();
    }
    until_offered(&ensemble, 1);
    ensemble.spawn(3).unwrap();
    all_serve(&mut ensemble, &[]);
    until_offered(&ensemble, 1);
    until_offered(&ensemble, 2);
    ensemble.kill(3);
    ensemble.kill(1);
    ensemble.spawn(1).unwrap();
    ensemble.wait_until_all_serve().unwrap();
    until_offered(&ensemble, 1);
}

#[test]
#[ignore = "CI tier: needs a released binary"]
fn extended_writes_work_beside_a_released_server_and_survive_a_rollback() {
    let released = released();
    let mut ensemble = ensemble(3);
    ensemble.launch(3).program = Some(released.clone());
    ensemble.start().unwrap();
    write(&ensemble, 1, "/gone");
    until_offered(&ensemble, 1);
    for id in 1..=3 {
        restart_as(&mut ensemble, id, Some(&released));
    }
    write(&ensemble, 1, "/gone");
}

/// Asks a server to raise the counter of `/queue` in one write, and returns the error code.
fn advance(ensemble: &Ensemble, id: u64) -> i32 {
    let request = Request::SetData(Numbers::new(0, 0, 1_000).request("/queue"));
    let mut client = Connection::open(ensemble.address(id), 10_000).unwrap();
    client.ask(&request).code()
}

#[test]
#[ignore = "CI tier: needs a released binary"]
fn a_counter_is_raised_beside_a_released_server_and_survives_a_rollback() {
    let released = released();
    let mut ensemble = ensemble(3);
    ensemble.launch(3).program = Some(released.clone());
    ensemble.start().unwrap();
    write(&ensemble, 1, "/queue");
    until(|| match advance(&ensemble, 1) {
        0 => Ok(()),
        code => Err(format!("error {code}")),
    });
    for id in 1..=3 {
        restart_as(&mut ensemble, id, Some(&released));
    }
    write(&ensemble, 1, "/queue/after");
}
