//! What ends a server or has it read its files again.

use std::io::IsTerminal;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::{Failure, logging, supervisor};

/// What ends the process in order: SIGTERM and SIGINT (Ctrl-C), and the end of standard input, where that
/// counts as one.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// Where it does not end the process.
    hangup: Option<Signal>,
    /// Standard input was a terminal at the start.
    on_terminal: bool,
    /// Until it has been told of.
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

    /// SIGHUP has many servers read their files again, and ends none of them.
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

    /// As [`Signals::next`], with `on_hangup` called for each that does not end the process.
    pub(super) async fn next_but_for_hangups(&mut self, on_hangup: impl Fn()) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                () = told(&mut self.input_ended) => return "end of standard input",
                () = hung_up(&mut self.hangup) => {
                    // Whoever closes the window wants an end of what runs in it.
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

/// Reads standard input to its end, on a thread that nobody waits for.
fn watch_stdin() -> Result<oneshot::Receiver<()>, Failure> {
    let (ended, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
            // Nobody listens any more once the server has stopped.
            let _ = ended.send(());
        })
        .map_err(|error| failure!(Other: "cannot start a thread: {error}"))?;
    Ok(receiver)
}

/// Once.
async fn told(ended: &mut Option<oneshot::Receiver<()>>) {
    match ended {
        Some(receiver) => {
            let _ = receiver.await;
            *ended = None;
        }
        None => std::future::pending().await,
    }
}
