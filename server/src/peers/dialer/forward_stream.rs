//! Streams this server's writes to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use super::connection::{Connection, Target, lost};
use crate::peers::PeerError;
use crate::peers::wire::{Forward, Kind, Lane};

/// How long a leader may accept no bytes.
pub(super) const FORWARD_STALL_MAX: Duration = Duration::from_secs(5);

/// An ordered stream of writes to the leader.
#[derive(Debug)]
pub struct ForwardStream {
    pub(super) server: u64,
    /// Each frame has it as its call number, because a spare connection may be older than the term.
    pub(super) term: u64,
    pub(super) connection: Connection,
    pub(super) target: Arc<Target>,
    pub(super) stall_max: Duration,
}

impl ForwardStream {
    /// Sends commands as one frame. If this is cancelled, the stream must be dropped.
    ///
    /// # Errors
    ///
    /// [`PeerError`]: the leader may have accepted some of the commands.
    pub async fn send(&mut self, commands: &[Bytes]) -> Result<(), PeerError> {
        let server = self.server;
        self.target.prolong(&self.connection.writer);
        let (writer, patience) = (&mut self.connection.writer, self.stall_max);
        writer
            .queue(Kind::Forward, self.term, &Forward(commands))
            .map_err(|error| lost(server, error))?;
        while !writer.is_empty() {
            timeout(patience, writer.write_some())
                .await
                .map_err(|_| PeerError::Late { server, patience })?
                .map_err(|error| lost(server, error))?;
        }
        Ok(())
    }

    /// Keeps the connection for the next stream to this server, in this term or a later one.
    pub(crate) fn keep_as_spare(self) {
        let spares = &self.target.spares;
        spares.replace((Lane::Forward, self.term), self.connection);
    }

    /// Resolves when the leader ends the stream or rejects a write, with the reason. After [`PeerError::Failed`], the connection
    /// may still be usable. Cancel safe.
    pub async fn ended(&mut self) -> PeerError {
        let server = self.server;
        match self.connection.reader.next().await {
            Ok(Some(frame)) if frame.kind == Kind::ForwardEnded => match frame.decode() {
                Ok(reason) => PeerError::Failed { server, reason },
                Err(error) => lost(server, error),
            },
            Ok(Some(frame)) => lost(server, frame.unexpected()),
            Ok(None) => lost(server, "the connection was closed"),
            Err(error) => lost(server, error),
        }
    }
}
