//! The phases of a grant, in order: hold, stop the work, end the lease, drain the work, and release.
//!
//! The holder's znode is never deleted before the drain has finished.

use std::pin::pin;

use quorate_client::watch::Watcher;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::Error;
use crate::lock::guard::hand_over;
use crate::lock::guard::watch::{Order, Watch, tell};
use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::wait_queue::successor::Next;

type Orders = mpsc::UnboundedReceiver<Order>;

impl Watch {
    /// `requests` watches the znode, if it held no request when it was read. A cancelled call can be repeated, because
    /// its progress is in the lease.
    pub(super) async fn run(
        &self,
        orders: &mut Orders,
        requests: Option<Watcher>,
        next: Option<Next>,
    ) {
        let mut monitor = pin!(self.monitor(requests));
        let (mut order, reason) = self.hold(orders, &mut monitor).await;
        self.stop_work(&reason, &mut monitor).await;
        let ended = self.end_lease(&reason).await;
        self.drain(&mut order, orders).await;
        self.lease.release_delays_ended().await;
        self.count(|metrics| metrics.on_ended(self.lease.path(), &ended, self.since.elapsed()));
        if ended.is_loss() {
            self.finish_loss(order, orders, &ended).await;
        } else {
            self.finish_release(order, next, &reason).await;
        }
    }

    /// Waits until the guard orders the release or the lease is over. Returns the order, if any, and the reason to stop.
    async fn hold(
        &self,
        orders: &mut Orders,
        monitor: impl Future<Output = ()>,
    ) -> (Option<Order>, StopReason) {
        let order = tokio::select! {
            biased;
            order = orders.recv() => order,
            () = monitor => None,
        };
        let reason = match &order {
            Some(order) => order.reason.clone(),
            None => self.lease.stop_reason().unwrap_or(StopReason::SessionOver),
        };
        (order, reason)
    }

    /// Signals the work to stop, and waits for it while the lease is held.
    async fn stop_work(&self, reason: &StopReason, monitor: impl Future<Output = ()>) {
        let lease = &self.lease;
        lease.stop(reason.clone());
        self.tell_stopping(&lease.stop_reason().unwrap_or(reason.clone()));
        // `monitor` has not completed if the lease is still held.
        if lease.is_held() && lease.has_work() {
            tokio::select! {
                biased;
                () = lease.drain() => {}
                () = monitor => {}
            }
        }
    }

    /// Ends the lease, which drops the remaining futures of the work. Returns the first reason for which it has ended.
    async fn end_lease(&self, reason: &StopReason) -> StopReason {
        let lease = &self.lease;
        lease.end_it(reason.clone());
        let ended = lease.lost().await;
        if ended.is_loss() {
            tell!(info, lease, reason = %ended, "lost");
        }
        ended
    }

    /// Waits until the work has ended and the guard's owner has sent its `order`, and reports an overrun meanwhile.
    async fn drain(&self, order: &mut Option<Order>, orders: &mut Orders) {
        let lease = &self.lease;
        let work_has_ended = async {
            lease.drain().await;
            if order.is_none() {
                // The owner of the guard may not have looked yet. It has until the session may be over, and no
                // longer, or it would be in the way of others, and of itself if it asks again.
                *order = tokio::select! {
                    biased;
                    order = orders.recv() => order,
                    () = lease.has_run_out() => None,
                };
            }
        };
        let report_overrun = async {
            loop {
                tokio::time::sleep(lease.schedule().margin / 2).await;
                if lease.running_since().is_some() {
                    lease.report_if_ended();
                }
            }
        };
        tokio::select! {
            biased;
            () = work_has_ended => {}
            () = report_overrun => {}
        }
    }

    /// Reports a loss to the guard's owner, and concurrently deletes the znode. Keeps the order until both are done.
    async fn finish_loss(&self, order: Option<Order>, orders: &mut Orders, ended: &StopReason) {
        let lease = &self.lease;
        let (is_closed, given_back) = (lease.client().is_closing(), CancellationToken::new());
        let answer = async {
            let mut order = match order {
                Some(order) => Some(order),
                None => orders.recv().await,
            };
            if let Some(done) = order.as_mut().and_then(|order| order.done.take()) {
                // A program may exit after the release, before a close in the background has freed the lock.
                if is_closed {
                    given_back.run_until_cancelled(lease.has_run_out()).await;
                }
                done.send(Err(lease.lost_error(ended.clone()))).ok();
            }
            order
        };
        let give_back = async {
            let _given_back = given_back.clone().drop_guard();
            self.delete_after_loss(ended, is_closed).await;
        };
        tokio::join!(answer, give_back);
    }

    async fn delete_after_loss(&self, ended: &StopReason, is_closed: bool) {
        let lease = &self.lease;
        // The session may live on after all; then others should not have to wait for its end. The
        // record stays as of a holder that was lost, for the lock delay.
        if *ended != StopReason::SessionOver {
            lease.tracker().settle();
            // Only one of the two znodes may have been deleted.
            if *ended == StopReason::NodeDeleted && lease.companion().is_some() {
                self.line.delete_each(lease).await.ok();
            }
            return;
        }
        hand_over::protect_cancelled_work(lease).await;
        if lease.client().is_closing() {
            lease.close_delay_ended().cancelled().await;
        } else if lease.cause() == Some(Cause::Unconfirmed) {
            hand_over::record_blameless(&self.options, lease, Cause::Unconfirmed).await;
        }
        let deleted = self.line.release_shared(lease).await;
        // The client refuses requests once it has queued the end of its session, which then deletes the znode.
        if is_closed
            && !matches!(
                deleted,
                Ok(())
                    | Err(Error::Lost {
                        reason: StopReason::NodeDeleted,
                        ..
                    })
            )
        {
            let mut states = lease.client().states();
            while !states.current().is_over() && states.next().await.is_some() {}
        }
    }

    /// Releases a lock that was not lost, and reports the outcome to the guard's owner.
    async fn finish_release(
        &self,
        mut order: Option<Order>,
        next: Option<Next>,
        reason: &StopReason,
    ) {
        let lease = &self.lease;
        hand_over::protect_cancelled_work(lease).await;
        let mut done = order.as_mut().and_then(|order| order.done.take());
        let mut release = pin!(self.release(next, reason));
        let released = tokio::select! {
            biased;
            released = &mut release => released,
            // A caller does not have to wait until a server can be reached. It may be the blocking work of another lock,
            // which must return before the watchdog ends the process.
            () = lease.has_at_most_left(lease.schedule().margin), if done.is_some() => {
                if let Some(done) = done.take() {
                    done.send(Err(lease.lost_error(StopReason::SessionOver))).ok();
                }
                release.await
            }
        };
        match &released {
            Ok(()) => tell!(info, lease, %reason, "released"),
            Err(error) => tell!(warn, lease, %error, "release failed"),
        }
        if let Some(done) = done {
            done.send(released).ok();
        }
    }

    /// A record that names the holder is updated as well.
    async fn release(&self, next: Option<Next>, reason: &StopReason) -> Result<(), Error> {
        let reason = &self.lease.stop_reason().unwrap_or_else(|| reason.clone());
        // A grant to the next holder would replace the reason in the record.
        let next = next.filter(|_| *reason == StopReason::Released);
        match self.record.clone() {
            Some(record) => {
                let cause = self.lease.cause().unwrap_or(Cause::Released);
                self.line
                    .release(&self.lease, record, next, (cause, reason))
                    .await
            }
            None => self.line.release_shared(&self.lease).await,
        }
    }
}
