//! What must happen between the end of the work and the next holder, whether the lock is released or the client is closed.

use quorate_client::SessionKeeper;
use tracing::Instrument;

use crate::lock::layout::cause::Cause;
use crate::lock::layout::record::{Record, StoredRecord};
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;
use crate::lock::lease::watchdog;
use crate::lock::options::Options;
use crate::lock::rules::policy::Overrun;
use crate::shared::waiting::while_connected;

/// Applies `protect_cancelled_work`, once all work has ended: aborts the process, or waits while the session lasts.
pub(crate) async fn protect_cancelled_work(lease: &Lease) {
    let cancelled_at = lease.tracker().settle();
    let Some((cancelled_at, hold)) = cancelled_at.zip(lease.cancelled_work_hold()) else {
        return;
    };
    if lease.overrun() == Overrun::Abort {
        watchdog::end_process(lease, watchdog::CANCELLED);
    }
    let free_at = cancelled_at.after(hold);
    let must_wait =
        || lease.client().lease_of(lease.session()).is_some() && !free_at.remaining().is_zero();
    if must_wait() {
        let (path, delay) = (lease.path(), free_at.remaining());
        tracing::info!(
            path,
            ?delay,
            "delaying the release, because work was cancelled at an await"
        );
    }
    while must_wait() {
        let nap = lease.schedule().session_timeout / 24;
        tokio::time::sleep(free_at.remaining().min(nap)).await;
    }
}

/// Keeps a ranked leader from being penalized for a term that ends without a release, unless the leader had failed before.
pub(crate) async fn record_blameless(options: &Options, lease: &Lease, cause: Cause) {
    if options.rank.is_none() || lease.cause().is_some_and(Cause::is_failure) {
        return;
    }
    let is_recorded = |record: &Record| record.has_ended_by(cause);
    let change = |record: &mut Record| record.tenure_mut().cause = Some(cause.code().to_owned());
    let write = options.line.write_record(lease.node(), is_recorded, change);
    write.await.ok();
}

/// Makes `Client::close` wait for the work under `lease`, including its destructors, and then release the lock.
///
/// The task runs on the client's runtime, which the close needs anyway. The runtime that acquired the lock may be idle.
pub(crate) fn delay_close(options: &Options, lease: &Lease, record: Option<StoredRecord>) {
    let (options, lease, client) = (options.clone(), lease.clone(), lease.client());
    let session: SessionKeeper = client.keep_session_for(std::sync::Arc::new(lease.clone()));
    let kept = (session, lease.close_delay_ended().clone().drop_guard());
    let task = async move {
        let _kept = kept;
        tokio::select! {
            biased;
            () = lease.client().closing() => {}
            () = lease.gone().cancelled() => return,
        }
        lease.look();
        lease.drain().await;
        protect_cancelled_work(&lease).await;
        let release = async {
            // The lock delay applies if the program still has the guard, or if the work has outlived the lock.
            if !lease.is_kept() || lease.is_guarded() {
                record_blameless(&options, &lease, Cause::ShutDown).await;
                return Ok(());
            }
            match record {
                Some(record) => {
                    let failure = lease.cause().filter(|it| it.is_failure());
                    let (cause, reason) = failure
                        .zip(lease.stop_reason())
                        .unwrap_or((Cause::ShutDown, StopReason::ShutDown));
                    options
                        .line
                        .release(&lease, record, None, (cause, &reason))
                        .await
                }
                None => options.line.release_shared(&lease).await,
            }
        };
        // Without a server, the end of the session has to do.
        let release = while_connected(lease.client(), lease.path(), release);
        tokio::time::timeout(lease.schedule().grace, release)
            .await
            .ok();
    };
    let _runtime = client.runtime().enter();
    client.process().spawn(task.in_current_span());
}
