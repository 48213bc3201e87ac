//! The [`Guard`] type, which starts the task that watches over a lease.
//!
//! The task watches the lease clock, the session and the holder's znode, and tells the work when to
//! stop. It gives the lock back only after the work, and all that it has spawned, has ended. The owner of a guard
//! may be at work as well, and nobody sees it: so a guard that is there keeps the lock for as long as it is held, and
//! what is lost until the session may be over.

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::Error;
use crate::lock::guard::hand_over;
use crate::lock::guard::release::Release;
use crate::lock::guard::watch::{Order, Watch, tell};
use crate::lock::guard::watch_task::WatchTask;
use crate::lock::held_here;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::record::StoredRecord;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::lease::handle::{Granted, Lease};
use crate::lock::lease::watchdog;
use crate::lock::methods::lease_methods;
use crate::lock::options::{Options, WAITERS_WITH_ZNODES};
use crate::lock::rules::timing::Schedule;
use crate::lock::wait_queue::place::Place;
use crate::lock::wait_queue::successor::Next;
use crate::shared::directory::Kind;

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
            joined: place.joined,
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
