//! Signal handling, and the time limit for exiting after a signal.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use rustix::process::{Signal, getpid};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::net::UnixStream;

use crate::Exit;

/// The time allowed for cleanup after a termination signal, so that the process exits within a second even if no server
/// responds.
pub(super) const PATIENCE: Duration = Duration::from_millis(800);

/// The termination signals.
const ENDS: [Signal; 3] = [Signal::HUP, Signal::INT, Signal::TERM];
/// The signals that are meant for the child command, which decides how to handle them.
const FOR_COMMANDS: [Signal; 6] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
];
/// The signals with which a terminal suspends a process.
const STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// This process has caught a SIGINT.
static WAS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// A signal that this process has caught.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caught {
    pub(super) signal: Signal,
    /// It came from a key such as Ctrl-C, so the whole process group has received it.
    pub(super) is_typed: bool,
}

pub(super) struct Signals {
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    /// Whether a termination signal has arrived.
    pub(super) is_told: bool,
    /// The last SIGINT or SIGTERM received. SIGHUP is excluded, because many commands reload their configuration on it
    /// and continue.
    pub(super) ended_by: Option<Signal>,
}

impl Signals {
    /// Catches the signals that are meant for the child command, so that they no longer terminate this process. Ignored
    /// signals stay ignored here and in the child, which `nohup` relies on.
    pub(super) fn for_commands() -> io::Result<Self> {
        Self::catch(&FOR_COMMANDS)
    }

    pub(super) fn ends() -> io::Result<Self> {
        Self::catch(&ENDS)
    }

    pub(super) fn stops() -> io::Result<Self> {
        Self::catch(&STOPS)
    }

    pub(super) fn catch(signals: &[Signal]) -> io::Result<Self> {
        let ignored = crate::platform::ignored_signals(None);
        let numbers = signals.iter().map(|signal| signal.as_raw());
        let numbers = numbers.filter(|number| ignored & (1 << (number - 1)) == 0);
        let (read, write) = UnixStream::pair()?;
        Ok(Self {
            delivery: SignalDelivery::with_pipe(read, write.into_std()?, WithRawSiginfo, numbers)?,
            is_told: false,
            ended_by: None,
        })
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Signal {
        self.next_caught().await.signal
    }

    /// Like [`Self::next`], with the signal's origin.
    pub(super) async fn next_caught(&mut self) -> Caught {
        loop {
            if let Some(caught) = self.pending() {
                return caught;
            }
            let wakeups = self.delivery.get_read();
            if wakeups.readable().await.is_err() {
                // The runtime is shutting down.
                return std::future::pending().await;
            }
            let _ = wakeups.try_read(&mut [0]);
        }
    }

    /// Takes a signal that has already arrived.
    pub(super) fn pending(&mut self) -> Option<Caught> {
        let info = self.delivery.pending().next()?;
        let signal = Signal::from_named_raw(info.si_signo)?;
        self.is_told |= ENDS.contains(&signal);
        if [Signal::INT, Signal::TERM].contains(&signal) {
            self.ended_by = Some(signal);
        }
        WAS_INTERRUPTED.fetch_or(signal == Signal::INT, Relaxed);
        let is_typed = [Signal::INT, Signal::QUIT].contains(&signal)
            && crate::platform::is_from_kernel(info.si_code);
        Some(Caught { signal, is_typed })
    }
}

/// Ends this process by SIGINT if `exit` reports a SIGINT that it has caught. A shell shows 130 in both cases, but bash
/// continues its script after Ctrl-C unless the child died of the signal.
pub(crate) fn die_if_interrupted(exit: Exit) {
    // The first process of a container cannot kill itself.
    if exit == ended_by(Signal::INT) && WAS_INTERRUPTED.load(Relaxed) && !getpid().is_init() {
        let _ = io::stdout().flush();
        let _ = signal_hook::low_level::emulate_default_handler(Signal::INT.as_raw());
    }
}

/// Returns the exit code that shells report for a process killed by `signal`.
pub(super) fn ended_by(signal: Signal) -> Exit {
    Exit::Command(128 + u8::try_from(signal.as_raw()).unwrap_or(0))
}
