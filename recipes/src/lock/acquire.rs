//! Acquisition of locks, permits and leadership: turns a request into a guard.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use quorate_client::internal::LockUse;
use quorate_client::{Error as ClientError, SessionId};
use tokio::task::block_in_place;
use tokio::time::Instant;

use crate::Error;
use crate::lock::guard::handle::{Grant, Guard};
use crate::lock::held_here;
use crate::lock::layout::naming::{Naming, Role};
use crate::lock::layout::rank::Rank;
use crate::lock::layout::request::is_asked;
use crate::lock::lease::handle::Lease;
use crate::lock::lease::nesting;
use crate::lock::methods::wait_limits;
use crate::lock::options::{Options, WAITERS_WITH_ZNODES};
use crate::lock::rules::policy::OnSessionLoss;
use crate::lock::rules::position::{Position, Rule};
use crate::lock::rules::timing::{Phase, Schedule};
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::permits::Permits;
use crate::lock::wait_queue::place::{FirstLook, Place};
use crate::lock::wait_queue::successor::Next;
use crate::lock::wait_queue::view::Holder;
use crate::lock::wait_queue::wait::after_loss;
use crate::lock::wait_queue::wait_limit::{ATTEMPT_MIN, Obstacle, WaitLimit, Waiting};
use crate::shared::directory::{Kind, Lifetime};
use crate::shared::waiting::{FAR, while_connected};

/// The time allowed for reading the holder's identity, to report it in an acquisition error.
const HOLDER_LIMIT: Duration = Duration::from_secs(1);
/// The maximum number of reads of the holder within `HOLDER_LIMIT`.
const HOLDER_READS: u32 = 20;
/// The delay before a request that had no connection is repeated within its wait limit.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A pending request for a lock or permit. Awaiting it returns a [`Guard`].
///
/// Cancel safe: dropping the future at any point removes the request from the wait queue.
///
/// # Errors
///
/// - [`Error::WouldBlock`] or [`Error::HeldByAnother`] if the wait was limited and another client
///   holds the lock.
/// - [`Error::Unavailable`] if the ensemble did not respond within [`Acquire::wait_for_holder`].
/// - With the other limits, [`Error::TimedOut`] if no holder was found, for example because the
///   servers were slow; [`quorate_client::Error::Disconnected`] if there was no connection.
/// - [`Error::LockDelay`], after [`Acquire::report_lock_delay`].
/// - [`Error::OtherRecipe`] or [`Error::Foreign`] if the path does not belong to this recipe.
/// - [`Error::Displaced`] or a session error if the place in the queue is lost, and either the
///   policy is [`OnSessionLoss::Fail`] or no new session will follow.
/// - [`Error::InvalidArgument`] if the options conflict or the identity is a reserved word such as
///   `__REVOKE__`.
/// - [`Error::Timing`] if the session timeout is too short for the timing settings.
/// - [`Error::NoWatchdog`].
/// - A rejection by the server, such as an ACL or quota error.
/// - [`quorate_client::Error::TimedOut`] if, without a wait limit, a request had no connection
///   for a whole session timeout. A contender that is only waiting in the queue survives such an outage.
#[derive(Clone, Debug)]
#[must_use = "the lock is not requested before `.await`"]
pub struct Acquire {
    pub(crate) options: Options,
    pub(crate) role: Role,
    pub(crate) wait_limit: WaitLimit,
    /// Written to the record with the grant.
    pub(crate) value: Option<String>,
    /// Set only for a semaphore.
    pub(crate) permits: Option<Permits>,
    /// The candidate queues with the lowest rank, which leaders of release 0.2.0 understand too.
    pub(crate) is_penalized: bool,
    reports_lock_delay: bool,
}

impl Acquire {
    pub(crate) fn new(options: &Options, role: Role) -> Self {
        Self {
            options: options.clone(),
            role,
            wait_limit: WaitLimit::Forever,
            value: None,
            permits: None,
            is_penalized: false,
            reports_lock_delay: false,
        }
    }

    wait_limits!();

    /// Fails with [`Error::LockDelay`] if only a lock delay prevents the grant. By default, [`try_now`](Self::try_now) then returns
    /// [`Error::WouldBlock`] with the lost holder, and [`wait_at_most`](Self::wait_at_most) returns [`Error::TimedOut`].
    pub fn report_lock_delay(mut self) -> Self {
        self.reports_lock_delay = true;
        self
    }

    /// Acquires the lock, runs `work` and releases the lock. See [`Guard::run`].
    ///
    /// # Errors
    ///
    /// Any acquisition error, or the errors of [`Guard::run`].
    pub async fn run<F, W, T>(self, work: F) -> Result<T, Error>
    where
        F: FnOnce(Lease) -> W,
        W: Future<Output = T>,
    {
        self.await?.run(work).await
    }

    /// Acquires the lock, runs `work` on this thread and releases the lock. See
    /// [`Mutex::run_blocking`](crate::Mutex::run_blocking).
    ///
    /// # Errors
    ///
    /// Same as [`Acquire::run`].
    ///
    /// # Panics
    ///
    /// Panics if called from asynchronous code.
    pub fn run_blocking<T>(self, work: impl FnOnce(Lease) -> T) -> Result<T, Error> {
        if self.wait_limit == WaitLimit::Forever && self.options.line.kind == Kind::Lock {
            nesting::refuse_reentry(self.options.client(), &self.options.line.path)?;
        }
        let runtime = self.options.client().runtime().clone();
        runtime.block_on(async {
            let guard = nesting::acquire(self).await?;
            guard
                .run(async |lease| block_in_place(|| work(lease)))
                .await
        })
    }

    async fn acquire(self) -> Result<Guard, Error> {
        let schedule = self.options.schedule()?;
        self.check()?;
        let (client, path) = (self.options.client(), &self.options.line.path);
        let slots = self.permits.as_ref().map_or(0, Permits::ahead) + WAITERS_WITH_ZNODES;
        let (in_use, waiting) = (client.use_lock(path, slots), Waiting::new());
        let (limit, attempt) = match self.wait_limit {
            WaitLimit::Forever => return self.wait(&in_use, &waiting).await,
            WaitLimit::DoNotWait => {
                return while_connected(client, path, self.try_at_once(&waiting)).await;
            }
            WaitLimit::AtMost(limit) => (limit, ATTEMPT_MIN),
            WaitLimit::ForHolder(limit) => {
                let attempt = schedule.session_timeout.saturating_sub(limit);
                (limit, attempt.max(ATTEMPT_MIN))
            }
        };
        let confirms = matches!(self.wait_limit, WaitLimit::ForHolder(_));
        let expired = async {
            let outlasts_delay = self.wait_limit.is_try();
            let obstacle = waiting.expired(limit, attempt, outlasts_delay).await;
            if !confirms || obstacle != Obstacle::Contender {
                return Ok(obstacle);
            }
            // An unresponsive server can hide a release, so the request keeps its place long enough
            // for the client to fail over to another server.
            let bound = attempt.max(schedule.session_timeout / 2);
            match tokio::time::timeout(bound, self.confirm_holder(&waiting)).await {
                Ok(Some(holder)) => Err(self.held_by(holder, limit)),
                Ok(None) => Ok(waiting.expired(Duration::ZERO, attempt, false).await),
                Err(_) => Ok(Obstacle::Servers),
            }
        };
        let obstacle = tokio::select! {
            biased;
            acquired = self.wait(&in_use, &waiting) => return acquired,
            obstacle = expired => obstacle?,
            error = self.disconnected_after(limit) => return Err(error),
        };
        Err(match self.late(limit, obstacle, schedule).await {
            Error::Client(error) if confirms && error.is_retryable() => self.unavailable(&waiting),
            Error::TimedOut { .. } if confirms => self.unavailable(&waiting),
            error => error,
        })
    }

    /// Resolves if `limit` also bounds the wait for a connection, has passed, and there is no connection.
    async fn disconnected_after(&self, limit: Duration) -> Error {
        if !matches!(self.wait_limit, WaitLimit::AtMost(_)) {
            return pending().await;
        }
        tokio::time::sleep(limit).await;
        let (client, path) = (self.options.client(), &self.options.line.path);
        let Err(error) = while_connected::<Infallible>(client, path, pending()).await;
        error
    }

    fn check(&self) -> Result<(), Error> {
        if self.role == Role::Shared && self.options.naming == Naming::JavaRecipe {
            let what = "Naming::JavaRecipe does not support read locks: choose another naming";
            return Err(Error::InvalidArgument(what.to_owned()));
        }
        if let Some(identity) = self.options.identity.as_deref().filter(|it| is_asked(it)) {
            let what = format!(
                "the identity {identity:?} is reserved for revocation and transfer requests"
            );
            return Err(Error::InvalidArgument(what));
        }
        if self.options.progress_deadline == Some(Duration::ZERO) {
            let what = "the progress deadline must not be zero: omit it to have none";
            return Err(Error::InvalidArgument(what.to_owned()));
        }
        if self.options.line.lifetime == Lifetime::Container && !self.options.lock_delay.is_zero() {
            let what = "delete_when_idle conflicts with lock_delay, because a deleted lock forgets a lost holder: omit one of them";
            return Err(Error::InvalidArgument(what.to_owned()));
        }
        if let Some(permits) = &self.permits {
            permits.check()?;
        }
        Ok(())
    }

    /// Reads who holds the lock. During a handover there is no holder, so the read is repeated unless this request is next.
    async fn confirm_holder(&self, waiting: &Waiting) -> Option<Holder> {
        for _ in 0..HOLDER_READS {
            let holder = self.in_the_way().await.ok().flatten();
            if !waiting.is_queued() {
                break;
            }
            if holder.is_some() {
                return holder;
            }
            tokio::time::sleep(HOLDER_LIMIT / HOLDER_READS).await;
        }
        None
    }

    fn held_by(&self, holder: Holder, waited: Duration) -> Error {
        Error::HeldByAnother {
            path: self.options.line.path.clone(),
            holder: holder.identity,
            waited,
        }
    }

    fn unavailable(&self, waiting: &Waiting) -> Error {
        Error::Unavailable {
            path: self.options.line.path.clone(),
            waited: waiting.since.elapsed(),
        }
    }

    /// Returns the error that explains why the lock was not acquired within `waited`.
    async fn late(&self, waited: Duration, obstacle: Obstacle, schedule: Schedule) -> Error {
        let (client, path) = (self.options.client(), &self.options.line.path);
        if !client.state().is_connected()
            && let Err(error) = client.exists(path).fail_fast().await
        {
            return error.into();
        }
        match obstacle {
            Obstacle::Contender => {}
            Obstacle::Servers => return Error::TimedOut { waited },
            Obstacle::LockDelay { lost_holder, until } => {
                return self.delayed(lost_holder, until.duration_since(Instant::now()));
            }
        }
        let limit = HOLDER_LIMIT.min(schedule.session_timeout);
        match tokio::time::timeout(limit, self.in_the_way()).await {
            Ok(Ok(Some(holder))) => self.held_by(holder, waited),
            // The servers respond, and the lock is passing between contenders ahead of this request.
            Ok(Ok(None)) if matches!(self.wait_limit, WaitLimit::ForHolder(_)) => {
                Error::HeldByAnother {
                    path: path.clone(),
                    holder: String::new(),
                    waited,
                }
            }
            _ => Error::TimedOut { waited },
        }
    }

    /// Returns the error of a request that only a lock delay prevents.
    fn delayed(&self, lost_holder: String, remaining: Duration) -> Error {
        let path = self.options.line.path.clone();
        match (self.wait_limit, self.reports_lock_delay) {
            (WaitLimit::DoNotWait, false) => Error::WouldBlock {
                path,
                holder: lost_holder,
            },
            (WaitLimit::AtMost(waited), false) => Error::TimedOut { waited },
            _ => Error::LockDelay {
                path,
                lost_holder,
                remaining,
            },
        }
    }

    /// Returns the holder that blocks this request, or `None` if there is none.
    async fn in_the_way(&self) -> Result<Option<Holder>, Error> {
        if self.has_permit().await? && self.is_free(None).await? {
            return Ok(None);
        }
        let line = self.holders();
        let Some(holder) = line.holder().await? else {
            return Ok(None);
        };
        // The apparent holder may be this request's own znode, which was just abandoned.
        let node = line.child(&holder.node);
        let session = line.client.session();
        let is_own = { line.client.exists(&node).await? }
            .is_none_or(|stat| SessionId::new(stat.ephemeral_owner) == session);
        Ok((!is_own || held_here::is_held(&node)).then_some(holder))
    }

    /// Returns the wait queue that this request joins.
    fn line(&self) -> &Contenders {
        let locks = self.permits.as_ref().map(|permits| &permits.locks);
        locks.unwrap_or(&self.options.line)
    }

    fn rule(&self) -> Rule {
        match (self.role, &self.permits) {
            (Role::Shared, _) => Rule::Writers,
            (_, Some(permits)) => Rule::Ahead(permits.ahead()),
            _ => Rule::All,
        }
    }

    async fn wait(&self, in_use: &LockUse, waiting: &Waiting) -> Result<Guard, Error> {
        let line = self.line();
        let session = line.client.session();
        // Readers are granted together and must not overtake writers. The leader of an election must see all candidates.
        let is_exempt = matches!(line.kind, Kind::ReadWriteLock | Kind::Election);
        let _slot = match is_exempt || self.wait_limit.is_try() {
            true => None,
            false => in_use.slot(|| waiting.set(Obstacle::Contender)).await,
        };
        let has_new_session = session.is_some() && session != line.client.session();
        if has_new_session && self.options.on_session_loss == OnSessionLoss::Fail {
            return Err(line.displaced());
        }
        loop {
            let session = line.client.session();
            match self.attempt(waiting).await {
                Ok(guard) => return Ok(guard),
                // The wait limit ends these retries.
                Err(Error::Client(
                    ClientError::Disconnected { .. } | ClientError::TimedOut { .. },
                )) if matches!(self.wait_limit, WaitLimit::ForHolder(_)) => {
                    waiting.set(Obstacle::Servers);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => {
                    let policy = self.options.on_session_loss;
                    after_loss(&line.client, session, policy, error).await?;
                    tracing::info!(path = %line.path, "lost the place in the wait queue; requeueing");
                }
            }
        }
    }

    async fn attempt(&self, waiting: &Waiting) -> Result<Guard, Error> {
        if self.wait_limit.is_try() {
            return self.try_at_once(waiting).await;
        }
        loop {
            let (mut place, look) = self.join().await?;
            let line = self.line();
            let next = line
                .wait_until_first(&mut place, self.rule(), look, waiting)
                .await?;
            match self.options.rank {
                Some(rank) if line.make_way(&place, rank).await? => {}
                _ => return self.take(place, next, waiting).await,
            }
        }
    }

    /// Elections and semaphores need further requests in any case.
    fn has_fast_path(&self) -> bool {
        matches!(self.options.line.kind, Kind::Lock | Kind::ReadWriteLock)
    }

    async fn join(&self) -> Result<(Place, Option<FirstLook>), Error> {
        let (role, identity) = (self.role, self.options.identity.as_deref());
        if let Some(permits) = &self.permits {
            return permits
                .join(&self.options.line, self.options.naming, identity)
                .await;
        }
        let has_delay = self.has_fast_path() && !self.options.lock_delay.is_zero();
        let before = has_delay.then(|| self.options.client().exists(&self.line().path).send());
        // Readers are granted together, a try has seen the lock free, and a lock delay depends on the first look.
        let may_wait = role == Role::Exclusive && !self.wait_limit.is_try() && !has_delay;
        let expects_to_wait = may_wait && self.line().is_contended();
        if self.has_fast_path()
            && let Some((mut place, look)) = self
                .line()
                .join_and_look(self.options.naming, role, identity, expects_to_wait)
                .await?
        {
            if let Some(before) = before {
                place.before_joining = before.await.ok().flatten();
            }
            return Ok((place, look));
        }
        let shown = |rank| {
            if self.is_penalized {
                Rank::LOWEST
            } else {
                rank
            }
        };
        let naming = (self.options.naming, self.options.rank.map(shown));
        Ok((self.line().join(naming, role, identity).await?, None))
    }

    async fn try_at_once(&self, waiting: &Waiting) -> Result<Guard, Error> {
        // The znodes of failed tries would make further tries fail, so a try reads first. The sync is pipelined with that read,
        // and keeps a lagging server from showing a holder that has released.
        let _synced = self.options.client().sync(&self.options.line.path).send();
        let (has_permit, is_free) = tokio::join!(self.has_permit(), self.is_free(None));
        if !has_permit? || !is_free? {
            return Err(self.would_block().await);
        }
        let (mut place, look) = self.join().await?;
        let is_first = match look {
            Some(look) => place.accept(&look, self.rule()),
            None => self.is_free(Some(&place)).await?,
        };
        if !is_first {
            drop(place);
            return Err(self.would_block().await);
        }
        self.take(place, None, waiting).await
    }

    /// Returns false only for a semaphore that has no free permit.
    async fn has_permit(&self) -> Result<bool, Error> {
        match &self.permits {
            None => Ok(true),
            Some(permits) => permits.is_free().await,
        }
    }

    /// Whether `place`, or a new contender, would be first.
    async fn is_free(&self, place: Option<&Place>) -> Result<bool, Error> {
        let candidates = self.line().read().await?;
        if let Some(place) = place {
            return match place.position(&candidates, self.rule()) {
                Position::First => Ok(true),
                Position::After(_) => Ok(false),
                Position::Missing => Err(self.line().displaced()),
            };
        }
        Ok(match self.rule() {
            Rule::All => candidates.is_empty(),
            Rule::Writers => { candidates.iter() }.all(|other| other.parsed.role == Role::Shared),
            Rule::Ahead(at_once) => candidates.len() < at_once,
        })
    }

    /// Turns `place`, which is at the front of the queue, into a grant.
    async fn take(
        &self,
        mut place: Place,
        next: Option<Next>,
        waiting: &Waiting,
    ) -> Result<Guard, Error> {
        let line = &self.options.line;
        waiting.set(Obstacle::Servers);
        if let Some(permits) = &self.permits {
            return self.take_permit(permits, place, waiting).await;
        }
        let schedule = self.options.schedule()?;
        if self.options.lock_delay.is_zero()
            && Contenders::is_granted_by_creation(&place)
            && self.is_proven(&place, schedule)?
        {
            let grant = match place.record.take().filter(|_| self.role != Role::Shared) {
                Some(seen) => Grant::recorded(
                    line.record_grant(&place, seen, schedule.session_timeout),
                    next,
                ),
                None => Grant::of(place.created),
            };
            return Guard::new(
                &self.options,
                place,
                grant,
                schedule,
                waiting.since.elapsed(),
            );
        }
        if !self.options.lock_delay.is_zero() {
            if self.has_fast_path() {
                line.mark_lock_delay(&mut place).await?;
            }
            self.wait_out_lock_delay(&place, waiting).await?;
        }
        let schedule = self.prove_session(&place).await?;
        let grant = match self.role {
            Role::Shared => Grant::of(line.grant_shared(&place).await?),
            _ => {
                let (value, rank) = (self.value.as_deref(), self.options.rank);
                let grant = line.grant(&place, schedule.session_timeout, value, rank);
                Grant::recorded(grant.await?, next)
            }
        };
        Guard::new(
            &self.options,
            place,
            grant,
            schedule,
            waiting.since.elapsed(),
        )
    }

    async fn take_permit(
        &self,
        permits: &Permits,
        first: Place,
        waiting: &Waiting,
    ) -> Result<Guard, Error> {
        let identity = self.options.identity.as_deref();
        let (place, is_granted) = permits
            .request(&first, self.options.naming, identity)
            .await?;
        if !is_granted && !self.wait_limit.is_try() {
            permits.wait_for(&place, waiting).await?;
            waiting.set(Obstacle::Servers);
        } else if !is_granted && !permits.has(&place).await? {
            drop((place, first));
            return Err(self.would_block().await);
        }
        let schedule = self.prove_session(&place).await?;
        // Let the next queued contender try for a permit.
        drop(first);
        let grant = Grant::of(place.created);
        Guard::new(
            &self.options,
            place,
            grant,
            schedule,
            waiting.since.elapsed(),
        )
    }

    /// Waits until the session is confirmed well ahead of its renew deadline, so that a new holder
    /// does not get the stop signal immediately. On Apache ZooKeeper, after an idle period, this
    /// takes up to a quarter of the session timeout, because a heartbeat confirms only requests
    /// sent at least that long before it.
    async fn prove_session(&self, place: &Place) -> Result<Schedule, Error> {
        let line = &self.options.line;
        // Recompute the schedule: the session may have changed since the acquisition began.
        let schedule = self.options.schedule()?;
        while !self.is_proven(place, schedule)? {
            line.client.sync(&line.path).await?;
            tokio::time::sleep(schedule.session_timeout / 48).await;
        }
        Ok(schedule)
    }

    fn is_proven(&self, place: &Place, schedule: Schedule) -> Result<bool, Error> {
        let line = &self.options.line;
        let end = line.client.lease_of(place.session);
        let phase = schedule.phase(
            line.client.clock().lease_now(),
            end.ok_or_else(|| line.displaced())?,
        );
        Ok(matches!(phase, Phase::Held { left } if left >= schedule.session_timeout / 24))
    }

    /// Waits for the lock delay if the last holder was lost without releasing, because its requests
    /// may still be in flight.
    async fn wait_out_lock_delay(&self, place: &Place, waiting: &Waiting) -> Result<(), Error> {
        let (line, delay) = (&self.options.line, self.options.lock_delay);
        let Some(seen) = line.read_record().await? else {
            return Ok(());
        };
        let last = &seen.record;
        if !last.is_taken() || last.node == place.name() {
            return Ok(());
        }
        if line.client.exists(&line.child(&last.node)).await?.is_some() {
            return Ok(());
        }
        let delay = match self.wait_limit {
            // Wait the full delay, on the monotonic clock.
            WaitLimit::Forever => delay,
            // Subtract the time since the loss, or callers whose wait limit is shorter than the
            // delay would never get the lock.
            _ => delay.saturating_sub(line.lost_for(place, &seen).await?),
        };
        if self.wait_limit == WaitLimit::DoNotWait && !delay.is_zero() {
            return Err(self.delayed(last.holder_identity.clone(), delay));
        }
        tracing::info!(path = %line.path, ?delay, holder = %last.holder_identity,
            "the previous holder did not release the lock; waiting for the lock delay");
        if !delay.is_zero() {
            let (lost_holder, until) = (
                last.holder_identity.clone(),
                Instant::now() + delay.min(FAR),
            );
            waiting.set(Obstacle::LockDelay { lost_holder, until });
            tokio::time::sleep_until(until).await;
            waiting.set(Obstacle::Servers);
        }
        if self.role == Role::Shared {
            line.note_loss(place, &last.node).await?;
        }
        Ok(())
    }

    async fn would_block(&self) -> Error {
        Error::WouldBlock {
            path: self.options.line.path.clone(),
            holder: self.holder().await,
        }
    }

    /// Returns the identity of the holder or the first queued contender; empty if it cannot be
    /// read.
    async fn holder(&self) -> String {
        let holder = self.holders().holder().await.ok().flatten();
        holder.map_or_else(String::new, |holder| holder.identity)
    }

    /// Returns the queue that contains the holders: for a semaphore, its leases.
    fn holders(&self) -> &Contenders {
        let leases = self.permits.as_ref().map(|permits| &permits.leases);
        leases.unwrap_or(&self.options.line)
    }
}

impl IntoFuture for Acquire {
    type Output = Result<Guard, Error>;
    type IntoFuture = std::pin::Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire())
    }
}
