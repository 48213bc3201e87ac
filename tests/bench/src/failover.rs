//! Measures how long writes stall when the leader is killed, and the effect on the clients of the
//! surviving servers.
//!
//! Clients on every server write continuously, one request at a time each, and record the time of
//! each acknowledgement. The leader is killed repeatedly with SIGKILL. For each kill, the gap is
//! the longest time that any client of a surviving server went without an acknowledgement. A
//! disconnected client reconnects to the same server as soon as the server accepts it. This favours
//! servers that drop their clients, because real clients back off between attempts. The servers run
//! with default settings.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use tokio::time::sleep;

use crate::load::Shared;
use crate::probe::{Probe, Seen};
use crate::report_progress;
use crate::servers::{Programs, Servers, System};
use crate::table::{markdown, percentile};

const SERVERS: usize = 3;
/// The timeout for electing a leader, and for resuming service.
const PATIENCE: Duration = Duration::from_secs(120);
/// The interval between retries and between polls.
const RETRY: Duration = Duration::from_millis(10);
/// How long clients are observed after all have resumed writing, to catch a second stall.
const AFTERMATH: Duration = Duration::from_millis(1_500);
/// How long the ensemble runs undisturbed between a restart and the next kill.
const CALM: Duration = Duration::from_millis(1_000);

#[derive(Args, Debug)]
pub(crate) struct FailoverArgs {
    /// Which server; by default Quorate after ZooKeeper, or after the build that `--before` names
    #[arg(long, value_enum)]
    system: Option<System>,
    /// How often the leader is killed
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    kills: u32,
    /// Clients on each server
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    clients: u32,
    #[command(flatten)]
    programs: Programs,
}

pub(crate) async fn failover(args: &FailoverArgs) -> Result<String> {
    let systems = match args.system {
        Some(system) => vec![system],
        None if args.programs.has(System::Before) => vec![System::Before, System::Quorate],
        None => vec![System::Zookeeper, System::Quorate],
    };
    let is_known = |system: &System| !matches!(system, System::Etcd | System::Floor);
    ensure!(
        systems.iter().all(is_known),
        "failover measures zookeeper, quorate or before"
    );
    let mut rows = Vec::new();
    for system in systems {
        if !args.programs.has(system) {
            report_progress(&format!("{system} is not installed: skipped"));
            continue;
        }
        let mut servers = Servers::start(&args.programs, system, SERVERS).await?;
        rows.push(measure(&mut servers, args).await?);
    }
    let heading = "server | kills | p50 | p90 | p99 | longest | errors | connections lost";
    Ok(format!(
        "Write gap after SIGKILL of the leader, {SERVERS} servers, {} clients on each, milliseconds. \
         Errors are writes that clients of surviving servers were not told the outcome of, or were \
         refused.\n\n{}",
        args.clients,
        markdown(heading, &rows)
    ))
}

/// Runs all kills against one system and returns its table row.
async fn measure(servers: &mut Servers, args: &FailoverArgs) -> Result<Vec<String>> {
    let name = servers.system;
    let mut clients = Vec::new();
    for address in &servers.addresses {
        for number in 0..args.clients {
            clients.push(Probe::start(*address, &number.to_string(), Duration::ZERO).await?);
        }
    }
    let (mut gaps, mut errors, mut lost) = (Vec::new(), 0, 0);
    for kill in 1..=args.kills {
        servers.wait_until_ready().await?;
        sleep(CALM).await;
        let (gap, errors_now, lost_now) = kill_leader(servers, &clients).await?;
        report_progress(&format!(
            "{name}: kill {kill}: {:.0} ms, {errors_now} errors, {lost_now} connections lost",
            gap.as_secs_f64() * 1e3
        ));
        gaps.push(gap);
        errors += errors_now;
        lost += lost_now;
    }
    // Drop the probes instead of calling `stop`: their errors are results here, not failures.
    drop(clients);
    gaps.sort_unstable();
    let mut row = vec![name.to_string(), gaps.len().to_string()];
    row.extend([50, 90, 99, 100].map(|percent| {
        let gap = percentile(&gaps, percent);
        format!("{:.0}", gap.as_secs_f64() * 1e3)
    }));
    row.extend([errors.to_string(), lost.to_string()]);
    Ok(row)
}

/// Kills the leader, waits until all clients of the surviving servers resume writing, and restarts
/// the killed server. Returns the longest gap among those clients, their error count and their
/// number of lost connections.
async fn kill_leader(servers: &mut Servers, clients: &[Probe]) -> Result<(Duration, usize, usize)> {
    let since = Instant::now();
    let leader = loop {
        match servers.leader().await {
            Err(_) if since.elapsed() < PATIENCE => sleep(RETRY).await,
            leader => break leader?,
        }
    };
    let address = servers.addresses[leader];
    let survivors = clients.iter().filter(|client| client.server != address);
    let survivors: Vec<&Shared<Seen>> = survivors.map(|client| &client.seen).collect();
    for seen in &survivors {
        *seen.lock() = Seen::default();
    }
    // Give every client time to record acknowledgements before the kill.
    sleep(CALM).await;
    let killed = Instant::now();
    servers.kill(leader);
    // Count only writes sent after the kill: an earlier one may already have been committed.
    let writes_again = |seen: &&Shared<Seen>| {
        let last = seen.lock().answers.last().copied();
        last.is_some_and(|(sent, _)| sent > killed)
    };
    while !survivors.iter().all(writes_again) {
        ensure!(killed.elapsed() < PATIENCE, "no answer within {PATIENCE:?}");
        sleep(RETRY).await;
    }
    sleep(AFTERMATH).await;
    let (now, mut noticed) = (Instant::now(), (Duration::ZERO, 0, 0));
    for seen in survivors {
        let seen = seen.lock();
        noticed.0 = noticed.0.max(longest_gap(&seen.answers, killed, now));
        noticed.1 += seen.errors;
        noticed.2 += seen.lost;
    }
    servers.start_one(leader)?;
    Ok(noticed)
}

/// Returns the longest interval without a response that ended after `from` or is still open at
/// `now`.
fn longest_gap(answers: &[(Instant, Instant)], from: Instant, now: Instant) -> Duration {
    let moments = answers.iter().map(|(_, at)| *at);
    let ends = moments.clone().skip(1).chain([now]);
    let gaps = moments.zip(ends).filter(|(_, end)| *end > from);
    let longest = gaps.map(|(begin, end)| end - begin).max();
    longest.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_is_the_longest_one_that_ends_after_the_kill() {
        let begun = Instant::now();
        let ms = Duration::from_millis;
        let answers = [0, 500, 510, 900, 905].map(|at| (begun + ms(at), begun + ms(at + 1)));
        let (killed, now) = (begun + ms(520), begun + ms(910));
        assert_eq!(longest_gap(&answers, killed, now), ms(390));
        // The last gap is still open.
        assert_eq!(longest_gap(&answers, killed, begun + ms(2_906)), ms(2_000));
    }
}
