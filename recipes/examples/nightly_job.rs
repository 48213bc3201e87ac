//! A nightly job deployed on several machines and completed once.
//!
//! Three machines wait for the same hour. The first to start dies mid-run, and another resumes from
//! its checkpoint. A fourth starts late, with a clock that is a day behind, and finds the job done.
//!
//! ```sh
//! cargo run -p quorate-recipes --example nightly_job                    # with a server of its own
//! cargo run -p quorate-recipes --example nightly_job -- localhost:2181  # Quorate or ZooKeeper
//! ```
#![expect(clippy::print_stdout, reason = "it shows what happens")]

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use quorate_client::environment::Clock;
use quorate_client::{Client, OnExpiry};
use quorate_recipes::{CancellationToken, Every, JobRun, PeriodicJob};
use quorate_testing::TestServer;

type Failure = Box<dyn StdError + Send + Sync>;

const HOUR: Duration = Duration::from_secs(3600);
const PARTS: u32 = 8;
/// The time that one part of the report takes.
const PART: Duration = Duration::from_millis(40);
/// Where the first machine is lost.
const LOST_AT: u32 = 4;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // Without an address: a server in this process, gone when `_server` is.
    let (address, _server) = match std::env::args().nth(1) {
        Some(address) => (address, None),
        None => {
            let server = TestServer::start().await?;
            (server.connect_string(), Some(server))
        }
    };
    // Each run of this program has a job of its own.
    let path = format!("/jobs/report-{}", std::process::id());
    // A second before the job is due.
    let night = humantime::parse_rfc3339("2026-12-22T01:59:59Z")?;
    let (store, is_done) = (Store::default(), CancellationToken::new());
    let mut machines = tokio::task::JoinSet::new();
    for name in ["machine-1", "machine-2", "machine-3"] {
        let client = connect(&address, night).await?;
        let job = PeriodicJob::new(&client, &path).identity(name);
        machines.spawn(run_nightly(job, store.clone(), is_done.clone()));
    }
    while let Some(ended) = machines.join_next().await {
        ended??;
    }

    let late = connect(&address, night - 24 * HOUR).await?;
    let job = PeriodicJob::new(&late, &path).identity("machine-4");
    for period in ["2026-12-21", "2026-12-22"] {
        let again = job.run_period(period, async |_| Err::<(), _>("it was done before"));
        if again.await? {
            return Err(format!("{period} was done twice").into());
        }
    }
    // What `quorate get` shows as well.
    let last = job.status().await?.ok_or("the job was never run")?;
    let (period, who, attempt) = (last.period, last.identity, last.attempt);
    println!("machine-4: {period} was done by {who}, in attempt {attempt}");
    late.close().await;
    store.check()
}

/// A session that is followed by another if it expires: the machine was asleep, say. A service has no need to set the clock.
async fn connect(address: &str, now: SystemTime) -> Result<Client, Failure> {
    let builder = Client::builder(address).on_expiry(OnExpiry::NewSession);
    Ok(builder.clock(Clock::tokio(now)).connect().await?)
}

/// What each machine does, from its start to its end.
async fn run_nightly(
    job: PeriodicJob,
    store: Store,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    // Every day at 02:00 UTC. A machine that starts in the afternoon leaves last night alone.
    let nightly = Every::new(24 * HOUR).offset(2 * HOUR);
    let job = job.start_within(HOUR).shutdown(shutdown.clone());
    let power_cut = CancellationToken::new();
    let running = job.run(nightly, |run| {
        let (store, shutdown, power_cut) = (store.clone(), shutdown.clone(), power_cut.clone());
        async move {
            write_report(&run, &store, &power_cut).await?;
            shutdown.cancel(); // one night is enough here
            Ok::<_, Failure>(())
        }
    });
    tokio::select! {
        ended = running => Ok(ended?),
        () = power_cut.cancelled() => Ok(()), // what it was doing is dropped
    }
}

/// The job. It ends early, with an error, when it is told to stop.
async fn write_report(
    run: &JobRun,
    store: &Store,
    power_cut: &CancellationToken,
) -> Result<(), Failure> {
    let (who, period) = (run.lease().identity(), run.period());
    let done = run.progress()?.unwrap_or(0);
    println!("{who}: writes the report of {period}, {done} of {PARTS} parts are done");
    for part in done..PARTS {
        if (run.attempt(), part) == (1, LOST_AT) {
            println!("{who}: has no power any more");
            power_cut.cancel();
        }
        let text = run.step(make_part(part)).await?;
        // A machine that is lost between these two lines leaves the part to be written again: each has a number, and
        // takes the place of the one before.
        store.write(run.token().get(), part, text)?;
        run.save(&(part + 1)).await?;
    }
    println!("{who}: the report is complete");
    Ok(())
}

async fn make_part(part: u32) -> String {
    tokio::time::sleep(PART).await;
    format!("part {part}")
}

/// Where the reports go. It remembers the highest token it has seen, and refuses lower ones: a machine
/// that was stopped for an hour may wake up and write, and must not. For a real one see `payments`.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<Report>>);

#[derive(Default)]
struct Report {
    token: u64,
    parts: BTreeMap<u32, String>,
}

impl Store {
    fn write(&self, token: u64, part: u32, text: String) -> Result<(), Failure> {
        let mut report = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if token < report.token {
            return Err("somebody else has the job by now".into());
        }
        report.token = token;
        report.parts.insert(part, text);
        Ok(())
    }

    fn check(&self) -> Result<(), Failure> {
        let report = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match report.parts.len() == PARTS as usize {
            true => Ok(()),
            false => Err(format!("the report has {} parts", report.parts.len()).into()),
        }
    }
}
