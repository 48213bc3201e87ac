//! The signals that stop a server or make it reload its files.

use std::io::IsTerminal;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::{Failure, logging, supervisor};

/// The events that trigger a graceful shutdown: SIGTERM, SIGINT (Ctrl-C) and, optionally, the end
/// of standard input.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// Set if SIGHUP is handled instead of terminating the process.
    hangup: Option<Signal>,
    /// Whether standard input was a terminal at startup.
    on_terminal: bool,
    /// Fires at the end of standard input. `None` if that is not watched or was already reported.
    input_ended: Option<oneshot::Receiver<()>>,
}

impl Signals {
    pub(crate) fn new(with_stdin: bool) -> Result<Self, Failure> {
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: None,
            on_terminal: std::io::stdin().is_terminal(),
            input_ended: with_stdin.then(watch_stdin).transpose()?,
        })
    }

    /// Handles SIGHUP as a reload request, as many servers do, instead of terminating.
    pub(super) fn surviving_hangups(self) -> Result<Self, Failure> {
        Ok(Self {
            hangup: Some(listen(SignalKind::hangup())?),
            ..self
        })
    }

    pub(crate) async fn next(&mut self) -> &'static str {
        let in_between = "SIGHUP: certificates are not reloaded during startup or shutdown";
        self.next_but_for_hangups(|| tracing::info!("{in_between}"))
            .await
    }

    /// Like [`Signals::next`], but calls `on_hangup` for each SIGHUP that does not stop the
    /// process.
    pub(super) async fn next_but_for_hangups(&mut self, on_hangup: impl Fn()) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                () = told(&mut self.input_ended) => return "end of standard input",
                () = hung_up(&mut self.hangup) => {
                    // Closing the terminal window should stop the server that runs in it.
                    if self.on_terminal && !std::io::stdin().is_terminal() {
                        return "SIGHUP (terminal closed)";
                    }
                    supervisor::reloading();
                    logging::reopen();
                    on_hangup();
                    supervisor::reloaded();
                }
            }
        }
    }
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| failure!(Other: "cannot listen for signals: {error}"))
}

async fn hung_up(hangup: &mut Option<Signal>) {
    match hangup {
        Some(signal) => {
            signal.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// Reads standard input to its end on a detached thread.
fn watch_stdin() -> Result<oneshot::Receiver<()>, Failure> {
    let (ended, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
            // The receiver is gone if the server has already stopped.
            let _ = ended.send(());
        })
        .map_err(|error| failure!(Other: "cannot start a thread: {error}"))?;
    Ok(receiver)
}

/// Resolves when standard input ends. Later calls never resolve.
async fn told(ended: &mut Option<oneshot::Receiver<()>>) {
    match ended {
        Some(receiver) => {
            let _ = receiver.await;
            *ended = None;
        }
        None => std::future::pending().await,
    }
}
