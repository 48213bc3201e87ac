//! Operation codes, as in ZooKeeper's `ZooDefs.OpCode`, and those of the [extensions](crate::extension).

/// The operation code of a request.
///
/// Only codes that a client may send are listed. ZooKeeper's internal codes (0 notification, -10
/// `createSession`, 20 `deleteContainer`) are omitted on purpose, because in ZooKeeper they let any
/// client reach internal handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i32)]
pub enum OpCode {
    /// Creates a znode and returns its path.
    Create = 1,
    /// Removes a znode that has no children.
    Delete = 2,
    /// Reads a znode's stat. Can also watch a znode that does not exist yet.
    Exists = 3,
    /// A znode's data and stat.
    GetData = 4,
    /// Replaces a znode's data.
    SetData = 5,
    /// A znode's ACL and stat.
    GetAcl = 6,
    /// Replaces a znode's ACL.
    SetAcl = 7,
    /// The names of a znode's children.
    GetChildren = 8,
    /// Waits until the server has caught up with the leader.
    Sync = 9,
    /// Keeps the session alive.
    Ping = 11,
    /// The names of a znode's children, and its stat.
    GetChildren2 = 12,
    /// A condition on a version; inside a multi only.
    Check = 13,
    /// Applies several writes atomically.
    Multi = 14,
    /// Creates a znode and returns its path and stat.
    Create2 = 15,
    /// Changes the members of the ensemble.
    Reconfig = 16,
    /// Checks whether the connection has a watch on a path.
    CheckWatches = 17,
    /// Removes watches from the connection.
    RemoveWatches = 18,
    /// Creates a container, which the server deletes some time after its last child is deleted.
    CreateContainer = 19,
    /// Creates a znode that the server deletes after it has been unmodified and childless for its
    /// TTL.
    CreateTtl = 21,
    /// Several reads, each with its own result.
    MultiRead = 22,
    /// Adds an identity to the connection.
    Auth = 100,
    /// Restores a client's watches after a reconnect.
    SetWatches = 101,
    /// One round of a SASL exchange.
    Sasl = 102,
    /// The session's ephemeral znodes.
    GetEphemerals = 103,
    /// How many descendants a znode has.
    GetAllChildrenNumber = 104,
    /// Like `SetWatches`, but also restores persistent watches.
    SetWatches2 = 105,
    /// Adds a persistent watch.
    AddWatch = 106,
    /// The connection's identities.
    WhoAmI = 107,
    /// Ends the session.
    CloseSession = -11,
    /// Lists a page of children in creation order. A LinkedIn extension.
    GetChildrenPaginated = 71,
    /// Lists children, filtered by whether they are ephemeral. Codes 500 to 507 are ClickHouse
    /// Keeper extensions.
    FilteredList = 500,
    /// Checks that a znode does not exist.
    CheckNotExists = 501,
    /// Creates a znode unless it exists.
    CreateIfNotExists = 502,
    /// Deletes a znode and all its descendants.
    RemoveRecursive = 503,
    /// Checks a znode's whole stat.
    CheckStat = 504,
    /// Deletes a znode if possible, and succeeds either way.
    TryRemove = 505,
    /// Like `FilteredList`, but also returns the children's stats and data.
    FilteredListWithStatsAndData = 506,
    /// Lists the paths of all descendants of a znode.
    ListRecursive = 507,
    /// Lists a page of children in name order. A Quorate extension.
    GetChildrenAfter = 700,
    /// Lists the changes after a zxid. A Quorate extension.
    GetChanges = 701,
}

impl OpCode {
    /// All standard ZooKeeper operations that a client may request.
    pub const ALL: [Self; 29] = [
        Self::Create,
        Self::Delete,
        Self::Exists,
        Self::GetData,
        Self::SetData,
        Self::GetAcl,
        Self::SetAcl,
        Self::GetChildren,
        Self::Sync,
        Self::Ping,
        Self::GetChildren2,
        Self::Check,
        Self::Multi,
        Self::Create2,
        Self::Reconfig,
        Self::CheckWatches,
        Self::RemoveWatches,
        Self::CreateContainer,
        Self::CreateTtl,
        Self::MultiRead,
        Self::Auth,
        Self::SetWatches,
        Self::Sasl,
        Self::GetEphemerals,
        Self::GetAllChildrenNumber,
        Self::SetWatches2,
        Self::AddWatch,
        Self::WhoAmI,
        Self::CloseSession,
    ];

    /// All extension operations, which Apache ZooKeeper lacks.
    pub const EXTENSIONS: [Self; 11] = [
        Self::GetChildrenPaginated,
        Self::FilteredList,
        Self::CheckNotExists,
        Self::CreateIfNotExists,
        Self::RemoveRecursive,
        Self::CheckStat,
        Self::TryRemove,
        Self::FilteredListWithStatsAndData,
        Self::ListRecursive,
        Self::GetChildrenAfter,
        Self::GetChanges,
    ];

    /// Returns the value used on the wire.
    pub fn code(self) -> i32 {
        self as i32
    }

    /// Returns true for an extension. Apache ZooKeeper closes the connection of a client that sends
    /// one.
    pub fn is_extension(self) -> bool {
        matches!(self.code(), 71 | 500..)
    }

    /// The operation with this number; `None` for unknown and for internal ones.
    pub fn from_code(code: i32) -> Option<Self> {
        Self::every().find(|op| op.code() == code)
    }

    /// Iterates over the [standard operations](Self::ALL), then the [extensions](Self::EXTENSIONS).
    pub fn every() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain(Self::EXTENSIONS)
    }

    /// Returns the abbreviation that the `cons` four-letter word shows for a connection's last
    /// operation.
    pub fn short_name(self) -> &'static str {
        match self {
            Self::Create
            | Self::Create2
            | Self::CreateContainer
            | Self::CreateTtl
            | Self::CreateIfNotExists => "CREA",
            Self::Delete | Self::RemoveRecursive | Self::TryRemove => "DELE",
            Self::Exists => "EXIS",
            Self::GetData => "GETD",
            Self::SetData => "SETD",
            Self::GetAcl => "GETA",
            Self::SetAcl => "SETA",
            Self::Sync => "SYNC",
            Self::Ping => "PING",
            Self::Check | Self::CheckNotExists | Self::CheckStat => "CHEC",
            Self::Multi => "MULT",
            Self::MultiRead => "MLTR",
            Self::Reconfig => "RECO",
            Self::CheckWatches => "CHKW",
            Self::RemoveWatches => "REMW",
            Self::Auth => "AUTH",
            Self::Sasl => "SASL",
            Self::SetWatches => "SETW",
            Self::SetWatches2 => "STW2",
            Self::AddWatch => "ADDW",
            Self::GetEphemerals => "GETE",
            Self::GetAllChildrenNumber => "GETACN",
            Self::WhoAmI => "HOMI",
            Self::CloseSession => "CLOS",
            Self::GetChildren
            | Self::GetChildren2
            | Self::GetChildrenPaginated
            | Self::FilteredList
            | Self::FilteredListWithStatsAndData
            | Self::ListRecursive
            | Self::GetChildrenAfter => "GETC",
            Self::GetChanges => "CHNG",
        }
    }
}
