//! How far a run is: everybody waits for the next part in the same place.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Parents are being created.
    SetUp,
    Run,
    /// Nothing new is asked for; sessions are kept.
    Calm,
    /// Everybody has to get something done, within that time.
    Settle(Duration),
    Over,
}

#[derive(Clone, Debug)]
pub(crate) struct Stage(Arc<watch::Sender<Phase>>);

impl Stage {
    pub(crate) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(Phase::SetUp)))
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.0.borrow()
    }

    /// It never goes back.
    pub(crate) fn advance(&self, to: Phase) {
        self.0.send_modify(|phase| *phase = to.max(*phase));
    }

    /// Waits until a phase is over. Cancel safe.
    pub(crate) async fn passed(&self, phase: Phase) {
        let mut seen = self.0.subscribe();
        // It fails if nobody can advance it any more, and this one can.
        seen.wait_for(|now| *now > phase).await.ok();
    }

    /// Sleeps until that moment; `false` if clients had to be calm before.
    pub(crate) async fn sleep_until(&self, moment: Instant) -> bool {
        timeout_at(moment, self.passed(Phase::Run)).await.is_err()
    }
}
