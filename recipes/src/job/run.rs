//! The context of one run of a periodic job.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_client::{Outcome, Reason, Stat};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::job::status::JobStatus;
use crate::lock::guard::run::check_work;
use crate::lock::layout::stop_reason::StopReason;
use crate::shared::retry::Retry;
use crate::shared::waiting;
use crate::{Cause, Error, FencingToken, Lease};

/// The context passed to the work of a [`PeriodicJob`](crate::PeriodicJob) for one run. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct JobRun {
    lease: Lease,
    path: Arc<str>,
    /// The job's status at the start of this run.
    begun: Arc<JobStatus>,
    began: Instant,
    written: Arc<Mutex<Written>>,
    /// The task that runs the closure, which sees the errors of its own steps.
    task: Option<tokio::task::Id>,
    /// Set when the stop signal drops a step that runs in a spawned task.
    has_dropped_step: Arc<AtomicBool>,
}

/// The job record as this run last wrote it.
#[derive(Debug)]
struct Written {
    status: JobStatus,
    /// The version of the znode that the next write replaces.
    version: i32,
}

impl AsRef<Lease> for JobRun {
    fn as_ref(&self) -> &Lease {
        &self.lease
    }
}

impl JobRun {
    /// Starts a run and writes it to the job record.
    pub(crate) async fn begin(
        lease: Lease,
        path: &str,
        status: JobStatus,
        version: i32,
    ) -> Result<Self, Error> {
        let begun = Arc::new(status.clone());
        let written = Arc::new(Mutex::new(Written { status, version }));
        let path = path.into();
        let run = Self {
            lease,
            path,
            begun,
            began: Instant::now(),
            written,
            task: tokio::task::try_id(),
            has_dropped_step: Arc::default(),
        };
        run.write(|_| {}).await?;
        Ok(run)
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
            path: self.path.to_string(),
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
            path: self.path.to_string(),
            what: error.to_string(),
        })?;
        self.write(|status| status.progress = Some(progress)).await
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
    /// [`Error::Lost`] if `result` is `Ok` but a task of the lease was dropped, so that the period is not done; the errors
    /// of [`JobRun::save`].
    pub async fn finish(&self, result: Result<(), String>) -> Result<(), Error> {
        self.record(result, self.was_told()).await
    }

    /// Records the result of the closure of a `run` method, once the tasks that it has spawned have ended too.
    pub(crate) async fn conclude(&self, result: Result<(), String>) -> Result<(), Error> {
        let (lease, was_told) = (&self.lease, self.was_told());
        lease.tracker().on_returned();
        if let Err(error) = &result {
            lease.relinquish_as(Cause::Failed, error);
        }
        lease.stop(StopReason::Released);
        lease.join().await;
        if result.is_ok() && self.has_dropped_step.load(Ordering::SeqCst) {
            // This is also how a helper task ends. Failing the period would repeat work that is complete.
            tracing::warn!(
                path = &*self.path,
                "the work has returned Ok, but the stop signal dropped a step of a spawned task; await tasks that must \
                 finish and return their errors, and let helpers wait with Lease::idle"
            );
        }
        self.record(result, was_told).await
    }

    /// Returns true if the run was signalled to stop, other than for its own failure.
    fn was_told(&self) -> bool {
        // Check the clock now: the lease's monitoring task may not have noticed a deadline yet.
        self.lease.look();
        !matches!(
            self.lease.cause(),
            None | Some(Cause::Failed | Cause::Killed)
        )
    }

    async fn record(&self, result: Result<(), String>, was_told: bool) -> Result<(), Error> {
        let (lease, path, period) = (&self.lease, &*self.path, self.period());
        let checked = result.as_ref().map_or(Ok(()), |()| check_work(lease));
        let error = result
            .err()
            .or(checked.as_ref().err().map(Error::to_string));
        let took = self.began.elapsed();
        self.write(|status| status.end(error.as_ref(), was_told, took))
            .await?;
        match error {
            None => tracing::info!(path, period, ?took, "job finished"),
            Some(error) if was_told => tracing::info!(path, period, error, "job stopped"),
            Some(error) => {
                tracing::warn!(path, period, error, "job failed");
                lease.relinquish_as(Cause::Failed, error);
            }
        }
        checked
    }

    fn stopped(&self, reason: StopReason) -> Error {
        let path = self.path.to_string();
        Error::Stopped { path, reason }
    }

    /// Updates the job record, provided that this runner still holds the job.
    pub(crate) async fn write(&self, change: impl FnOnce(&mut JobStatus)) -> Result<(), Error> {
        let client = self.lease.client();
        let mut written = self.written.lock().await;
        let mut status = written.status.clone();
        change(&mut status);
        let data = status.encode(&self.path)?;
        let mut retry = Retry::new(client);
        loop {
            let set = self.lease.transaction().set(&self.path, &data);
            match set.if_version(written.version).await {
                Ok(committed) => {
                    written.version = committed.set(1).map_or(0, |stat| stat.version);
                    written.status = status;
                    return Ok(());
                }
                Err(error) if error.target().index() == Some(0) && error.is(Reason::NoNode) => {
                    return Err(Error::Lost {
                        path: self.path.to_string(),
                        reason: StopReason::NodeDeleted,
                    });
                }
                Err(error) if error.is(Reason::BadVersion) => {}
                Err(error) if error.is_retryable() || error.outcome() == Outcome::Unknown => {
                    retry.pause_if_refused(&error).await;
                }
                Err(error) => return Err(error.into()),
            }
            // Either the write was applied and its response lost, or the record was edited
            // manually.
            let (found, stat): (_, Stat) = waiting::read(client, || client.get(&self.path)).await?;
            written.version = stat.version;
            if *found == *data {
                written.status = status;
                return Ok(());
            }
        }
    }
}
