//! Copies of data that run beside the servers that they were taken from.

use std::io;
use std::net::TcpListener;

use quorate_tests::ensemble::{Ensemble, copy_folder};
use quorate_tests::this_test::until;

use super::{all_serve, are_one_ensemble, has, spawn, stop, three_with, write};
use crate::ensemble::load::Load;
use crate::ensemble::scene::{ensemble, wait_for_line};

/// Where the other servers find one.
fn peer_address(ensemble: &Ensemble, id: u64) -> String {
    let line = ensemble.member_line(id);
    let parts: Vec<&str> = line.split(['=', ':']).collect();
    format!("{}:{}", parts[1], parts[2])
}

#[test]
fn a_copy_of_all_data_with_lines_of_its_own_never_calls_the_original_and_both_serve() {
    let mut original = three_with("/before");
    let mut copy = ensemble(3);
    stop(&mut original, &[1, 2, 3]);
    // Whoever calls the original's servers now is heard here.
    let listening = [1, 2, 3].map(|id| {
        copy_folder(&original.data_dir(id), &copy.data_dir(id)).unwrap();
        let listener = TcpListener::bind(peer_address(&original, id)).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener
    });
    copy.start().unwrap();
    all_serve(&mut copy, &["/before"]);
    for listener in listening {
        let called = listener.accept().map(|(_, from)| from);
        let error = called.expect_err("a copy calls the original");
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock, "{error}");
    }

    original.start().unwrap();
    write(&original, 1, "/in-the-original");
    write(&copy, 1, "/in-the-copy");
    let leader = original.leader().unwrap();
    original.kill(leader);
    let others = original.others(leader);
    original.wait_for_leader(&others).unwrap();
    are_one_ensemble(&original, &others, &["/before", "/in-the-original"]);
    for id in others {
        assert!(!has(&original, id, "/in-the-copy"));
        assert!(!has(&copy, id, "/in-the-original"));
    }
}

#[test]
fn a_second_process_with_the_data_of_one_server_is_turned_away_and_both_are_named() {
    // The original must not become the leader: a copy of the leader is rejected too, but does not exit.
    let copied = 3;
    let mut ensemble = ensemble(3).with("quorate.leaderPriority", "3:0");
    ensemble.start().unwrap();
    ensemble.stop(copied).unwrap();
    let mut second = crate::ensemble::scene::ensemble(3);
    copy_folder(&ensemble.data_dir(copied), &second.data_dir(copied)).unwrap();
    ensemble.start().unwrap();
    let load = Load::start(&ensemble.connect_string());

    // A clone of the machine: all is the same, but for its own address.
    let own = [second.member_line(copied)];
    let lines = [ensemble.member_lines(&ensemble.others(copied)), own.into()];
    second.set_lines(copied, Some(lines.concat()));
    spawn(&mut second, &[copied]);
    let first_address = peer_address(&ensemble, copied);
    let stays = format!("the one at {first_address} is kept");
    let is_said = ["two processes", &stays, "is rejected"];
    let status = second.wait_exit(copied).unwrap();
    assert_eq!(status.code(), Some(3), "{}", second.log(copied));
    wait_for_line(&second, copied, &is_said);
    // By whichever of the others it asked. Its log is written by a thread of its own, so the line may come later.
    let line = until(|| {
        let logs: String = [1, 2, 3].map(|id| ensemble.log(id)).concat();
        let mut lines = logs.lines();
        let line = lines.find(|line| line.contains("a server was refused"));
        line.map(str::to_owned)
            .ok_or_else(|| format!("no refusal in {logs}"))
    });
    assert!(is_said.iter().all(|part| line.contains(part)), "{line}");
    load.writes(50);
    ensemble.wait_until_all_serve().unwrap();
    load.end();
}

/// A trial, started with the file of a server whose machine is being repaired.
#[test]
fn an_empty_copy_elsewhere_does_not_take_the_place_of_a_server_that_is_down() {
    let mut ensemble = three_with("/before");
    let down = ensemble.follower().unwrap();
    stop(&mut ensemble, &[down]);
    let mut trial = crate::ensemble::scene::ensemble(3);
    let own = [trial.member_line(down)];
    let lines = [ensemble.member_lines(&ensemble.others(down)), own.into()];
    trial.set_lines(down, Some(lines.concat()));
    spawn(&mut trial, &[down]);
    let is_said = ["cannot rejoin", "different address"];
    wait_for_line(&trial, down, &is_said);

    spawn(&mut ensemble, &[down]);
    all_serve(&mut ensemble, &["/before"]);
    assert!(!ensemble.log(down).contains("setting the data aside"));
    // Now the original is named where it is.
    let status = trial.wait_exit(down).unwrap();
    assert_eq!(status.code(), Some(3), "{}", trial.log(down));
    let stays = format!("the one at {} is kept", peer_address(&ensemble, down));
    wait_for_line(&trial, down, &["two processes", &stays]);
}
