//! Connections that are dialled during an election, so that its winner and the followers need not wait for handshakes.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::connection::Connection;
use crate::peers::wire::Lane;
use crate::system::tasks;

/// The spare connections to one peer, at most one for each lane.
#[derive(Debug, Default)]
pub(super) struct Spares(Mutex<BTreeMap<Lane, Spare>>);

#[derive(Debug)]
struct Spare {
    /// The term in its handshake.
    term: u64,
    renew_at: Instant,
    claim: oneshot::Sender<()>,
    task: AbortOnDropHandle<Option<Connection>>,
}

impl Spares {
    /// Runs `dial`, at most once per `lifetime`. Its connection is closed unless it is taken within that time.
    pub(super) fn prepare(
        &self,
        (lane, term): (Lane, u64),
        lifetime: Duration,
        dial: impl Future<Output = Option<Connection>> + Send + 'static,
    ) {
        let (mut spares, now) = (self.0.lock(), Instant::now());
        let is_current = |spare: &Spare| spare.term == term && now < spare.renew_at;
        if spares.get(&lane).is_some_and(is_current) {
            return;
        }
        let (claim, claimed) = oneshot::channel();
        let task = tasks::spawn(async move {
            let connection = dial.await?;
            timeout(lifetime, claimed).await.ok()?.ok()?;
            Some(connection)
        });
        let spare = Spare {
            term,
            renew_at: now + lifetime,
            claim,
            task: AbortOnDropHandle::new(task),
        };
        spares.insert(lane, spare);
    }

    /// Returns the spare connection of a lane, once it is open.
    pub(super) async fn take(&self, lane: Lane, term: u64) -> Option<Connection> {
        let spare = self.0.lock().remove(&lane);
        let spare = spare.filter(|spare| spare.term == term)?;
        spare.claim.send(()).ok()?;
        spare.task.await.ok()?
    }
}
