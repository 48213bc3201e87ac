//! Breaks request latency down by stage, using the servers' own histograms.
//!
//! One client sends one request at a time, so there is no queueing. The Prometheus metrics, which
//! give the time that writes took to reach each stage, are scraped before and after the run. The
//! difference is attributed to the run.
//!
//! Then many clients send requests concurrently, and the CPU time per request is split into
//! single-threaded work and work that any thread can do. This bounds the gain from more cores.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use crate::load::{Job, Stop};
use crate::machine;
use crate::run::{self, RunConfig};
use crate::servers::{Programs, Servers, System, ask};
use crate::table::{markdown, show};
use crate::tree::Tree;
use crate::workload::Op;

const WARMUP: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub(crate) struct StagesArgs {
    /// Seconds to measure for, each time
    #[arg(long, default_value_t = 3.0, value_parser = crate::parse_seconds)]
    seconds: f64,
    #[command(flatten)]
    programs: Programs,
}

/// Histogram names and labels. The first four measure from the arrival of a write until it is
/// proposed, durable on a majority, applied and answered. The last is the log sync's part of that
/// time.
const STAGES: [(&str, &str); 5] = [
    ("write", r#"{stage="proposed"}"#),
    ("write", r#"{stage="committed"}"#),
    ("write", r#"{stage="applied"}"#),
    ("write", r#"{stage="sent"}"#),
    ("fsync", ""),
];
const READ: (&str, &str) = ("read", "");

pub(crate) async fn stages(args: &StagesArgs) -> Result<String> {
    let (programs, seconds) = (&args.programs, args.seconds);
    let alone = Servers::start(programs, System::Quorate, 1).await?;
    let mut rows = vec![
        measure(&alone, 0, Op::Set, "set at the only server", seconds).await?,
        measure(&alone, 0, Op::Get, "get at the only server", seconds).await?,
    ];
    let mut costs = vec![
        cost(&alone, 0, 0, Op::Set, "set at the only server", seconds).await?,
        cost(&alone, 0, 0, Op::Get, "get at the only server", seconds).await?,
    ];
    alone.stop().await?;
    // Reads are not measured again, because they cost the same on every server.
    let three = Servers::start(programs, System::Quorate, 3).await?;
    let leader = three.leader().await?;
    for (server, what) in [
        (leader, "set at the leader of three"),
        ((leader + 1) % 3, "set at a follower of three"),
    ] {
        rows.push(measure(&three, server, Op::Set, what, seconds).await?);
    }
    let follower = (leader + 1) % 3;
    for (asked, measured, what) in [
        (leader, leader, "set at the leader of three"),
        (leader, follower, "the same, a follower's part"),
        (follower, follower, "set at a follower, its own part"),
    ] {
        costs.push(cost(&three, asked, measured, Op::Set, what, seconds).await?);
    }
    three.stop().await?;
    let heading = "one request at a time, 1 KiB; mean us since arrival | on its way to the log \
                   | on disk on a majority | applied | answered | of that the sync | client waits (p50)";
    let of_costs = "30 x 10, 1 KiB; us of processor time for each | in all | applying | writing the log \
                    | preparing segments | the rest";
    Ok(markdown(heading, &rows) + "\n" + &markdown(of_costs, &costs))
}

/// Measures the CPU time that the `measured` server spends per request sent to the `asked` server.
async fn cost(
    servers: &Servers,
    asked: usize,
    measured: usize,
    op: Op,
    what: &str,
    seconds: f64,
) -> Result<Vec<String>> {
    let pid = servers.pids()[measured];
    let used = async || -> Result<[f64; 4]> {
        let page = metrics(servers.metrics[measured]).await?;
        let applying = value(&page, "quorate_apply_seconds_total ");
        Ok([
            machine::cpu(pid)?.as_secs_f64(),
            applying.context("the server does not report its apply time")?,
            machine::cpu_of_threads(pid, "log-write")?.as_secs_f64(),
            machine::cpu_of_threads(pid, "log-prepare")?.as_secs_f64(),
        ])
    };
    let job = Job {
        servers: &[servers.addresses[asked]],
        config: RunConfig::new(op, 30, 10),
        warmup: WARMUP,
        stop: Stop::After(Duration::from_secs_f64(seconds)),
        pids: &[],
    };
    let tree = Tree::make(job.servers, job.config.shape).await?;
    let before = used().await?;
    let requests = run::measure(&tree, &job).await?.replies as f64;
    let after = used().await?;
    tree.remove().await?;
    let parts = [0, 1, 2, 3].map(|part| (after[part] - before[part]) * 1e6 / requests);
    let rest = parts[0] - parts[1..].iter().sum::<f64>();
    let row = parts.into_iter().chain([rest]).map(|us| show(Some(us), 1));
    Ok(std::iter::once(what.to_owned()).chain(row).collect())
}

/// Returns the value of the metric line that starts with `line`.
fn value(page: &str, line: &str) -> Option<f64> {
    let mut lines = page.lines();
    lines.find_map(|found| found.strip_prefix(line)?.parse().ok())
}

async fn measure(
    servers: &Servers,
    index: usize,
    op: Op,
    what: &str,
    seconds: f64,
) -> Result<Vec<String>> {
    let job = Job {
        servers: &[servers.addresses[index]],
        config: RunConfig::new(op, 1, 1),
        warmup: WARMUP,
        stop: Stop::After(Duration::from_secs_f64(seconds)),
        pids: &[],
    };
    let page = servers.metrics[index];
    let tree = Tree::make(job.servers, job.config.shape).await?;
    let before = metrics(page).await?;
    let outcome = run::measure(&tree, &job).await?;
    let after = metrics(page).await?;
    tree.remove().await?;
    let shown = match op {
        Op::Get => [None, None, None, Some(READ), None],
        _ => STAGES.map(Some),
    };
    let means = shown.map(|histogram| mean_us(&before, &after, histogram?));
    let figures = means.into_iter().chain([Some(outcome.latency_us(0.5))]);
    let row = figures.map(|us| show(us, 0));
    Ok(std::iter::once(what.to_owned()).chain(row).collect())
}

/// Returns the mean, in microseconds, of the samples that a histogram gained between two scrapes.
fn mean_us(before: &str, after: &str, (name, labels): (&str, &str)) -> Option<f64> {
    let added = |kind| {
        let line = format!("quorate_{name}_seconds_{kind}{labels} ");
        Some(value(after, &line)? - value(before, &line).unwrap_or(0.0))
    };
    let count = added("count").filter(|count| *count > 0.0)?;
    Some(added("sum")? / count * 1e6)
}

/// Scrapes a server's Prometheus metrics.
async fn metrics(page: SocketAddr) -> Result<String> {
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let answer = ask(page, request).await.context("asking for the metrics")?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "no metrics: {answer}");
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_mean_covers_only_the_samples_between_two_scrapes() {
        let page = |sum: &str, count: &str| {
            let stage = r#"{stage="sent"}"#;
            format!(
                "# TYPE quorate_write_seconds histogram\n\
                 quorate_write_seconds_bucket{{stage=\"sent\",le=\"1\"}} 9\n\
                 quorate_write_seconds_sum{stage} {sum}\nquorate_write_seconds_count{stage} {count}\n"
            )
        };
        let (before, after) = (page("1.5", "3"), page("1.5004", "5"));
        let us = mean_us(&before, &after, STAGES[3]).expect("there were two");
        assert!((us - 200.0).abs() < 0.01, "{us}");
        assert_eq!(mean_us(&after, &after, STAGES[3]), None);
        assert_eq!(mean_us(&before, &after, STAGES[0]), None);
    }
}
