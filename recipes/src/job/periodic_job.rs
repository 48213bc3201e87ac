//! A job that runs once per period, on any one of several processes.
//!
//! The job's znode holds its record, [`JobStatus`], and the child `lock` is a
//! [`Mutex`](crate::Mutex). A process that finds work due queues for the lock, and reads the record
//! again once it holds the lock. Every record write is a transaction that only the lock holder can
//! commit.

use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate_client::{Client, Reason};
use tokio_util::sync::CancellationToken;

use crate::job::calendar::Calendar;
use crate::job::periods::{Every, Period, compare};
use crate::job::run::JobRun;
use crate::job::status::{JobStatus, next};
use crate::lock::acquire::Acquire;
use crate::lock::layout::naming::Role;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::methods::lock_delay;
use crate::lock::options::{Options, options};
use crate::shared::directory::{Kind, claim_with_acl};
use crate::shared::retry::Retry;
use crate::shared::waiting;
use crate::{Error, Guard, Lease, OnSessionLoss};

/// The name of the child znode that serves as the lock.
const LOCK: &str = "lock";
/// Default number of attempts before a period is abandoned for a later one that is due.
const ATTEMPTS: u32 = 10;
/// Default delay between a failure and the next attempt.
const PAUSE: Duration = Duration::from_secs(30);
/// How often an idle runner polls the record and the wall clock, which may have been adjusted.
const LOOK: Duration = Duration::from_secs(60);

/// A distributed cron job: runs once per period, on one of the processes that register it. Cheap to
/// clone.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, Every, PeriodicJob};
/// # async fn example(client: Client) -> Result<(), Error> {
/// const HOUR: Duration = Duration::from_secs(3600);
/// let job = PeriodicJob::new(&client, "/jobs/nightly-report").identity("machine-7");
/// // Every day at 02:00 UTC, until the process ends.
/// job.run(Every::new(24 * HOUR).offset(2 * HOUR), |run| async move {
///     let done = run.progress()?.unwrap_or(0); // saved by an earlier attempt
///     for part in done..40 {
///         run.step(write_part(run.period(), part, run.token().get())).await?;
///         run.save(&(part + 1)).await?;
///     }
///     Ok::<_, Error>(())
/// })
/// .await
/// # }
/// # async fn write_part(_: &str, _: u32, _: u64) {}
/// ```
///
/// # Guarantees
///
/// - Once the work returns `Ok` for a period, no process runs that period or any earlier one again,
///   even a process that starts late or whose clock is behind.
/// - Only one process runs the work at a time, as under a [`Mutex`](crate::Mutex): the work is
///   signalled to stop and dropped before another runner can start.
/// - A started period is finished before the next starts. If its runner dies, the next runner
///   resumes from the saved progress. Failed work is retried by any process after [a
///   delay](PeriodicJob::retry_after), [without limit](PeriodicJob::attempts) as long as no later
///   period is due.
///
/// # Requirements on the work
///
/// If a runner dies, everything after its last [`JobRun::save`] is repeated. Each step must
/// therefore be idempotent, or pass the [fencing token](JobRun::token) to a store that can detect
/// the repeat.
///
/// Returning `Ok` marks the period as done, once the tasks that the work spawned through its lease have
/// ended too. They are signalled to stop then, so await those that must finish. Work that is signalled to stop early must return an
/// error, such as the one from [`JobRun::step`]; this does not count as a failure, and another
/// process resumes without the retry delay. Work that hangs blocks the job, so give it a timeout and return
/// that as an error.
///
/// # Scheduling
///
/// A period starts as soon as any process's clock reaches it. If periods were missed because every
/// process was down, only the latest is run, late; see [`PeriodicJob::start_within`]. Likewise, a
/// run that overruns its period is followed by a run for the latest period only. A job that has
/// never run starts immediately.
///
/// Periods are ordered by name, comparing embedded numbers numerically. After a run by a process
/// whose clock is a year ahead, the job waits for a year and logs a warning. To reset the job, run
/// `quorate set PATH ''`.
///
/// While two versions of a service run with different schedules, every distinctly named period of
/// either schedule is run.
#[doc(alias("CronJob", "Scheduler", "ShedLock", "SchedulerLock", "cron"))]
#[derive(Clone, Debug)]
pub struct PeriodicJob {
    /// The lock's options.
    options: Options,
    path: String,
    attempts: u32,
    retry_after: Duration,
    start_within: Duration,
    shutdown: CancellationToken,
}

/// Returns the period that may start now, given the job's latest run.
trait Due: Fn(Option<&JobStatus>) -> Result<Option<Period>, Error> {}

impl<F: Fn(Option<&JobStatus>) -> Result<Option<Period>, Error>> Due for F {}

/// The outcome of an attempt.
enum Turn {
    /// There was nothing to do.
    Nothing,
    /// The attempt has ended. Contains the period's name if the period was completed.
    Ran(Option<String>),
}

impl PeriodicJob {
    /// Creates a handle for the job whose record is at `path`, which need not exist. No request is
    /// sent.
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            options: Options::new(client, &format!("{path}/{LOCK}"), Kind::Lock),
            path: path.to_owned(),
            attempts: ATTEMPTS,
            retry_after: PAUSE,
            start_within: Duration::MAX,
            shutdown: CancellationToken::new(),
        }
    }
}

options!(PeriodicJob);

impl PeriodicJob {
    /// Sets the delay between a failure and the next attempt by any process. Default: 30 seconds.
    #[must_use]
    pub fn retry_after(mut self, pause: Duration) -> Self {
        self.retry_after = pause.min(waiting::FAR);
        self
    }

    /// Sets how many attempts a period gets before it is abandoned in favor of a later period that
    /// is due. Default: 10. Abandoning a period is logged.
    #[must_use]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }

    /// Sets how late [`PeriodicJob::run`] may start a period; a period not started by then is
    /// skipped. By default, a period may start until the next one is due.
    #[must_use]
    #[doc(alias = "startingDeadlineSeconds")]
    pub fn start_within(mut self, limit: Duration) -> Self {
        self.start_within = limit;
        self
    }

    lock_delay!();

    /// Sets a shutdown token. Cancelling it signals the work to stop and makes [`PeriodicJob::run`]
    /// return.
    #[must_use]
    pub fn shutdown(mut self, shutdown: CancellationToken) -> Self {
        self.shutdown = shutdown;
        self
    }

    /// Ensures that `work` runs for each period, in this or another process, until
    /// [shutdown](PeriodicJob::shutdown).
    ///
    /// Cancel safe: the work is dropped, and another process takes over.
    ///
    /// # Errors
    ///
    /// Only permanent errors: [`Error::InvalidArgument`], [`Error::OtherRecipe`],
    /// [`Error::Foreign`], a session that ended and is not replaced, or a rejection such as an ACL
    /// or quota error. Errors from the work are logged and stored in the job's status, not
    /// returned.
    pub async fn run<F, W, E>(&self, every: Every, mut work: F) -> Result<(), Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let calendar = Calendar::following(every)?;
        let clock = self.options.client().clock();
        // Time until the next period, as of the last call to `due`.
        let left = Mutex::new(LOOK);
        let due = |last: Option<&JobStatus>| {
            let now = calendar.period(&self.path, last, clock.wall())?;
            *left.lock() = now.left;
            Ok(Some(now).filter(|now| now.since <= self.start_within))
        };
        loop {
            match self.settle(&due, &mut work).await {
                Err(Error::Stopped { .. }) => return Ok(()),
                settled => drop(settled?),
            }
            let pause = LOOK.min(*left.lock());
            if self
                .unless_shut_down(tokio::time::sleep(pause))
                .await
                .is_err()
            {
                return Ok(());
            }
        }
    }

    /// Ensures that the period named `period` is done, and waits until it is. Returns `true` if
    /// this call did the work. Use it for custom calendars.
    ///
    /// `work` must check [`JobRun::period`], because an earlier unfinished period is run first.
    ///
    /// Names are ordered with embedded numbers compared numerically (`2026-12-22`, `2026-W52`,
    /// `17`). A period that sorts before the last one run counts as done.
    ///
    /// Cancel safe: the work is dropped, and another process takes over.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] on [shutdown](PeriodicJob::shutdown), or the errors of
    /// [`PeriodicJob::run`].
    pub async fn run_period<F, W, E>(&self, period: &str, mut work: F) -> Result<bool, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        if period.is_empty() {
            let what = "the period name is empty: use a name such as 2026-12-22";
            return Err(Error::InvalidArgument(what.to_owned()));
        }
        let due = |_: Option<&JobStatus>| Ok(Some(Period::named(period.to_owned())));
        let done = self.settle(&due, &mut work).await?;
        Ok(done.is_some_and(|done| compare(&done, period).is_eq()))
    }

    /// Requests the job's lock, for a single attempt with [`PeriodicJob::begin`].
    pub fn acquire(&self) -> Acquire {
        Acquire::new(&self.options, Role::Exclusive)
    }

    /// Begins one attempt at `period`, for a process that an external scheduler such as cron starts. Returns `None` if the
    /// period is [covered](JobStatus::covers). End the attempt with [`JobRun::finish`].
    ///
    /// `lease` must come from [`PeriodicJob::acquire`]. Unlike [`PeriodicJob::run`], this neither waits for the retry
    /// delay nor returns to an earlier, unfinished period.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if the period is empty or the lease is of another lock; the errors of [`JobRun::save`].
    pub async fn begin(&self, lease: &Lease, period: &str) -> Result<Option<JobRun>, Error> {
        self.begin_period(lease, |_| Ok(Period::named(period.to_owned())))
            .await
    }

    /// Like [`PeriodicJob::begin`], for the period of `calendar` that contains `time`. Not a stable API.
    #[doc(hidden)]
    pub async fn begin_at(
        &self,
        lease: &Lease,
        calendar: &Calendar,
        time: SystemTime,
    ) -> Result<Option<JobRun>, Error> {
        self.begin_period(lease, |last| calendar.period(&self.path, last, time))
            .await
    }

    /// The period is named only under the lock, because the previous holder may have chosen the job's time zone.
    async fn begin_period(
        &self,
        lease: &Lease,
        period: impl FnOnce(Option<&JobStatus>) -> Result<Period, Error>,
    ) -> Result<Option<JobRun>, Error> {
        let (last, version) = self.read().await?;
        let period = period(last.as_ref())?;
        if period.name.is_empty() || lease.path() != self.options.line.path {
            let what = format!(
                "a run of {} needs a period name and a lease of the job's own lock",
                self.path
            );
            return Err(Error::InvalidArgument(what));
        }
        if last.as_ref().is_some_and(|last| last.covers(&period.name)) {
            return Ok(None);
        }
        let runner = (lease.identity(), lease.token().get());
        let status = JobStatus::begin(last, &period, runner, self.options.client().clock().wall());
        JobRun::begin(lease.clone(), &self.path, status, version)
            .await
            .map(Some)
    }

    /// Reads the status of the latest run, or `None` if the job has never run.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Foreign`]; client errors.
    pub async fn status(&self) -> Result<Option<JobStatus>, Error> {
        match self.options.client().get(&self.path).await {
            Ok((data, _)) => JobStatus::parse(&self.path, &data),
            Err(error) if error.is(Reason::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Runs attempts until no work is due. Returns the last period that this call completed, if
    /// any.
    async fn settle<F, W, E>(&self, due: &impl Due, work: &mut F) -> Result<Option<String>, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let client = self.options.client();
        let (mut retry, mut last_done) = (Retry::new(client), None);
        loop {
            let session = client.session();
            match self.attempt(due, work).await {
                Ok(Turn::Nothing) => return Ok(last_done),
                Ok(Turn::Ran(done)) => {
                    retry.reset();
                    last_done = done.or(last_done);
                }
                Err(error) if self.may_pass(&error) => {
                    tracing::warn!(path = self.path, %error, "job coordination failed, retrying");
                    let waited = retry.wait_after_any(client, session, &error);
                    if !self.unless_shut_down(waited).await? {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn may_pass(&self, error: &Error) -> bool {
        match error {
            Error::Client(error) if error.needs_new_session() => {
                self.options.on_session_loss == OnSessionLoss::Requeue
            }
            Error::Client(error) => error.is_retryable(),
            Error::Displaced { .. }
            | Error::Contended { .. }
            | Error::Lost { .. }
            | Error::TaskPanicked { .. } => true,
            _ => false,
        }
    }

    async fn attempt<F, W, E>(&self, due: &impl Due, work: &mut F) -> Result<Turn, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let (last, _) = self.unless_shut_down(self.read()).await??;
        if let Some(metrics) = &self.options.metrics
            && let Some(done) = last.as_ref().and_then(|last| last.last_done.as_ref())
        {
            metrics.on_period_done(&self.path, &done.period, done.at);
        }
        let now = due(last.as_ref())?.map(|now| now.name);
        if next(last.as_ref(), now.as_deref(), self.attempts).is_none() {
            if let (Some(last), Some(now)) = (&last, &now)
                && compare(now, &last.period).is_lt()
            {
                tracing::warn!(
                    path = self.path,
                    now,
                    last = last.period,
                    by = last.identity,
                    "the last run was for a period in the future; check the clocks"
                );
            }
            return Ok(Turn::Nothing);
        }
        let mut acquire = self.acquire();
        acquire.options.shutdown = Some(self.shutdown.clone());
        let guard: Guard = self.unless_shut_down(acquire.into_future()).await??;
        guard.run(|lease| self.hold(lease, due, work)).await?
    }

    /// Runs the work while the lock is held, if there is still something to do.
    async fn hold<F, W, E>(&self, lease: Lease, due: &impl Due, work: &mut F) -> Result<Turn, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let clock = self.options.client().clock();
        lease.suspend_progress(true);
        let (last, version) = self.read().await?;
        if let Some(last) = &last {
            let pause = last.pause_left(self.retry_after, clock.wall());
            let pause = lease.idle(tokio::time::sleep(pause));
            if pause.await.is_none() {
                return Ok(Turn::Ran(None));
            }
        }
        let now = due(last.as_ref())?;
        let name = next(
            last.as_ref(),
            now.as_ref().map(|it| &*it.name),
            self.attempts,
        );
        let candidates = [now.clone(), last.as_ref().map(JobStatus::same_period)];
        let Some(chosen) = (candidates.into_iter().flatten()).find(|it| Some(&*it.name) == name)
        else {
            return Ok(Turn::Nothing);
        };
        let period = chosen.name.clone();
        if let Some(last) = &last
            && last.is_given_up_for(&period)
        {
            tracing::error!(
                path = self.path,
                period = last.period,
                attempts = last.attempt,
                error = last.error,
                "abandoning a failed period because a later one is due"
            );
        }
        let runner = (lease.identity(), lease.token().get());
        let status = JobStatus::begin(last, &chosen, runner, clock.wall());
        let run = JobRun::begin(lease.clone(), &self.path, status, version).await?;
        lease.suspend_progress(false);
        tracing::info!(
            path = self.path,
            period,
            attempt = run.attempt(),
            "job started"
        );
        // Convert the error to a string immediately, because it may not be `Send`.
        let done = work(run.clone()).await.map_err(|error| error.to_string());
        let is_done = done.is_ok();
        run.conclude(done).await?;
        Ok(Turn::Ran(is_done.then_some(period)))
    }

    /// Returns the latest run and the record's version, creating the znode if it is missing.
    async fn read(&self) -> Result<(Option<JobStatus>, i32), Error> {
        let client = self.options.client();
        loop {
            match waiting::read(client, || client.get(&self.path)).await {
                Ok((data, stat)) => {
                    return Ok((JobStatus::parse(&self.path, &data)?, stat.version));
                }
                Err(error) if error.is(Reason::NoNode) => {}
                Err(error) => return Err(error.into()),
            }
            claim_with_acl(
                client,
                &self.path,
                Kind::PeriodicJob,
                &self.options.line.acl,
            )
            .await?;
        }
    }

    async fn unless_shut_down<T>(&self, waiting: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => Err(Error::Stopped {
                path: self.path.clone(),
                reason: StopReason::ShutDown,
            }),
            done = waiting => Ok(done),
        }
    }
}
