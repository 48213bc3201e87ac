//! Load generation for the etcd API: the keys of a run, and a closed loop over them.
//!
//! As for the ZooKeeper protocol, each client is one connection with a fixed number of calls in
//! flight, each on its own stream. Every response is checked and followed by a new call.

pub(crate) mod channel;
pub(crate) mod fill;
pub(crate) mod list;
pub(crate) mod requests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_etcd::wire::{
    Acknowledgement, Empty, LeaseGrantRequest, LeaseId, LeaseResponse, RangeRequest, RangeResponse,
    StatusResponse,
};
use tokio::time::sleep;

use self::channel::Channel;
use crate::error::WrongAnswer;
use crate::load::{self, Job, Outcome, Shared, Tally, shared};
use crate::tree::Tree;
use crate::workload::{Op, Workload};

pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const LEASE_REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// The default lease TTL of etcd's `concurrency` package. The package renews a lease after a third
/// of the TTL, which is longer than a run.
pub(crate) const LEASE_SECONDS: i64 = 60;
/// etcd's default for `--max-txn-ops`.
pub(crate) const TXN_OPERATIONS_MAX: usize = 128;
/// Calls in flight while filling and cleaning up.
const FILL_OUTSTANDING: usize = 100;
/// Longer than etcd's commit interval of 100 ms.
const COMMIT_INTERVAL: Duration = Duration::from_millis(150);

/// Performs a linearizable read, which requires a leader. Returns once the server has applied all
/// previously acknowledged writes.
pub(crate) async fn read(server: SocketAddr) -> Result<()> {
    revision(server).await.map(drop)
}

/// Returns the store's current revision, by a linearizable read.
pub(crate) async fn revision(server: SocketAddr) -> Result<i64> {
    let range = requests::range("/".into(), Bytes::new());
    let channel = Channel::connect(server).await?;
    let reply: Acknowledgement = channel.call(RANGE, &range).await?;
    Ok(reply.header.unwrap_or_default().revision)
}

/// Returns the end of the range of all keys below `prefix`, which ends with a slash.
pub(crate) fn prefix_end(prefix: &str) -> Bytes {
    // `0` is the character after the slash.
    format!("{}0", prefix.trim_end_matches('/')).into()
}

pub(crate) async fn leads(server: SocketAddr) -> Result<bool> {
    let channel = Channel::connect(server).await?;
    let status: StatusResponse = channel.call(STATUS, &Empty {}).await?;
    Ok(status.header.unwrap_or_default().member_id == status.leader)
}

pub(crate) async fn term(server: SocketAddr) -> Result<u64> {
    let channel = Channel::connect(server).await?;
    let status: StatusResponse = channel.call(STATUS, &Empty {}).await?;
    Ok(status.raft_term)
}

pub(crate) async fn grant_lease(channel: &Channel, seconds: i64) -> Result<i64> {
    let grant = LeaseGrantRequest {
        ttl: seconds,
        id: 0,
    };
    let LeaseResponse { id, .. } = channel.call(LEASE_GRANT, &grant).await?;
    Ok(id)
}

pub(crate) async fn revoke_lease(channel: &Channel, lease: i64) -> Result<()> {
    let revoke = LeaseId { id: lease };
    channel
        .call::<Acknowledgement>(LEASE_REVOKE, &revoke)
        .await
        .map(drop)
}

/// Makes etcd release its buffer of recent writes.
///
/// In etcd 3.4, every read copies a buffer as large as the last burst of writes, until a commit
/// that contains no key. etcd commits every 100 ms if anything is pending, and granting a lease
/// causes such a commit. Without this step, reads are several times slower, by a factor that
/// depends on the previous measurement.
async fn let_go_of_writes(channel: &Channel) -> Result<()> {
    // The pauses let pending writes commit first, and let all servers apply the grant.
    sleep(COMMIT_INTERVAL).await;
    let lease = grant_lease(channel, 60).await?;
    sleep(COMMIT_INTERVAL).await;
    revoke_lease(channel, lease).await?;
    sleep(COMMIT_INTERVAL).await;
    Ok(())
}

/// The etcd counterpart of [`crate::run::measure_afresh`].
pub(crate) async fn measure(job: &Job<'_>) -> Result<Outcome> {
    let (servers, config) = (job.servers, job.config);
    let tree = &Tree::new(servers, config.shape);
    let value = &Bytes::from(vec![b'd'; config.shape.data_bytes]);
    let first = &Channel::connect(servers[0]).await?;
    let puts = (0..config.shape.keys).map(|number| async move {
        let key = tree.child(number).into();
        let value = value.clone();
        let lease = 0;
        first
            .call::<Acknowledgement>(PUT, &requests::put(key, value, lease))
            .await
    });
    let mut puts = stream::iter(puts).buffer_unordered(FILL_OUTSTANDING);
    while puts.try_next().await?.is_some() {}
    for server in servers {
        read(*server).await?;
    }
    if !config.op.is_write() {
        let_go_of_writes(first).await?;
    }
    let mut channels = Vec::with_capacity(config.clients);
    for server in servers.iter().cycle().take(config.clients) {
        channels.push(Arc::new(Channel::connect(*server).await?));
    }
    let workload = shared(Workload::new(tree, config)?);
    // Round-robin, so that the first calls are also spread across the clients.
    let streams = channels.len() * config.outstanding;
    let streams = channels.iter().cycle().take(streams).map(Arc::clone);
    let run = |channel, tally| keep_calling(channel, Arc::clone(&workload), value.clone(), tally);
    let (outcome, _) = load::measure(streams, job, run).await?;
    let prefix = format!("{}/", tree.root);
    let end = prefix_end(&prefix);
    let delete = requests::delete(prefix.into(), end, false);
    first.call::<Acknowledgement>(DELETE_RANGE, &delete).await?;
    Ok(outcome)
}

/// Sends calls sequentially on one stream until the run ends.
async fn keep_calling(
    channel: Arc<Channel>,
    workload: Shared<Workload>,
    value: Bytes,
    tally: Shared<Tally>,
) -> Result<()> {
    loop {
        let from = Instant::now();
        if !tally.lock().begin(from) {
            return Ok(());
        }
        let (op, key) = {
            let mut workload = workload.lock();
            let number = workload.next_number();
            (workload.next_op(), workload.tree.child(number).into())
        };
        // Check the response, so that a server cannot score well with wrong results.
        let is_right = if op.is_write() {
            let value = value.clone();
            let lease = 0;
            let put = requests::put(key, value, lease);
            let reply: Acknowledgement = channel.call(PUT, &put).await?;
            reply.header.is_some()
        } else {
            let range = RangeRequest {
                key,
                serializable: op != Op::SyncedGet,
                keys_only: op == Op::Exists,
                ..RangeRequest::default()
            };
            let reply: RangeResponse = channel.call(RANGE, &range).await?;
            let length = if op == Op::Exists { 0 } else { value.len() };
            let found = reply.kvs.first();
            found.is_some_and(|found| found.value.len() == length)
        };
        if !is_right {
            bail!(WrongAnswer(format!("etcd's reply to {op} cannot be right")));
        }
        tally.lock().record(from, Instant::now());
    }
}
