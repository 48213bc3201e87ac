//! Translates the Raft library's membership into the form that the reconciler decides on, and the one that clients read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::rules::reconcile::{self, Configuration, Seat};
use crate::raft::member_change::MemberChange;
use crate::raft::types::{Membership, PeerNode, Returning, Stage};

/// A node as a seat. Its stage and its notes of returning servers are not part of the seat's address.
pub(super) fn seat(node: &PeerNode) -> Seat<PeerNode> {
    Seat {
        address: PeerNode {
            stage: Stage::Member,
            returning: BTreeMap::new(),
            ..node.clone()
        },
        is_observer: node.observer,
        stage: match node.stage {
            Stage::Member => reconcile::Stage::Member,
            Stage::Joining => reconcile::Stage::Joining,
            Stage::Leaving => reconcile::Stage::Leaving,
        },
    }
}

/// The seats of desired members, whatever stage their nodes were copied from.
pub(super) fn desired(nodes: &BTreeMap<u64, PeerNode>) -> BTreeMap<u64, Seat<PeerNode>> {
    let member = |node| Seat {
        stage: reconcile::Stage::Member,
        ..seat(node)
    };
    nodes.iter().map(|(id, node)| (*id, member(node))).collect()
}

fn node(seat: &Seat<PeerNode>) -> PeerNode {
    PeerNode {
        stage: match seat.stage {
            reconcile::Stage::Member => Stage::Member,
            reconcile::Stage::Joining => Stage::Joining,
            reconcile::Stage::Leaving => Stage::Leaving,
        },
        ..seat.address.clone()
    }
}

pub(super) fn read(membership: &Membership) -> Configuration<PeerNode> {
    let notes = membership.nodes().flat_map(|(_, node)| &node.returning);
    let seats = membership.nodes().map(|(id, node)| (*id, seat(node)));
    Configuration {
        voters: membership.get_joint_config().clone(),
        seats: seats.collect(),
        returning: notes
            .map(|(id, note)| (*id, (note.incarnation, seat(&note.node))))
            .collect(),
    }
}

/// The change that makes `next` of `now`. The notes of returning servers are stored with the leader's node.
pub(super) fn change(
    now: &Membership,
    next: &Configuration<PeerNode>,
    leader: u64,
) -> MemberChange {
    let seats = next.seats.iter();
    let mut nodes: BTreeMap<u64, PeerNode> = seats.map(|(id, seat)| (*id, node(seat))).collect();
    if let Some(own) = nodes.get_mut(&leader) {
        let notes = next.returning.iter().map(|(id, (incarnation, seat))| {
            let (incarnation, node) = (*incarnation, node(seat));
            (*id, Returning { incarnation, node })
        });
        own.returning = notes.collect();
    }
    let removed = now.nodes().map(|(id, _)| *id);
    let removed = removed.filter(|id| !nodes.contains_key(id)).collect();
    let voters = next.voters.iter().flatten().copied().collect();
    MemberChange::Replace {
        nodes,
        removed,
        voters,
    }
}

/// All servers, including those that are out of the membership while their data directory is replaced.
pub(crate) fn all_nodes(membership: &Membership) -> BTreeMap<u64, &PeerNode> {
    let notes = membership.nodes().flat_map(|(_, node)| &node.returning);
    let returning = notes.map(|(id, note)| (id, &note.node));
    let nodes = returning.chain(membership.nodes());
    nodes.map(|(id, node)| (*id, node)).collect()
}

/// Returns true if a client has ever changed the members.
pub(crate) fn was_reconfigured(membership: &Membership) -> bool {
    let nodes = all_nodes(membership);
    nodes.values().any(|node| node.changed_ms != 0)
}

/// Returns true if clients see this server as a member.
pub(super) fn is_member(node: &PeerNode) -> bool {
    node.stage == Stage::Member && !node.line.is_empty()
}

/// The configuration that clients read. `None` during a joint membership, which may still be reverted.
pub(crate) fn configuration(membership: &Membership) -> Option<quorate_state::Configuration> {
    if membership.get_joint_config().len() != 1 {
        return None;
    }
    let nodes = all_nodes(membership);
    let mut configuration = quorate_state::Configuration {
        servers: nodes.keys().copied().collect::<BTreeSet<u64>>(),
        ..quorate_state::Configuration::default()
    };
    for (id, node) in nodes {
        configuration.changed_ms = configuration.changed_ms.max(node.changed_ms);
        if is_member(node) {
            let _ = writeln!(configuration.members, "server.{id}={}", node.line);
        }
    }
    Some(configuration)
}
