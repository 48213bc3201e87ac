//! The states of a session, as its owner sees them.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use quorate_protocol::SessionId;
use tokio::sync::watch;

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionState {
    /// No server has been reached yet.
    Connecting,
    /// Connected with a new session.
    Connected {
        /// The session id.
        session: SessionId,
    },
    /// Connected to a read-only server, which is partitioned from the quorum and may return stale
    /// data. Occurs only if the client allows read-only servers.
    ReadOnly,
    /// The connection is lost. The session, with its ephemeral znodes and watches, may still be
    /// alive; the client finds out when it reconnects.
    Suspended,
    /// Connected again, with the same session.
    Reconnected {
        /// The session id.
        session: SessionId,
    },
    /// The session has expired, and its ephemeral znodes and one-shot watches are gone. Depending
    /// on [`OnExpiry`](crate::OnExpiry), this state is final or a new session follows.
    Expired,
    /// Authentication failed. This state is final.
    AuthFailed,
    /// The client was closed. This state is final.
    Closed,
}

impl SessionState {
    /// Returns true if the client is connected to a server, including a read-only one.
    pub fn is_connected(self) -> bool {
        matches!(
            self,
            Self::Connected { .. } | Self::Reconnected { .. } | Self::ReadOnly
        )
    }

    /// Returns true if the session has ended. No state follows, unless the client starts a new
    /// session on expiry.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Expired | Self::AuthFailed | Self::Closed)
    }
}

/// A stream of session state changes.
///
/// A slow reader may skip intermediate states but always receives the latest. The stream ends after
/// the client's final state.
#[derive(Debug)]
pub struct SessionStates {
    receiver: watch::Receiver<SessionState>,
    changed: ChangedFuture,
}

type ChangedFuture = tokio_util::sync::ReusableBoxFuture<
    'static,
    (
        Result<(), watch::error::RecvError>,
        watch::Receiver<SessionState>,
    ),
>;

async fn changed(
    mut receiver: watch::Receiver<SessionState>,
) -> (
    Result<(), watch::error::RecvError>,
    watch::Receiver<SessionState>,
) {
    let result = receiver.changed().await;
    (result, receiver)
}

impl SessionStates {
    pub(crate) fn new(mut receiver: watch::Receiver<SessionState>) -> Self {
        receiver.mark_unchanged();
        let changed = ChangedFuture::new(changed(receiver.clone()));
        Self { receiver, changed }
    }

    /// Returns the current state.
    pub fn current(&self) -> SessionState {
        *self.receiver.borrow()
    }

    /// Waits for the next state, or returns `None` after the final one. Cancel safe.
    pub async fn next(&mut self) -> Option<SessionState> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for SessionStates {
    type Item = SessionState;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (result, mut receiver) = std::task::ready!(self.changed.poll(context));
        let state = result.ok().map(|()| *receiver.borrow_and_update());
        self.changed.set(changed(receiver));
        Poll::Ready(state)
    }
}
