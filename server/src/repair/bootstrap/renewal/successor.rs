//! Chooses a new ensemble's identity, member, first zxid and first revision.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::Zxid;
use quorate_state::{State, kv};

use super::Terms;
use crate::config::{Member, Role};
use crate::membership::bootstrap::contact::formation::draw_incarnation;
use crate::raft::types::{Membership, PeerNode, Stage};
use crate::repair::bootstrap::revisions::first_revision;
use crate::repair::bootstrap::used_zxids::{ZXIDS_LEFT_OUT, reached};
use crate::repair::bootstrap::{begin, continue_state, first_zxid};
use crate::storage::data_dir::Continued;
use crate::storage::{DataDir, Identity, StorageError};

/// A new ensemble that is not on disk yet.
pub(super) struct Successor {
    pub(super) identity: Identity,
    pub(super) first_zxid: Zxid,
    state: State,
    members: Membership,
    pub(super) continued: Continued,
}

impl Successor {
    /// `members` and `old` are those of the data, which had all that was written until `copied_ms`.
    pub(super) fn new(
        state: State,
        members: &Membership,
        old: Identity,
        continued: Continued,
        copied_ms: i64,
        zxid_min: Zxid,
        terms: &Terms<'_>,
    ) -> Self {
        let wall_ms = terms.clock.wall_ms();
        let mut cluster = [0; 8];
        terms.randomness.fill(&mut cluster);
        let server = terms.server.map_or(old.server, u64::from);
        let identity = Identity {
            cluster: u64::from_le_bytes(cluster),
            server,
            // This clock may be behind that of another machine.
            incarnation: draw_incarnation(terms.clock, terms.randomness)
                .max(old.incarnation.saturating_add(1)),
        };
        let last = Zxid(reached(
            state.last_zxid().0,
            wall_ms.saturating_sub(copied_ms),
        ));
        let zxid = match first_zxid(wall_ms) {
            // Like any new ensemble, so that one that is founded later has higher zxids.
            by_clock if by_clock > last => by_clock,
            _ => Zxid(last.0.saturating_add(ZXIDS_LEFT_OUT)),
        };
        let zxid = zxid.max(zxid_min);

        let node = node_of(members, server).or_else(|| terms.member.map(PeerNode::of));
        // A server listens where a `reconfig` has put it. These data may be a copy, beside the server that was
        // meant: what its own file says is to count.
        let node = PeerNode {
            changed_ms: 0,
            ..node.unwrap_or_default()
        };
        let members = alone(server, node);
        let state = continue_state(state, zxid, &members);
        Self {
            identity,
            first_zxid: zxid,
            state,
            members,
            // The old ensemble's other servers may be started again.
            continued: continued.and(old.cluster, zxid.0),
        }
    }

    /// Continues the key-value store above all revisions that clients can have seen since `copied_ms`.
    pub(super) fn with_new_revisions(mut self, copied_ms: i64, terms: &Terms<'_>) -> Self {
        if let Some(store) = self.state.kv() {
            let revision = first_revision(store.revision(), copied_ms, terms.clock.wall_ms());
            // The original of a copy is not to take its tokens.
            let secret = kv::Secret::drawn(|bytes| terms.randomness.fill(bytes));
            self.state.renew_kv(revision, secret);
        }
        self
    }

    pub(super) fn begin(
        self,
        data_dir: &mut DataDir,
        terms: &Terms<'_>,
    ) -> Result<(Identity, Zxid), StorageError> {
        data_dir.set_continued(Continued {
            was_single: true,
            ..self.continued
        });
        let (identity, state) = (self.identity, self.state);
        begin(data_dir, identity, &terms.log, state, self.members)?;
        Ok((identity, self.first_zxid))
    }
}

/// A server's node in its ensemble.
fn node_of(members: &Membership, server: u64) -> Option<PeerNode> {
    let returning = members.nodes().flat_map(|(_, node)| &node.returning);
    let returning = returning
        .filter(|(id, _)| **id == server)
        .map(|(_, returning)| &returning.node);
    members.get_node(&server).or(returning.last()).cloned()
}

/// A membership with one voter, whatever its role was.
fn alone(server: u64, node: PeerNode) -> Membership {
    let id = u8::try_from(server).unwrap_or_default();
    let node = match Member::parse(id, &node.line) {
        Ok(member) => PeerNode::of(&Member {
            role: Role::Participant,
            ..member
        }),
        // A single server has no line.
        Err(_) => PeerNode {
            observer: false,
            stage: Stage::Member,
            changed_ms: 0,
            returning: BTreeMap::new(),
            ..node
        },
    };
    Membership::new(
        vec![BTreeSet::from([server])],
        BTreeMap::from([(server, node)]),
    )
    .expect("the only voter is among the nodes")
}
