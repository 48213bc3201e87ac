//! Members that come, go and are replaced as in ZooKeeper without reconfig: the `server.N` lines are changed,
//! and one server is restarted after the other.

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

/// Restarts each of these, with the files as they are to be now, and waits until it serves before the next
/// one goes.
fn restart(ensemble: &mut Ensemble, ids: &[u64], load: &Load) {
    for id in ids {
        load.writes(20);
        ensemble.stop(*id).unwrap();
        ensemble.spawn(*id).unwrap();
        until(|| ensemble.role(*id).ok_or("it serves nobody"));
    }
}

#[test]
fn servers_move_and_are_added_replaced_and_removed_by_rolling_restarts_and_no_client_notices() {
    let mut ensemble = ensemble(3);
    ensemble.start().unwrap();
    ensemble.add_stranger(4).unwrap();
    ensemble.add_stranger(5).unwrap();
    let load = Load::start(&ensemble.connect_string());

    // The third gets another machine, and keeps its disk.
    stop(&mut ensemble, &[3]);
    ensemble.change_address(3);
    spawn(&mut ensemble, &[3]);
    restart(&mut ensemble, &[1, 2], &load);
    ensemble.wait_until_all_serve().unwrap();
    // Now there is no majority without it.
    ensemble.kill(2);
    load.writes(20);
    ensemble.start().unwrap();

    // There is to be a fourth.
    ensemble.set_stranger(4, false);
    spawn(&mut ensemble, &[4]);
    restart(&mut ensemble, &[1, 2, 3], &load);
    wait_for_members(&ensemble, 4, &[1, 2, 3, 4]);

    // The first machine is lost, and a fifth takes its place.
    ensemble.kill(1);
    ensemble.set_stranger(1, true);
    ensemble.set_stranger(5, false);
    spawn(&mut ensemble, &[5]);
    restart(&mut ensemble, &[2, 3, 4], &load);
    wait_for_members(&ensemble, 5, &[2, 3, 4, 5]);

    // Three are enough after all.
    stop(&mut ensemble, &[5]);
    ensemble.set_stranger(5, true);
    restart(&mut ensemble, &[2, 3, 4], &load);
    wait_for_members(&ensemble, 2, &[2, 3, 4]);
    // Two of three are a majority; of four they would not be.
    ensemble.kill(4);
    load.writes(20);
    load.end();
}

#[test]
fn three_servers_become_one_and_three_again_with_the_data_that_they_had() {
    let mut ensemble = three_with("/of-three");
    // The others give up their votes first.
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

    // The one with data first, then two blank ones.
    stop(&mut ensemble, &[1]);
    for id in [1, 2, 3] {
        ensemble.set_lines(id, None);
    }
    lose_data(&mut ensemble, &[2, 3]);
    spawn(&mut ensemble, &[1, 2, 3]);
    all_serve(&mut ensemble, &["/of-three"]);
}

/// Nobody has emptied their disks, and they are two of the three that they know.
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

    // They cannot know it while that one is down, but learn it when it is back.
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

/// Starts a server whose file names nobody else, and has it make a znode.
fn serve_alone(ensemble: &mut Ensemble, id: u64, path: &str) {
    spawn_alone(ensemble, id);
    ensemble.wait_for_leader(&[id]).unwrap();
    write(ensemble, id, path);
}

/// That write leaves no znode with a new modification zxid.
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

/// Nobody has given it a line of its own first, so it listens for no other server.
#[test]
fn new_servers_wait_for_one_that_runs_alone_without_a_line() {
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
fn one_server_with_data_gets_two_companions_that_were_there_first() {
    let mut ensemble = ensemble(3);
    serve_alone(&mut ensemble, 1, "/of-one");
    spawn(&mut ensemble, &[2, 3]);
    // They found nothing beside one that has data, and wait for it to know them.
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
fn companions_that_founded_an_ensemble_of_their_own_give_way_to_the_server_with_data() {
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
fn three_that_ran_alone_serve_nobody_together_until_people_say_whose_data_are_kept() {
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
    // Nobody is told to give the others the lines of one that may be a copy.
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
    // As the log says.
    stop(&mut ensemble, &[1, 3]);
    ensemble.set_lines(1, None);
    lose_data(&mut ensemble, &[1, 3]);
    spawn(&mut ensemble, &[1, 3]);
    all_serve(&mut ensemble, &["/of-2"]);
}
