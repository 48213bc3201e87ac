//! Peer connections during startup: responds to peers from the first moment, and queries them to
//! decide how this server starts.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use quorate_protocol::Zxid;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Next;
use super::data::Data;
use crate::config::Config;
use crate::consensus::Consensus;
use crate::membership::bootstrap::contact::evidence::addresses;
use crate::membership::bootstrap::contact::exchange;
use crate::membership::bootstrap::contact::exchange::Exchange;
use crate::membership::bootstrap::contact::formation::{
    FormationError, Plan, TWO_ENSEMBLES, describe_server, draw_incarnation,
};
use crate::membership::bootstrap::contact::survey::Applicant;
use crate::membership::bootstrap::contact::wait_log::WaitLog;
use crate::membership::bootstrap::rules::encounter::{Contact, Party, Verdict, judge};
use crate::membership::bootstrap::rules::origin::Origin;
use crate::membership::bootstrap::rules::startup::{
    Rollback, Successor, after_rollback, is_superseded,
};
use crate::membership::peer_admission::{EnsembleView, PeerAdmission};
use crate::membership::server_lines::ServerLines;
use crate::peers::listener::PeerPort;
use crate::peers::wire::{ServerStatus, Standing, StatusAsked};
use crate::peers::{AddressBook, Links, PeerPolicy, Peers};
use crate::raft::timings::{QUIET_PERIOD, leader_connects_within, rollback_notice_within};
use crate::raft::types::PeerNode;
use crate::repair::bootstrap::first_start;
use crate::repair::bootstrap::ledger::LedgerDir;
use crate::repair::bootstrap::used_zxids::first_unused;
use crate::repair::bootstrap::zookeeper::{WentOn, ZookeeperData};
use crate::server::environment::Environment;
use crate::server::random;
use crate::server::start::StartError;
use crate::server::start::founder::{Local, Outcome, Terms, found};
use crate::storage::{DataDir, Identity, Joining};
use crate::system::network::unix::Acceptor;
use crate::system::tasks;

/// How long a server that starts with data waits for each peer's status response.
const STATUS_PATIENCE: Duration = Duration::from_millis(500);
/// How long a server whose ensemble was replaced waits before it queries its peers again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often to check whether peers have stopped connecting.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// This server's peer port and its connections to peers.
#[derive(Debug)]
pub(crate) struct PeerSide {
    pub(crate) peers: Peers,
    environment: Environment,
    lines: ServerLines,
    server: u64,
    /// Identifies this process. Chosen at random at startup.
    pub(crate) run: u32,
    peer_admission: Arc<PeerAdmission>,
    port: Arc<PeerPort<Consensus>>,
    stop: CancellationToken,
    serving: Vec<JoinHandle<()>>,
    /// When the port was opened.
    opened_at: Instant,
    /// Set if this server bootstrapped without first listening for former peers: the time until
    /// which it listens for them afterwards.
    listens_until: OnceLock<Instant>,
    /// Closes the port if startup fails.
    _stop_with_us: DropGuard,
}

impl PeerSide {
    /// Starts serving the peer port on `listeners`.
    pub(crate) fn new(
        config: &Config,
        run: u32,
        found: &DataDir,
        zookeeper: &ZookeeperData,
        listeners: Vec<Acceptor>,
        links: Links,
        environment: Environment,
    ) -> Self {
        let network = Arc::clone(&environment.network);
        let lines = ServerLines::new(&config.members);
        let server = u64::from(config.server_id);
        let peer_admission =
            PeerAdmission::new(server, run, &lines, zookeeper.identity_beside(found));
        let peer_admission = peer_admission.with_zookeeper(zookeeper.history());
        let peer_admission = Arc::new(peer_admission);
        let policy: Arc<dyn PeerPolicy> = Arc::<PeerAdmission>::clone(&peer_admission);
        let book = Arc::new(AddressBook::new(lines.addresses()));
        let tls = environment.peer_tls.clone();
        if let Some(tls) = &tls {
            let (lines, book) = (lines.clone(), Arc::clone(&book));
            let addresses = move || lines.known_to_others(book.addresses(server));
            tls.credentials.follow_addresses(Box::new(addresses));
        }
        let peers = Peers::new(Arc::clone(&policy), network, book).with_tls(tls.clone());
        let port = PeerPort::new(policy, server, links).with_peers(peers.clone());
        let port = Arc::new(port.with_tls(tls));
        let stop = CancellationToken::new();
        let serving = listeners.into_iter().map(|listener| {
            let serving = Arc::clone(&port).serve_on(listener, stop.clone());
            tasks::spawn(serving)
        });
        Self {
            serving: serving.collect(),
            peers,
            environment,
            lines,
            server,
            run,
            peer_admission,
            port,
            opened_at: Instant::now(),
            listens_until: OnceLock::new(),
            _stop_with_us: stop.clone().drop_guard(),
            stop,
        }
    }

    /// Finds or bootstraps this server's ensemble. `cluster` is the id in its data directory, or 0.
    pub(super) async fn decide(
        &self,
        config: &Config,
        (cluster, local): (u64, Local),
        zookeeper: &ZookeeperData,
        ledger: LedgerDir,
    ) -> Result<Outcome, StartError> {
        let (clock, randomness) = (&*self.environment.clock, &*self.environment.randomness);
        let is_real_disk = self.environment.sees_system_files(&config.data_dir);
        let may_found = || first_start::check_data(config, is_real_disk);
        let check_wal = || match is_real_disk {
            true => first_start::check_etcd_wal(config),
            false => Ok(()),
        };
        let refusal = || match may_found() {
            Err(error) => Some(error.to_string()),
            Ok(()) => check_wal().err().map(|error| error.to_string()),
        };
        let alone = (!self.has_others()).then(|| own_node(config));
        let is_begun = ledger.load()?.is_some();
        if alone.is_none() || !config.reconfig_enabled && config.this_member().is_some() {
            // All listed servers may be empty, and could bootstrap a new ensemble before the
            // members of the existing one have connected. After a reconfig, those members may be a
            // minority, whose candidates connect less often than a leader.
            let first_call = match config.reconfig_enabled {
                true => rollback_notice_within(config.heartbeat_ms),
                false => leader_connects_within(config.heartbeat_ms),
            };
            sleep_until(self.opened_at + first_call).await;
        }
        if alone.is_some() && !is_begun {
            zookeeper.check_founding()?;
            check_wal()?;
            // An ensemble member waits for the bootstrap marker instead of failing.
            if !config.is_ensemble() {
                may_found()?;
            }
            // The members file may be missing if the configuration is read-only, so peers get a
            // chance to object. Data from etcd contains its own member list.
            let is_of_etcd = matches!(zookeeper, ZookeeperData::Etcd(_));
            let may_have_had_peers =
                config.reconfig_enabled && self.lines.get(self.server).is_some() && !is_of_etcd;
            if may_have_had_peers && self.may_skip_wait(config).await {
                self.listens_until
                    .get_or_init(|| Instant::now() + QUIET_PERIOD);
            } else if may_have_had_peers {
                tracing::info!(
                    "the data directory is empty: waiting {} s for former peers to connect",
                    QUIET_PERIOD.as_secs()
                );
                self.until_quiet("which has no data: give it the server.N lines of all members")
                    .await;
            }
        }
        let ensemble = u64::from_le_bytes(random(randomness));
        let terms = Terms {
            applicant: Applicant {
                peers: &self.peers,
                server: self.server,
                run: self.run,
                lines: &self.lines,
                cluster,
                client_port: config.client_address.port(),
                migrated: zookeeper.history(),
            },
            admission: &self.peer_admission,
            clock,
            randomness,
            refusal: &refusal,
            is_declared_new: &|| first_start::is_declared_new(config, is_real_disk),
            alone,
            opens_kv: config.etcd.address.is_some(),
            proposal: (
                ensemble,
                first_unused(&config.data_dir, &config.log_dir, self.now_ms()),
            ),
            incarnation: draw_incarnation(clock, randomness),
        };
        found(terms, local, ledger).await
    }

    /// Returns true if the settings allow a bootstrap without [`QUIET_PERIOD`], and no running leader has this address.
    ///
    /// A bootstrap is faster than a leader's next attempt to connect, and cannot be discarded once a client has written.
    async fn may_skip_wait(&self, config: &Config) -> bool {
        if config.etcd.listens_before_bootstrap {
            return false;
        }
        if !config.etcd.has_random_peer_ports() {
            sleep(leader_connects_within(config.heartbeat_ms)).await;
        }
        self.peer_admission.connected_within(QUIET_PERIOD).is_none()
    }

    /// Returns true as soon as a former peer connects during the wait that the bootstrap has skipped. Cancel safe.
    pub(crate) async fn hears_late_objection(&self) -> bool {
        let Some(until) = self.listens_until.get().filter(|at| **at > Instant::now()) else {
            return false;
        };
        let contact = self.peer_admission.contacted_by_other_ensemble();
        timeout_at(*until, contact).await.is_ok()
    }

    /// Removes this server's own address from the address book, so that an unrelated server at that
    /// address is not mistaken for a copy of this one.
    pub(super) fn forget_own_address(&self) {
        let mut addresses = self.lines.addresses();
        addresses.remove(&self.server);
        self.peers.book().set_listed(addresses);
    }

    /// Reports to undecided peers that this server belongs to the ensemble of `dir`.
    pub(super) fn publish_member(&self, dir: &DataDir, has_data: bool) {
        let Some(identity) = dir.identity() else {
            return;
        };
        self.peer_admission.set_cluster(identity.cluster);
        self.peer_admission.set_has_data(has_data);
        let origin = dir.origin().and_then(Origin::from_stored);
        self.exchange()
            .publish_member(identity, origin, dir.continued());
        self.peer_admission.set_continued(dir.continued());
    }

    pub(super) fn publish_addresses(&self, data: &Data) {
        let members = data.loaded.membership.membership();
        self.exchange()
            .set_addresses(addresses(&self.lines, members, self.server));
    }

    pub(crate) fn exchange(&self) -> &Arc<Exchange> {
        self.peer_admission.exchange()
    }

    /// Resolves when no server with data has connected for [`QUIET_PERIOD`].
    ///
    /// Starting earlier could create two ensembles for the same clients. Running servers connect
    /// several times a second. If one does, `advice` is logged to tell the operator what to do.
    pub(crate) async fn until_quiet(&self, advice: &str) {
        let (begun, mut log) = (Instant::now(), WaitLog::new());
        loop {
            match self.peer_admission.connected_within(QUIET_PERIOD) {
                None if begun.elapsed() >= QUIET_PERIOD => return,
                None => {}
                Some(server) => log.warns(advice, format_args!(
                    "a running peer is trying to reach this server, {advice} (the peer is server {server})"
                )),
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Compares this server's data with the status of its peers, and decides how to start.
    ///
    /// Detects acknowledged entries that are missing from this server's disk, and a ZooKeeper
    /// ensemble that has continued from this data elsewhere. If another server has created a new
    /// ensemble from this ensemble's data, waits for as long as that server supersedes this one.
    ///
    /// # Errors
    ///
    /// [`FormationError::SameId`]: another process runs as this server.
    pub(super) async fn compare(
        &self,
        data: &Data,
        joining: &Joining,
        ignores_zookeeper: bool,
    ) -> Result<Next, StartError> {
        let identity = data.identity;
        let last = data.log.state().last.map(|last| last.index);
        // The server that has reported a new ensemble created from this data.
        let mut successor: Option<u64> = None;
        let mut log = WaitLog::new();
        let mut own = self.exchange().party();
        own.history.last_zxid = Some(data.last_zxid().0);
        let met = loop {
            let met = self.ask_others(&own).await;
            let find = |verdict| met.iter().find(|it| it.0 == verdict);
            if find(Verdict::Twin).is_some() {
                let server = self.server;
                let address = self.peers.book().addresses(server).join(" or ");
                return Err(FormationError::SameId { server, address }.into());
            }
            if let Some((_, status)) = find(Verdict::Fenced) {
                log.warns("fenced", format_args!(
                    "not serving clients: this server's ensemble was replaced by `quorate recover` or a restore, and {}; \
                     {TWO_ENSEMBLES}",
                    describe_server(status)
                ));
                successor = Some(status.server);
            } else if successor.is_none_or(|id| met.iter().any(|(_, it)| it.server == id)) {
                break met;
            }
            sleep(REPEAT_INTERVAL).await;
        };
        let superseded = self.superseding_zxid(&met);
        if let Some(last_zxid) = superseded.filter(|_| !ignores_zookeeper) {
            let since = None;
            return Ok(Next::GiveWay(WentOn { last_zxid, since }));
        }
        let statuses = || met.iter().map(|(_, status)| status);
        let of_ours = || statuses().filter(|it| it.cluster == identity.cluster);
        if let Some(leader) = of_ours().find(|status| status.acknowledged > last) {
            let is_available = |it: &&ServerStatus| {
                it.standing == Standing::Settled && leader.voters.contains(&it.server)
            };
            match after_rollback(of_ours().filter(is_available).count(), leader.voters.len()) {
                Rollback::Replace => return Ok(Next::Refetch),
                Rollback::CatchUp => {
                    tracing::warn!(
                        "the data is older than what this server has acknowledged, as if restored from a copy, and the \
                         ensemble has no quorum without this server: catching up with server {}",
                        leader.server
                    );
                    joining.set_rolled_back(leader.acknowledged.unwrap_or(0))?;
                }
            }
        }
        Ok(Next::Run(match joining.is_so()? {
            true => Plan::Join { is_listed: false },
            false => Plan::Resume,
        }))
    }

    /// Returns ZooKeeper's last zxid if the ensemble has returned to ZooKeeper without this server.
    fn superseding_zxid(&self, met: &[(Verdict, ServerStatus)]) -> Option<Zxid> {
        let ahead = met.iter().filter(|it| it.0 == Verdict::ZooKeeperIsAhead);
        let successors = ahead.clone().map(|(_, it)| Successor {
            server: it.server,
            settled_with: if it.standing == Standing::Settled {
                &it.voters
            } else {
                &[]
            },
        });
        let is_over = is_superseded(&self.lines.voters(), &successors.collect::<Vec<_>>());
        let zxids = ahead.filter_map(|(_, it)| Some(Zxid(it.zookeeper?.last_zxid)));
        zxids.max().filter(|_| is_over)
    }

    /// Requests the status of all other processes, and classifies those that respond in time.
    async fn ask_others(&self, own: &Party) -> Vec<(Verdict, ServerStatus)> {
        let asked = StatusAsked {
            server: self.server,
            cluster: own.ensemble,
            run: self.run,
            zookeeper_zxid: None,
        };
        // Includes this server's own address, where another process may respond.
        let listed = self.lines.servers().map(|id| (id, self.peers.clone()));
        let reported = self.exchange().reported(own.ensemble);
        let reported = reported.and_then(|it| ServerLines::parse(&it.lines));
        let reported = reported.unwrap_or_default().nodes().into_iter();
        let unlisted = reported.filter(|(id, _)| self.lines.get(*id).is_none());
        let unlisted = unlisted.map(|(id, node)| (id, self.peers.at(id, node.peer_address())));
        let ask = async |(id, peers): (u64, Peers)| {
            let response = exchange::ask(&peers, id, asked);
            let response = peers.within(id, STATUS_PATIENCE, response).await?.ok()?;
            let verdict = judge(own, &response.party(), Contact::AnswersFor(id));
            let (status, applied) = (response.status, response.report.and_then(|it| it.applied));
            if let Some(index) = applied.filter(|_| status.cluster == own.ensemble) {
                self.exchange().note_committed(index);
            }
            ((status.server, status.run) != (self.server, self.run)).then_some((verdict, status))
        };
        let answers = futures_util::future::join_all(listed.chain(unlisted).map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.environment.clock.wall_ms()
    }

    /// Whether the configuration names other servers.
    pub(crate) fn has_others(&self) -> bool {
        self.lines.servers().any(|server| server != self.server)
    }

    pub(crate) fn set_identity(&self, identity: Identity) {
        self.peer_admission.set_identity(identity);
    }

    /// Starts serving the requests of admitted peers.
    pub(crate) fn open(&self, consensus: &Arc<Consensus>) {
        let view: Weak<Consensus> = Arc::downgrade(consensus);
        let view: Weak<dyn EnsembleView> = view;
        self.peer_admission.set_view(view);
        self.port.open(Arc::clone(consensus));
    }

    /// Closes the peer port and all incoming peer connections.
    pub(crate) async fn close(&mut self) {
        self.stop.cancel();
        for serving in self.serving.drain(..) {
            if serving.await.is_err() {
                tracing::warn!("the peer port did not shut down cleanly");
            }
        }
    }
}

/// Returns the membership node of a server that is the only member.
fn own_node(config: &Config) -> PeerNode {
    let mut node = config.this_member().map(PeerNode::of).unwrap_or_default();
    // As in ZooKeeper, clients of a standalone server see no members.
    if !config.is_ensemble() {
        node.line.clear();
    }
    node
}
