//! A proxy between the clients and one server, which breaks their connections when told to.
//!
//! It listens exactly while the server is up and clients are not to be refused, so that they see what
//! the operating system does then. It forwards frames, and knows which reply belongs to which request,
//! so that a fault strikes the request it was meant for. What is not ZooKeeper's protocol, or a
//! four-letter word, passes as it is.

mod connection;
mod conversation;
mod faults;
mod link;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::SessionId;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) use self::faults::Action;
pub use self::faults::{Corruption, Fault, Which};
pub use self::link::{Link, LinkState};

use self::faults::Faults;
use crate::port::Port;
use crate::runtime::RuntimeHandle;

/// The treatment of all connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The server's own client port; `None` while it is down.
    pub(crate) upstream: Option<SocketAddr>,
    pub(crate) refuses: bool,
    pub(crate) hangs: bool,
    pub(crate) delay: Duration,
    /// Counts the cuts: a connection from before the last one is to end.
    pub(crate) cuts: u64,
}

impl Settings {
    /// Where to, if clients are to get through.
    fn way(&self) -> Option<SocketAddr> {
        self.upstream.filter(|_| !self.refuses)
    }
}

/// The client port that a test sees. Clones are the same one.
#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    shared: Arc<Shared>,
    pub(crate) runtime: RuntimeHandle,
}

#[derive(Debug)]
struct Shared {
    port: Port,
    settings: watch::Sender<Settings>,
    /// The settings that are in effect, and whether the port is listening.
    applied: watch::Sender<(Settings, bool)>,
    faults: Faults,
    /// The sessions of the clients that are connected, one for each connection.
    sessions: watch::Sender<Vec<SessionId>>,
}

impl Shared {
    fn new(port: Port) -> Arc<Self> {
        Arc::new(Self {
            port,
            settings: watch::Sender::default(),
            applied: watch::Sender::default(),
            faults: Faults::default(),
            sessions: watch::Sender::default(),
        })
    }

    /// Waits until the port has been opened or closed as the settings require. Returns true if it is listening.
    async fn until_applied(&self) -> bool {
        let wanted = self.settings.borrow().way();
        let mut applied = self.applied.subscribe();
        let applied = applied.wait_for(|(now, _)| now.way() == wanted).await;
        applied.is_ok_and(|applied| applied.1)
    }
}

impl Proxy {
    /// Begins, with a server that is down.
    pub(crate) fn start(port: Port, runtime: RuntimeHandle) -> Self {
        let shared = Shared::new(port);
        runtime.spawn(accept(Arc::clone(&shared)));
        Self { shared, runtime }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.shared.port.address()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Settings)) {
        self.shared.settings.send_modify(change);
    }

    /// Changes what decides whether it listens, and waits until it does so.
    pub(crate) async fn listen(&self, change: impl FnOnce(&mut Settings)) {
        self.change(change);
        self.shared.until_applied().await;
    }

    pub(crate) fn strike(&self, which: Which, action: Action) -> Fault {
        self.shared.faults.arm(which, action, self.runtime.clone())
    }

    pub(crate) fn serves(&self, session: SessionId) -> bool {
        self.shared.sessions.borrow().contains(&session)
    }

    /// Resolves when a client with this session is connected. Cancel safe.
    pub(crate) async fn until_serving(&self, session: SessionId) {
        let mut sessions = self.shared.sessions.subscribe();
        // The sender is ours.
        sessions
            .wait_for(|sessions| sessions.contains(&session))
            .await
            .ok();
    }

    pub(crate) fn disarm(&self) {
        self.shared.faults.clear();
    }
}

/// Listens whenever clients are to get through, and serves them.
async fn accept(shared: Arc<Shared>) {
    let mut settings = shared.settings.subscribe();
    let mut connections = JoinSet::new();
    let mut listener: Option<TcpListener> = None;
    loop {
        let now = *settings.borrow_and_update();
        if now.way().is_none() {
            listener = None;
        } else if listener.is_none() {
            // The port is ours: nobody else can listen there.
            listener = shared.port.listen().ok();
        }
        shared.applied.send_replace((now, listener.is_some()));
        tokio::select! {
            biased;
            // The sender is in `shared`.
            _ = settings.changed() => {}
            Some(_) = connections.join_next() => {}
            client = accept_from(listener.as_ref()) => if let Some(client) = client {
                // As it stands now: a later cut is to end it.
                let serving = connection::serve(Arc::clone(&shared), client);
                connections.spawn(serving);
            },
        }
    }
}

/// The next client, if anybody listens; pauses when the process has run out of file descriptors.
async fn accept_from(listener: Option<&TcpListener>) -> Option<TcpStream> {
    const PAUSE: Duration = Duration::from_millis(10);
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    match listener.accept().await {
        Ok((client, _)) => Some(client),
        Err(_) => {
            tokio::time::sleep(PAUSE).await;
            None
        }
    }
}
