//! The cloneable client handle through which applications issue requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_protocol::{AclEntry, PathError, SessionId, Zxid};

use crate::builder::{ClientBuilder, ConnectError};
use crate::chroot::Chroot;
use crate::connect_string::Host;
use crate::environment::{Clock, Process, Randomness};
#[cfg(doc)]
use crate::error::Reason;
use crate::operation::{
    Authenticate, Changes, Children, ChildrenAfter, ChildrenCount, Create, Delete, Ephemerals,
    Exists, Get, GetAcl, Reconfigure, Set, SetAcl, Sync, Watch, WhoAmI,
};
use crate::read_many::ReadMany;
use crate::session::keeper::{Dependent, SessionKeeper};
use crate::session::lease::LeaseInstant;
use crate::session::lock_use::LockUse;
use crate::session::request_queue::{Closing, RequestQueue, Work};
use crate::session::state::{SessionState, SessionStates};
use crate::session::task::Failure;
pub(crate) use crate::session::task::Shared;
use crate::session::ticket::SessionTicket;
use crate::transaction::Transaction;

/// An asynchronous client for one session with an ensemble.
///
/// Cloning is cheap. All clones share the session, and their requests execute in the order they are
/// issued. Dropping the last clone closes the session, which deletes its ephemeral znodes;
/// [`Client::close`] does the same and waits for completion.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Arc<Handle>,
    chroot: Chroot,
}

/// A guard that delays [`Client::close`] while background work is pending. See
/// [`Client::unfinished`].
#[derive(Debug)]
#[must_use = "`Client::close` waits only while this guard is held"]
pub struct Unfinished(Arc<Shared>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.unfinished.send_modify(|count| *count -= 1);
    }
}

/// Closes the session even if the caller drops the future of `close`.
struct CloseWhenDropped<'a>(&'a Shared);

impl Drop for CloseWhenDropped<'_> {
    fn drop(&mut self) {
        self.0.close_session();
    }
}

/// Closes the session when the last clone of the client is dropped.
#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    frame_bytes_max: usize,
    next_number: AtomicU64,
}

/// A guard that keeps the session's lease renewed until it is dropped. It does not keep the session
/// open. See [`Client::keep_lease`].
#[derive(Debug)]
pub struct LeaseKeeper(Arc<RequestQueue>);

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.0.let_lease_go();
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close_session();
    }
}

impl Client {
    /// Connects to an ensemble with default options.
    ///
    /// `connect_string` is a comma-separated list of `host:port` pairs (default port 2181),
    /// optionally followed by a chroot path.
    ///
    /// # Errors
    ///
    /// [`ConnectError`].
    ///
    /// ```no_run
    /// # use quorate_client::Client;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = Client::connect("zk1:2181,zk2:2181,zk3:2181/app").await?;
    /// let (greeting, _) = client.get("/greeting").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "CuratorFrameworkFactory")]
    #[doc(alias = "KazooClient")]
    #[doc(alias = "ZooKeeper")]
    pub async fn connect(connect_string: &str) -> Result<Self, ConnectError> {
        Self::builder(connect_string).connect().await
    }

    /// Returns a builder for setting options before connecting.
    pub fn builder(connect_string: &str) -> ClientBuilder {
        ClientBuilder::new(connect_string)
    }

    pub(crate) fn new(shared: Arc<Shared>, chroot: Chroot, frame_bytes_max: usize) -> Self {
        Self {
            handle: Arc::new(Handle {
                shared,
                frame_bytes_max,
                next_number: AtomicU64::new(1),
            }),
            chroot,
        }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.handle.shared
    }

    pub(crate) fn frame_bytes_max(&self) -> usize {
        self.handle.frame_bytes_max
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.handle.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the chroot that this client's paths are relative to.
    pub fn chroot(&self) -> &Chroot {
        &self.chroot
    }

    /// Returns a client that shares this session, with `path` appended to the chroot. The znode
    /// need not exist.
    ///
    /// # Errors
    ///
    /// [`PathError`] if `path` is not a valid znode path.
    pub fn with_chroot(&self, path: &str) -> Result<Self, PathError> {
        Ok(Self {
            handle: Arc::clone(&self.handle),
            chroot: self.chroot.join(path)?,
        })
    }

    /// Returns a client that shares this session but has no chroot. Use it to reach znodes outside
    /// the chroot, such as quotas.
    pub fn at_root(&self) -> Self {
        Self {
            handle: Arc::clone(&self.handle),
            chroot: Chroot::default(),
        }
    }

    pub(crate) async fn wait_until_connected(&self, limit: Duration) -> Result<(), ConnectError> {
        let mut states = self.shared().states.clone();
        let reached = states.wait_for(|state| *state != SessionState::Connecting);
        let state = match tokio::time::timeout(limit, reached).await {
            Ok(state) => state.map_or(SessionState::Closed, |state| *state),
            Err(_) => SessionState::Connecting,
        };
        match state {
            SessionState::Expired => Err(ConnectError::TicketExpired),
            SessionState::AuthFailed => Err(match *self.shared().login_fault.lock() {
                Some(fault) => ConnectError::NotLetIn(fault),
                None => ConnectError::AuthFailed,
            }),
            SessionState::Connecting | SessionState::Closed => Err(self.no_server(limit)),
            _ => Ok(()),
        }
    }

    /// Waits until every host has failed for a permanent reason. With `refusal`, any TLS rejection also counts.
    pub(crate) async fn wait_until_refused(&self, hosts: &[Host], refusal: bool) {
        let mut failures = self.shared().failures.subscribe();
        let ends =
            |failure: &Failure| failure.is_lasting || (refusal && failure.error.is_refusal());
        let is_refused = |failures: &Vec<Failure>| {
            let by = |host: &Host| failures.iter().any(|it| it.host == *host && ends(it));
            hosts.iter().all(by)
        };
        // This cannot fail, because the client owns the sender.
        let _ = failures.wait_for(is_refused).await;
    }

    pub(crate) fn no_server(&self, waited: Duration) -> ConnectError {
        ConnectError::NoServer {
            waited,
            failures: {
                let failures = self.shared().failures.borrow();
                let failures = failures.iter().cloned();
                failures.map(|it| (it.host, it.error)).collect()
            },
        }
    }

    // The session.

    /// Returns the current session state.
    pub fn state(&self) -> SessionState {
        *self.shared().states.borrow()
    }

    /// Returns a stream of future session state changes. A slow reader may skip states but always
    /// receives the latest.
    #[doc(alias = "ConnectionStateListener")]
    #[doc(alias = "add_listener")]
    pub fn states(&self) -> SessionStates {
        SessionStates::new(self.shared().states.clone())
    }

    /// Returns the session id, or `None` while there is no session.
    pub fn session(&self) -> Option<SessionId> {
        self.shared()
            .ticket
            .lock()
            .as_ref()
            .map(SessionTicket::session)
    }

    /// Returns the negotiated session timeout, or the requested one until a server has granted a
    /// session.
    pub fn session_timeout(&self) -> Duration {
        *self.shared().timeout.lock()
    }

    /// Returns the highest zxid that this session has seen.
    pub fn last_zxid(&self) -> Zxid {
        Zxid(self.shared().last_zxid.load(Ordering::Relaxed))
    }

    /// Returns the time until which the session is guaranteed to be alive, or `None` while there is
    /// no session.
    ///
    /// No server expires the session before this deadline, which advances as servers respond. Once
    /// it has passed, the session may have expired, along with its ephemeral znodes and locks.
    ///
    /// With Quorate, the deadline advances on each acknowledged ping, every third of the session
    /// timeout. With Apache ZooKeeper, it advances only while [`Client::keep_lease`] is in effect
    /// or when `sync` is called. The deadline moves back if a server grants a shorter session
    /// timeout on reconnect.
    ///
    /// A deposed ZooKeeper leader still answers `sync` for a few seconds. While a recipe holds or
    /// awaits a lock, the client therefore confirms the deadline with empty transactions instead.
    pub fn lease_deadline(&self) -> Option<LeaseInstant> {
        self.shared().lease.get().map(|(_, deadline)| deadline)
    }

    /// Returns [`Client::lease_deadline`] if `session` is the current session, and `None` once that
    /// session is known to have ended.
    ///
    /// Use it so that a lock acquired in one session does not appear held in the next.
    pub fn lease_of(&self, session: SessionId) -> Option<LeaseInstant> {
        let lease = self.shared().lease.get();
        let lease = lease.filter(|(current, _)| *current == session);
        lease.map(|(_, deadline)| deadline)
    }

    /// Renews [`Client::lease_deadline`] every sixth of the session timeout until the returned
    /// guard is dropped. [`ClientBuilder::keep_lease`] does the same for the client's lifetime.
    pub fn keep_lease(&self) -> LeaseKeeper {
        let queue = Arc::clone(&self.shared().queue);
        queue.keep_lease();
        LeaseKeeper(queue)
    }

    /// Marks the lock at `path` as held or awaited. Not a stable API.
    #[doc(hidden)]
    pub fn use_lock(&self, path: &str, slots: usize) -> LockUse {
        let path = self.chroot.absolute(path).into_owned();
        LockUse::new(&self.shared().queue, path, slots)
    }

    /// Returns the client that holds the locks of periodic jobs: a second session of 40 s, or this one if the program has
    /// chosen its timeout. Unless it `may_open` that session, it returns this client until then. Not a stable API.
    #[doc(hidden)]
    pub fn for_jobs(&self, may_open: bool) -> Self {
        let (session, _runtime) = (&self.shared().job_session, self.runtime().enter());
        let client = if may_open {
            session.open()
        } else {
            session.get()
        };
        Self {
            chroot: self.chroot.clone(),
            ..client.unwrap_or_else(|| self.clone())
        }
    }

    /// Returns the client's clock.
    pub fn clock(&self) -> Clock {
        self.shared().clock
    }

    /// Returns the client's source of random numbers.
    pub fn randomness(&self) -> &Randomness {
        &self.shared().randomness
    }

    /// Returns the [`Process`] that owns the client's tasks. Recipes spawn their tasks in it too.
    pub fn process(&self) -> &Process {
        &self.shared().process
    }

    /// Returns the Tokio runtime on which the session runs. Synchronous code can wait for a request with
    /// [`block_on`](tokio::runtime::Handle::block_on).
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.shared().runtime
    }

    /// Returns a ticket for resuming this session in another client or process, or `None` while
    /// there is no session.
    pub fn ticket(&self) -> Option<SessionTicket> {
        let mut ticket = self.shared().ticket.lock().clone()?;
        ticket.last_zxid = self.last_zxid();
        Some(ticket)
    }

    /// Returns a guard that makes [`Client::close`] wait until the guard is dropped, the session
    /// ends, or one session timeout passes. Use it for multi-step cleanup in the background.
    pub fn unfinished(&self) -> Unfinished {
        let shared = Arc::clone(&self.handle.shared);
        shared.unfinished.send_modify(|count| *count += 1);
        Unfinished(shared)
    }

    /// Returns a guard that keeps the session open until the guard is dropped, so that [`Client::close`] cannot delete
    /// ephemeral znodes that running work depends on. The session can still expire.
    ///
    /// Unlike [`Client::unfinished`], the guard has no time limit. Its owner should stop on [`Client::closing`].
    pub fn keep_session(&self) -> SessionKeeper {
        SessionKeeper::new(&self.handle.shared, None)
    }

    /// Like [`Client::keep_session`], for work that may itself call [`Client::close`]. Not a stable API.
    #[doc(hidden)]
    pub fn keep_session_for(&self, work: Arc<dyn Dependent>) -> SessionKeeper {
        SessionKeeper::new(&self.handle.shared, Some(work))
    }

    /// Returns true once a call of [`Client::close`] is ready to end the session. A [`SessionKeeper`] that was created
    /// before this returned false is in time to prevent that.
    pub fn is_closing(&self) -> bool {
        self.shared().keepers.borrow().is_closing
    }

    /// Waits until [`Client::is_closing`] is true. Cancel safe.
    pub async fn closing(&self) {
        let mut keepers = self.shared().keepers.subscribe();
        // This cannot fail, because the client owns the sender.
        let _ = keepers.wait_for(|keepers| keepers.is_closing).await;
    }

    /// Closes the session and waits until it has ended, which deletes its ephemeral znodes.
    ///
    /// Earlier requests and [unfinished](Client::unfinished) work complete first, and every
    /// [`SessionKeeper`] must be dropped. All clones are closed, and their later requests fail.
    ///
    /// Work under a lock of `quorate-recipes` is dropped or signalled to stop, and the session ends after that work. If
    /// blocking work calls `close` itself, the call logs a warning and returns without waiting.
    ///
    /// If no server is reachable, the client gives up after the session timeout or five seconds,
    /// whichever is longer, and leaves the session to expire. The release of held locks can add a third
    /// of the timeout.
    ///
    /// Cancel safe: if the future is
    /// dropped, the session still closes, without waiting for unfinished work.
    pub async fn close(self) {
        let closes = CloseWhenDropped(self.shared());
        // A job's work may use this client until it has ended.
        if let Some(jobs) = self.shared().job_session.end() {
            jobs.close_own(CloseWhenDropped(jobs.shared())).await;
        }
        self.close_own(closes).await;
    }

    async fn close_own(&self, closes: CloseWhenDropped<'_>) {
        if self.shared().is_kept_by_caller() {
            drop(closes);
            // Asynchronous work is dropped here. Only work that blocks on this future gets further.
            tokio::task::yield_now().await;
            tracing::warn!(
                "the client was closed from work under one of its locks, which cannot wait for itself; the session ends \
                 when that work has ended"
            );
            return;
        }
        // A release in the background may be waiting for a future of this task.
        self.shared().abandon_callers_futures().await;
        let mut unfinished = self.shared().unfinished.subscribe();
        tokio::select! {
            // This cannot fail, because the client owns the sender.
            _ = unfinished.wait_for(|count| *count == 0) => {}
            () = self.wait_until_over() => {}
            () = tokio::time::sleep(self.session_timeout()) => {}
        }
        drop(closes);
        // Now the remaining work must end, too.
        self.shared().abandon_callers_futures().await;
        self.wait_until_over().await;
    }

    /// Disconnects without closing the session and returns a ticket for resuming it, or `None` if
    /// there is no session. All clones are closed.
    pub async fn detach(self) -> Option<SessionTicket> {
        self.shared().queue.add(Work::Close(Closing::Task));
        self.wait_until_over().await;
        self.ticket()
    }

    async fn wait_until_over(&self) {
        let mut states = self.shared().states.clone();
        // An error means that the session task has exited, so the state is final.
        states
            .wait_for(|state| *state == SessionState::Closed)
            .await
            .ok();
    }

    /// Adds credentials to this and every later connection, for example
    /// `("digest", b"user:password")`. The request is sent immediately, without waiting for
    /// `.await`.
    ///
    /// # Errors
    ///
    /// [`Error::AuthFailed`](crate::Error::AuthFailed) if the server rejects the credentials, which
    /// ends the session.
    #[doc(alias = "addAuthInfo")]
    #[doc(alias = "add_auth")]
    pub fn authenticate(&self, scheme: &str, proof: impl AsRef<[u8]>) -> Authenticate {
        Authenticate::new(self, scheme, proof.as_ref())
    }

    // Reads.

    /// Reads a znode's data and stat. Null data is returned as empty; [`Get::or_none`]
    /// distinguishes the two.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::NoAuth`]; connection and session errors.
    #[doc(alias = "getData")]
    #[doc(alias = "get_data")]
    pub fn get(&self, path: &str) -> Get {
        Get::new(self, path)
    }

    /// Reads the names of a znode's children, and its stat. Quorate returns the names sorted. For
    /// very large lists, use [`Client::children_in_pages`].
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::NoAuth`]; connection and session errors.
    #[doc(alias = "getChildren")]
    #[doc(alias = "get_children")]
    pub fn children(&self, path: &str) -> Children {
        Children::new(self, path)
    }

    /// Reads one page of a znode's children: the names that sort after `name`. Pass an empty `name`
    /// for the first page.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`Client::children`], plus [`Reason::Unimplemented`] if the server is not Quorate.
    pub fn children_after(&self, path: &str, name: &str) -> ChildrenAfter {
        ChildrenAfter::new(self, path, name)
    }

    /// Reads the changes to a znode, and the creations and deletions of its children, after the
    /// zxid `since`.
    ///
    /// `since` is typically an earlier [`Client::last_zxid`]. Changes that this client had no
    /// permission to read at the time are omitted. See also [`Changes::recursive`].
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::TooOld`]; [`Reason::BadArguments`] if no write has the zxid `since`;
    /// [`Reason::Unimplemented`] if the server is not Quorate; connection and session errors.
    pub fn changes(&self, path: &str, since: Zxid) -> Changes {
        Changes::new(self, path, since)
    }

    /// Reads a znode's stat; `None` if there is no such znode.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Connection and session errors.
    #[doc(alias = "stat")]
    pub fn exists(&self, path: &str) -> Exists {
        Exists::new(self, path)
    }

    /// Reads a znode's ACL and stat.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::NoAuth`]; connection and session errors.
    #[doc(alias = "getACL")]
    #[doc(alias = "get_acls")]
    pub fn acl(&self, path: &str) -> GetAcl {
        GetAcl::new(self, path)
    }

    /// Counts a znode's descendants, at all depths.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`]; connection and session errors.
    #[doc(alias = "getAllChildrenNumber")]
    pub fn count_descendants(&self, path: &str) -> ChildrenCount {
        ChildrenCount::new(self, path)
    }

    /// Lists this session's ephemeral znodes whose paths start with `below`. The match is a string
    /// prefix: `/lock` also matches `/locks/a`.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Connection and session errors.
    #[doc(alias = "getEphemerals")]
    pub fn ephemerals(&self, below: &str) -> Ephemerals {
        Ephemerals::new(self, below)
    }

    /// Starts a batch of reads that are sent as one request and see one consistent state.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Connection and session errors. A failure of an individual read is reported in that read's
    /// result.
    pub fn read_many(&self) -> ReadMany {
        ReadMany::new(self)
    }

    /// Waits until the connected server has applied every write acknowledged to any client before
    /// this call, so that a following read sees them. Quorate confirms this with a quorum.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Connection and session errors.
    pub fn sync(&self, path: &str) -> Sync {
        Sync::new(self, path)
    }

    /// Sets a persistent watch on a znode, until the returned stream is dropped. The znode need not
    /// exist. See [`Watch::recursive`].
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoAuth`]; connection and session errors.
    #[doc(alias = "addWatch")]
    #[doc(alias = "add_watch")]
    #[doc(alias = "DataWatch")]
    pub fn watch(&self, path: &str) -> Watch {
        Watch::new(self, path)
    }

    // Writes.

    /// Creates a znode. By default it is persistent and has an open ACL (`world:anyone`).
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NodeExists`], [`Reason::NoNode`], [`Reason::NoAuth`],
    /// [`Reason::NoChildrenForEphemerals`], [`Reason::InvalidAcl`], [`Reason::QuotaExceeded`];
    /// connection and session errors.
    #[doc(alias = "create2")]
    pub fn create(&self, path: &str, data: impl AsRef<[u8]>) -> Create {
        Create::new(self, path, data.as_ref())
    }

    /// Replaces a znode's data; returns its new stat.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::BadVersion`], [`Reason::NoAuth`], [`Reason::QuotaExceeded`];
    /// connection and session errors.
    #[doc(alias = "setData")]
    #[doc(alias = "set_data")]
    pub fn set(&self, path: &str, data: impl AsRef<[u8]>) -> Set {
        Set::new(self, path, data.as_ref())
    }

    /// Deletes a znode that has no children.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::BadVersion`], [`Reason::NotEmpty`], [`Reason::NoAuth`];
    /// connection and session errors.
    pub fn delete(&self, path: &str) -> Delete {
        Delete::new(self, path)
    }

    /// Replaces a znode's ACL; returns its new stat.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::BadVersion`], [`Reason::NoAuth`], [`Reason::InvalidAcl`];
    /// connection and session errors.
    #[doc(alias = "setACL")]
    #[doc(alias = "set_acls")]
    pub fn set_acl(&self, path: &str, acl: impl Into<Vec<AclEntry>>) -> SetAcl {
        SetAcl::new(self, path, acl.into())
    }

    /// Starts a transaction (ZooKeeper's `multi`): writes and checks that are applied atomically.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// The error of the operation that failed, with its position in
    /// [`Target::index`](crate::Target::index).
    #[doc(alias = "multi")]
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self)
    }

    // Identities and membership.

    /// Lists the connection's authenticated identities as `(scheme, user)` pairs. With Apache
    /// ZooKeeper, requires version 3.7 or later.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::Unimplemented`]; connection and session errors.
    pub fn who_am_i(&self) -> WhoAmI {
        WhoAmI::new(self)
    }

    /// Reads the ensemble's membership from `/zookeeper/config`, ignoring the chroot.
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoAuth`]; connection and session errors.
    pub fn members(&self) -> Get {
        Get::new(&self.at_root(), "/zookeeper/config")
    }

    /// Changes the ensemble's membership (ZooKeeper's `reconfig`).
    ///
    /// The request is queued when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoAuth`], [`Reason::BadVersion`], [`Reason::BadArguments`],
    /// [`Reason::ReconfigDisabled`], [`Reason::ReconfigInProgress`], [`Reason::NewConfigNoQuorum`];
    /// connection and session errors.
    pub fn reconfigure(&self) -> Reconfigure {
        Reconfigure::new(&self.at_root())
    }
}
