//! Graceful termination of a command on a signal.
//!
//! By default a signal terminates the process, which suits read-only commands. A command that holds
//! a resource or has done partial work handles the signal here instead: within [`PATIENCE`], it
//! releases what it holds, reports its progress and exits. The interactive shell waits for such a
//! command before it continues or closes its session.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_client::Client;
use rustix::process::Signal;

use super::signals::{PATIENCE, Signals, ended_by};
use crate::{Exit, Failure};

/// The timeout for closing a session when no signal was received.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);
/// The minimum timeout for closing a session, even if the command has used up its grace period. A
/// responsive server needs no longer.
const CLOSE_LIMIT_MIN: Duration = Duration::from_millis(100);

/// Coordinates signal handling between the running command and its caller.
#[derive(Debug, Default)]
pub(crate) struct Ending {
    /// How long to wait for the running command after a signal. 0 if it does not handle signals.
    patience_ms: AtomicU64,
    told_at: Mutex<Option<Instant>>,
    /// Whether the session owns ephemeral znodes.
    holds: AtomicBool,
}

/// A signal interrupted the command.
pub(super) struct Told<T> {
    pub(super) signal: Signal,
    /// The command's result, if it handled the signal and finished in time.
    pub(super) done: Option<T>,
}

impl<T> Told<Result<T, Failure>> {
    /// Returns the signal's exit code together with the command's error message.
    pub(super) fn into_failure(self) -> Failure {
        let message = match self.done {
            Some(Err(failure)) => failure.message,
            _ => String::new(),
        };
        Failure::new(ended_by(self.signal), message)
    }
}

impl Ending {
    /// Waits for a termination signal and returns the matching exit code. Once this future has been
    /// polled, signals no longer terminate the process.
    pub(crate) async fn told(&self) -> Exit {
        let patience_ms = u64::try_from(PATIENCE.as_millis()).unwrap_or(u64::MAX);
        self.patience_ms.store(patience_ms, Relaxed);
        let Ok(mut signals) = Signals::ends() else {
            return std::future::pending().await;
        };
        let signal = signals.next().await;
        self.told_at.lock().get_or_insert_with(Instant::now);
        ended_by(signal)
    }

    /// Like [`Self::told`], but resolves only when just enough time is left to report progress.
    pub(crate) async fn told_for_long(&self) -> Exit {
        let exit = self.told().await;
        tokio::time::sleep(PATIENCE * 3 / 4).await;
        exit
    }

    /// Waits for the command without a limit, because it runs a child process that handles signals.
    pub(super) fn takes_its_time(&self) {
        self.patience_ms.store(u64::MAX, Relaxed);
    }

    /// Records that the user expects an ephemeral znode to be deleted when the command exits.
    pub(super) fn holds(&self) {
        self.holds.store(true, Relaxed);
    }

    /// Closes the session, if a server responds in time.
    pub(super) async fn close(&self, client: Client) {
        let told_at = *self.told_at.lock();
        let limit = told_at.map_or(CLOSE_LIMIT, |at| {
            PATIENCE.saturating_sub(at.elapsed()).max(CLOSE_LIMIT_MIN)
        });
        let timeout = client.session_timeout();
        let closed = tokio::time::timeout(limit, client.close()).await;
        if closed.is_err() && self.holds.load(Relaxed) {
            say!(err: "quorate: no server is reachable: ephemeral znodes will be deleted when the session times out, \
                after {}",
                humantime::format_duration(timeout));
        }
    }

    /// Runs a command of the interactive shell until it finishes or a signal interrupts it.
    pub(super) async fn run<T>(
        &self,
        signals: &mut Signals,
        command: impl Future<Output = T>,
    ) -> Result<T, Told<T>> {
        self.patience_ms.store(0, Relaxed);
        // The shell outlives an interrupted command, so forget any earlier signal.
        *self.told_at.lock() = None;
        let mut command = pin!(command);
        let signal = tokio::select! {
            biased;
            done = &mut command => return Ok(done),
            signal = signals.next() => signal,
        };
        let patience = Duration::from_millis(self.patience_ms.load(Relaxed));
        let done = match patience.is_zero() {
            true => None,
            false => tokio::time::timeout(patience, command).await.ok(),
        };
        self.told_at.lock().get_or_insert_with(Instant::now);
        Err(Told { signal, done })
    }
}
