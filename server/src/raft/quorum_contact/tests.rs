//! One server's view of its majority, told by hand and asked at moments of our choice.

use std::sync::Arc;

use openraft::ServerState;

use super::*;
use crate::raft::Role;
use crate::raft::types::{LogId, Membership, PeerNode, StoredMembership, Vote};

const LIMIT: Duration = Duration::from_secs(10);
const HEARTBEAT: Duration = Duration::from_millis(50);

/// Server 1, as the Raft library describes it in term 7.
pub(in crate::raft) fn view(leadership: Leadership, halves: &[&[u64]]) -> View {
    let halves: Vec<BTreeSet<u64>> = halves
        .iter()
        .map(|it| it.iter().copied().collect())
        .collect();
    let servers = halves.iter().flatten();
    let nodes: BTreeMap<u64, PeerNode> = servers.map(|id| (*id, PeerNode::default())).collect();
    let members = Membership::new(halves, nodes).unwrap();
    View {
        server: 1,
        state: match leadership {
            Leadership::Mine { .. } => ServerState::Leader,
            _ => ServerState::Follower,
        },
        leadership,
        vote: Vote::new(7, 1),
        membership: Arc::new(StoredMembership::new(None::<LogId>, members)),
        committed: None,
        committed_membership: Arc::default(),
    }
}

pub(in crate::raft) const LEADS: Leadership = Leadership::Mine { term: 7 };
pub(in crate::raft) const FOLLOWS: Leadership = Leadership::Other { leader: 2, term: 7 };

#[test]
fn a_majority_of_each_half_has_to_answer_a_heartbeat_of_this_term_that_was_sent_since() {
    let since = Instant::now();
    let before = since - Duration::from_millis(1);
    let raft = view(LEADS, &[&[1, 2, 3], &[1, 4, 5]]);
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, before);
    let is_majority = || contact.followed_since(&raft, since) >= Some(since);
    contact.on_answer(2, 7, since, Duration::ZERO);
    assert!(!is_majority(), "nobody of the second half");
    contact.on_answer(4, 7, before, Duration::ZERO);
    assert!(!is_majority(), "it was asked before");
    contact.on_answer(4, 6, since, Duration::ZERO);
    assert!(!is_majority(), "in an earlier term");
    contact.on_answer(5, 7, since, Duration::ZERO);
    assert!(is_majority());
}

#[test]
fn a_connection_that_closes_takes_the_follower_away_and_not_the_leadership() {
    let now = Instant::now();
    let raft = view(LEADS, &[&[1, 2, 3]]);
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, now);
    contact.on_answer(2, 7, now, Duration::ZERO);
    assert_eq!(contact.followed_since(&raft, now), Some(now));
    assert!(contact.hears(2, &raft, now));
    contact.on_closed(2);
    assert!(!contact.hears(2, &raft, now));
    assert_eq!(contact.leadership(&raft, now), LEADS);
    assert!(
        contact.may_run(2, &raft, now),
        "only the connection is gone"
    );
    let later = now + HEARTBEAT * 20;
    assert!(!contact.may_run(2, &raft, later));
    assert_eq!(contact.leadership(&raft, later), Leadership::Unknown);
}

/// Tells of an answer of a server in a term to what was asked at a moment.
type Hear = fn(&QuorumContact, u64, u64, Instant);

/// Whoever asks for less is never told no while another who asks for more is told yes.
#[test]
fn whoever_asks_is_told_the_same_at_the_same_moment() {
    let begun = Instant::now();
    let after = |ms| begun + Duration::from_millis(ms);
    let health = Duration::from_secs(2);
    let answer: Hear =
        |contact, server, term, at| contact.on_answer(server, term, at, Duration::ZERO);
    for (raft, hear) in [
        (view(LEADS, &[&[1, 2, 3]]), answer),
        (
            view(FOLLOWS, &[&[1, 2, 3]]),
            |contact: &QuorumContact, _, _, at| {
                contact.on_leader(at);
                contact.on_read_index(at);
            },
        ),
    ] {
        let contact = QuorumContact::new(LIMIT, HEARTBEAT, begun);
        let said = |now| {
            let leadership = contact.leadership(&raft, now);
            let health = contact.was_led_within(health, &raft, now);
            (leadership, health, contact.is_kept(&raft, now))
        };
        assert_eq!(said(begun), (Leadership::Unknown, false, false));
        hear(&contact, 2, 7, after(100));
        assert_eq!(said(after(100)), (raft.leadership, true, true));
        assert_eq!(said(after(1099)), (raft.leadership, true, true));
        assert_eq!(said(after(1100)), (Leadership::Unknown, true, true));
        assert_eq!(said(after(2100)), (Leadership::Unknown, false, true));
        assert_eq!(said(after(10_100)), (Leadership::Unknown, false, false));
    }
}

#[test]
fn the_heartbeats_of_a_leader_alone_keep_no_client_connected() {
    let now = Instant::now();
    let raft = view(FOLLOWS, &[&[1, 2, 3]]);
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, now);
    contact.on_leader(now);
    assert_eq!(contact.leadership(&raft, now), FOLLOWS);
    assert!(!contact.is_kept(&raft, now));
}

#[test]
fn contact_as_the_leader_counts_on_after_another_was_elected() {
    let now = Instant::now();
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, now);
    contact.on_answer(2, 7, now, Duration::ZERO);
    assert!(contact.is_kept(&view(LEADS, &[&[1, 2, 3]]), now));
    let raft = view(Leadership::Unknown, &[&[1, 2, 3]]);
    assert!(contact.is_kept(&raft, now + LIMIT / 2));
    assert!(contact.was_led_within(LIMIT, &raft, now + LIMIT / 2));
    assert!(!contact.is_kept(&raft, now + LIMIT));
}

#[test]
fn what_was_heard_in_the_first_millisecond_counts() {
    let begun = Instant::now();
    let latest = Latest::since(begun);
    assert_eq!(latest.at(), None, "nothing was heard");
    latest.note(begun);
    assert_eq!(latest.at(), Some(begun));
}

#[test]
fn an_earlier_moment_does_not_replace_a_later_one() {
    let begun = Instant::now();
    let later = begun + Duration::from_millis(7);
    let latest = Latest::since(begun);
    latest.note(later);
    latest.note(begun);
    assert_eq!(latest.at(), Some(later));
}

#[test]
fn a_majority_that_was_lost_is_back_only_with_an_answer_that_lasts_for_a_while() {
    let begun = Instant::now();
    let after = |s| begun + Duration::from_secs(s);
    let raft = view(FOLLOWS, &[&[1, 2, 3]]);
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, begun);
    contact.on_read_index(begun);
    assert!(contact.is_kept(&raft, after(4)));
    assert!(contact.is_kept(&raft, after(9)));
    assert!(!contact.is_kept(&raft, after(10)));
    contact.on_read_index(after(5));
    assert!(
        !contact.is_kept(&raft, after(12)),
        "it would be lost again at 15"
    );
    contact.on_read_index(after(12));
    assert!(contact.is_kept(&raft, after(13)));
    assert!(contact.is_kept(&raft, after(21)));
}

#[test]
fn a_read_index_counts_as_contact_from_its_request_once_it_is_applied() {
    let begun = Instant::now();
    let after = |seconds| begun + Duration::from_secs(seconds);
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, begun);
    contact.on_confirmed(5, after(1));
    contact.on_confirmed(9, after(2));
    for (applied, expected) in [(None, None), (Some(4), None), (Some(8), Some(after(1)))] {
        contact.count_applied(|| applied);
        assert_eq!(contact.majority_at(), expected, "{applied:?}");
    }
    // A server that lags keeps the oldest read indexes and the newest one.
    for index in 10..1_000 {
        contact.on_confirmed(index, after(index));
    }
    assert_eq!(contact.unapplied.lock().len(), UNAPPLIED_MAX);
    contact.count_applied(|| Some(9));
    assert_eq!(contact.majority_at(), Some(after(2)));
    contact.count_applied(|| Some(999));
    assert_eq!(contact.majority_at(), Some(after(999)));
}

#[test]
fn a_follower_that_lags_by_less_than_the_limit_keeps_contact_however_often_it_requests_a_read_index()
 {
    let (begun, steps) = (Instant::now(), 1_000);
    let at = |index: u32| begun + LIMIT * index / steps;
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, begun);
    for index in 0..4 * steps {
        contact.on_confirmed(index.into(), at(index));
        if let Some(applied) = index.checked_sub(steps * 4 / 5) {
            contact.count_applied(|| Some(applied.into()));
            assert!(
                contact.majority_at().unwrap() + LIMIT > at(index),
                "{index}"
            );
        }
    }
}

#[test]
fn a_restarted_follower_knows_its_leader_from_a_read_index_before_the_first_heartbeat() {
    let now = Instant::now();
    let raft = view(FOLLOWS, &[&[1, 2, 3]]);
    let contact = QuorumContact::new(LIMIT, HEARTBEAT, now);
    assert_eq!(contact.leadership(&raft, now), Leadership::Unknown);
    contact.on_confirmed(5, now);
    contact.count_applied(|| Some(5));
    assert!(contact.is_kept(&raft, now));
    assert_eq!(contact.leadership(&raft, now), FOLLOWS);
}

#[test]
fn a_new_voter_reports_itself_as_an_observer_until_the_joint_configuration_ends() {
    let role = |leadership, halves: &[&[u64]]| view(leadership, halves).role(leadership);
    let promotion: &[&[u64]] = &[&[2, 3], &[1, 2, 3]];
    assert_eq!(role(FOLLOWS, promotion), Role::Observer);
    assert_eq!(role(Leadership::Unknown, promotion), Role::Observer);
    assert_eq!(role(LEADS, promotion), Role::Leader);
    assert_eq!(role(FOLLOWS, &[&[1, 2, 3]]), Role::Follower);
    // An old voter is needed until the change ends, whether it stays or leaves.
    assert_eq!(role(FOLLOWS, &[&[1, 2], &[1, 2, 3]]), Role::Follower);
    assert_eq!(role(FOLLOWS, &[&[1, 2, 3], &[2, 3]]), Role::Follower);
}
