//! Options that all locks and elections share.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, LeaseKeeper};
use tokio_util::sync::CancellationToken;

use crate::lock::layout::naming::Naming;
use crate::lock::layout::rank::Rank;
use crate::lock::metrics::Metrics;
use crate::lock::rules::policy::{OnSessionLoss, Overrun};
use crate::lock::rules::timing::{Schedule, Timing, TimingError};
use crate::lock::wait_queue::contenders::Contenders;
use crate::shared::directory::Kind;

/// How many of a client's waiters for one lock have a znode. The others queue in the client, so that the list which each waiter
/// reads stays short.
pub(crate) const WAITERS_WITH_ZNODES: usize = 8;

/// See [`options`].
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) line: Contenders,
    pub(crate) identity: Option<String>,
    pub(crate) naming: Naming,
    pub(crate) lock_delay: Duration,
    pub(crate) on_session_loss: OnSessionLoss,
    pub(crate) overrun: Overrun,
    /// Set by `protect_cancelled_work`.
    pub(crate) cancelled_work_hold: Option<Duration>,
    pub(crate) timing: Timing,
    pub(crate) progress_deadline: Option<Duration>,
    /// Signals the work to stop when it is cancelled.
    pub(crate) shutdown: Option<CancellationToken>,
    /// Of an election's candidate.
    pub(crate) rank: Option<Rank>,
    pub(crate) metrics: Option<Arc<dyn Metrics>>,
    /// A lease that is not kept runs out at its first deadline.
    _keeper: Arc<LeaseKeeper>,
}

impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("path", &self.line.path)
            .field("identity", &self.identity)
            .field("naming", &self.naming)
            .finish_non_exhaustive()
    }
}

impl Options {
    pub(crate) fn new(client: &Client, path: &str, kind: Kind) -> Self {
        Self {
            line: Contenders::new(client, path, kind),
            identity: None,
            naming: Naming::default(),
            lock_delay: Duration::ZERO,
            on_session_loss: OnSessionLoss::default(),
            overrun: Overrun::default(),
            cancelled_work_hold: None,
            timing: Timing::default(),
            progress_deadline: None,
            shutdown: None,
            rank: None,
            metrics: None,
            _keeper: Arc::new(client.keep_lease()),
        }
    }

    /// Returns these options for another session.
    pub(crate) fn with_client(&self, client: Client) -> Self {
        let mut options = self.clone();
        options.line.client = client;
        options
    }

    pub(crate) fn client(&self) -> &Client {
        &self.line.client
    }

    /// # Errors
    ///
    /// The timings do not fit the session that there is now.
    pub(crate) fn schedule(&self) -> Result<Schedule, TimingError> {
        self.timing.of(self.client().session_timeout())
    }
}

/// The methods that set what `self.options` holds. Called behind the `impl` with `new`, so that rustdoc shows
/// that one first.
macro_rules! options {
    ($name:ident) => {
        impl $name {
            /// Sets the name under which other clients see this contender. Default: the session id.
            #[must_use]
            pub fn identity(mut self, identity: impl Into<String>) -> Self {
                self.options.identity = Some(identity.into());
                self
            }

            /// Sets the ACL of the znodes that this handle creates. Default: open.
            #[must_use]
            pub fn acl(mut self, acl: impl Into<Vec<quorate_client::AclEntry>>) -> Self {
                self.options.line.acl = acl.into();
                self
            }

            /// Sets what happens if the session ends while waiting.
            #[must_use]
            pub fn on_session_loss(mut self, policy: $crate::OnSessionLoss) -> Self {
                self.options.on_session_loss = policy;
                self
            }

            /// Sets what happens if the work does not stop in time. Default: the process [exits](crate::Overrun::Exit).
            #[must_use]
            pub fn overrun(mut self, overrun: $crate::Overrun) -> Self {
                self.options.overrun = overrun;
                self
            }

            /// Assumes that work which is dropped at an `.await` leaves something running that the lease cannot see, such as
            /// a thread of `tokio::task::spawn_blocking` or a remote call. Default: a dropped future has ended.
            ///
            /// The lock then stays taken until `hold` after the last cancellation, for as long as the session lasts, and `run`,
            /// `release` and `Client::close` wait for that. With
            /// [`Overrun::Abort`](crate::Overrun::Abort), the process is aborted instead, before the lock can pass.
            ///
            /// This covers the closure of `run`, [`Lease::spawn`](crate::Lease::spawn) tasks,
            /// [`Lease::until_stopping`](crate::Lease::until_stopping) and [`JobRun::step`](crate::JobRun::step), whether a
            /// deadline, the stop signal, a panic, closing the client or your own code drops them. A future that
            /// [`Lease::idle`](crate::Lease::idle) drops does not count.
            #[must_use]
            pub fn protect_cancelled_work(mut self, hold: std::time::Duration) -> Self {
                self.options.cancelled_work_hold = Some(hold.min($crate::shared::waiting::FAR));
                self
            }

            /// Sets when the work is signalled to stop and when it is dropped.
            ///
            /// # Errors
            ///
            /// [`Error::Timing`](crate::Error::Timing) if the settings conflict or do not fit in
            /// the session timeout.
            pub fn timing(mut self, timing: $crate::Timing) -> Result<Self, $crate::Error> {
                self.options.timing = timing;
                self.options.schedule()?;
                Ok(self)
            }

            /// Requires the work to call [`Lease::report_progress`](crate::Lease::report_progress) at least this often,
            /// starting at the grant. Default: no deadline, so work that hangs keeps the lock.
            ///
            /// Work that misses the deadline is signalled to stop
            /// ([`StopReason::Stalled`](crate::StopReason::Stalled)), and is dropped a quarter of the session timeout
            /// later, or after `deadline` if that is shorter.
            ///
            /// Work that blocks its thread cannot be dropped, and neither can the owner of a [`Guard`](crate::Guard). Then
            /// [`Lease::is_held`](crate::Lease::is_held) returns false, but the lock stays taken until the work returns or
            /// the process exits. [`Overrun::Abort`](crate::Overrun::Abort) makes it exit.
            #[must_use]
            pub fn progress_deadline(mut self, deadline: std::time::Duration) -> Self {
                self.options.progress_deadline = Some(deadline.min($crate::shared::waiting::FAR));
                self
            }

            /// Sets the receiver of metrics events such as grants and losses.
            #[must_use]
            pub fn metrics(mut self, metrics: std::sync::Arc<dyn $crate::Metrics>) -> Self {
                self.options.metrics = Some(metrics);
                self
            }
        }
    };
}

pub(crate) use options;
