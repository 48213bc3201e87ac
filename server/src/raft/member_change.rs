//! Writes a membership change to the log. The caller decides which changes are safe.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;

use super::handle::Raft;
use super::types::{LogId, PeerNode};

pub(crate) enum MemberChange {
    /// Completes the change of a joint membership.
    LeaveJoint,
    /// Adds or updates `nodes`, drops `removed`, and sets the voters.
    Replace {
        nodes: BTreeMap<u64, PeerNode>,
        removed: BTreeSet<u64>,
        voters: BTreeSet<u64>,
    },
}

pub(crate) enum ChangeError {
    NotLeader,
    /// Another change came first.
    InProgress,
    /// The change may still take effect.
    Unknown,
}

impl Raft {
    /// Changes the membership that the entry `at` has set. Servers that lose their vote stay as learners.
    pub(crate) async fn change_members(
        &self,
        at: Option<LogId>,
        change: MemberChange,
    ) -> Result<(), ChangeError> {
        let change = match change {
            MemberChange::LeaveJoint => ChangeMembers::AddVoterIds(BTreeSet::new()),
            MemberChange::Replace {
                nodes,
                removed,
                voters,
            } => ChangeMembers::Batch(vec![
                ChangeMembers::SetNodes(nodes),
                ChangeMembers::RemoveNodes(removed),
                ChangeMembers::ReplaceAllVoters(voters),
            ]),
        };
        let precondition = Precondition::LastMembershipLogId {
            last_membership_log_id: at,
        };
        let changed = self.change_membership_if(change, true, [precondition]);
        Err(match changed.await {
            Ok(written) => {
                // The library responds before it publishes the membership, which the next step reads.
                let mut changes = self.changes();
                while self.view().committed < Some(written.log_id) && changes.next().await {}
                return Ok(());
            }
            // The joint configuration is in the log, and the next leader may complete it.
            Err(_) if self.view().set_at() != at => ChangeError::Unknown,
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                ChangeError::NotLeader
            }
            Err(RaftError::APIError(
                ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            )) => ChangeError::InProgress,
            Err(
                RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_),
            ) => ChangeError::Unknown,
        })
    }
}
