//! Measures single features at two sizes, each on new servers of Quorate and of its peer.

mod commands;
mod curator;
mod idle_locks;
mod leases;
mod recipes;

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use clap::{Args, ValueEnum};
use quorate_client::Client;
use tokio::time::timeout;

use crate::proxy::Proxy;
use crate::samples::SampleFile;
use crate::servers::{Programs, Servers, System};
use crate::{block_on, print};

/// Between a client and its server, wherever round trips are counted.
const ROUND_TRIP: Duration = Duration::from_millis(5);
const RUN_MAX: Duration = Duration::from_secs(600);

/// Pairs of a unit and a value.
type Figures = Vec<(&'static str, f64)>;

#[derive(Args, Debug)]
pub(crate) struct FeaturesArgs {
    /// Measure only these features, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Feature>,
    /// Measure only a tenth of the smaller size, to see that it works
    #[arg(long)]
    short: bool,
    /// Runs of each feature and size on each system
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    samples: SampleFile,
    #[command(flatten)]
    programs: Programs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Feature {
    Orders,
    Permits,
    Queue,
    Partitioner,
    Who,
    Ls,
    Cp,
    CpToServer,
    Leases,
    IdleLocks,
}

impl Feature {
    fn sizes(self) -> [usize; 2] {
        match self {
            Self::Orders | Self::Permits => [20, 200],
            Self::Queue => [100, 1_000],
            Self::Partitioner => [50, 500],
            Self::Who | Self::Ls => [40, 400],
            Self::Cp | Self::CpToServer | Self::Leases => [1_000, 10_000],
            Self::IdleLocks => [5_000, 50_000],
        }
    }

    fn systems(self) -> [System; 2] {
        match self {
            Self::Leases => [System::Etcd, System::Quorate],
            _ => [System::Zookeeper, System::Quorate],
        }
    }

    /// Each run has its own runtime, so that no client of it is left to disturb the next run.
    fn measure_apart(self, programs: &Programs, system: System, size: usize) -> Result<Figures> {
        let run =
            || block_on(async { timeout(RUN_MAX, self.measure(programs, system, size)).await? });
        let ended = thread::scope(|scope| scope.spawn(run).join());
        ended.map_err(|_| anyhow!("the run has panicked"))?
    }

    async fn measure(self, programs: &Programs, system: System, size: usize) -> Result<Figures> {
        let programs = &programs.with_etcd_api(self == Self::Leases);
        let count = if self == Self::Leases { 3 } else { 1 };
        let settings = "4lw.commands.whitelist=mntr,srvr\n";
        let servers = Servers::start_with(programs, system, count, settings, "").await?;
        let server = servers.addresses[0];
        let (stage, quorate) = (Stage::start(server), &programs.quorate);
        let figures = match (self, system) {
            (Self::Orders, System::Zookeeper) => {
                curator::measure(&stage.await?, programs, "orders", size).await
            }
            (Self::Permits, System::Zookeeper) => {
                curator::measure(&stage.await?, programs, "permits", size).await
            }
            (Self::Queue, System::Zookeeper) => {
                curator::measure(&stage.await?, programs, "queue", size).await
            }
            (Self::Orders, _) => recipes::orders(&stage.await?, size).await,
            (Self::Permits, _) => recipes::permits(&stage.await?, size).await,
            (Self::Queue, _) => recipes::queue(&stage.await?, size).await,
            (Self::Partitioner, _) => recipes::partitioner(&stage.await?, size).await,
            (Self::Who, _) => commands::list(&stage.await?, quorate, &["who"], size).await,
            (Self::Ls, _) => commands::list(&stage.await?, quorate, &["ls", "-R", "/"], size).await,
            (Self::Cp, _) => commands::copy(&stage.await?, quorate, false, size).await,
            (Self::CpToServer, _) => commands::copy(&stage.await?, quorate, true, size).await,
            (Self::Leases, _) => leases::measure(&servers, size).await,
            (Self::IdleLocks, _) => idle_locks::measure(server, size).await,
        }?;
        servers.stop().await?;
        Ok(figures)
    }
}

/// Prints a table with one row per run.
pub(crate) fn features(args: &FeaturesArgs) -> Result<()> {
    let mut features = Feature::value_variants().to_vec();
    features.retain(|feature| args.only.is_empty() || args.only.contains(feature));
    for feature in &features {
        args.programs.require(&feature.systems())?;
    }
    print("| feature, size | system | figures |\n|---|---|---|")?;
    for feature in features {
        let name = feature.to_possible_value().context("a hidden feature")?;
        let sizes = match args.short {
            true => vec![feature.sizes()[0] / 10],
            false => feature.sizes().to_vec(),
        };
        for size in sizes {
            let title = format!("{}, {size}", name.get_name());
            for system in (0..args.rounds).flat_map(|_| feature.systems()) {
                let figures = feature.measure_apart(&args.programs, system, size);
                let figures = figures.with_context(|| format!("{title}, on {system}"))?;
                args.samples.add(system, &title, &figures)?;
                let show = |(unit, value): &(&str, f64)| format!("{unit}: {value:.2}");
                let shown: Vec<String> = figures.iter().map(show).collect();
                print(&format!("| {title} | {system} | {} |", shown.join("; ")))?;
            }
        }
    }
    Ok(())
}

async fn connect(server: SocketAddr) -> Result<Client> {
    let builder = Client::builder(&server.to_string()).session_timeout(Duration::from_secs(40));
    Ok(builder.connect().await?)
}

/// One server, and a counting proxy in front of it.
struct Stage {
    server: SocketAddr,
    /// Bypasses the proxy, to prepare a run and to check its result.
    direct: Client,
    proxy: Proxy,
}

impl Stage {
    async fn start(server: SocketAddr) -> Result<Self> {
        Ok(Self {
            server,
            direct: connect(server).await?,
            proxy: Proxy::start(server, ROUND_TRIP).await?,
        })
    }

    /// Returns the traffic and the time of `work`, divided by its number of `operations`.
    async fn count(
        &self,
        operations: usize,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Figures> {
        let (before, begun) = (*self.proxy.traffic.lock(), Instant::now());
        work.await?;
        let after = *self.proxy.traffic.lock();
        let totals = [
            (
                "round trips",
                (after.round_trips - before.round_trips) as f64,
            ),
            ("requests", (after.requests - before.requests) as f64),
            ("kB", (after.bytes - before.bytes) as f64 / 1e3),
            ("ms", begun.elapsed().as_secs_f64() * 1e3),
        ];
        let each = |(unit, total): (_, f64)| (unit, total / operations as f64);
        Ok(totals.map(each).into())
    }
}
