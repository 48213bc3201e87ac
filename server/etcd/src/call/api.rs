//! The state that calls share: that of the server, and that of one connection.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_server::config::EtcdSettings;
use quorate_server::metrics::GrpcMethod;
use quorate_server::raft::leadership::Leadership;
use quorate_server::serving::kv_client::KvClient;
use quorate_server::serving::node::Node;
use quorate_server::system::log_limit::LogLimit;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::Method;
use crate::budget::{Account, Budget};
use crate::errors;
use crate::services::METHODS;
use crate::tokens::Tokens;
use crate::turns::Turns;
use crate::watches::Watches;

/// Large reads that run concurrently, each on its own thread. With two, one long read does not delay all others.
const LARGE_READS_MAX: usize = 2;
const SNAPSHOTS_MAX: usize = 2;

/// How often it is looked whether there is a leader, and how many looks without one end streams that ask for one:
/// about three election timeouts.
const LEADER_LOOK: Duration = Duration::from_millis(200);
const LOOKS_WITHOUT_LEADER: u32 = 15;

/// What all calls to one run of a server share.
pub(crate) struct Api {
    pub(crate) server: Arc<Node>,
    pub(crate) watches: Watches,
    pub(crate) tokens: Tokens,
    /// One page of metrics, or one hash of all keys, is made at a time.
    pub(crate) scans: Turns,
    pub(crate) large_reads: Turns,
    pub(crate) budget: Arc<Budget>,
    /// A snapshot keeps the values that are overwritten while it is sent.
    pub(crate) snapshots: Arc<Semaphore>,
    /// In the order of [`METHODS`].
    pub(super) method_metrics: Vec<Arc<GrpcMethod>>,
    budget_warnings: LogLimit,
    pub(super) refusal_warnings: LogLimit,
    /// Whether there has been no leader for a while.
    pub(super) is_leaderless: watch::Sender<bool>,
}

/// The other end of a connection.
pub(crate) struct Peer {
    pub(crate) api: Arc<Api>,
    pub(crate) address: IpAddr,
    /// Its way to the store, within the limits that operators have set.
    pub(crate) client: KvClient,
    /// The common name of its certificate.
    pub(crate) name: Option<String>,
    /// It is to go to another server.
    pub(crate) leave: CancellationToken,
    /// For its calls, requests and responses.
    pub(crate) account: Arc<Account>,
    /// Separate, so that a connection with all the watches it may have can still receive their events.
    pub(crate) watch_account: Arc<Account>,
    /// One turn, taken before one of [`Api::large_reads`].
    pub(crate) large_reads: Turns,
    /// Has [`super::KEEP_ALIVE_CALLS_MAX`] permits.
    pub(crate) keep_alives: Arc<Semaphore>,
}

impl Api {
    pub(crate) fn new(server: Arc<Node>) -> Self {
        let register = |it: &Method| server.metrics.grpc.method(it.path, !it.streams());
        Self {
            watches: Watches::new(Arc::clone(&server.replica)),
            tokens: Tokens::new(server.config.etcd.token_ttl),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            method_metrics: METHODS.iter().map(register).collect(),
            scans: Turns::new(1),
            large_reads: Turns::new(LARGE_READS_MAX),
            budget: Budget::new(server.kv_memory_budget_bytes()),
            budget_warnings: LogLimit::default(),
            refusal_warnings: LogLimit::default(),
            is_leaderless: watch::Sender::new(false),
            server,
        }
    }

    pub(crate) fn options(&self) -> &EtcdSettings {
        &self.server.config.etcd
    }

    /// Tells streams when there has been no leader for a while. It never ends.
    pub(crate) async fn watch_leader(&self) {
        let mut looks = 0_u32;
        loop {
            tokio::time::sleep(LEADER_LOOK).await;
            looks = match self.server.consensus.leadership() {
                Leadership::Unknown => looks.saturating_add(1),
                _ => 0,
            };
            let is_so = looks >= LOOKS_WITHOUT_LEADER;
            self.is_leaderless
                .send_if_modified(|was| std::mem::replace(was, is_so) != is_so);
        }
    }
}

impl Peer {
    /// Logs that the memory budget has refused something, and returns the error for the client.
    pub(crate) fn over_budget(&self, is_stream: bool) -> Status {
        if let Some(left_out) = self.api.budget_warnings.next() {
            tracing::warn!(
                peer = %self.address,
                held_bytes = self.account.held_bytes(),
                watch_bytes = self.watch_account.held_bytes(),
                budget_bytes = self.api.budget.bytes_max,
                left_out,
                "rejected an etcd request: its connection has used its share of the memory budget; check the client, or raise \
                 quorate.memoryBudgetBytes"
            );
        }
        errors::over_budget(is_stream)
    }
}
