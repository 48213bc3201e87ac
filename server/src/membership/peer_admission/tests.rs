//! Which servers are admitted, and what those without an ensemble are told.

use parking_lot::Mutex;

use super::*;

const CLUSTER: u64 = 77;
const OURS: u64 = 50;

fn identity(incarnation: u64) -> Identity {
    Identity {
        cluster: CLUSTER,
        server: 1,
        incarnation,
    }
}

#[derive(Debug)]
struct Knows {
    known: Option<u64>,
    member: bool,
    current: bool,
    standing: Standing,
    seen: Mutex<Vec<(u64, u64)>>,
}

impl EnsembleView for Knows {
    fn standing(&self) -> Standing {
        self.standing
    }
    fn incarnation_of(&self, _: u64) -> Option<u64> {
        self.known
    }
    fn is_member(&self, _: u64) -> bool {
        self.member
    }
    fn is_current(&self, _: u64) -> bool {
        self.current
    }
    fn voters(&self) -> Vec<u64> {
        vec![1, 2]
    }
    fn acknowledged_by(&self, _: u64) -> Option<u64> {
        None
    }
    fn history(&self) -> History {
        History::default()
    }
    fn has_znodes_before(&self, _: i64) -> bool {
        false
    }
    fn is_in_use(&self) -> bool {
        true
    }
    fn is_draining(&self) -> bool {
        false
    }
    fn is_full(&self) -> bool {
        false
    }
    fn on_rival(&self, _: u64) {}
    fn note_incarnation(&self, server: u64, incarnation: u64) -> bool {
        let mut seen = self.seen.lock();
        if let Some(first) = seen.iter().find(|seen| seen.0 == server) {
            return first.1 == incarnation;
        }
        seen.push((server, incarnation));
        true
    }
}

fn knows(known: Option<u64>, member: bool, current: bool) -> Arc<Knows> {
    Arc::new(Knows {
        known,
        member,
        current,
        standing: Standing::Settled,
        seen: Mutex::default(),
    })
}

fn peer_admission(view: &Arc<Knows>) -> PeerAdmission {
    let peer_admission = PeerAdmission::new(1, 3, &ServerLines::default(), Some(identity(OURS)));
    peer_admission.set_identity(identity(OURS));
    let view: Weak<Knows> = Arc::downgrade(view);
    peer_admission.set_view(view);
    peer_admission
}

fn peer(incarnation: u64) -> PeerIdentity {
    PeerIdentity {
        cluster: CLUSTER,
        server: 2,
        incarnation,
        run: 1,
    }
}

fn code(admitted: Result<(), Refusal>) -> Option<RefusalCode> {
    admitted.err().map(|refusal| refusal.code)
}

#[test]
fn a_member_with_the_data_it_is_known_by_is_admitted() {
    let view = knows(Some(6), true, true);
    assert_eq!(code(peer_admission(&view).admit(peer(6))), None);
    assert!(view.seen.lock().is_empty());
}

#[test]
fn a_member_that_was_not_seen_before_is_admitted_and_reported() {
    let view = knows(None, true, true);
    assert_eq!(code(peer_admission(&view).admit(peer(6))), None);
    assert_eq!(*view.seen.lock(), [(2, 6)]);
}

/// Until the log has one of their incarnations, the first one counts.
#[test]
fn of_two_new_servers_with_one_id_the_second_is_refused() {
    let view = knows(None, true, true);
    let peer_admission = peer_admission(&view);
    assert_eq!(code(peer_admission.admit(peer(6))), None);
    assert_eq!(
        code(peer_admission.admit(peer(7))),
        Some(RefusalCode::ReusedId)
    );
    assert_eq!(code(peer_admission.admit(peer(6))), None);
}

#[test]
fn another_ensemble_the_same_id_and_a_stranger_are_refused() {
    let view = knows(None, true, true);
    let gate_of_member = peer_admission(&view);
    let other = PeerIdentity {
        cluster: 1,
        ..peer(6)
    };
    assert_eq!(
        code(gate_of_member.admit(other)),
        Some(RefusalCode::Cluster)
    );
    let namesake = PeerIdentity {
        server: 1,
        ..peer(6)
    };
    assert_eq!(
        code(gate_of_member.admit(namesake)),
        Some(RefusalCode::ReusedId)
    );
    let view = knows(Some(6), false, true);
    assert_eq!(
        code(peer_admission(&view).admit(peer(6))),
        Some(RefusalCode::Stranger)
    );
}

#[test]
fn data_older_than_what_is_known_is_refused_by_everybody() {
    for current in [false, true] {
        let view = knows(Some(7), true, current);
        assert_eq!(
            code(peer_admission(&view).admit(peer(6))),
            Some(RefusalCode::ReusedId)
        );
    }
}

/// A lagging server may not know yet that another was added or taken in again. If it refused that
/// one, it could refuse the leader that would tell it.
#[test]
fn a_server_that_is_not_up_to_date_refuses_neither_newer_data_nor_a_stranger() {
    let view = knows(Some(7), true, true);
    assert_eq!(
        code(peer_admission(&view).admit(peer(8))),
        Some(RefusalCode::ReusedId)
    );
    let view = knows(Some(7), false, false);
    assert_eq!(code(peer_admission(&view).admit(peer(8))), None);
}

#[test]
fn before_it_knows_anything_a_server_talks_with_nobody_and_says_so() {
    let peer_admission = PeerAdmission::new(1, 3, &ServerLines::default(), None);
    assert_eq!(peer_admission.own_identity(), None);
    assert_eq!(
        code(peer_admission.admit(peer(6))),
        Some(RefusalCode::Starting)
    );
    let status = peer_admission.status(asked_by(2));
    assert_eq!((status.standing, status.cluster), (Standing::New, 0));
    assert_eq!(status.history, None);
    peer_admission.set_identity(identity(OURS));
    assert_eq!(
        code(peer_admission.admit(peer(6))),
        Some(RefusalCode::Starting)
    );
}

fn asked_by(server: u64) -> StatusAsked {
    StatusAsked {
        server,
        ..StatusAsked::default()
    }
}

#[test]
fn a_server_that_is_cut_off_does_not_tell_whom_it_knows() {
    let status = peer_admission(&knows(Some(6), true, false)).status(asked_by(2));
    assert_eq!((status.standing, status.known), (Standing::Unsettled, None));
}

/// A server without contact to a majority since its start may know less than it once did.
#[test]
fn only_a_settled_server_tells_whom_it_knows() {
    for standing in [
        Standing::New,
        Standing::Founding,
        Standing::Unsettled,
        Standing::Settled,
    ] {
        let view = Arc::new(Knows {
            standing,
            ..Arc::into_inner(knows(Some(6), true, true)).unwrap()
        });
        let status = peer_admission(&view).status(asked_by(2));
        let settled = standing == Standing::Settled;
        assert_eq!(status.standing, standing);
        assert_eq!(status.known, settled.then_some(6));
        assert_eq!(status.member, settled);
    }
}
