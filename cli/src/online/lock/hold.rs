//! `quorate lock`

use std::time::Duration;

use quorate_recipes::{Acquire, Mutex, Naming, Semaphore};

use super::options::{EXIT_CODES, Options, PROMISES};
use super::turn::{Turns, Waited, note_release};
use crate::online::verb::*;

/// Run a command while holding a distributed lock
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate lock /jobs/backup -- backup.sh --full\n  \
         quorate lock /jobs/backup --wait 0 -- backup.sh    fail if the lock is held, as for cron\n  \
         quorate lock /limits/downloads --limit 3 -- wget https://example.org/file\n\n\
         {PROMISES}\n\n\
         {EXIT_CODES}"
    ))]
pub(crate) struct Hold {
    /// Path of the lock; created if it does not exist
    #[arg(id = "PATH")]
    path: String,
    #[command(flatten)]
    options: Options,
    /// Allow N concurrent holders; every holder must pass the same N
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with_all = ["naming", "lock_delay"])]
    limit: Option<u32>,
    /// Znode naming scheme, to share the lock with Curator and go-zookeeper, kazoo, or ZooKeeper's Java WriteLock
    #[arg(long, value_name = "LIBRARY", value_parser = ["curator", "kazoo", "java"], default_value = "curator")]
    naming: String,
}

pub(crate) async fn run(cli: &Cli, given: &Hold) -> Result<Exit, Failure> {
    given.options.check()?;
    let limit = given.limit;
    let naming = match given.naming.as_str() {
        "kazoo" => Naming::Kazoo,
        "java" => Naming::JavaRecipe,
        _ => Naming::Curator,
    };
    cli.ending.takes_its_time();
    let cli = cli.clone();
    Turns::run(&given.path, &given.options, |mut turns| async move {
        let client = match turns.connect(&cli).await? {
            Waited::Granted(client) => client,
            Waited::Interrupted(exit) => return Ok(exit),
        };
        let lock = Lock::new(&client, &turns, limit, naming);
        let done = in_turn(&cli, &client, &lock, &mut turns).await;
        turns.give_back(client.close()).await;
        done
    })
    .await
}

async fn in_turn(
    cli: &Cli,
    client: &Client,
    lock: &Lock,
    turns: &mut Turns,
) -> Result<Exit, Failure> {
    let mut guard = turns.guard(cli, client)?;
    let ask = |left: Option<Duration>| match left {
        None => lock.acquire().into_future(),
        Some(Duration::ZERO) => lock.acquire().try_now().into_future(),
        Some(left) => lock.acquire().wait_at_most(left).into_future(),
    };
    let held = match turns.wait(guard.as_mut(), ask, lock.holder()).await? {
        Waited::Granted(held) => held,
        Waited::Interrupted(exit) => return Ok(exit),
    };
    let lease = held.lease().clone();
    let ended = match guard {
        Some(guard) => Ok(turns.take(guard, &lease).await),
        None => turns.hold(cli, &lease).await,
    };
    let released = turns.give_back(held.release()).await;
    note_release(lease.path(), &ended, released);
    ended?.exit()
}

enum Lock {
    One(Mutex),
    Several(Semaphore),
}

impl Lock {
    fn new(client: &Client, turns: &Turns, limit: Option<u32>, naming: Naming) -> Self {
        match limit {
            None => Self::One(
                Mutex::new(client, &turns.path)
                    .identity(turns.options.identity())
                    .naming(naming)
                    .lock_delay(turns.options.lock_delay),
            ),
            Some(limit) => Self::Several(
                Semaphore::new(client, &turns.path, limit).identity(turns.options.identity()),
            ),
        }
    }

    fn acquire(&self) -> Acquire {
        match self {
            Self::One(lock) => lock.acquire(),
            Self::Several(permits) => permits.acquire(),
        }
    }

    async fn holder(&self) -> Option<String> {
        match self {
            Self::One(lock) => Some(lock.holder().await.ok()??.identity),
            Self::Several(permits) => {
                let holders = permits.holders().await.ok()?;
                let names: Vec<_> = holders.into_iter().map(|holder| holder.identity).collect();
                (!names.is_empty()).then(|| names.join(", "))
            }
        }
    }
}
