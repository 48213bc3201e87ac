//! One server of an ensemble, as a test sees it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::SessionId;

use crate::Error;
use crate::ensemble_state::EnsembleState;
use crate::host::Host;
use crate::port::Port;
use crate::proxy::{Action, Corruption, Fault, Proxy, Settings, Which};

/// One server of an [`crate::Ensemble`], with methods to stop it and inject faults.
///
/// Connection faults affect only client connections to this server, and persist across its
/// restarts.
#[derive(Debug)]
pub struct Server {
    pub(crate) id: u64,
    pub(crate) host: Arc<Host>,
    pub(crate) proxy: Proxy,
    pub(crate) state: EnsembleState,
    /// Its peers find it there.
    pub(crate) _peer_ports: [Port; 2],
}

impl Server {
    /// Returns the server's id, starting at 1.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the address for clients, which does not change across restarts.
    pub fn address(&self) -> SocketAddr {
        self.proxy.address()
    }

    /// Returns [`Server::address`] as a connect string, such as `127.0.0.1:41234`.
    pub fn connect_string(&self) -> String {
        self.address().to_string()
    }

    /// Returns true if the server has been started and not stopped or killed since.
    pub fn is_running(&self) -> bool {
        self.state.status(self.id).is_up()
    }

    /// Shuts the server down gracefully and waits until it has exited. It hands over leadership,
    /// disconnects its clients and closes its log.
    ///
    /// # Errors
    ///
    /// [`Error::NotRunning`].
    pub async fn stop(&self) -> Result<(), Error> {
        self.end(true).await
    }

    /// Kills the server abruptly, as with `SIGKILL`, closing all its connections. Acknowledged
    /// writes are on disk; pending responses are never sent.
    ///
    /// # Errors
    ///
    /// [`Error::NotRunning`].
    pub async fn kill(&self) -> Result<(), Error> {
        self.end(false).await
    }

    async fn end(&self, in_order: bool) -> Result<(), Error> {
        let (host, proxy) = (Arc::clone(&self.host), self.proxy.clone());
        let ended = async move {
            host.end(in_order).await?;
            let down = |settings: &mut Settings| {
                settings.upstream = None;
                // In order, clients have been told.
                settings.cuts += u64::from(!in_order);
            };
            proxy.listen(down).await;
            Ok(())
        };
        self.run("end", ended).await
    }

    async fn run(
        &self,
        what: &str,
        work: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) -> Result<(), Error> {
        let what = format!("server {} to {what}", self.id);
        self.proxy.runtime.run(what, work).await
    }

    /// Restarts the server with the same address and data. Waits until it serves clients or, if no
    /// quorum is possible, only until it is up.
    ///
    /// # Errors
    ///
    /// [`Error::Running`], or the reason startup failed.
    pub async fn start(&self) -> Result<(), Error> {
        let launched = self.launch();
        let (state, id) = (self.state.clone(), self.id);
        let started = async move {
            launched.await?;
            if state.has_majority(id) {
                state.ready(id).await?;
            }
            Ok(())
        };
        self.run("start", started).await
    }

    /// Starts it, and has clients find it. Not to be polled on the test's own runtime.
    pub(crate) fn launch(
        &self,
    ) -> impl Future<Output = Result<(), Error>> + Send + use<> + 'static {
        let (host, proxy) = (Arc::clone(&self.host), self.proxy.clone());
        async move {
            let address = host.start().await?;
            proxy
                .listen(|settings| settings.upstream = Some(address))
                .await;
            Ok(())
        }
    }

    /// Pauses the server, as with `SIGSTOP`: its connections stay open but silent, and its peers
    /// continue without it. A frozen server can still be stopped or killed.
    ///
    /// # Errors
    ///
    /// [`Error::NotRunning`].
    pub async fn freeze(&self) -> Result<(), Error> {
        let host = Arc::clone(&self.host);
        self.run("freeze", async move { host.freeze().await }).await
    }

    /// Resumes the server after [`Server::freeze`].
    pub fn thaw(&self) {
        self.host.thaw();
    }

    /// Waits until the server has caught up with its peers since it was last started. A server that
    /// caught up and was later partitioned still counts as ready.
    ///
    /// # Errors
    ///
    /// [`Error::NotRunning`], or [`Error::Late`] if there is no quorum.
    pub async fn wait_until_ready(&self) -> Result<(), Error> {
        let (state, server) = (self.state.clone(), self.id);
        if !self.is_running() {
            return Err(Error::NotRunning { server });
        }
        let ready = async move { state.ready(server).await };
        self.run("serve", ready).await
    }

    /// Returns true if a client with this session is connected to the server. May remain true
    /// briefly after the connection is cut.
    pub fn serves(&self, session: impl Into<i64>) -> bool {
        SessionId::new(session.into()).is_some_and(|session| self.proxy.serves(session))
    }

    /// Waits until a client with this session is connected to the server.
    ///
    /// # Errors
    ///
    /// [`Error::NoSession`] if `session` is 0, or [`Error::Late`] if the client does not connect in
    /// time.
    pub async fn wait_until_it_serves(&self, session: impl Into<i64>) -> Result<(), Error> {
        let session = SessionId::new(session.into()).ok_or(Error::NoSession)?;
        let proxy = self.proxy.clone();
        let served = async move {
            proxy.until_serving(session).await;
            Ok(())
        };
        self.run(&format!("serve session {session}"), served).await
    }

    /// Closes all client connections, even with requests in flight. Clients can reconnect
    /// immediately.
    pub fn cut_connections(&self) {
        self.proxy.change(|settings| settings.cuts += 1);
    }

    /// Starts or stops refusing new connections, as if nothing were listening. Existing connections
    /// stay open; see [`Server::cut_connections`].
    pub async fn refuse_connections(&self, refuses: bool) {
        self.proxy
            .listen(|settings| settings.refuses = refuses)
            .await;
    }

    /// Starts or stops stalling all client traffic. Clients can still connect, but bytes are held
    /// in both directions and delivered when the hang ends.
    pub fn hang(&self, hangs: bool) {
        self.proxy.change(|settings| settings.hangs = hangs);
    }

    /// Adds `delay` of latency in each direction. Zero removes it.
    pub fn delay(&self, delay: Duration) {
        self.proxy.change(|settings| settings.delay = delay);
    }

    /// Fails the next matching request with
    /// [`SystemError`](quorate_protocol::ErrorCode::SystemError), as a server with a full disk
    /// would. The request is not applied, but the client cannot tell that from the error.
    ///
    /// Not supported for [`Which::Handshake`], whose response has no error code.
    pub fn refuse_next(&self, which: impl Into<Which>) -> Fault {
        self.proxy.strike(which.into(), Action::Refuse)
    }

    /// Closes the connection on the next matching request, before the server sees it. The request
    /// is not applied, but the client cannot tell. Earlier requests get their responses first.
    pub fn cut_before_next(&self, which: impl Into<Which>) -> Fault {
        self.proxy.strike(which.into(), Action::CutBefore)
    }

    /// Lets the server process the next matching request, then closes the connection instead of
    /// delivering the response. The request takes effect, but the client cannot tell. Earlier
    /// responses and notifications are delivered.
    pub fn cut_after_commit(&self, which: impl Into<Which>) -> Fault {
        self.proxy.strike(which.into(), Action::CutAfter)
    }

    /// Lets the next matching request through unchanged, so that a fault armed after this one hits
    /// the following request. Use it to inject a fault at each step of a sequence in turn.
    pub fn pass_next(&self, which: impl Into<Which>) -> Fault {
        self.proxy.strike(which.into(), Action::Pass)
    }

    /// Lets the server process the next matching request but never delivers its response. Other
    /// traffic is unaffected.
    pub fn withhold_reply(&self, which: impl Into<Which>) -> Fault {
        self.proxy.strike(which.into(), Action::Withhold)
    }

    /// Corrupts the response to the next matching request.
    pub fn corrupt_reply(&self, which: impl Into<Which>, corruption: Corruption) -> Fault {
        self.proxy.strike(which.into(), Action::Corrupt(corruption))
    }

    /// Clears this server's connection faults: refusals, delays, hangs and armed faults.
    pub async fn heal_connections(&self) {
        self.proxy.disarm();
        let heal = |settings: &mut Settings| {
            (settings.refuses, settings.hangs, settings.delay) = (false, false, Duration::ZERO);
        };
        self.proxy.listen(heal).await;
    }
}
