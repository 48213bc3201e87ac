//! A million events from one request, and a session that ends with a hundred thousand ephemerals.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{AddWatch, Watched};
use quorate_protocol::{Request, Xid};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{CALM, LONG_SESSION_MS, SHORT_SESSION_MS, Stage};
use crate::session::Session;
use crate::workload::{create, set_data};

/// 1,000 connections watch 1,000 znodes each, by a watch left on each or by a recursive one above them;
/// one multi sets all of them.
pub(super) async fn watches(
    stage: &mut Stage,
    is_recursive: bool,
) -> Result<(usize, &'static str)> {
    const PATIENCE: Duration = Duration::from_secs(120);
    let side: usize = if stage.is_short { 100 } else { 1_000 };
    let mut writer = Session::open(stage.server()).await?;
    let paths: Vec<String> = (0..side).map(|number| format!("/w/{number:04}")).collect();
    let all = std::iter::once("/w".to_owned()).chain(paths.iter().cloned());
    let creates = all.map(|path| Request::Create(create(path, b"")));
    writer.pipeline(creates).await?;
    let requests: Vec<Request> = if is_recursive {
        let path = "/w".to_owned();
        vec![Request::AddWatch(AddWatch { path, mode: 1 })]
    } else {
        let paths = paths.iter().cloned();
        let watched = paths.map(|path| Watched { path, watch: true });
        watched.map(Request::Exists).collect()
    };
    let mut watchers = Vec::with_capacity(side);
    for number in 0..side {
        let mut session = stage.open(number, LONG_SESSION_MS).await?;
        session.sync().await?;
        session.pipeline(requests.iter().cloned()).await?;
        watchers.push(session);
    }
    let resident = stage.resident_mib()?;
    stage.probe(stage.servers.addresses.len()).await?;
    let since = Instant::now();
    let mut reading = JoinSet::new();
    for mut session in watchers {
        reading.spawn(timeout(PATIENCE, async move {
            for _ in 0..side {
                session.reply(Xid::NOTIFICATION).await?;
            }
            Ok::<_, anyhow::Error>(Instant::now())
        }));
    }
    let sets = paths.into_iter().map(|path| set_data(path, b""));
    let sets = Request::Multi(sets.map(MultiOp::SetData).collect());
    writer.ask(&sets).await?;
    let answered = since.elapsed().as_secs_f64() * 1e3;
    let (mut events, mut last) = (0, since);
    while let Some(read) = reading.join_next().await {
        // Those of a connection that has not got all of them in time are missing.
        if let Ok(read) = read? {
            last = last.max(read?);
            events += side;
        }
    }
    let noticed = stage.noticed(since);
    let peak = stage.servers.memory()?.rss_peak_kib >> 10;
    let text = format!("{events} delivered (target: {})", side * side);
    stage.holds(events == side * side, text);
    let delivered = last.duration_since(since).as_secs_f64() * 1e3;
    stage.note(format!(
        "response after {answered:.0} ms, last event after {delivered:.0} ms"
    ));
    stage.others(noticed);
    stage.note(format!("RSS {resident:.0} MiB, peak {peak} MiB"));
    Ok((events, "watch events from one request"))
}

/// Sessions with 100,000 ephemerals end, one after the other, in these ways.
pub(super) async fn ephemerals(stage: &mut Stage, ends: &[&str]) -> Result<(usize, &'static str)> {
    const PATIENCE: Duration = Duration::from_secs(60);
    let count = stage.scaled(100_000);
    stage.probe(stage.servers.addresses.len()).await?;
    let mut observer = Session::open(stage.server()).await?;
    let parent = create("/e".to_owned(), b"");
    observer.ask(&Request::Create(parent)).await?;
    for end in ends {
        let owner = make_owner(stage, count).await?;
        sleep(CALM).await;
        let since = Instant::now();
        match *end {
            "closed" => owner.close().await?,
            _ => drop(owner),
        }
        // A look now and then, which itself must not be in the way.
        while observer.children("/e").await?.len() >= count {
            ensure!(since.elapsed() < PATIENCE, "ephemerals not deleted in time");
            sleep(Duration::from_millis(500)).await;
        }
        sleep(Duration::from_millis(500)).await;
        let left = observer.children("/e").await?.len();
        let noticed = stage.noticed(since);
        stage.holds(
            left == 0,
            format!("{end}: {left} ephemerals left (target: 0)"),
        );
        stage.others(noticed);
    }
    Ok((count * ends.len(), "ephemerals deleted with their session"))
}

/// A session of four seconds with so many ephemerals.
async fn make_owner(stage: &Stage, count: usize) -> Result<Session> {
    const OPS: usize = 500;
    const EPHEMERAL: i32 = 1;
    let mut owner = stage.open(0, SHORT_SESSION_MS).await?;
    let records = (0..count).map(|number| {
        let mut record = create(format!("/e/ephemeral-{number:08}"), b"");
        record.flags = EPHEMERAL;
        MultiOp::Create(record)
    });
    let records: Vec<MultiOp> = records.collect();
    let multis = records.chunks(OPS).map(|ops| Request::Multi(ops.to_vec()));
    owner.pipeline(multis).await?;
    owner.sync().await?;
    Ok(owner)
}
