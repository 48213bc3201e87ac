//! Measures the effect of one event on an ensemble: elections, the waits of other clients, and memory.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{sleep, timeout};

use crate::bystander::Bystander;
use crate::etcd;
use crate::machine::{self, Memory};
use crate::servers::Servers;
use crate::snapshots;
use crate::table::{failure, percentile, show};

pub(super) const COLUMNS: &str = "Phase | Duration (s) | Elections | New snapshots | Probe p99 (ms) | Longest wait (ms) \
                                  | Peak memory: leader, follower, restarted follower (MiB) | Peak / steady";
/// Lets the bystanders connect before the event begins.
const LEAD_TIME: Duration = Duration::from_millis(200);
const PHASE_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Other programs may need the disk too, and a server that runs short of space changes its snapshot rules.
const FREE_BYTES_MIN: u64 = 1 << 30;
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The indexes of the servers at the start of a phase.
#[derive(Clone, Copy, Debug)]
pub(super) struct Roles {
    pub(super) leader: usize,
    /// The follower that keeps running.
    follower: usize,
    /// The follower that a phase may restart. It has no bystander.
    pub(super) restarted: usize,
}

#[derive(Debug)]
pub(super) struct Phase {
    name: &'static str,
    duration: Duration,
    /// The increase of the Raft term.
    elections: u64,
    snapshots: usize,
    /// The p99 and the maximum, each of the bystander that fared worse.
    waits: Result<[Duration; 2]>,
    /// At the end of the phase, in the order of [`Roles`].
    memory: Vec<Memory>,
}

impl Phase {
    /// Runs `event`, which returns its own duration, while bystanders write through the leader and a follower.
    pub(super) async fn measure(
        name: &'static str,
        servers: &mut Servers,
        event: impl AsyncFnOnce(&mut Servers, Roles) -> Result<Duration>,
    ) -> Result<Self> {
        let leader = servers.leader().await?;
        let [follower, restarted] = [1, 2].map(|offset| (leader + offset) % 3);
        let term = etcd::term(servers.addresses[leader]).await?;
        let snapshots = snapshots::complete(servers);
        servers
            .pids()
            .into_iter()
            .try_for_each(machine::reset_peak)?;
        let bystanders =
            [leader, follower].map(|index| Bystander::start(servers.addresses[index], true));
        sleep(LEAD_TIME).await;

        let roles = Roles {
            leader,
            follower,
            restarted,
        };
        let dir = servers.data_dir(leader);
        let duration = tokio::select! {
            duration = timeout(PHASE_TIMEOUT, event(servers, roles)) => duration,
            () = disk_is_nearly_full(&dir) => bail!("the disk is nearly full: lower --gib, or choose another --dir"),
        };
        // First, because a server that has exited explains any other error.
        servers.check_running()?;
        let duration =
            duration.with_context(|| format!("not finished after {PHASE_TIMEOUT:?}"))??;

        let waits = worst_waits(bystanders);
        let pids = servers.pids();
        let memory = [roles.leader, roles.follower, roles.restarted]
            .map(|index| machine::memory(pids[index]));
        Ok(Self {
            name,
            duration,
            elections: etcd::term(servers.addresses[leader])
                .await?
                .saturating_sub(term),
            snapshots: snapshots::complete(servers).difference(&snapshots).count(),
            waits,
            memory: memory.into_iter().collect::<Result<_>>()?,
        })
    }

    /// Returns the resident size of the smallest server at the end of the phase.
    pub(super) fn resident_kib(&self) -> u64 {
        let sizes = self.memory.iter().map(|memory| memory.rss_kib);
        sizes.min().unwrap_or_default()
    }

    pub(super) fn row(&self, steady_kib: Option<u64>) -> Vec<String> {
        let [p99, longest] = match &self.waits {
            Ok(waits) => waits.map(|wait| format!("{:.1}", wait.as_secs_f64() * 1e3)),
            Err(error) => ["-".to_owned(), failure(error)],
        };
        let peaks_kib = || self.memory.iter().map(|memory| memory.rss_peak_kib);
        let peaks: Vec<String> = peaks_kib().map(|kib| (kib >> 10).to_string()).collect();
        let ratio = peaks_kib().max().zip(steady_kib);
        vec![
            self.name.to_owned(),
            format!("{:.1}", self.duration.as_secs_f64()),
            self.elections.to_string(),
            self.snapshots.to_string(),
            p99,
            longest,
            peaks.join(", "),
            show(ratio.map(|(peak, steady)| peak as f64 / steady as f64), 2),
        ]
    }
}

async fn disk_is_nearly_full(dir: &Path) {
    while machine::free_bytes(dir).is_none_or(|free| free >= FREE_BYTES_MIN) {
        sleep(DISK_POLL_INTERVAL).await;
    }
}

fn worst_waits(bystanders: [Bystander; 2]) -> Result<[Duration; 2]> {
    let (mut p99, mut longest) = (Duration::ZERO, Duration::ZERO);
    for writes in bystanders.map(Bystander::stop) {
        let mut waits: Vec<Duration> = writes?.into_iter().map(|(_, wait)| wait).collect();
        waits.sort_unstable();
        p99 = p99.max(percentile(&waits, 99));
        longest = longest.max(percentile(&waits, 100));
    }
    Ok([p99, longest])
}
