//! Guards, and the task that watches over each.
//!
//! The task watches the lease clock, the session and the holder's znode, and tells the work when to
//! stop. It gives the lock back only after the work, and all that it has spawned, has ended. The owner of a guard
//! may be at work as well, and nobody sees it: so a guard that is there keeps the lock for as long as it is held, and
//! what is lost until the session may be over.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_client::operation::{Get, Watched};
use quorate_client::watch::Watcher;
use quorate_client::{EventType, Reason, SessionState, Unfinished};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::Error;
use crate::lock::cause::Cause;
use crate::lock::contenders::{Contenders, Place};
use crate::lock::grant::StoredRecord;
use crate::lock::hand_over;
use crate::lock::held_here;
use crate::lock::lease::{FencingToken, Granted, Lease, StopReason, Transfer};
use crate::lock::methods::lease_methods;
use crate::lock::metrics::Metrics;
use crate::lock::options::Options;
use crate::lock::release::{Release, conclude};
use crate::lock::revocation;
use crate::lock::successor::Next;
use crate::lock::timing::Phase;
use crate::lock::watchdog;
use crate::shared::directory::Kind;

/// Retry periods from one look at a znode to the next while a watch tells of its changes. It does not tell of another
/// ACL, for which a holder stops; and there may be thousands of them.
const RETRIES_WATCHED: u32 = 30;

/// Logs a step of a lease, with the path, holder, token and session in each line.
macro_rules! tell {
    ($level:ident, $lease:expr, $($rest:tt)+) => {{
        let lease: &Lease = $lease;
        tracing::$level!(
            path = lease.path(),
            identity = lease.identity(),
            token = lease.token().get(),
            session = %lease.session(),
            $($rest)+
        );
    }};
}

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
struct Order {
    reason: StopReason,
    /// Told when others can have it.
    done: Option<oneshot::Sender<Result<(), Error>>>,
    /// Closing the client waits for it.
    _unfinished: Unfinished,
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
        schedule: crate::lock::timing::Schedule,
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
        watchdog::start(&lease)?;
        hand_over::delay_close(options, &lease, grant.record.clone());
        let (orders, asked) = mpsc::unbounded_channel();
        let watch = Watch {
            lease: lease.clone(),
            line: options.line.clone(),
            options: options.clone(),
            since: Instant::now(),
            record: grant.record,
            is_told: AtomicBool::new(false),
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
            _held_here: held_here::Entry::of(&lease),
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

struct Watch {
    lease: Lease,
    line: Contenders,
    options: Options,
    since: Instant,
    /// As the grant left it.
    record: Option<StoredRecord>,
    /// The work was told to stop, and so were the metrics.
    is_told: AtomicBool,
}

/// The result of a read of the holder's znode.
enum Look {
    /// It is ours.
    Ours {
        /// Tells of the next change.
        watch: Option<Watcher>,
        /// A request to give it back.
        stop: Option<StopReason>,
        /// A request to hand it over.
        transfer: Option<Transfer>,
    },
    /// We may not read it any more.
    NoAccess,
    End(StopReason),
    /// Nothing: there is no connection.
    Nothing,
}

impl Watch {
    /// `requests` watches the znode, if it held no request when it was read. A cancelled call can be repeated, because
    /// its progress is in the lease.
    async fn run(
        &self,
        orders: &mut mpsc::UnboundedReceiver<Order>,
        requests: Option<Watcher>,
        next: Option<Next>,
    ) {
        let mut watch = pin!(self.watch(requests));
        let mut order = tokio::select! {
            biased;
            order = orders.recv() => order,
            () = &mut watch => None,
        };
        let lease = &self.lease;
        let reason = match &order {
            Some(order) => order.reason.clone(),
            None => lease.stop_reason().unwrap_or(StopReason::SessionOver),
        };
        lease.stop(reason.clone());
        self.tell_stopping(&lease.stop_reason().unwrap_or(reason.clone()));
        // What is still at work is told to stop, and gets its time: the session is still watched.
        if lease.is_held() && lease.has_work() {
            tokio::select! {
                biased;
                () = lease.drain() => {}
                () = &mut watch => {}
            }
        }
        lease.end_it(reason.clone());
        let ended = lease.lost().await;
        if ended.is_loss() {
            tell!(info, lease, reason = %ended, "lost");
        }
        let work_has_ended = async {
            lease.drain().await;
            if order.is_none() {
                // The owner of the guard may not have looked yet. It has until the session may be over, and no
                // longer, or it would be in the way of others, and of itself if it asks again.
                order = tokio::select! {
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
        self.count(|metrics| metrics.on_ended(lease.path(), &ended, self.since.elapsed()));
        if ended.is_loss() {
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
                // The session may live on after all; then others should not have to wait for its end. The
                // record stays as of a holder that was lost, for the lock delay.
                if ended != StopReason::SessionOver {
                    lease.tracker().settle();
                    return;
                }
                hand_over::protect_cancelled_work(lease).await;
                if lease.client().is_closing() {
                    lease.close_delay_ended().cancelled().await;
                } else if lease.cause() == Some(Cause::Unconfirmed) {
                    hand_over::record_blameless(&self.options, lease, Cause::Unconfirmed).await;
                }
                let (node, session) = (lease.node(), lease.session());
                let deleted = self.line.release_shared(node, session).await;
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
            };
            tokio::join!(answer, give_back);
            return;
        }
        hand_over::protect_cancelled_work(lease).await;
        let mut done = order.as_mut().and_then(|order| order.done.take());
        let mut release = pin!(self.release(next, &reason));
        let released = tokio::select! {
            biased;
            released = &mut release => released,
            // A caller does not have to wait until a server can be reached.
            () = lease.has_run_out(), if done.is_some() => {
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
        let (node, session) = (self.lease.node(), self.lease.session());
        let reason = &self.lease.stop_reason().unwrap_or_else(|| reason.clone());
        // A grant to the next holder would replace the reason in the record.
        let next = next.filter(|_| *reason == StopReason::Released);
        match self.record.clone() {
            Some(record) => {
                let held = (node, session);
                let cause = self.lease.cause().unwrap_or(Cause::Released);
                self.line.release(held, record, next, (cause, reason)).await
            }
            None => self.line.release_shared(node, session).await,
        }
    }

    /// Once.
    fn tell_stopping(&self, reason: &StopReason) {
        // A holder that gives it back by itself knows.
        if self.is_told.swap(true, Ordering::Relaxed) || *reason == StopReason::Released {
            return;
        }
        tell!(info, &self.lease, %reason, "signalled to stop");
        self.count(|metrics| metrics.on_stopping(self.lease.path(), reason));
    }

    /// A panic in the metrics must not end this task: the znode would stay.
    fn count(&self, tell: impl FnOnce(&dyn Metrics)) {
        if let Some(metrics) = &self.options.metrics {
            let told = catch_unwind(AssertUnwindSafe(|| tell(metrics.as_ref())));
            if told.is_err() {
                tracing::error!(path = self.lease.path(), "a metrics callback panicked");
            }
        }
    }

    /// Returns when it is held no more.
    async fn watch(&self, mut watcher: Option<Watcher>) {
        let lease = &self.lease;
        let schedule = *lease.schedule();
        let mut states = lease.client().states();
        let mut next_look = Instant::now();
        if watcher.is_some() {
            next_look += schedule.retry_period * RETRIES_WATCHED;
        }
        // Never awaited alone: a server that does not answer must not delay the signal to stop.
        let mut look: Option<Pin<Box<dyn Future<Output = Look> + Send + '_>>> = None;
        loop {
            if lease.is_over() {
                return;
            }
            let phase = lease.look();
            if let Some(reason) = lease.stop_reason() {
                self.tell_stopping(&reason);
            }
            let left = match phase {
                Phase::Held { left } | Phase::Stopping { left } => left,
                Phase::Over => return,
            };
            if look.is_none() && next_look <= Instant::now() {
                next_look = Instant::now() + schedule.retry_period;
                look = Some(Box::pin(self.look(watcher.is_none())));
            }
            // The runtime's timers stop while the machine sleeps, and the lease clock does not: so
            // never for long.
            let nap = left.min(schedule.session_timeout / 24);
            let event = async {
                match watcher.as_mut() {
                    Some(watcher) => watcher.await,
                    None => std::future::pending().await,
                }
            };
            let looked = async {
                match look.as_mut() {
                    Some(look) => look.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = tokio::time::sleep(nap) => {}
                () = lease.shutdown() => {}
                () = lease.client().closing() => {
                    lease.end_it(StopReason::SessionOver);
                    return;
                }
                state = states.next() => match state {
                    Some(SessionState::Expired | SessionState::Closed | SessionState::AuthFailed) | None => {
                        lease.end_it(StopReason::SessionOver);
                        return;
                    }
                    Some(SessionState::Reconnected { .. }) => next_look = Instant::now(),
                    Some(_) => {}
                },
                event = event => {
                    watcher = None;
                    match event {
                        Ok(event) if event.kind == EventType::NodeDeleted => {
                            lease.end_it(StopReason::NodeDeleted);
                            return;
                        }
                        _ => next_look = Instant::now(),
                    }
                }
                seen = looked => {
                    look = None;
                    match seen {
                        Look::Ours { watch, stop, transfer } => {
                            watcher = watch.or(watcher);
                            if watcher.is_some() {
                                next_look = Instant::now() + schedule.retry_period * RETRIES_WATCHED;
                            }
                            lease.ask_for_transfer(transfer);
                            if let Some(reason) = stop {
                                lease.stop(reason);
                            }
                        }
                        Look::NoAccess => {
                            lease.freeze();
                            lease.stop(StopReason::NoAccess);
                        }
                        Look::End(reason) => {
                            lease.end_it(reason);
                            return;
                        }
                        Look::Nothing => {}
                    }
                }
            }
        }
    }

    /// Reads the holder's znode: whether it is there and ours, and whether somebody asks for what we
    /// hold.
    async fn look(&self, watch: bool) -> Look {
        let lease = &self.lease;
        let get = lease.client().get(lease.node()).fail_fast();
        let (read, watcher) = match watch {
            false => (get.await, None),
            true => match watched(get).await {
                Ok((read, watcher)) => (Ok(read), Some(watcher)),
                Err(error) => (Err(error), None),
            },
        };
        if let Ok((data, stat)) = &read
            && self.line.kind == Kind::Election
            && (revocation::revoked(data).is_some() || revocation::takes_over_from(data).is_some())
        {
            // Other libraries show this data as the leader's identity. Clients of release 0.2.0 write requests here.
            let restore = lease.client().set(lease.node(), lease.identity());
            let restore = restore.if_version(stat.version).into_future();
            lease.client().process().spawn(restore);
        }
        match read {
            Ok((_, stat)) if stat.ephemeral_owner != lease.session().get() => {
                Look::End(StopReason::NodeDeleted)
            }
            Ok((data, stat)) => Look::Ours {
                watch: watcher,
                stop: revocation::revoked(&data),
                transfer: revocation::transferred(&data).map(|to| Transfer {
                    to,
                    version: stat.version,
                }),
            },
            Err(error) if error.is(Reason::NoNode) => Look::End(StopReason::NodeDeleted),
            Err(error) if error.is(Reason::NoAuth) => Look::NoAccess,
            Err(_) => Look::Nothing,
        }
    }
}

type Read = (bytes::Bytes, quorate_client::Stat);

async fn watched(get: Get) -> Result<(Read, Watcher), quorate_client::Error> {
    let watched: Watched<Get> = get.watch();
    watched.await
}
