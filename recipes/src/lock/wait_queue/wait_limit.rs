//! Decides when a request for a lock gives up.
//!
//! A limit bounds the wait for other holders. An attempt on a free lock has its own bound, so that a short limit or a slow
//! server does not make a free lock look taken.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The least time that an attempt on a free lock gets after the limit.
pub(crate) const ATTEMPT_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitLimit {
    Forever,
    /// Waits neither for a holder nor for a connection.
    DoNotWait,
    /// Also bounds the wait for a connection.
    AtMost(Duration),
    /// Waits for a connection for a session timeout, even if the limit is shorter.
    ForHolder(Duration),
}

impl WaitLimit {
    /// Returns true if the request never queues behind another contender.
    pub(crate) fn is_try(self) -> bool {
        matches!(self, Self::DoNotWait | Self::ForHolder(Duration::ZERO))
    }
}

/// What a request is waiting for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Obstacle {
    #[default]
    Servers,
    Contender,
    LockDelay {
        lost_holder: String,
        until: Instant,
    },
}

/// The state of a request that has not been granted yet.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) since: Instant,
    obstacle: watch::Sender<Obstacle>,
}

impl Waiting {
    pub(crate) fn new() -> Self {
        Self {
            since: Instant::now(),
            obstacle: watch::Sender::default(),
        }
    }

    pub(crate) fn set(&self, obstacle: Obstacle) {
        self.obstacle.send_if_modified(|current| {
            let is_changed = *current != obstacle;
            *current = obstacle;
            is_changed
        });
    }

    pub(crate) fn is_queued(&self) -> bool {
        *self.obstacle.borrow() == Obstacle::Contender
    }

    /// Resolves with the reason when the request should give up. After `limit`, the servers get `attempt` to complete it.
    pub(crate) async fn expired(
        &self,
        limit: Duration,
        attempt: Duration,
        outlasts_delay: bool,
    ) -> Obstacle {
        sleep(limit).await;
        let mut changes = self.obstacle.subscribe();
        loop {
            let obstacle = changes.borrow_and_update().clone();
            let bound = match obstacle {
                Obstacle::Servers => attempt,
                Obstacle::LockDelay { .. } if outlasts_delay => Duration::MAX,
                _ => return obstacle,
            };
            if timeout(bound, changes.changed()).await.is_err() {
                return obstacle;
            }
        }
    }
}
