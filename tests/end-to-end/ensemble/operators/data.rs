//! Disks that are lost, and data that are put back.

use quorate_protocol::Zxid;
use quorate_protocol::handshake::ConnectRequest;
use quorate_tests::client::{Connection, create, hello};
use quorate_tests::ensemble::copy_folder;

use super::{
    all_serve, are_one_ensemble, has, lose_data, recover, serve_nobody, spawn, spawn_alone, stop,
    three_with, write,
};
use crate::ensemble::load::Load;
use crate::ensemble::members::open;
use crate::ensemble::scene::{ensemble, wait_for_line};

#[test]
fn the_data_of_one_server_are_kept_beside_two_blank_ones_until_it_is_told_to_go_on_with_them() {
    let mut ensemble = three_with("/before");
    stop(&mut ensemble, &[1, 2, 3]);
    lose_data(&mut ensemble, &[1, 2]);
    spawn(&mut ensemble, &[1, 2, 3]);
    // Who has what, and what to do, is said by those without data and by the one with.
    for id in [1, 2] {
        wait_for_line(&ensemble, id, &["server 3 has data", "quorate recover"]);
    }
    let blank = ["server 1 has no data", "server 2 has no data"];
    wait_for_line(&ensemble, 3, &[blank[0], blank[1], "quorate recover"]);
    serve_nobody(&ensemble, &[1, 2, 3]);

    stop(&mut ensemble, &[3]);
    recover(&ensemble, 3);
    spawn(&mut ensemble, &[3]);
    all_serve(&mut ensemble, &["/before"]);
}

#[test]
fn two_emptied_servers_wait_for_the_third_and_name_it() {
    let mut ensemble = three_with("/before");
    stop(&mut ensemble, &[1, 2, 3]);
    lose_data(&mut ensemble, &[1, 2]);
    spawn(&mut ensemble, &[1, 2]);
    for id in [1, 2] {
        wait_for_line(
            &ensemble,
            id,
            &["and server 3 may have", "quorate bootstrap"],
        );
    }
    serve_nobody(&ensemble, &[1, 2]);
    recover(&ensemble, 3);
    spawn(&mut ensemble, &[3]);
    all_serve(&mut ensemble, &["/before"]);
}

/// It looks at one directory, and asks nobody.
#[test]
fn data_that_were_recovered_while_a_majority_runs_serve_nobody_until_that_is_stopped() {
    let mut ensemble = three_with("/before");
    stop(&mut ensemble, &[3]);
    recover(&ensemble, 3);
    spawn_alone(&mut ensemble, 3);
    let runs = "a running peer";
    wait_for_line(&ensemble, 3, &[runs, "separate ensemble"]);
    serve_nobody(&ensemble, &[3]);
    are_one_ensemble(&ensemble, &[1, 2], &["/before"]);
    stop(&mut ensemble, &[1, 2]);
    ensemble.wait_for_leader(&[3]).unwrap();
    are_one_ensemble(&ensemble, &[3], &["/before"]);
}

#[test]
fn a_server_whose_disk_was_put_back_to_an_older_state_comes_back_and_nothing_is_lost() {
    let mut ensemble = ensemble(3);
    // A busy machine must not cause an election.
    ensemble.set("quorate.heartbeatMs", "200");
    ensemble.start().unwrap();
    let load = Load::start(&ensemble.connect_string());
    let restored = ensemble.follower().unwrap();
    let data = ensemble.data_dir(restored);
    let backup = ensemble.folder(restored).join("backup");
    load.writes(50);
    ensemble.stop(restored).unwrap();
    copy_folder(&data, &backup).unwrap();
    ensemble.start().unwrap();
    load.writes(50);
    write(&ensemble, restored, "/after-the-backup");

    ensemble.stop(restored).unwrap();
    copy_folder(&backup, &data).unwrap();
    let leader = ensemble.leader().unwrap();
    assert_eq!(ensemble.start().unwrap(), leader, "the leader goes on");
    load.writes(50);
    load.end();
    all_serve(&mut ensemble, &["/after-the-backup"]);
}

#[test]
fn a_client_that_has_seen_more_than_there_is_gets_in_after_the_data_were_emptied() {
    let mut ensemble = ensemble(1);
    ensemble.start().unwrap();
    let mut client = open(&ensemble, 1);
    for n in 0..50 {
        let created = client.ask(&create(&format!("/n-{n}"), b"", 0));
        assert_eq!(created.code(), 0);
    }
    let seen = client.last_zxid;
    stop(&mut ensemble, &[1]);
    lose_data(&mut ensemble, &[1]);
    ensemble.start().unwrap();
    // Its session is over, which it is told; then it asks for another.
    let old = Connection::resume(ensemble.address(1), &client.session(), seen);
    assert!(old.unwrap().is_none(), "a session outlived the data");
    let request = ConnectRequest {
        last_zxid_seen: Zxid(seen),
        ..hello(10_000)
    };
    let mut again = Connection::dial(ensemble.address(1)).unwrap();
    let welcome = again.handshake(&request).unwrap();
    assert!(welcome.is_some_and(|welcome| welcome.session_id.is_some()));
    assert!(!has(&ensemble, 1, "/n-0"));
}
