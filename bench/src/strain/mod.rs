//! Far too much of everything: what it costs a server, and what other clients notice of it.
//!
//! Each scene has servers of its own, with a probe on each: a client that writes and pings all the time
//! and notes how long every answer took. Then comes the strain. A scene ends in one line: what was
//! measured, beside the aim. An aim that Quorate misses makes the command fail.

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

/// Clients come from so many addresses.
const ADDRESSES: usize = 200;
/// Before a strain, to see what is usual.
const CALM: Duration = Duration::from_secs(3);
/// Between an answer and a probe's next request: often enough to notice any pause that matters, seldom
/// enough to be no load.
const PAUSE: Duration = Duration::from_millis(1);
/// The shortest and the longest session that the default configuration gives.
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

/// What probes have noticed in a span of time.
#[derive(Clone, Copy, Debug, Default)]
struct Noticed {
    answers: usize,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

/// The servers of a scene, the probes on them, and what was measured.
struct Stage {
    is_short: bool,
    servers: Servers,
    probes: Vec<Probe>,
    /// What the probes noticed before the strain.
    before: Noticed,
    /// What was measured, in words.
    measured: Vec<String>,
    missed: usize,
}

impl Stage {
    fn server(&self) -> SocketAddr {
        self.servers.addresses[0]
    }

    /// A number of the scene's, in proportion to the run.
    fn scaled(&self, count: usize) -> usize {
        if self.is_short { count / 100 } else { count }
    }

    /// Starts a probe on each of the first servers, and sees what is usual.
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

    /// The worst of what the probes have noticed since then. An answer that is still due counts with the
    /// time it has taken so far, so that a pause that goes on is not missed.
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

    /// The `number`th client's connection, and a session of so long on it.
    async fn open(&self, number: usize, timeout_ms: i32) -> Result<Session> {
        let server = self.servers.addresses[number % self.servers.addresses.len()];
        let stream = Either::Left(dial(number, server, None).await?);
        let mut session = Session::over(stream, timeout_ms).await?;
        session.finish_handshake().await?;
        Ok(session)
    }

    /// Something without an aim.
    fn note(&mut self, text: String) {
        self.measured.push(text);
    }

    /// Something that is to be at most `aim`.
    fn at_most(&mut self, what: &str, value: f64, aim: f64, unit: &str) {
        let text = format!("{what} {value:.1} {unit} (target: at most {aim:.0})");
        self.holds(value <= aim, text);
    }

    fn holds(&mut self, holds: bool, text: String) {
        self.missed += usize::from(!holds);
        self.measured.push(text);
    }

    /// What the strain since then was to clients that have no part in it.
    fn others(&mut self, noticed: Noticed) {
        self.at_most("other clients' max latency", noticed.max_ms, 200.0, "ms");
        let (p99, before) = (noticed.p99_ms, self.before.p99_ms);
        self.note(format!("p99 {p99:.1} ms ({before:.1} before)"));
    }
}

/// Connects as the `number`th client; `receive_bytes` bounds what the kernel takes in unread.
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

/// Plays the scenes, and prints a line for each.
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

/// Prints how much there was of what, and what was measured; returns how many aims were missed.
async fn play(args: &StrainArgs, scene: Scene) -> Result<usize> {
    let begun = Instant::now();
    let (count, more, first) = match scene {
        // Strangers stay for as long as the scene lasts.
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
    // Which makes sure that none has ended by itself.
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

/// Both sides of a connection are on this machine, and each has a process of its own. What it starts
/// has the same limit.
fn raise_descriptor_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    // Without it the large scenes fail, and say why.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}
