//! Ten times as much: a server is brought to a tenth of a number, then to all of it.
//!
//! Each unit is to cost as much at the end as at first, and other clients are to wait at most twice as long as usual.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_protocol::Request;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::AddWatch;
use rustix::process::{Resource, getrlimit};
use tokio::time::sleep_until;

use super::{CALM, LONG_SESSION_MS, Noticed, Stage};
use crate::machine;
use crate::session::{AT_ONCE, Session};
use crate::tree::fill;
use crate::workload::{create, unwatched};

/// Shorter times are the machine's noise, and no measure for twice as much.
const USUAL_MIN_MS: f64 = 1.0;

/// What the server had used at one moment.
struct Used {
    at: Instant,
    cpu: Duration,
    resident_mib: f64,
}

/// What some more units have cost, each, and what probes noticed meanwhile.
struct Cost {
    cpu_us: f64,
    bytes: f64,
    noticed: Noticed,
}

impl Stage {
    fn used(&self) -> Result<Used> {
        Ok(Used {
            at: Instant::now(),
            cpu: machine::cpu(self.servers.pids()[0])?,
            resident_mib: self.resident_mib()?,
        })
    }

    fn cost_since(&self, before: &Used, units: usize) -> Result<Cost> {
        let (now, units) = (self.used()?, units as f64);
        Ok(Cost {
            cpu_us: (now.cpu - before.cpu).as_secs_f64() * 1e6 / units,
            bytes: (now.resident_mib - before.resident_mib) * 1_048_576.0 / units,
            noticed: self.noticed(before.at),
        })
    }

    /// Has `add` add the first tenth of `count` units, then the rest, and judges what these cost.
    async fn grow(
        &mut self,
        count: usize,
        mut add: impl AsyncFnMut(&Self, Range<usize>) -> Result<()>,
    ) -> Result<()> {
        self.probe(1).await?;
        let mut costs = Vec::new();
        for units in [0..count / 10, count / 10..count] {
            let before = self.used()?;
            add(self, units.clone()).await?;
            costs.push(self.cost_since(&before, units.len())?);
        }
        let (first, rest) = (&costs[0], &costs[1]);
        self.stays_flat("CPU time", first.cpu_us, rest.cpu_us, "us");
        self.stays_flat("memory", first.bytes, rest.bytes, "B");
        let longest = rest.noticed.max_ms;
        self.at_most(
            "other clients' max latency during growth",
            longest,
            200.0,
            "ms",
        );
        let noticed = self.calm().await;
        self.stays_usual("at full size", noticed);
        Ok(())
    }

    /// A short run measures less than the kernel counts, and is not judged.
    fn stays_flat(&mut self, what: &str, first: f64, rest: f64, unit: &str) {
        let text = format!(
            "{what} per item {first:.2} {unit} at 1/10 size, then {rest:.2} (target: at most 1.5x)"
        );
        self.holds(self.is_short || rest <= 1.5 * first, text);
    }

    fn stays_usual(&mut self, when: &str, noticed: Noticed) {
        let (p99, usual) = (noticed.p99_ms, self.before.p99_ms);
        let text = format!(
            "other clients' p99 {when} {p99:.1} ms, {usual:.1} before (target: at most 2x)"
        );
        self.holds(p99 <= 2.0 * usual.max(USUAL_MIN_MS), text);
    }
}

pub(super) async fn znodes(stage: &mut Stage) -> Result<(usize, &'static str)> {
    let count = stage.scaled(10_000_000);
    let add = async |stage: &Stage, znodes: Range<usize>| {
        let filled = fill(stage.server(), u32::try_from(znodes.len())?, 100, None);
        filled.await.map(drop)
    };
    stage.grow(count, add).await?;
    let peak = stage.servers.memory()?.rss_peak_kib >> 10;
    stage.note(format!("peak RSS {peak} MiB"));
    Ok((count, "znodes of 100 B"))
}

pub(super) async fn connections(stage: &mut Stage) -> Result<(usize, &'static str)> {
    /// Descriptors that a server, and this program, need for other things.
    const SPARED: usize = 1_100;
    let allowed = getrlimit(Resource::Nofile).current;
    let allowed = allowed.map_or(Ok(usize::MAX), usize::try_from)?;
    let count = stage.scaled(50_000).min(allowed.saturating_sub(SPARED));
    let mut sessions: Vec<Session> = Vec::new();
    let add = async |stage: &Stage, numbers: Range<usize>| {
        let opened = stream::iter(numbers).map(|number| stage.open(number, LONG_SESSION_MS));
        sessions.append(&mut opened.buffered(AT_ONCE).try_collect().await?);
        Ok(())
    };
    stage.grow(count, add).await?;
    // As clients do: each three times in the length of its session.
    let interval = Duration::from_millis(LONG_SESSION_MS.unsigned_abs().into()) / 3;
    let pause = interval / u32::try_from(count.max(1))?;
    let since = Instant::now();
    let mut due = since;
    for session in sessions.iter_mut().take_while(|_| since.elapsed() < CALM) {
        due += pause;
        sleep_until(due.into()).await;
        session.send(&Request::Ping).await?;
    }
    let noticed = stage.noticed(since);
    stage.stays_usual("during pings", noticed);
    Ok((count, "sessions"))
}

pub(super) async fn watches(stage: &mut Stage) -> Result<(usize, &'static str)> {
    const PER_SESSION: usize = 1_000;
    let count = stage.scaled(1_000_000);
    let mut sessions = Vec::new();
    let add = async |stage: &Stage, numbers: Range<usize>| {
        for first in numbers.step_by(PER_SESSION) {
            let mut session = stage.open(sessions.len(), LONG_SESSION_MS).await?;
            let paths = (first..first + PER_SESSION).map(|number| format!("/watched/{number:09}"));
            let watches = paths.map(|path| Request::AddWatch(AddWatch { path, mode: 0 }));
            session.pipeline(watches).await?;
            sessions.push(session);
        }
        Ok(())
    };
    stage.grow(count, add).await?;
    Ok((count, "watches"))
}

pub(super) async fn children(stage: &mut Stage) -> Result<(usize, &'static str)> {
    /// As many names are listed of the small parent as of the large one.
    const LISTS: [usize; 2] = [500, 50];
    /// Between two lists of the large one.
    const PAUSE: Duration = Duration::from_millis(60);
    let count = stage.scaled(100_000);
    let mut session = Session::open(stage.server()).await?;
    let parents = [("/few", count / 10), ("/many", count)];
    for (parent, children) in parents {
        let child = |number| MultiOp::Create(create(format!("{parent}/child-{number:09}"), b""));
        let children: Vec<MultiOp> = (0..children).map(child).collect();
        let multis = children.chunks(100).map(|ops| Request::Multi(ops.to_vec()));
        let parent = Request::Create(create(parent.to_owned(), b""));
        session.pipeline([parent].into_iter().chain(multis)).await?;
    }
    let list = |parent: &str| Request::GetChildren(unwatched(parent.to_owned()));
    let mut costs = Vec::new();
    for ((parent, children), lists) in parents.into_iter().zip(LISTS) {
        let before = stage.used()?;
        for _ in 0..lists {
            session.ask(&list(parent)).await?;
        }
        costs.push(stage.cost_since(&before, lists * children)?.cpu_us * 1e3);
    }
    stage.stays_flat("CPU time", costs[0], costs[1], "ns");
    stage.probe(1).await?;
    let since = Instant::now();
    let mut due = since;
    while since.elapsed() < CALM {
        due += PAUSE;
        sleep_until(due.into()).await;
        session.ask(&list("/many")).await?;
    }
    let noticed = stage.noticed(since);
    let when = format!("with a list every {} ms", PAUSE.as_millis());
    stage.stays_usual(&when, noticed);
    Ok((count, "children in one list"))
}
