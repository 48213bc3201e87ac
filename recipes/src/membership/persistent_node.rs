//! An ephemeral znode that is recreated whenever it disappears.
//!
//! A background task, owned by the handle, creates the znode and recreates it after session expiry
//! or after the znode or an ancestor is deleted. The task recognizes its own znode by the owning
//! session and the czxid. It never writes to another znode, and deletes one only if it belongs to a
//! session passed to `former_session`.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_client::watch::WatchStream;
use quorate_client::{AclEntry, Client, Outcome, Reason, SessionId, Stat, Zxid};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::Error;
use crate::shared::retry::Retry;

/// How many of this client's earlier sessions are remembered. Each ends soon after the next begins.
const FORMER_MAX: usize = 8;
/// The number of consecutive attempts that may conflict with other clients before a pause.
const ATTEMPTS_MAX: u32 = 16;

/// A builder for an ephemeral znode that is recreated automatically whenever it disappears.
///
/// ```no_run
/// # use quorate_client::{Client, OnExpiry};
/// # use quorate_recipes::PersistentNode;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Client::builder("localhost:2181").on_expiry(OnExpiry::NewSession);
/// let client = builder.connect().await?;
///
/// let node = PersistentNode::new(&client, "/workers/7").data("idle").keep();
/// node.present().await?;
/// node.set("busy").await?;
/// node.close().await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias("PersistentEphemeralNode"))]
#[derive(Clone, Debug)]
#[must_use = "nothing is created before `.keep()`"]
pub struct PersistentNode {
    client: Client,
    path: String,
    data: Bytes,
    acl: Vec<AclEntry>,
    former: Vec<SessionId>,
}

impl PersistentNode {
    /// Starts a builder for the znode at `path`. Missing ancestors are created with it.
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            data: Bytes::new(),
            acl: vec![AclEntry::open()],
            former: Vec::new(),
        }
    }

    /// Sets the znode's data. Default: empty.
    pub fn data(mut self, data: impl AsRef<[u8]>) -> Self {
        self.data = Bytes::copy_from_slice(data.as_ref());
        self
    }

    /// Sets the znode's ACL, which must let this client read and write. Default: open.
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Names a session from an earlier run of this process. If that session still owns the znode,
    /// the znode is deleted instead of waited for. Earlier sessions of this client are recognized
    /// automatically.
    pub fn former_session(mut self, session: SessionId) -> Self {
        self.former.push(session);
        self
    }

    /// Creates the znode in the background and maintains it until the returned handle is dropped.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn keep(self) -> KeptNode {
        let stop = CancellationToken::new();
        let (wanted, wanted_seen) = watch::channel(Wanted {
            data: self.data,
            number: 1,
        });
        let (status, status_seen) = watch::channel(Status {
            state: NodeState::Absent(Absent::Starting),
            tried: 0,
            unclean: None,
        });
        let keeper = Keeper {
            client: self.client,
            path: self.path.clone(),
            acl: self.acl,
            stop: stop.clone(),
            wanted: wanted_seen,
            status,
            session: None,
            former: Vec::new(),
            given: self.former,
            mine: None,
            unsure: false,
            done: 0,
        };
        let process = keeper.client.process().clone();
        process.spawn(keeper.run());
        KeptNode {
            path: self.path.into(),
            shared: Arc::new(Shared {
                wanted,
                status: status_seen,
                _stop: stop.clone().drop_guard(),
            }),
            stop,
        }
    }
}

/// Whether a maintained znode exists. While the client is disconnected, this is the last known
/// state.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum NodeState {
    /// The znode exists.
    Present {
        /// The session that owns it.
        session: SessionId,
        /// The zxid that created the znode. It changes each time the znode is recreated.
        created: Zxid,
    },
    /// The znode does not exist, or belongs to another session.
    Absent(Absent),
}

impl NodeState {
    /// Returns true if the znode exists.
    pub fn is_present(&self) -> bool {
        matches!(self, Self::Present { .. })
    }
}

/// Why a maintained znode is absent.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Absent {
    /// The znode has not been created yet.
    Starting,
    /// The znode was deleted and is being recreated.
    Deleted,
    /// The session has expired. The znode is recreated in the next session.
    SessionExpired,
    /// The existing znode belongs to an earlier session of this process and is about to be deleted.
    FormerSession(SessionId),
    /// Another client's znode occupies the path. This one is created after that znode is deleted.
    Taken {
        /// The session that owns it; `None` if it is not ephemeral.
        owner: Option<SessionId>,
    },
    /// Creating the znode or setting its data failed. The operation is retried periodically.
    Failed(quorate_client::Error),
    /// The session has ended and is not replaced. This state is final.
    SessionOver(quorate_client::Error),
    /// The handle was closed or dropped. This state is final.
    Closed,
}

impl Absent {
    /// Returns true if this state is transient: the keeper resolves it automatically.
    fn passes(&self) -> bool {
        matches!(
            self,
            Self::Starting | Self::Deleted | Self::SessionExpired | Self::FormerSession(_)
        )
    }

    fn into_error(self, path: &str) -> Error {
        match self {
            Self::Failed(error) | Self::SessionOver(error) => Error::Client(error),
            Self::Taken { owner } => Error::Taken {
                path: path.to_owned(),
                owner,
            },
            _ => Error::Closed {
                path: path.to_owned(),
            },
        }
    }
}

/// A handle that maintains an ephemeral znode for as long as the handle or a clone exists.
///
/// Dropping the last clone deletes the znode in the background; [`KeptNode::close`] also waits for
/// the deletion.
///
/// The znode can be briefly absent: recreating it takes at least a round trip and requires a
/// reachable server. If another client changes its data, that change stays until the next
/// [`KeptNode::set`] or until the znode is recreated.
///
/// Two separate handles for the same path conflict, even on one client: the second sees
/// [`Absent::Taken`].
#[derive(Clone)]
pub struct KeptNode {
    path: Arc<str>,
    shared: Arc<Shared>,
    stop: CancellationToken,
}

impl fmt::Debug for KeptNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeptNode")
            .field("path", &self.path)
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

struct Shared {
    wanted: watch::Sender<Wanted>,
    status: watch::Receiver<Status>,
    _stop: DropGuard,
}

#[derive(Clone)]
struct Wanted {
    data: Bytes,
    /// Counts the calls of `set`.
    number: u64,
}

#[derive(Clone)]
struct Status {
    state: NodeState,
    /// The `Wanted::number` that `state` refers to.
    tried: u64,
    /// The error from the final delete, if it failed.
    unclean: Option<quorate_client::Error>,
}

impl KeptNode {
    /// Returns the znode's path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the znode's current state.
    pub fn state(&self) -> NodeState {
        self.shared.status.borrow().state.clone()
    }

    /// Returns a stream of future state changes.
    pub fn states(&self) -> NodeStates {
        let mut receiver = self.shared.status.clone();
        receiver.mark_unchanged();
        NodeStates { receiver }
    }

    /// Waits until the znode exists and returns the zxid that created it.
    ///
    /// Cancel safe: the operation continues in the background.
    ///
    /// # Errors
    ///
    /// [`Error::Taken`] if another client owns the path (the handle keeps waiting in the
    /// background); [`Error::Closed`]; client errors (the handle retries where it can).
    pub async fn present(&self) -> Result<Zxid, Error> {
        self.reached(0).await
    }

    /// Sets the znode's data, now and whenever it is recreated, and waits until it is written.
    ///
    /// Cancel safe: the data is still set.
    ///
    /// # Errors
    ///
    /// Same as [`KeptNode::present`]. The new data is retained and used when the znode is
    /// recreated.
    pub async fn set(&self, data: impl AsRef<[u8]>) -> Result<(), Error> {
        let mut number = 0;
        self.shared.wanted.send_modify(|wanted| {
            wanted.data = Bytes::copy_from_slice(data.as_ref());
            wanted.number += 1;
            number = wanted.number;
        });
        self.reached(number).await.map(drop)
    }

    async fn reached(&self, number: u64) -> Result<Zxid, Error> {
        let mut status = self.shared.status.clone();
        loop {
            let now = status.borrow_and_update().clone();
            match now.state {
                NodeState::Present { created, .. } if now.tried >= number => return Ok(created),
                NodeState::Absent(reason)
                    if !reason.passes()
                        && (now.tried >= number
                            || matches!(reason, Absent::Closed | Absent::SessionOver(_))) =>
                {
                    return Err(reason.into_error(&self.path));
                }
                _ => {}
            }
            if status.changed().await.is_err() {
                return Err(Absent::Closed.into_error(&self.path));
            }
        }
    }

    /// Closes the handle and all its clones, and waits until the znode is deleted. If no server is
    /// reachable for a session timeout, the znode is left to expire with the session.
    ///
    /// Cancel safe: the operation continues in the background.
    ///
    /// # Errors
    ///
    /// A client error if the delete is rejected, for example by an ACL. The znode then remains
    /// until the session ends.
    pub async fn close(self) -> Result<(), Error> {
        self.stop.cancel();
        let mut status = self.shared.status.clone();
        // The channel closes when the keeper has finished.
        while status.changed().await.is_ok() {}
        let unclean = status.borrow().unclean.clone();
        unclean.map_or(Ok(()), |error| Err(error.into()))
    }
}

/// A stream of a maintained znode's states. A slow reader may skip intermediate states but always
/// receives the latest.
#[derive(Clone)]
pub struct NodeStates {
    receiver: watch::Receiver<Status>,
}

impl fmt::Debug for NodeStates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeStates").field(&self.current()).finish()
    }
}

impl NodeStates {
    /// Returns the current state.
    pub fn current(&self) -> NodeState {
        self.receiver.borrow().state.clone()
    }

    /// Waits for the next state, or returns `None` after the final one. Cancel safe.
    pub async fn next(&mut self) -> Option<NodeState> {
        self.receiver.changed().await.ok()?;
        Some(self.receiver.borrow_and_update().state.clone())
    }
}

/// The background task that maintains the znode.
struct Keeper {
    client: Client,
    path: String,
    acl: Vec<AclEntry>,
    stop: CancellationToken,
    wanted: watch::Receiver<Wanted>,
    status: watch::Sender<Status>,
    /// The session of the last attempt.
    session: Option<SessionId>,
    /// This client's sessions before `session`.
    former: Vec<SessionId>,
    /// The sessions passed to `former_session`.
    given: Vec<SessionId>,
    /// The czxid of the znode that this keeper created.
    mine: Option<Zxid>,
    /// A create was sent, and its outcome is not known.
    unsure: bool,
    /// The number of the last `set` that was applied.
    done: u64,
}

/// The result of an attempt.
enum Found {
    /// The znode is up to date, or another one is in the way. Wait for the watch to fire.
    Settled,
    /// Read the znode again immediately.
    Again,
}

impl Keeper {
    async fn run(mut self) {
        let mut retry = Retry::new(&self.client);
        let mut watch = None;
        let stop = self.stop.clone();
        while !stop.is_cancelled() {
            // Never cancel `settle` midway: a request's outcome must be known before it can be
            // undone.
            let Err(error) = self.settle(&mut watch).await else {
                retry.reset();
                let Some(events) = watch.as_mut() else {
                    continue;
                };
                tokio::select! {
                    () = stop.cancelled() => break,
                    // New data was set, or the handle was dropped along with the sender.
                    _ = self.wanted.changed() => {}
                    // Any event triggers a re-read. If the session has ended, the next request
                    // reports that.
                    event = events.next() => if event.is_err() {
                        watch = None;
                    },
                }
                continue;
            };
            self.on_error(&error);
            if error.needs_new_session() {
                watch = None;
            }
            let session = self.session;
            tokio::select! {
                () = stop.cancelled() => break,
                goes_on = retry.wait_after(&self.client, session, &error) => {
                    if !goes_on {
                        self.publish(NodeState::Absent(Absent::SessionOver(error)));
                        return;
                    }
                }
                _ = self.wanted.changed() => {}
            }
        }
        let unclean = self.retire().await.err();
        if let Some(error) = &unclean {
            tracing::warn!(path = self.path, %error, "cannot delete the maintained znode; it remains until the session ends");
        }
        self.finish(unclean);
    }

    /// Publishes the final state.
    fn finish(&mut self, unclean: Option<quorate_client::Error>) {
        let status = Status {
            state: NodeState::Absent(Absent::Closed),
            tried: self.status.borrow().tried,
            unclean,
        };
        // Replace the sender to close the channel, which `close` waits for.
        let (silent, _) = watch::channel(status.clone());
        std::mem::replace(&mut self.status, silent).send_replace(status);
    }

    fn publish(&self, state: NodeState) {
        let tried = self.wanted.borrow().number;
        self.status.send_modify(|status| {
            status.state = state;
            status.tried = tried;
        });
    }

    fn on_error(&mut self, error: &quorate_client::Error) {
        tracing::debug!(path = self.path, %error, "cannot create or update the maintained znode");
        if error.needs_new_session() {
            self.publish(NodeState::Absent(Absent::SessionExpired));
        } else if !error.is_retryable() && error.outcome() != Outcome::Unknown {
            self.publish(NodeState::Absent(Absent::Failed(error.clone())));
        }
    }

    /// Creates or updates the znode, retrying until only a watch event can bring further progress.
    async fn settle(
        &mut self,
        watch: &mut Option<WatchStream>,
    ) -> Result<(), quorate_client::Error> {
        if watch.is_none() {
            *watch = Some(self.client.watch(&self.path).await?);
        }
        let mut retry = Retry::new(&self.client);
        loop {
            for _ in 0..ATTEMPTS_MAX {
                if self.stop.is_cancelled() {
                    return Ok(());
                }
                match self.attempt().await? {
                    Found::Settled => return Ok(()),
                    Found::Again => {}
                }
            }
            retry.pause().await;
        }
    }

    async fn attempt(&mut self) -> Result<Found, quorate_client::Error> {
        self.note_session();
        let Some((data, stat)) = self.look().await? else {
            return self.create().await;
        };
        if !self.is_mine(&stat) {
            return self.wait_or_remove(&stat).await;
        }
        let wanted = self.wanted.borrow().clone();
        if self.done != wanted.number && data != wanted.data {
            let set = self.client.set(&self.path, &wanted.data);
            match set.if_version(stat.version).await {
                Ok(_) => {}
                // Another client changed or deleted the znode first.
                Err(error) if error.is(Reason::BadVersion) || error.is(Reason::NoNode) => {
                    return Ok(Found::Again);
                }
                Err(error) => return Err(error),
            }
        }
        self.done = wanted.number;
        self.publish_present(&stat);
        Ok(self.settled())
    }

    fn publish_present(&self, stat: &Stat) {
        if let Some(session) = SessionId::new(stat.ephemeral_owner) {
            let state = NodeState::Present {
                session,
                created: stat.czxid,
            };
            let tried = self.done;
            self.status.send_if_modified(|status| {
                let is_known = matches!(status.state, NodeState::Present { created, .. }
                    if created == stat.czxid);
                let is_news = !is_known || status.tried != tried;
                status.state = state;
                status.tried = tried;
                is_news
            });
        }
    }

    /// Returns `Settled` unless `set` was called again in the meantime.
    fn settled(&self) -> Found {
        if self.wanted.borrow().number == self.done {
            Found::Settled
        } else {
            Found::Again
        }
    }

    fn note_session(&mut self) {
        let session = self.client.session();
        if session == self.session {
            return;
        }
        if let Some(former) = self.session {
            if self.former.len() == FORMER_MAX {
                self.former.remove(0);
            }
            self.former.push(former);
            self.mine = None;
            self.unsure = false;
        }
        self.session = session;
    }

    async fn look(&mut self) -> Result<Option<(Bytes, Stat)>, quorate_client::Error> {
        if self.unsure {
            // This server may lag behind the one that received the create.
            self.client.sync(&self.path).await?;
        }
        match self.client.get(&self.path).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.is(Reason::NoNode) => {
                self.unsure = false;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn is_mine(&mut self, stat: &Stat) -> bool {
        let owner = SessionId::new(stat.ephemeral_owner);
        if owner.is_none() || owner != self.session {
            return false;
        }
        if self.unsure {
            // The znode was absent before the create and now belongs to this session, so the create
            // was applied.
            self.unsure = false;
            self.mine = Some(stat.czxid);
        }
        self.mine == Some(stat.czxid)
    }

    /// Handles an existing znode that this keeper does not own.
    async fn wait_or_remove(&mut self, stat: &Stat) -> Result<Found, quorate_client::Error> {
        let owner = SessionId::new(stat.ephemeral_owner);
        match owner {
            Some(owner) if self.former.contains(&owner) => {
                // That session has ended, so the servers are about to delete the znode.
                self.publish(NodeState::Absent(Absent::FormerSession(owner)));
            }
            Some(owner) if self.given.contains(&owner) && Some(owner) != self.session => {
                self.publish(NodeState::Absent(Absent::FormerSession(owner)));
                let delete = self.client.delete(&self.path).if_version(stat.version);
                match delete.await {
                    Err(error) if !error.is(Reason::NoNode) && !error.is(Reason::BadVersion) => {
                        return Err(error);
                    }
                    _ => return Ok(Found::Again),
                }
            }
            _ => self.publish(NodeState::Absent(Absent::Taken { owner })),
        }
        Ok(Found::Settled)
    }

    async fn create(&mut self) -> Result<Found, quorate_client::Error> {
        if self.mine.take().is_some() {
            self.publish(NodeState::Absent(Absent::Deleted));
        }
        let wanted = self.wanted.borrow().clone();
        let create = self.client.create(&self.path, &wanted.data).ephemeral();
        match create.acl(self.acl.clone()).await {
            Ok(created) => {
                // Use the owner from the response: the client's session may have changed.
                self.session = SessionId::new(created.stat.ephemeral_owner);
                self.mine = Some(created.stat.czxid);
                self.done = wanted.number;
                self.publish_present(&created.stat);
                Ok(self.settled())
            }
            Err(error) if error.is(Reason::NodeExists) => Ok(Found::Again),
            Err(error) if error.is(Reason::NoNode) => {
                match self.path.rsplit_once('/') {
                    Some((parent, _)) if !parent.is_empty() => {
                        self.client.ensure_path(parent).await?;
                    }
                    _ => return Err(error),
                }
                Ok(Found::Again)
            }
            Err(error) => {
                self.unsure |= error.outcome() == Outcome::Unknown;
                Err(error)
            }
        }
    }

    /// Deletes this keeper's znode, retrying until the znode or its session is gone.
    async fn retire(&mut self) -> Result<(), quorate_client::Error> {
        let mut retry = Retry::new(&self.client);
        loop {
            self.note_session();
            if self.mine.is_none() && !self.unsure {
                return Ok(());
            }
            match self.remove().await {
                Ok(()) => return Ok(()),
                Err(error) if error.is(Reason::BadVersion) => {}
                Err(error) if error.needs_new_session() => return Ok(()),
                // No server was reachable for a session timeout, so the znode expires with the
                // session, unless all servers were stalled. Unblock the caller, but keep trying for
                // that case.
                Err(quorate_client::Error::TimedOut { .. }) => self.finish(None),
                Err(error) if error.is_retryable() || error.outcome() == Outcome::Unknown => {
                    let session = self.session;
                    if !retry.wait_after(&self.client, session, &error).await {
                        return Ok(());
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn remove(&mut self) -> Result<(), quorate_client::Error> {
        let Some((_, stat)) = self.look().await? else {
            return Ok(());
        };
        if !self.is_mine(&stat) {
            return Ok(());
        }
        let delete = self.client.delete(&self.path).if_version(stat.version);
        match delete.await {
            Err(error) if error.is(Reason::NoNode) => Ok(()),
            other => other,
        }
    }
}
