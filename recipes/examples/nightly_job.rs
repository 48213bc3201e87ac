//! A nightly job deployed on several machines and completed once.
//!
//! Three machines wait for the same hour. The first to start dies mid-run, and another resumes from
//! its checkpoint. A fourth starts late, with a clock that is a day behind, and finds the job done.
//!
//! ```sh
//! cargo run -p quorate-recipes --example nightly_job                    # starts an embedded server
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
/// The part at which the first machine loses power.
const LOST_AT: u32 = 4;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // Without an address, start an embedded server. It stops when `_server` is dropped.
    let (address, _server) = match std::env::args().nth(1) {
        Some(address) => (address, None),
        None => {
            let server = TestServer::start().await?;
            (server.connect_string(), Some(server))
        }
    };
    // Use a separate job path for each run of this program.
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

    let late = connect(&address, night + HOUR).await?;
    let job = PeriodicJob::new(&late, &path).identity("machine-4");
    let again = job.run_period("2026-12-22", async |_| Err::<(), _>("it was done before"));
    if again.await? {
        return Err("the night was done twice".into());
    }
    // `quorate get` shows the same status.
    let last = job.status().await?.ok_or("the job was never run")?;
    let (period, who, attempt) = (last.period, last.identity, last.attempt);
    println!("machine-4: {period} was done by {who}, in attempt {attempt}");
    late.close().await;
    store.check()
}

/// Connects a client that starts a new session after expiry, for example after a machine suspend.
/// Only this example needs to set the clock; a real service does not.
async fn connect(address: &str, now: SystemTime) -> Result<Client, Failure> {
    let builder = Client::builder(address).on_expiry(OnExpiry::NewSession);
    Ok(builder.clock(Clock::tokio(now)).connect().await?)
}

/// The main loop of each machine.
async fn run_nightly(
    job: PeriodicJob,
    store: Store,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    // Every day at 02:00 UTC. A machine that starts in the afternoon skips the previous night's
    // run.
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
        () = power_cut.cancelled() => Ok(()), // drops the running job
    }
}

/// The job itself. Returns early with an error on the stop signal.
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
        // If the machine dies between these two lines, the part is written again. That is harmless,
        // because a write replaces the part with the same number.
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

/// The report store. It remembers the highest fencing token it has seen and rejects lower ones, so
/// a machine that resumes after a long pause cannot write. See `payments` for a realistic store.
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
