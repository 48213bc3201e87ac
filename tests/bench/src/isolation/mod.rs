//! One disruptive client beside a well-behaved one, on three servers that each have 512 MiB of memory.
//!
//! Each scene runs at two sizes, on Quorate and on the system whose protocol it speaks. The disruptive client uses the
//! leader, and repeats its work for a few seconds. Well-behaved clients write through the leader and through a follower,
//! and the report shows the one that fared worse.

mod etcd_scenes;
mod zookeeper_scenes;

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use tokio::time::{sleep, timeout};

use crate::bystander::Bystander;
use crate::servers::{Programs, Servers, System, ask};
use crate::table::{failure, markdown, percentile};
use crate::{etcd, machine, report_progress};

const CGROUPS: &str = "/sys/fs/cgroup/memory";
const GROUP_PREFIX: &str = "quorate-isolation";
/// Lets a JVM warm up, and the servers finish what the setup has caused.
const SETTLING: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_secs(2);
const DISRUPTION: Duration = Duration::from_secs(4);
const SCENE_TIMEOUT: Duration = Duration::from_secs(90);
/// The targets, as multiples of the idle median and the idle p99.
const MEDIAN_FACTOR: f64 = 3.0;
const P99_FACTOR: f64 = 10.0;

#[derive(Args, Debug)]
pub(crate) struct IsolationArgs {
    /// Scenes to run [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    scene: Vec<Scene>,
    /// Multiples of each scene's base size
    #[arg(long, value_delimiter = ',', default_value = "1,10")]
    scale: Vec<usize>,
    /// Do not run ZooKeeper and etcd
    #[arg(long)]
    quorate_only: bool,
    /// Further lines for the zoo.cfg of Quorate's servers
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    programs: Programs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scene {
    /// 3,000 reads sent together, with globalOutstandingLimit=1000
    PipelinedReads,
    /// 400 writes in flight on one connection
    WriteFlood,
    /// 10 writes of 500 KB in flight on one connection
    LargeWrites,
    /// 100 puts in flight on one etcd connection
    PutFlood,
    /// Keep-alives for 2,000 leases sent together
    KeepAlives,
    /// A range over 1,000 values of 30 KB
    LargeRange,
    /// 6 ranges of 9 MB that are never read
    UnreadRanges,
    /// A transaction with 70,000 operations
    ManyOperations,
    /// 3,000 prefix watches are created, and their keys put and deleted
    Watches,
    /// 30,000 keys are put, and deleted by one request
    LargeDelete,
}

/// What a scene needs of the servers, and how it reports to the bystanders' measurement.
struct Stage {
    servers: Servers,
    leader: usize,
    scale: usize,
    bystanders: Vec<Bystander>,
    outcome: Option<Outcome>,
}

#[derive(Clone, Copy, Debug)]
struct Outcome {
    /// Median and p99 in milliseconds, of the bystander that fared worse.
    idle: [f64; 2],
    disrupted: [f64; 2],
    longest_ms: f64,
    rounds_per_second: f64,
    cpu_ms_per_round: f64,
    had_election: bool,
}

impl Scene {
    fn speaks_etcd(self) -> bool {
        !matches!(
            self,
            Self::PipelinedReads | Self::WriteFlood | Self::LargeWrites
        )
    }

    async fn play(self, stage: &mut Stage) -> Result<()> {
        match self {
            Self::PipelinedReads => zookeeper_scenes::pipelined_reads(stage).await,
            Self::WriteFlood => zookeeper_scenes::writes(stage, 400, 200).await,
            Self::LargeWrites => zookeeper_scenes::writes(stage, 10, 500_000).await,
            Self::PutFlood => etcd_scenes::put_flood(stage).await,
            Self::KeepAlives => etcd_scenes::keep_alives(stage).await,
            Self::LargeRange => etcd_scenes::large_range(stage).await,
            Self::UnreadRanges => etcd_scenes::unread_ranges(stage).await,
            Self::ManyOperations => etcd_scenes::many_operations(stage).await,
            Self::Watches => etcd_scenes::watches(stage).await,
            Self::LargeDelete => etcd_scenes::large_delete(stage).await,
        }
    }
}

impl Stage {
    fn address(&self) -> std::net::SocketAddr {
        self.servers.addresses[self.leader]
    }

    /// Measures the bystanders while the servers are idle, and then while `round` is repeated.
    async fn disrupt(&mut self, mut round: impl AsyncFnMut() -> Result<()>) -> Result<()> {
        for index in [self.leader, (self.leader + 1) % 3] {
            let (address, is_etcd) = (self.servers.addresses[index], self.servers.speaks_etcd);
            self.bystanders.push(Bystander::start(address, is_etcd));
        }
        sleep(SETTLING).await;
        let (idle_since, term) = (Instant::now(), self.term().await?);
        sleep(IDLE).await;
        let pids = self.servers.pids();
        let (since, cpu) = (Instant::now(), machine::cpu_of(&pids)?.unwrap_or_default());
        let mut rounds = 0_u32;
        while since.elapsed() < DISRUPTION {
            round().await?;
            rounds += 1;
        }
        let (until, cpu_after) = (Instant::now(), machine::cpu_of(&pids)?.unwrap_or_default());
        let (mut worst, mut longest_ms) = (None, 0.0_f64);
        for bystander in self.bystanders.drain(..) {
            let writes = bystander.stop()?;
            let quantiles = |from: Instant, to: Instant| {
                let sent = writes.iter().filter(|(sent, _)| (from..to).contains(sent));
                let mut took: Vec<Duration> = sent.map(|(_, took)| *took).collect();
                took.sort_unstable();
                [50, 99, 100].map(|percent| percentile(&took, percent).as_secs_f64() * 1e3)
            };
            let (idle, disrupted) = (quantiles(idle_since, since), quantiles(since, until));
            longest_ms = longest_ms.max(disrupted[2]);
            let pair = ([idle[0], idle[1]], [disrupted[0], disrupted[1]]);
            if worst.is_none_or(|worst| excess(pair) > excess(worst)) {
                worst = Some(pair);
            }
        }
        let (idle, disrupted) = worst.context("no bystander has run")?;
        self.outcome = Some(Outcome {
            idle,
            disrupted,
            longest_ms,
            rounds_per_second: f64::from(rounds) / (until - since).as_secs_f64(),
            cpu_ms_per_round: cpu_after.saturating_sub(cpu).as_secs_f64() * 1e3 / f64::from(rounds),
            had_election: self.term().await? != term,
        });
        Ok(())
    }

    /// Returns a number that changes with every election.
    async fn term(&self) -> Result<u64> {
        if self.servers.speaks_etcd {
            return etcd::term(self.address()).await;
        }
        let value = |text: &str, name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value
                .map(str::to_owned)
                .with_context(|| format!("the server does not report {name}"))
        };
        if self.servers.system == System::Zookeeper {
            let zxid = value(&ask(self.address(), "srvr").await?, "Zxid: 0x")?;
            return Ok(u64::from_str_radix(&zxid, 16)? >> 32);
        }
        let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        let metrics = ask(self.servers.metrics[self.leader], request).await?;
        Ok(value(&metrics, "quorate_term ")?.parse()?)
    }
}

/// Above 1 if a target is missed.
fn excess((idle, disrupted): ([f64; 2], [f64; 2])) -> f64 {
    (disrupted[0] / idle[0] / MEDIAN_FACTOR).max(disrupted[1] / idle[1] / P99_FACTOR)
}

/// Returns the report in Markdown. A failed scene is a row of it.
pub(crate) async fn isolation(args: &IsolationArgs) -> Result<String> {
    ensure!(
        fs::exists(CGROUPS)?,
        "this benchmark needs root, and the cgroup v1 memory controller at {CGROUPS}"
    );
    let scenes = match args.scene.is_empty() {
        true => Scene::value_variants(),
        false => &args.scene[..],
    };
    let mut rows = Vec::new();
    for scene in scenes {
        let name = scene
            .to_possible_value()
            .context("every scene has a name")?;
        let peer = if scene.speaks_etcd() {
            System::Etcd
        } else {
            System::Zookeeper
        };
        let has_peer = !args.quorate_only && args.programs.has(peer);
        for scale in &args.scale {
            for system in [System::Quorate]
                .into_iter()
                .chain(has_peer.then_some(peer))
            {
                let mut row = vec![
                    name.get_name().to_owned(),
                    format!("{scale}x"),
                    system.to_string(),
                ];
                row.extend(cells(run(args, *scene, *scale, system).await));
                remove_groups()?;
                report_progress(&row.join(" | "));
                rows.push(row);
            }
        }
    }
    let heading = "Scene | Size | System | Median (ms) | p99 (ms) | Longest (ms) | Rounds/s | CPU per round (ms) | Result";
    Ok(markdown(heading, &rows))
}

async fn run(args: &IsolationArgs, scene: Scene, scale: usize, system: System) -> Result<Outcome> {
    let mut programs = args.programs.clone();
    programs.etcd_api = scene.speaks_etcd();
    let mut settings = match system {
        System::Quorate => args.set.join("\n") + "\n",
        _ => String::new(),
    };
    if scene == Scene::PipelinedReads {
        settings.push_str("globalOutstandingLimit=1000\n");
    }
    let join_group = format!(
        "group={CGROUPS}/{GROUP_PREFIX}-{}-$$\nmkdir $group\necho 512M > $group/memory.limit_in_bytes\n\
         echo $$ > $group/cgroup.procs",
        std::process::id()
    );
    let servers = Servers::start_with(&programs, system, 3, &settings, &join_group).await?;
    let mut stage = Stage {
        leader: servers.leader().await?,
        servers,
        scale,
        bystanders: Vec::new(),
        outcome: None,
    };
    let played = timeout(SCENE_TIMEOUT, scene.play(&mut stage)).await;
    // First, because a server that was killed explains any other error.
    stage.servers.check_running()?;
    played.context("the scene did not finish")??;
    stage.outcome.context("the scene measured nothing")
}

fn cells(outcome: Result<Outcome>) -> Vec<String> {
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(error) => {
            let mut cells = vec!["-".to_owned(); 5];
            cells.push(failure(&error));
            return cells;
        }
    };
    let change = |at: usize| format!("{:.1} → {:.1}", outcome.idle[at], outcome.disrupted[at]);
    let result = match outcome.had_election {
        true => "election",
        false if excess((outcome.idle, outcome.disrupted)) > 1.0 => "slow",
        false => "ok",
    };
    vec![
        change(0),
        change(1),
        format!("{:.0}", outcome.longest_ms),
        format!("{:.2}", outcome.rounds_per_second),
        format!("{:.0}", outcome.cpu_ms_per_round),
        result.to_owned(),
    ]
}

/// Removes the control groups of this process's servers, which must have exited.
fn remove_groups() -> Result<()> {
    let prefix = format!("{GROUP_PREFIX}-{}-", std::process::id());
    for entry in fs::read_dir(CGROUPS)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(&prefix) {
            fs::remove_dir(entry.path())?;
        }
    }
    Ok(())
}
