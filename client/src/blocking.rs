//! A blocking client, for code without `async`.
//!
//! The client runs on its own single-worker Tokio runtime. Common operations have blocking methods;
//! [`Client::wait`] runs any other operation of the [asynchronous client](crate::Client).
//!
//! ```no_run
//! use quorate_client::blocking::Client;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let client = Client::connect("localhost:2181")?;
//!     client.wait(|client| client.create("/greeting", b"hello").ephemeral())?;
//!     let (data, _) = client.get("/greeting")?;
//!     assert_eq!(&data[..], b"hello");
//!     client.close();
//!     Ok(())
//! }
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::Stat;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::timeout;

use crate::builder::{ClientBuilder, ConnectError};
use crate::error::Error;
use crate::operation::Created;
use crate::watch::{End, Event, Item};

/// How long dropping the last client may take: the session's end is told to a server.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);

/// A blocking client for one session, shared by all clones.
///
/// Dropping the last clone closes the session, which can block for up to a second if no server
/// responds.
///
/// Do not call these methods from asynchronous code: the runtime panics.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    client: crate::Client,
    /// Taken by the drop.
    runtime: Option<Runtime>,
}

impl Inner {
    fn block_on<F: Future>(&self, future: F) -> F::Output {
        match &self.runtime {
            Some(runtime) => runtime.block_on(future),
            None => unreachable!("the runtime is there until the drop"),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else {
            return;
        };
        let client = self.client.clone();
        let end = move |runtime: Runtime| {
            let closed = client.close();
            runtime.block_on(async { timeout(DROP_TIMEOUT, closed).await.ok() });
            runtime.shutdown_background();
        };
        if Handle::try_current().is_err() {
            return end(runtime);
        }
        // Asynchronous code must not block: a thread of its own does.
        let runtime = Arc::new(Mutex::new(Some(runtime)));
        let handed_over = Arc::clone(&runtime);
        let ending = std::thread::Builder::new().name("quorate-client-end".to_owned());
        let started = ending.spawn(move || {
            let runtime = handed_over.lock().take();
            if let Some(runtime) = runtime {
                end(runtime);
            }
        });
        if started.is_err()
            && let Some(runtime) = runtime.lock().take()
        {
            // The session ends by its timeout.
            runtime.shutdown_background();
        }
    }
}

/// An error from creating a blocking client.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The client's runtime could not be started.
    #[error("cannot start the client's runtime: {0}")]
    Runtime(#[from] std::io::Error),
    /// The client could not connect.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

impl Client {
    /// Connects with default options. See [`crate::Client::connect`].
    ///
    /// # Errors
    ///
    /// [`StartError`].
    pub fn connect(connect_string: &str) -> Result<Self, StartError> {
        Self::build(crate::Client::builder(connect_string))
    }

    /// Connects with the options set on `builder`.
    ///
    /// # Errors
    ///
    /// [`StartError`].
    pub fn build(builder: ClientBuilder) -> Result<Self, StartError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("quorate-client")
            .enable_all()
            .build()?;
        let client = runtime.block_on(builder.connect())?;
        Ok(Self {
            inner: Arc::new(Inner {
                client,
                runtime: Some(runtime),
            }),
        })
    }

    /// Returns the underlying asynchronous client.
    pub fn client(&self) -> &crate::Client {
        &self.inner.client
    }

    /// Runs any operation of the asynchronous client and blocks until it completes.
    ///
    /// # Errors
    ///
    /// Returns the operation's error.
    pub fn wait<O: IntoFuture>(&self, operation: impl FnOnce(&crate::Client) -> O) -> O::Output {
        self.inner.block_on(async {
            // Inside, because some operations begin a task when they are made.
            operation(&self.inner.client).into_future().await
        })
    }

    /// Reads a znode's data and stat. See [`crate::Client::get`].
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn get(&self, path: &str) -> Result<(Bytes, Stat), Error> {
        self.wait(|client| client.get(path))
    }

    /// Reads a znode's stat, or `None` if it does not exist. See [`crate::Client::exists`].
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn exists(&self, path: &str) -> Result<Option<Stat>, Error> {
        self.wait(|client| client.exists(path))
    }

    /// Lists a znode's children. See [`crate::Client::children`].
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn children(&self, path: &str) -> Result<(Vec<String>, Stat), Error> {
        self.wait(|client| client.children(path))
    }

    /// Creates a persistent znode. See [`crate::Client::create`].
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn create(&self, path: &str, data: impl AsRef<[u8]>) -> Result<Created, Error> {
        self.wait(|client| client.create(path, data))
    }

    /// Replaces a znode's data. See [`crate::Client::set`].
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn set(&self, path: &str, data: impl AsRef<[u8]>) -> Result<Stat, Error> {
        self.wait(|client| client.set(path, data))
    }

    /// Deletes a znode that has no children. See [`crate::Client::delete`].
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn delete(&self, path: &str) -> Result<(), Error> {
        self.wait(|client| client.delete(path))
    }

    /// Sets a persistent watch on a znode. The returned iterator blocks until the next event and
    /// ends when the session ends.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn watch(&self, path: &str) -> Result<Watch, Error> {
        let stream = self.wait(|client| client.watch(path))?;
        Ok(Watch {
            stream,
            inner: Arc::clone(&self.inner),
        })
    }

    /// Blocks until a one-shot watch fires.
    ///
    /// # Errors
    ///
    /// [`End`].
    pub fn wait_for(&self, watcher: crate::watch::Watcher) -> Result<Event, End> {
        self.inner.block_on(watcher)
    }

    /// Closes the session and blocks until it has ended. See [`crate::Client::close`].
    pub fn close(self) {
        self.inner.block_on(self.inner.client.clone().close());
    }
}

/// A blocking iterator over the events of a persistent watch.
#[derive(Debug)]
pub struct Watch {
    stream: crate::watch::WatchStream,
    inner: Arc<Inner>,
}

impl Iterator for Watch {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        self.inner.block_on(self.stream.next()).ok()
    }
}
