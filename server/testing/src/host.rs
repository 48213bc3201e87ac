//! Runs one server on its own thread and runtime.
//!
//! Killing the server drops that runtime: its tasks are aborted, its sockets are closed, and it
//! neither transfers leadership nor writes anything more. Data already passed to the operating
//! system survives, as after a `SIGKILL`.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use quorate_protocol::{SessionId, Zxid};
use quorate_server::config::FullConfig;
use quorate_server::environment::Environment;
use quorate_server::{Server, StartError};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use crate::Error;
use crate::ensemble_state::{EnsembleState, Status};
use crate::runtime::RuntimeThread;

/// An operation for a running server to execute on its own thread.
type Order = Box<dyn for<'a> FnOnce(&'a Server) -> BoxFuture<'a, ()> + Send>;

/// One server, up or down.
#[derive(Debug)]
pub(crate) struct Host {
    id: u64,
    config: FullConfig,
    state: EnsembleState,
    /// Set while the server is frozen; dropping it resumes the server. Dropped before the thread,
    /// which could not exit otherwise.
    frozen: Mutex<Option<std::sync::mpsc::Sender<()>>>,
    running: Mutex<Option<Running>>,
    /// Held while the server is being started, stopped or frozen.
    transition: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Running {
    /// Dropping this sender makes the server shut down gracefully.
    orders: mpsc::UnboundedSender<Order>,
    thread: RuntimeThread,
}

impl Host {
    pub(crate) fn new(id: u64, mut config: FullConfig, state: EnsembleState) -> Arc<Self> {
        // Clients connect through the proxy.
        config.config.client_address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Arc::new(Self {
            id,
            config,
            state,
            frozen: Mutex::default(),
            running: Mutex::default(),
            transition: tokio::sync::Mutex::default(),
        })
    }

    /// Starts the server and returns the address of its client port.
    pub(crate) async fn start(&self) -> Result<SocketAddr, Error> {
        let _transition = self.transition.lock().await;
        let server = self.id;
        if self.state.status(server).is_up() {
            return Err(Error::Running { server });
        }
        // The previous run may have exited on its own.
        drop(self.running.lock().take());
        let (orders, taken) = mpsc::unbounded_channel();
        let (started, has_started) = oneshot::channel();
        let (config, state) = (self.config.clone(), self.state.clone());
        let life = live(server, config, state, started, taken);
        let thread = RuntimeThread::start(format!("quorate-server-{server}"), life);
        let thread = thread.map_err(Error::Thread)?;
        let started = has_started.await.map_err(|_| Error::Ended { server })?;
        let address = started.map_err(|source| Error::Start { server, source })?;
        *self.running.lock() = Some(Running { orders, thread });
        Ok(address)
    }

    /// Stops the server. With `in_order`, it shuts down gracefully: it transfers leadership,
    /// disconnects clients and closes the log. Otherwise it is killed.
    pub(crate) async fn end(&self, in_order: bool) -> Result<(), Error> {
        let _transition = self.transition.lock().await;
        self.check_up()?;
        let running = self.running.lock().take();
        if let Some(Running { orders, mut thread }) = running {
            if !in_order {
                thread.stop();
            }
            drop(orders);
            // Thaw only now, so that a frozen server sees the stop request first.
            self.thaw();
            spawn_blocking(move || thread.join()).await.ok();
        }
        Ok(())
    }

    fn check_up(&self) -> Result<(), Error> {
        let server = self.id;
        let is_up = self.state.status(server).is_up();
        is_up.then_some(()).ok_or(Error::NotRunning { server })
    }

    /// Pauses the server's thread. Its sockets stay open, but are neither read nor written.
    pub(crate) async fn freeze(&self) -> Result<(), Error> {
        let _transition = self.transition.lock().await;
        self.check_up()?;
        if self.frozen.lock().is_some() {
            return Ok(());
        }
        let (goes_on, waits) = std::sync::mpsc::channel();
        let (said, has_said) = oneshot::channel();
        *self.frozen.lock() = Some(goes_on);
        self.state.note(self.id, |status| status.frozen = true);
        self.order(move |_| {
            said.send(()).ok();
            // Deliberately block the runtime's only thread until the sender is dropped.
            waits.recv().ok();
            Box::pin(ready(()))
        });
        let server = self.id;
        has_said.await.map_err(|_| Error::Ended { server })
    }

    /// Resumes a frozen server.
    pub(crate) fn thaw(&self) {
        if self.frozen.lock().take().is_some() {
            self.state.note(self.id, |status| status.frozen = false);
        }
    }

    /// Makes the server stand for election, unless there is a leader.
    pub(crate) fn stand_for_election(&self) {
        self.order(|server| Box::pin(server.stand_for_election()));
    }

    /// Makes the server expire a session. Returns `None` if it is not the leader or is down.
    pub(crate) async fn expire(&self, session: SessionId) -> Option<Zxid> {
        self.ask(move |server| Box::pin(server.expire_session(session)))
            .await?
            .ok()?
    }

    /// Resolves when the server has applied `zxid`, or is down.
    pub(crate) async fn reach(&self, zxid: Zxid) {
        // If the server is starting, wait until it is up.
        drop(self.transition.lock().await);
        self.ask(move |server| Box::pin(server.reach(zxid))).await;
    }

    /// Runs `work` on the server and returns its result, or `None` if the server is down. The work
    /// is cancelled if the caller stops waiting.
    async fn ask<T: Send + 'static>(
        &self,
        work: impl for<'a> FnOnce(&'a Server) -> BoxFuture<'a, T> + Send + 'static,
    ) -> Option<T> {
        let (mut answer, answered) = oneshot::channel();
        self.order(move |server| {
            Box::pin(async move {
                tokio::select! {
                    () = answer.closed() => {}
                    done = work(server) => drop(answer.send(done)),
                }
            })
        });
        answered.await.ok()
    }

    /// Queues an operation. Has no effect if the server has stopped.
    fn order(&self, order: impl for<'a> FnOnce(&'a Server) -> BoxFuture<'a, ()> + Send + 'static) {
        if let Some(running) = &*self.running.lock() {
            running.orders.send(Box::new(order)).ok();
        }
    }
}

/// Marks a server as down when dropped.
struct MarkDown(u64, EnsembleState);

impl Drop for MarkDown {
    fn drop(&mut self) {
        self.1.note(self.0, |status| *status = Status::default());
    }
}

/// Runs a server, updating its status and executing orders, until it is stopped or exits.
async fn live(
    id: u64,
    config: FullConfig,
    state: EnsembleState,
    started: oneshot::Sender<Result<SocketAddr, StartError>>,
    mut orders: mpsc::UnboundedReceiver<Order>,
) {
    let _gone = MarkDown(id, state.clone());
    let server =
        match Server::start_with(Environment::system(), config, state.links().clone()).await {
            Ok(server) => server,
            Err(error) => return drop(started.send(Err(error))),
        };
    let address = server.client_address();
    state.note(id, |status| status.client_address = Some(address));
    started.send(Ok(address)).ok();
    {
        let ready: BoxFuture<'_, ()> = Box::pin(async {
            server.voting().await;
            state.note(id, |status| status.ready = true);
        });
        let mut work = FuturesUnordered::from_iter([ready]);
        let follow = server.follow_leadership(|term| state.note(id, |status| status.leads = term));
        tokio::pin!(follow);
        loop {
            tokio::select! {
                biased;
                order = orders.recv() => match order {
                    Some(order) => work.push(order(&server)),
                    None => break,
                },
                () = &mut follow => return,
                Some(()) = work.next() => {}
            }
        }
    }
    // Acknowledged entries are durable even if the log does not close cleanly.
    server.shutdown().await.ok();
}
