//! How fast a lock goes from hand to hand: contenders, each with a session of its own, that queue
//! for it, and on getting it release it and queue again.
//!
//! That two hold it at a time fails the run. What is measured is how often it changes
//! hands, and how long from the moment its holder lets go until the next one knows it has it.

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

/// When a lock was last let go; `None` while somebody holds it.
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

/// The lock of ZooKeeper's "Recipes" page, step by step as it stands there: an ephemeral sequential
/// znode, the list of children, a watch on the one in front, and the list again when that is gone. Who
/// waits when the time is up stays until it has had its turn.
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
            // If it has gone since it was listed, the watch that this has left is for its creation, which
            // never comes.
            if session.call(&exists).await?.0 == 0 {
                session.reply(Xid::NOTIFICATION).await?;
            }
        }
        hold(&released, &tally, span).await?;
        session.ask(&Request::Delete(delete(own))).await?;
    }
    session.close().await
}

/// etcd's own service of locks, which does on the server what its client library's package
/// `concurrency` does: a key with a lease, and a watch on the youngest one that is older.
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
    async fn a_lock_that_two_hold_fails_the_run() {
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
