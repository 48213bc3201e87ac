//! Uncontended locks: each worker takes a lock on a new path and releases it, again and again.
//!
//! Each system is used through its own library: Quorate's recipes, Curator for ZooKeeper, and Go's `concurrency` package for the
//! etcd API. The latency is the time until the lock is held. The rate includes the release.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_client::Client;
use quorate_protocol::Request;
use quorate_recipes::Mutex;

use crate::load::{self, Job, Outcome, Shared, Stop, Tally};
use crate::servers::{Servers, System};
use crate::session::Session;
use crate::tree::unique_root;
use crate::workload::create;

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/free_lock");
/// Debian's packages.
const JARS: [&str; 8] = [
    "zookeeper",
    "zookeeper-jute",
    "curator-client",
    "curator-framework",
    "curator-recipes",
    "guava",
    "slf4j-api",
    "slf4j-nop",
];
/// Each run starts a JVM, which is slow until it has compiled Curator.
const JVM_WARMUP: Duration = Duration::from_secs(5);

pub(crate) fn curator_classpath() -> String {
    JARS.map(|jar| format!("/usr/share/java/{jar}.jar"))
        .join(":")
}

pub(crate) async fn measure(job: &Job<'_>, servers: &Servers) -> Result<Outcome> {
    let root = unique_root();
    if servers.speaks_etcd {
        let mut go = Command::new("go");
        go.args(["run", "-C", PROGRAMS, "."]);
        return measure_program(go, job, &root, job.warmup).await;
    }
    let mut session = Session::open(job.servers[0]).await?;
    let request = Request::Create(create(root.clone(), &[]));
    session.ask(&request).await?;
    session.close().await?;
    if servers.system != System::Zookeeper {
        return measure_recipes(job, &root).await;
    }
    let mut java = Command::new("java");
    java.args([
        "-cp",
        &curator_classpath(),
        &format!("{PROGRAMS}/FreeLock.java"),
    ]);
    measure_program(java, job, &root, JVM_WARMUP).await
}

async fn measure_recipes(job: &Job<'_>, root: &str) -> Result<Outcome> {
    let mut clients = Vec::new();
    for server in job.servers.iter().cycle().take(job.config.clients) {
        clients.push(Client::builder(&server.to_string()).connect().await?);
    }
    let workers = clients.iter().cycle().cloned().enumerate();
    let workers = workers.take(clients.len() * job.config.outstanding);
    let run = |(worker, client), tally| keep_locking(client, format!("{root}/{worker}"), tally);
    let (outcome, _) = load::measure(workers, job, run).await?;
    for client in clients {
        client.close().await;
    }
    Ok(outcome)
}

async fn keep_locking(client: Client, prefix: String, tally: Shared<Tally>) -> Result<()> {
    for number in 0_u64.. {
        let begun = Instant::now();
        if !tally.lock().begin(begun) {
            break;
        }
        // Curator's locks are containers too.
        let mutex = Mutex::new(&client, &format!("{prefix}-{number}")).delete_when_idle();
        let held = mutex.run(|_| async { Instant::now() }).await?;
        tally.lock().record(begun, held);
    }
    Ok(())
}

/// Runs a program that prints one line for each lock: when it was requested and when it was held, in nanoseconds since the start.
async fn measure_program(
    mut program: Command,
    job: &Job<'_>,
    root: &str,
    warmup: Duration,
) -> Result<Outcome> {
    let Stop::After(span) = job.stop else {
        anyhow::bail!("free locks are measured for a time, not by count");
    };
    let servers: Vec<String> = job.servers.iter().map(ToString::to_string).collect();
    let counts = [job.config.clients, job.config.outstanding].map(|count| count.to_string());
    program.args([&servers.join(","), root]).args(counts);
    program.arg((warmup + span).as_millis().to_string());
    let name = program.get_program().display().to_string();
    let run = move || program.stderr(Stdio::inherit()).output();
    let output = tokio::task::spawn_blocking(run).await?;
    let output = output.with_context(|| format!("cannot run {name}"))?;
    ensure!(output.status.success(), "{name}: {}", output.status);
    replay(std::str::from_utf8(&output.stdout)?, warmup, span)
}

fn replay(lines: &str, warmup: Duration, span: Duration) -> Result<Outcome> {
    let start = Instant::now();
    let mut tally = Tally::starting_at(start + warmup, Stop::After(span));
    let at = |nanos: &str| nanos.parse().map(|it| start + Duration::from_nanos(it));
    for line in lines.lines() {
        let (begun, held) = line.split_once(' ').context("expected two times")?;
        tally.record(at(begun)?, at(held)?);
    }
    Ok(tally.outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_of_the_warm_up_and_after_the_span_are_not_counted() {
        let lines = "0 900\n1100 1300\n1400 1600\n1900 2100\n";
        let span = Duration::from_nanos(1000);
        let outcome = replay(lines, span, span).unwrap();
        assert_eq!(outcome.ops, 2);
        assert!((outcome.latency_us(0.5) - 0.2).abs() < 1e-3);
    }
}
