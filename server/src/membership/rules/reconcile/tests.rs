//! The reconciler's steps, executed on a leader whose peers follow immediately.

use super::*;

const MEMBER: Seat<()> = Seat {
    address: (),
    is_observer: false,
    stage: Stage::Member,
};

struct Leader {
    actual: Configuration<()>,
    peers: BTreeMap<u64, Peer>,
    desired: Option<Desired<()>>,
}

fn healthy(incarnation: u64) -> Peer {
    Peer {
        named: Some(incarnation),
        heard: Some(incarnation),
        newcomer: None,
        is_running: true,
        is_caught_up: true,
        is_informed: true,
    }
}

fn members(servers: &[u64]) -> BTreeMap<u64, Seat<()>> {
    servers.iter().map(|id| (*id, MEMBER)).collect()
}

impl Leader {
    /// Server 1 leads these.
    fn of(servers: &[u64]) -> Self {
        Self {
            actual: Configuration {
                voters: vec![servers.iter().copied().collect()],
                seats: members(servers),
                returning: BTreeMap::new(),
            },
            peers: servers.iter().map(|id| (*id, healthy(10))).collect(),
            desired: None,
        }
    }

    fn wants(mut self, servers: &[u64]) -> Self {
        self.desired = Some(Desired {
            members: members(servers),
            waits_for_learners: true,
        });
        self
    }

    fn peer(&mut self, server: u64) -> &mut Peer {
        self.peers.entry(server).or_default()
    }

    /// An empty server that has caught up.
    fn follows(&mut self, server: u64) {
        *self.peer(server) = Peer {
            named: None,
            ..healthy(20)
        };
    }

    /// Takes steps until none is left. Returns the last one, and the purposes of the changes.
    fn run(&mut self) -> (Step<()>, Vec<Purpose>) {
        let mut purposes = Vec::new();
        for _ in 0..20 {
            match next_step(&Observation {
                leader: 1,
                actual: &self.actual,
                age: Age::Abandoned,
                peers: &self.peers,
                desired: self.desired.as_ref(),
            }) {
                Step::LeaveJoint => drop(self.actual.voters.remove(0)),
                Step::Name {
                    server,
                    incarnation,
                } => self.peer(server).named = Some(incarnation),
                Step::Change(purpose, next) => {
                    purposes.push(purpose);
                    self.actual = next;
                }
                last => return (last, purposes),
            }
        }
        panic!("the reconciler does not converge: {purposes:?}");
    }

    fn voters(&self) -> Vec<u64> {
        self.actual.voters.iter().flatten().copied().collect()
    }
}

#[test]
fn a_running_server_catches_up_before_the_change_takes_effect() {
    let mut leader = Leader::of(&[1, 2, 3]).wants(&[1, 2, 4]);
    leader.peer(4).is_running = true;
    let prepared = vec![Purpose::Prepare([4].into())];
    assert_eq!(leader.run(), (Step::Wait(Obstacle::Learner(4)), prepared));
    assert_eq!(leader.voters(), [1, 2, 3]);
    leader.follows(4);
    let applied = vec![Purpose::Apply, Purpose::Forget([3].into())];
    assert_eq!(leader.run(), (Step::Done, applied));
    assert_eq!(leader.actual, Leader::of(&[1, 2, 4]).actual);
}

#[test]
fn a_participant_that_is_not_running_is_accepted_and_votes_once_it_has_caught_up() {
    let mut leader = Leader::of(&[1, 2, 3]).wants(&[1, 2, 3, 4]);
    assert_eq!(leader.run().0, Step::Wait(Obstacle::Learner(4)));
    assert!(leader.actual.has_members(&members(&[1, 2, 3, 4])));
    assert_eq!(leader.voters(), [1, 2, 3]);
    // Another leader knows nothing of the request.
    leader.desired = None;
    leader.follows(4);
    leader.peer(4).is_informed = false;
    assert_eq!(leader.run().0, Step::Wait(Obstacle::Learner(4)));
    leader.peer(4).is_informed = true;
    assert_eq!(leader.run().0, Step::Done);
    assert_eq!(leader.voters(), [1, 2, 3, 4]);
}

#[test]
fn a_single_server_grows_to_all_intended_voters_once_a_majority_is_ready() {
    let mut leader = Leader::of(&[1]).wants(&[1, 2, 3]);
    leader.run();
    assert_eq!(leader.voters(), [1]);
    leader.follows(2);
    assert_eq!(leader.run().0, Step::Done);
    assert_eq!(leader.voters(), [1, 2, 3]);
}

#[test]
fn a_single_server_that_does_not_wait_gives_a_slow_third_one_its_vote() {
    let mut leader = Leader::of(&[1]).wants(&[1, 2, 3]);
    leader.follows(2);
    leader.peer(3).is_running = true;
    assert_eq!(leader.run().0, Step::Wait(Obstacle::Learner(3)));
    leader.desired.as_mut().unwrap().waits_for_learners = false;
    assert_eq!(leader.run().0, Step::Done);
    assert_eq!(leader.voters(), [1, 2, 3]);
}

#[test]
fn members_without_a_live_quorum_change_nothing() {
    let mut leader = Leader::of(&[1, 2, 3]).wants(&[1, 2, 4]);
    leader.peer(2).heard = None;
    let obstacle = Obstacle::NoQuorum {
        live: 1,
        participants: 3,
    };
    assert_eq!(leader.run(), (Step::Wait(obstacle), Vec::new()));
}

#[test]
fn a_replaced_directory_loses_its_vote_before_the_new_one_is_named() {
    let mut leader = Leader::of(&[1, 2, 3]);
    leader.peer(2).heard = None;
    leader.peer(2).newcomer = Some(20);
    let replaced = vec![Purpose::Evict(2), Purpose::Evict(2), Purpose::Readmit(2)];
    assert_eq!(leader.run(), (Step::Wait(Obstacle::Learner(2)), replaced));
    assert_eq!(
        (leader.voters(), leader.peer(2).named),
        (vec![1, 3], Some(20))
    );
    leader.peer(2).heard = Some(20);
    assert_eq!(
        leader.run(),
        (Step::Done, vec![Purpose::Promote([2].into())])
    );
}

#[test]
fn a_voter_that_an_earlier_release_left_in_a_passing_stage_becomes_a_member() {
    for stage in [Stage::Joining, Stage::Leaving] {
        let mut leader = Leader::of(&[1, 2, 3]);
        leader.actual.set_stage(&[3].into(), stage);
        assert_eq!(leader.run().0, Step::Done);
        assert_eq!(leader.actual, Leader::of(&[1, 2, 3]).actual);
    }
}

#[test]
fn a_learner_of_an_abandoned_change_is_removed_unless_it_still_catches_up() {
    let mut leader = Leader::of(&[1]).wants(&[1, 2]);
    leader.follows(2);
    leader.peer(2).is_caught_up = false;
    leader.run();
    leader.desired = None;
    assert_eq!(leader.run(), (Step::Done, Vec::new()));
    leader.peer(2).is_caught_up = true;
    leader.run();
    assert_eq!(leader.actual, Leader::of(&[1]).actual);
}
