//! Divides shards among the live workers. Each shard has one worker at a time.
//!
//! Run `shards SERVERS NAME` once for each worker.

use quorate_client::{Client, OnExpiry};
use quorate_recipes::{CancellationToken, Partition, Partitioner};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The number of shards. All workers must use the same value.
const SHARDS: usize = 6;

/// A completed unit of work.
#[derive(Debug)]
struct Step {
    worker: String,
    shard: String,
    /// The fencing token, greater than that of any earlier owner of the shard. The store that the
    /// step writes to should reject lower tokens.
    token: u64,
}

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt::init();
    let mut arguments = std::env::args().skip(1);
    let servers = arguments.next().unwrap_or("localhost:2181".to_owned());
    let name = arguments
        .next()
        .unwrap_or(format!("worker-{}", std::process::id()));
    let shutdown = CancellationToken::new();
    let (done, mut steps) = mpsc::channel(16);
    let works = tokio::spawn(work(servers, name, shutdown.clone(), done));
    loop {
        tokio::select! {
            step = steps.recv() => match step {
                Some(step) => println!("{step:?}"),
                None => break,
            },
            _ = tokio::signal::ctrl_c() => shutdown.cancel(),
        }
    }
    works.await?
}

/// Processes this worker's shards until shutdown, or until the session ends and is not replaced.
async fn work(
    servers: String,
    name: String,
    shutdown: CancellationToken,
    done: mpsc::Sender<Step>,
) -> Result<(), Error> {
    // On Apache ZooKeeper, a client without `keep_lease` loses its shards when it disconnects.
    let client = Client::builder(&servers)
        .on_expiry(OnExpiry::NewSession)
        .keep_lease(true)
        .connect()
        .await?;
    let shards = (0..SHARDS).map(|number| format!("shard-{number}"));
    let mut mine = Partitioner::new(&client, "/shards", shards)
        .identity(&name)
        .join()
        .await?;
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            next = mine.next() => match next {
                Some(change) => for shard in change.acquired {
                    tasks.spawn(work_on(shard, name.clone(), done.clone()));
                },
                None => break,
            },
            // Reap the tasks whose shard was revoked.
            Some(ended) = tasks.join_next() => ended?,
            () = shutdown.cancelled() => break,
        }
    }
    // Revokes all shards and waits until they are released.
    mine.leave().await;
    client.close().await;
    Ok(())
}

async fn work_on(shard: Partition, worker: String, done: mpsc::Sender<Step>) {
    while !shard.is_revoked() {
        // Do your work here. Keep each step short, because the next owner waits for it to end.
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        let step = Step {
            worker: worker.clone(),
            shard: shard.name().to_owned(),
            token: shard.fencing_token().get(),
        };
        if done.send(step).await.is_err() {
            break;
        }
    }
    // Dropping `shard` here releases it.
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_testing::TestServer;

    use super::*;

    /// Consumes steps until each worker in `wanted` owns the given number of shards.
    async fn until(steps: &mut mpsc::Receiver<Step>, wanted: &[(&str, usize)]) {
        let mut owners = BTreeMap::<String, Step>::new();
        let has = |owners: &BTreeMap<_, Step>, name| {
            owners.values().filter(|step| step.worker == name).count()
        };
        while !wanted
            .iter()
            .all(|(name, shards)| has(&owners, *name) == *shards)
        {
            let step = steps.recv().await.expect("a worker");
            if let Some(last) = owners.get(&step.shard) {
                assert!(
                    last.worker == step.worker || last.token < step.token,
                    "{last:?}, then {step:?}"
                );
            }
            owners.insert(step.shard.clone(), step);
        }
    }

    #[tokio::test]
    async fn shards_are_rebalanced_when_workers_join_and_leave() -> Result<(), Error> {
        let server = TestServer::start().await?;
        let (done, mut steps) = mpsc::channel(1);
        let start = |name: &str| {
            let stop = CancellationToken::new();
            let works = work(
                server.connect_string(),
                name.to_owned(),
                stop.clone(),
                done.clone(),
            );
            (stop, tokio::spawn(works))
        };
        let (stop_a, a) = start("a");
        until(&mut steps, &[("a", SHARDS)]).await;
        let (stop_b, b) = start("b");
        until(&mut steps, &[("a", SHARDS / 2), ("b", SHARDS / 2)]).await;
        stop_a.cancel();
        until(&mut steps, &[("b", SHARDS)]).await;
        a.await??;
        stop_b.cancel();
        drop(steps);
        b.await?
    }
}
