//! A job that runs once per period, on any one of several processes.
//!
//! The job's znode and its child `periods` hold the [record](super::store), and the child `lock` is a
//! [`Mutex`](crate::Mutex). A process that finds work due queues for the lock, and decides again once it holds the lock.

use std::time::Duration;

use quorate_client::{Client, Reason};
use tokio_util::sync::CancellationToken;

use crate::job::call::{JobCall, Step, Turn, millis};
use crate::job::rules::name::compare;
use crate::job::run::JobRun;
use crate::job::store::parse_latest;
use crate::lock::acquire::Acquire;
use crate::lock::guard::run::conclude;
use crate::lock::layout::naming::Role;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::methods::lock_delay;
use crate::lock::options::{Options, options};
use crate::shared::directory::Kind;
use crate::shared::retry::Retry;
use crate::shared::waiting;
use crate::{Error, Every, JobStatus, Lease, OnSessionLoss};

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
/// - Once the work returns `Ok` for a period, no process runs that period again. The result is recorded even after an
///   outage, unless another attempt has begun by then.
/// - Only one process runs the work at a time, as under a [`Mutex`](crate::Mutex): the work is
///   signalled to stop and dropped before another runner can start.
/// - A started period is finished before the next starts. If its runner dies, the next runner
///   resumes from the saved progress. Failed work is retried by any process after [a
///   delay](PeriodicJob::retry_after), [without limit](PeriodicJob::attempts) as long as no later
///   period is due.
/// - Unless the client has a [timeout of its own](quorate_client::ClientBuilder::session_timeout), a job whose periods are
///   named or last at least a minute holds its lock in a second session of 40 s. An outage of 20 s then does not stop a run.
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
/// A period starts as soon as any process's clock reaches it, but at most five minutes before the servers' clock does. A job
/// that has never run starts immediately. Periods that no process has started in time are recorded and logged as missed,
/// and run only [by name](PeriodicJob::run_period) or with [`PeriodicJob::catch_up`].
///
/// `docs/recipes/jobs.md` in the repository describes time zones, changed schedules and lost attempts.
#[doc(alias("CronJob", "Scheduler", "ShedLock", "SchedulerLock", "cron"))]
#[derive(Clone, Debug)]
pub struct PeriodicJob {
    /// The lock's options.
    pub(super) options: Options,
    pub(super) path: String,
    pub(super) attempts: u32,
    pub(super) catch_up: bool,
    pub(super) zone: Option<String>,
    retry_after: Duration,
    start_within: Option<Duration>,
    shutdown: CancellationToken,
}

/// The result of one pass of a call.
enum Pass {
    /// No attempt was made.
    Idle(Turn),
    /// An attempt at this period has ended.
    Ran { period: String, is_done: bool },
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
            catch_up: false,
            zone: None,
            start_within: None,
            shutdown: CancellationToken::new(),
        }
    }
}

options!(PeriodicJob);

impl PeriodicJob {
    /// Also runs the periods that were missed or have failed, oldest first. The work must then use [`JobRun::period`].
    #[must_use]
    #[doc(alias = "backfill")]
    pub fn catch_up(mut self) -> Self {
        self.catch_up = true;
        self
    }

    /// Counts days and months in this time zone, such as `Europe/Helsinki`. By default, a job keeps the zone of the process
    /// that has run it first.
    #[must_use]
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        self.zone = Some(name.into());
        self
    }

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
    /// missed. By default, a period may start until the next one is due.
    #[must_use]
    #[doc(alias = "startingDeadlineSeconds")]
    pub fn start_within(mut self, limit: Duration) -> Self {
        self.start_within = Some(limit);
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
        let mut call = self.call(Some(every), None)?;
        (call.call.is_loop, call.call.start_within_ms) = (true, self.start_within.map(millis));
        loop {
            let turn = match self.pass(&mut call, &mut work).await {
                Err(Error::Stopped { .. }) => return Ok(()),
                Err(error) => return Err(error),
                Ok(Pass::Ran { .. }) => continue,
                Ok(Pass::Idle(turn)) => turn,
            };
            if let Step::Early(_, Some(error)) | Step::Refused(error) = &turn.step {
                tracing::warn!(path = self.path, %error, "cannot run the job yet");
            }
            let pause = match turn.step {
                Step::Pause(pause) | Step::Early(pause, _) => pause,
                _ => turn.left,
            };
            if self.sleep(pause).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Ensures that the period named `period` is done, and waits until it is. Returns `true` if
    /// this call did the work. Use it for custom calendars.
    ///
    /// Each name has its own outcome, so this also runs an earlier period that was missed or has failed. Numbers in names
    /// are compared by value: `2026-W9` is `2026-W09`.
    ///
    /// Cancel safe: the work is dropped, and another process takes over.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] on [shutdown](PeriodicJob::shutdown), [`Error::UnknownPeriod`], [`Error::ClockSkew`], or the errors
    /// of [`PeriodicJob::run`].
    pub async fn run_period<F, W, E>(&self, period: &str, mut work: F) -> Result<bool, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let (mut call, mut has_run, mut has_warned) =
            (self.call(None, Some(period))?, false, false);
        loop {
            let turn = match self.pass(&mut call, &mut work).await? {
                Pass::Idle(turn) => turn,
                Pass::Ran {
                    period: ran,
                    is_done,
                } => {
                    has_run |= is_done;
                    match (compare(&ran, period).is_eq(), is_done) {
                        (true, true) if !self.catch_up => return Ok(true),
                        (false, false) => call.skip(&ran),
                        _ => {}
                    }
                    continue;
                }
            };
            match turn.step {
                Step::Refused(error) => return Err(error),
                Step::Pause(pause) => self.sleep(pause).await?,
                Step::Early(pause, skew) => {
                    if let Some(error) = skew.filter(|_| !std::mem::replace(&mut has_warned, true))
                    {
                        tracing::warn!(path = self.path, %error, "waiting for the period to begin");
                    }
                    self.sleep(pause).await?;
                }
                _ => return Ok(has_run),
            }
        }
    }

    /// Requests the job's lock, for a single attempt with [`PeriodicJob::begin`].
    pub fn acquire(&self) -> Acquire {
        let client = self.options.client().for_jobs(true);
        Acquire::new(&self.options.with_client(client), Role::Exclusive)
    }

    /// Begins one attempt at `period`, for a process that an external scheduler such as cron starts. Returns `None` if the
    /// period is done. End the attempt with [`JobRun::finish`].
    ///
    /// `lease` must come from [`PeriodicJob::acquire`]. Unlike [`PeriodicJob::run`], this neither waits for the retry
    /// delay nor returns to an earlier, unfinished period. It does wait for the pause after lost attempts.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if the period is empty or the lease is of another lock; [`Error::UnknownPeriod`],
    /// [`Error::ClockSkew`], [`Error::Stopped`]; the errors of [`JobRun::save`].
    pub async fn begin(&self, lease: &Lease, period: &str) -> Result<Option<JobRun>, Error> {
        let (path, mut call) = (self.path.clone(), JobCall::new(self, None, Some(period))?);
        call.call.catch_up = false;
        if lease.path() != self.options.line.path {
            let what = format!("a run of {path} needs a lease of the job's own lock");
            return Err(Error::InvalidArgument(what));
        }
        loop {
            match self.logged(Box::pin(call.begin(lease)).await?).step {
                Step::Run(run) => return Ok(Some(run)),
                Step::Refused(error) | Step::Early(_, Some(error)) => return Err(error),
                Step::Pause(pause) | Step::Early(pause, None) => {
                    if lease.idle(tokio::time::sleep(pause)).await.is_none() {
                        let reason = lease.stopping().await;
                        return Err(Error::Stopped { path, reason });
                    }
                }
                Step::Done | Step::NeedsLock => return Ok(None),
            }
        }
    }

    /// Reads the status of the latest period that was started, or `None` if the job has never run.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Foreign`]; client errors.
    pub async fn status(&self) -> Result<Option<JobStatus>, Error> {
        match self.options.client().get(&self.path).await {
            Ok((data, _)) => parse_latest(&self.path, &data),
            Err(error) if error.is(Reason::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn call(&self, every: Option<Every>, name: Option<&str>) -> Result<JobCall, Error> {
        let mut call = JobCall::new(self, every, name)?;
        call.call.retry_after_ms = millis(self.retry_after);
        Ok(call)
    }

    /// Makes one pass, and repeats it after an error that may not last.
    async fn pass<F, W, E>(&self, call: &mut JobCall, work: &mut F) -> Result<Pass, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let mut retry = Retry::new(self.options.client());
        loop {
            let session = call.client(false).session();
            // The futures are boxed, because in debug builds their copies would overflow the caller's stack.
            let error = match Box::pin(self.attempt(call, work)).await {
                Err(error) if self.may_pass(&error) => error,
                passed => return passed,
            };
            tracing::warn!(path = self.path, %error, "job coordination failed, retrying");
            let client = call.client(false);
            if !self
                .unless_shut_down(retry.wait_after_any(&client, session, &error))
                .await?
            {
                return Err(error);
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

    async fn attempt<F, W, E>(&self, call: &mut JobCall, work: &mut F) -> Result<Pass, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<(), E>>,
        E: std::fmt::Display,
    {
        let turn = self.logged(self.unless_shut_down(Box::pin(call.peek())).await??);
        if !matches!(turn.step, Step::NeedsLock) {
            return Ok(Pass::Idle(turn));
        }
        let mut acquire = call.acquire();
        acquire.options.shutdown = Some(self.shutdown.clone());
        let guard = self.unless_shut_down(acquire.into_future()).await??;
        let (lease, mut ended) = (guard.lease().clone(), None);
        let hold = async {
            lease.suspend_progress(true);
            let turn = self.logged(Box::pin(call.begin(&lease)).await?);
            if let Step::Run(run) = &turn.step {
                lease.suspend_progress(false);
                tracing::info!(
                    path = self.path,
                    period = run.period(),
                    attempt = run.attempt(),
                    "job started"
                );
                // Convert the error to a string immediately, because it may not be `Send`.
                let result = work(run.clone()).await.map_err(|error| error.to_string());
                lease.tracker().on_returned();
                ended = Some((run.clone(), result.is_ok(), run.returned(result)));
            }
            Ok::<_, Error>(turn)
        };
        let held = lease.run(|| hold).await;
        let Some((run, is_done, returned)) = ended else {
            return conclude(vec![guard], held).await?.map(Pass::Idle);
        };
        run.join(&returned).await;
        // A shutdown leaves the result as much time as the lease had. After that, the write continues in the background.
        let given_up = async {
            self.shutdown.cancelled().await;
            lease.has_run_out().await;
        };
        let recorded = tokio::select! {
            biased;
            recorded = run.record(returned) => recorded,
            () = given_up => return Err(self.stopped()),
        };
        // The record decides the result, even if the lock was lost meanwhile.
        conclude(vec![guard], held).await.ok();
        let period = run.period().to_owned();
        recorded.map(|()| Pass::Ran { period, is_done })
    }

    fn logged(&self, turn: Turn) -> Turn {
        for warning in &turn.warnings {
            tracing::warn!(path = self.path, "{warning}");
        }
        turn
    }

    async fn sleep(&self, pause: Duration) -> Result<(), Error> {
        let pause = tokio::time::sleep(pause.min(LOOK));
        self.unless_shut_down(pause).await
    }

    fn stopped(&self) -> Error {
        let (path, reason) = (self.path.clone(), StopReason::ShutDown);
        Error::Stopped { path, reason }
    }

    async fn unless_shut_down<T>(&self, waiting: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => Err(self.stopped()),
            done = waiting => Ok(done),
        }
    }
}
