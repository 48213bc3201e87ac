//! Heartbeats and pod updates, as compare-and-put transactions on an open-loop schedule.
//!
//! Latency runs from the time at which a write was due, so a stalled server is charged for every write that it delays.
//! That includes the generator's timer, which is late by about a millisecond. With [`IN_FLIGHT_MAX`] writes in flight,
//! further writes wait, and their latency grows.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use quorate_etcd::wire::{Compare, RequestOp, TxnRequest, TxnResponse};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout_at};

use super::cluster::{Cluster, HEARTBEATS_PER_POD_UPDATE, Objects, writes_per_second};
use super::watchers::History;
use crate::error::WrongAnswer;
use crate::etcd::channel::Channel;
use crate::etcd::fill::random_value;
use crate::etcd::{TXN, requests};

const IN_FLIGHT_MAX: usize = 1_000;
/// A later write fails the step. This is less than the time between two heartbeats of a node.
const LATENCY_MAX: Duration = Duration::from_secs(5);
/// `Compare.CompareTarget.MOD` in etcd's `rpc.proto`.
const TARGET_MOD_REVISION: i32 = 2;

/// What the writers have done.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// Sorted, without the warm-up.
    pub(super) latencies: Vec<Duration>,
    /// All writes, as a watcher must see them.
    pub(super) history: History,
}

#[derive(Debug)]
struct Write {
    is_pod: bool,
    number: usize,
    key: Bytes,
    previous_revision: i64,
    due: Instant,
}

#[derive(Debug)]
struct Acknowledged {
    write: Write,
    revision: i64,
    latency: Duration,
}

/// Writes through one connection per element of `servers`, until `is_over`. Writes due before `from` are the warm-up.
pub(super) async fn write(
    servers: &[SocketAddr],
    cluster: &mut Cluster,
    from: Instant,
    is_over: impl Fn(Instant) -> bool,
) -> Result<Written> {
    let mut channels = Vec::new();
    for server in servers {
        channels.push(Arc::new(Channel::connect(*server).await?));
    }
    let interval = Duration::from_secs_f64(1.0 / writes_per_second(cluster.nodes()));
    let mut random = SmallRng::seed_from_u64(cluster.nodes() as u64);
    let (mut written, mut in_flight) = (Written::default(), JoinSet::new());
    let (mut due, mut sent) = (Instant::now(), 0);
    loop {
        let may_send = !is_over(due) && in_flight.len() < IN_FLIGHT_MAX;
        tokio::select! {
            biased;
            Some(ended) = in_flight.join_next() => {
                let Acknowledged { write, revision, latency } = ended??;
                objects(cluster, write.is_pod).revisions[write.number] = Some(revision);
                written.history.add(&write.key, write.previous_revision, revision);
                written.latencies.extend((write.due >= from).then_some(latency));
            }
            () = sleep_until(due.into()), if may_send => {
                let write = choose(cluster, sent, due, &mut random)?;
                let value = random_value(&mut random, objects(cluster, write.is_pod).value_bytes);
                let channel = &channels[random.random_range(0..channels.len())];
                in_flight.spawn(send(Arc::clone(channel), write, value));
                (due, sent) = (due + interval, sent + 1);
            }
            else => break,
        }
    }
    written.latencies.sort_unstable();
    Ok(written)
}

fn objects(cluster: &mut Cluster, is_pod: bool) -> &mut Objects {
    match is_pod {
        true => &mut cluster.pods,
        false => &mut cluster.leases,
    }
}

/// Chooses the write after `sent` others, and marks its object as busy. Nodes take turns, and pods are drawn at random.
fn choose(
    cluster: &mut Cluster,
    sent: usize,
    due: Instant,
    random: &mut SmallRng,
) -> Result<Write> {
    let cycle = HEARTBEATS_PER_POD_UPDATE as usize + 1;
    let is_pod = sent % cycle == cycle - 1;
    let objects = objects(cluster, is_pod);
    let count = objects.revisions.len();
    let first = match is_pod {
        true => random.random_range(0..count),
        false => (sent - sent / cycle) % count,
    };
    let mut candidates = (first..count).chain(0..first);
    let idle = candidates.find_map(|number| Some((number, objects.revisions[number].take()?)));
    let (number, previous_revision) = idle.context("every object has a write in flight")?;
    Ok(Write {
        is_pod,
        number,
        key: (objects.key)(number),
        previous_revision,
        due,
    })
}

/// Sends the transaction with which the API server updates an object.
async fn send(channel: Arc<Channel>, write: Write, value: Bytes) -> Result<Acknowledged> {
    let key = || write.key.clone();
    let txn = TxnRequest {
        compare: vec![Compare {
            target: TARGET_MOD_REVISION,
            key: key(),
            mod_revision: write.previous_revision,
            ..Compare::default()
        }],
        failure: vec![RequestOp {
            request_range: Some(requests::range(key(), Bytes::new())),
            ..RequestOp::default()
        }],
        ..requests::txn([requests::put(key(), value, 0)])
    };
    let call = channel.call::<TxnResponse>(TXN, &txn);
    let reply = timeout_at((write.due + LATENCY_MAX).into(), call).await;
    let reply = reply.with_context(|| format!("a write was more than {LATENCY_MAX:?} late"))??;
    let latency = write.due.elapsed();
    let revision = reply.header.unwrap_or_default().revision;
    ensure!(
        reply.succeeded && revision > write.previous_revision,
        WrongAnswer(format!(
            "the only writer of {:?} could not update it",
            write.key
        ))
    );
    Ok(Acknowledged {
        write,
        revision,
        latency,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_sends_one_heartbeat_in_ten_seconds_and_no_object_is_written_twice() {
        let mut cluster = Cluster::empty(1);
        cluster.leases.revisions = vec![Some(1); 50];
        cluster.pods.revisions = vec![Some(1); 10];
        let (now, mut random) = (Instant::now(), SmallRng::seed_from_u64(1));
        for sent in 0..60 {
            choose(&mut cluster, sent, now, &mut random).unwrap();
        }
        assert_eq!(cluster.leases.revisions, [None; 50]);
        assert_eq!(cluster.pods.revisions, [None; 10]);
        assert!(choose(&mut cluster, 60, now, &mut random).is_err());
    }
}
