//! Two loads that many clients make rather than many requests: sessions that come and go, and a change
//! that thousands are told of.

use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_etcd::wire::Acknowledgement;
use quorate_protocol::request::Watched;
use quorate_protocol::{Request, Xid};

use crate::etcd::channel::{Channel, Messages};
use crate::etcd::{LEASE_SECONDS, PUT, WATCH, grant_lease, requests, revoke_lease};
use crate::load::{self, Job, Outcome, Shared, Tally};
use crate::session::{AT_ONCE, Session};
use crate::tree::{delete, unique_root};
use crate::workload::{create, set_data};

const EPHEMERAL: i32 = 1;

/// Each client connects, opens a session, makes an ephemeral znode and closes the session, again and again.
/// With etcd, the session is a lease, and the znode a key with it.
pub(crate) async fn visits(job: &Job<'_>, is_etcd: bool) -> Result<Outcome> {
    let root = unique_root();
    let clients = job
        .servers
        .iter()
        .copied()
        .cycle()
        .zip(0..job.config.clients);
    let run = |(server, number), tally: Shared<Tally>| {
        let path = format!("{root}-{number}");
        async move {
            loop {
                let from = Instant::now();
                if !tally.lock().begin(from) {
                    return Ok(());
                }
                if is_etcd {
                    let channel = Channel::connect(server).await?;
                    let lease = grant_lease(&channel, LEASE_SECONDS).await?;
                    let (key, value) = (path.clone().into(), Bytes::new());
                    channel
                        .call::<Acknowledgement>(PUT, &requests::put(key, value, lease))
                        .await?;
                    revoke_lease(&channel, lease).await?;
                } else {
                    let mut session = Session::open(server).await?;
                    let mut record = create(path.clone(), &[]);
                    record.flags = EPHEMERAL;
                    session.ask(&Request::Create(record)).await?;
                    session.close().await?;
                }
                tally.lock().record(from, Instant::now());
            }
        }
    };
    Ok(load::measure(clients, job, run).await?.0)
}

/// All clients watch one znode, which is then set. It takes until the last of them knows; that they leave
/// their watches again is not measured.
pub(crate) async fn tell(job: &Job<'_>, is_etcd: bool) -> Result<Outcome> {
    let mut outcome = match is_etcd {
        true => tell_at_etcd(job).await?,
        false => tell_by_events(job).await?,
    };
    // An operation that began during the warm-up has no latency. If it is the only one, the whole span counts.
    let waited = outcome.seconds_waited();
    if waited > 0.0 {
        outcome.elapsed = Duration::from_secs_f64(waited);
    }
    Ok(outcome)
}

async fn tell_by_events(job: &Job<'_>) -> Result<Outcome> {
    let path = unique_root();
    let mut writer = Session::open(job.servers[0]).await?;
    writer
        .ask(&Request::Create(create(path.clone(), &[])))
        .await?;
    let mut watchers = Session::open_many(job.servers, job.config.clients).await?;
    for watcher in &mut watchers {
        watcher.sync().await?;
    }
    let run = |(mut writer, mut watchers): (Session, Vec<Session>), tally: Shared<Tally>| {
        let (path, watch) = (path.clone(), true);
        let set = Request::SetData(set_data(path.clone(), &[]));
        let exists = Request::Exists(Watched { path, watch });
        async move {
            loop {
                let mut asked = Vec::with_capacity(watchers.len());
                for watcher in &mut watchers {
                    asked.push(watcher.send(&exists).await?);
                }
                for (watcher, xid) in watchers.iter_mut().zip(asked) {
                    watcher.reply(xid).await?;
                }
                let from = Instant::now();
                if !tally.lock().begin(from) {
                    return Ok((writer, watchers));
                }
                writer.ask(&set).await?;
                // One after the other costs the generator least, and ends with the last all the same.
                for watcher in &mut watchers {
                    watcher.reply(Xid::NOTIFICATION).await?;
                }
                tally.lock().record(from, Instant::now());
            }
        }
    };
    let (outcome, ended) = load::measure([(writer, watchers)], job, run).await?;
    for (mut writer, watchers) in ended {
        // Before the znode goes, of which they would be told.
        Session::close_many(watchers).await?;
        writer.ask(&Request::Delete(delete(path.clone()))).await?;
        writer.close().await?;
    }
    Ok(outcome)
}

async fn tell_at_etcd(job: &Job<'_>) -> Result<Outcome> {
    let key = Bytes::from(unique_root());
    let writer = Channel::connect(job.servers[0]).await?;
    let watch = &requests::watch(key.clone(), Bytes::new());
    let servers = job.servers.iter().cycle().take(job.config.clients);
    let watchers = stream::iter(servers).map(async |server| {
        let channel = Channel::connect(*server).await?;
        let mut told = channel.stream(WATCH, watch).await?;
        // That it watches.
        told.next::<Acknowledgement>().await?;
        anyhow::Ok((channel, told))
    });
    let watchers: Vec<(Channel, Messages)> = watchers.buffered(AT_ONCE).try_collect().await?;
    let run = |(writer, mut watchers): (Channel, Vec<(Channel, Messages)>),
               tally: Shared<Tally>| {
        let (key, value, lease) = (key.clone(), Bytes::new(), 0);
        let put = requests::put(key, value, lease);
        async move {
            loop {
                let from = Instant::now();
                if !tally.lock().begin(from) {
                    return Ok(());
                }
                writer.call::<Acknowledgement>(PUT, &put).await?;
                for (_, told) in &mut watchers {
                    told.next::<Acknowledgement>().await?;
                }
                tally.lock().record(from, Instant::now());
            }
        }
    };
    Ok(load::measure([(writer, watchers)], job, run).await?.0)
}
