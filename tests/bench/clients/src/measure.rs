//! Driving a library: each figure is a line, what was measured, a tab, and the numbers.

use std::time::{Duration, Instant};

use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::library::{DATA, Failure, Library, OurClient, PATH, TokioZookeeper, ZookeeperClient};

/// How long each figure is measured for, each round.
pub(crate) const SPAN: Duration = Duration::from_millis(1500);
/// Sessions that are opened to see what one costs.
const SESSIONS: usize = 200;

pub(crate) fn drive(server: &str, library: &str) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let client = quorate_client::Client::connect(server).await?;
        client.ensure_path(PATH).await?;
        client.set(PATH, DATA).await?;
        client.close().await;
        match library {
            OurClient::NAME => measure::<OurClient>(server).await,
            ZookeeperClient::NAME => measure::<ZookeeperClient>(server).await,
            TokioZookeeper::NAME => measure::<TokioZookeeper>(server).await,
            _ => Err("there is no such library here".into()),
        }
    })
}

async fn measure<L: Library>(server: &str) -> Result<(), Failure> {
    let client = L::connect(server).await?;
    // First of all, so that nothing is left over from another.
    println!("memory\t{}", memory_per_session::<L>(server).await?);
    for is_set in [false, true] {
        for outstanding in [1, 30, 1000] {
            let figures = closed_loop(&client, is_set, outstanding).await?;
            let name = if is_set { "set" } else { "get" };
            println!("{name} x {outstanding}\t{figures}");
        }
    }
    let writer = L::connect(server).await?;
    println!("watch\t{}", watches(&client, &writer).await?);
    Ok(())
}

/// How many a second, and the median and the 99th percentile in microseconds.
pub(crate) fn figures(mut took: Vec<Duration>, elapsed: Duration) -> Result<String, Failure> {
    took.sort_unstable();
    let us = |percent| {
        let took: Option<&Duration> = took.get(took.len() * percent / 100);
        took.map(|took| took.as_secs_f64() * 1e6)
    };
    let (p50, p99) = us(50).zip(us(99)).ok_or("nothing was answered")?;
    let per_second = took.len() as f64 / elapsed.as_secs_f64();
    Ok(format!("{per_second:.1} {p50:.1} {p99:.1}"))
}

/// Keeps so many requests outstanding; each answer is followed by a new request.
async fn closed_loop<L: Library>(
    client: &L,
    is_set: bool,
    outstanding: usize,
) -> Result<String, Failure> {
    let one = || async {
        let begun = Instant::now();
        match is_set {
            true => client.set().await?,
            false => client.get().await?,
        }
        Ok::<_, Failure>(begun.elapsed())
    };
    let mut under_way: FuturesUnordered<_> = (0..outstanding).map(|_| one()).collect();
    // The first answers warm up.
    let from = Instant::now() + SPAN / 5;
    let mut took = Vec::new();
    while let Some(latency) = under_way.next().await {
        let (latency, now) = (latency?, Instant::now());
        if now >= from && now < from + SPAN {
            took.push(latency);
        }
        if now < from + SPAN {
            under_way.push(one());
        }
    }
    figures(took, SPAN)
}

/// From the moment a write is made until the watch on another session tells of it.
async fn watches<L: Library>(watching: &L, writing: &L) -> Result<String, Failure> {
    let begun = Instant::now();
    let mut took = Vec::new();
    while begun.elapsed() < SPAN {
        let told = watching.watch().await?;
        let set = Instant::now();
        let told = async {
            told.await;
            set.elapsed()
        };
        let (latency, done) = join(told, writing.set()).await;
        done?;
        took.push(latency);
    }
    figures(took, begun.elapsed())
}

/// Resident memory of this process, in bytes.
fn resident() -> Result<f64, Failure> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next());
    Ok(kilobytes.ok_or("no VmRSS")?.parse::<f64>()? * 1024.0)
}

async fn memory_per_session<L: Library>(server: &str) -> Result<f64, Failure> {
    let mut sessions = Vec::with_capacity(SESSIONS);
    // What the first few allocate for all does not count.
    for _ in 0..20 {
        sessions.push(L::connect(server).await?);
    }
    let before = resident()?;
    for _ in 0..SESSIONS {
        let session = L::connect(server).await?;
        session.get().await?;
        sessions.push(session);
    }
    Ok((resident()? - before).max(0.0) / SESSIONS as f64)
}
