//! Membership changes without reconfig, as in ZooKeeper: edit the `server.N` lines and do a rolling
//! restart.

use quorate_tests::client::{create_record, set_acl};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::this_test::until;

use super::{
    all_serve, are_one_ensemble, has, lose_data, recover, serve_nobody, spawn, spawn_alone, stop,
    three_with, write,
};
use crate::ensemble::load::Load;
use crate::ensemble::members::{open, wait_for_members};
use crate::ensemble::scene::{ensemble, wait_for_line, wait_for_role};

/// Restarts the servers with their new configuration, waiting for each to serve before stopping the
/// next.
fn restart(ensemble: &mut Ensemble, ids: &[u64], load: &Load) {
    for id in ids {
        load.writes(20);
        ensemble.stop(*id).unwrap();
        ensemble.spawn(*id).unwrap();
        until(|| ensemble.role(*id).ok_or("it serves nobody"));
    }
}

#[test]
fn rolling_restarts_move_add_replace_and_remove_servers_without_client_errors() {
    let mut ensemble = ensemble(3);
    ensemble.start().unwrap();
    ensemble.add_stranger(4).unwrap();
    ensemble.add_stranger(5).unwrap();
    let load = Load::start(&ensemble.connect_string());

    // Server 3 moves to another machine and keeps its disk.
    stop(&mut ensemble, &[3]);
    ensemble.change_address(3);
    spawn(&mut ensemble, &[3]);
    restart(&mut ensemble, &[1, 2], &load);
    ensemble.wait_until_all_serve().unwrap();
    // Now there is no quorum without server 3.
    ensemble.kill(2);
    load.writes(20);
    ensemble.start().unwrap();

    // Add a fourth server.
    ensemble.set_stranger(4, false);
    spawn(&mut ensemble, &[4]);
    restart(&mut ensemble, &[1, 2, 3], &load);
    wait_for_members(&ensemble, 4, &[1, 2, 3, 4]);

    // Server 1 is lost, and server 5 replaces it.
    ensemble.kill(1);
    ensemble.set_stranger(1, true);
    ensemble.set_stranger(5, false);
    spawn(&mut ensemble, &[5]);
    restart(&mut ensemble, &[2, 3, 4], &load);
    wait_for_members(&ensemble, 5, &[2, 3, 4, 5]);

    // Shrink back to three servers.
    stop(&mut ensemble, &[5]);
    ensemble.set_stranger(5, true);
    restart(&mut ensemble, &[2, 3, 4], &load);
    wait_for_members(&ensemble, 2, &[2, 3, 4]);
    // Two servers are a quorum of three, but not of four.
    ensemble.kill(4);
    load.writes(20);
    load.end();
}

#[test]
fn three_servers_shrink_to_one_and_grow_back_without_losing_data() {
    let mut ensemble = three_with("/of-three");
    // First demote the other two servers to observers.
    let mut lines = ensemble.member_lines(&[1, 2, 3]);
    for line in &mut lines[1..] {
        *line = line.replace("participant", "observer");
    }
    for id in [2, 3, 1] {
        stop(&mut ensemble, &[id]);
        ensemble.set_lines(id, Some(lines.clone()));
        spawn(&mut ensemble, &[id]);
        ensemble.wait_until_all_serve().unwrap();
    }
    for id in [2, 3] {
        wait_for_role(&ensemble, id, Some("observer"));
    }
    write(&ensemble, 1, "/of-one-voter");
    stop(&mut ensemble, &[2, 3, 1]);
    spawn_alone(&mut ensemble, 1);
    ensemble.wait_for_leader(&[1]).unwrap();
    are_one_ensemble(&ensemble, &[1], &["/of-three"]);

    // Start the server with data first, then two empty ones.
    stop(&mut ensemble, &[1]);
    for id in [1, 2, 3] {
        ensemble.set_lines(id, None);
    }
    lose_data(&mut ensemble, &[2, 3]);
    spawn(&mut ensemble, &[1, 2, 3]);
    all_serve(&mut ensemble, &["/of-three"]);
}

/// The two old servers still have their data, and form a quorum of their old ensemble.
#[test]
fn recover_fences_the_servers_of_the_old_ensemble() {
    let mut ensemble = three_with("/of-three");
    stop(&mut ensemble, &[2, 3, 1]);
    recover(&ensemble, 1);
    serve_alone(&mut ensemble, 1, "/of-one");
    spawn(&mut ensemble, &[2, 3]);
    let empty = "set-aside";
    for id in [2, 3] {
        wait_for_line(&ensemble, id, &["quorate recover", empty]);
    }
    serve_nobody(&ensemble, &[2, 3]);

    // They cannot learn of the recovery while server 1 is down, but do when it returns.
    stop(&mut ensemble, &[1, 2, 3]);
    spawn(&mut ensemble, &[2, 3]);
    ensemble.wait_for_leader(&[2, 3]).unwrap();
    spawn(&mut ensemble, &[1]);
    ensemble.wait_for_leader(&[1]).unwrap();
    for id in [2, 3] {
        wait_for_role(&ensemble, id, None);
    }
    serve_nobody(&ensemble, &[2, 3]);
    are_one_ensemble(&ensemble, &[1], &["/of-three", "/of-one"]);

    stop(&mut ensemble, &[1, 2, 3]);
    ensemble.set_lines(1, None);
    // An old server that still has its data does not keep the new ensemble from growing.
    lose_data(&mut ensemble, &[2]);
    spawn(&mut ensemble, &[1, 2, 3]);
    ensemble.wait_for_leader(&[1, 2]).unwrap();
    are_one_ensemble(&ensemble, &[1, 2], &["/of-three", "/of-one"]);
    stop(&mut ensemble, &[3]);
    lose_data(&mut ensemble, &[3]);
    spawn(&mut ensemble, &[3]);
    all_serve(&mut ensemble, &["/of-three", "/of-one"]);
}

/// Starts a server whose file names no peer, and creates a znode through it.
fn serve_alone(ensemble: &mut Ensemble, id: u64, path: &str) {
    spawn_alone(ensemble, id);
    ensemble.wait_for_leader(&[id]).unwrap();
    write(ensemble, id, path);
}

/// An ACL change leaves no znode with a new modification zxid.
#[test]
fn a_standalone_server_keeps_its_data_if_a_client_has_only_changed_an_acl() {
    let mut ensemble = ensemble(3);
    spawn_alone(&mut ensemble, 1);
    ensemble.wait_for_leader(&[1]).unwrap();
    let same_acl = set_acl("/", create_record("/", b"", 0).acl);
    assert_eq!(open(&ensemble, 1).ask(&same_acl).code(), 0);
    stop(&mut ensemble, &[1]);

    ensemble.bootstrap(&[2, 3]).unwrap();
    spawn(&mut ensemble, &[2, 3]);
    ensemble.wait_for_leader(&[2, 3]).unwrap();
    write(&ensemble, 2, "/of-two");
    ensemble.set_lines(1, None);
    spawn(&mut ensemble, &[1]);
    // Only a server that keeps its data reports this, after it has compared them.
    let waits = "a membership change is waiting";
    wait_for_line(&ensemble, 1, &[waits, "server 2 has data of ensemble"]);
    serve_nobody(&ensemble, &[1]);
    assert!(!ensemble.log(1).contains("yielding to"));
}

#[test]
fn a_member_that_lists_only_itself_starts_only_with_its_lines_or_after_recover() {
    let mut ensemble = three_with("/before");
    stop(&mut ensemble, &[1]);
    write(&ensemble, 2, "/since");
    stop(&mut ensemble, &[2, 3]);
    spawn_alone(&mut ensemble, 1);
    assert_eq!(ensemble.wait_exit(1).unwrap().code(), Some(3));
    wait_for_line(&ensemble, 1, &["quorate recover"]);
    assert!(!ensemble.quorate(1, "check", &[]).unwrap().success);

    ensemble.set_lines(1, None);
    spawn(&mut ensemble, &[1, 2, 3]);
    all_serve(&mut ensemble, &["/before", "/since"]);

    stop(&mut ensemble, &[1, 2, 3]);
    ensemble.set_lines(1, Some(ensemble.member_lines(&[1])));
    ensemble.write_config(1).unwrap();
    recover(&ensemble, 1);
    assert!(ensemble.quorate(1, "check", &[]).unwrap().success);
    serve_alone(&mut ensemble, 1, "/of-one");
    assert!(has(&ensemble, 1, "/since"));
}

/// Server 1 has no `server.N` line, so it does not listen for peers.
#[test]
fn new_servers_wait_for_a_standalone_server_without_a_member_line() {
    let mut ensemble = ensemble(3);
    ensemble.set_lines(1, Some(ensemble.port_lines(1)));
    spawn(&mut ensemble, &[1]);
    ensemble.wait_for_leader(&[1]).unwrap();
    write(&ensemble, 1, "/of-one");
    spawn(&mut ensemble, &[2, 3]);
    wait_for_line(&ensemble, 2, &["server 1", "standalone", "server.1"]);
    assert_eq!(ensemble.role(2), None);
    stop(&mut ensemble, &[1]);
    ensemble.set_lines(1, None);
    spawn(&mut ensemble, &[1]);
    all_serve(&mut ensemble, &["/of-one"]);
}

#[test]
fn server_with_data_is_joined_by_two_peers_that_were_configured_first() {
    let mut ensemble = ensemble(3);
    serve_alone(&mut ensemble, 1, "/of-one");
    spawn(&mut ensemble, &[2, 3]);
    // They do not bootstrap while a peer has data, and wait until its file lists them.
    for id in [2, 3] {
        wait_for_line(&ensemble, id, &["joining the ensemble"]);
    }
    serve_nobody(&ensemble, &[2, 3]);
    stop(&mut ensemble, &[1]);
    ensemble.set_lines(1, None);
    spawn(&mut ensemble, &[1]);
    all_serve(&mut ensemble, &["/of-one"]);
}

#[test]
fn peers_that_bootstrapped_their_own_ensemble_yield_to_the_server_with_data() {
    let mut ensemble = ensemble(3);
    serve_alone(&mut ensemble, 1, "/of-one");
    stop(&mut ensemble, &[1]);
    ensemble.bootstrap(&[2, 3]).unwrap();
    spawn(&mut ensemble, &[2, 3]);
    ensemble.wait_for_leader(&[2, 3]).unwrap();
    ensemble.set_lines(1, None);
    spawn(&mut ensemble, &[1]);
    for id in [2, 3] {
        wait_for_line(&ensemble, id, &["yielding to", "server 1 has data"]);
    }
    all_serve(&mut ensemble, &["/of-one"]);
}

#[test]
fn three_standalone_servers_do_not_serve_together_until_an_operator_picks_the_data() {
    let mut ensemble = ensemble(3);
    let ids = ensemble.ids();
    for id in &ids {
        spawn_alone(&mut ensemble, *id);
    }
    for id in &ids {
        ensemble.wait_for_leader(&[*id]).unwrap();
        write(&ensemble, *id, &format!("/of-{id}"));
        ensemble.stop(*id).unwrap();
        ensemble.set_lines(*id, None);
    }
    // The log must not advise giving peers the lines of a server that may be a copy.
    let mut lines = ensemble.member_lines(&ids);
    lines[0] = lines[0].replace(":3888:", ":3889:");
    ensemble.set_lines(1, Some(lines));
    spawn(&mut ensemble, &ids);
    for id in &ids {
        for other in ensemble.others(*id) {
            let whose = format!("server {other} has data of ensemble");
            wait_for_line(&ensemble, *id, &[&whose, "set-aside"]);
        }
    }
    serve_nobody(&ensemble, &ids);
    // Follow the advice in the log.
    stop(&mut ensemble, &[1, 3]);
    ensemble.set_lines(1, None);
    lose_data(&mut ensemble, &[1, 3]);
    spawn(&mut ensemble, &[1, 3]);
    all_serve(&mut ensemble, &["/of-2"]);
}
