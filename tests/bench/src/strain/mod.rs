//! Overload scenarios: what extreme load costs a server, and how it affects other clients.
//!
//! Each scenario (a `Scene`) starts its own servers and attaches probes: clients that write and
//! ping continuously and record every latency. It then applies the load and prints one line with
//! the measurements and their targets. The command fails if Quorate misses a target.

mod connections;
mod limits;
mod tenfold;
mod znodes;

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::sleep;
use tokio_util::either::Either;

use crate::machine::said;
use crate::print;
use crate::probe::Probe;
use crate::servers::{Programs, Servers, System};
use crate::session::Session;
use crate::table::percentile;

/// The number of source addresses that clients connect from.
const ADDRESSES: usize = 200;
/// How long the baseline is measured before the load starts.
const CALM: Duration = Duration::from_secs(3);
/// The pause between a probe's requests: short enough to detect any relevant stall, and long enough
/// to add no real load.
const PAUSE: Duration = Duration::from_millis(1);
/// The minimum and maximum session timeouts of the default configuration.
const SHORT_SESSION_MS: i32 = 4_000;
const LONG_SESSION_MS: i32 = 40_000;

#[derive(Args, Debug)]
pub(crate) struct StrainArgs {
    /// Scenarios to run [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    scene: Vec<Scene>,
    /// Run at 1/100 scale, as a smoke test
    #[arg(long)]
    short: bool,
    /// Also append each result to this file, as a JSON line
    #[arg(long)]
    record: Option<PathBuf>,
    #[command(flatten)]
    programs: Programs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scene {
    /// 10,000 idle sessions from 200 addresses
    Idle,
    /// 1,000 clients that request megabytes and never read the responses
    Unread,
    /// 5,000 handshakes that never complete
    HalfOpen,
    /// Connection flood against servers limited to 256 file descriptors
    Descriptors,
    /// Heavy writes against a server limited to 256 MiB of memory
    Memory,
    /// 200 clients with ten seconds of work in flight
    Overload,
    /// A million one-shot watches, fired by one request
    Watches,
    /// A million events from recursive watches
    RecursiveWatches,
    /// The `watches` scenario on three servers
    WatchesEnsemble,
    /// A session with 100,000 ephemerals is closed
    EphemeralsClosed,
    /// A session with 100,000 ephemerals expires
    EphemeralsExpired,
    /// The `ephemerals-closed` and `ephemerals-expired` scenarios on three servers
    EphemeralsEnsemble,
    /// 5,000 sessions opened and closed per second
    Flood,
    /// One client reads while others keep 20,000 writes in flight
    ReadsBesideWrites,
    /// The `reads-beside-writes` scenario on three servers
    ReadsBesideWritesEnsemble,
    /// A million znodes, then ten million
    TenfoldZnodes,
    /// 5,000 sessions, then 50,000, or as many as the file descriptor limit allows
    TenfoldConnections,
    /// 100,000 watches, each on a different path, then a million
    TenfoldWatches,
    /// Lists of 10,000 children, then of 100,000
    TenfoldChildren,
}

/// The latencies that the probes observed during an interval.
#[derive(Clone, Copy, Debug, Default)]
struct Noticed {
    answers: usize,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

/// The servers, probes and results of one scenario.
struct Stage {
    is_short: bool,
    servers: Servers,
    probes: Vec<Probe>,
    /// The baseline, measured before the load.
    before: Noticed,
    /// The results, formatted for the report.
    measured: Vec<String>,
    missed: usize,
}

impl Stage {
    fn server(&self) -> SocketAddr {
        self.servers.addresses[0]
    }

    /// Scales `count` down to 1/100 for `--short`.
    fn scaled(&self, count: usize) -> usize {
        if self.is_short { count / 100 } else { count }
    }

    /// Starts a probe on each of the first `servers` servers, and measures the baseline.
    async fn probe(&mut self, servers: usize) -> Result<()> {
        for server in &self.servers.addresses[..servers] {
            let probe = Probe::start(*server, "strain", PAUSE).await?;
            self.probes.push(probe);
        }
        self.before = self.calm().await;
        Ok(())
    }

    async fn calm(&self) -> Noticed {
        let since = Instant::now();
        sleep(CALM).await;
        self.noticed(since)
    }

    /// Returns the worst latencies of any probe from `since` until now. A pending request counts
    /// with its elapsed time, so that an ongoing stall is not missed.
    fn noticed(&self, since: Instant) -> Noticed {
        let mut worst = Noticed::default();
        for probe in &self.probes {
            let seen = probe.seen.lock();
            let counted = seen.answers.iter().filter(|(_, at)| *at >= since);
            let mut took: Vec<Duration> = counted.map(|(sent, at)| *at - *sent).collect();
            let last = seen.answers.last().map_or(since, |(_, at)| *at);
            drop(seen);
            let due = last.elapsed().saturating_sub(PAUSE);
            took.extend((due > Duration::from_millis(5)).then_some(due));
            took.sort_unstable();
            let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(&took, percent));
            worst.answers += took.len();
            worst.p50_ms = worst.p50_ms.max(p50.as_secs_f64() * 1e3);
            worst.p99_ms = worst.p99_ms.max(p99.as_secs_f64() * 1e3);
            worst.max_ms = worst.max_ms.max(max.as_secs_f64() * 1e3);
        }
        worst
    }

    fn resident_mib(&self) -> Result<f64> {
        Ok(self.servers.memory()?.rss_kib as f64 / 1024.0)
    }

    /// Connects as client `number` and opens a session with the given timeout.
    async fn open(&self, number: usize, timeout_ms: i32) -> Result<Session> {
        let server = self.servers.addresses[number % self.servers.addresses.len()];
        let stream = Either::Left(dial(number, server, None).await?);
        let mut session = Session::over(stream, timeout_ms).await?;
        session.finish_handshake().await?;
        Ok(session)
    }

    /// Records a result that has no target.
    fn note(&mut self, text: String) {
        self.measured.push(text);
    }

    /// Records a result that must not exceed `aim`.
    fn at_most(&mut self, what: &str, value: f64, aim: f64, unit: &str) {
        let text = format!("{what} {value:.1} {unit} (target: at most {aim:.0})");
        self.holds(value <= aim, text);
    }

    fn holds(&mut self, holds: bool, text: String) {
        self.missed += usize::from(!holds);
        self.measured.push(text);
    }

    /// Records how the load affected unrelated clients.
    fn others(&mut self, noticed: Noticed) {
        self.at_most("other clients' max latency", noticed.max_ms, 200.0, "ms");
        let (p99, before) = (noticed.p99_ms, self.before.p99_ms);
        self.note(format!("p99 {p99:.1} ms ({before:.1} before)"));
    }
}

/// Connects as client `number`. `receive_bytes` limits the kernel's receive buffer.
async fn dial(number: usize, server: SocketAddr, receive_bytes: Option<u32>) -> Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if let Some(bytes) = receive_bytes {
        socket.set_recv_buffer_size(bytes)?;
    }
    let low = u8::try_from(number % ADDRESSES)?;
    socket.bind((Ipv4Addr::new(127, 0, 7, 1 + low), 0).into())?;
    let connected = socket.connect(server).await;
    let stream = connected.with_context(|| format!("cannot connect to {server}"))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Runs the scenarios and prints a line for each.
pub(crate) async fn strain(args: &StrainArgs) -> Result<()> {
    let scenes = match args.scene.is_empty() {
        true => Scene::value_variants(),
        false => &args.scene[..],
    };
    raise_descriptor_limit();
    let mut missed = 0;
    for scene in scenes {
        missed += play(args, *scene).await?;
    }
    ensure!(
        missed == 0,
        "at least one target was missed: see the results above"
    );
    Ok(())
}

/// Runs one scenario and prints its size and results. Returns the number of missed targets.
async fn play(args: &StrainArgs, scene: Scene) -> Result<usize> {
    let begun = Instant::now();
    let (count, more, first) = match scene {
        // Keep connections without a session open for the whole scenario.
        Scene::Descriptors => (3, "nio.sessionlessCnxnTimeout=60000\n", "ulimit -n 256"),
        Scene::WatchesEnsemble | Scene::EphemeralsEnsemble | Scene::ReadsBesideWritesEnsemble => {
            (3, "", "")
        }
        Scene::Memory => (1, "", limits::JOIN_GROUP),
        _ => (1, "", ""),
    };
    let (programs, system) = (&args.programs, System::Quorate);
    let mut stage = Stage {
        is_short: args.short,
        servers: Servers::start_with(programs, system, count, more, first).await?,
        probes: Vec::new(),
        before: Noticed::default(),
        measured: Vec::new(),
        missed: 0,
    };
    let (count, unit) = match scene {
        Scene::Idle => connections::idle(&mut stage).await?,
        Scene::Unread => connections::unread(&mut stage).await?,
        Scene::HalfOpen => connections::half_open(&mut stage).await?,
        Scene::Flood => connections::flood(&mut stage).await?,
        Scene::Descriptors => limits::descriptors(&mut stage).await?,
        Scene::Memory => limits::memory(&mut stage).await?,
        Scene::Overload => limits::overload(&mut stage).await?,
        Scene::ReadsBesideWrites | Scene::ReadsBesideWritesEnsemble => {
            limits::reads_beside_writes(&mut stage).await?
        }
        Scene::TenfoldZnodes => tenfold::znodes(&mut stage).await?,
        Scene::TenfoldConnections => tenfold::connections(&mut stage).await?,
        Scene::TenfoldWatches => tenfold::watches(&mut stage).await?,
        Scene::TenfoldChildren => tenfold::children(&mut stage).await?,
        Scene::Watches | Scene::WatchesEnsemble => znodes::watches(&mut stage, false).await?,
        Scene::RecursiveWatches => znodes::watches(&mut stage, true).await?,
        Scene::EphemeralsClosed => znodes::ephemerals(&mut stage, &["closed"]).await?,
        Scene::EphemeralsExpired => znodes::ephemerals(&mut stage, &["expired"]).await?,
        Scene::EphemeralsEnsemble => znodes::ephemerals(&mut stage, &["closed", "expired"]).await?,
    };
    stage.probes.into_iter().try_for_each(Probe::stop)?;
    // Stopping also checks that no server has exited unexpectedly.
    stage.servers.stop().await?;
    if scene == Scene::Memory {
        fs::remove_dir(limits::GROUP)?;
    }
    let seconds = begun.elapsed().as_secs_f64();
    let (note, missed) = (stage.measured.join("; "), stage.missed);
    let scene = scene.to_possible_value();
    let name = scene.context("every scene has a name")?;
    let name = format!("strain-{}", name.get_name());
    print(&format!(
        "{name}: {count} {unit}; {note}; {missed} targets missed; {seconds:.0} s"
    ))?;
    if let Some(path) = &args.record {
        let line = json!({
            "name": name, "date": said("date", &["-u", "+%F"]),
            "commit": said("git", &["rev-parse", "--short", "HEAD"]),
            "command": "quorate-bench strain", "count": count as f64, "unit": unit, "seeds": "",
            "violations": missed, "seconds": (seconds * 10.0).round() / 10.0, "note": note,
        });
        let mut file = File::options().append(true).create(true).open(path)?;
        writeln!(file, "{line}").context("writing the record")?;
    }
    Ok(missed)
}

/// Raises the file descriptor limit to its maximum. The servers inherit it, so it covers both ends
/// of each connection.
fn raise_descriptor_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    // If this fails, the large scenarios fail with their own error.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}
