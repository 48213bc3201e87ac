//! Guards, and the task that watches over each.
//!
//! The task watches the lease clock, the session and the holder's znode, and tells the work when to
//! stop. It gives the lock back only after the work, and all that it has spawned, has ended. The owner of a guard
//! may be at work as well, and nobody sees it: so a guard that is there keeps the lock for as long as it is held, and
//! what is lost until the session may be over.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_client::Unfinished;
use quorate_client::internal::LockUse;
use quorate_client::watch::Watcher;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::Instrument;

use crate::Error;
use crate::lock::acquire::WAITERS_WITH_ZNODES;
use crate::lock::guard::hand_over;
use crate::lock::guard::release::{Release, conclude};
use crate::lock::held_here;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::lease::handle::{Granted, Lease};
use crate::lock::lease::watchdog;
use crate::lock::methods::lease_methods;
use crate::lock::metrics::Metrics;
use crate::lock::options::Options;
use crate::lock::rules::timing::Schedule;
use crate::lock::wait_queue::contenders::{Contenders, Place};
use crate::lock::wait_queue::grant::StoredRecord;
use crate::lock::wait_queue::successor::Next;
use crate::shared::directory::Kind;

/// Logs a step of a lease, with the path, holder, token and session in each line.
macro_rules! tell {
    ($level:ident, $lease:expr, $($rest:tt)+) => {{
        let lease: &$crate::lock::lease::handle::Lease = $lease;
        tracing::$level!(
            path = lease.path(),
            identity = lease.identity(),
            token = lease.token().get(),
            session = %lease.session(),
            $($rest)+
        );
    }};
}

pub(super) use tell;

/// A held lock or permit. Dropping the guard releases it in the background; [`Guard::release`] also
/// waits for the release.
#[must_use = "dropping the guard releases the lock immediately"]
pub struct Guard {
    lease: Lease,
    orders: mpsc::UnboundedSender<Order>,
    is_term: bool,
    _held_here: held_here::Entry,
}

/// A grant, as the guard takes it over.
pub(crate) struct Grant {
    token: FencingToken,
    record: Option<StoredRecord>,
    /// Who waits behind the holder.
    next: Option<Next>,
}

impl Grant {
    /// Not on the directory's record.
    pub(crate) fn of(token: FencingToken) -> Self {
        Self {
            token,
            record: None,
            next: None,
        }
    }

    pub(crate) fn recorded(seen: StoredRecord, next: Option<Next>) -> Self {
        Self {
            token: seen.token(),
            record: Some(seen),
            next,
        }
    }
}

/// Has the task give it back: the owner of the guard does nothing more under it. At most two are ever
/// sent, and the first counts.
pub(super) struct Order {
    pub(super) reason: StopReason,
    /// Told when others can have it.
    pub(super) done: Option<oneshot::Sender<Result<(), Error>>>,
    /// Closing the client waits for it.
    pub(super) _unfinished: Unfinished,
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.lease).finish()
    }
}

impl AsRef<Lease> for Guard {
    fn as_ref(&self) -> &Lease {
        &self.lease
    }
}

impl Guard {
    /// Begins to watch over what was granted.
    pub(crate) fn new(
        options: &Options,
        mut place: Place,
        grant: Grant,
        schedule: Schedule,
        waited: Duration,
    ) -> Result<Self, Error> {
        let client = options.client();
        // Read before the session: of a session that is over there is none.
        let Some(end) = client.lease_of(place.session) else {
            return Err(Error::Lost {
                path: options.line.path.clone(),
                reason: StopReason::SessionOver,
            });
        };
        let lease = Lease::new(Granted {
            client: client.clone(),
            path: options.line.path.clone(),
            node: place.path().to_owned(),
            companion: place.companion.clone(),
            identity: place.identity.clone(),
            session: place.session,
            token: grant.token,
            schedule,
            end,
            progress_deadline: options.progress_deadline,
            overrun: options.overrun,
            cancelled_work_hold: options.cancelled_work_hold,
            shutdown: options.shutdown.clone(),
        });
        if let Some(metrics) = &options.metrics {
            metrics.on_granted(&options.line.path, waited);
        }
        // Not by the task, which may not be polled before work that blocks.
        watchdog::watch(&lease)?;
        hand_over::delay_close(options, &lease, grant.record.clone());
        let (orders, asked) = mpsc::unbounded_channel();
        let watch = Watch {
            lease: lease.clone(),
            line: options.line.clone(),
            options: options.clone(),
            since: Instant::now(),
            record: grant.record,
            is_told: AtomicBool::new(false),
            _in_use: client.use_lock(&options.line.path, WAITERS_WITH_ZNODES),
        };
        tell!(
            info,
            &lease,
            ?waited,
            "{}",
            match options.line.kind {
                Kind::Election => "elected",
                _ => "granted",
            }
        );
        let requests = place.requests.take();
        // With a delay after a loss, nobody may have it without knowing: that would look like one.
        let next = grant.next.filter(|_| options.lock_delay.is_zero());
        // From here on it is the task that gives the place up.
        place.keep();
        let other_runtime = Some(client.runtime()).filter(|it| it.id() != Handle::current().id());
        let task = WatchTask {
            parts: Some((watch, asked)),
            fallback: other_runtime.cloned(),
        };
        task.spawn(requests, next);
        Ok(Self {
            is_term: options.line.kind == Kind::Election,
            _held_here: held_here::Entry::new(lease.node(), lease.path(), lease.identity()),
            lease,
            orders,
        })
    }

    /// Returns the lease, to pass to the work done under the lock.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns the fencing token, which is greater than that of every earlier grant. See
    /// [`Lease::token`].
    pub fn token(&self) -> FencingToken {
        self.lease.token()
    }

    lease_methods!();

    /// Releases the lock and waits until another client can acquire it: spawned tasks have ended
    /// and the znode is deleted. Cancel safe: the release continues in the background.
    ///
    /// Called from work that the lease tracks, or beside a pinned [`Lease::until_stopping`], it logs a warning and returns
    /// without waiting for itself. The lock is then released once that work has ended or was dropped.
    ///
    /// # Errors
    ///
    /// - [`Error::Lost`] if the lock had already been lost, possibly unnoticed, so the next holder
    ///   may have overlapped with this one.
    /// - [`Error::Lost`] also if no server was reachable before the lease ran out. The release
    ///   continues in the background, and the lock is free at the latest when the session ends.
    /// - A client error if the server rejects the delete. The znode then remains until the session
    ///   ends.
    pub async fn release(self) -> Result<(), Error> {
        self.begin_release().wait().await
    }

    pub(crate) fn begin_release(self) -> Release {
        // A term ends for the reason of its stop signal.
        let reason = self.lease.stop_reason().filter(|_| self.is_term);
        let (answer, done) = oneshot::channel();
        self.order(reason.unwrap_or(StopReason::Released), Some(answer));
        let lease = self.lease.clone();
        Release { lease, done }
    }

    fn order(&self, reason: StopReason, done: Option<oneshot::Sender<Result<(), Error>>>) {
        self.lease.leave();
        let order = Order {
            reason: reason.clone(),
            done,
            _unfinished: self.lease.client().unfinished(),
        };
        self.orders.send(order).ok();
        self.lease.stop(reason);
    }

    /// Runs `work` while the lock is held, then releases it. The lease signals the work to stop;
    /// work that does not stop in time is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if the work, or a task that it spawned through the lease, was dropped or outlived the lock;
    /// [`Error::TaskPanicked`].
    pub async fn run<F, W, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(Lease) -> W,
        W: Future<Output = T>,
    {
        let lease = self.lease.clone();
        let done = lease.run(|| work(lease.clone())).await;
        conclude(vec![self], done).await
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.lease
                .relinquish_as(Cause::Panicked, "the holder panicked");
        }
        // Without effect if it was given back already.
        self.order(StopReason::Released, None);
    }
}

/// Runs a [`Watch`] on the runtime that has acquired the lock, so that it can stop the work even if the client's runtime is
/// blocked. If that runtime shuts down first, the client's takes over, because the session would keep the lock for ever.
struct WatchTask {
    parts: Option<(Watch, mpsc::UnboundedReceiver<Order>)>,
    fallback: Option<Handle>,
}

impl WatchTask {
    fn spawn(self, requests: Option<Watcher>, next: Option<Next>) {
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

pub(super) struct Watch {
    pub(super) lease: Lease,
    pub(super) line: Contenders,
    pub(super) options: Options,
    pub(super) since: Instant,
    /// As the grant left it.
    pub(super) record: Option<StoredRecord>,
    /// The work was told to stop, and so were the metrics.
    pub(super) is_told: AtomicBool,
    pub(super) _in_use: LockUse,
}

impl Watch {
    /// Once.
    pub(super) fn tell_stopping(&self, reason: &StopReason) {
        // A holder that gives it back by itself knows.
        if self.is_told.swap(true, Ordering::Relaxed) || *reason == StopReason::Released {
            return;
        }
        tell!(info, &self.lease, %reason, "signalled to stop");
        self.count(|metrics| metrics.on_stopping(self.lease.path(), reason));
    }

    /// A panic in the metrics must not end this task: the znode would stay.
    pub(super) fn count(&self, tell: impl FnOnce(&dyn Metrics)) {
        if let Some(metrics) = &self.options.metrics {
            let told = catch_unwind(AssertUnwindSafe(|| tell(metrics.as_ref())));
            if told.is_err() {
                tracing::error!(path = self.lease.path(), "a metrics callback panicked");
            }
        }
    }
}
