//! Retry logic for background tasks: waits until another attempt may succeed, or reports that none
//! can.
//!
//! A retry normally waits for the session state to change. Exponential backoff is used only when a
//! connected server rejects a request (overload, an ACL, a quota), because no event signals the end
//! of that condition.

use std::time::Duration;

use quorate_client::environment::Randomness;
use quorate_client::{Client, Error, SessionId, SessionState};

/// The initial backoff.
const PAUSE: Duration = Duration::from_millis(50);
/// The maximum backoff, which bounds the recovery time after an operator fixes an ACL or a quota.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Exponential backoff between attempts.
#[derive(Debug)]
pub(crate) struct Retry {
    randomness: Randomness,
    next: Duration,
}

impl Retry {
    pub(crate) fn new(client: &Client) -> Self {
        Self {
            randomness: client.randomness().clone(),
            next: PAUSE,
        }
    }

    /// Resets the backoff after a successful attempt.
    pub(crate) fn reset(&mut self) {
        self.next = PAUSE;
    }

    /// Waits until a retry may succeed, after `error` from a request made in `session`. Returns
    /// `false` if the session has ended and no new one will follow.
    ///
    /// Cancel safe.
    pub(crate) async fn wait_after(
        &mut self,
        client: &Client,
        session: Option<SessionId>,
        error: &Error,
    ) -> bool {
        if error.needs_new_session() {
            return wait_for_new_session(client, session).await;
        }
        let mut states = client.states();
        if !states.current().is_connected() {
            // Retry after any state change. The retried request itself waits for the connection.
            return states.next().await.is_some() || !client.state().is_over();
        }
        self.pause().await;
        true
    }

    /// Like [`Retry::wait_after`], for any recipe error.
    pub(crate) async fn wait_after_any(
        &mut self,
        client: &Client,
        session: Option<SessionId>,
        error: &crate::Error,
    ) -> bool {
        match error {
            crate::Error::Client(error) => self.wait_after(client, session, error).await,
            _ => {
                self.pause().await;
                true
            }
        }
    }

    /// Backs off if a connected server rejected the request, to avoid flooding it. After a
    /// connection loss no backoff is needed, because the next request waits for a connection.
    pub(crate) async fn pause_if_refused(&mut self, error: &Error) {
        if error.reason().is_some() {
            self.pause().await;
        }
    }

    /// Sleeps for the current backoff and doubles it.
    pub(crate) async fn pause(&mut self) {
        // Clients that failed together should not retry together.
        let pause = self.randomness.shorten(self.next);
        self.next = (self.next * 2).min(PAUSE_MAX);
        tokio::time::sleep(pause).await;
    }
}

/// Waits for a session other than `ended`. Returns `false` if there will be none.
///
/// Cancel safe.
pub(crate) async fn wait_for_new_session(client: &Client, ended: Option<SessionId>) -> bool {
    let mut states = client.states();
    loop {
        match states.current() {
            SessionState::Connected { session } | SessionState::Reconnected { session }
                if Some(session) != ended =>
            {
                return true;
            }
            SessionState::AuthFailed | SessionState::Closed => return false,
            _ => {}
        }
        if states.next().await.is_none() {
            return false;
        }
    }
}
