//! One step of the ladder: writers, watchers, a list of all pods and a compaction, concurrently.
//!
//! The list starts after the warm-up, and the compaction a third of the way through. Writes continue until both have
//! finished, if that takes longer than the step. Watchers and the list have their own threads, so that decoding their
//! responses does not delay the writers' schedule.

use std::cell::Cell;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use quorate_etcd::wire::{Acknowledgement, CompactionRequest};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, sleep_until, timeout};

use super::cluster::{Cluster, PODS};
use super::{watchers, writers};
use crate::etcd::channel::Channel;
use crate::etcd::list::List;
use crate::etcd::{self, COMPACT};
use crate::machine;
use crate::servers::Servers;
use crate::session::SILENCE_MAX;
use crate::table::percentile;

/// Each API server has a connection for writes and a watcher.
pub(super) const API_SERVERS: usize = 3;
const WARMUP: Duration = Duration::from_secs(1);
/// How long after the last write a watcher may still be receiving events.
const WATCH_LAG_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Figures {
    pub(super) write_p50: Duration,
    pub(super) write_p99: Duration,
    pub(super) list: Duration,
    /// Mean number of busy cores, of all servers together.
    pub(super) server_cores: f64,
    pub(super) generator_cores: f64,
    /// Peak resident size of the largest server.
    pub(super) memory_mib: u64,
}

pub(super) async fn measure(
    servers: &Servers,
    cluster: &mut Cluster,
    span: Duration,
    page_keys: u64,
) -> Result<Figures> {
    let leader = servers.addresses[servers.leader().await?];
    let addresses = servers.addresses.iter().copied().cycle();
    let addresses: Vec<SocketAddr> = addresses.take(API_SERVERS).collect();
    let list = List {
        prefix: PODS,
        page_keys,
        keys: cluster.pods.revisions.len() as u64,
        value_bytes: cluster.pods.value_bytes,
    };
    let revision = timeout(SILENCE_MAX, etcd::revision(leader)).await??;
    let pids = servers.pids();
    pids.iter().try_for_each(|pid| machine::reset_peak(*pid))?;
    let cpu = || {
        anyhow::Ok([
            machine::cpu_of(&pids)?.unwrap_or_default(),
            machine::own_cpu(),
        ])
    };
    let (since, cpu_before) = (Instant::now(), cpu()?);
    let from = since + WARMUP;

    let (history, expected) = watch::channel(None);
    let watching = addresses
        .iter()
        .map(|server| watchers::watch(*server, revision, expected.clone()));
    let watching = on_own_thread(try_join_all(watching));
    let watching = async {
        let overdue = async {
            expected.clone().changed().await.ok();
            sleep(WATCH_LAG_MAX).await;
        };
        tokio::select! {
            watched = watching => watched,
            () = overdue => anyhow::bail!("a watcher was more than {WATCH_LAG_MAX:?} behind"),
        }
    };
    let has_listed = Cell::new(false);
    let listing = async {
        let listing = on_own_thread(async move {
            sleep_until(from.into()).await;
            list.read(&Channel::connect(leader).await?).await
        });
        let (took, ()) = tokio::try_join!(listing, compact(leader, revision, from + span / 3))?;
        has_listed.set(true);
        Ok(took)
    };
    let writing = async {
        let is_over = |due| due >= from + span && has_listed.get();
        let written = writers::write(&addresses, cluster, from, is_over).await?;
        history.send_replace(Some(written.history));
        Ok(written.latencies)
    };
    let (latencies, list, _) = tokio::try_join!(writing, listing, watching)?;
    ensure!(
        !latencies.is_empty(),
        "no write was due: raise --seconds or --nodes"
    );

    let (elapsed, cpu_after) = (since.elapsed(), cpu()?);
    let cores = |of: usize| (cpu_after[of] - cpu_before[of]).div_duration_f64(elapsed);
    let mut memory_mib = 0;
    for pid in &pids {
        memory_mib = memory_mib.max(machine::memory(*pid)?.rss_peak_kib >> 10);
    }
    Ok(Figures {
        write_p50: percentile(&latencies, 50),
        write_p99: percentile(&latencies, 99),
        list,
        server_cores: cores(0),
        generator_cores: cores(1),
        memory_mib,
    })
}

/// Discards the history before `revision`, at the time `at`. As in Kubernetes, the server may finish in the background.
async fn compact(server: SocketAddr, revision: i64, at: Instant) -> Result<()> {
    let channel = Channel::connect(server).await?;
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    sleep_until(at.into()).await;
    let reply = timeout(
        SILENCE_MAX,
        channel.call::<Acknowledgement>(COMPACT, &request),
    )
    .await;
    reply.context("a compaction got no response")?.map(drop)
}

/// Runs `work` on a new thread. Dropping the returned future cancels the work.
async fn on_own_thread<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let (mut sender, receiver) = oneshot::channel();
    thread::spawn(move || {
        let result = crate::block_on(async {
            tokio::select! {
                result = work => result,
                () = sender.closed() => anyhow::bail!("cancelled"),
            }
        });
        sender.send(result).ok();
    });
    receiver.await.context("a thread has panicked")?
}
