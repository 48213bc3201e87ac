use std::sync::Arc;

use super::super::exchange::Report;
use super::super::standalone::{Service, what_answers};
use super::*;
use crate::membership::bootstrap::rules::origin::{Kind, Source};
use crate::membership::peer_admission::PeerAdmission;
use crate::peers::AddressBook;
use crate::peers::wire::History;
use crate::system::network::SystemNetwork;

const THREE: [&str; 3] = ["here:2888:3888", "two:2888:3888", "three:2888:3888"];

fn lines(addresses: &[&str]) -> ServerLines {
    let texts = (1..)
        .zip(addresses)
        .map(|(id, at)| format!("server.{id}={at}"));
    ServerLines::parse(&texts.collect::<Vec<_>>()).unwrap()
}

/// Calls `test` as server 1. Nothing is dialled.
fn with_applicant<T>(addresses: &[&str], test: impl FnOnce(Applicant<'_>) -> T) -> T {
    let lines = lines(addresses);
    let policy = Arc::new(PeerAdmission::new(1, 7, &lines, None));
    let book = Arc::new(AddressBook::new(lines.addresses()));
    test(Applicant {
        peers: &Peers::new(policy, Arc::new(SystemNetwork), book),
        server: 1,
        run: 7,
        lines: &lines,
        cluster: 0,
        client_port: 2181,
        migrated: None,
    })
}

/// A response without a report.
fn plain(server: u64, standing: Standing) -> Response {
    let status = ServerStatus {
        cluster: 0xe,
        lines: Some(lines(&THREE).to_texts()),
        history: Some(History::default()),
        ..ServerStatus::of(server, standing)
    };
    let report = None;
    Response { status, report }
}

fn undecided(server: u64, source: Option<Source>) -> Response {
    let mut report = Report::default();
    report.phase = Phase::Undecided(Box::new(Undecided {
        source,
        ..Undecided::default()
    }));
    Response {
        report: Some(report),
        ..plain(server, Standing::New)
    }
}

fn observe(survey: &mut Survey, applicant: &Applicant<'_>, responses: &[Response]) -> Round {
    observe_with_callers(survey, applicant, responses, &[])
}

fn observe_with_callers(
    survey: &mut Survey,
    applicant: &Applicant<'_>,
    responses: &[Response],
    callers: &[Party],
) -> Round {
    let (mut round, own) = (Round::default(), Undecided::default());
    for response in responses {
        let server = response.status.server;
        let added = applicant.add_response(&mut round, &own, server, Ok(response.clone()));
        added.unwrap();
    }
    survey.observe(applicant, &own, callers, &mut round);
    round
}

/// Server 3 of a serving ensemble with these voters, and none of this server's addresses.
fn elsewhere(ids: &[u64]) -> Response {
    let mut response = plain(3, Standing::Settled);
    let mut report = Report::default();
    report.phase = Phase::Member {
        origin: None,
        seat: None,
    };
    (report.addresses, report.has_quorum) = ([9].into(), true);
    response.report = Some(report);
    (response.status.cluster, response.status.lines) = (0xf, None);
    response.status.voters = ids.to_vec();
    response
}

#[test]
fn a_stranger_at_a_listed_address_is_absent_only_if_it_is_silent_and_has_a_quorum_of_our_ids() {
    with_applicant(&THREE, |applicant| {
        let mut survey = Survey::default();
        let mut observe = |responses: &[Response], callers: &[Party]| {
            observe_with_callers(&mut survey, &applicant, responses, callers)
        };
        let round = observe(&[elsewhere(&[1, 2, 3])], &[Party::with_ids(0xf, 2)]);
        assert!(matches!(round.peers[&3], Peer::Member(it) if it.is_elsewhere));
        let round = observe(&[elsewhere(&[1, 2, 3])], &[]);
        assert!(round.peers.is_empty() && round.hold.is_none() && round.absent.contains_key(&3));
        assert_eq!(observe(&[], &[]).hold, None, "it has left no trace");

        let round = observe(&[elsewhere(&[3])], &[]);
        assert!(round.peers.is_empty() && round.hold.is_some());

        // It restarts with all three lines, and its calls begin late or never arrive.
        let mut loading = elsewhere(&[1, 2, 3]);
        (loading.status.standing, loading.status.history) = (Standing::Unsettled, None);
        let mut cut_off = elsewhere(&[1, 2, 3]);
        cut_off.report.as_mut().unwrap().has_quorum = false;
        loading.report.clone_from(&cut_off.report);
        loading.report.as_mut().unwrap().phase = Phase::Starting;
        assert!(observe(&[loading], &[]).hold.is_some());
        assert!(observe(&[cut_off], &[]).hold.is_some());
        assert!(observe(&[], &[]).hold.is_some());

        // The real server 3 has data, and restarts.
        observe(&[plain(3, Standing::Settled)], &[]);
        assert!(observe(&[elsewhere(&[1, 2, 3])], &[]).hold.is_some());
    });
}

#[test]
fn a_peer_that_had_data_holds_up_a_bootstrap_until_it_responds_again() {
    let backup = Some(Source::complete(Kind::Backup, 9, 1));
    for holder in [plain(3, Standing::Unsettled), undecided(3, backup)] {
        with_applicant(&THREE, |applicant| {
            let mut survey = Survey::default();
            let mut hold =
                |responses: &[Response]| observe(&mut survey, &applicant, responses).hold;
            assert_eq!(hold(&[undecided(2, None), holder]), None);
            assert!(hold(&[undecided(2, None)]).unwrap().contains("server 3"));
            assert_eq!(hold(&[undecided(2, None), undecided(3, None)]), None);
            assert_eq!(hold(&[undecided(2, None)]), None, "it was emptied");
        });
    }
}

#[test]
fn a_peer_that_fails_while_it_loads_does_not_block_a_restore_or_a_recovery() {
    let mut loading = plain(3, Standing::Unsettled);
    loading.report = Some(Report::default());
    // Server 3 gives the responses in `seen` and fails. Then server 2 responds.
    let is_held = |own: Option<Kind>, second: Option<Kind>, seen: &[&Response]| {
        with_applicant(&THREE, |applicant| {
            let source = |kind: Option<Kind>| kind.map(|kind| Source::complete(kind, 9, 1));
            let own = Undecided {
                source: source(own),
                ..Undecided::default()
            };
            let second = undecided(2, source(second));
            let (mut survey, mut hold) = (Survey::default(), None);
            for response in seen.iter().copied().chain([&second]) {
                let mut round = Round::default();
                round
                    .responses
                    .insert(response.status.server, response.clone());
                survey.observe(&applicant, &own, &[], &mut round);
                hold = round.hold;
            }
            hold.is_some()
        })
    };
    let [backup, recovered, migrated] = [Kind::Backup, Kind::Directory, Kind::ZooKeeper].map(Some);
    for (own, second) in [(backup, backup), (recovered, None), (None, recovered)] {
        assert!(!is_held(own, second, &[&loading, &loading]));
        let member = plain(3, Standing::Settled);
        assert!(is_held(own, second, &[&member, &loading, &loading]));
    }
    assert!(is_held(None, None, &[&loading]));
    assert!(is_held(migrated, migrated, &[&loading]));
}

#[test]
fn a_peer_with_other_lines_takes_no_part_and_its_source_is_not_founded_over() {
    with_applicant(&THREE[..2], |applicant| {
        let round = observe(&mut Survey::default(), &applicant, &[undecided(2, None)]);
        assert!(round.peers.is_empty() && round.hold.is_none());
        let restored = undecided(2, Some(Source::complete(Kind::Backup, 9, 1)));
        let round = observe(&mut Survey::default(), &applicant, &[restored]);
        assert!(round.peers.is_empty() && round.hold.is_some());
    });
}

#[test]
fn a_server_at_another_servers_address_is_absent_and_a_second_process_is_an_error() {
    with_applicant(&THREE, |applicant| {
        let (mut round, own) = (Round::default(), Undecided::default());
        applicant
            .add_response(&mut round, &own, 2, Ok(undecided(3, None)))
            .unwrap();
        assert!(round.responses.is_empty() && round.absent.contains_key(&2));
        let twin = applicant.add_response(&mut round, &own, 1, Ok(undecided(1, None)));
        assert!(matches!(
            twin,
            Err(FormationError::SameId { server: 1, .. })
        ));
    });
}

#[test]
fn a_caller_holds_up_a_bootstrap_unless_its_ensemble_responds_or_a_command_replaces_it() {
    with_applicant(&THREE, |applicant| {
        let objects = |ensemble, response| {
            let (mut survey, callers) = (Survey::default(), [Party::with_ids(ensemble, 4)]);
            let round = observe_with_callers(&mut survey, &applicant, &[response], &callers);
            round.hold.is_some()
        };
        let source = |kind| Some(Source::complete(kind, 9, 1));
        assert!(objects(0xf, undecided(2, None)) && objects(0xf, undecided(2, source(Kind::Etcd))));
        assert!(!objects(0xf, undecided(2, source(Kind::Backup))));
        assert!(!objects(0xe, plain(2, Standing::Founding)));
        let mut learner = elsewhere(&[]);
        learner.status.standing = Standing::New;
        assert!(objects(0xf, learner));
    });
}

#[test]
fn data_that_zookeeper_has_continued_from_do_not_count_as_an_ensemble() {
    with_applicant(&THREE, |applicant| {
        let exported = [plain(2, Standing::Unsettled)];
        let peers = |it: &Applicant<'_>| observe(&mut Survey::default(), it, &exported).peers;
        assert_eq!(peers(&applicant).len(), 1);
        let migrated = Some(ZookeeperHistory {
            last_zxid: 5,
            ..ZookeeperHistory::default()
        });
        let later = Applicant {
            migrated,
            ..applicant
        };
        assert!(peers(&later).is_empty());
    });
}

#[test]
fn a_standalone_server_is_looked_for_at_the_client_address_of_its_line() {
    let place = |line: &str| with_applicant(&[THREE[0], line], |it| it.client_place(2));
    let at = |place: &str| Some(place.to_owned());
    assert_eq!(place("there:2888:3888"), at("there:2181"));
    assert_eq!(place("there:2888:3888;2199"), at("there:2199"));
    assert_eq!(place("there:2888:3888;0.0.0.0:2199"), at("there:2199"));
    assert_eq!(place("there:2888:3888;front:2199"), at("front:2199"));
    // It would ask itself.
    assert_eq!(place("here:2889:3889"), None);
}

#[test]
fn a_server_that_ran_alone_is_waited_for_until_it_answers_as_a_member() {
    let mut standalone = StandaloneServers::default();
    let missing = BTreeMap::from([(3, String::new())]);
    standalone.note(&missing, []);
    assert_eq!(standalone.reason(), None);
    standalone.note(&missing, [(3, ("host3:2181".to_owned(), Service::Alone))]);
    standalone.note(&missing, []);
    let reason = standalone.reason().expect("it has gone");
    assert!(reason.contains("host3:2181"), "{reason}");
    standalone.note(&BTreeMap::new(), []);
    assert_eq!(standalone.reason(), None, "it was emptied");
}

#[test]
fn an_apache_zookeeper_that_still_runs_is_named_until_it_is_stopped() {
    let mut found = StandaloneServers::default();
    let missing = BTreeMap::from([(3, String::new())]);
    let answer =
        "Zookeeper version: 3.8.0-5a02a05, built on 2022-02-25 08:49 UTC\nMode: follower\n";
    let service = what_answers(answer).unwrap();
    found.note(&missing, [(3, ("host3:2181".to_owned(), service))]);
    let reason = found.reason().expect("it runs");
    assert!(
        reason.contains("ZooKeeper") && reason.contains("host3:2181"),
        "{reason}"
    );
    found.note(&missing, []);
    assert_eq!(found.reason(), None, "it was stopped");

    let ours =
        |mode| format!("Zookeeper version: 3.9.5-quorate-0.1.0, built on 2026\nMode: {mode}\n");
    assert_eq!(what_answers(&ours("standalone")), Some(Service::Alone));
    assert_eq!(what_answers(&ours("follower")), None, "it has a peer port");
    assert_eq!(
        what_answers("This ZooKeeper instance is not currently serving requests\n"),
        None
    );
}
