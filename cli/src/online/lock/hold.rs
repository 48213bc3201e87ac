//! `quorate lock`

use std::time::Duration;

use quorate_recipes::{Acquire, Guard, Mutex, Naming, Semaphore};

use super::options::{EXIT_CODES, Options, PROMISES};
use super::period;
use super::turn::{Turns, Waited};
use crate::online::verb::*;

/// Run a command while holding a distributed lock
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate lock /jobs/backup -- backup.sh --full\n  \
         quorate lock /jobs/backup --wait 0 -- backup.sh    fail if the lock is held\n  \
         quorate lock /jobs/report --every 1d -- report.sh  from cron on every host: run once a day\n  \
         quorate lock /jobs/report --every 1d --period 2026-12-22 -- report.sh\n  \
         quorate lock /orders/17 --delete-when-idle -- ship.sh 17\n  \
         quorate lock /limits/downloads --limit 3 -- wget https://example.org/file\n\n\
         With --every, the command runs only if no host has completed the current period, and otherwise quorate exits \
         with 0. Exit code 0 of the command completes the period; after any other, the next invocation tries again. The \
         command also receives QUORATE_PERIOD, such as 2026-12-22, and QUORATE_ATTEMPT. A period that no host has started \
         in time is reported as missed, and runs only with --period or --catch-up. An invocation waits for the servers and \
         the lock until its period ends.\n\n\
         As with flock, background processes keep the lock until they exit. quorate waits for them, and names them after \
         --grace. A daemon that has closed its inherited descriptors and called setsid keeps running without the lock.\n\n\
         {PROMISES}\n\n\
         {EXIT_CODES}"
    ))]
pub(crate) struct Hold {
    /// Path of the lock; created if it does not exist
    #[arg(id = "PATH")]
    path: String,
    #[command(flatten)]
    options: Options,
    /// Allow N concurrent holders; every holder must pass the same N, until 'quorate set-limit' overrides it
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with_all = ["naming", "lock_delay"])]
    limit: Option<u32>,
    /// Use only this library's znode names [default: names that Curator, kazoo and go-zookeeper all wait for]
    #[arg(long, value_name = "LIBRARY", value_parser = ["curator", "kazoo", "java"])]
    naming: Option<String>,
    /// Create PATH as a container, which is deleted once it is idle; not for a lock that kazoo shares
    #[arg(long, conflicts_with_all = ["limit", "every", "lock_delay"])]
    delete_when_idle: bool,
    #[command(flatten)]
    job: period::Job,
}

pub(crate) async fn run(cli: &Cli, given: &Hold) -> Result<Exit, Failure> {
    let mut options = given.options.clone();
    options.period = given.job.length();
    options.check()?;
    let (limit, delete_when_idle) = (given.limit, given.delete_when_idle);
    // Before any waiting, which could last into the next period.
    let period = given.job.invocation()?;
    let naming = match given.naming.as_deref() {
        None => Naming::default(),
        Some("kazoo") => Naming::Kazoo,
        Some("java") => Naming::JavaRecipe,
        Some(_) => Naming::Curator,
    };
    cli.ending.takes_its_time();
    let cli = cli.clone();
    Turns::run(&given.path, &options, |mut turns| async move {
        let client = match turns.connect(&cli).await? {
            Waited::Granted(client) => client,
            Waited::Interrupted(exit) => return Ok(exit),
        };
        let lock = Lock::new(&client, &turns, limit, naming, delete_when_idle);
        let done = match &period {
            Some(period) => period::run(&cli, &client, period, &mut turns).await,
            None => in_turn(&cli, &client, &lock, &mut turns).await,
        };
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
    let ask = |left| within(lock.acquire(), left);
    let held = match turns.wait(guard.as_mut(), ask, lock.holder()).await? {
        Waited::Granted(held) => held,
        Waited::Interrupted(exit) => return Ok(exit),
    };
    let lease = held.lease().clone();
    let ended = match guard {
        Some(guard) => Ok(turns.take(guard, &lease, &[]).await),
        None => turns.hold(cli, &lease).await,
    };
    Ok(turns.conclude(held, ended).await?.exit())
}

/// Waits for the time that is `left`, if there is a limit.
pub(super) async fn within(
    acquire: Acquire,
    left: Option<Duration>,
) -> Result<Guard, quorate_recipes::Error> {
    match left {
        None => acquire.await,
        Some(left) => acquire.wait_for_holder(left).await,
    }
}

enum Lock {
    One(Box<Mutex>),
    Several(Box<Semaphore>),
}

impl Lock {
    fn new(
        client: &Client,
        turns: &Turns,
        limit: Option<u32>,
        naming: Naming,
        delete_when_idle: bool,
    ) -> Self {
        match limit {
            None => {
                let mut lock = Mutex::new(client, &turns.path)
                    .identity(turns.options.identity())
                    .naming(naming)
                    .lock_delay(turns.options.lock_delay);
                if delete_when_idle {
                    lock = lock.delete_when_idle();
                }
                Self::One(Box::new(lock))
            }
            Some(limit) => Self::Several(Box::new(
                Semaphore::new(client, &turns.path, limit).identity(turns.options.identity()),
            )),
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
