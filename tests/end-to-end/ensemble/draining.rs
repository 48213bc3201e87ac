//! Leadership and clients that go to other servers because somebody has asked for it.

use std::time::Duration;

use quorate_tests::client::{Connection, EPHEMERAL, create, exists};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::process::Finished;
use quorate_tests::server::Product;
use quorate_tests::this_test::{assert_has, assert_names, numbers_in, say, until};

use crate::ensemble::health::{readiness, with_admin_ports};
use crate::ensemble::scene::{ensemble, faults, leader_first, product};

#[track_caller]
fn drain(ensemble: &Ensemble, id: u64) {
    let drained = ensemble.quorate(id, "drain", &[]).unwrap();
    assert!(drained.success, "{}", drained.stderr);
}

#[track_caller]
fn drain_is_refused(ensemble: &Ensemble, id: u64, reason: &str) {
    let refused = ensemble.quorate(id, "drain", &[]).unwrap();
    assert_eq!(refused.code, Some(1));
    assert_has(&refused.stderr, reason);
}

#[test]
fn servers_that_are_drained_before_they_stop_lose_no_write_and_no_session() {
    let Some(ensemble) = with_admin_ports(3) else {
        return;
    };
    let tally = faults(ensemble, 1, |scene, _| {
        for id in leader_first(scene) {
            scene.load();
            scene.disturb(&[id]);
            drain(&scene.ensemble, id);
            let ready = readiness(&scene.ensemble, id);
            assert_has(&ready.body, "[-]drain failed");
            assert_ne!(scene.ensemble.role(id).as_deref(), Some("leader"));
            // The others go on without it.
            scene.load();
            assert_eq!(scene.ensemble.stop(id).unwrap().code(), Some(0));
            scene.recover();
        }
    });
    let unknown = tally.unknown;
    say(&format!("{unknown} requests with an unknown outcome"));
}

#[test]
fn a_drain_keeps_sessions_and_can_be_taken_back() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    let id = ensemble.start().unwrap();
    let mut client = Connection::open(ensemble.address(id), 20_000).unwrap();
    assert_eq!(client.ask(&create("/mine", b"", EPHEMERAL)).code(), 0);
    let drained = ensemble.quorate(id, "drain", &["--wait", "30"]).unwrap();
    assert!(
        drained.success && drained.stdout.starts_with("drained"),
        "{drained:?}"
    );
    assert!(Connection::open(ensemble.address(id), 20_000).is_err());
    let other = ensemble.leader().unwrap();
    assert_ne!(other, id);
    let resumed = Connection::resume(ensemble.address(other), &client.session(), 0);
    let mut client = resumed.unwrap().expect("the session lives on");
    assert_eq!(client.ask(&exists("/mine", false)).code(), 0);

    let undrained = ensemble.quorate(id, "undrain", &[]).unwrap();
    assert!(undrained.success, "{}", undrained.stderr);
    until(|| Connection::open(ensemble.address(id), 20_000).map(drop));
}

#[test]
fn a_drained_leader_does_not_hand_over_to_another_drained_server() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    ensemble.start().unwrap();
    // Among equally long logs, the highest id is the first choice as successor.
    until(
        || match ensemble.quorate(2, "move-leader", &["--to", "2"]).unwrap() {
            moved if moved.success => Ok(()),
            refused => Err(refused.stderr),
        },
    );
    drain(&ensemble, 3);
    drain(&ensemble, 2);
    assert_eq!(ensemble.wait_for_leader(&[1, 2, 3]).unwrap(), 1);
}

#[test]
fn any_server_can_be_asked_to_have_any_other_lead() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    ensemble.start().unwrap();
    let move_leader = |ensemble: &Ensemble, asked, to: u64| -> Finished {
        let to = to.to_string();
        ensemble
            .quorate(asked, "move-leader", &["--to", &to])
            .unwrap()
    };
    // Each of the three leads at some time.
    for (asked, to) in [(1, 2), (1, 3), (2, 1), (1, 2), (2, 2)] {
        // A server that has just started may have to catch up first, and a starved one can lose the next election.
        until(|| {
            let moved = move_leader(&ensemble, asked, to);
            assert!(
                !moved.success || numbers_in(&moved.stdout) == [to],
                "{moved:?}"
            );
            let leads = moved.success && ensemble.leader().unwrap() == to;
            leads.then_some(()).ok_or(format!("{moved:?}"))
        });
    }
    let refused = until(|| match move_leader(&ensemble, 1, 7) {
        refused if refused.stderr.contains("server 7") => Ok(refused),
        other => Err(other.stderr),
    });
    assert_eq!(refused.code, Some(1));
    assert_names(&refused.stderr, &["1, 2, 3"]);
    ensemble.kill(3);
    until(|| {
        let before = ensemble.leader().unwrap();
        let said = move_leader(&ensemble, 1, 3).stderr;
        let is_refused = said.contains("server 3 is not responding");
        let stays = is_refused && ensemble.leader().unwrap() == before;
        stays.then_some(()).ok_or(said)
    });
    drain_is_refused(&ensemble, 1, "[3]");
    let down = ensemble.quorate(3, "drain", &[]).unwrap();
    assert_eq!(down.code, Some(3), "it does not run");
}

#[test]
fn a_leader_that_is_to_serve_no_clients_sends_them_to_the_others() {
    let mut ensemble = ensemble(3).with("leaderServes", "no");
    match product() {
        Product::Quorate => ensemble.start().map(drop).unwrap(),
        Product::ApacheZookeeper => (1..=3).for_each(|id| ensemble.spawn(id).unwrap()),
    }
    let wait_for_serving = |ensemble: &Ensemble, count: usize| {
        until(|| {
            let mut serving = ensemble.ids();
            serving.retain(|id| Connection::open(ensemble.address(*id), 20_000).is_ok());
            match serving.len() == count {
                true => Ok(serving),
                false => Err(format!("{serving:?} serve")),
            }
        })
    };
    let two = wait_for_serving(&ensemble, 2);
    if product() == Product::Quorate {
        assert!(!two.contains(&ensemble.leader().unwrap()));
    }
    // One of the two leads next, and sends its clients away.
    let leader = (1..=3).find(|id| !two.contains(id)).unwrap();
    let open = |id: &u64| Connection::open(ensemble.address(*id), 20_000).unwrap();
    let mut clients: Vec<Connection> = two.iter().map(open).collect();
    ensemble.kill(leader);
    wait_for_serving(&ensemble, 1);
    until(|| {
        clients.retain_mut(|client| {
            client.set_silence(Duration::from_secs(5)).unwrap();
            client.call(&exists("/", false)).is_ok()
        });
        match clients.len() {
            0 | 1 => Ok(()),
            _ => Err("the new leader serves clients"),
        }
    });
}

#[test]
fn the_last_server_that_takes_clients_is_not_drained_unless_it_is_forced() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    ensemble.start().unwrap();
    drain(&ensemble, 1);
    drain(&ensemble, 2);
    drain_is_refused(&ensemble, 3, "no server would serve clients");
    Connection::open(ensemble.address(3), 20_000).unwrap();
}

/// Or no server would serve clients, although a majority is there.
#[test]
fn drained_servers_serve_again_when_the_one_that_was_not_drained_is_lost() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    ensemble.start().unwrap();
    drain(&ensemble, 1);
    drain(&ensemble, 2);
    ensemble.kill(3);
    until(|| Connection::open(ensemble.address(1), 20_000).map(drop));
}
