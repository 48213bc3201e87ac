//! A thread with its own tokio runtime. Each server has one, and the rest of an ensemble shares
//! one.
//!
//! A test's runtime may be blocked, single-threaded, on a paused clock or not tokio at all, so
//! nothing here depends on it. Work that a test awaits runs on this thread, as do its timeouts.

use std::io;
use std::panic::resume_unwind;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::Error;

/// How long shutdown waits for work that it cannot interrupt, such as file I/O.
const LAST_WORK: Duration = Duration::from_secs(10);

/// A runtime thread. Dropping it stops the thread and all of its tasks.
#[derive(Debug)]
pub(crate) struct RuntimeThread {
    handle: Handle,
    /// Dropping this sender stops the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl RuntimeThread {
    /// Starts a thread that runs until `life` completes or the thread is stopped.
    pub(crate) fn start(
        name: String,
        life: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Self> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = thread::Builder::new().name(name).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    // The sender never sends; it is only dropped.
                    _ = stopped => {}
                    () = life => {}
                }
            });
            runtime.shutdown_timeout(LAST_WORK);
        })?;
        Ok(Self {
            handle,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// Returns a handle that uses `patience` as the timeout of each operation.
    pub(crate) fn handle(&self, patience: Duration) -> RuntimeHandle {
        let handle = self.handle.clone();
        RuntimeHandle { handle, patience }
    }

    /// Signals the thread to stop without finishing its tasks.
    pub(crate) fn stop(&mut self) {
        self.stop = None;
    }

    /// Blocks until the thread has exited.
    pub(crate) fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            // A panic was already printed, and was propagated by `run` or shows up as a server that
            // is down.
            let _ = thread.join();
        }
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        self.stop();
        self.join();
    }
}

/// A handle for spawning tasks, which run until the [`RuntimeThread`] is dropped.
#[derive(Clone, Debug)]
pub(crate) struct RuntimeHandle {
    handle: Handle,
    patience: Duration,
}

impl RuntimeHandle {
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn(work);
    }

    /// Runs `work` and cancels it on timeout; `what` describes it in the error. The work continues
    /// if the caller stops waiting.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        what: String,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let patience = self.patience;
        let bounded = async move { timeout(patience, work).await };
        match self
            .handle
            .spawn(bounded)
            .await
            .map_err(|error| error.try_into_panic())
        {
            Ok(Ok(done)) => done,
            Err(Ok(panic)) => resume_unwind(panic),
            // The work timed out, or the thread exited while the caller was waiting.
            Ok(Err(_)) | Err(Err(_)) => Err(Error::Late { what, patience }),
        }
    }
}
