//! One server, on a thread and a runtime of its own.
//!
//! To kill it is to drop that runtime: every task of the server is gone where it stood, its sockets
//! are closed, nothing is handed over or written any more. What the operating system was given stays,
//! as after a `SIGKILL`.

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

/// What a running server is to do, on its own thread.
type Order = Box<dyn for<'a> FnOnce(&'a Server) -> BoxFuture<'a, ()> + Send>;

/// One server, up or down.
#[derive(Debug)]
pub(crate) struct Host {
    id: u64,
    config: FullConfig,
    state: EnsembleState,
    /// Set while it is frozen: dropping it lets the server go on. Dropped before the thread, which could
    /// not end.
    frozen: Mutex<Option<std::sync::mpsc::Sender<()>>>,
    running: Mutex<Option<Running>>,
    /// Held while it is started or stopped.
    transition: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Running {
    /// Their end has the server stop in order.
    orders: mpsc::UnboundedSender<Order>,
    thread: RuntimeThread,
}

impl Host {
    pub(crate) fn new(id: u64, mut config: FullConfig, state: EnsembleState) -> Arc<Self> {
        // Clients come by way of the proxy.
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

    /// Starts the server; returns where its client port is.
    pub(crate) async fn start(&self) -> Result<SocketAddr, Error> {
        let _transition = self.transition.lock().await;
        let server = self.id;
        if self.state.status(server).is_up() {
            return Err(Error::Running { server });
        }
        // It may have ended by itself.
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

    /// Ends the server: in order, so that what it leads is handed over, clients are disconnected and the
    /// log is closed, or where it stands.
    pub(crate) async fn end(&self, in_order: bool) -> Result<(), Error> {
        let _transition = self.transition.lock().await;
        self.check_up()?;
        let running = self.running.lock().take();
        if let Some(Running { orders, mut thread }) = running {
            if !in_order {
                thread.stop();
            }
            drop(orders);
            // One that stands still has learned first that it is to end.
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

    /// Stops the server's thread where it is: its sockets stay, and nobody reads or writes them.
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
            // Blocks the only thread, as is meant. Nothing is ever sent.
            waits.recv().ok();
            Box::pin(ready(()))
        });
        let server = self.id;
        has_said.await.map_err(|_| Error::Ended { server })
    }

    /// Lets the server go on.
    pub(crate) fn thaw(&self) {
        if self.frozen.lock().take().is_some() {
            self.state.note(self.id, |status| status.frozen = false);
        }
    }

    /// Has the server stand for election, unless somebody leads.
    pub(crate) fn stand_for_election(&self) {
        self.order(|server| Box::pin(server.stand_for_election()));
    }

    /// Has the server, as leader, end a session. `None` if it does not lead, or is down.
    pub(crate) async fn expire(&self, session: SessionId) -> Option<Zxid> {
        self.ask(move |server| Box::pin(server.expire_session(session)))
            .await?
            .ok()?
    }

    /// Resolves when the server has applied `zxid`, or is down.
    pub(crate) async fn reach(&self, zxid: Zxid) {
        // One that is being started counts once it is there.
        drop(self.transition.lock().await);
        self.ask(move |server| Box::pin(server.reach(zxid))).await;
    }

    /// What comes of an order; `None` if the server is down. Given up when nobody waits for it any more.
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

    /// Has no effect on a server that has ended.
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

/// The life of a server: keeps the state up to date and does what is ordered, until the server is to end,
/// or has ended.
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
    // A log that does not close in order has all the same what was acknowledged.
    server.shutdown().await.ok();
}
