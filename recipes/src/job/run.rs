//! The context of one run of a periodic job.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Mutex, OwnedRwLockReadGuard};
use tokio::time::Instant;
use tracing::Instrument;

use crate::job::call::{millis, runner};
use crate::job::rules::record::{Outcome, Record};
use crate::job::store::{Store, Stored};
use crate::lock::guard::run::check_work;
use crate::lock::layout::stop_reason::StopReason;
use crate::{Cause, Error, FencingToken, Lease};

/// The context passed to the work of a [`PeriodicJob`](crate::PeriodicJob) for one run. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct JobRun {
    lease: Lease,
    begun: Arc<Begun>,
    /// The job's record as this run last read or wrote it.
    stored: Arc<Mutex<Stored>>,
    /// The task that runs the closure, which sees the errors of its own steps.
    task: Option<tokio::task::Id>,
    /// Set when the stop signal drops a step that runs in a spawned task.
    has_dropped_step: Arc<AtomicBool>,
}

/// The facts at the start of a run.
#[derive(Debug)]
struct Begun {
    store: Store,
    period: String,
    attempt: u32,
    progress: Option<Value>,
    at: Instant,
    /// The servers' time at which the holder's znode was created.
    created_ms: i64,
}

/// The result of work that has returned. The lock stays taken while this exists.
pub(crate) struct Returned {
    result: Result<(), String>,
    /// The cause of the stop signal that had come by then.
    cause: Option<Cause>,
    _delay: Option<OwnedRwLockReadGuard<()>>,
}

impl AsRef<Lease> for JobRun {
    fn as_ref(&self) -> &Lease {
        &self.lease
    }
}

impl JobRun {
    /// Creates the context of an attempt that `stored` has recorded.
    pub(super) fn new(
        lease: &Lease,
        store: Store,
        stored: Stored,
        (period, attempt): (String, u32),
        created_ms: i64,
    ) -> Self {
        let (record, token) = (&stored.record, lease.token().get());
        // A checkpoint that is too large for the history is only in the latest run.
        let latest = record.latest.as_ref().filter(|it| it.token == token);
        let entry = record.history.as_ref().and_then(|it| it.attempt(token));
        let progress = latest
            .map(|it| &it.progress)
            .or(entry.map(|it| &it.progress));
        let (progress, at) = (progress.cloned().flatten(), Instant::now());
        Self {
            lease: lease.clone(),
            begun: Arc::new(Begun {
                store,
                period,
                attempt,
                progress,
                at,
                created_ms,
            }),
            stored: Arc::new(Mutex::new(stored)),
            task: tokio::task::try_id(),
            has_dropped_step: Arc::default(),
        }
    }

    /// Returns the name of the period to process. This may be an earlier, unfinished period rather
    /// than the current one.
    pub fn period(&self) -> &str {
        &self.begun.period
    }

    /// Returns the attempt number, starting at 1. It increases after a failure or a lost runner.
    pub fn attempt(&self) -> u32 {
        self.begun.attempt
    }

    /// Returns the fencing token, which is greater than that of every earlier run. See
    /// [`Lease::token`].
    pub fn token(&self) -> FencingToken {
        self.lease.token()
    }

    /// Returns the run's lease, for spawning tasks and for fenced transactions.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns the progress that an earlier attempt at this period last stored with
    /// [`JobRun::save`], or `None` if there is none.
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`] if the stored progress does not deserialize as `T`, for example because
    /// another version of the service wrote it.
    pub fn progress<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        let read = self.begun.progress.clone().map(serde_json::from_value);
        read.transpose().map_err(|error| Error::Foreign {
            path: self.path().to_owned(),
            found: format!("unreadable progress ({error})"),
            wanted: "the progress type of this job",
        })
    }

    /// Stores a progress checkpoint as JSON, replacing the previous one. If this runner dies, the
    /// next resumes from it.
    ///
    /// The write is fenced: the servers reject it once another runner holds the job.
    ///
    /// Each call is one write. Cancel safe: if the future is dropped early, the write may still be
    /// applied.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if another runner may now hold the job; [`Error::Unwritable`]; client
    /// errors.
    pub async fn save<T: Serialize + ?Sized>(&self, progress: &T) -> Result<(), Error> {
        let progress = serde_json::to_value(progress).map_err(|error| Error::Unwritable {
            path: self.path().to_owned(),
            what: error.to_string(),
        })?;
        let (lease, mut stored) = (&self.lease, self.stored.lock().await);
        let (token, progress) = (
            lease.token().get(),
            Some(&progress).filter(|it| !it.is_null()),
        );
        let mut is_changed = false;
        let save = |record: &mut Record| {
            let before = record.clone();
            let is_running = record.save(token, progress);
            is_changed |= *record != before;
            is_running
        };
        let is_running = self
            .begun
            .store
            .update(&mut stored, Some(lease), save)
            .await?;
        // A checkpoint that is already stored still tells a runner that it has lost the job.
        if is_running && (is_changed || lease.is_held()) {
            return Ok(());
        }
        Err(self.lost())
    }

    /// Runs one step of the work, dropping it if the run is signalled to stop. A completed step counts as
    /// [progress](Lease::report_progress). See [`Lease::until_stopping`].
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] if the run must stop. Return this error from the work.
    pub async fn step<F: Future>(&self, part: F) -> Result<F::Output, Error> {
        match self.lease.until_stopping(part).await {
            Some(done) => {
                self.lease.report_progress();
                Ok(done)
            }
            None => {
                let is_spawned = tokio::task::try_id() != self.task;
                self.has_dropped_step.fetch_or(is_spawned, Ordering::SeqCst);
                Err(self.stopped(self.lease.stopping().await))
            }
        }
    }

    /// Records the result of a run that [`PeriodicJob::begin`](crate::PeriodicJob::begin) started. `Ok` marks the period as
    /// done. The `run` methods of a job do this themselves.
    ///
    /// Await the tasks and threads that belong to the run first. Unlike the `run` methods, this does not wait for them.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if `result` is `Ok` but a task of the lease was dropped, or another attempt at the period has begun;
    /// client errors.
    ///
    /// In an outage, this waits until the result is recorded. If the future is dropped, the write continues in the background.
    pub async fn finish(&self, result: Result<(), String>) -> Result<(), Error> {
        self.record(self.returned(result)).await
    }

    /// Notes that the work has returned. This must happen before its part of the lease ends.
    pub(super) fn returned(&self, result: Result<(), String>) -> Returned {
        let delay = self.lease.delay_release();
        // Check the clock now: the lease's monitoring task may not have noticed a deadline yet.
        self.lease.look();
        Returned {
            result,
            cause: self.lease.cause(),
            _delay: delay,
        }
    }

    /// Waits for the tasks that the closure of a `run` method has spawned.
    pub(super) async fn join(&self, returned: &Returned) {
        let lease = &self.lease;
        if let Err(error) = &returned.result {
            lease.relinquish_as(Cause::Failed, error);
        }
        lease.stop(StopReason::Released);
        lease.join().await;
        if returned.result.is_ok() && self.has_dropped_step.load(Ordering::SeqCst) {
            // This is also how a helper task ends. Failing the period would repeat work that is complete.
            tracing::warn!(
                path = self.path(),
                "the work has returned Ok, but the stop signal dropped a step of a spawned task; await tasks that must \
                 finish and return their errors, and let helpers wait with Lease::idle"
            );
        }
    }

    /// Records the outcome in a task of its own, which outlasts an outage, the session and the caller.
    pub(super) fn record(
        &self,
        returned: Returned,
    ) -> impl Future<Output = Result<(), Error>> + use<> {
        let (lease, path, period) = (&self.lease, self.path(), self.period());
        lease.suspend_progress(true);
        // Work that has outlived the lock is finished all the same.
        let is_finished = returned.result.is_err() || lease.tracker().is_finished();
        let checked = if is_finished {
            Ok(())
        } else {
            check_work(lease)
        };
        let error = returned
            .result
            .clone()
            .err()
            .or(checked.as_ref().err().map(Error::to_string));
        let took = self.begun.at.elapsed();
        let outcome = match (error, returned.cause) {
            (None, _) => Some(Outcome::Done),
            (Some(error), None | Some(Cause::Failed | Cause::Killed)) => {
                tracing::warn!(path, period, error, "job failed");
                lease.relinquish_as(Cause::Failed, &error);
                Some(Outcome::Failed(error))
            }
            (Some(error), Some(cause)) => {
                tracing::info!(path, period, error, "job stopped");
                // Without an outcome, the next runner counts the attempt as lost.
                (!matches!(cause, Cause::Unconfirmed | Cause::NoProgress))
                    .then_some(Outcome::Stopped)
            }
        };
        let (run, lost, unfinished) = (self.clone(), self.lost(), lease.client().unfinished());
        let write = async move {
            let _kept = (returned, unfinished);
            let Some(outcome) = outcome else {
                return Ok(());
            };
            let (runner, mut stored) = (
                runner(&run.lease, run.begun.created_ms),
                run.stored.lock().await,
            );
            let finish =
                |record: &mut Record| record.finish(run.period(), &runner, &outcome, millis(took));
            if !run.begun.store.update(&mut stored, None, finish).await? {
                return Err(run.lost());
            }
            if outcome == Outcome::Done {
                tracing::info!(
                    path = run.path(),
                    period = run.period(),
                    ?took,
                    "job finished"
                );
            }
            Ok(())
        };
        let _runtime = lease.client().runtime().enter();
        let written = lease.client().process().spawn(write.in_current_span());
        async move { written.await.unwrap_or(Err(lost)).and(checked) }
    }

    fn path(&self) -> &str {
        &self.begun.store.path
    }

    fn lost(&self) -> Error {
        let (path, reason) = (
            self.path().to_owned(),
            self.lease.over().filter(StopReason::is_loss),
        );
        Error::Lost {
            path,
            reason: reason.unwrap_or(StopReason::NodeDeleted),
        }
    }

    fn stopped(&self, reason: StopReason) -> Error {
        let path = self.path().to_owned();
        Error::Stopped { path, reason }
    }
}
