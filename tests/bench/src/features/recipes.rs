//! The cost of Quorate's Rust recipes. The first use of a recipe creates its znodes, and is not counted.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_client::Client;
use quorate_recipes::{Mutex, Partitioner, Partitions, Queue, Semaphore};
use tokio::time::sleep;

use super::{Figures, Stage, connect};
use crate::machine::own_cpu;

const ITEM: &str = "job";

async fn repeat(
    stage: &Stage,
    count: usize,
    operation: impl AsyncFn(usize) -> Result<()>,
) -> Result<Figures> {
    operation(0).await?;
    let all = async {
        for number in 1..=count {
            operation(number).await?;
        }
        Ok(())
    };
    stage.count(count, all).await
}

/// Takes and releases the lock of one order.
pub(super) async fn order(client: &Client, number: usize) -> Result<()> {
    let lock = Mutex::new(client, &format!("/orders/{number}")).delete_when_idle();
    Ok(lock.acquire().await?.release().await?)
}

pub(super) async fn orders(stage: &Stage, count: usize) -> Result<Figures> {
    let client = connect(stage.proxy.address).await?;
    repeat(stage, count, async |number| order(&client, number).await).await
}

/// Takes and releases the last free permit of `limit`.
pub(super) async fn permits(stage: &Stage, limit: usize) -> Result<Figures> {
    let (client, permits) = (connect(stage.proxy.address).await?, u32::try_from(limit)?);
    let (others, mut held) = (
        Semaphore::new(&stage.direct, "/permits", permits),
        Vec::new(),
    );
    for _ in 1..limit {
        held.push(others.acquire().await?);
    }
    let semaphore = Semaphore::new(&client, "/permits", permits);
    let cycle = async |_| Ok(semaphore.acquire().await?.release().await?);
    repeat(stage, limit, cycle).await
}

pub(super) async fn queue(stage: &Stage, items: usize) -> Result<Figures> {
    let producer = Queue::new(&stage.direct, "/queue");
    for batch in vec![ITEM; items + 1].chunks(100) {
        producer.put_all(batch.iter().copied()).await?;
    }
    let consumer = Queue::new(&connect(stage.proxy.address).await?, "/queue");
    let take = async |_| {
        ensure!(consumer.take().await? == ITEM, "an item has changed");
        Ok(())
    };
    repeat(stage, items, take).await
}

/// A second member joins, and takes over `moved` shards, which are half of all.
pub(super) async fn partitioner(stage: &Stage, moved: usize) -> Result<Figures> {
    let member = |client: &Client| {
        let shards = (0..2 * moved).map(|number| format!("shard-{number}"));
        Partitioner::new(client, "/shards", shards).hold_off(Duration::from_millis(50))
    };
    let mut first = member(&connect(stage.proxy.address).await?).join().await?;
    own(&mut first, 2 * moved).await?;
    let (client, mut second) = (connect(stage.proxy.address).await?, None);
    let cpu_before = own_cpu();
    let rebalance = async {
        let second = second.insert(member(&client).join().await?);
        tokio::try_join!(own(&mut first, moved), own(second, moved)).map(drop)
    };
    let mut figures = stage.count(1, rebalance).await?;
    let cpu = own_cpu().saturating_sub(cpu_before);
    figures.push(("client CPU ms", cpu.as_secs_f64() * 1e3));
    Ok(figures)
}

/// Keeps each shard until it is revoked. Returns once the member holds `count` shards.
async fn own(partitions: &mut Partitions, count: usize) -> Result<()> {
    loop {
        tokio::select! {
            assignment = partitions.next() => {
                for shard in assignment.context("the session has ended")?.acquired {
                    tokio::spawn(async move { shard.revoked().await });
                }
            }
            // A release is not an assignment, so it is polled.
            () = sleep(Duration::from_millis(20)) => {
                if partitions.held().len() == count {
                    return Ok(());
                }
            }
        }
    }
}
