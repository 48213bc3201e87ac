//! An extension of the status request, for servers that cannot complete a handshake because they share no ensemble yet.
//!
//! The request and the response each carry one more named field. A response can be followed by a
//! snapshot file. This module does not interpret the field.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::wire::{FrameReader, FrameWriter, Kind, ServerStatus, SnapshotChunk, StatusAsked};
use super::{PeerError, Peers};
use crate::storage::snapshots::SnapshotFile;
use crate::system::network::{ReadHalf, WriteHalf};
use crate::system::tasks;

const CHUNK_BYTES: usize = 512 << 10;
/// How long either side of a transfer may make no progress.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// A status request or response with the additional field.
#[derive(Serialize, Deserialize)]
pub(super) struct Extended<T> {
    #[serde(flatten)]
    pub(super) plain: T,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) extension: Option<Bytes>,
}

/// The additional part of a response.
pub(crate) struct Reply {
    pub(crate) body: Bytes,
    pub(crate) file: Option<SnapshotFile>,
}

pub(crate) trait Responder: Debug + Send + Sync {
    /// `peers` reaches the requester at its configured address.
    fn respond<'a>(
        &'a self,
        asked: StatusAsked,
        request: Bytes,
        peers: Option<&'a Peers>,
    ) -> BoxFuture<'a, Option<Reply>>;
}

/// Responds to the status requests of servers that are founding an ensemble; see
/// [`PeerPolicy::status_extension`](super::PeerPolicy::status_extension).
#[derive(Clone, Debug)]
pub struct StatusExtension(pub(crate) Arc<dyn Responder>);

pub(super) async fn send_file(
    writer: &mut FrameWriter<WriteHalf>,
    file: SnapshotFile,
) -> io::Result<()> {
    writer.io().allow_pauses()?;
    let mut offset = 0;
    while offset < file.length() {
        let file = file.clone();
        let chunk = tasks::blocking(move || {
            let mut bytes = vec![0; CHUNK_BYTES];
            let length = file.read_at(&mut bytes, offset)?;
            bytes.truncate(length);
            io::Result::Ok(SnapshotChunk(bytes.into()))
        });
        let chunk = chunk.await??;
        if chunk.0.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        offset += chunk.0.len() as u64;
        writer.queue(Kind::SnapshotChunk, 0, &chunk)?;
        timeout(CHUNK_TIMEOUT, writer.flush()).await??;
    }
    writer.queue(Kind::SnapshotEnd, 0, &())?;
    timeout(CHUNK_TIMEOUT, writer.flush()).await?
}

/// A peer's response to an extended status request.
pub(crate) struct ExtendedStatus {
    pub(crate) status: ServerStatus,
    /// `None` if the peer has not understood the request.
    pub(crate) body: Option<Bytes>,
    pub(crate) file: Download,
}

/// The connection on which a snapshot file may follow.
pub(crate) struct Download {
    reader: FrameReader<ReadHalf>,
    _writer: FrameWriter<WriteHalf>,
}

impl Download {
    /// Returns the next part of the file, or `None` at its end.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        self.reader.take_up_to(2 * CHUNK_BYTES);
        let frame = timeout(CHUNK_TIMEOUT, self.reader.next()).await??;
        let frame = frame.ok_or_else(|| io::Error::other("the peer closed the connection"))?;
        match frame.kind {
            Kind::SnapshotChunk => Ok(Some(frame.decode::<SnapshotChunk>()?.0)),
            Kind::SnapshotEnd => Ok(None),
            _ => Err(frame.unexpected().into()),
        }
    }
}

impl Peers {
    /// Like [`Peers::status`], with the additional field, and waits up to `wait` for the response.
    pub(crate) async fn extended_status(
        &self,
        server: u64,
        asked: StatusAsked,
        request: Bytes,
        wait: Duration,
    ) -> Result<ExtendedStatus, PeerError> {
        let request = Extended {
            plain: asked,
            extension: Some(request),
        };
        let kinds = (Kind::StatusAsked, Kind::Status);
        let (response, reader, _writer): (Extended<ServerStatus>, _, _) =
            self.open_with(server, kinds, &request, wait).await?;
        Ok(ExtendedStatus {
            status: response.plain,
            body: response.extension,
            file: Download { reader, _writer },
        })
    }
}
