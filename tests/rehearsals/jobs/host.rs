//! A Rust service that runs the job's loop. README.md describes its environment and the ledger's protocol.

use std::error::Error as StdError;
use std::pin::pin;
use std::time::Duration;
use std::{env, fs, io, process};

use quorate_client::{Client, OnExpiry};
use quorate_recipes::{CancellationToken, Election, Error, Every, JobRun, PeriodicJob, Term};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

fn setting(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

async fn bill(run: JobRun) -> io::Result<()> {
    let mut ledger = BufReader::new(TcpStream::connect(setting("LEDGER")).await?);
    let (host, pid) = (setting("HOST"), process::id());
    let hello = format!("{host} {pid} {} {}\n", run.period(), run.attempt());
    ledger.write_all(hello.as_bytes()).await?;
    let mut order = String::new();
    ledger.read_line(&mut order).await?;
    let outcome = match order.trim() {
        "check" if run.lease().is_stopping() => "stopped",
        "check" | "bill" => "billed",
        _ => "failed",
    };
    ledger.write_all(outcome.as_bytes()).await?;
    match outcome {
        "billed" => Ok(()),
        _ => Err(io::Error::other(outcome)),
    }
}

/// Runs the job until the term's stop signal.
async fn lead(term: Term, job: PeriodicJob, every: Every) -> Result<(), Error> {
    let stop = CancellationToken::new();
    let job = job.shutdown(stop.clone());
    let mut running = pin!(job.run(every, bill));
    if let Some(ended) = term.until_stopping(&mut running).await {
        return ended;
    }
    stop.cancel();
    running.await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn StdError>> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let (shutdown, mut terminate) = (CancellationToken::new(), signal(SignalKind::terminate())?);
    let on_terminate = shutdown.clone();
    tokio::spawn(async move {
        terminate.recv().await;
        on_terminate.cancel();
    });

    let builder = Client::builder(&setting("QUORATE_SERVER"));
    let client = builder.on_expiry(OnExpiry::NewSession).connect().await?;
    let every = Every::new(Duration::from_secs(setting("EVERY").parse()?))
        .offset(Duration::from_secs(setting("OFFSET").parse()?));
    let mut job = PeriodicJob::new(&client, &setting("JOB"))
        .retry_after(Duration::from_secs(1))
        .shutdown(shutdown.clone());
    if !setting("CATCH_UP").is_empty() {
        job = job.catch_up();
    }
    eprintln!("the host is ready");

    if setting("ELECTION").is_empty() {
        // An idle loop sleeps for a real minute, so each step of the clock starts another one.
        let (mut loops, mut seen) = (JoinSet::new(), Vec::new());
        while !shutdown.is_cancelled() {
            let shift = fs::read(setting("CLOCK_FILE"))?;
            if shift != seen {
                seen = shift;
                let job = job.clone();
                loops.spawn(async move { job.run(every, bill).await });
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
            loops.try_join_next().transpose()?.transpose()?;
        }
        for ended in loops.join_all().await {
            ended?;
        }
    } else {
        let election = Election::new(&client, &setting("ELECTION")).shutdown(shutdown);
        election.run(|term| lead(term, job.clone(), every)).await?;
    }
    client.close().await;
    Ok(())
}
