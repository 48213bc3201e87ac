//! A follower's side of heartbeats and snapshots.

use bytes::BytesMut;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;

use super::log_store::to_entry_id;
use super::raft::Raft;
use super::timings::{SLOW_SYNC, SNAPSHOT_PAUSE};
use super::types::{TypeConfig, Vote};
use super::{snapshot_io, translate};
use crate::peers::wire::{LogPosition, SnapshotTaken};
use crate::peers::{Incoming, ServiceError};
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotReceiver;
use crate::system::tasks;

pub(crate) fn failed(error: impl std::fmt::Display) -> ServiceError {
    ServiceError(error.to_string())
}

/// Answers a leader that sends no entries.
///
/// The Raft library responds once everything that it has accepted is on disk, including later entries than the request names.
/// It is enough that this server follows the leader and has the named entry on disk. Otherwise every read index would wait for
/// the writes in flight, and slow disks on a majority would cost the leader its leadership.
///
/// Until this server has stored an entry of the leader's term, it first gives the library `SLOW_SYNC` to respond. It does the
/// same during a slow sync, which paces the requests: the library keeps a response for each until the sync ends.
pub(crate) async fn hear_leader(
    raft: &Raft,
    log: &Log,
    request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendEntriesResponse<TypeConfig>, ServiceError> {
    let (leader, previous) = (request.vote, request.prev_log_id);
    let answer = raft.append_entries(request);
    tokio::pin!(answer);
    // The vote reaches the disk before any entry of its term.
    let is_established = previous
        .map(to_entry_id)
        .is_some_and(|id| id.term == leader.leader_id.term && log.is_durable(id));
    let is_disk_slow = log.stats().writing_for.is_some_and(|it| it >= SLOW_SYNC);
    if (!is_established || is_disk_slow)
        && let Ok(answer) = timeout(SLOW_SYNC, &mut answer).await
    {
        return answer.map_err(failed);
    }
    // The Raft library handles calls in order, and `answer` is polled first, so it has seen the request by then.
    let follows = tokio::select! {
        biased;
        answer = &mut answer => return answer.map_err(failed),
        follows = is_following(raft, leader) => follows,
    };
    if follows && previous.is_none_or(|previous| log.is_durable(to_entry_id(previous))) {
        return Ok(AppendEntriesResponse::Success);
    }
    answer.await.map_err(failed)
}

/// Returns true if the Raft library is running and follows `leader`. Cancel safe, unlike the library's `with_raft_state`, which
/// logs an error if its caller has stopped waiting.
async fn is_following(raft: &Raft, leader: Vote) -> bool {
    let (sender, follows) = oneshot::channel();
    let request = raft.external_request(move |state| {
        sender.send(*state.vote_ref() == leader).ok();
    });
    request.await.is_ok() && follows.await.unwrap_or(false)
}

/// A snapshot file that is being received.
pub struct IncomingSnapshot {
    pub(crate) raft: Raft,
    pub(crate) leader: Vote,
    pub(crate) last: LogPosition,
    pub(crate) receiver: SnapshotReceiver,
    /// Only one at a time.
    pub(crate) permit: OwnedSemaphorePermit,
}

/// Releases the permit after a pause.
fn keep_for_a_while(permit: OwnedSemaphorePermit) {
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
                tracing::error!(%error, "cannot store a snapshot from the leader");
                keep_for_a_while(permit);
                Err(failed(error))
            }
        }
    }

    async fn finish(self) -> Result<SnapshotTaken, ServiceError> {
        let Self {
            raft,
            leader,
            last,
            receiver,
            permit,
        } = self;
        let file = match blocking(move || receiver.finish()).await {
            Ok(file) => file,
            Err(error) => {
                tracing::error!(%error, "cannot use a snapshot from the leader");
                keep_for_a_while(permit);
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
        let response = raft
            .install_full_snapshot(leader, snapshot)
            .await
            .map_err(failed)?;
        Ok(SnapshotTaken {
            ballot: translate::ballot(&response.vote),
        })
    }
}
