//! The client's handle, which services clone and make requests with.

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
use crate::session::lease::LeaseInstant;
use crate::session::request_queue::{Closing, RequestQueue, Work};
use crate::session::state::{SessionState, SessionStates};
use crate::session::task::Failure;
pub(crate) use crate::session::task::Shared;
use crate::session::ticket::SessionTicket;
use crate::transaction::Transaction;

/// A session with an ensemble.
///
/// Cheap to clone; all clones share the session, their requests are done in the order in which they
/// are made. The session ends when the last clone is dropped, and then its ephemeral znodes are
/// deleted; [`Client::close`] does the same and waits for it.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Arc<Handle>,
    chroot: Chroot,
}

/// Work that has to be done before the session ends. See [`Client::unfinished`].
#[derive(Debug)]
#[must_use = "nobody waits for it otherwise"]
pub struct Unfinished(Arc<Shared>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.unfinished.send_modify(|count| *count -= 1);
    }
}

/// Ends the session, also if the caller of `close` does not wait.
struct CloseWhenDropped<'a>(&'a RequestQueue);

impl Drop for CloseWhenDropped<'_> {
    fn drop(&mut self) {
        self.0.add(Work::Close(Closing::Session));
    }
}

/// Ends the session with its last owner.
#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    frame_bytes_max: usize,
    next_number: AtomicU64,
}

/// Keeps a session's lease ahead until it is dropped. See [`Client::keep_lease`]. It does not keep
/// the session itself.
#[derive(Debug)]
pub struct LeaseKeeper(Arc<RequestQueue>);

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.0.let_lease_go();
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.queue.add(Work::Close(Closing::Session));
    }
}

impl Client {
    /// Connects to an ensemble: hosts separated by commas, each with a port (2181 if it has none),
    /// then, if all paths are to be below one, that path.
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

    /// Sets options before connecting.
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

    /// The path that all others are below.
    pub fn chroot(&self) -> &Chroot {
        &self.chroot
    }

    /// The same session, with all paths below another one as well. The path need not exist.
    ///
    /// # Errors
    ///
    /// The path is none.
    pub fn with_chroot(&self, path: &str) -> Result<Self, PathError> {
        Ok(Self {
            handle: Arc::clone(&self.handle),
            chroot: self.chroot.join(path)?,
        })
    }

    /// The same session, with paths from the root of the servers' tree: for what stands beside the part that the
    /// connect string names, such as quotas.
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

    /// Waits until there is no hope for a session: each host has failed for a reason that lasts, or with `refusal` for
    /// any that is one of TLS.
    pub(crate) async fn wait_until_refused(&self, hosts: &[Host], refusal: bool) {
        let mut failures = self.shared().failures.subscribe();
        let ends =
            |failure: &Failure| failure.is_lasting || (refusal && failure.error.is_refusal());
        let is_refused = |failures: &Vec<Failure>| {
            let by = |host: &Host| failures.iter().any(|it| it.host == *host && ends(it));
            hosts.iter().all(by)
        };
        // The sender is ours: it does not go away.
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

    /// The state of the session.
    pub fn state(&self) -> SessionState {
        *self.shared().states.borrow()
    }

    /// The session's states from now on, as a stream that never drops the latest.
    #[doc(alias = "ConnectionStateListener")]
    #[doc(alias = "add_listener")]
    pub fn states(&self) -> SessionStates {
        SessionStates::new(self.shared().states.clone())
    }

    /// The session, once a server has granted one.
    pub fn session(&self) -> Option<SessionId> {
        self.shared()
            .ticket
            .lock()
            .as_ref()
            .map(SessionTicket::session)
    }

    /// How long the session lives on without a connection: as granted, or as asked for while none
    /// is.
    pub fn session_timeout(&self) -> Duration {
        *self.shared().timeout.lock()
    }

    /// The highest zxid that this session has seen.
    pub fn last_zxid(&self) -> Zxid {
        Zxid(self.shared().last_zxid.load(Ordering::Relaxed))
    }

    /// The time until which the session is certain to be alive: no server ends it before. `None`
    /// while there is none. Moves on as servers answer; when it is past, the session may have
    /// ended, and what it guarded with it.
    ///
    /// Against Quorate it follows the acknowledged pings, every third of the timeout. Against Apache
    /// ZooKeeper it moves only with [`Client::keep_lease`], or when `sync` is called.
    pub fn lease_deadline(&self) -> Option<LeaseInstant> {
        self.shared().lease.get().map(|(_, deadline)| deadline)
    }

    /// The same, for as long as this session is the current one; `None` from the moment that it is
    /// known to be over. A lock of one session must not seem held in the next.
    pub fn lease_of(&self, session: SessionId) -> Option<LeaseInstant> {
        let lease = self.shared().lease.get();
        let lease = lease.filter(|(current, _)| *current == session);
        lease.map(|(_, deadline)| deadline)
    }

    /// Keeps [`Client::lease_deadline`] as far ahead as can be until what is returned is dropped, as
    /// [`ClientBuilder::keep_lease`] does for good: with a heartbeat every sixth of the timeout.
    pub fn keep_lease(&self) -> LeaseKeeper {
        let queue = Arc::clone(&self.shared().queue);
        queue.keep_lease();
        LeaseKeeper(queue)
    }

    /// The clock of this client.
    pub fn clock(&self) -> Clock {
        self.shared().clock
    }

    /// The random numbers of this client.
    pub fn randomness(&self) -> &Randomness {
        &self.shared().randomness
    }

    /// The process that the tasks of this client belong to. What is built on the client spawns its own
    /// there.
    pub fn process(&self) -> &Process {
        &self.shared().process
    }

    /// Everything needed to go on with this session elsewhere. `None` while there is no session.
    pub fn ticket(&self) -> Option<SessionTicket> {
        let mut ticket = self.shared().ticket.lock().clone()?;
        ticket.last_zxid = self.last_zxid();
        Some(ticket)
    }

    /// Has [`Client::close`] wait until what is returned is dropped, for as long as the session
    /// lives: for releases in the background that take several steps.
    pub fn unfinished(&self) -> Unfinished {
        let shared = Arc::clone(&self.handle.shared);
        shared.unfinished.send_modify(|count| *count += 1);
        Unfinished(shared)
    }

    /// Ends the session, after all earlier requests and all that is
    /// [unfinished](Client::unfinished), and waits until it is over: its ephemeral znodes are
    /// deleted. All clones are closed: their requests fail from then on.
    ///
    /// If no server can be reached it gives up after the session's timeout or five seconds, whichever
    /// is longer; the session then ends by itself. Cancel safe: it goes on, without waiting for what is
    /// unfinished.
    pub async fn close(self) {
        let closes = CloseWhenDropped(&self.shared().queue);
        let mut unfinished = self.shared().unfinished.subscribe();
        tokio::select! {
            // The sender is ours.
            _ = unfinished.wait_for(|count| *count == 0) => {}
            () = self.wait_until_over() => {}
            () = tokio::time::sleep(self.session_timeout()) => {}
        }
        drop(closes);
        self.wait_until_over().await;
    }

    /// Lets go of the session without ending it, and returns what it takes to go on with it. All
    /// clones are closed. `None` if there is no session.
    pub async fn detach(self) -> Option<SessionTicket> {
        self.shared().queue.add(Work::Close(Closing::Task));
        self.wait_until_over().await;
        self.ticket()
    }

    async fn wait_until_over(&self) {
        let mut states = self.shared().states.clone();
        // It fails when there will be no other state.
        states
            .wait_for(|state| *state == SessionState::Closed)
            .await
            .ok();
    }

    /// Authenticates, on this and every later connection: `("digest", b"user:password")`. Sent at
    /// once.
    ///
    /// # Errors
    ///
    /// [`Error::AuthFailed`](crate::Error::AuthFailed): the session is over.
    #[doc(alias = "addAuthInfo")]
    #[doc(alias = "add_auth")]
    pub fn authenticate(&self, scheme: &str, proof: impl AsRef<[u8]>) -> Authenticate {
        Authenticate::new(self, scheme, proof.as_ref())
    }

    // Reads.

    /// Reads a znode's data and stat. No data (null) reads as empty; see [`Get::or_none`].
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::NoAuth`]; those of a lost connection or session.
    #[doc(alias = "getData")]
    #[doc(alias = "get_data")]
    pub fn get(&self, path: &str) -> Get {
        Get::new(self, path)
    }

    /// Reads the names of a znode's children, and its stat. Quorate sorts them. For very many see
    /// [`Client::children_in_pages`].
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::NoAuth`]; those of a lost connection or session.
    #[doc(alias = "getChildren")]
    #[doc(alias = "get_children")]
    pub fn children(&self, path: &str) -> Children {
        Children::new(self, path)
    }

    /// Reads a page of a znode's children: those whose names come after `name`, which is empty for the first.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// As [`Client::children`], and [`Reason::Unimplemented`] from other servers than Quorate.
    pub fn children_after(&self, path: &str, name: &str) -> ChildrenAfter {
        ChildrenAfter::new(self, path, name)
    }

    /// Reads what has happened to a znode after the write `since`, such as an earlier [`Client::last_zxid`], and
    /// which children have come and gone. See [`Changes::recursive`]. What this client could not read then is left out.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::TooOld`]; [`Reason::BadArguments`] if there has been no such write; [`Reason::Unimplemented`] from
    /// other servers than Quorate; those of a lost connection or session.
    pub fn changes(&self, path: &str, since: Zxid) -> Changes {
        Changes::new(self, path, since)
    }

    /// Reads a znode's stat; `None` if there is no such znode.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Those of a lost connection or session.
    #[doc(alias = "stat")]
    pub fn exists(&self, path: &str) -> Exists {
        Exists::new(self, path)
    }

    /// Reads a znode's ACL and stat.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::NoAuth`]; those of a lost connection or session.
    #[doc(alias = "getACL")]
    #[doc(alias = "get_acls")]
    pub fn acl(&self, path: &str) -> GetAcl {
        GetAcl::new(self, path)
    }

    /// Counts a znode's descendants, at all depths.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`]; those of a lost connection or session.
    #[doc(alias = "getAllChildrenNumber")]
    pub fn count_descendants(&self, path: &str) -> ChildrenCount {
        ChildrenCount::new(self, path)
    }

    /// Lists the session's own ephemeral znodes whose paths begin like this one: `/lock` finds `/locks/a` too.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Those of a lost connection or session.
    #[doc(alias = "getEphemerals")]
    pub fn ephemerals(&self, below: &str) -> Ephemerals {
        Ephemerals::new(self, below)
    }

    /// Several reads in one request, of one moment.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Those of a lost connection or session. What a single read does not find is in its own result.
    pub fn read_many(&self) -> ReadMany {
        ReadMany::new(self)
    }

    /// Waits until the server knows all writes that were acknowledged to anybody before: a read made
    /// after it sees them. Against Quorate this is proved by a majority.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Those of a lost connection or session.
    pub fn sync(&self, path: &str) -> Sync {
        Sync::new(self, path)
    }

    /// Watches a znode until the stream is dropped. It need not exist. See [`Watch::recursive`].
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoAuth`]; those of a lost connection or session.
    #[doc(alias = "addWatch")]
    #[doc(alias = "add_watch")]
    #[doc(alias = "DataWatch")]
    pub fn watch(&self, path: &str) -> Watch {
        Watch::new(self, path)
    }

    // Writes.

    /// Creates a znode, open to everybody and persistent unless told otherwise.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NodeExists`], [`Reason::NoNode`], [`Reason::NoAuth`],
    /// [`Reason::NoChildrenForEphemerals`], [`Reason::InvalidAcl`], [`Reason::QuotaExceeded`];
    /// those of a lost connection or session.
    #[doc(alias = "create2")]
    pub fn create(&self, path: &str, data: impl AsRef<[u8]>) -> Create {
        Create::new(self, path, data.as_ref())
    }

    /// Replaces a znode's data; returns its new stat.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::BadVersion`], [`Reason::NoAuth`], [`Reason::QuotaExceeded`];
    /// those of a lost connection or session.
    #[doc(alias = "setData")]
    #[doc(alias = "set_data")]
    pub fn set(&self, path: &str, data: impl AsRef<[u8]>) -> Set {
        Set::new(self, path, data.as_ref())
    }

    /// Deletes a znode that has no children.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::BadVersion`], [`Reason::NotEmpty`], [`Reason::NoAuth`]; those
    /// of a lost connection or session.
    pub fn delete(&self, path: &str) -> Delete {
        Delete::new(self, path)
    }

    /// Replaces a znode's ACL; returns its new stat.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`], [`Reason::BadVersion`], [`Reason::NoAuth`], [`Reason::InvalidAcl`];
    /// those of a lost connection or session.
    #[doc(alias = "setACL")]
    #[doc(alias = "set_acls")]
    pub fn set_acl(&self, path: &str, acl: impl Into<Vec<AclEntry>>) -> SetAcl {
        SetAcl::new(self, path, acl.into())
    }

    /// Begins a transaction: several writes and conditions, all or none.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// Those of the operation that fails, with its place ([`Target::index`](crate::Target::index)).
    #[doc(alias = "multi")]
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self)
    }

    // The rest.

    /// Lists the identities of the connection: pairs of scheme and user. Servers of Apache ZooKeeper
    /// know it from 3.7 on.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::Unimplemented`]; those of a lost connection or session.
    pub fn who_am_i(&self) -> WhoAmI {
        WhoAmI::new(self)
    }

    /// Reads the ensemble's members, as `/zookeeper/config` has them: never below the chroot.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoAuth`]; those of a lost connection or session.
    pub fn members(&self) -> Get {
        Get::new(&self.at_root(), "/zookeeper/config")
    }

    /// Changes the ensemble's members.
    ///
    /// Takes its place when it is sent or awaited. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoAuth`], [`Reason::BadVersion`], [`Reason::BadArguments`],
    /// [`Reason::ReconfigDisabled`], [`Reason::ReconfigInProgress`],
    /// [`Reason::NewConfigNoQuorum`]; those of a lost connection or session.
    pub fn reconfigure(&self) -> Reconfigure {
        Reconfigure::new(&self.at_root())
    }
}
