//! An in-process ensemble, and the operations that involve all of its servers.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use quorate_protocol::SessionId;
use tempfile::TempDir;

use crate::Error;
use crate::builder::Builder;
use crate::ensemble_state::EnsembleState;
use crate::host::Host;
use crate::runtime::RuntimeThread;
use crate::server::Server;

/// The delay before retrying an operation on the leader.
const RETRY: Duration = Duration::from_millis(10);

/// An in-process ensemble, with a fault-injecting proxy in front of each server.
///
/// Dropping it stops every server and deletes their files.
#[derive(Debug)]
pub struct Ensemble {
    /// Dropped first, so that no more servers start and no clients are served.
    pub(crate) _runtime: RuntimeThread,
    /// Ordered by id, starting at 1.
    pub(crate) servers: Vec<Server>,
    pub(crate) state: EnsembleState,
    /// Removed last.
    pub(crate) _folder: TempDir,
}

impl Ensemble {
    /// Starts `servers` servers and waits until they are serving clients.
    ///
    /// # Errors
    ///
    /// [`Error`] if a port, thread or directory cannot be allocated, or startup times out.
    pub async fn start(servers: usize) -> Result<Self, Error> {
        Self::builder().servers(servers).start().await
    }

    /// Returns a builder for setting options before starting.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Starts all servers concurrently, because they need each other to form a quorum.
    pub(crate) async fn start_all(&self) -> Result<(), Error> {
        let launches: Vec<_> = self.servers.iter().map(Server::launch).collect();
        let first = Arc::clone(&self.servers[0].host);
        let state = self.state.clone();
        let ids: Vec<u64> = self.servers.iter().map(Server::id).collect();
        let started = async move {
            try_join_all(launches).await?;
            // Earlier elections found no quorum, and the servers would wait for a timeout before
            // retrying.
            first.stand_for_election();
            try_join_all(ids.into_iter().map(|id| state.ready(id))).await?;
            Ok(())
        };
        self.run("the ensemble to start".to_owned(), started).await
    }

    /// Returns the connect string, such as `127.0.0.1:41234,127.0.0.1:41237`. It does not change
    /// across restarts or faults.
    pub fn connect_string(&self) -> String {
        let addresses: Vec<String> = self.servers.iter().map(Server::connect_string).collect();
        addresses.join(",")
    }

    /// Returns the server with this id.
    ///
    /// # Panics
    ///
    /// Panics if there is no such server. Ids start at 1.
    #[track_caller]
    pub fn server(&self, id: u64) -> &Server {
        let server = self.servers.iter().find(|server| server.id() == id);
        match server {
            Some(server) => server,
            None => panic!(
                "there is no server {id}: the ids are 1 to {}",
                self.servers.len()
            ),
        }
    }

    /// Returns all servers, including those that are down.
    pub fn servers(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter()
    }

    /// Returns the leader's id, or `None` if there is no leader. A server that is partitioned from
    /// the quorum does not count, even if it still considers itself the leader.
    pub fn leader(&self) -> Option<u64> {
        self.state.leader()
    }

    /// Waits until there is a leader and returns its id.
    ///
    /// # Errors
    ///
    /// [`Error::Late`] if no quorum forms in time.
    pub async fn wait_for_leader(&self) -> Result<u64, Error> {
        let state = self.state.clone();
        let led = async move { Ok(state.led().await) };
        self.run("a leader to be elected".to_owned(), led).await
    }

    /// Returns the server that the client with this session is connected to.
    pub fn server_of(&self, session: impl Into<i64>) -> Option<&Server> {
        let session = session.into();
        self.servers.iter().find(|server| server.serves(session))
    }

    /// Expires a session as if its timeout had elapsed: its ephemeral znodes are deleted and its
    /// client is notified.
    ///
    /// On return, the leader and every server connected to it have applied the expiry. Does nothing
    /// if the session has already ended.
    ///
    /// # Errors
    ///
    /// [`Error::NoSession`] if `session` is 0, or [`Error::Late`] if there is no quorum.
    pub async fn expire(&self, session: impl Into<i64>) -> Result<(), Error> {
        let session = SessionId::new(session.into()).ok_or(Error::NoSession)?;
        let state = self.state.clone();
        let hosts = self.servers.iter();
        let hosts = hosts.map(|server| (server.id, Arc::clone(&server.host)));
        let hosts: BTreeMap<u64, Arc<Host>> = hosts.collect();
        let expired = async move {
            let (leader, zxid) = loop {
                let leader = state.led().await;
                let expired = tokio::select! {
                    expired = hosts[&leader].expire(session) => expired,
                    () = state.led_otherwise(leader) => None,
                };
                if let Some(zxid) = expired {
                    break (leader, zxid);
                }
                // A new leader needs a round trip before it can expire sessions.
                tokio::time::sleep(RETRY).await;
            };
            let others = state.reached_from(leader);
            join_all(others.iter().map(|other| hosts[other].reach(zxid))).await;
            Ok(())
        };
        self.run(format!("session {session} to expire"), expired)
            .await
    }

    /// Partitions the servers in `some` from those in `others`, immediately and in both directions.
    /// Clients can still reach every server. Partitions accumulate until [`Ensemble::heal`].
    ///
    /// # Panics
    ///
    /// Panics if an id does not belong to a server.
    #[track_caller]
    pub fn partition(&self, some: &[u64], others: &[u64]) {
        for id in some.iter().chain(others) {
            self.server(*id);
        }
        self.state.part(some, others);
    }

    /// Removes all partitions between servers.
    pub fn heal(&self) {
        self.state.heal();
    }

    async fn run<T: Send + 'static>(
        &self,
        what: String,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        // All servers' proxies share one runtime, so any handle works.
        self.servers[0].proxy.runtime.run(what, work).await
    }
}

/// A standalone in-process server, sufficient for most tests.
///
/// It dereferences to [`Server`], so all server and connection faults are available.
#[derive(Debug)]
pub struct TestServer {
    ensemble: Ensemble,
}

impl TestServer {
    /// Starts a server and waits until it is serving clients.
    ///
    /// # Errors
    ///
    /// [`Error`] if a port, thread or directory cannot be allocated, or startup times out.
    pub async fn start() -> Result<Self, Error> {
        let ensemble = Ensemble::start(1).await?;
        Ok(Self { ensemble })
    }

    /// Expires a session immediately. See [`Ensemble::expire`].
    ///
    /// # Errors
    ///
    /// Same as [`Ensemble::expire`].
    pub async fn expire(&self, session: impl Into<i64>) -> Result<(), Error> {
        self.ensemble.expire(session).await
    }
}

impl Deref for TestServer {
    type Target = Server;

    fn deref(&self) -> &Server {
        self.ensemble.server(1)
    }
}
