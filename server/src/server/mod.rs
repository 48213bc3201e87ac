//! The lifecycle of one server, from startup to shutdown.

mod background;
pub mod environment;
mod replicated;
pub(crate) mod start;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{SessionId, Zxid};
use quorate_state::State;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::environment::Environment;
use self::replicated::Replicated;
use self::start::{PeerSide, Ready, Start, StartError};
use crate::clients::listener::ClientPort;
use crate::clients::socket::ClientSockets;
use crate::clients::startup_port::StartupPort;
use crate::config::{Config, FullConfig};
#[cfg(test)]
use crate::consensus::Consensus;
use crate::membership::bootstrap::contact::formation::{Misfit, Plan};
use crate::membership::record::MemberRecord;
use crate::membership::server_lines::known_addresses;
use crate::peers::Links;
use crate::raft::{Role, Stopped};
use crate::repair::bootstrap::first_start::end_permit;
use crate::replica::outbox::OutOfService;
use crate::security::audit::{Outcome, Record};
use crate::security::authentication::Authentication;
use crate::security::tls::{HttpTls, ServerTls, TlsError};
use crate::serving::capacity::CapacityGuard;
use crate::serving::drain::Drain;
use crate::serving::inside::Inside;
use crate::serving::kv::KvShared;
use crate::serving::memory::MemoryBudget;
use crate::serving::node::{Node, TRACE_MASK_DEFAULT};
use crate::serving::room::Others;
use crate::serving::session_throttle::SessionThrottle;
use crate::serving::slots::ConnectionSlots;
use crate::storage::{DataDir, StorageError};
use crate::system::random::Randomness;
use crate::system::tasks;
use crate::traffic::Traffic;

/// How long a leadership transfer may delay shutdown.
const TRANSFER_PATIENCE: Duration = Duration::from_secs(2);
/// How often a server that cannot serve asks its peers whether it is still a member.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A running server. [`Server::start_with`] creates one, and [`Server::shutdown`] stops it.
pub struct Server {
    pub(crate) node: Arc<Node>,
    _certificates: Arc<DropGuard>,
    /// Stops the tasks below.
    stop: CancellationToken,
    client_port: JoinHandle<()>,
    peer_side: PeerSide,
    background: TaskTracker,
    storage_failed: watch::Receiver<Option<StorageError>>,
    origin: Origin,
    /// Holds the directory locks until all other fields have been dropped.
    _data_dir: DataDir,
}

/// The arguments that a server was started with.
#[derive(Clone)]
struct Origin {
    environment: Environment,
    config: Config,
    links: Links,
    member_record: Option<MemberRecord>,
}

/// The client-facing addresses and TLS configuration, set up before the server opens its data.
struct ClientSide {
    address: SocketAddr,
    secure_address: Option<SocketAddr>,
    tls: ServerTls,
    http_tls: HttpTls,
    /// Keeps certificate reloading active, including while the server waits for its peers.
    certificates: Arc<DropGuard>,
}

impl Server {
    /// Starts a server: recovers the data on disk, then serves clients. The [crate documentation](crate) has an example.
    ///
    /// Pass [`Environment::system`] and `Links::default()`, unless a test replaces the clock, network or disk, or cuts links
    /// between servers. The client port is bound first, so a server that cannot get its port never touches the data.
    ///
    /// # Errors
    ///
    /// [`StartError`], whose message is one line that includes the remedy.
    pub async fn start_with(
        environment: Environment,
        config: FullConfig,
        links: Links,
    ) -> Result<Self, StartError> {
        let FullConfig { config, file } = config;
        Self::starting(Origin {
            environment,
            member_record: file.and_then(|file| MemberRecord::of(&config, &file)),
            config,
            links,
        })
        .await
    }

    /// Boxes the startup future. The body of an `async fn` is compiled by the crate that awaits it,
    /// and this one contains the whole server. Behind `dyn`, it is compiled once here for all
    /// programs and tests.
    #[inline(never)]
    fn starting(origin: Origin) -> Pin<Box<dyn Future<Output = Result<Self, StartError>> + Send>> {
        Box::pin(Self::open_and_start(origin))
    }

    async fn open_and_start(mut origin: Origin) -> Result<Self, StartError> {
        let Origin {
            environment,
            config,
            ..
        } = &mut origin;
        let config = &*config;
        let tls = ServerTls::load(config, &known_addresses(config))?;
        let http_tls = HttpTls::load(config)?;
        environment.peer_tls.clone_from(&tls.peers);
        let network = &*environment.network;
        let cannot_bind = |(address, source)| StartError::Bind { address, source };
        let (sockets, address) = if config.zookeeper_port_enabled {
            let sockets = ClientSockets::new(network, config, tls.clients.clone());
            let sockets = sockets.map_err(cannot_bind)?;
            let address = sockets.address();
            (sockets, address)
        } else {
            (ClientSockets::none(), Ok(config.client_address))
        };
        let client_side = ClientSide {
            address: address.map_err(|error| cannot_bind((config.client_address, error)))?,
            secure_address: sockets.secure_address(),
            certificates: Arc::new(tls.with(&http_tls).follow()),
            tls,
            http_tls,
        };
        // Open the port immediately: the rest of startup may be slow, and peers may be waiting for
        // this server's `ruok`.
        let mut startup_port = StartupPort::new(sockets, config);
        let started = Self::take_steps(&mut startup_port, &client_side, origin).await;
        if started.is_err() {
            startup_port.close().await;
        }
        started
    }

    async fn take_steps(
        startup_port: &mut StartupPort,
        client_side: &ClientSide,
        origin: Origin,
    ) -> Result<Self, StartError> {
        let Origin {
            environment,
            config,
            links,
            member_record,
        } = origin.clone();
        let mut start = Start::new(environment, config, member_record, links);
        loop {
            let ready = start.prepare().await?;
            match Self::run(ready, startup_port, client_side, &origin).await? {
                Ok(server) => return Ok(server),
                Err(misfit) => start.resolve(misfit)?,
            }
        }
    }

    /// Starts the Raft library and the services built on it.
    async fn run(
        ready: Ready,
        startup_port: &mut StartupPort,
        client_side: &ClientSide,
        origin: &Origin,
    ) -> Result<Result<Self, Misfit>, StartError> {
        let Origin {
            environment,
            member_record,
            ..
        } = origin;
        let Ready {
            config,
            mut peer_side,
            dir,
            beginning,
        } = ready;
        let config = &config;
        crate::system::platform::report_limitations();
        if environment.sees_system_files(&config.data_dir) {
            end_permit(config)?;
        }
        let is_joining = beginning.is_joining || matches!(beginning.plan, Plan::Join { .. });
        let (log, failed) = (
            Arc::clone(&beginning.data.log),
            beginning.data.failed.clone(),
        );
        let mut beginning = beginning;
        beginning.data.snapshots.set_retention(config.history);
        let memory_budget = MemoryBudget::of(config);
        let started = Replicated::start(
            beginning,
            &peer_side,
            environment,
            config,
            memory_budget,
            member_record.clone(),
        )
        .await;
        if !matches!(started, Ok(Ok(_))) {
            // Free the peer port and stop writing to the files before the next startup attempt.
            peer_side.close().await;
            Arc::clone(&log).finish().await.ok();
        }
        let replicated = match started? {
            Ok(replicated) => replicated,
            Err(misfit) => return Ok(Err(misfit)),
        };
        let audit = replicated.audit;
        audit.add(Record::of_server("serverStart", Outcome::Success));
        let (clock, randomness) = (&environment.clock, &environment.randomness);
        let session_throttle =
            SessionThrottle::new(config.throttling.sessions, clock.monotonic_ms());
        let node = Arc::new(Node {
            session_throttle,
            connections: Arc::new(ConnectionSlots::new(config)),
            kv: Arc::new(KvShared::new(Arc::clone(randomness))),
            inside: Inside::default(),
            traffic: Traffic::new(config.bulk_writes_min),
            limits_zxid: Arc::default(),
            memory_budget,
            backstop: Arc::default(),
            capacity: CapacityGuard::default(),
            drain: Drain::default(),
            others: Others::default(),
            authentication: Arc::new(Authentication::of(config, &random(&**randomness))),
            failures: Arc::default(),
            audit: audit.clone(),
            config: config.clone(),
            replica: replicated.replica,
            membership: Arc::clone(&replicated.consensus.membership),
            readiness: Arc::clone(&replicated.consensus.readiness),
            health: Arc::clone(&replicated.consensus.health),
            leadership: Arc::clone(&replicated.consensus.leadership),
            consensus: replicated.consensus,
            proposal_budget: replicated.proposal_budget,
            sessions: replicated.sessions,
            metrics: replicated.metrics,
            log: Arc::clone(&log),
            clock: Arc::clone(clock),
            client_address: Arc::new(Mutex::new(client_side.address)),
            secure_client_address: client_side.secure_address,
            tls: client_side.tls.clone(),
            http_tls: client_side.http_tls.clone(),
            keytab_failure: Arc::default(),
            trace_mask: TRACE_MASK_DEFAULT.into(),
        });
        let stop = CancellationToken::new();
        let joining = is_joining.then(|| dir.joining());
        let background = background::spawn(&node, &dir, joining, &stop);
        let port = ClientPort::of(Arc::clone(&node), Arc::clone(randomness));
        let handover = startup_port.hand_over();
        // Take over the port even before the peers are reachable, to answer four-letter words and
        // send clients to other servers.
        let network = Arc::clone(&environment.network);
        let client_port = tasks::spawn(port.take_over(handover, network, stop.clone()));
        Ok(Ok(Self {
            _certificates: Arc::clone(&client_side.certificates),
            node,
            stop,
            client_port,
            peer_side,
            background,
            storage_failed: failed,
            origin: origin.clone(),
            _data_dir: dir,
        }))
    }

    /// Runs the startup checks that change nothing, and that need neither the ports nor the data.
    ///
    /// # Errors
    ///
    /// As [`Server::start_with`].
    pub fn check(config: &Config) -> Result<(), StartError> {
        start::check::check(config)
    }

    /// Starts a server in the system's environment.
    #[cfg(test)]
    pub(crate) async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_in(Environment::system(), config, Links::default()).await
    }

    #[cfg(test)]
    pub(crate) async fn start_in(
        environment: Environment,
        config: Config,
        links: Links,
    ) -> Result<Self, StartError> {
        Self::start_with(environment, FullConfig { config, file: None }, links).await
    }

    /// Returns the parts of this server, which the admin port and the etcd API are served from.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns the address that clients connect to. A `reconfig` may change it.
    pub fn client_address(&self) -> SocketAddr {
        *self.node.client_address.lock()
    }

    /// Reloads certificates, keys and trust stores for new connections. Returns true if they have
    /// changed.
    ///
    /// # Errors
    ///
    /// `TlsError`: a file is unusable, and the previous credentials stay in use.
    pub fn reload_certificates(&self) -> Result<bool, TlsError> {
        self.node.credentials().reload()
    }

    /// Consensus, for tests of several servers in one process.
    #[cfg(test)]
    pub(crate) fn consensus(&self) -> &Arc<Consensus> {
        &self.node.consensus
    }

    /// Resolves when the server accepts clients. An ensemble member must first reach its peers. A
    /// server that [has failed](Self::failed) never becomes ready, so wait for both. Cancel safe.
    pub async fn ready(&self) {
        self.node.readiness.ready().await;
    }

    /// Like [`Server::ready`], but also waits until the server is a voter, unless it is an
    /// observer. A server that joins late or without its data serves clients shortly before it
    /// counts toward the quorum. Cancel safe.
    pub async fn voting(&self) {
        self.ready().await;
        self.node.consensus.voting().await;
    }

    /// Calls `on_change` now and on every change, with the term in which this server leads, or
    /// `None` if it does not lead. Resolves when the Raft library has stopped. Cancel safe.
    pub async fn follow_leadership(&self, on_change: impl FnMut(Option<u64>)) {
        self.node.consensus.follow_leadership(on_change).await;
    }

    /// Starts an election immediately, unless there is a leader. Callers that know the peers are
    /// running can use this to skip the election timeout. The peers may still refuse their votes.
    pub async fn stand_for_election(&self) {
        self.node.consensus.stand_for_election().await;
    }

    /// Expires a session as if it had timed out. Returns a zxid by which the session has ended, or
    /// `None` if this server does not lead.
    ///
    /// # Errors
    ///
    /// [`Stopped`].
    pub async fn expire_session(&self, session: SessionId) -> Result<Option<Zxid>, Stopped> {
        self.node.consensus.expire_session(session).await
    }

    /// Resolves when this server has applied `zxid`. Cancel safe.
    pub async fn reach(&self, zxid: Zxid) {
        self.node.replica.reach(zxid).await;
    }

    /// Calls `look` with this server's copy of the state. No entries are applied during the call.
    pub fn inspect<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        self.node.replica.inspect(look)
    }

    /// Returns this server's current role in the ensemble.
    pub fn role(&self) -> Role {
        self.node.consensus.role()
    }

    /// Returns the ensemble's voters, or `None` if this server knows of no stable membership.
    pub fn voters(&self) -> Option<BTreeSet<u64>> {
        self.node.membership.voters()
    }

    /// Resolves with the error when storage or consensus fails and the server cannot continue.
    /// Every acknowledged write is on disk. Cancel safe.
    pub async fn failed(&self) -> String {
        let mut storage_failed = self.storage_failed.clone();
        tokio::select! {
            Ok(error) = storage_failed.wait_for(Option::is_some) => {
                error.as_ref().map_or_else(String::new, ToString::to_string)
            }
            error = self.node.consensus.failed() => error,
        }
    }

    /// Resolves when the state and the Raft library have responded, which is immediate unless they
    /// hang. The disk is not checked, because a restart would not fix a hung disk. Cancel safe.
    pub async fn moves(&self) {
        self.node.replica.inspect(|_| ());
        self.node.readiness.moves().await;
    }

    /// Resolves when this server must stop using its data, because another ensemble's data takes
    /// precedence: see [`Server::begin_anew`]. Cancel safe.
    pub async fn gives_way(&self) {
        let membership = &self.node.membership;
        let objection = async {
            if self.peer_side.hears_late_objection().await {
                if !membership.usage.was_written() {
                    return tracing::warn!(
                        "a member of another ensemble is trying to reach this server: discarding the empty ensemble that it has just bootstrapped"
                    );
                }
                tracing::warn!(
                    "a member of another ensemble is trying to reach this server, and clients have already written to the one that it has just \
                     bootstrapped: if it should belong to the other, stop it, move its data away, and list all members"
                );
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = membership.rivals.superseded() => {}
            () = objection => {}
        }
    }

    /// Resolves when this server is no longer a member, even if it was down or partitioned during its removal. Cancel safe.
    pub async fn removed(&self) {
        let (readiness, membership) = (&self.node.readiness, &self.node.membership);
        let mut service = readiness.service.subscribe();
        loop {
            let _ = tokio::time::timeout(REMOVAL_CHECK_INTERVAL, service.changed()).await;
            let is_in_log = *service.borrow() == Some(OutOfService::Removed);
            if is_in_log && membership.can_confirm_removal()
                || !readiness.may_serve() && membership.has_missed_removal().await
            {
                return;
            }
        }
    }

    /// Stops the server, sets its data aside if no client has used it, and restarts it with the
    /// same configuration.
    ///
    /// Call this when the server [gives way](Self::gives_way). That happens if it bootstrapped an
    /// ensemble with other new servers and a server that was down has since returned with data. It
    /// also happens if its ensemble was replaced by a new one, in which case the server restarts
    /// and waits for an operator's decision.
    ///
    /// # Errors
    ///
    /// As [`Server::start_with`].
    pub async fn begin_anew(self) -> Result<Self, StartError> {
        let mut origin = self.origin.clone();
        origin.config.etcd.listens_before_bootstrap = true;
        let rolled_back = self.node.membership.rolled_back();
        self.shutdown().await?;
        match rolled_back {
            Some((real, zxid)) => {
                start::leave_rolled_back(&origin.environment, &origin.config, real, Some(zxid))?;
            }
            None => start::set_aside_unused(&origin.environment, &origin.config)?,
        }
        Self::starting(origin).await
    }

    /// Shuts down gracefully. Leadership is transferred first, so that no client waits for an
    /// election. The server then stops serving clients, stops proposing, and flushes the log.
    ///
    /// # Errors
    ///
    /// [`StorageError`]: the log could not be closed cleanly. Acknowledged writes are still on
    /// disk.
    pub async fn shutdown(mut self) -> Result<(), StorageError> {
        let leadership = &self.node.leadership;
        leadership
            .transfer_leadership_to_stop(TRANSFER_PATIENCE)
            .await;
        self.stop.cancel();
        self.background.close();
        self.background.wait().await;
        if self.client_port.await.is_err() {
            tracing::warn!("the client port did not shut down cleanly");
        }
        self.peer_side.close().await;
        self.node.consensus.shutdown().await;
        self.node
            .audit
            .add(Record::of_server("serverStop", Outcome::Invoked));
        self.node.audit.close();
        Arc::clone(&self.node.log).finish().await
    }
}

pub(crate) fn random<const N: usize>(randomness: &dyn Randomness) -> [u8; N] {
    let mut bytes = [0; N];
    randomness.fill(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests;
