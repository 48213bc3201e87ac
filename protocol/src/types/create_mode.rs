//! The seven kinds of create.

/// The maximum TTL in milliseconds: 2^40 - 1, the limit of ZooKeeper's storage format.
pub const TTL_MAX_MS: i64 = (1 << 40) - 1;

/// The kind of znode to create, and whether its name gets a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CreateMode {
    /// Stays until it is deleted.
    Persistent,
    /// Like `Persistent`, with a sequence number appended to the name.
    PersistentSequential,
    /// Deleted when the session that created it ends.
    Ephemeral,
    /// Like `Ephemeral`, with a sequence number appended to the name.
    EphemeralSequential,
    /// Deleted by the server some time after its last child is deleted.
    Container,
    /// Deleted by the server once it has no children and has not been modified for the TTL.
    PersistentWithTtl {
        /// The TTL in milliseconds.
        ttl_ms: i64,
    },
    /// Like `PersistentWithTtl`, with a sequence number appended to the name.
    PersistentSequentialWithTtl {
        /// The TTL in milliseconds.
        ttl_ms: i64,
    },
}

/// Why create flags and a TTL do not form a valid mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFlags {
    /// No mode has these flags.
    #[error("create flags {0} are unknown (0 to 6 are known)")]
    Unknown(i32),
    /// The TTL is zero, negative or above [`TTL_MAX_MS`].
    #[error("a TTL of {0} ms is out of range (1 to {TTL_MAX_MS})")]
    TtlOutOfRange(i64),
    /// The mode has no time to live, and one was given.
    #[error("a TTL was given for a mode that has none")]
    UnexpectedTtl,
    /// The mode requires a TTL, but the request type has no TTL field.
    #[error("a TTL mode needs a TTL")]
    MissingTtl,
}

impl CreateMode {
    /// The mode that `flags` and, from a createTTL request, `ttl_ms` stand for.
    ///
    /// As in ZooKeeper, a negative TTL is ignored for modes that have no TTL.
    ///
    /// # Errors
    ///
    /// [`BadFlags`], which a server reports as `BadArguments`.
    pub fn from_flags(flags: i32, ttl_ms: Option<i64>) -> Result<Self, BadFlags> {
        let plain = |mode| match ttl_ms {
            Some(0..) => Err(BadFlags::UnexpectedTtl),
            _ => Ok(mode),
        };
        let ttl = || match ttl_ms {
            None => Err(BadFlags::MissingTtl),
            Some(ttl_ms @ 1..=TTL_MAX_MS) => Ok(ttl_ms),
            Some(ttl_ms) => Err(BadFlags::TtlOutOfRange(ttl_ms)),
        };
        match flags {
            0 => plain(Self::Persistent),
            1 => plain(Self::Ephemeral),
            2 => plain(Self::PersistentSequential),
            3 => plain(Self::EphemeralSequential),
            4 => plain(Self::Container),
            5 => ttl().map(|ttl_ms| Self::PersistentWithTtl { ttl_ms }),
            6 => ttl().map(|ttl_ms| Self::PersistentSequentialWithTtl { ttl_ms }),
            _ => Err(BadFlags::Unknown(flags)),
        }
    }

    /// Returns the value used on the wire.
    pub fn flags(self) -> i32 {
        match self {
            Self::Persistent => 0,
            Self::Ephemeral => 1,
            Self::PersistentSequential => 2,
            Self::EphemeralSequential => 3,
            Self::Container => 4,
            Self::PersistentWithTtl { .. } => 5,
            Self::PersistentSequentialWithTtl { .. } => 6,
        }
    }

    /// Whether the server appends a number to the path.
    pub fn is_sequential(self) -> bool {
        matches!(
            self,
            Self::PersistentSequential
                | Self::EphemeralSequential
                | Self::PersistentSequentialWithTtl { .. }
        )
    }

    /// Returns true if the znode is deleted when its session ends.
    pub fn is_ephemeral(self) -> bool {
        matches!(self, Self::Ephemeral | Self::EphemeralSequential)
    }

    /// Returns the TTL in milliseconds, if the mode has one.
    pub fn ttl_ms(self) -> Option<i64> {
        match self {
            Self::PersistentWithTtl { ttl_ms } | Self::PersistentSequentialWithTtl { ttl_ms } => {
                Some(ttl_ms)
            }
            _ => None,
        }
    }
}
