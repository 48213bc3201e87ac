//! The end of a command that is told to end, by a signal.
//!
//! A signal ends the process, which is right for whoever only looks. A command that holds something, or has done a
//! part of something, asks here instead: it ends within [`PATIENCE`], gives back what it holds, and says how far it
//! has come. A shell, which goes on or has a session to end, waits for such a command.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_client::Client;
use rustix::process::Signal;

use super::signals::{PATIENCE, Signals, ended_by};
use crate::{Exit, Failure};

/// How long the end of a session may take that nobody is in a hurry about.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);
/// A server that answers at all does so in this time, also where the command has taken all of its own.
const CLOSE_LIMIT_MIN: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Ending {
    /// How long the command at work is waited for; 0 if it does not look for signals.
    patience_ms: AtomicU64,
    told_at: Mutex<Option<Instant>>,
    /// There are ephemeral znodes of the session.
    holds: AtomicBool,
}

/// Somebody wants an end.
pub(super) struct Told<T> {
    pub(super) signal: Signal,
    /// What the command has come to, if it looks for signals itself.
    pub(super) done: Option<T>,
}

impl<T> Told<Result<T, Failure>> {
    /// How the process ends, with what the command had to say.
    pub(super) fn into_failure(self) -> Failure {
        let message = match self.done {
            Some(Err(failure)) => failure.message,
            _ => String::new(),
        };
        Failure::new(ended_by(self.signal), message)
    }
}

impl Ending {
    /// Returns once the command is to end, with the exit code for that. From the first poll on, signals do not end the
    /// process.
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

    /// As [`Self::told`], but when there is hardly time left to say how far it has come.
    pub(crate) async fn told_for_long(&self) -> Exit {
        let exit = self.told().await;
        tokio::time::sleep(PATIENCE * 3 / 4).await;
        exit
    }

    /// The command runs another, for which signals are.
    pub(super) fn takes_its_time(&self) {
        self.patience_ms.store(u64::MAX, Relaxed);
    }

    /// Somebody believes that an ephemeral znode goes with the command.
    pub(super) fn holds(&self) {
        self.holds.store(true, Relaxed);
    }

    /// Ends the session, as far as servers answer in time.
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

    /// Runs a command of a shell until it has ended, or is told to.
    pub(super) async fn run<T>(
        &self,
        signals: &mut Signals,
        command: impl Future<Output = T>,
    ) -> Result<T, Told<T>> {
        self.patience_ms.store(0, Relaxed);
        // An interrupted command is not the end of the shell.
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
