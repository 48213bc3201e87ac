//! The memory budget: how much a server holds for its clients.
//!
//! The budget is divided into fixed pools, so that no kind of load and neither port can starve another. The pools count
//! estimates; the `backstop` goes by the memory that the process really uses.

mod backstop;
mod monitor;
mod pressure;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::backstop::MemoryGuard;
pub use self::backstop::{LowMemory, MemoryClaim};
use super::node::Node;
use crate::config::Config;
use crate::system::memory::{data_space_bytes, usable_memory_bytes};

/// Roughly what a ZooKeeper watch takes beside its path.
pub(crate) const WATCH_BYTES: usize = 300;
/// Roughly what an etcd watch takes.
pub(crate) const ETCD_WATCH_BYTES: u64 = 512;
/// How often a request that waits for memory checks again.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// With no more connections than this, low memory refuses no connection or session: an operator needs one to delete data.
pub(crate) const CONNECTIONS_ALWAYS_ADMITTED: usize = 64;
/// The pool for the buffers of ZooKeeper connections needs no more than this.
const BUFFERS_BYTES: u64 = 64 << 20;
/// The pool for responses to ZooKeeper clients needs no more than this, or than twice one connection's limit.
const RESPONSES_BYTES: u64 = 32 << 20;
/// Below this `ulimit -d`, the address space that the allocator maps and never uses can exceed the reserve.
const DATA_LIMIT_MIB_MIN: u64 = 512;

/// All sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The memory that the process may use.
    pub(crate) limit: u64,
    /// Writes of both ports on their way through the log.
    pub(crate) proposals: u64,
    /// Long ZooKeeper requests that are being received.
    pub(crate) requests: u64,
    /// Shorter ZooKeeper requests that were received, wholly or in part, and wait.
    pub(crate) buffers: u64,
    /// Unsent responses and events of ZooKeeper clients.
    pub(crate) responses: u64,
    /// The most that events and responses which cannot wait may take beyond their pool, if that much memory is free.
    pub(crate) overflow: u64,
    /// Calls, requests, watches and unsent responses of etcd clients.
    pub(crate) etcd: u64,
}

impl MemoryBudget {
    /// Reads the memory limit from the operating system.
    pub(crate) fn of(config: &Config) -> Self {
        Self::within(usable_memory_bytes(), config)
    }

    fn within(limit: u64, config: &Config) -> Self {
        let total = config.memory_budget_bytes.unwrap_or(limit / 2);
        let proposals = config.request_bytes_outstanding_max.min(total / 4).max(1);
        let responses = RESPONSES_BYTES.max(config.outbox_bytes_max.saturating_mul(2));
        Self {
            limit,
            proposals,
            requests: (proposals / 4).max(2 * u64::from(config.frame_bytes_max)),
            buffers: BUFFERS_BYTES.min(total / 16).max(1),
            responses: responses.min(total / 8).max(1),
            overflow: total / 4,
            etcd: config.etcd.address.map_or(0, |_| (total / 2).max(1)),
        }
    }

    pub(crate) fn pools(self) -> [(&'static str, u64); 5] {
        [
            ("proposals", self.proposals),
            ("requests", self.requests),
            ("buffers", self.buffers),
            ("responses", self.responses),
            ("etcd", self.etcd),
        ]
    }

    fn total(self) -> u64 {
        let sizes = self.pools().into_iter().map(|(_, bytes)| bytes);
        sizes.fold(0, u64::saturating_add)
    }
}

/// Converts a pool's size for use in this process.
pub(crate) fn in_memory(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

impl Node {
    /// Returns the etcd API's share of `quorate.memoryBudgetBytes`.
    pub fn kv_memory_budget_bytes(&self) -> usize {
        in_memory(self.memory_budget.etcd)
    }

    /// Estimates the memory of the connections and watches of both ports.
    pub(crate) fn client_bytes(&self) -> u64 {
        let zookeeper = self
            .replica
            .inspect_watches(|table| table.watch_count() * WATCH_BYTES + table.path_bytes());
        let (etcd_connections, etcd_watches) = self.traffic.etcd_clients();
        let connections = self.replica.connection_count() as u64 + etcd_connections;
        zookeeper as u64 + etcd_watches * ETCD_WATCH_BYTES + connections * backstop::SESSION_BYTES
    }
}

/// Logs the budget, and runs the backstop. Runs until it is dropped.
pub(crate) async fn watch(server: Arc<Node>) {
    let budget = server.memory_budget;
    tracing::info!(
        limit_mib = budget.limit >> 20,
        clients_mib = budget.total() >> 20,
        "memory budget"
    );
    if data_space_bytes().is_some_and(|(_, limit)| limit >> 20 < DATA_LIMIT_MIB_MIN) {
        tracing::warn!(
            "`ulimit -d` is so low that the server may abort when it is nearly full: raise it to at least \
             {DATA_LIMIT_MIB_MIN} MiB, or limit memory with a cgroup instead"
        );
    }
    monitor::run(&server).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn budget(limit: u64, setting: Option<u64>) -> MemoryBudget {
        let mut config = Config::load(None, &[]).unwrap().0;
        config.etcd.address = Some("127.0.0.1:2379".parse().unwrap());
        config.memory_budget_bytes = setting;
        MemoryBudget::within(limit, &config)
    }

    #[test]
    fn the_pools_together_stay_within_the_budget() {
        for limit in [128 * MIB, 512 * MIB, 64 << 30] {
            assert!(budget(limit, None).total() <= limit / 2);
            assert!(budget(limit, Some(40 * MIB)).total() <= 40 * MIB);
        }
    }

    #[test]
    fn the_smallest_budget_leaves_no_pool_empty() {
        let pools = budget(MIB, Some(1)).pools();
        assert!(pools.iter().all(|(_, bytes)| *bytes > 0), "{pools:?}");
    }
}
