//! The record of a test run: client requests and responses, injected faults, and the servers' final state.
//!
//! A history is plain data: the recorder makes no judgements, and the checker needs no server. A valid
//! history can therefore be corrupted to test the checker, and a failing one can be saved to a file
//! ([`History::read_from`]: JSON, one record per line). A recorder may push records in any order, because
//! their connection, sequence and arrival numbers define the order. It must not guess: anything unknown is
//! recorded with a value that means unknown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, slice};

use quorate_protocol::extension::{Changes, ExtendedRead, ExtendedWrite, Listed, Page, Paginated};
use quorate_protocol::{AclEntry, ErrorCode, Id, Stat};
use serde::{Deserialize, Serialize};

mod data;
mod lines;

pub use data::Data;
pub use lines::ReadError;

/// Nanoseconds on the run's single clock: virtual in a simulation, monotonic otherwise.
pub type Moment = u64;

/// A full path or a child's name. Shared, because a history repeats a few paths very often.
pub type Path = Arc<str>;

/// Everything that the checker examines for one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub header: Header,
    pub operations: Vec<Operation>,
    pub events: Vec<WatchEvent>,
    pub sessions: Vec<SessionRecord>,
    pub faults: Vec<Fault>,
    /// How often each rare state was reached, by name.
    pub marks: BTreeMap<String, u64>,
    pub grants: Vec<Grant>,
    pub guarded: Vec<GuardedWrite>,
    pub digests: Vec<DigestAt>,
    pub trees: Vec<FinalTree>,
    /// The committed entries, in order and without gaps, if the servers' logs could be read. Used as the
    /// oracle.
    pub log: Option<Log>,
}

/// Identifies a run and the guarantees that its servers make.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    /// The seed of a simulation.
    pub seed: Option<u64>,
    /// A human-readable name for the run.
    pub name: String,
    pub servers: Vec<u64>,
    pub promises: Promises,
    /// How long the run took on its clock, in nanoseconds.
    pub duration: u64,
    /// The longest time without a leader that is allowed after the last fault ends, in nanoseconds. 0 means
    /// unknown, and disables the checks that depend on it.
    pub election: u64,
    /// The tick at which the leader expires sessions, in nanoseconds. 0 means unknown.
    pub tick: u64,
}

/// Guarantees that not every product makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promises {
    /// Sync is confirmed by a majority.
    pub sync_is_a_barrier: bool,
    /// An acknowledged ping, sync or write extends the session by its full timeout.
    pub acknowledged_touches_count: bool,
    /// Connections to surviving servers outlive a leader.
    pub survivors_keep_their_clients: bool,
    /// Every reply carries the zxid of the state that it shows, and every rejected write has its own zxid.
    pub replies_name_their_state: bool,
}

impl Promises {
    pub const ALL: Self = Self::all(true);
    /// The guarantees of Apache ZooKeeper.
    pub const ZOOKEEPER: Self = Self::all(false);

    const fn all(are_made: bool) -> Self {
        Self {
            sync_is_a_barrier: are_made,
            acknowledged_touches_count: are_made,
            survivors_keep_their_clients: are_made,
            replies_name_their_state: are_made,
        }
    }
}

impl Default for Promises {
    fn default() -> Self {
        Self::ALL
    }
}

/// A client request and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub client: u32,
    /// Unique in the history; a client's later connections have higher numbers.
    pub connection: u32,
    pub server: u64,
    pub session: i64,
    /// The order in which requests were sent on the connection, including pings and syncs.
    pub sequence: u32,
    pub invoked: Moment,
    /// When the response arrived; `None` with [`Outcome::Unknown`] and [`Outcome::NotSent`].
    pub returned: Option<Moment>,
    /// The order in which replies and events arrived on the connection, from 1. 0 if unknown or no reply
    /// arrived.
    pub arrival: u32,
    pub request: Request,
    pub outcome: Outcome,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The request succeeded. In every variant, `zxid` is taken from the reply's header.
    Done { zxid: i64, reply: Reply },
    /// The reply's header has an error code, so the request was not applied.
    Refused { zxid: i64, code: i32 },
    /// No response arrived. The request may have been applied, or may still be.
    Unknown,
    /// The request never left the client, so it was not applied.
    NotSent,
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Create {
        path: Path,
        #[serde(default)]
        data: Data,
        kind: CreateKind,
        /// `None` is the open ACL.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        acl: Option<Vec<AclEntry>>,
        /// Whether the reply includes the stat, as for create2 and all later create variants.
        #[serde(default)]
        with_stat: bool,
    },
    Delete {
        path: Path,
        /// -1 matches any version.
        version: i32,
    },
    SetData {
        path: Path,
        data: Data,
        /// -1 matches any version.
        version: i32,
    },
    SetAcl {
        path: Path,
        acl: Vec<AclEntry>,
        /// The ACL version; -1 matches any.
        version: i32,
    },
    /// Valid only inside a multi.
    Check {
        path: Path,
        version: i32,
    },
    /// A write or condition that ZooKeeper lacks. Checking it requires the log.
    ExtendedWrite(ExtendedWrite),
    /// A read that ZooKeeper lacks. Checking it requires the log.
    ExtendedRead(ExtendedRead),
    /// A transaction of creates, deletes, sets and checks.
    Multi(Vec<Request>),
    GetData {
        path: Path,
        watch: bool,
    },
    Exists {
        path: Path,
        watch: bool,
    },
    GetChildren {
        path: Path,
        watch: bool,
    },
    GetAcl {
        path: Path,
    },
    /// Counts a znode's descendants.
    CountDescendants {
        path: Path,
    },
    /// Lists the session's own ephemerals.
    GetEphemerals {
        prefix: Path,
    },
    /// A batch of [`Request::GetData`] and [`Request::GetChildren`] requests.
    MultiRead(Vec<Request>),
    Sync {
        path: Path,
    },
    Ping,
    /// Adds a persistent watch.
    AddWatch {
        path: Path,
        recursive: bool,
    },
    RemoveWatches {
        path: Path,
        which: WatchList,
    },
    /// Restores a reconnecting client's watches. `since` is the last zxid that it saw.
    SetWatches {
        since: i64,
        #[serde(default)]
        data: Vec<Path>,
        #[serde(default)]
        exist: Vec<Path>,
        #[serde(default)]
        child: Vec<Path>,
        #[serde(default)]
        persistent: Vec<Path>,
        #[serde(default)]
        recursive: Vec<Path>,
    },
    /// Adds an identity to the connection.
    Authenticate {
        identity: Id,
    },
    CloseSession,
    /// Any other request, which must not change state. Only its response's order and zxid are checked.
    Other {
        name: String,
    },
}

/// Selects among a connection's watches on a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchList {
    /// Watches set by exists and getData.
    Data,
    /// Watches set by getChildren.
    Children,
    Persistent,
    Recursive,
    /// All watches.
    Any,
}

/// The kind of a new znode, including whether it is sequential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CreateKind {
    Persistent,
    PersistentSequential,
    Ephemeral,
    EphemeralSequential,
    Container,
    Ttl { ms: i64 },
    TtlSequential { ms: i64 },
}

/// The body of a successful response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Nothing,
    Path(Path),
    Created {
        path: Path,
        stat: Stat,
    },
    Stat(Stat),
    Data {
        data: Data,
        stat: Stat,
    },
    /// Child names in any order. Replies to the older getChildren have no stat.
    Children {
        names: Vec<Path>,
        stat: Option<Stat>,
    },
    Acl {
        acl: Vec<AclEntry>,
        stat: Stat,
    },
    Count(i32),
    Listed(Box<Listed>),
    Paginated(Box<Paginated>),
    Page(Box<Page>),
    Changes(Box<Changes>),
    /// The results of a multi, successful or not, or of a multi-read.
    Results(Vec<PartResult>),
}

/// The outcome of one part of a multi.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartResult {
    Done(Reply),
    /// The part's error code, or 0 if it was rolled back because a later part failed.
    Failed(i32),
}

/// A watch notification, as received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchEvent {
    pub client: u32,
    pub connection: u32,
    pub server: u64,
    pub session: i64,
    /// The arrival order, counted together with the connection's replies. 0 means unknown.
    pub arrival: u32,
    pub at: Moment,
    pub kind: EventKind,
    pub path: Path,
    /// The zxid in the header, or `None` if the server sends none (-1).
    pub zxid: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Created,
    Deleted,
    DataChanged,
    ChildrenChanged,
}

/// A session lifecycle event, as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    pub client: u32,
    /// The handshake's connection, numbered as in [`Operation::connection`].
    pub connection: u32,
    pub server: u64,
    /// 0 if there is no session yet.
    pub session: i64,
    /// When the client sent its handshake. For other steps, when it last received anything.
    pub from: Moment,
    /// When it happened.
    pub at: Moment,
    pub step: SessionStep,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionStep {
    /// A new session was granted.
    Opened { timeout_ms: u32 },
    /// An existing session was resumed. `seen` is the last zxid that the client reported.
    Resumed { timeout_ms: u32, seen: i64 },
    /// The server refused to resume a session because it has ended or the password is wrong.
    /// `wrong_password` is true if the client sent a wrong password deliberately.
    Refused { wrong_password: bool },
    /// The handshake got no response. A resume request may still be applied later, and then takes the
    /// session from the connection that has it at that time.
    Unanswered { resuming: bool },
    /// An acknowledged touch that is not recorded as an [`Operation`], such as a client library's own ping.
    /// It was sent at `from` and acknowledged at `at`.
    Touched,
    /// The connection closed unexpectedly.
    Lost,
    /// The client closed the connection but keeps the session.
    Dropped,
    /// The client leaves the session to expire.
    Abandoned,
    /// The server sent an invalid response, or none although no fault affected it.
    Broken { what: String },
}

impl SessionStep {
    /// Whether a connection got a session.
    pub(crate) fn is_grant(&self) -> bool {
        matches!(self, Self::Opened { .. } | Self::Resumed { .. })
    }
}

/// An injected fault. Its interval starts just before the injection and ends once recovery is confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Its class: `kill`, `pause`, `partition`, `power_cut`, ...
    pub what: String,
    pub servers: Vec<u64>,
    pub from: Moment,
    pub to: Option<Moment>,
}

impl Fault {
    /// The class of a full disk, whose server rejects writes before they reach the log.
    pub const DISK_FULL: &str = "disk_full";
}

/// One holder's tenure of a lock or leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub lock: String,
    pub client: u32,
    pub session: i64,
    /// The fencing token: the mzxid of the write that granted it.
    pub token: i64,
    /// When the holder was notified of the grant.
    pub from: Moment,
    /// When the holder finished or was notified to stop, if that was observed.
    pub to: Option<Moment>,
}

/// A write guarded by a fencing token. It was applied at `zxid` if `done`, and otherwise rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardedWrite {
    pub lock: String,
    pub token: i64,
    pub zxid: i64,
    pub done: bool,
}

/// The digest of one server's state after `zxid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestAt {
    pub server: u64,
    pub zxid: i64,
    pub digest: u64,
}

impl History {
    /// The final tree with the highest zxid.
    #[must_use]
    pub fn last_tree(&self) -> Option<&FinalTree> {
        // Reversed so that the first tree wins a tie.
        self.trees.iter().rev().max_by_key(|tree| tree.zxid)
    }
}

/// One server's complete tree once the ensemble is quiescent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalTree {
    pub server: u64,
    /// The last zxid applied, or that of a sync before the tree was read.
    pub zxid: i64,
    /// Whether the tree was read at exactly `zxid`. Otherwise it may include later changes.
    pub exact: bool,
    pub digest: Option<u64>,
    pub znodes: BTreeMap<Path, FinalZnode>,
}

impl fmt::Display for FinalTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server {} in the end", self.server)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalZnode {
    pub data: Data,
    pub stat: Stat,
}

/// The committed entries, merged from the logs of all servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The entries in zxid order.
    pub entries: Vec<LogEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    pub zxid: i64,
    pub term: u64,
    /// The leader's wall clock in milliseconds since 1970.
    pub time_ms: i64,
    pub origin: Origin,
    pub command: LogCommand,
}

/// The proposer of an entry: a server's connection, and the proposal's sequence number on it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Origin {
    pub server: u64,
    /// 0 means the leader itself.
    pub connection: u64,
    pub sequence: u64,
}

impl Origin {
    /// The server ID and that server's number for the connection.
    pub(crate) fn connection(self) -> (u64, u64) {
        (self.server, self.connection)
    }
}

/// The command in an entry. Passwords are stored as fingerprints, which are equal for equal passwords.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogCommand {
    /// An internal consensus entry, which has no effect on the state.
    Blank,
    Open {
        /// The id that the session gets.
        session: i64,
        timeout_ms: i32,
        password: u64,
    },
    Attach {
        session: i64,
        timeout_ms: i32,
        password: u64,
    },
    Close {
        session: i64,
    },
    /// Expires a silent session that was attached at zxid `attached_at` and whose writes had reached
    /// `next_sequence`.
    Expire {
        session: i64,
        attached_at: i64,
        /// `None` expires the session regardless of its writes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        next_sequence: Option<u64>,
    },
    Write {
        session: i64,
        identities: Arc<[Id]>,
        rules: Rules,
        write: Request,
    },
    /// Deletes those containers and TTL znodes that are still due.
    Reap {
        paths: Vec<Path>,
        never_used_ms: i64,
    },
    /// The ensemble's members as newline-terminated `server.N=...` lines. Empty for a standalone server.
    Configure {
        members: String,
        changed_ms: i64,
    },
    /// A write that the checker cannot represent. Later entries cannot be checked.
    Unknown {
        what: String,
    },
}

/// Settings that are logged with a write and affect its result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    pub skip_acl: bool,
    pub enforce_quota: bool,
    pub ttl_disabled: bool,
    pub x509_enabled: bool,
    /// Serialized only if true.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sasl_enabled: bool,
}

impl Request {
    /// Whether the request becomes a log entry.
    #[must_use]
    pub fn is_write(&self) -> bool {
        matches!(
            self,
            Self::Create { .. }
                | Self::Delete { .. }
                | Self::SetData { .. }
                | Self::SetAcl { .. }
                | Self::Multi(_)
                | Self::ExtendedWrite(_)
                | Self::CloseSession
        )
    }

    /// Whether this is a write that the earliest releases cannot apply.
    pub(crate) fn is_extended(&self) -> bool {
        match self {
            Self::ExtendedWrite(_) => true,
            Self::Multi(parts) => parts.iter().any(Self::is_extended),
            Self::Create { acl: Some(acl), .. } | Self::SetAcl { acl, .. } => {
                acl.iter().any(AclEntry::is_inherited)
            }
            _ => false,
        }
    }

    /// Whether a server answers the request from its local state.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Self::GetData { .. }
                | Self::Exists { .. }
                | Self::GetChildren { .. }
                | Self::GetAcl { .. }
                | Self::CountDescendants { .. }
                | Self::GetEphemerals { .. }
                | Self::MultiRead(_)
                | Self::ExtendedRead(_)
        )
    }

    /// The znode that is written or read. For a sequential create, the path without the sequence number.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Create { path, .. }
            | Self::Delete { path, .. }
            | Self::SetData { path, .. }
            | Self::SetAcl { path, .. }
            | Self::Check { path, .. }
            | Self::GetData { path, .. }
            | Self::Exists { path, .. }
            | Self::GetChildren { path, .. }
            | Self::GetAcl { path }
            | Self::CountDescendants { path } => Some(path),
            _ => None,
        }
    }

    pub(crate) fn creates_ephemerals(&self) -> bool {
        let mut parts = self.parts().iter();
        parts.any(|part| matches!(part, Self::Create { kind, .. } if kind.is_ephemeral()))
    }

    /// The parts of a multi. Any other request is its own single part.
    pub(crate) fn parts(&self) -> &[Self] {
        match self {
            Self::Multi(parts) | Self::MultiRead(parts) => parts,
            request => slice::from_ref(request),
        }
    }
}

impl Request {
    /// The parent on whose children an extended read leaves a watch with this outcome.
    pub fn extended_watch(&self, outcome: &Outcome) -> Option<Path> {
        let (Self::ExtendedRead(read), Outcome::Done { reply, .. }) = (self, outcome) else {
            return None;
        };
        let goes_on = matches!(reply, Reply::Paginated(page) if page.next != Paginated::END);
        (read.wants_watch() && !goes_on).then(|| read.path().into())
    }
}

impl Operation {
    /// The request's parts, each with its reply or error code if a response arrived.
    pub fn answers(&self) -> impl Iterator<Item = (&Request, Option<Result<&Reply, i32>>)> {
        let parts = self.request.parts().iter().enumerate();
        parts.map(|(index, part)| (part, self.outcome.of_part(index)))
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "client {}, session {:#x}, connection {} to server {}, request {}: {:?}, ",
            self.client, self.session, self.connection, self.server, self.sequence, self.request
        )?;
        match &self.outcome {
            Outcome::Done { zxid, reply } => write!(f, "done at {zxid:#x}: {reply:?}"),
            Outcome::Refused { zxid, code } => write!(f, "refused with {code} at {zxid:#x}"),
            other => write!(f, "{other:?}"),
        }
    }
}

impl Reply {
    pub fn stat(&self) -> Option<Stat> {
        match self {
            Self::Stat(stat)
            | Self::Data { stat, .. }
            | Self::Created { stat, .. }
            | Self::Acl { stat, .. } => Some(*stat),
            Self::Children { stat, .. } => *stat,
            _ => None,
        }
    }

    /// Whether the response `seen` matches this expected reply, comparing stats with `are_alike`. The
    /// response may list names in any order, omit the stat, and hide password hashes, which require the
    /// admin permission.
    pub(crate) fn is_told_by(&self, seen: &Self, are_alike: fn(&Stat, &Stat) -> bool) -> bool {
        if let (Some(stat), Some(seen)) = (self.stat(), seen.stat())
            && !are_alike(&stat, &seen)
        {
            return false;
        }
        match (self, seen) {
            (Self::Path(path) | Self::Created { path, .. }, seen) => seen.created() == Some(path),
            (Self::Stat(_), Self::Stat(_)) => true,
            (Self::Data { data, .. }, Self::Data { data: seen, .. }) => data == seen,
            (Self::Children { names, .. }, Self::Children { names: seen, .. }) => {
                let mut seen: Vec<&Path> = seen.iter().collect();
                seen.sort_unstable();
                names.iter().eq(seen)
            }
            (Self::Acl { acl, .. }, Self::Acl { acl: seen, .. }) => {
                let is_same = |(one, other): (&AclEntry, &AclEntry)| {
                    one.perms == other.perms
                        && one.scheme == other.scheme
                        && (one.id == other.id || one.grantee().0 == "digest")
                };
                acl.len() == seen.len() && acl.iter().zip(seen).all(is_same)
            }
            (Self::Results(results), Self::Results(seen)) => {
                let is_same =
                    |(one, other): (&PartResult, &PartResult)| match (one.answer(), other.answer())
                    {
                        (Ok(one), Ok(other)) => one.is_told_by(other, are_alike),
                        (one, other) => one == other,
                    };
                results.len() == seen.len() && results.iter().zip(seen).all(is_same)
            }
            (expected, seen) => expected == seen,
        }
    }

    /// The path of the created znode.
    pub fn created(&self) -> Option<&Path> {
        match self {
            Self::Path(path) | Self::Created { path, .. } => Some(path),
            _ => None,
        }
    }
}

impl Outcome {
    /// The zxid in the response's header, if a response arrived.
    #[must_use]
    pub fn zxid(&self) -> Option<i64> {
        match self {
            Self::Done { zxid, .. } | Self::Refused { zxid, .. } => Some(*zxid),
            Self::Unknown | Self::NotSent => None,
        }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Done { .. })
    }

    /// The error that the server returned, if any.
    pub fn error(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    fn of_part(&self, index: usize) -> Option<Result<&Reply, i32>> {
        match self {
            Self::Done {
                reply: Reply::Results(results),
                ..
            } => results.get(index).map(PartResult::answer),
            Self::Done { reply, .. } => Some(Ok(reply)),
            Self::Refused { code, .. } => Some(Err(*code)),
            Self::Unknown | Self::NotSent => None,
        }
    }
}

impl PartResult {
    pub(crate) fn answer(&self) -> Result<&Reply, i32> {
        match self {
            Self::Done(reply) => Ok(reply),
            Self::Failed(code) => Err(*code),
        }
    }
}

impl CreateKind {
    #[must_use]
    pub fn is_sequential(self) -> bool {
        matches!(
            self,
            Self::PersistentSequential | Self::EphemeralSequential | Self::TtlSequential { .. }
        )
    }

    #[must_use]
    pub fn is_ephemeral(self) -> bool {
        matches!(self, Self::Ephemeral | Self::EphemeralSequential)
    }

    /// The mode that create flags and a TTL stand for, if any.
    #[must_use]
    pub fn from_flags(flags: i32, ttl_ms: Option<i64>) -> Option<Self> {
        use quorate_protocol::CreateMode as Mode;
        Some(match Mode::from_flags(flags, ttl_ms).ok()? {
            Mode::Persistent => Self::Persistent,
            Mode::PersistentSequential => Self::PersistentSequential,
            Mode::Ephemeral => Self::Ephemeral,
            Mode::EphemeralSequential => Self::EphemeralSequential,
            Mode::Container => Self::Container,
            Mode::PersistentWithTtl { ttl_ms } => Self::Ttl { ms: ttl_ms },
            Mode::PersistentSequentialWithTtl { ttl_ms } => Self::TtlSequential { ms: ttl_ms },
        })
    }
}

impl EventKind {
    /// The kind with this number on the wire, if a server sends it.
    #[must_use]
    pub fn from_code(code: i32) -> Option<Self> {
        use quorate_protocol::EventType as Type;
        Some(match Type::from_code(code)? {
            Type::NodeCreated => Self::Created,
            Type::NodeDeleted => Self::Deleted,
            Type::NodeDataChanged => Self::DataChanged,
            Type::NodeChildrenChanged => Self::ChildrenChanged,
        })
    }
}

#[cfg(test)]
mod tests;
