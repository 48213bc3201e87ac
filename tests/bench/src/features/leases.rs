//! The cost of etcd keep-alives that arrive one by one, evenly spread over time and over the servers.
//!
//! No request waits for an earlier one's response, or the generator would let leases of a slow server expire.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::future::try_join_all;
use quorate_etcd::wire::{LeaseId, LeaseResponse};
use tokio::time::{Instant, interval_at, sleep, sleep_until};

use super::Figures;
use crate::etcd::channel::Channel;
use crate::etcd::{KEEP_ALIVE, grant_lease};
use crate::machine::cpu_of;
use crate::report_progress;
use crate::servers::Servers;

const CONNECTIONS: u32 = 100;
const TTL_SECONDS: i64 = 10;
/// A third of the TTL, as in etcd's client.
const PERIOD: Duration = Duration::from_millis(3_333);
/// How long etcd's client waits before it replaces a stream that has ended.
const RETRY: Duration = Duration::from_millis(500);
const RENEWALS: usize = 6;

pub(super) async fn measure(servers: &Servers, leases: usize) -> Result<Figures> {
    let mut channels = Vec::new();
    for server in servers.addresses.iter().cycle().take(CONNECTIONS as usize) {
        channels.push(Channel::connect(*server).await?);
    }
    let each = u32::try_from(leases)? / CONNECTIONS;
    let (pids, renewed, begun) = (servers.pids(), Cell::new(0), Instant::now());
    let all = channels.iter().zip(0..).map(|(channel, number)| {
        let start = begun + PERIOD / each * number / CONNECTIONS;
        keep(channel, each, start, &renewed)
    });
    // The first period has the grants, and the second may still have late ones.
    let warm_up = async {
        sleep_until(begun + 2 * PERIOD).await;
        Ok((cpu_of(&pids)?.unwrap_or_default(), renewed.get()))
    };
    let ((cpu_before, uncounted), lost) = tokio::try_join!(warm_up, try_join_all(all))?;
    let cpu = cpu_of(&pids)?
        .unwrap_or_default()
        .saturating_sub(cpu_before);
    let counted = f64::from(renewed.get() - uncounted);
    Ok(vec![
        ("CPU us/op", cpu.as_secs_f64() * 1e6 / counted),
        ("lost", lost.iter().sum::<usize>() as f64),
        ("seconds", begun.elapsed().as_secs_f64()),
    ])
}

/// Grants `count` leases, and renews them on a stream. Returns how many have expired.
async fn keep(channel: &Channel, count: u32, start: Instant, renewed: &Cell<u32>) -> Result<usize> {
    let gap = PERIOD / count;
    let grant = async |number: u32| {
        sleep_until(start + gap * number).await;
        grant_lease(channel, TTL_SECONDS).await
    };
    let ids = try_join_all((0..count).map(grant)).await?.repeat(RENEWALS);
    let (mut answered, mut lost) = (0, BTreeSet::new());
    while answered < ids.len() {
        let mut requests = ids[answered..].iter().map(|id| LeaseId { id: *id });
        let mut ticks = interval_at(start + PERIOD + gap * u32::try_from(answered)?, gap);
        ticks.tick().await;
        let first = requests.next().context("there is no lease")?;
        let mut stream = channel.stream(KEEP_ALIVE, &first).await?;
        while answered < ids.len() {
            tokio::select! {
                _ = ticks.tick() => {
                    // A failure also ends the responses.
                    let _ = requests.next().map(|request| stream.send(&request));
                }
                response = stream.next() => {
                    let LeaseResponse { id, ttl, .. } = match response {
                        Ok(response) => response,
                        Err(error) => {
                            report_progress(&format!("a keep-alive stream has ended, opening another: {error:#}"));
                            sleep(RETRY).await;
                            break;
                        }
                    };
                    lost.extend((ttl <= 0).then_some(id));
                    answered += 1;
                    renewed.set(renewed.get() + 1);
                }
            }
        }
    }
    Ok(lost.len())
}
