//! The released functions of [`Consensus`] and [`ConsensusError`] that the server itself does not call. Most delegate to the
//! owner of their question.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{SessionId, Zxid};

use crate::consensus::membership::Members;
use crate::consensus::{Consensus, ConsensusError};
use crate::health::diagnosis::Diagnosis;
use crate::health::{members, reports};
use crate::leadership::HandOverError;
use crate::peers::wire::{MemberState, ServerReport};
use crate::raft::snapshot_io;

impl Consensus {
    /// Queues an encoded, admitted command for the log, wherever the leader is. The commands of one connection are appended once
    /// each, in the order of the calls. The replica responds when the command is applied.
    pub fn propose(&self, connection: u64, sequence: u64, command: Bytes) {
        self.propose_with(None, connection, sequence, command, None);
    }

    /// Resolves when `zxid` has been applied here. Cancel safe.
    pub async fn reach(&self, zxid: Zxid) {
        self.replica.reach(zxid).await;
    }

    /// Returns the members of the ensemble.
    pub fn members(&self) -> &Arc<Members> {
        &self.members
    }

    /// Resolves when another ensemble replaces this server's, so that the server has to restart. Cancel safe.
    pub async fn superseded(&self) {
        self.membership.rivals.superseded().await;
    }

    /// Returns true if this server is new to its ensemble, and waits until the members list it.
    pub fn awaits_listing(&self) -> bool {
        self.membership.awaits_listing()
    }

    /// Returns true if this server is to be a voter, but has to catch up first.
    pub fn awaits_vote(&self) -> bool {
        self.membership.awaits_vote()
    }

    /// Returns true if the log has free disk space. Otherwise writes are rejected and reads continue.
    pub fn has_space(&self) -> bool {
        self.leadership.log.has_space()
    }

    /// Returns the last zxid in the newest snapshot on disk, and when that was written, in seconds since 1970.
    pub fn last_snapshot(&self) -> Option<(Zxid, i64)> {
        snapshot_io::newest_zxid_and_time(&self.snapshots)
    }

    /// Returns true if this server may serve clients: it has caught up, is in contact with a quorum, and is not stalled.
    pub fn may_serve(&self) -> bool {
        self.readiness.may_serve()
    }

    /// Returns true if this server has been without a quorum for too long, and not just because it has only started.
    pub fn is_cut_off(&self) -> bool {
        self.readiness.is_cut_off()
    }

    /// Returns true if this server has applied everything that was committed before it started.
    pub fn is_settled(&self) -> bool {
        self.readiness.is_settled()
    }

    /// Resolves when [`Consensus::is_settled`] returns true. Cancel safe.
    pub async fn settled(&self) {
        self.readiness.settled().await;
    }

    /// Resolves when startup no longer keeps this server from serving clients. Cancel safe.
    pub async fn ready(&self) {
        self.readiness.ready().await;
    }

    /// Resolves when the Raft library has responded to a query, or has stopped. Cancel safe.
    pub async fn moves(&self) {
        self.readiness.moves().await;
    }

    /// Queries the Raft library, and waits up to `patience`. Returns for how long it has not responded.
    pub async fn library_silence(&self, patience: Duration) -> Option<Duration> {
        self.readiness.library_silence(patience).await
    }

    /// Returns true if a follower has heard its leader within `limit`, or a leader its followers.
    pub fn hears_leader(&self, limit: Duration) -> bool {
        self.readiness.hears_leader(limit)
    }

    /// Returns this server's assessment of the members' disks, links and progress, from reports that are at most a few
    /// seconds old. It sends no request.
    pub fn diagnosis(&self) -> Diagnosis {
        self.health.diagnosis()
    }

    /// Returns for how long the leader has been unable to commit its entries, once that is too long for a ready server.
    #[doc(hidden)]
    pub fn commit_stall(&self) -> Option<Duration> {
        self.health.commit_stall()
    }

    /// Returns the leader, and the members as it sees them. `None` if there is no leader, or its release does not report them.
    pub async fn member_states(&self) -> Option<(u64, Vec<MemberState>)> {
        members::collect(&self.health).await
    }

    /// Returns each member's report. `None` for one that does not respond, or whose release has no reports.
    pub async fn reports(
        &self,
        sessions: &[SessionId],
        path: Option<&str>,
    ) -> BTreeMap<u64, Option<ServerReport>> {
        reports::collect(&self.health, sessions, path).await
    }

    /// Returns why the ensemble would have no quorum without this server, if it would not.
    pub async fn why_needed(&self) -> Option<String> {
        self.health.why_needed().await
    }

    /// Makes `to` the leader, or any server but the present one. Returns the new leader.
    ///
    /// # Errors
    ///
    /// [`HandOverError`].
    pub async fn hand_over(&self, to: Option<u64>) -> Result<u64, HandOverError> {
        self.leadership.hand_over(to).await
    }

    /// Makes another server the leader, if this one leads.
    ///
    /// # Errors
    ///
    /// [`HandOverError`].
    pub async fn step_down(&self) -> Result<(), HandOverError> {
        self.leadership.transfer_to(None).await
    }

    /// The former name of [`Consensus::library_silence`].
    #[deprecated(note = "renamed to `library_silence`")]
    pub async fn engine_silence(&self, timeout: Duration) -> Option<Duration> {
        self.library_silence(timeout).await
    }
}

impl ConsensusError {
    /// Constructs [`ConsensusError::Library`] by its former name. Patterns need the new name.
    #[deprecated(note = "renamed to `ConsensusError::Library`")]
    #[expect(non_snake_case, reason = "it replaces a variant")]
    pub fn Engine(reason: String) -> Self {
        Self::Library(reason)
    }
}
