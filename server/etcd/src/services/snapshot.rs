//! The call Snapshot: the key-value store in etcd's own file format, followed by its SHA-256.

use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use quorate_etcd_files::Snapshot;
use quorate_server::raft::leadership::Leadership;
use quorate_server::system::tasks;
use quorate_state::kv::View;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::MINOR_VERSION;
use crate::call::{Call, Streams};
use crate::wire::{Empty, SnapshotResponse};

const CHUNK_BYTES: u64 = 128 << 10;
/// A snapshot keeps old values in memory, so one that its client does not read is abandoned after this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn snapshot(
    call: Call,
    mut streams: Streams<Empty, SnapshotResponse>,
) -> Result<(), Status> {
    streams.only().await?;
    // As in etcd, the survivor of a lost quorum saves what it has.
    let has_leader = || call.leadership() != Leadership::Unknown;
    let caught_up = match has_leader() {
        true => Some(call.catch_up().await),
        false => None,
    };
    let caught_up = caught_up
        .filter(|it| it.is_ok() || has_leader())
        .transpose()?;
    call.look(|store| {
        store.check_served()?;
        store.auth().check_root(&call.caller)
    })?;
    if caught_up.is_none() {
        tracing::warn!(
            "saving a snapshot without a quorum: it may lack the latest writes, including some in this server's log that \
             --force-new-cluster and `quorate recover` would keep"
        );
    }
    let permit = Arc::clone(&call.api().snapshots).try_acquire_owned();
    let permit = permit.map_err(|_| {
        Status::unavailable("quorate: this server is already sending two snapshots: retry later")
    })?;
    let view = call.look(|store| Ok(store.view()))?;
    // In a task, because this call does not run while its client does not read.
    let (sender, mut chunks) = mpsc::channel(1);
    let peer = Arc::clone(&call.peer);
    let producer = AbortOnDropHandle::new(tasks::spawn(async move {
        let _permit = permit;
        tokio::select! {
            produced = produce(view, sender) => produced,
            () = peer.client.until_download_keeps_too_much() => Err(io::Error::other(
                "this server is close to its memory limit, and needs the memory of the values that were compacted during \
                 the download: save the snapshot over a faster link, or add memory",
            )),
        }
    }));
    while let Some(chunk) = chunks.recv().await {
        streams.send(chunk).await?;
    }
    let produced = producer.await.map_err(io::Error::other).flatten();
    produced
        .map_err(|error| Status::aborted(format!("quorate: the snapshot is incomplete: {error}")))
}

async fn produce(view: View, chunks: mpsc::Sender<SnapshotResponse>) -> io::Result<()> {
    let mut snapshot = tasks::blocking(move || Snapshot::new(view)).await?;
    let mut remaining_bytes = snapshot.database_bytes();
    loop {
        // The checksum has a message of its own, as in etcd.
        let is_checksum = remaining_bytes == 0;
        let length = if is_checksum {
            CHUNK_BYTES
        } else {
            remaining_bytes.min(CHUNK_BYTES)
        };
        let read = tasks::blocking(move || {
            let mut blob = Vec::new();
            let read = snapshot.by_ref().take(length).read_to_end(&mut blob);
            read.map(|_| (snapshot, blob))
        });
        let blob;
        (snapshot, blob) = read.await??;
        remaining_bytes = remaining_bytes.saturating_sub(length);
        let chunk = SnapshotResponse {
            header: None,
            remaining_bytes,
            blob: blob.into(),
            version: MINOR_VERSION.to_owned(),
        };
        let sent = chunks.send_timeout(chunk, STALL_TIMEOUT).await;
        sent.map_err(|_| io::Error::other("the client has stopped reading"))?;
        if is_checksum {
            return Ok(());
        }
    }
}
