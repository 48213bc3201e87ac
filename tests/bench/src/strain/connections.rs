//! Connection stress scenarios: idle connections, clients that do not read, unfinished handshakes,
//! and rapid session churn.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::BytesMut;
use quorate_protocol::{Request, Xid};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};
use tokio_util::either::Either;

use super::{CALM, LONG_SESSION_MS, SHORT_SESSION_MS, Stage, dial};
use crate::session::{SILENCE_MAX, Session, hello};
use crate::workload::{create, encode_request, unwatched};

pub(super) async fn idle(stage: &mut Stage) -> Result<(usize, &'static str)> {
    let count = stage.scaled(10_000);
    stage.probe(1).await?;
    let resident = stage.resident_mib()?;
    let begun = Instant::now();
    let mut sessions = Vec::with_capacity(count);
    for number in 0..count {
        let stream = Either::Left(dial(number, stage.server(), None).await?);
        sessions.push(Session::over(stream, LONG_SESSION_MS).await?);
    }
    let connected = begun.elapsed().as_secs_f64();
    for session in &mut sessions {
        session.finish_handshake().await?;
    }
    let opened = begun.elapsed().as_secs_f64();
    let during = stage.noticed(begun);
    let (before, after) = (stage.before.p99_ms, stage.calm().await.p99_ms);
    let grown = stage.resident_mib()? - resident;
    stage.note(format!("connected in {connected:.2} s"));
    stage.at_most("all sessions opened in", opened, 2.0, "s");
    stage.at_most("memory added", grown, 150.0, "MiB");
    let text = format!(
        "established client's p99 {after:.1} ms, {before:.1} ms before (target: at most 2x)"
    );
    stage.holds(after <= 2.0 * before.max(0.5), text);
    stage.note(format!(
        "its max latency under load {:.0} ms",
        during.max_ms
    ));
    Ok((count, "idle sessions from 200 addresses"))
}

pub(super) async fn unread(stage: &mut Stage) -> Result<(usize, &'static str)> {
    const READS: i32 = 20;
    const DATA_BYTES: usize = 1_000_000;
    /// The minimum that a client buffers without reading. Kept small, because the clients share
    /// this machine's memory with the server.
    const RECEIVE_BYTES: u32 = 64 << 10;
    let count = stage.scaled(1_000);
    let mut session = Session::open(stage.server()).await?;
    let big = Request::Create(create("/big".to_owned(), &vec![7; DATA_BYTES]));
    session.ask(&big).await?;
    stage.probe(1).await?;
    let resident = stage.resident_mib()?;
    let mut requests = BytesMut::new();
    for xid in 1..=READS {
        let request = Request::GetData(unwatched("/big".to_owned()));
        encode_request(Xid(xid), &request, &mut requests)?;
    }
    let since = Instant::now();
    let mut deaf = Vec::with_capacity(count);
    for number in 0..count {
        let stream = dial(number, stage.server(), Some(RECEIVE_BYTES)).await?;
        let mut session = Session::over(Either::Left(stream), LONG_SESSION_MS).await?;
        session.finish_handshake().await?;
        // The server may already have closed the connection.
        let _ = session.write(&requests).await;
        deaf.push(session.stream);
    }
    sleep(CALM).await;
    let peak = stage.servers.memory()?.rss_peak_kib as f64 / 1024.0;
    let kernel = socket_memory_mib();
    let noticed = stage.noticed(since);
    let mut stay = 0;
    for stream in &mut deaf {
        stay += usize::from(!ends_within(stream, Duration::from_millis(20)).await);
    }
    drop(deaf);
    // The allocator releases memory with a delay.
    sleep(Duration::from_secs(5)).await;
    let returned = stage.resident_mib()?;
    stage.at_most("peak memory added", peak - resident, 64.0, "MiB");
    stage.at_most("afterwards", returned - resident, 32.0, "MiB");
    stage.note(format!("kernel socket buffers {kernel:.0} MiB"));
    stage.note(format!("{stay} clients were not disconnected"));
    stage.others(noticed);
    Ok((count, "non-reading connections with 20 reads of 1 MB each"))
}

/// Returns true if the server closes the connection within `limit`. Discards any data received.
async fn ends_within(stream: &mut (impl AsyncRead + Unpin), limit: Duration) -> bool {
    let mut chunk = vec![0; 64 << 10];
    let ended = async { while stream.read(&mut chunk).await.is_ok_and(|read| read > 0) {} };
    timeout(limit, ended).await.is_ok()
}

/// Returns the memory of all TCP sockets on the machine, as accounted by the kernel.
fn socket_memory_mib() -> f64 {
    const PAGE_BYTES: f64 = 4096.0;
    let text = std::fs::read_to_string("/proc/net/sockstat").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("TCP:"));
    let pages = line.and_then(|line| line.split_once(" mem ")?.1.trim().parse::<f64>().ok());
    pages.unwrap_or(0.0) * PAGE_BYTES / 1_048_576.0
}

pub(super) async fn half_open(stage: &mut Stage) -> Result<(usize, &'static str)> {
    let count = stage.scaled(5_000);
    stage.probe(1).await?;
    let resident = stage.resident_mib()?;
    let hello = hello(LONG_SESSION_MS)?;
    let since = Instant::now();
    let mut strangers = Vec::with_capacity(count);
    for number in 0..count {
        let begun = Instant::now();
        let mut stream = dial(number, stage.server(), None).await?;
        stream.write_all(&hello[..hello.len() / 2]).await?;
        strangers.push((begun, stream));
    }
    sleep(Duration::from_millis(500)).await;
    let grown = stage.resident_mib()? - resident;
    let (mut open, mut longest) = (0, Duration::ZERO);
    for (begun, stream) in &mut strangers {
        open += usize::from(!ends_within(stream, Duration::from_secs(40)).await);
        longest = longest.max(begun.elapsed());
    }
    let noticed = stage.noticed(since);
    stage.holds(
        open == 0,
        format!("{open} connections never closed (target: 0)"),
    );
    // The server's timeout is 10 s. The extra second covers checking 5,000 connections
    // sequentially.
    stage.at_most(
        "last connection closed after",
        longest.as_secs_f64(),
        11.0,
        "s",
    );
    stage.at_most(
        "memory per connection",
        grown * 1024.0 / count as f64,
        4.0,
        "KiB",
    );
    stage.others(noticed);
    Ok((count, "half-open handshakes"))
}

/// Opens and closes sessions at a high rate, alongside long-lived sessions that must not expire.
pub(super) async fn flood(stage: &mut Stage) -> Result<(usize, &'static str)> {
    const AT_ONCE: u32 = 24;
    /// The ping interval: a third of the session timeout, as in real clients.
    const HEARTBEAT: Duration = Duration::from_millis(1_300);
    const HEARTBEATERS: usize = 100;
    let span = Duration::from_secs(if stage.is_short { 1 } else { 10 });
    let mut alive = Vec::new();
    for number in 0..HEARTBEATERS {
        alive.push(stage.open(number, SHORT_SESSION_MS).await?);
    }
    stage.probe(1).await?;
    let since = Instant::now();
    let mut floods = JoinSet::new();
    for first in 0..AT_ONCE {
        let server = stage.server();
        floods.spawn(async move {
            let mut done = 0;
            while since.elapsed() < span {
                open_and_close(server, since, first + done * AT_ONCE).await?;
                done += 1;
            }
            Ok::<_, anyhow::Error>(done)
        });
    }
    let mut longest = Duration::ZERO;
    while since.elapsed() < span + HEARTBEAT {
        let round = Instant::now();
        for session in &mut alive {
            let asked = Instant::now();
            session.ask(&Request::Ping).await?;
            longest = longest.max(asked.elapsed());
        }
        sleep(HEARTBEAT.saturating_sub(round.elapsed())).await;
    }
    let done = floods.join_all().await.into_iter().sum::<Result<u32>>()?;
    let noticed = stage.noticed(since);
    let rate = f64::from(done) / span.as_secs_f64();
    stage.note(format!("{rate:.0} sessions/s"));
    let kept = format!("{HEARTBEATERS} other sessions (4 s timeout) kept alive, none lost");
    stage.note(kept);
    let longest_ms = longest.as_secs_f64() * 1e3;
    stage.at_most("their max ping latency", longest_ms, 200.0, "ms");
    stage.others(noticed);
    Ok((done as usize, "sessions opened and closed"))
}

/// Opens and closes session `number` of a flood that is paced at [`RATE`] sessions per second.
async fn open_and_close(server: SocketAddr, since: Instant, number: u32) -> Result<()> {
    const RATE: u32 = 5_000;
    let mut whole = hello(SHORT_SESSION_MS)?;
    encode_request(Xid(1), &Request::CloseSession, &mut whole)?;
    sleep_until((since + Duration::from_secs(1) * number / RATE).into()).await;
    let mut stream = dial(number as usize, server, None).await?;
    stream.write_all(&whole).await?;
    let mut answer = Vec::new();
    timeout(SILENCE_MAX, stream.read_to_end(&mut answer)).await??;
    // The sizes of the connect response and the close reply.
    let is_whole = answer.len() == 41 + 20;
    ensure!(is_whole, "the server refused to open a session");
    Ok(())
}
