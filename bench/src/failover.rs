//! How long writes pause when the leader is killed, and what clients of the other servers notice.
//!
//! Clients on every server write without a pause, one request at a time each, and note when they were
//! acknowledged. The leader is killed (SIGKILL) again and again; after each kill the longest time that
//! any client of a surviving server went without an acknowledgement is the gap. A client whose
//! connection ends opens another on the same server as soon as that lets it, which flatters servers
//! that drop their clients: real ones wait between attempts. Settings are at their defaults.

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
/// To elect a leader, and to serve again.
const PATIENCE: Duration = Duration::from_secs(120);
/// Between two attempts at anything.
const RETRY: Duration = Duration::from_millis(10);
/// How long clients are watched after all of them write again: a second pause would count.
const AFTERMATH: Duration = Duration::from_millis(1_500);
/// How long all is well between a restart and the next kill.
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

/// A row of the table.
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
    // Their errors are figures here.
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

/// Kills the leader, waits until all clients of the others write again, and starts it again. Returns the
/// longest gap that one of those clients saw, and their errors and connections lost.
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
    // So that every client has acknowledgements on both sides of the kill.
    sleep(CALM).await;
    let killed = Instant::now();
    servers.kill(leader);
    // Of a write sent before, only the reply may have been missing.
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

/// The longest time without an answer that ended after `from`, or has not ended `now`.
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
        // It goes on.
        assert_eq!(longest_gap(&answers, killed, begun + ms(2_906)), ms(2_000));
    }
}
