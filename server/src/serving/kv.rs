//! What etcd's API asks of a server: to have a command applied, to catch up, to look at the store, and to open it.
//!
//! Commands take the same way to the log as those of ZooKeeper's clients, within the same bounds, and get there once.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_state::kv::{self, Answer, Caller, Request, Secret, Store};
use quorate_state::{Action, version};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::node::Node;
use super::room::Writes;
use super::shared_wait::SharedWait;
use super::submit::Submission;
use crate::health::features;
use crate::raft::leadership::Leadership;
use crate::system::random::Randomness;
use crate::traffic::Client;
use crate::traffic::fairness::Load;

/// How long a request may wait for a majority, as in etcd.
pub(super) const PATIENCE: Duration = Duration::from_secs(7);
/// How often a server checks whether the store can be opened.
const OPEN_LOOK: Duration = Duration::from_millis(200);
/// Writes that are under way or wait for their turn: so many small ones, or fewer of 256 MiB together.
const UNITS_MAX: usize = 65_536;
const UNIT_BYTES: usize = 4_096;

/// Why a request has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    #[error(transparent)]
    Refused(kv::Error),
    #[error("the etcd API is not available yet: {0}")]
    NotOpen(String),
    #[error("this server is out of service: {0}")]
    OutOfService(String),
    #[error("the log disk is full: free some space")]
    DiskFull,
    #[error("too many writes are in flight on this server: reduce concurrency and retry")]
    Busy,
    /// A write may yet be applied.
    #[error("timed out waiting for a quorum")]
    TimedOut,
    #[error("this server fell behind and cannot tell whether the write was applied")]
    Unknown,
}

/// What the etcd requests of one server share.
#[derive(Debug)]
pub struct KvShared {
    units: Semaphore,
    /// Commands so far.
    sequence: AtomicU64,
    /// The requests that wait until this server has a leader and may serve.
    serving: SharedWait,
    why_not_open: Mutex<String>,
    randomness: Arc<dyn Randomness>,
}

impl KvShared {
    pub(crate) fn new(randomness: Arc<dyn Randomness>) -> Self {
        Self {
            randomness,
            units: Semaphore::new(UNITS_MAX),
            sequence: AtomicU64::new(0),
            serving: SharedWait::default(),
            why_not_open: Mutex::new("this server is waiting for a quorum".to_owned()),
        }
    }
}

/// The connection whose turn a write waits for.
pub(super) struct Writer<'a> {
    pub(super) client: &'a Client,
    /// The number of the write's operations.
    pub(super) operations: usize,
    pub(super) window_share: super::capacity::WindowShare,
}

impl Node {
    /// How much of `etcd.quotaBytes` the store uses.
    pub fn kv_quota_used_bytes(&self, store: &Store) -> u64 {
        match self.config.etcd.quota_like_etcd {
            true => store.bytes_in_etcd(),
            false => store.bytes(),
        }
    }

    /// Looks at this server's store, which stands still for as long.
    pub fn inspect_kv<T>(&self, look: impl FnOnce(&Store) -> T) -> Result<T, KvError> {
        if let Some(why) = self.readiness.out_of_service() {
            return Err(KvError::OutOfService(why.to_string()));
        }
        let seen = self.replica.inspect(|state| state.kv().map(look));
        seen.ok_or_else(|| KvError::NotOpen(self.kv.why_not_open.lock().clone()))
    }

    /// Has a command applied, and returns what has come of it here. If this is dropped, it may be applied all the same.
    pub(crate) async fn write_kv(
        &self,
        caller: Caller,
        request: Request,
    ) -> Result<Answer, KvError> {
        let waits = Arc::new(());
        self.write_kv_while(Arc::downgrade(&waits), caller, request)
            .await
    }

    /// The same for a caller who may go away before: from then on the command is not sent.
    pub(crate) async fn write_kv_while(
        &self,
        waits: Weak<()>,
        caller: Caller,
        request: Request,
    ) -> Result<Answer, KvError> {
        self.write_kv_as(None, waits, caller, request).await
    }

    pub(super) async fn write_kv_as(
        &self,
        writer: Option<Writer<'_>>,
        waits: Weak<()>,
        caller: Caller,
        request: Request,
    ) -> Result<Answer, KvError> {
        let write = async {
            self.inspect_kv(|_| ())?;
            if request.is_extended() {
                Box::pin(self.require_extended_requests()).await?;
            }
            self.propose_kv(writer, waits, caller, request).await
        };
        let written = timeout(PATIENCE, write)
            .await
            .unwrap_or(Err(KvError::TimedOut));
        if let Err(KvError::TimedOut | KvError::Unknown) = written {
            self.metrics.kv_writes_failed.fetch_add(1, Relaxed);
        }
        written
    }

    /// Checks that every member can apply [extended requests](Request::is_extended).
    async fn require_extended_requests(&self) -> Result<(), KvError> {
        let confirmed = features::require(&self.health, version::KV_EXTENDED).await;
        confirmed.map_err(|reason| {
            KvError::NotOpen(format!("this request needs a newer feature: {reason}"))
        })
    }

    /// Waits until this server has applied all that was acknowledged before, anywhere. Cancel safe.
    pub async fn catch_up_kv(&self) -> Result<(), KvError> {
        let caught_up = async {
            self.inspect_kv(|_| ())?;
            self.catch_up().await;
            Ok(())
        };
        timeout(PATIENCE, caught_up)
            .await
            .unwrap_or(Err(KvError::TimedOut))
    }

    pub(super) async fn until_it_serves(&self) {
        self.kv.serving.until(|| self.has_leader_and_serves()).await;
    }

    fn has_leader_and_serves(&self) -> bool {
        self.consensus.leadership() != Leadership::Unknown && self.readiness.may_serve()
    }

    async fn propose_kv(
        &self,
        writer: Option<Writer<'_>>,
        waits: Weak<()>,
        caller: Caller,
        request: Request,
    ) -> Result<Answer, KvError> {
        if self.writes() == Writes::Refused {
            return Err(KvError::DiskFull);
        }
        let payload_bytes = request.bytes_put();
        // Replicas of every release compare `Store::bytes` with the command's quota, so that includes what is not counted.
        let uncounted = self.inspect_kv(|store| store.bytes() - self.kv_quota_used_bytes(store));
        let quota_bytes = self
            .config
            .etcd
            .quota_bytes
            .saturating_add(uncounted.unwrap_or(0));
        // `quorate undo` shows it.
        let sender = writer.as_ref().map(|it| it.client.address_and_number());
        let action = Action::of_kv(Box::new(kv::Command {
            caller,
            quota_bytes,
            request,
        }));
        let sequence = self.kv.sequence.fetch_add(1, Relaxed);
        let connection = self.consensus.run().kv_connection();
        let command = self.consensus.new_command(connection, sequence, action);
        let encoded = command.encode_from(usize::try_from(payload_bytes).unwrap_or(0), sender);
        let encoded = encoded.expect("texts, bytes and numbers can be encoded");
        drop(command);
        let units = u32::try_from(encoded.len().div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        let _room = self
            .kv
            .units
            .try_acquire_many(units)
            .map_err(|_| KvError::Busy)?;
        self.until_it_serves().await;
        let bytes = encoded.len();
        let mut submission = Submission::new(connection, sequence, encoded);
        submission.caller = Some(waits);
        if let Some(writer) = writer {
            let load = Load {
                bytes,
                operations: writer.operations,
                has_backlog: false,
            };
            submission.turn = Some(writer.client.write_turn(load, self.clock.monotonic_us()));
            submission.window_share = writer.window_share;
        }
        // The waiter is registered last, because installing a snapshot fails all waiters.
        let waiter = submission
            .submit(self, || self.replica.kv_waiter(sequence))
            .await;
        waiter
            .outcome()
            .await
            .ok_or(KvError::Unknown)?
            .map_err(KvError::Refused)
    }

    /// Opens the store as soon as all members know it, and has it say that this server's API is at `port`. Cancel safe.
    pub async fn open_kv(&self, port: u16) {
        let (server, url) = (u64::from(self.config.server_id), self.config.etcd_url(port));
        self.readiness.ready().await;
        loop {
            let request = match self.inspect_kv(|store| store.url_of(server) == Some(&url)) {
                Ok(true) => break,
                _ if !self.has_leader_and_serves() => None,
                Ok(false) => Some(Request::Announce {
                    server,
                    url: url.clone(),
                }),
                Err(KvError::NotOpen(_)) => self.opening().await,
                Err(_) => None,
            };
            let waits = Arc::new(());
            let is_done = match request {
                Some(request) => matches!(
                    timeout(
                        PATIENCE,
                        self.propose_kv(None, Arc::downgrade(&waits), Caller::Server, request)
                    )
                    .await,
                    Ok(Ok(_))
                ),
                None => false,
            };
            if !is_done {
                sleep(OPEN_LOOK).await;
            }
        }
        self.warn_of_open_zookeeper_port();
    }

    /// Complements the warnings about the configuration, which cannot know whether etcd authentication is enabled.
    fn warn_of_open_zookeeper_port(&self) {
        let is_open =
            self.config.zookeeper_port_enabled && !self.config.authenticates_zookeeper_clients();
        if is_open && self.inspect_kv(|store| store.auth().is_enabled()) == Ok(true) {
            tracing::warn!(
                "etcd clients must authenticate, but the ZooKeeper port accepts anonymous clients: set \
                 enforce.auth.enabled=true with enforce.auth.schemes, or set quorate.zookeeperPortEnabled=false"
            );
        }
    }

    async fn opening(&self) -> Option<Request> {
        let confirmed = match features::require(&self.health, version::KV).await {
            Ok(()) if self.membership.voters().is_none() => {
                Err("a membership change is in progress".to_owned())
            }
            confirmed => confirmed.map_err(|reason| reason.to_string()),
        };
        let Err(why) = confirmed else {
            let secret = Secret::drawn(|bytes| self.kv.randomness.fill(bytes));
            return Some(Request::Open { secret });
        };
        if std::mem::replace(&mut *self.kv.why_not_open.lock(), why.clone()) != why {
            tracing::warn!("the etcd API is not available yet: {why}");
        }
        None
    }
}
