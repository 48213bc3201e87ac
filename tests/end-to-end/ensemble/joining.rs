//! Servers join and leave under load, while the leader of the moment is killed.

use std::io;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use quorate_protocol::Request;
use quorate_tests::client::{Connection, authenticate, get_data, sync};
use quorate_tests::scene::Scene;
use quorate_tests::this_test::until;
use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::ensemble::members::{CONFIG, SESSION_MS, config, ensemble, join_and_leave};
use crate::ensemble::scene::faults;

/// Asks one server after the other until `line` is among the members, or is not. Whoever is asked may be
/// killed meanwhile, and whether an unanswered change was made shows in the members.
fn insist(addresses: &[SocketAddr], request: &Request, line: &str, is_member: bool) {
    let ask = |address: SocketAddr| {
        let mut client = Connection::open(address, SESSION_MS)?;
        client.call(&authenticate("super:secret"))?;
        client.call(&sync(CONFIG))?;
        let (members, _) = config(&client.call(&get_data(CONFIG, false))?);
        let is_done = members.iter().any(|member| member == line) == is_member;
        let code = match is_done {
            true => 0,
            false => client.call(request)?.code(),
        };
        client.call(&Request::CloseSession)?;
        Ok::<_, io::Error>((is_done, format!("{code}, {members:?}")))
    };
    let mut next = addresses.iter().cycle();
    until(|| match ask(*next.next().unwrap()) {
        Ok((true, _)) => Ok(()),
        Ok((false, seen)) => Err(seen),
        Err(error) => Err(error.to_string()),
    });
}

/// Has a server join or leave, and kills the leader before that has begun, in the midst of it, or after.
fn change_under_fire(scene: &mut Scene, server: u64, joins: bool) {
    let line = scene.ensemble.member_line(server);
    let request = match joins {
        true => join_and_leave(&line, "", -1),
        false => join_and_leave("", &server.to_string(), -1),
    };
    let awake = scene.ensemble.awake();
    let addresses: Vec<_> = awake.iter().map(|id| scene.ensemble.address(*id)).collect();
    let leader = scene.leader();
    // Before the thread: a change may remove a server, and that is noticed as well.
    scene.disturb(&[leader]);
    thread::scope(|scope| {
        scope.spawn(|| insist(&addresses, &request, &line, joins));
        thread::sleep(Duration::from_millis(scene.rng.random_range(0..1000)));
        scene.kill(&[leader]);
        scene.load();
        scene.ensemble.spawn(leader).unwrap();
    });
}

#[test]
fn servers_join_and_leave_under_load_and_nothing_is_lost() {
    let mut ensemble = ensemble(3);
    ensemble.add_stranger(4).unwrap();
    faults(ensemble, 2, |scene, _| {
        let ids = scene.ensemble.ids();
        let mut others = ids.iter().copied();
        let stranger = others.find(|id| !scene.ensemble.runs(*id)).unwrap();
        // Its address is known to clients, and nobody answers there.
        scene.disturb(&[stranger]);
        scene.ensemble.spawn(stranger).unwrap();
        scene.load();
        change_under_fire(scene, stranger, true);
        scene.ensemble.set_stranger(stranger, false);
        scene.recover();
        scene.load();

        let leaves = *ids.choose(&mut scene.rng).unwrap();
        scene.disturb(&[leaves]);
        change_under_fire(scene, leaves, false);
        scene.ensemble.kill(leaves);
        scene.ensemble.set_stranger(leaves, true);
    });
}
