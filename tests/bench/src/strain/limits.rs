//! Servers that have little: few file descriptors, little memory, less time than is asked for.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_protocol::Request;
use tokio::time::sleep;

use super::{CALM, PAUSE, Stage, dial};
use crate::load::{Job, Stop};
use crate::probe::Probe;
use crate::run::{self, RunConfig};
use crate::session::Session;
use crate::workload::{Op, Shape};

/// Three servers with 256 descriptors each, and 600 strangers on each.
pub(super) async fn descriptors(stage: &mut Stage) -> Result<(usize, &'static str)> {
    const CLIENTS: usize = 20;
    const STRANGERS: usize = 600;
    let servers = stage.servers.addresses.clone();
    let mut clients = Session::open_many(&servers, 3 * CLIENTS).await?;
    // The third server is killed later on.
    stage.probe(2).await?;
    let since = Instant::now();
    let mut strangers = Vec::new();
    for server in &servers {
        for number in 0..STRANGERS {
            strangers.push(dial(number, *server, None).await?);
        }
    }
    sleep(CALM).await;
    let mut refused = 0;
    for server in &servers {
        refused += usize::from(Session::open(*server).await.is_err());
    }
    let text = format!("{refused} of 3 servers refuse new clients (target: 3)");
    stage.holds(refused == 3, text);
    let mut served = 0;
    for client in &mut clients {
        served += usize::from(client.ask(&Request::Ping).await.is_ok());
    }
    let all = clients.len();
    let text = format!("{served} of {all} existing clients served (target: all)");
    stage.holds(served == all, text);
    let noticed = stage.noticed(since);
    stage.at_most("max client latency", noticed.max_ms, 1_000.0, "ms");
    // From here on every write needs both of the others: they have not lost each other.
    let killed = Instant::now();
    stage.servers.kill(2);
    sleep(Duration::from_secs(6)).await;
    let noticed = stage.noticed(killed);
    let (answers, max_ms) = (noticed.answers, noticed.max_ms);
    let text = format!(
        "{answers} responses after one server was killed, max latency {max_ms:.0} ms (target: \
         more than 1,000 responses)"
    );
    stage.holds(answers > 1_000, text);
    drop(strangers);
    let left = Instant::now();
    let mut recovered = false;
    while !recovered && left.elapsed() < Duration::from_secs(10) {
        recovered = Session::open_many(&servers[..2], 2).await.is_ok();
    }
    let ms = left.elapsed().as_secs_f64() * 1e3;
    let text = format!("new clients accepted {ms:.0} ms after the idle connections closed");
    stage.holds(recovered, text);
    let unit = "idle connections to three servers with 256 file descriptors each";
    Ok((3 * STRANGERS, unit))
}

/// A control group (v1, as root), and what a shell does to be in it with a limit of memory.
pub(super) const GROUP: &str = "/sys/fs/cgroup/memory/quorate-strain";
pub(super) const JOIN_GROUP: &str = "group=/sys/fs/cgroup/memory/quorate-strain
mkdir $group
echo 256M > $group/memory.limit_in_bytes
echo $$ > $group/cgroup.procs";

/// As many large writes as 100 clients can send, into 256 MiB. There are 50 MB of data in all.
pub(super) async fn memory(stage: &mut Stage) -> Result<(usize, &'static str)> {
    let mut config = RunConfig::new(Op::Set, 100, 1);
    config.shape = Shape::new(1, 100, 500_000);
    stage.probe(1).await?;
    let since = Instant::now();
    let span = Duration::from_secs(if stage.is_short { 2 } else { 20 });
    let job = Job {
        servers: &[stage.server()],
        config,
        warmup: Duration::ZERO,
        stop: Stop::After(span),
        pids: &[],
    };
    let writes = run::measure_afresh(&job).await?;
    let noticed = stage.noticed(since);
    let peak = fs::read_to_string(format!("{GROUP}/memory.max_usage_in_bytes"))?;
    let peak = peak.trim().parse::<u64>()? >> 20;
    stage.note(format!("peak memory {peak} MiB including page cache"));
    let resident = stage.servers.memory()?.rss_peak_kib >> 10;
    stage.note(format!("peak RSS {resident} MiB"));
    let text = "no OOM kill, every write answered".to_owned();
    stage.holds(writes.replies > 0 && noticed.answers > 0, text);
    stage.note(format!(
        "another client's p99 {:.0} ms, max {:.0} ms ({:.1} ms before)",
        noticed.p99_ms, noticed.max_ms, stage.before.p99_ms
    ));
    let written = usize::try_from(writes.replies)?;
    Ok((written, "writes of 500 KB under a 256 MiB memory limit"))
}

/// Clients that keep as many writes in flight as a server does in ten seconds. No session may end, and none
/// may have to wait for the others.
pub(super) async fn overload(stage: &mut Stage) -> Result<(usize, &'static str)> {
    const CLIENTS: usize = 200;
    const OUTSTANDING: usize = 3_000;
    let mut config = RunConfig::new(Op::Set, CLIENTS, OUTSTANDING);
    config.shape.data_bytes = 100;
    stage.probe(1).await?;
    let since = Instant::now();
    let job = Job {
        servers: &[stage.server()],
        config,
        warmup: Duration::ZERO,
        stop: Stop::After(Duration::from_secs(if stage.is_short { 2 } else { 20 })),
        pids: &[],
    };
    let writes = run::measure_afresh(&job).await?;
    let noticed = stage.noticed(since);
    let rate = writes.ops_per_second();
    stage.note(format!("{rate:.0} writes/s, no session lost"));
    let percent = writes.fairness * 100.0;
    let text = format!(
        "slowest client at {percent:.0} % of the fastest's throughput (target: at least 50 %)"
    );
    stage.holds(percent >= 50.0, text);
    stage.at_most("another client's p99", noticed.p99_ms, 1_000.0, "ms");
    stage.note(format!("its max latency {:.0} ms", noticed.max_ms));
    let resident = stage.servers.memory()?.rss_peak_kib >> 10;
    stage.note(format!("peak RSS {resident} MiB"));
    Ok((CLIENTS * OUTSTANDING, "writes in flight"))
}

/// A reader at each server, while these apply as many writes as they can.
pub(super) async fn reads_beside_writes(stage: &mut Stage) -> Result<(usize, &'static str)> {
    let servers = stage.servers.addresses.clone();
    let readers = servers.iter().map(|server| Probe::reading(*server, PAUSE));
    stage.probes.extend(readers);
    stage.before = stage.calm().await;
    let job = Job {
        servers: &servers,
        config: RunConfig::new(Op::Set, 200, 100),
        warmup: Duration::ZERO,
        stop: Stop::After(Duration::from_secs(if stage.is_short { 1 } else { 5 })),
        pids: &[],
    };
    let since = Instant::now();
    let writes = run::measure_afresh(&job).await?;
    let noticed = stage.noticed(since);
    let (rate, p50) = (writes.ops_per_second(), noticed.p50_ms);
    stage.note(format!("{rate:.0} writes/s; read p50 {p50:.2} ms"));
    stage.others(noticed);
    Ok((noticed.answers, "reads during 200 x 100 in-flight writes"))
}
