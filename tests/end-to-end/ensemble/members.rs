//! Ensemble membership: how clients read it, how it changes, and how leadership moves.
//!
//! Expected values are those of Apache ZooKeeper (compatibility reference, 7.3 and 7.4). Tests that
//! apply only to Quorate check the product.

use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use quorate_protocol::request::Reconfig;
use quorate_protocol::{ErrorCode, EventType, Request};
use quorate_tests::client::{
    Connection, EPHEMERAL, Reply, authenticate, create, get_data, is_closed, set_data,
};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::process::Signal;
use quorate_tests::server::Product;
use quorate_tests::this_test::{assert_has, say, until};

use crate::ensemble::operators::write;
use crate::ensemble::scene::{product, wait_for_line, wait_for_role};

pub(crate) const CONFIG: &str = "/zookeeper/config";
/// `super:secret`.
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
/// Long enough for a third of it to see a server join on a busy machine.
pub(crate) const SESSION_MS: i32 = 60_000;

/// Creates an ensemble with reconfig enabled.
pub(crate) fn ensemble(servers: u64) -> Ensemble {
    crate::ensemble::scene::ensemble(servers)
        .with("reconfigEnabled", "true")
        .with("DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
}

/// As [`ensemble`], for guarantees that only Quorate makes.
fn ours(servers: u64) -> Option<Ensemble> {
    (product() == Product::Quorate).then(|| ensemble(servers))
}

/// The exit code and the output of `quorate health` for all servers.
pub(crate) fn health(ensemble: &Ensemble) -> (Option<i32>, String) {
    let mut command = isolated(quorate_tests::server::quorate_binary().unwrap());
    command.args(["health", "--server", &ensemble.connect_string()]);
    let output = command.output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Waits until the leader, asked through server `asked`, reports that `id` has its vote.
pub(crate) fn wait_for_vote(ensemble: &Ensemble, asked: u64, id: u64) {
    let votes = ["follows", "leads"].map(|how| format!("server.{id}\tparticipant\t{how}"));
    until(|| match ensemble.word(asked, "peer").unwrap() {
        states if votes.iter().any(|line| states.contains(line)) => Ok(()),
        states => Err(states),
    });
}

/// Opens a superuser session.
fn admin(ensemble: &Ensemble, id: u64) -> Connection {
    let mut client = open(ensemble, id);
    assert_eq!(client.ask(&authenticate("super:secret")).code(), 0);
    client
}

/// Opens a session, with retries. A server that has just started or lost its leader may briefly
/// reject clients.
pub(crate) fn open(ensemble: &Ensemble, id: u64) -> Connection {
    until(|| Connection::open(ensemble.address(id), SESSION_MS))
}

pub(crate) fn join_and_leave(joining: &str, leaving: &str, version: i64) -> Request {
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Request::Reconfig(Reconfig {
        joining: text(joining),
        leaving: text(leaving),
        new_members: None,
        config_version: version,
    })
}

fn replace(members: &str) -> Request {
    Request::Reconfig(Reconfig {
        joining: None,
        leaving: None,
        new_members: Some(members.to_owned()),
        config_version: -1,
    })
}

pub(crate) fn text(reply: &Reply) -> String {
    assert_eq!(reply.code(), 0, "{reply:?}");
    String::from_utf8(reply.data().unwrap().to_vec()).unwrap()
}

/// Parses the members and their version from a reply.
pub(crate) fn config(reply: &Reply) -> (Vec<String>, i64) {
    let text = text(reply);
    let (members, version) = text.rsplit_once("\nversion=").unwrap_or(("", &text));
    let version = i64::from_str_radix(version, 16).unwrap();
    (members.lines().map(str::to_owned).collect(), version)
}

/// Waits until a server reports these members to clients.
pub(crate) fn wait_for_members(ensemble: &Ensemble, id: u64, ids: &[u64]) {
    let expected = ensemble.member_lines(ids);
    let mut client = open(ensemble, id);
    until(|| {
        let found = config(&client.ask(&get_data(CONFIG, false))).0;
        match found == expected {
            true => Ok(()),
            false => Err(format!("server {id} tells of {found:?}")),
        }
    });
}

/// These checks leave the membership unchanged, so they share an ensemble.
#[test]
fn config_is_readable_and_reconfigs_are_versioned_or_rejected() {
    let mut ensemble = ensemble(3);
    let leader = ensemble.start().unwrap();
    clients_read_the_members_of_a_new_ensemble(&ensemble);
    a_change_that_changes_nothing_still_has_a_version(&ensemble, leader);
    a_change_is_refused_with_the_code_of_its_reason(&mut ensemble);
}

fn clients_read_the_members_of_a_new_ensemble(ensemble: &Ensemble) {
    for id in 1..=3 {
        let reply = open(ensemble, id).ask(&get_data(CONFIG, false));
        let (members, version) = config(&reply);
        assert_eq!(members, ensemble.member_lines(&[1, 2, 3]));
        let stat = reply.stat().unwrap();
        let versions = (stat.mzxid.0, stat.version, stat.aversion);
        assert_eq!(versions, (version, -1, -1));
        let conf = ensemble.word(id, "conf").unwrap();
        assert_has(&conf, "\nmembership: \nserver.1=");
        assert_has(&conf, "\nquorumPort=2888\n");
    }
}

#[test]
fn observers_of_the_configuration_follow_without_a_vote() {
    let mut ensemble = ensemble(3);
    ensemble.add_observer(4).unwrap();
    ensemble.start().unwrap();
    let everybody = [1, 2, 3, 4];
    wait_for_role(&ensemble, 4, Some("observer"));
    for id in everybody {
        wait_for_members(&ensemble, id, &everybody);
    }
    write(&ensemble, 4, "/by-4");
    let wanted = [
        "synced_observers\t1",
        "synced_followers\t2",
        "quorum_size\t3",
        "learners\t3",
    ];
    let leader = until(|| {
        let leader = ensemble.leader().unwrap();
        let mntr = ensemble.word(leader, "mntr").unwrap_or_default();
        let is_so = wanted
            .iter()
            .all(|it| mntr.contains(&format!("\nzk_{it}\n")));
        is_so.then_some(leader).ok_or(mntr)
    });
    // Two of three voters are still a quorum, regardless of the observer.
    ensemble.kill(if leader == 1 { 2 } else { 1 });
    ensemble.kill(4);
    write(&ensemble, leader, "/by-two");
}

#[test]
fn a_server_joins_and_leaves_while_clients_work() {
    let mut ensemble = ensemble(3);
    ensemble.start().unwrap();
    ensemble.add_stranger(4).unwrap();
    let leader = ensemble.leader().unwrap();
    let follower = ensemble.follower().unwrap();
    ensemble.spawn(4).unwrap();

    let mut watcher = open(&ensemble, leader);
    let before = watcher.ask(&get_data(CONFIG, true));
    let (_, version) = config(&before);
    let mut admin = admin(&ensemble, follower);
    let creates = (0..50).map(|n| create(&format!("/before-{n}"), b"x", 0));
    admin.ask_all(&creates.collect::<Vec<_>>());
    let joins = join_and_leave(&ensemble.member_line(4), "", version);
    let reply = until_accepted(&mut admin, &joins);
    let (members, joined) = config(&reply);
    assert_eq!(members, ensemble.member_lines(&[1, 2, 3, 4]));
    let stat = reply.stat().unwrap();
    assert_eq!(stat.mzxid.0, joined, "the version is the zxid");
    assert_eq!(stat.version, -1);
    assert!(stat.mtime > 0);
    assert!(joined > version);
    let event = watcher.next_event().unwrap();
    assert_eq!(event.kind, EventType::NodeDataChanged);
    assert_eq!(event.path, CONFIG);

    // The new server has the earlier data, accepts writes and votes.
    let mut fourth = open(&ensemble, 4);
    assert_eq!(fourth.ask(&get_data("/before-49", false)).code(), 0);
    assert_eq!(fourth.ask(&create("/by-4", b"", 0)).code(), 0);
    wait_for_members(&ensemble, 4, &[1, 2, 3, 4]);
    assert_eq!(ensemble.role(4).as_deref(), Some("follower"));

    // The old version is now stale.
    let stale = admin.ask(&join_and_leave("", "4", version));
    assert_eq!(stale.code(), ErrorCode::BadVersion.code());
    let leaves = join_and_leave("", "4", joined);
    let (members, left) = config(&until_accepted(&mut admin, &leaves));
    assert_eq!(members, ensemble.member_lines(&[1, 2, 3]));
    assert!(left > joined);
    if product() == Product::Quorate {
        // The removed server reports its removal and stops serving.
        until(|| match fourth.call(&get_data(CONFIG, false)) {
            Ok(_) => Err("the removed server serves on"),
            Err(_) => Ok(()),
        });
        let srvr = ensemble.word(4, "srvr").unwrap();
        assert_has(&srvr, "not currently serving");
        assert_has(&srvr, "removed");
        wait_for_line(&ensemble, 4, &["removed from the ensemble"]);
        // It can rejoin with its data, before or after its peers have dropped it.
        let joins = join_and_leave(&ensemble.member_line(4), "", -1);
        until_accepted(&mut admin, &joins);
        wait_for_members(&ensemble, 4, &[1, 2, 3, 4]);
        write(&ensemble, 4, "/by-4-again");
        // It can also rejoin with an empty disk, once its peers have dropped it.
        let forgotten = || {
            let logs = (1..=3).map(|id| ensemble.log(id)).collect::<String>();
            let words = "removed servers were dropped";
            logs.matches(words).count()
        };
        let before = forgotten();
        until_accepted(&mut admin, &join_and_leave("", "4", -1));
        until(|| match forgotten() > before {
            true => Ok(()),
            false => Err("the others think of it still"),
        });
        ensemble.kill(4);
        ensemble.lose_data(4).unwrap();
        ensemble.spawn(4).unwrap();
        until_accepted(&mut admin, &joins);
        wait_for_members(&ensemble, 4, &[1, 2, 3, 4]);
    }
}

/// Waits until `address` accepts sessions, or rejects them if `is_open` is false.
fn wait_for_port(address: SocketAddr, is_open: bool) {
    until(|| match Connection::open(address, SESSION_MS).is_ok() {
        found if found == is_open => Ok(()),
        _ => Err(format!("{address}: wanted open={is_open}")),
    });
}

#[test]
fn reconfig_moves_the_client_port_and_the_move_survives_a_restart() {
    let mut ensemble = ensemble(3);
    ensemble.start().unwrap();
    let old = ensemble.address(2);
    let new = SocketAddr::new(old.ip(), old.port() + 1);
    let mut before = open(&ensemble, 2);
    let mut admin = admin(&ensemble, 1);
    let moved = |port: u16| {
        let line = ensemble.member_line(2);
        let (peers, _) = line.split_once(';').unwrap();
        join_and_leave(&format!("{peers};{}:{port}", old.ip()), "", -1)
    };
    assert_eq!(until_accepted(&mut admin, &moved(new.port())).code(), 0);
    wait_for_port(new, true);
    wait_for_port(old, false);
    assert_eq!(before.ask(&get_data("/", false)).code(), 0);
    if product() != Product::Quorate {
        return;
    }
    // A port that is in use only causes a log message.
    let taken = TcpListener::bind((old.ip(), 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    assert_eq!(until_accepted(&mut admin, &moved(port)).code(), 0);
    until(|| match ensemble.log(2) {
        log if log
            .lines()
            .any(|line| line.contains("reconfig") && line.contains("in use")) =>
        {
            Ok(())
        }
        log => Err(log),
    });
    wait_for_port(new, true);
    drop(taken);
    // The file still has the old port.
    assert_eq!(until_accepted(&mut admin, &moved(new.port())).code(), 0);
    ensemble.kill(2);
    ensemble.spawn(2).unwrap();
    wait_for_port(new, true);
    wait_for_port(old, false);
}

/// Retries a reconfig. ZooKeeper requires that the new server has connected, and that the previous
/// change has reached all members.
fn until_accepted(admin: &mut Connection, request: &Request) -> Reply {
    until(|| {
        let reply = admin.ask(request);
        match ErrorCode::from_code(reply.code()) {
            Some(code @ (ErrorCode::NewConfigNoQuorum | ErrorCode::ReconfigInProgress)) => {
                Err(format!("still {code:?}"))
            }
            _ => Ok(reply),
        }
    })
}

#[test]
fn one_member_ensemble_grows_to_three_survives_its_loss_and_shrinks() {
    grow_and_shrink(ensemble(1).with("standaloneEnabled", "false"));
}

/// Apache ZooKeeper does not let a standalone server grow.
#[test]
fn standalone_server_grows_to_three_survives_its_loss_and_shrinks() {
    if product() == Product::Quorate {
        grow_and_shrink(ensemble(1).with("standaloneEnabled", "true"));
    }
}

fn grow_and_shrink(ensemble: Ensemble) {
    // A busy machine must not cause an election.
    let mut ensemble = ensemble.with("quorate.heartbeatMs", "200");
    ensemble.start().unwrap();
    let mut first = admin(&ensemble, 1);
    assert_eq!(first.ask(&create("/x", b"", 0)).code(), 0);
    let mut members = vec![1];
    for id in [2, 3] {
        ensemble.add_stranger(id).unwrap();
        ensemble.spawn(id).unwrap();
        let joins = join_and_leave(&ensemble.member_line(id), "", -1);
        members.push(id);
        let reply = until_accepted(&mut first, &joins);
        assert_eq!(config(&reply).0, ensemble.member_lines(&members));
        wait_for_members(&ensemble, id, &members);
        if product() == Product::Quorate {
            wait_for_vote(&ensemble, 1, id);
        }
    }
    // Nothing is written until a session expires, which takes longer than the election timeout.
    // Server 1 must stay the leader throughout.
    let mut leaving = Connection::open(ensemble.address(1), 4_000).unwrap();
    assert_eq!(leaving.ask(&create("/e", b"", EPHEMERAL)).code(), 0);
    assert_eq!(first.ask(&get_data("/e", true)).code(), 0);
    drop(leaving);
    assert_eq!(first.next_event().unwrap().kind, EventType::NodeDeleted);
    let terms = |id| ensemble.log(id).matches("there is a leader").count();
    if product() == Product::Quorate {
        assert_eq!((terms(2), terms(3)), (1, 1));
    }
    ensemble.kill(1);
    let next = ensemble.wait_for_leader(&[2, 3]).unwrap();
    let mut next = admin(&ensemble, next);
    assert_eq!(next.ask(&set_data("/x", b"y", -1)).code(), 0);
    if product() == Product::Quorate {
        // Even without its data, its peers' `server.N` lines and its record of the members, server
        // 1 must not bootstrap while its peers contact it.
        std::fs::remove_file(ensemble.folder(1).join("zoo.cfg.members")).unwrap();
        ensemble.lose_data(1).unwrap();
        ensemble.spawn(1).unwrap();
        wait_for_line(&ensemble, 1, &["no data", "server.N", "all members"]);
        assert_eq!(ensemble.role(1), None);
        ensemble.kill(1);
        ensemble.set_lines(1, Some(ensemble.member_lines(&members)));
    }
    ensemble.spawn(1).unwrap();
    let leader = ensemble.leader().unwrap();
    wait_for_members(&ensemble, 1, &members);
    members.retain(|id| *id != leader);
    for id in members {
        until_accepted(&mut next, &join_and_leave("", &id.to_string(), -1));
    }
    wait_for_members(&ensemble, leader, &[leader]);
    assert_eq!(next.ask(&set_data("/x", b"z", -1)).code(), 0);
}

#[test]
fn the_leader_can_be_removed_through_itself() {
    let mut ensemble = ensemble(3);
    let leader = ensemble.start().unwrap();
    let mut admin = admin(&ensemble, leader);
    assert_eq!(admin.ask(&create("/x", b"", 0)).code(), 0);
    let reply = until_accepted(&mut admin, &join_and_leave("", &leader.to_string(), -1));
    let left = ensemble.others(leader);
    assert_eq!(config(&reply).0, ensemble.member_lines(&left));
    let next = ensemble.wait_for_leader(&left).unwrap();
    assert_ne!(next, leader);
    for id in &left {
        wait_for_members(&ensemble, *id, &left);
        let mut client = open(&ensemble, *id);
        assert_eq!(client.ask(&set_data("/x", b"y", -1)).code(), 0);
    }
}

/// The server with stale data would count itself and the emptied server as a quorum.
#[test]
fn removed_server_is_not_elected_by_an_emptied_server_that_is_rejoining() {
    let Some(mut ensemble) = ours(3) else { return };
    let kept = ensemble.start().unwrap();
    let [emptied, stale] = ensemble.others(kept)[..] else {
        panic!("there are two others");
    };
    write(&ensemble, stale, "/before");
    ensemble.kill(stale);
    let mut admin = admin(&ensemble, kept);
    for id in [stale, emptied] {
        let removed = until_accepted(&mut admin, &join_and_leave("", &id.to_string(), -1));
        assert_eq!(removed.code(), 0);
        let forgotten = format!("leaving={{{id}}}");
        wait_for_line(&ensemble, kept, &[&forgotten]);
    }
    ensemble.kill(emptied);
    ensemble.lose_data(emptied).unwrap();
    ensemble.spawn(emptied).unwrap();
    wait_for_line(&ensemble, emptied, &["joining the ensemble"]);
    ensemble.spawn(stale).unwrap();
    // Long enough for several elections.
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(5) {
        assert_eq!(ensemble.role(stale), None);
        std::thread::sleep(Duration::from_millis(50));
    }
    write(&ensemble, kept, "/after");
}

#[test]
fn a_participant_that_is_not_running_is_accepted_reported_and_promoted_by_the_next_leader() {
    let Some(mut ensemble) = ours(3) else { return };
    let leader = ensemble.start().unwrap();
    ensemble.add_stranger(4).unwrap();
    let request = join_and_leave(&ensemble.member_line(4), "", -1);
    let reply = until_accepted(&mut admin(&ensemble, leader), &request);
    assert_eq!(config(&reply).0, ensemble.member_lines(&[1, 2, 3, 4]));

    ensemble.stop(leader).unwrap();
    ensemble.spawn(leader).unwrap();
    let is_stuck = |line: &str| {
        line.starts_with("problem:") && line.contains("membership") && line.contains("server 4")
    };
    let deadline = Instant::now() + Duration::from_secs(120);
    while !matches!(health(&ensemble), (Some(1), said) if said.lines().any(is_stuck)) {
        assert!(Instant::now() < deadline, "{:?}", health(&ensemble));
        std::thread::sleep(Duration::from_secs(1));
    }

    ensemble.spawn(4).unwrap();
    wait_for_role(&ensemble, 4, Some("follower"));
    until(|| match health(&ensemble) {
        (Some(0), _) => Ok(()),
        (_, said) => Err(said),
    });
}

/// The server's own file names no peer, and no peer is running when it starts.
#[test]
fn the_first_server_of_an_ensemble_that_grew_by_reconfig_rejoins_after_losing_its_data() {
    let Some(ensemble) = ours(1) else { return };
    let mut ensemble = ensemble.with("standaloneEnabled", "false");
    ensemble.set_lines(1, Some(ensemble.member_lines(&[1])));
    ensemble.start().unwrap();
    write(&ensemble, 1, "/acknowledged");
    for id in [2, 3] {
        ensemble.add_stranger(id).unwrap();
        ensemble.set_lines(id, Some(ensemble.member_lines(&Vec::from_iter(1..=id))));
        ensemble.spawn(id).unwrap();
        let request = join_and_leave(&ensemble.member_line(id), "", -1);
        assert_eq!(until_accepted(&mut admin(&ensemble, 1), &request).code(), 0);
        wait_for_vote(&ensemble, 1, id);
    }
    for id in [2, 3, 1] {
        ensemble.stop(id).unwrap();
    }
    ensemble.lose_data(1).unwrap();
    ensemble.spawn(1).unwrap();
    wait_for_line(
        &ensemble,
        1,
        &["waiting for the ensemble", "server 2", "server 3"],
    );
    ensemble.spawn(2).unwrap();
    ensemble.spawn(3).unwrap();
    crate::ensemble::operators::all_serve(&mut ensemble, &["/acknowledged"]);
}

#[test]
fn a_dead_server_can_be_removed_and_replaced() {
    let mut ensemble = ensemble(3);
    let leader = ensemble.start().unwrap();
    let dead = ensemble.follower().unwrap();
    ensemble.kill(dead);
    ensemble.add_stranger(4).unwrap();
    ensemble.spawn(4).unwrap();
    let mut admin = admin(&ensemble, leader);
    let request = join_and_leave(&ensemble.member_line(4), &dead.to_string(), -1);
    let reply = until_accepted(&mut admin, &request);
    let now = ensemble.others(dead);
    assert_eq!(config(&reply).0, ensemble.member_lines(&now));
    // The change is also accepted if the newcomer is slow to start.
    if product() == Product::Quorate {
        wait_for_vote(&ensemble, leader, 4);
    }
    // Without the newcomer there would be no majority now.
    let other = (1..=3).find(|id| *id != leader && *id != dead).unwrap();
    ensemble.kill(other);
    let reply = until(|| {
        let reply = open(&ensemble, 4).call(&create("/by-4", b"", 0));
        reply.inspect_err(|error| assert!(is_closed(error), "{error}"))
    });
    assert_eq!(reply.code(), 0);
}

#[test]
fn all_members_are_replaced_by_a_full_list_and_a_voter_becomes_an_observer() {
    let mut ensemble = ensemble(3);
    let leader = ensemble.start().unwrap();
    let other = ensemble.follower().unwrap();
    let mut admin = admin(&ensemble, leader);
    let lines = [1, 2, 3].map(|id| match ensemble.member_line(id) {
        line if id == other => line.replace(":participant;", ":observer;"),
        line => line,
    });
    let reply = until_accepted(&mut admin, &replace(&lines.join(",")));
    assert_eq!(config(&reply).0, lines);
    wait_for_role(&ensemble, other, Some("observer"));
    let joins = join_and_leave(&ensemble.member_line(other), "", -1);
    let reply = until_accepted(&mut admin, &joins);
    assert_eq!(config(&reply).0, ensemble.member_lines(&[1, 2, 3]));
    wait_for_role(&ensemble, other, Some("follower"));
}

fn a_change_that_changes_nothing_still_has_a_version(ensemble: &Ensemble, leader: u64) {
    let mut admin = admin(ensemble, leader);
    let reply = until_accepted(&mut admin, &join_and_leave("", "", -1));
    let (members, first) = config(&reply);
    assert_eq!(members, ensemble.member_lines(&[1, 2, 3]));
    let reply = until_accepted(&mut admin, &join_and_leave("", "77", -1));
    let (_, second) = config(&reply);
    assert!(0 < first && first < second, "{first:x} {second:x}");
}

fn a_change_is_refused_with_the_code_of_its_reason(ensemble: &mut Ensemble) {
    let follower = ensemble.follower().unwrap();
    ensemble.add_stranger(9).unwrap();
    let nine = ensemble.member_line(9);
    let mut anybody = open(ensemble, follower);
    let mut admin = admin(ensemble, follower);
    // A busy machine may lose its leader. The outcome is then unknown, so retry.
    let code = |client: &mut Connection, request: &Request| {
        let ask = || {
            let reply = client.call(request);
            reply.inspect_err(|_| *client = self::admin(ensemble, follower))
        };
        until(ask).code()
    };
    let (_, before) = config(&admin.ask(&get_data(CONFIG, false)));
    let half_a_line = join_and_leave("server.9=one:2", "", -1);
    for (request, expected) in [
        (join_and_leave("", "3", 77), ErrorCode::BadVersion),
        (join_and_leave("", "x", -1), ErrorCode::MarshallingError),
        (half_a_line, ErrorCode::BadArguments),
        (join_and_leave("", "1,2,3", -1), ErrorCode::BadArguments),
        (replace("server.1"), ErrorCode::BadArguments),
        // Server 9 is not running, and would be needed for a quorum.
        (
            join_and_leave(&nine, "1,2", -1),
            ErrorCode::NewConfigNoQuorum,
        ),
    ] {
        assert_eq!(code(&mut admin, &request), expected.code(), "{request:?}");
    }
    let request = join_and_leave("", "3", -1);
    let refused = anybody.ask(&request).code();
    assert_eq!(refused, ErrorCode::NoAuth.code());
    wait_for_members(ensemble, follower, &[1, 2, 3]);
    let (_, after) = config(&admin.ask(&get_data(CONFIG, false)));
    assert_eq!(before, after, "none of these was a change");
}

#[test]
fn reconfig_is_rejected_unless_enabled() {
    let mut ensemble = ensemble(3).with("reconfigEnabled", "false");
    let leader = ensemble.start().unwrap();
    let reply = admin(&ensemble, leader).call(&join_and_leave("", "3", -1));
    assert_eq!(reply.unwrap().code(), ErrorCode::ReconfigDisabled.code());
}

#[test]
fn leader_transfers_leadership_before_stopping() {
    let Some(mut ensemble) = ours(3) else { return };
    // A busy machine must not cause an election.
    ensemble.set("quorate.heartbeatMs", "200");
    let mut leader = ensemble.start().unwrap();
    for round in 0..3 {
        let rest = ensemble.others(leader);
        let mut client = open(&ensemble, rest[0]);
        let path = format!("/round-{round}");
        assert_eq!(client.ask(&create(&path, b"", 0)).code(), 0);
        ensemble.signal(leader, Signal::TERM).unwrap();
        // A client of another server sees at most a pause, shorter than an election.
        let mut longest = Duration::ZERO;
        let mut write = || {
            let asked = Instant::now();
            assert_eq!(client.ask(&set_data(&path, b"x", -1)).code(), 0);
            longest = longest.max(asked.elapsed());
        };
        let status = until(|| {
            write();
            ensemble.take_exit(leader).ok_or("it does not end")
        });
        assert_eq!(status.code(), Some(0));
        assert_has(&ensemble.log(leader), "transferring leadership");
        ensemble.wait_for_leader(&rest).unwrap();
        write();
        say(&format!(
            "stopping leader {leader}: the longest write took {longest:?}"
        ));
        leader = ensemble.start().unwrap();
    }
}

#[test]
#[ignore = "CI tier: needs strace"]
fn a_leader_whose_disk_hangs_hands_over_and_does_not_lead_again_soon() {
    let Some(mut ensemble) = ours(3) else {
        return;
    };
    // Only the slow disk may end the leader's term.
    ensemble.set("quorate.heartbeatMs", "200");
    let slow = ensemble.start().unwrap();
    let rest = ensemble.others(slow);
    let mut client = open(&ensemble, rest[0]);
    assert_eq!(client.ask(&create("/x", b"", 0)).code(), 0);
    let disk = ensemble.spoil_syncs(slow, "delay_enter=600000000").unwrap();
    let leads = |ensemble: &Ensemble| {
        let roles = ensemble.roles(&rest);
        roles.values().any(|role| role.as_deref() == Some("leader"))
    };
    let mut write = |data| assert_eq!(client.ask(&set_data("/x", data, -1)).code(), 0);
    until(|| {
        write(b"y");
        leads(&ensemble)
            .then_some(())
            .ok_or("the slow one leads on")
    });
    wait_for_line(&ensemble, slow, &["slow", "leadership"]);
    // The peers write at their own pace: a write that waited for the slow disk would hang.
    for _ in 0..50 {
        write(b"z");
    }
    drop(disk);
    // The server has recovered, but stays a follower even if the leader fails.
    let leader = ensemble.wait_until_all_serve().unwrap();
    assert!(leads(&ensemble));
    ensemble.kill(leader);
    let last = if leader == rest[0] { rest[1] } else { rest[0] };
    assert_eq!(ensemble.wait_for_leader(&[slow, last]).unwrap(), last);
}
