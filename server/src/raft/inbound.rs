//! A follower's side of heartbeats and snapshots.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;

use super::compaction::Progress;
use super::handle::Raft;
use super::log_store::to_entry_id;
use super::replication::NewestTerm;
use super::timings::SNAPSHOT_PAUSE;
use super::types::{TypeConfig, Vote};
use super::{snapshot_io, translate};
use crate::peers::wire::{LogPosition, SnapshotTaken};
use crate::peers::{Incoming, ServiceError};
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotReceiver;
use crate::system::log_limit::log_retry;
use crate::system::tasks;

/// The longest that a heartbeat waits for disk writes that it does not name. It is below the shortest heartbeat interval.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(10);

pub(crate) fn failed(error: impl std::fmt::Display) -> ServiceError {
    ServiceError(error.to_string())
}

/// Answers a heartbeat.
///
/// The Raft library holds its response back while it syncs a new leader's first entries or installs a snapshot, so slow disks
/// would cost that leader its quorum. It is enough that this server follows the leader and has the named entry on disk.
pub(crate) async fn hear_leader(
    raft: &Raft,
    log: &Log,
    request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendResult<TypeConfig>, ServiceError> {
    let (leader, previous) = (request.vote, request.prev_log_id);
    let mut answer = std::pin::pin!(raft.append_entries(request));
    if let Ok(answer) = timeout(HEARTBEAT_WAIT, &mut answer).await {
        return answer.map_err(failed);
    }
    // Unlike `with_raft_state`, this logs no error if it is cancelled. The library handles calls in order.
    let (sender, follows) = oneshot::channel();
    let request = raft.external_request(move |state| {
        sender.send(*state.vote_ref() == leader).ok();
    });
    let follows = tokio::select! {
        biased;
        answer = &mut answer => return answer.map_err(failed),
        follows = async { request.await.is_ok() && follows.await == Ok(true) } => follows,
    };
    match follows && previous.is_none_or(|previous| log.is_durable(to_entry_id(previous))) {
        true => Ok(Ok(previous)),
        false => answer.await.map_err(failed),
    }
}

/// A snapshot file that is being received.
pub struct IncomingSnapshot {
    pub(crate) raft: Raft,
    pub(crate) compaction: Arc<Progress>,
    pub(crate) leader: Vote,
    pub(crate) newest_term: NewestTerm,
    pub(crate) last: LogPosition,
    pub(crate) receiver: SnapshotReceiver,
    /// Only one at a time.
    pub(crate) permit: OwnedSemaphorePermit,
}

/// Makes room for the next attempt if the disk is full, and releases the permit after a pause.
fn on_failure(error: &StorageError, compaction: &Progress, permit: OwnedSemaphorePermit) {
    if error.is_no_space() {
        compaction.lacks_space.notify_one();
    }
    tasks::spawn(async move {
        tokio::time::sleep(SNAPSHOT_PAUSE).await;
        drop(permit);
    });
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    let done = tasks::blocking(work).await;
    done.unwrap_or(Err(StorageError::Closed))
}

impl Incoming for IncomingSnapshot {
    async fn write(self, bytes: BytesMut) -> Result<Self, ServiceError> {
        let Self {
            mut receiver,
            permit,
            ..
        } = self;
        let written = blocking(move || {
            receiver.write(&bytes)?;
            Ok(receiver)
        });
        match written.await {
            Ok(receiver) => Ok(Self {
                receiver,
                permit,
                ..self
            }),
            Err(error) => {
                log_retry!(error, %error, "cannot store a snapshot from the leader");
                on_failure(&error, &self.compaction, permit);
                Err(failed(error))
            }
        }
    }

    async fn replaced(&mut self) {
        self.newest_term.exceeds(self.leader.leader_id.term).await;
    }

    async fn finish(self) -> Result<SnapshotTaken, ServiceError> {
        let Self {
            raft,
            compaction,
            leader,
            last,
            receiver,
            permit,
            ..
        } = self;
        let file = match blocking(move || receiver.finish()).await {
            Ok(file) => file,
            Err(error) => {
                log_retry!(error, %error, "cannot use a snapshot from the leader");
                on_failure(&error, &compaction, permit);
                return Err(failed(error));
            }
        };
        let snapshot = snapshot_io::describe(file).map_err(failed)?;
        if snapshot.meta.last_log_id.map(translate::log_position) != Some(last) {
            return Err(ServiceError(
                "the snapshot does not end at the announced log position".to_owned(),
            ));
        }
        tracing::info!(index = last.index, "a snapshot has come from the leader");
        let response = raft.install_full_snapshot(leader, snapshot).await;
        let response = response.map_err(failed)?;
        Ok(SnapshotTaken {
            ballot: translate::ballot(&response.vote),
        })
    }
}
