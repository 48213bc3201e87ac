//! `quorate check perf`: measures the performance of the disk, the network and the ensemble.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::health::name;
use super::survey::{Survey, survey};
use crate::online::verb::*;

const SYNCS: usize = 200;
const SYNC_BYTES: usize = 4096;
const SYNCS_LIMIT: Duration = Duration::from_secs(5);
/// The number of reads sent to each server.
const READS: usize = 100;
/// The number of concurrent requests in the load test.
const WORKERS: usize = 8;
const DATA_BYTES: usize = 100;
const DURATION_MAX: Duration = Duration::from_secs(60);
const CLEAN_UP_LIMIT: Duration = Duration::from_secs(5);

/// The recommended p99 latency limits, in milliseconds. The help text repeats them.
const SYNC_P99_MS: f64 = 10.0;
const ROUND_TRIP_P99_MS: f64 = 10.0;
const WRITE_P99_MS: f64 = 50.0;
const READ_P99_MS: f64 = 10.0;

/// Measure disk, network and request latency against recommended limits
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate check perf\n  \
    quorate check perf --dir /var/lib/quorate --duration 20s\n\n\
    The disk test (--dir) syncs 4 KiB 200 times to an unnamed temporary file. The network test sends 100 reads to \
    each server. The load test runs 8 concurrent workers that each create, read and delete 100-byte ephemeral znodes \
    under a temporary container znode. The container is removed at the end, or by the servers if the command is \
    killed.\n\n\
    Limits for the 99th percentile:\n  \
    disk sync    10 ms   every write waits for a sync on a quorum of servers\n  \
    round trip   10 ms   to a server in the same region\n  \
    write        50 ms   under this load\n  \
    read         10 ms\n\n\
    Exit codes:\n  \
    0  all results are within the limits\n  \
    1  at least one result is too slow\n  \
    2  an argument is invalid\n  \
    6  the znode in --below does not exist\n  \
    8  no server is reachable")]
pub(crate) struct Perf {
    /// Measure sync latency on the disk that holds this directory, such as a server's dataDir
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Duration of the load test, at most 1m
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "5s")]
    duration: Duration,
    /// Parent znode for the load test
    #[arg(long, value_name = "PATH", default_value = "/")]
    below: String,
}

#[derive(Debug, Serialize)]
struct Line {
    measured: String,
    count: usize,
    p50_ms: f64,
    p99_ms: f64,
    per_second: Option<f64>,
    /// The recommended limit for `p99_ms`.
    expected_ms: f64,
    /// `good` or `slow`.
    verdict: &'static str,
}

columns!(Line: |it|
    "MEASURED" => it.measured,
    "P50" => format!("{} ms", it.p50_ms),
    "P99" => format!("{} ms", it.p99_ms),
    "PER SECOND" => cell(&it.per_second.map(|rate| format!("{rate:.0}"))),
    "P99 SHOULD BE" => format!("at most {} ms", it.expected_ms),
    "VERDICT" => it.verdict);

impl Line {
    fn new(
        measured: String,
        mut took: Vec<Duration>,
        within: Option<Duration>,
        expected_ms: f64,
    ) -> Self {
        took.sort_unstable();
        let at =
            |share: usize| took.get((took.len() * share / 100).min(took.len().saturating_sub(1)));
        let ms = |share: usize| {
            at(share).map_or(0.0, |took| (took.as_secs_f64() * 100_000.0).round() / 100.0)
        };
        let p99_ms = ms(99);
        let per_second =
            |within: Duration| (took.len() as f64 / within.as_secs_f64().max(0.001)).round();
        Self {
            measured,
            count: took.len(),
            p50_ms: ms(50),
            p99_ms,
            per_second: within.map(per_second),
            expected_ms,
            verdict: match p99_ms <= expected_ms {
                true => "good",
                false => "slow",
            },
        }
    }
}

pub(crate) async fn run(cli: &Cli, given: &Perf) -> Result<Exit, Failure> {
    if given.duration > DURATION_MAX || given.duration.is_zero() {
        bail!(Usage: "--duration must be between 1ms and 1m");
    }
    let mut lines = Vec::new();
    if let Err(failure) = measure(cli, given, &mut lines).await {
        // A disk can be measured before any server runs. Scripts get either all results or none.
        if cli.output.format == Format::Table && !lines.is_empty() {
            cli.output.rows(&lines)?;
        }
        return Err(failure);
    }
    cli.output.rows(&lines)?;
    let is_slow = lines.iter().any(|line| line.verdict == "slow");
    if cli.output.format == Format::Table {
        for line in lines.iter().filter(|line| line.verdict == "slow") {
            advise(line);
        }
    }
    Ok(if is_slow { Exit::Other } else { Exit::Graceful })
}

/// Appends the result of each test to `lines`, and stops at the first test that cannot run.
async fn measure(cli: &Cli, given: &Perf, lines: &mut Vec<Line>) -> Result<(), Failure> {
    let Perf {
        dir,
        duration,
        below,
    } = given;
    if let Some(dir) = dir {
        say!(err: "measuring {SYNCS} disk syncs in {}", dir.display());
        lines.push(disk(dir).await?);
    }
    let survey = survey(cli, &["srvr", "conf"]).await?;
    lines.extend(round_trips(cli, &survey).await);
    say!(err: "running {WORKERS} concurrent requests for {duration:?} under {}", escaped(below));
    lines.extend(load(cli, below, *duration).await?);
    Ok(())
}

fn advise(line: &Line) {
    let (what, p99) = (line.measured.as_str(), line.p99_ms);
    match what {
        disk if disk.starts_with("disk") => {
            say!(err: "{what}: p99 is {p99} ms, and every write waits for a sync: put the log on a dedicated disk \
                (dataLogDir)");
        }
        "write" => {
            say!(err: "write p99 is {p99} ms: check each server's disk with --dir, and the network between the servers");
        }
        "read" => {
            say!(err: "read p99 is {p99} ms: the servers are overloaded (see 'quorate top') or network latency is high");
        }
        way => {
            say!(err: "{way}: p99 is {p99} ms: network latency is high or the server is overloaded");
        }
    }
}

/// Measures syncs to a preallocated file, which is how a server writes its log.
async fn disk(dir: &Path) -> Result<Line, Failure> {
    let (folder, shown) = (dir.to_owned(), dir.display().to_string());
    let measured = tokio::task::spawn_blocking(move || syncs(&folder))
        .await
        .or_fail(Exit::Other)?;
    let took = measured
        .map_err(|error| failure!(Usage: "--dir {shown}: {error}: choose a writable directory"))?;
    Ok(Line::new(
        format!("disk sync in {shown}"),
        took,
        None,
        SYNC_P99_MS,
    ))
}

fn syncs(dir: &Path) -> io::Result<Vec<Duration>> {
    let path = dir.join(format!("quorate-check-perf.{}.tmp", std::process::id()));
    let mut options = OpenOptions::new();
    let file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    // The unlinked file stays usable, and is freed when this process exits.
    std::fs::remove_file(&path)?;
    file.write_all_at(&vec![0; SYNC_BYTES * SYNCS], 0)?;
    file.sync_all()?;
    let begun = Instant::now();
    let mut took = Vec::new();
    for number in 0..SYNCS {
        let before = Instant::now();
        file.write_all_at(&[1; SYNC_BYTES], (number * SYNC_BYTES) as u64)?;
        file.sync_data()?;
        took.push(before.elapsed());
        if begun.elapsed() > SYNCS_LIMIT {
            break;
        }
    }
    Ok(took)
}

/// Measures small reads against each serving server, sequentially.
async fn round_trips(cli: &Cli, survey: &Survey) -> Vec<Line> {
    let mut lines = Vec::new();
    for server in &survey.servers {
        let role = server.said.as_ref().ok().and_then(|said| said.role());
        if role.is_none() {
            say!(err: "skipping {}: not serving clients", name(server));
            continue;
        }
        match reads(cli, &server.address).await {
            Ok(took) => {
                let measured = format!("round trip to {}", name(server));
                lines.push(Line::new(measured, took, None, ROUND_TRIP_P99_MS));
            }
            Err(failure) => {
                say!(err: "skipping {}: {}", name(server), failure.message);
            }
        }
    }
    lines
}

async fn reads(cli: &Cli, address: &str) -> Result<Vec<Duration>, Failure> {
    let client = cli
        .options
        .at_members(address)
        .connect(|builder| builder)
        .await?;
    // Warm up the caches with an unmeasured read.
    client.exists("/").await?;
    let mut took = Vec::with_capacity(READS);
    for _ in 0..READS {
        let before = Instant::now();
        client.exists("/").await?;
        took.push(before.elapsed());
    }
    client.close().await;
    Ok(took)
}

/// The latencies that the workers have measured.
#[derive(Default)]
struct Took {
    writes: Vec<Duration>,
    reads: Vec<Duration>,
}

/// Runs the load test on a dedicated session, whose end removes everything except the empty
/// container.
async fn load(cli: &Cli, below: &str, duration: Duration) -> Result<Vec<Line>, Failure> {
    let client = cli.options.connect(|builder| builder).await?;
    let session = client.session().map_or(0, quorate_client::SessionId::get);
    let parent = format!(
        "{}/quorate-check-perf-{session:x}",
        below.trim_end_matches('/')
    );
    match client.create(&parent, b"").container().await {
        Ok(_) => {}
        Err(error) if error.is(Reason::Unimplemented) => {
            client.create(&parent, b"").await?;
        }
        Err(error) => return Err(error.into()),
    }
    let begun = Instant::now();
    let worked = tokio::select! {
        worked = work(&client, &parent, duration) => worked,
        _ = tokio::signal::ctrl_c() => Err(failure!(Other: "interrupted; the test znodes are being removed")),
    };
    let elapsed = begun.elapsed();
    let cleaned = tokio::time::timeout(CLEAN_UP_LIMIT, clean_up(&client, &parent)).await;
    client.close().await;
    let took = worked?;
    if !matches!(cleaned, Ok(Ok(()))) {
        say!(err: "could not remove {}: it is an empty container, which the servers delete automatically", escaped(&parent));
    }
    Ok(vec![
        Line::new("write".to_owned(), took.writes, Some(elapsed), WRITE_P99_MS),
        Line::new("read".to_owned(), took.reads, Some(elapsed), READ_P99_MS),
    ])
}

async fn work(client: &Client, parent: &str, duration: Duration) -> Result<Took, Failure> {
    // Keep one child in the container. Servers delete a container that becomes empty, as it would
    // between iterations.
    client
        .create(&format!("{parent}/in-use"), b"")
        .ephemeral()
        .await?;
    let until = Instant::now() + duration;
    let parent: Arc<str> = parent.into();
    let mut workers = JoinSet::new();
    for number in 0..WORKERS {
        let (client, path) = (client.clone(), format!("{parent}/{number}"));
        workers.spawn(async move {
            let mut took = Took::default();
            while Instant::now() < until {
                let before = Instant::now();
                client.create(&path, [b'x'; DATA_BYTES]).ephemeral().await?;
                let created = Instant::now();
                client.get(&path).await?;
                let read = Instant::now();
                client.delete(&path).await?;
                took.writes.extend([created - before, read.elapsed()]);
                took.reads.push(read - created);
            }
            Ok::<_, Error>(took)
        });
    }
    let mut all = Took::default();
    while let Some(done) = workers.join_next().await {
        let took = done.or_fail(Exit::Other)??;
        all.writes.extend(took.writes);
        all.reads.extend(took.reads);
    }
    Ok(all)
}

async fn clean_up(client: &Client, parent: &str) -> Result<(), Error> {
    let (children, _) = client.children(parent).await?;
    let children = children.iter().map(|child| format!("{parent}/{child}"));
    // A server may already have deleted the container once it was empty.
    for path in children.chain([parent.to_owned()]) {
        match client.delete(&path).await {
            Err(error) if !error.is(Reason::NoNode) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
