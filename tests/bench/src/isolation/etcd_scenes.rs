//! Disruptive clients of the etcd API.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_etcd::wire::{
    Acknowledgement, LeaseId, LeaseResponse, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchResponse,
};

use super::Stage;
use crate::etcd::channel::Channel;
use crate::etcd::{
    DELETE_RANGE, KEEP_ALIVE, PUT, RANGE, TXN, TXN_OPERATIONS_MAX, WATCH, grant_lease, requests,
};

/// Below etcd's limit for a request.
const TXN_BYTES_MAX: usize = 1 << 20;
const LEASE_SECONDS: i64 = 30;

fn key(number: usize) -> Bytes {
    format!("/keys/{number:07}").into()
}

fn all_keys() -> RangeRequest {
    requests::range("/keys/".into(), "/keys0".into())
}

fn put(number: usize, value: &Bytes) -> PutRequest {
    requests::put(key(number), value.clone(), 0)
}

async fn fill(channel: &Channel, keys: usize, value_bytes: usize) -> Result<()> {
    let value = Bytes::from(vec![1; value_bytes]);
    let at_once = (TXN_BYTES_MAX / value_bytes).min(TXN_OPERATIONS_MAX);
    for first in (0..keys).step_by(at_once) {
        let puts = (first..keys.min(first + at_once)).map(|number| put(number, &value));
        channel
            .call::<Acknowledgement>(TXN, &requests::txn(puts))
            .await?;
    }
    Ok(())
}

async fn delete_all(channel: &Channel) -> Result<()> {
    let all = all_keys();
    let delete = requests::delete(all.key, all.range_end, false);
    channel
        .call::<Acknowledgement>(DELETE_RANGE, &delete)
        .await
        .map(drop)
}

pub(super) async fn put_flood(stage: &mut Stage) -> Result<()> {
    let (channel, count) = (Channel::connect(stage.address()).await?, 100 * stage.scale);
    let put = put(0, &vec![1; 200].into());
    let round = async || {
        let puts = stream::iter(0..count).map(|_| channel.call::<Acknowledgement>(PUT, &put));
        puts.buffer_unordered(count)
            .try_for_each(async |_| Ok(()))
            .await
    };
    stage.disrupt(round).await
}

/// A round renews every lease. It fails if one has expired.
pub(super) async fn keep_alives(stage: &mut Stage) -> Result<()> {
    let channel = Channel::connect(stage.address()).await?;
    let grants = stream::iter(0..2_000 * stage.scale).map(|_| grant_lease(&channel, LEASE_SECONDS));
    let leases: Vec<i64> = grants.buffer_unordered(100).try_collect().await?;
    let round = async || {
        let mut stream = channel
            .stream(KEEP_ALIVE, &LeaseId { id: leases[0] })
            .await?;
        for lease in &leases[1..] {
            stream.send(&LeaseId { id: *lease })?;
        }
        for _ in &leases {
            let LeaseResponse { ttl, .. } = stream.next().await?;
            ensure!(ttl > 0, "a live lease has expired");
        }
        Ok(())
    };
    stage.disrupt(round).await
}

pub(super) async fn large_range(stage: &mut Stage) -> Result<()> {
    let channel = Channel::connect(stage.address()).await?;
    fill(&channel, 1_000 * stage.scale, 30_000).await?;
    let range = all_keys();
    stage
        .disrupt(async || channel.discard(RANGE, &range).await)
        .await
}

/// A round requests the ranges on a new connection, and closes it a second later.
pub(super) async fn unread_ranges(stage: &mut Stage) -> Result<()> {
    let (server, count) = (stage.address(), 6 * stage.scale);
    fill(&Channel::connect(server).await?, 300, 30_000).await?;
    let round = async || {
        let (channel, mut unread) = (Channel::connect(server).await?, Vec::new());
        for _ in 0..count {
            unread.push(channel.begin(RANGE, &all_keys()).await?);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(())
    };
    stage.disrupt(round).await
}

pub(super) async fn many_operations(stage: &mut Stage) -> Result<()> {
    let channel = Channel::connect(stage.address()).await?;
    let success = vec![RequestOp::default(); 70_000 * stage.scale];
    let txn = TxnRequest {
        success,
        ..TxnRequest::default()
    };
    let round = async || {
        let response = channel.call::<Acknowledgement>(TXN, &txn).await;
        ensure!(response.is_err(), "the transaction was accepted");
        Ok(())
    };
    stage.disrupt(round).await
}

/// A round creates the watches, puts a key under each, deletes all keys with one request, and reads all events.
pub(super) async fn watches(stage: &mut Stage) -> Result<()> {
    let (server, count) = (stage.address(), 3_000 * stage.scale);
    let watch = |number| requests::watch(key(number), [&key(number)[..], b"~"].concat().into());
    let round = async || {
        let channel = Channel::connect(server).await?;
        let mut stream = channel.stream(WATCH, &watch(0)).await?;
        (1..count).try_for_each(|number| stream.send(&watch(number)))?;
        for _ in 0..count {
            let reply: WatchResponse = stream.next().await?;
            ensure!(!reply.canceled, "a watch was cancelled");
        }
        let write = async {
            fill(&channel, count, 100).await?;
            delete_all(&channel).await
        };
        let read = async {
            let mut events = 0;
            while events < 2 * count {
                events += stream.next::<WatchResponse>().await?.events.len();
            }
            Ok(())
        };
        tokio::try_join!(write, read).map(drop)
    };
    stage.disrupt(round).await
}

pub(super) async fn large_delete(stage: &mut Stage) -> Result<()> {
    let (channel, count) = (
        Channel::connect(stage.address()).await?,
        30_000 * stage.scale,
    );
    let round = async || {
        fill(&channel, count, 10).await?;
        delete_all(&channel).await
    };
    stage.disrupt(round).await
}
