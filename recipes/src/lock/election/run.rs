//! The `run` methods of an election: campaign, run the work for a term, resign, and campaign again.

use std::fmt::Display;
use std::ops::ControlFlow;

use tokio::task::block_in_place;

use crate::Error;
use crate::lock::election::handle::Election;
use crate::lock::election::health::Health;
use crate::lock::election::leadership::Leadership;
use crate::lock::election::run_error::RunError;
use crate::lock::election::term::Term;
use crate::lock::guard::run::conclude;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;
use crate::lock::lease::nesting;
use crate::lock::wait_queue::wait_limit::WaitLimit;
use crate::shared::retry::Retry;

/// How the work of one term has ended.
enum Ended<T> {
    /// Without a stop signal.
    Done(T),
    /// After a stop signal.
    Stopped(T),
    /// It was dropped, or it outlived the term.
    Lost(Error),
    /// It has returned `Ok` without a stop signal, but one of its tasks has panicked.
    Incomplete(Error),
}

/// Fails the liveness probe if a `run` method panics.
struct FailOnPanic<'a>(&'a Health);

impl Drop for FailOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.on_failed();
        }
    }
}

type Led<T, E> = Result<Option<T>, RunError<E>>;

impl Election {
    /// Campaigns repeatedly and calls `work` for each term won.
    ///
    /// Returns the result of `work` if it finishes without a stop signal or stops because of
    /// [shutdown](Election::shutdown). Returns `None` if the shutdown came while this candidate was
    /// not leading, or if the work did not stop in time.
    ///
    /// If `work` returns after a stop signal for any other reason, or after leadership was lost, its result is discarded
    /// (an error is logged) and the candidate campaigns again.
    ///
    /// An error that `work` returns without a stop signal ends the election, and [`Health::is_live`] is then false until
    /// the next campaign.
    ///
    /// For an `async` closure that owns or mutates what it captures, use [`Election::run_mut`].
    ///
    /// # Errors
    ///
    /// [`RunError`].
    pub async fn run<F, W, T, E>(&self, mut work: F) -> Result<Option<T>, RunError<E>>
    where
        F: FnMut(Term) -> W,
        W: Future<Output = Result<T, E>>,
        E: Display,
    {
        self.reporting_failure(async {
            while let Some(leadership) = self.next_term().await? {
                if let ControlFlow::Break(led) = self.serve(leadership, &mut work).await {
                    return led;
                }
            }
            Ok(None)
        })
        .await
    }

    /// Like [`Election::run`], for an `async` closure that borrows, owns or mutates state across terms.
    ///
    /// ```no_run
    /// # use quorate_recipes::Election;
    /// # async fn example(election: Election, mut jobs: tokio::sync::mpsc::Receiver<u32>) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut done = Vec::new();
    /// election
    ///     .run_mut(async |term| {
    ///         while let Some(Some(job)) = term.idle(jobs.recv()).await {
    ///             done.push(job);
    ///         }
    ///         Ok::<_, std::io::Error>(())
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`RunError`].
    pub async fn run_mut<T, E: Display>(
        &self,
        mut work: impl AsyncFnMut(Term) -> Result<T, E>,
    ) -> Result<Option<T>, RunError<E>> {
        self.reporting_failure(async {
            while let Some(leadership) = self.next_term().await? {
                let work = &mut work;
                let once = |term| async move { work(term).await };
                if let ControlFlow::Break(led) = self.serve(leadership, once).await {
                    return led;
                }
            }
            Ok(None)
        })
        .await
    }

    /// Like [`Election::run`], for programs without `async`: `work` runs on this thread. See
    /// [`Mutex::run_blocking`](crate::Mutex::run_blocking).
    ///
    /// # Errors
    ///
    /// [`RunError`].
    ///
    /// # Panics
    ///
    /// Panics if called from asynchronous code.
    pub fn run_blocking<T, E: Display>(
        &self,
        mut work: impl FnMut(Term) -> Result<T, E>,
    ) -> Result<Option<T>, RunError<E>> {
        let run = self.run_mut(async |term| block_in_place(|| work(term)));
        self.options
            .client()
            .runtime()
            .block_on(nesting::acquire(run))
    }

    /// Like [`Election::run`], but returns after one term, however that term ends.
    ///
    /// # Errors
    ///
    /// [`RunError`], containing [`Error::Lost`] if the work was dropped or outlived the term.
    pub async fn run_once<F, W, T, E>(&self, work: F) -> Result<Option<T>, RunError<E>>
    where
        F: FnOnce(Term) -> W,
        W: Future<Output = Result<T, E>>,
    {
        self.reporting_failure(async {
            let Some(leadership) = self.stand_until_shutdown().await? else {
                return Ok(None);
            };
            let describe = |_: &E| "the leader's work returned an error".to_owned();
            match lead(leadership, work, describe).await {
                Ended::Done(done) | Ended::Stopped(done) => done.map(Some).map_err(RunError::Work),
                Ended::Lost(error) | Ended::Incomplete(error) => Err(error.into()),
            }
        })
        .await
    }

    /// Fails the liveness probe if `run` ends with an error or a panic.
    async fn reporting_failure<T, E>(&self, run: impl Future<Output = Led<T, E>>) -> Led<T, E> {
        let _on_panic = FailOnPanic(&self.health);
        let led = run.await;
        match &led {
            Ok(_) => return led,
            Err(_) if self.options.client().is_closing() => {}
            Err(RunError::Election(error)) => {
                tracing::warn!(path = %self.path(), %error, "left the election");
            }
            Err(RunError::Work(_)) => {
                tracing::warn!(path = %self.path(), "left the election, because the leader's work returned an error");
            }
        }
        self.health.on_failed();
        led
    }

    /// Returns `None` on shutdown.
    async fn stand_until_shutdown(&self) -> Result<Option<Leadership>, Error> {
        let mut candidate = self.clone();
        candidate.options.shutdown = Some(self.shutdown.clone());
        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => Ok(None),
            stood = candidate.stand(self.value.clone(), WaitLimit::Forever) => stood.map(Some),
        }
    }

    /// Campaigns, and retries after transient errors. Returns `None` on shutdown.
    async fn next_term(&self) -> Result<Option<Leadership>, Error> {
        let client = self.options.client();
        let mut retry = Retry::new(client);
        loop {
            let session = client.session();
            let error = match self.stand_until_shutdown().await {
                Err(error) if may_pass(&error) => error,
                stood => return stood,
            };
            tracing::warn!(path = %self.path(), %error, "campaign failed, retrying");
            let is_hopeful = tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return Ok(None),
                is_hopeful = retry.wait_after_any(client, session, &error) => is_hopeful,
            };
            if !is_hopeful {
                return Err(error);
            }
        }
    }

    /// Serves one term, and decides whether to campaign again.
    async fn serve<W, T, E: Display>(
        &self,
        leadership: Leadership,
        work: impl FnOnce(Term) -> W,
    ) -> ControlFlow<Led<T, E>>
    where
        W: Future<Output = Result<T, E>>,
    {
        let lease = leadership.term().lease().clone();
        let result =
            |done: Result<T, E>| ControlFlow::Break(done.map(Some).map_err(RunError::Work));
        match lead(leadership, work, E::to_string).await {
            Ended::Done(done) => return result(done),
            Ended::Incomplete(error) => return ControlFlow::Break(Err(error.into())),
            Ended::Stopped(done) if self.shutdown.is_cancelled() => return result(done),
            Ended::Stopped(Err(error)) => {
                tracing::warn!(path = %self.path(), %error, "the leader's work failed while stopping");
            }
            Ended::Stopped(Ok(_)) => {}
            Ended::Lost(error) => {
                tracing::warn!(path = %self.path(), %error, "the leader's work did not complete in its term");
                // The next campaign must see the penalty that the release records.
                if !lease.lost().await.is_loss() {
                    self.shutdown
                        .run_until_cancelled(lease.gone().cancelled())
                        .await;
                }
            }
        }
        if has_stepped_down(&lease) {
            let hold_off = tokio::time::sleep(lease.hold_off().unwrap_or(self.hold_off));
            self.shutdown.run_until_cancelled(hold_off).await;
        }
        ControlFlow::Continue(())
    }

    fn path(&self) -> &str {
        &self.options.line.path
    }
}

/// Runs the work of one term, and resigns when it has ended.
async fn lead<W, T, E>(
    leadership: Leadership,
    work: impl FnOnce(Term) -> W,
    describe: impl FnOnce(&E) -> String,
) -> Ended<Result<T, E>>
where
    W: Future<Output = Result<T, E>>,
{
    let term = leadership.term().clone();
    let lease = term.lease().clone();
    let done = lease.run(|| work(term)).await;
    // The task that watches the lease may not have noticed yet what the clock shows.
    lease.look();
    let was_told = lease.stop_reason().is_some();
    if let Some(Err(error)) = &done {
        lease.relinquish_as(Cause::Failed, describe(error));
    }
    let concluded = conclude(vec![leadership.into_guard()], done.as_ref().map(drop)).await;
    match (done, concluded) {
        // The work's own error, which may be that of the panicked task, says more.
        (Some(done), Ok(())) | (Some(done @ Err(_)), Err(Error::TaskPanicked { .. })) => {
            match was_told {
                true => Ended::Stopped(done),
                false => Ended::Done(done),
            }
        }
        (_, Err(error @ Error::TaskPanicked { .. })) if !was_told => Ended::Incomplete(error),
        (_, Err(error)) => Ended::Lost(error),
        (None, Ok(())) => Ended::Lost(lease.lost_error(lease.lost().await)),
    }
}

fn has_stepped_down(lease: &Lease) -> bool {
    matches!(
        lease.stop_reason(),
        Some(
            StopReason::Revoked { .. }
                | StopReason::Transferred { .. }
                | StopReason::Released
                | StopReason::Stalled { .. }
                | StopReason::Relinquished { .. }
        )
    )
}

/// Returns true if a later campaign may succeed.
fn may_pass(error: &Error) -> bool {
    match error {
        Error::Client(error) => error.is_retryable(),
        Error::Displaced { .. } | Error::Contended { .. } | Error::Lost { .. } => true,
        _ => false,
    }
}
