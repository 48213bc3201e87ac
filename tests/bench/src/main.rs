//! A load generator for any server that speaks ZooKeeper's protocol, and the comparison of Quorate
//! with Apache ZooKeeper that is made with it.
//!
//! `tests/bench/README.md` says what is measured and how. Whatever goes wrong ends the command with
//! exit code 1: a run with an error in it has no figure.

mod bystander;
mod compare;
mod crowd;
mod error;
mod etcd;
mod failover;
mod features;
mod floor;
mod free_lock;
mod gigabytes;
mod guard;
mod isolation;
mod kubernetes;
mod load;
mod lock;
mod machine;
mod memory;
mod probe;
mod proxy;
mod run;
mod samples;
mod servers;
mod session;
mod snapshots;
mod stages;
mod strain;
mod stream;
mod subtrees;
mod table;
mod tree;
mod workload;
mod zones;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::Parser;
use tokio::net::TcpListener;

use crate::tree::fill;
use crate::workload::{DATA_BYTES, parse_data_bytes};

/// Benchmark servers that implement the ZooKeeper protocol
#[derive(Parser)]
#[command(name = "quorate-bench", version)]
enum Command {
    /// Drive a server in a closed loop and report throughput and latency
    Run(run::RunArgs),
    /// Load a tree and report the server's memory
    Fill {
        #[arg(long, default_value = "127.0.0.1:2181")]
        server: SocketAddr,
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=90_000_000))]
        znodes: u32,
        #[arg(long, default_value_t = 100, value_parser = parse_data_bytes)]
        data_bytes: usize,
        /// Process id of the server, to report its memory
        #[arg(long)]
        pid: Option<u32>,
    },
    /// Wait until a server answers a read and report how long that took
    Ready {
        #[arg(long, default_value = "127.0.0.1:2181")]
        server: SocketAddr,
        /// Seconds to wait at most
        #[arg(long, default_value_t = 120)]
        patience: u64,
    },
    /// Run the baseline server (the "floor"), which only appends to an fsynced log
    FloorServer {
        #[arg(long)]
        dir: PathBuf,
        #[arg(long)]
        port: u16,
    },
    /// Compare Quorate with Apache ZooKeeper and the floor, and print the report in Markdown
    Compare(compare::CompareArgs),
    /// Compare three servers each of Quorate, Apache ZooKeeper and etcd
    CompareEnsemble(compare::CompareArgs),
    /// Kill the leader again and again, and report how long writes pause
    Failover(failover::FailoverArgs),
    /// Measure recipes, commands, leases and the deletion of idle locks at two sizes, beside ZooKeeper or etcd
    Features(features::FeaturesArgs),
    /// Measure snapshots, a restart and a catch-up on three servers that hold gigabytes
    Gigabytes(gigabytes::GigabytesArgs),
    /// Compare a build with an earlier one (--before), and exit with code 1 if it is slower or cannot be measured
    Guard(guard::GuardArgs),
    /// Measure what one disruptive client does to a well-behaved one, on Quorate, ZooKeeper and etcd
    Isolation(isolation::IsolationArgs),
    /// Find the largest Kubernetes cluster whose load Quorate and etcd sustain
    Kubernetes(kubernetes::KubernetesArgs),
    /// Run the largest commands on servers with a memory limit and a full store, and exit with code 1 unless they survive
    Memory(memory::MemoryArgs),
    /// Break down read and write latency by stage, on one server and on three
    Stages(stages::StagesArgs),
    /// Overload servers, and report their resource use and the effect on other clients
    Strain(strain::StrainArgs),
    /// Delete, list and watch large subtrees with quorate-client, on Quorate and on ZooKeeper
    Subtrees(subtrees::SubtreesArgs),
    /// Compare three servers each with 1 ms round trips and 2 ms syncs; start it through tests/bench/zones/run
    Zones(zones::ZonesArgs),
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(seconds) if (0.0..=86_400.0).contains(&seconds) => Ok(seconds),
        _ => Err("a number of seconds from 0 to 86400".to_owned()),
    }
}

/// For commands that give a verdict, which must rest on a measurement.
fn parse_positive_seconds(text: &str) -> Result<f64, String> {
    let seconds = parse_seconds(text).ok().filter(|seconds| *seconds > 0.0);
    seconds.ok_or_else(|| "a number of seconds above 0, up to 86400".to_owned())
}

fn main() -> ExitCode {
    match block_on(obey(Command::parse())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report_progress(&format!("quorate-bench: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Runs `work` on this thread. Whatever tasks it leaves end with it.
fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    runtime.context("starting a runtime")?.block_on(work)
}

async fn obey(command: Command) -> Result<()> {
    match command {
        Command::Run(args) => run::run(&args).await,
        Command::Fill {
            server,
            znodes,
            data_bytes,
            pid,
        } => print(&fill(server, znodes, data_bytes, pid).await?.line),
        Command::Ready { server, patience } => {
            let patience = Duration::from_secs(patience);
            let waited = servers::wait(server, false, Instant::now(), patience, || Ok(())).await?;
            print(&format!("{:.1} ms", waited.as_secs_f64() * 1e3))
        }
        Command::FloorServer { dir, port } => {
            let listener = TcpListener::bind(("127.0.0.1", port)).await?;
            floor::serve(listener, &dir, DATA_BYTES, floor::LOG_BYTES).await
        }
        Command::Compare(args) => print(&compare::compare(&args, 1).await?),
        Command::CompareEnsemble(args) => print(&compare::compare(&args, 3).await?),
        Command::Strain(args) => strain::strain(&args).await,
        Command::Subtrees(args) => subtrees::subtrees(&args).await,
        Command::Isolation(args) => print(&isolation::isolation(&args).await?),
        Command::Gigabytes(args) => gigabytes::gigabytes(&args).await,
        Command::Guard(args) => guard::guard(&args).await,
        Command::Kubernetes(args) => print(&kubernetes::kubernetes(&args).await?),
        Command::Memory(args) => print(&memory::memory(&args).await?),
        Command::Stages(args) => print(&stages::stages(&args).await?),
        Command::Failover(args) => print(&failover::failover(&args).await?),
        Command::Features(args) => features::features(&args),
        Command::Zones(args) => print(&zones::zones(&args).await?),
    }
}

fn report_progress(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

fn print(text: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{text}").context("printing the result")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_give_a_verdict_reject_a_duration_of_zero() {
        for verb in ["guard", "kubernetes"] {
            let parse =
                |seconds| Command::try_parse_from(["quorate-bench", verb, "--seconds", seconds]);
            assert!(parse("0.1").is_ok(), "{verb}");
            assert!(parse("0").is_err(), "{verb}");
        }
    }
}
