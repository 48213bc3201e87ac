//! Streams this server's writes to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use super::link::{Link, Loan};
use crate::peers::PeerError;
use crate::peers::reports::LaneId;
use crate::peers::wire::{Forward, Kind};

/// An ordered stream of writes to the leader. It uses a single connection, and ends if that is replaced.
#[derive(Debug)]
pub(crate) struct ForwardStream {
    /// Each frame has it as its call number, because the connection may be older than the term.
    term: u64,
    loan: Loan,
}

impl ForwardStream {
    /// The terms of a link's streams must not decrease, because a connection serves no term before that of its handshake.
    pub(super) async fn open(
        link: Arc<Link>,
        term: u64,
        patience: Duration,
    ) -> Result<Self, PeerError> {
        let (server, ticket) = (link.target().server, link.ticket());
        let patience = link.target().with_round_trips(patience);
        link.set_term(term);
        let loan = timeout(patience, link.borrow(LaneId::Forward, ticket, None))
            .await
            .map_err(|_| PeerError::Late { server, patience })??;
        Ok(Self { term, loan })
    }

    /// Sends commands as one frame. If this is cancelled, the stream must be dropped.
    ///
    /// # Errors
    ///
    /// [`PeerError`]: the leader may have accepted some of the commands.
    pub(crate) async fn send(&mut self, commands: &[Bytes]) -> Result<(), PeerError> {
        let term = self.term;
        self.loan.ready().await?;
        self.loan
            .send(|writer| writer.queue(Kind::Forward, term, &Forward(commands)))
            .await
    }

    /// Resolves when the leader ends the stream or rejects a write, with the reason. After [`PeerError::Failed`], the connection
    /// may still be usable. Cancel safe.
    pub(crate) async fn ended(&mut self) -> PeerError {
        let server = self.loan.host.server;
        let frame = match self.loan.next_frame().await {
            Ok(frame) if frame.kind == Kind::ForwardEnded => frame,
            Ok(frame) => return self.loan.close(frame.unexpected()),
            Err(error) => return error,
        };
        match frame.decode() {
            Ok(reason) => PeerError::Failed { server, reason },
            Err(error) => self.loan.close(error),
        }
    }
}
