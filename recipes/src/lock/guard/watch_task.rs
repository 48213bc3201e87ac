//! Keeps the task that watches over a guard running, even if its runtime shuts down.

use quorate_client::watch::Watcher;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tracing::Instrument;

use crate::lock::guard::watch::{Order, Watch};
use crate::lock::wait_queue::successor::Next;

/// Runs a [`Watch`] on the runtime that has acquired the lock, so that it can stop the work even if the client's runtime is
/// blocked. If that runtime shuts down first, the client's takes over, because the session would keep the lock for ever.
pub(super) struct WatchTask {
    pub(super) parts: Option<(Watch, mpsc::UnboundedReceiver<Order>)>,
    pub(super) fallback: Option<Handle>,
}

impl WatchTask {
    pub(super) fn spawn(self, requests: Option<Watcher>, next: Option<Next>) {
        let Some((watch, _)) = &self.parts else {
            return;
        };
        let process = watch.lease.client().process().clone();
        process.spawn_critical(self.run(requests, next).in_current_span());
    }

    async fn run(mut self, requests: Option<Watcher>, next: Option<Next>) {
        if let Some((watch, orders)) = &mut self.parts {
            watch.run(orders, requests, next).await;
        }
        self.fallback = None;
    }
}

impl Drop for WatchTask {
    fn drop(&mut self) {
        match (self.parts.take(), self.fallback.take()) {
            (parts @ Some(_), Some(runtime)) => {
                let fallback = None;
                let task = Self { parts, fallback };
                // `Handle::enter` would panic if a thread-local runtime is being dropped.
                runtime.spawn(async move { task.spawn(None, None) });
            }
            (Some((watch, _)), None) => watch.lease.gone().cancel(),
            (None, _) => {}
        }
    }
}
