//! A rate limit shared by several processes.
//!
//! A handle reserves permits in blocks, with one write per block, and hands them out locally. It
//! holds only one block at a time, so that other processes get their turn. The arithmetic is in
//! [`bucket`].

mod bucket;

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{AclEntry, Client, Reason};
use tokio::sync::Mutex;
use tokio::time::Instant;

use self::bucket::{LAPSE, Rate, Record};
use crate::Error;
use crate::shared::directory::{Kind, claim_with_acl, refuse_others};
use crate::shared::mark::{Mark, is_mark};
use crate::shared::retry::Retry;

/// Number of write conflicts that a process loses before it asks the others to yield.
const RACES: u32 = 2;

/// The behaviour of a [`RateLimiter`] while no server can be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnOutage {
    /// Wait for a server, across sessions if necessary.
    #[default]
    Wait,
    /// Fail as soon as there is no connection. The caller decides whether to proceed without a
    /// permit.
    Fail,
}

/// A token-bucket rate limiter shared by all processes that use the same path. Cheap to clone;
/// clones share their permits.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, RateLimiter};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let mails = RateLimiter::new(client, "/limits/mails", 500, Duration::from_secs(60));
/// mails.acquire().await?; // waits for its turn
/// send_mail().await;
/// # Ok(())
/// # }
/// # async fn send_mail() {}
/// ```
///
/// # Guarantees
///
/// - In any interval, all processes together receive at most the [burst](RateLimiter::burst) plus
///   the permits that accrue over that interval and one extra second. If permits accrue more slowly
///   than one per second, or many are acquired at once, replace the extra second with the time
///   those permits take to accrue. The burst defaults to `permits`, so one period can see twice the
///   nominal count.
/// - Unused permits can be wasted. Each process prefetches a block of at most 0.1 seconds' worth of
///   the shared rate, or one second's worth while no caller has to wait. A block is discarded if
///   the process exits, if it stays unused for that long, or if its request is dropped or its
///   response lost.
/// - Waiting processes take turns: each holds one block at a time, and the others receive theirs
///   before its next, even over a slower network. Within a process, callers are served in FIFO
///   order.
/// - Client clocks do not matter, because time is taken from the ensemble's leader. Electing a
///   leader with a skewed clock, or a long-delayed response, may add or remove one burst.
///
/// # Cost
///
/// Each block costs one write. Blocks grow with demand; at saturation, all processes together make
/// about ten writes per second.
///
/// Processes may use different limits, for example during a rollout. The combined rate then lies
/// between those limits.
#[doc(alias("Throttle", "TokenBucket", "LeakyBucket", "RRateLimiter", "Quota"))]
#[derive(Clone, Debug)]
pub struct RateLimiter {
    client: Client,
    path: String,
    acl: Vec<AclEntry>,
    rate: Rate,
    on_outage: OnOutage,
    block: Arc<Mutex<Block>>,
}

/// The permits that this handle has reserved.
#[derive(Debug)]
struct Block {
    left: u32,
    /// The block's nominal size, and whether its permits had to be waited for.
    size: u32,
    has_waited: bool,
    /// When the permits become usable.
    due: Instant,
    /// When the permits expire.
    end: Instant,
    /// The record as it was last seen.
    seen: Option<Seen>,
}

#[derive(Debug)]
struct Seen {
    record: Record,
    version: i32,
    /// When the record was written, by the leader's clock.
    written: i64,
    /// Whether another process has asked this one to yield.
    is_asked: bool,
}

impl RateLimiter {
    /// Creates a limiter that allows `permits` permits per `per`. The znode is created on first
    /// use.
    pub fn new(client: &Client, path: &str, permits: u32, per: Duration) -> Self {
        let now = Instant::now();
        Self {
            client: client.clone(),
            path: path.to_owned(),
            acl: vec![AclEntry::open()],
            rate: Rate {
                permits,
                per,
                burst: permits,
            },
            on_outage: OnOutage::default(),
            block: Arc::new(Mutex::new(Block {
                left: 0,
                size: 1,
                has_waited: false,
                due: now,
                end: now,
                seen: None,
            })),
        }
    }

    /// Sets how many permits can be acquired at once after an idle period. Default: the `permits`
    /// passed to [`RateLimiter::new`].
    ///
    /// With a burst of 1, permits are evenly spaced and each costs one write.
    #[must_use]
    pub fn burst(mut self, permits: u32) -> Self {
        self.rate.burst = permits;
        self
    }

    /// Sets what [`RateLimiter::acquire`] does while no server is reachable. Default: wait.
    #[must_use]
    pub fn on_outage(mut self, policy: OnOutage) -> Self {
        self.on_outage = policy;
        self
    }

    /// Sets the ACL used if this handle creates the znode. Default: open.
    #[must_use]
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Waits for a permit.
    ///
    /// Cancel safe: an undelivered permit stays available to the next caller, unless its request
    /// was still in flight.
    ///
    /// # Errors
    ///
    /// Same as [`RateLimiter::acquire_many`].
    pub async fn acquire(&self) -> Result<(), Error> {
        self.acquire_many(1).await
    }

    /// Waits for `permits` permits at once. Cancel safe in the same way as
    /// [`RateLimiter::acquire`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if `permits` is more than can ever be available at once;
    /// [`Error::OtherRecipe`] or [`Error::Foreign`] if the znode is not a rate limiter; client
    /// errors. Connection errors are returned only with [`OnOutage::Fail`] or when no new session
    /// will follow.
    pub async fn acquire_many(&self, permits: u32) -> Result<(), Error> {
        self.rate.check(permits)?;
        if permits == 0 {
            return Ok(());
        }
        // The mutex is fair, so callers are served in FIFO order.
        let mut block = self.block.lock().await;
        loop {
            self.fill(&mut block, permits).await?;
            tokio::time::sleep_until(block.due).await;
            if block.take(permits) {
                return Ok(());
            }
        }
    }

    /// Takes a permit if one is available now. Returns `false` if not, or if other callers on this
    /// handle are waiting.
    ///
    /// It may contact a server, but never waits for a permit or a connection. Cancel safe in the
    /// same way as [`RateLimiter::acquire`].
    ///
    /// # Errors
    ///
    /// Same as [`RateLimiter::acquire_many`] with [`OnOutage::Fail`], regardless of the configured
    /// policy.
    pub async fn try_acquire(&self) -> Result<bool, Error> {
        self.try_acquire_many(1).await
    }

    /// Like [`RateLimiter::try_acquire`], for `permits` permits at once.
    ///
    /// # Errors
    ///
    /// Same as [`RateLimiter::try_acquire`].
    pub async fn try_acquire_many(&self, permits: u32) -> Result<bool, Error> {
        self.rate.check(permits)?;
        if permits == 0 {
            return Ok(true);
        }
        let Ok(mut block) = self.block.try_lock() else {
            return Ok(false);
        };
        let at_once = self.clone().on_outage(OnOutage::Fail);
        // Permits that are not yet due are kept for the next caller.
        at_once.fill(&mut block, permits).await?;
        Ok(block.take(permits))
    }

    /// Ensures that `block` holds at least `permits` permits, which may not be due yet.
    async fn fill(&self, block: &mut Block, permits: u32) -> Result<(), Error> {
        let now = Instant::now();
        if now >= block.end {
            block.left = 0;
        }
        if block.left >= permits {
            return Ok(());
        }
        let lasted = now.saturating_duration_since(block.due);
        let size = self.rate.block(block.size, lasted, block.has_waited);
        let taken = size.max(permits - block.left);
        let wait = self.take(&mut block.seen, taken).await?;
        let now = Instant::now();
        block.left = block.left.saturating_add(taken);
        (block.size, block.has_waited) = (size, !wait.is_zero());
        block.due = now.checked_add(wait).unwrap_or(now);
        block.end = { block.due }
            .checked_add(self.rate.lapse(block.left))
            .unwrap_or(block.due);
        Ok(())
    }

    /// Reserves permits in the znode, and returns the time until they are due.
    ///
    /// A process that keeps losing to others with lower latency creates an ephemeral child that
    /// asks them to yield.
    async fn take(&self, known: &mut Option<Seen>, permits: u32) -> Result<Duration, Error> {
        if known.as_ref().is_some_and(|seen| seen.is_asked) {
            *known = None;
            self.give_way().await;
        }
        let mut retry = Retry::new(&self.client);
        let (mut races_lost, mut asking) = (0, None);
        loop {
            let session = self.client.session();
            let error = match self.try_take(known, permits, asking.is_some()).await {
                Ok(Some(wait)) => return Ok(wait),
                Ok(None) => {
                    races_lost += 1;
                    if races_lost == RACES {
                        let mut mark = Mark::new(&self.client, &self.path);
                        mark.next(session);
                        // The create is sent now, so it is applied before the next attempt.
                        asking = Some((mark.make(&self.acl), mark));
                    }
                    continue;
                }
                Err(error) => error,
            };
            let may_pass = matches!(&error, Error::Client(error)
                if error.is_retryable() || error.needs_new_session());
            if self.on_outage == OnOutage::Fail || !may_pass {
                return Err(error);
            }
            if !retry.wait_after_any(&self.client, session, &error).await {
                return Err(error);
            }
        }
    }

    /// Waits until no process asks us to yield. The wait is bounded, because a requester may have
    /// died while its session is still alive.
    async fn give_way(&self) {
        let nobody_asks = async {
            loop {
                let found = self.client.children(&self.path).watch().await;
                // The next request reports any error.
                let Ok(((names, _), changed)) = found else {
                    return;
                };
                if !names.iter().any(|name| is_mark(name)) || changed.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::time::timeout(LAPSE, nobody_asks).await.ok();
    }

    /// Makes one attempt to reserve permits. Returns `None` on a write conflict.
    async fn try_take(
        &self,
        known: &mut Option<Seen>,
        permits: u32,
        is_asking: bool,
    ) -> Result<Option<Duration>, Error> {
        let seen = match known.take() {
            Some(seen) => seen,
            None => self.read().await?,
        };
        let record = seen.record.take(seen.written, self.rate.cost(permits));
        let data = serde_json::json!(record).to_string();
        let mut set = self.client.set(&self.path, data).if_version(seen.version);
        if self.on_outage == OnOutage::Fail {
            set = set.fail_fast();
        }
        match set.await {
            Ok(stat) => {
                let wait = self.rate.wait(record.backlog(stat.mtime));
                *known = Some(Seen {
                    record,
                    version: stat.version,
                    written: stat.mtime,
                    is_asked: stat.num_children > i32::from(is_asking),
                });
                Ok(Some(wait))
            }
            Err(error) if error.is(Reason::BadVersion) || error.is(Reason::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn read(&self) -> Result<Seen, Error> {
        loop {
            let mut get = self.client.get(&self.path);
            if self.on_outage == OnOutage::Fail {
                get = get.fail_fast();
            }
            match get.await {
                Ok((data, stat)) => {
                    return Ok(Seen {
                        record: self.decode(&data)?,
                        version: stat.version,
                        written: stat.mtime,
                        is_asked: false,
                    });
                }
                Err(error) if error.is(Reason::NoNode) => {}
                Err(error) => return Err(error.into()),
            }
            claim_with_acl(&self.client, &self.path, Kind::RateLimiter, &self.acl).await?;
        }
    }

    fn decode(&self, data: &[u8]) -> Result<Record, Error> {
        refuse_others(&self.path, data, Kind::RateLimiter)?;
        serde_json::from_slice(data).map_err(|error| Error::Foreign {
            path: self.path.clone(),
            found: format!("{} bytes of unrecognized data ({error})", data.len()),
            wanted: "a rate limiter record",
        })
    }
}

impl Block {
    /// Takes `permits` permits from the block, if it has enough and they are usable now.
    fn take(&mut self, permits: u32) -> bool {
        let now = Instant::now();
        let is_there = self.due <= now && now < self.end && self.left >= permits;
        if is_there {
            self.left -= permits;
        }
        is_there
    }
}
