//! Which servers found an ensemble, join one, wait, or are refused.

use std::sync::Arc;
use std::time::Duration;

use super::missed::Missed;
use super::standalone::{Service, StandaloneServers, what_answers};
use super::*;
use crate::peers::wire::{History, Standing};
use crate::peers::{AddressBook, PeerPolicy};
use crate::system::network::SystemNetwork;

const CLUSTER: u64 = 77;
const OURS: u64 = 50;
/// After so long, missing servers are no longer waited for.
const LATE: Duration = Duration::from_secs(60);
const JOIN: Verdict = Verdict::Join { cluster: CLUSTER };
const TAKE_OVER: Verdict = Verdict::TakeOver { epoch: 6 };

/// Three voters and an observer.
fn lines() -> ServerLines {
    let text = |id: u64, role: &str| format!("server.{id}=host{id}:2888:3888:{role};2181");
    let mut texts: Vec<String> = (1..=3).map(|id| text(id, "participant")).collect();
    texts.push(text(4, "observer"));
    ServerLines::parse(&texts).expect("lines")
}

fn identity(incarnation: u64) -> Identity {
    Identity {
        cluster: CLUSTER,
        server: 1,
        incarnation,
    }
}

fn status(server: u64, standing: Standing) -> ServerStatus {
    let has_data = matches!(standing, Standing::Unsettled | Standing::Settled);
    ServerStatus {
        cluster: if has_data { CLUSTER } else { 0 },
        server,
        run: 0,
        standing,
        known: None,
        member: false,
        acknowledged: None,
        lines: Some(lines().to_texts()),
        voters: Vec::new(),
        history: has_data.then(History::default),
        founding: None,
        continued: Vec::new(),
        zookeeper: None,
        has_older_znodes: None,
        draining: false,
        time_ms: None,
        full: false,
    }
}

fn new(server: u64) -> ServerStatus {
    status(server, Standing::New)
}

fn founding(by: u64, cluster: u64) -> Founding {
    Founding {
        by,
        cluster,
        first_zxid: 1000,
        lines: lines().to_texts(),
    }
}

fn supports(server: u64, founding: &Founding) -> ServerStatus {
    ServerStatus {
        founding: Some(founding.clone()),
        ..new(server)
    }
}

fn unreachable(server: u64) -> PeerError {
    PeerError::Unreachable {
        server,
        address: format!("host{server}:2888"),
        reason: "no answer".to_owned(),
    }
}

/// The others' answers. Servers without one are unreachable.
fn answers(server: u64, given: &[ServerStatus]) -> Answers {
    let others = (1..=4).filter(|other| *other != server);
    let missing = others.map(|other| (other, Err(unreachable(other))));
    let given = given.iter().map(|one| (one.server, Ok(one.clone())));
    missing.chain(given).collect()
}

/// The verdict of server `server`.
struct Judge {
    server: u64,
    lines: ServerLines,
    identity: Option<Identity>,
    supported: Option<Founding>,
    waited: Duration,
    zookeeper: Option<ZookeeperHistory>,
    founds_nothing: Option<String>,
}

impl Judge {
    fn of(server: u64) -> Self {
        Self {
            server,
            lines: lines(),
            identity: None,
            supported: None,
            waited: Duration::ZERO,
            zookeeper: None,
            founds_nothing: None,
        }
    }

    fn late(server: u64) -> Self {
        Self {
            waited: LATE,
            ..Self::of(server)
        }
    }

    fn judge(&self, given: &[ServerStatus]) -> Verdict {
        self.judge_all(&answers(self.server, given))
    }

    fn judge_all(&self, answers: &Answers) -> Verdict {
        self.with_new_server(|one| one.judge(answers, self.supported.as_ref(), self.waited))
    }

    fn with_new_server<T>(&self, ask: impl FnOnce(&NewServer<'_>) -> T) -> T {
        let lines = &self.lines;
        let peer_admission = Arc::new(PeerAdmission::new(self.server, 3, lines, self.identity));
        let policy: Arc<dyn PeerPolicy> = Arc::<PeerAdmission>::clone(&peer_admission);
        let book = Arc::new(AddressBook::new(lines.addresses()));
        ask(&NewServer {
            peers: &Peers::new(policy, Arc::new(SystemNetwork), book),
            peer_admission: &peer_admission,
            server: self.server,
            run: 3,
            lines,
            identity: self.identity,
            incarnation: OURS,
            client_port: 2181,
            proposal: (99, 1000),
            zookeeper: self.zookeeper,
            founds_nothing: self.founds_nothing.clone(),
        })
    }
}

/// The server waits, and says why.
#[track_caller]
fn waits(verdict: &Verdict, why: &str) {
    let is_so = matches!(verdict, Verdict::Wait(reason) if reason.contains(why));
    assert!(is_so, "{verdict:?}, and not {why:?}");
}

#[test]
fn of_servers_that_are_all_new_the_one_with_the_lowest_number_proposes_an_ensemble() {
    let all = [new(1), new(2), new(3)];
    assert_eq!(Judge::of(1).judge(&all[1..]), Verdict::Propose);
    waits(&Judge::of(2).judge(&[new(1), new(3)]), "");
    // If the first server does not propose, the next one does.
    assert_eq!(Judge::late(2).judge(&[new(1), new(3)]), Verdict::Propose);
    let proposed = Judge::of(1).with_new_server(|one| one.propose(&answers(1, &all[1..])));
    assert_eq!(
        proposed,
        Founding {
            by: 1,
            ..founding(1, 99)
        }
    );
}

/// It may have data and be about to return, so no new ensemble is founded at once.
#[test]
fn a_majority_waits_some_seconds_for_who_is_missing_and_less_waits_for_ever() {
    waits(&Judge::of(1).judge(&[new(2)]), "host3:2888");
    assert_eq!(Judge::late(1).judge(&[new(2)]), Verdict::Propose);
    waits(&Judge::late(1).judge(&[]), "server 2 cannot be reached");
}

#[test]
fn a_server_with_data_that_is_restarted_is_waited_for_from_then_on() {
    let could_found = |given: &[ServerStatus]| {
        let answers = answers(1, given);
        Judge::of(1).with_new_server(|one| one.is_majority_new(&answers))
    };
    assert!(!could_found(&[new(2), status(3, Standing::Unsettled)]));
    assert!(could_found(&[new(2)]));
}

#[test]
fn what_the_lowest_number_proposes_is_supported_and_founded_by_a_majority() {
    let (first, second) = (founding(1, 70), founding(2, 60));
    let given = [supports(1, &first), supports(2, &second)];
    let undecided = Judge::of(3);
    assert_eq!(undecided.judge(&given), Verdict::Support(first.clone()));
    let decided = Judge {
        supported: Some(first.clone()),
        ..Judge::of(3)
    };
    assert_eq!(decided.judge(&given), Verdict::Found(first.clone()));
    // Two of three are too few while the other has not heard of the proposal.
    let proposer = Judge {
        supported: Some(first),
        ..Judge::of(1)
    };
    waits(&proposer.judge(&[new(2), new(3)]), "");
    waits(&proposer.judge(&[supports(2, &second)]), "");
}

#[test]
fn an_observer_neither_founds_an_ensemble_nor_counts_for_a_majority() {
    waits(&Judge::late(1).judge(&[new(4)]), "");
    waits(
        &Judge::late(4).judge(&[new(1), new(2), new(3)]),
        "an observer cannot bootstrap",
    );
}

/// Its data may have entries that a majority had acknowledged before the others lost theirs.
#[test]
fn nobody_founds_an_ensemble_beside_a_server_that_has_data() {
    let answers = [new(2), status(3, Standing::Unsettled)];
    waits(
        &Judge::late(1).judge(&answers),
        "server 3 has data of ensemble",
    );
}

#[test]
fn servers_whose_lines_differ_do_not_count_and_are_told_so() {
    let other = ServerStatus {
        lines: Some(vec!["server.2=host2:1:2".to_owned()]),
        ..new(2)
    };
    waits(
        &Judge::late(1).judge(&[other]),
        "server 2 has different server.N lines",
    );
    let older = ServerStatus {
        lines: None,
        ..new(2)
    };
    waits(
        &Judge::late(1).judge(&[older]),
        "server 2 runs an older release",
    );
}

#[test]
fn a_server_at_the_wrong_address_does_not_count() {
    let answers = BTreeMap::from([(2, Ok(new(3)))]);
    waits(
        &Judge::late(1).judge_all(&answers),
        "server 3 responded at the address of server 2",
    );
}

#[test]
fn a_server_that_the_ensemble_does_not_know_joins_it() {
    let settled = status(2, Standing::Settled);
    assert_eq!(Judge::of(1).judge(std::slice::from_ref(&settled)), JOIN);
    assert_eq!(Judge::of(1).judge(&[settled.clone(), new(3)]), JOIN);
    assert_eq!(Judge::of(4).judge(&[settled]), JOIN);
}

#[test]
fn a_server_without_the_data_that_the_ensemble_counts_on_is_taken_in_again() {
    let knows = |known| ServerStatus {
        known: Some(known),
        ..status(2, Standing::Settled)
    };
    let known = |incarnation| Verdict::Known {
        cluster: CLUSTER,
        incarnation,
    };
    assert_eq!(Judge::of(1).judge(&[knows(7)]), known(7));
    let has_not_heard = status(3, Standing::Settled);
    assert_eq!(Judge::of(1).judge(&[knows(7), has_not_heard]), known(7));
    let with = |incarnation| Judge {
        identity: Some(identity(incarnation)),
        ..Judge::of(1)
    };
    assert_eq!(with(8).judge(&[knows(9)]), known(9));
    assert_eq!(with(7).judge(&[knows(7)]), JOIN);
}

/// It may have voted before its incarnation was in the log.
#[test]
fn a_member_without_data_is_taken_in_again_though_nobody_knows_which_it_had() {
    let voter = ServerStatus {
        member: true,
        voters: vec![1, 2],
        ..status(2, Standing::Settled)
    };
    let taken_in_again = Verdict::Known {
        cluster: CLUSTER,
        incarnation: 0,
    };
    assert_eq!(
        Judge::of(1).judge(std::slice::from_ref(&voter)),
        taken_in_again
    );
    // A joining server has not voted.
    let newcomer = ServerStatus {
        voters: vec![2, 3],
        ..voter
    };
    assert_eq!(Judge::of(1).judge(&[newcomer]), JOIN);
}

#[test]
fn between_data_of_two_ensembles_a_new_server_does_not_choose() {
    let other = ServerStatus {
        cluster: 5,
        ..status(3, Standing::Settled)
    };
    let both = [status(2, Standing::Settled), other.clone()];
    let verdict = Judge::late(1).judge(&both);
    waits(&verdict, "data of several ensembles");
    waits(&verdict, "server 3 has data of ensemble 0000000000000005");
    // Unless one of them counts on this server.
    let member = ServerStatus {
        member: true,
        ..other
    };
    let verdict = Judge::of(1).judge(&[both[0].clone(), member]);
    assert_eq!(verdict, Verdict::Join { cluster: 5 });
}

#[test]
fn a_second_server_with_the_same_id_finds_the_first_at_its_address() {
    let itself = ServerStatus { run: 3, ..new(1) };
    let another = ServerStatus { run: 4, ..new(1) };
    let judge = Judge::late(1);
    assert_eq!(judge.judge(&[itself, new(2)]), Verdict::Propose);
    assert_eq!(judge.judge(&[another, new(2)]), Verdict::SameId);
    // The others have to report the server that answers instead.
    let elsewhere = BTreeMap::from([(1, Ok(new(2))), (2, Ok(new(2)))]);
    assert_eq!(judge.judge_all(&elsewhere), Verdict::Propose);
}

#[test]
fn newer_data_has_the_higher_number_and_no_two_have_the_same() {
    #[derive(Debug)]
    struct At(i64);
    impl Clock for At {
        fn wall_ms(&self) -> i64 {
            self.0
        }
        fn monotonic_us(&self) -> u64 {
            0
        }
    }
    #[derive(Debug)]
    struct Fill(u8);
    impl Randomness for Fill {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(self.0);
        }
    }
    let now = 1_800_000_000_000;
    let old = draw_incarnation(&At(now), &Fill(0xff));
    let new = draw_incarnation(&At(now + 1), &Fill(0));
    assert!(old < new, "{old} {new}");
    assert_ne!(old, draw_incarnation(&At(now), &Fill(0xfe)));
}

#[test]
fn a_server_that_runs_alone_is_looked_for_where_its_line_has_its_clients() {
    let place = |line: &str| {
        let texts = [
            "server.1=here:2888:3888".to_owned(),
            format!("server.2={line}"),
        ];
        let judge = Judge {
            lines: ServerLines::parse(&texts).expect("lines"),
            ..Judge::of(1)
        };
        judge.with_new_server(|one| one.client_place(2))
    };
    let at = |place: &str| Some(place.to_owned());
    assert_eq!(place("there:2888:3888"), at("there:2181"));
    assert_eq!(place("there:2888:3888;2199"), at("there:2199"));
    assert_eq!(place("there:2888:3888;0.0.0.0:2199"), at("there:2199"));
    assert_eq!(place("there:2888:3888;front:2199"), at("front:2199"));
    // It would ask itself.
    assert_eq!(place("here:2889:3889"), None);
}

/// Such as a volume that is not mounted.
#[test]
fn who_may_not_found_an_ensemble_waits_with_the_reason_and_may_still_join_one() {
    let judge = Judge {
        founds_nothing: Some("mount its volume".to_owned()),
        ..Judge::of(1)
    };
    let next = |given: &[ServerStatus]| {
        let answers = answers(1, given);
        judge.with_new_server(|one| Progress::default().next(one, &answers, Instant::now()))
    };
    waits(&next(&[new(2), new(3)]), "mount its volume");
    assert_eq!(next(&[status(2, Standing::Settled)]), JOIN);
}

/// The server may be restarting or cut off for a while, and still have its data.
#[test]
fn new_servers_found_nothing_while_one_is_missing_that_had_data_when_it_was_reached() {
    let mut missed = Missed::default();
    let mut look = |given: &[ServerStatus], supported: Option<Founding>| {
        Judge::of(1).with_new_server(|one| {
            if let Some(founding) = supported {
                one.peer_admission.set_founding(founding);
            }
            missed.update(one, &answers(1, given));
            missed.reason()
        })
    };
    assert_eq!(look(&[new(2)], None), None, "server 3 has said nothing yet");
    let full = status(3, Standing::Unsettled);
    assert_eq!(look(&[new(2), full.clone()], None), None, "it is there");
    let reason = look(&[new(2)], None).expect("it has gone");
    assert!(reason.contains("server 3 has data of ensemble"), "{reason}");
    assert!(reason.contains("restart the new servers"), "{reason}");
    assert_eq!(look(&[new(2), new(3)], None), None, "it was emptied");
    assert_eq!(look(&[new(2)], None), None, "and goes as a new one");
    look(&[new(2), full], Some(founding(1, CLUSTER)));
    assert_eq!(
        look(&[new(2)], None),
        None,
        "it had only founded what the others found as well"
    );
}

/// People take their time to give it other lines.
#[test]
fn a_server_that_ran_alone_is_waited_for_until_it_answers_as_a_member() {
    let mut standalone = StandaloneServers::default();
    let missing = answers(1, &[new(2)]);
    standalone.note(&missing, []);
    assert_eq!(standalone.reason(), None);
    standalone.note(&missing, [(3, ("host3:2181".to_owned(), Service::Alone))]);
    standalone.note(&missing, []);
    let reason = standalone.reason().expect("it has gone");
    assert!(reason.contains("host3:2181"), "{reason}");
    standalone.note(&answers(1, &[new(2), new(3)]), []);
    assert_eq!(standalone.reason(), None, "it was emptied");
}

#[test]
fn an_apache_zookeeper_that_still_runs_is_named_until_it_is_stopped() {
    let mut found = StandaloneServers::default();
    let missing = answers(1, &[new(2)]);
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

fn left(epoch: i64, last_zxid: i64) -> Option<ZookeeperHistory> {
    Some(ZookeeperHistory {
        epoch,
        last_zxid,
        accepted_epoch: epoch + 1,
        znodes: 1000,
    })
}

/// A server on which ZooKeeper was.
fn was_zookeeper(server: u64, epoch: i64, last_zxid: i64) -> ServerStatus {
    ServerStatus {
        zookeeper: left(epoch, last_zxid),
        ..new(server)
    }
}

#[test]
fn the_server_with_the_last_data_of_zookeeper_goes_on_from_them_and_the_others_wait_for_it() {
    // Epoch and zxid of servers 1, 2 and 3, and who has to begin.
    for (left_behind, expected) in [
        ([(5, 10), (5, 9), (5, 8)], 1),
        ([(4, 10), (5, 9), (5, 8)], 2),
        ([(5, 9), (5, 9), (5, 9)], 3),
    ] {
        for server in 1..=3 {
            let all = (1..).zip(left_behind);
            let others = all.clone().filter(|(id, _)| *id != server);
            let others: Vec<_> = others
                .map(|(id, (epoch, zxid))| was_zookeeper(id, epoch, zxid))
                .collect();
            let (epoch, zxid) = left_behind[usize::try_from(server).unwrap() - 1];
            let judge = Judge {
                zookeeper: left(epoch, zxid),
                ..Judge::of(server)
            };
            let verdict = judge.judge(&others);
            match server == expected {
                true => assert_eq!(verdict, TAKE_OVER),
                false => {
                    let last = format!("server {expected} has the latest ZooKeeper data");
                    waits(&verdict, &last);
                }
            }
        }
    }
}

#[test]
fn what_zookeeper_has_acknowledged_takes_a_majority_with_data_or_all_servers() {
    let judge = |waited| Judge {
        zookeeper: left(5, 9),
        waited,
        ..Judge::of(1)
    };
    // The third may have more, if these two have nothing to say of it.
    waits(&judge(LATE).judge(&[new(2)]), "on 1 of the 3 servers");
    assert_eq!(judge(LATE).judge(&[new(2), new(3)]), TAKE_OVER);
    assert_eq!(judge(LATE).judge(&[was_zookeeper(2, 5, 8)]), TAKE_OVER);
    // It may be about to come.
    waits(&judge(Duration::ZERO).judge(&[was_zookeeper(2, 5, 8)]), "");
    // A server without data founds nothing beside one that has them.
    waits(
        &Judge::late(2).judge(&[was_zookeeper(1, 5, 9), new(3)]),
        "server 1 has the latest ZooKeeper data",
    );
}

#[test]
fn zookeepers_data_are_not_given_up_for_an_ensemble_that_has_none_of_them() {
    let judge = Judge {
        zookeeper: left(5, 9),
        ..Judge::late(1)
    };
    let settled = |has_older_znodes| ServerStatus {
        has_older_znodes,
        history: Some(History {
            last_zxid: 10,
            ..History::default()
        }),
        ..status(2, Standing::Settled)
    };
    for unknown in [None, Some(false)] {
        waits(
            &judge.judge(&[settled(unknown)]),
            "has ZooKeeper data (1000 znodes",
        );
    }
    assert_eq!(judge.judge(&[settled(Some(true))]), JOIN);
}

/// It was used in between, and this server's disk has what it has written.
#[test]
fn data_that_zookeeper_has_gone_on_from_are_no_reason_to_wait() {
    let judge = Judge {
        zookeeper: left(5, 9),
        ..Judge::late(1)
    };
    let ends_with = |standing, last_zxid| ServerStatus {
        history: Some(History {
            last_zxid,
            ..History::default()
        }),
        has_older_znodes: Some(true),
        ..status(3, standing)
    };
    let others = |third| [was_zookeeper(2, 5, 8), third];
    let third = ends_with(Standing::Unsettled, 7);
    assert_eq!(judge.judge(&others(third)), TAKE_OVER);
    waits(
        &judge.judge(&others(ends_with(Standing::Unsettled, 10))),
        "server 3 has data",
    );
    // Both were started again.
    waits(
        &judge.judge(&others(ends_with(Standing::Settled, 7))),
        "was not migrated from that data",
    );
    assert_eq!(judge.judge(&others(ends_with(Standing::Settled, 10))), JOIN);
}

#[test]
fn recovery_is_advised_only_if_no_quorum_responds_with_data() {
    let advice = |others: &[ServerStatus]| Advice::for_statuses(others.iter());
    let unsettled = |server| ServerStatus {
        voters: vec![1, 2, 3],
        ..status(server, Standing::Unsettled)
    };
    let of_another_ensemble = ServerStatus {
        cluster: OURS,
        ..unsettled(3)
    };
    assert_eq!(advice(&[new(2), new(3)]), None);
    assert_eq!(
        advice(&[unsettled(2), unsettled(3)]),
        Some(Advice::FindLeader)
    );
    let observer = unsettled(4);
    for other in [new(3), observer, of_another_ensemble] {
        assert_eq!(advice(&[unsettled(2), other]), Some(Advice::RestoreQuorum));
    }
}
