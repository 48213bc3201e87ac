//! Measures lock handover. Each contender has its own session and repeatedly queues for the lock,
//! acquires it and releases it.
//!
//! The results are the handover rate and the latency from a release until the next holder learns
//! that it has the lock. The run fails if two contenders hold the lock concurrently.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_etcd::wire::{Acknowledgement, LockRequest, LockResponse, UnlockRequest};
use quorate_protocol::request::Watched;
use quorate_protocol::{Request, Xid, jute};

use crate::error::WrongAnswer;
use crate::etcd::channel::Channel;
use crate::etcd::{LEASE_SECONDS, grant_lease, revoke_lease};
use crate::load::{self, Job, Outcome, Shared, Tally, shared};
use crate::session::Session;
use crate::tree::{delete, unique_root};
use crate::workload::create;

const EPHEMERAL_SEQUENTIAL: i32 = 3;
const LOCK: &str = "/v3lockpb.Lock/Lock";
const UNLOCK: &str = "/v3lockpb.Lock/Unlock";

/// When the lock was last released, or `None` while it is held.
type Released = Shared<Option<Instant>>;

/// Records a handover, and keeps the lock for `span`. The other contenders run meanwhile, so a second holder is detected.
async fn hold(
    released: &Released,
    tally: &Shared<Tally>,
    span: Duration,
) -> Result<(), WrongAnswer> {
    let before = released.lock().take();
    let before = before.ok_or(WrongAnswer("two contenders held one lock".to_owned()))?;
    tally.lock().record(before, Instant::now());
    match span.is_zero() {
        true => tokio::task::yield_now().await,
        false => tokio::time::sleep(span).await,
    }
    *released.lock() = Some(Instant::now());
    Ok(())
}

pub(crate) async fn measure(job: &Job<'_>, is_etcd: bool) -> Result<Outcome> {
    let (lock, clients, span) = (unique_root(), job.config.clients, job.config.hold);
    let released = shared(Some(Instant::now()));
    if is_etcd {
        let mut contenders = Vec::new();
        for server in job.servers.iter().cycle().take(clients) {
            let channel = Channel::connect(*server).await?;
            let lease = grant_lease(&channel, LEASE_SECONDS).await?;
            contenders.push((channel, lease));
        }
        let run = |(channel, lease), tally| {
            contend_at_etcd(
                channel,
                lease,
                lock.clone(),
                span,
                Arc::clone(&released),
                tally,
            )
        };
        return Ok(load::measure(contenders, job, run).await?.0);
    }
    let mut session = Session::open(job.servers[0]).await?;
    session
        .ask(&Request::Create(create(lock.clone(), &[])))
        .await?;
    let contenders = Session::open_many(job.servers, clients).await?;
    let run = |session, tally| contend(session, lock.clone(), span, Arc::clone(&released), tally);
    let (outcome, _) = load::measure(contenders, job, run).await?;
    session.ask(&Request::Delete(delete(lock))).await?;
    session.close().await?;
    Ok(outcome)
}

/// Contends with the lock from ZooKeeper's "Recipes" page, following its steps exactly: create an
/// ephemeral sequential znode, list the children, watch the predecessor, and list again once that
/// is deleted. A contender that is queued when the run ends still waits for its turn.
async fn contend(
    mut session: Session,
    lock: String,
    span: Duration,
    released: Released,
    tally: Shared<Tally>,
) -> Result<()> {
    while tally.lock().begin(Instant::now()) {
        let mut record = create(format!("{lock}/lock-"), &[]);
        record.flags = EPHEMERAL_SEQUENTIAL;
        let queue = Request::Create(record);
        let own: String = jute::decode(&session.ask(&queue).await?)?;
        loop {
            let names = session.children(&lock).await?;
            let paths = names.iter().map(|name| format!("{lock}/{name}"));
            let Some(path) = paths.filter(|path| *path < own).max() else {
                break;
            };
            let exists = Request::Exists(Watched { path, watch: true });
            // If the predecessor was deleted after the listing, `exists` has set a watch for its
            // creation, which never fires.
            if session.call(&exists).await?.0 == 0 {
                session.reply(Xid::NOTIFICATION).await?;
            }
        }
        hold(&released, &tally, span).await?;
        session.ask(&Request::Delete(delete(own))).await?;
    }
    session.close().await
}

/// Contends through etcd's lock service, the server-side equivalent of its client's `concurrency`
/// package: a key with a lease, and a watch on the preceding key.
async fn contend_at_etcd(
    channel: Channel,
    lease: i64,
    lock: String,
    span: Duration,
    released: Released,
    tally: Shared<Tally>,
) -> Result<()> {
    let name = lock.into();
    let lock = LockRequest { name, lease };
    while tally.lock().begin(Instant::now()) {
        let LockResponse { key, .. } = channel.call(LOCK, &lock).await?;
        hold(&released, &tally, span).await?;
        channel
            .call::<Acknowledgement>(UNLOCK, &UnlockRequest { key })
            .await?;
    }
    revoke_lease(&channel, lease).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Stop;

    #[tokio::test]
    async fn two_concurrent_holders_fail_the_run() {
        let stop = Stop::After(Duration::from_secs(60));
        let tally = shared(Tally::new(Duration::ZERO, stop));
        let released = shared(Some(Instant::now()));
        for _ in 0..4 {
            hold(&released, &tally, Duration::ZERO).await.unwrap();
        }
        let (one, other) = tokio::join!(
            hold(&released, &tally, Duration::ZERO),
            hold(&released, &tally, Duration::ZERO)
        );
        assert!(one.is_ok() && other.is_err());
    }
}
