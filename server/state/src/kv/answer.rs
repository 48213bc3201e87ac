//! What the store answers.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Lease;

/// A key as it was at one revision. Of a deletion there are only the key and `mod_revision`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    pub key: Bytes,
    pub value: Bytes,
    /// When the key last began to exist.
    pub create_revision: i64,
    pub mod_revision: i64,
    /// How often it was put since.
    pub version: i64,
    pub lease: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The store's newest, once this was done.
    pub revision: i64,
    pub done: Done,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    Range(Found),
    Put {
        previous: Option<Pair>,
    },
    Delete {
        deleted: i64,
        previous: Vec<Pair>,
    },
    Txn {
        succeeded: bool,
        answers: Vec<Answer>,
    },
    /// Or granted.
    Renewed {
        id: i64,
        lease: Lease,
    },
    Revoked {
        id: i64,
    },
    /// An import has begun or ended: all leases are new.
    Imported,
    Nothing,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub pairs: Vec<Pair>,
    /// Whether the limit has cut some off.
    pub more: bool,
    /// All keys of the range, whatever limit and filters say.
    pub count: i64,
}

/// A refusal. Clients know them by their texts, so these are etcd's, but for the last ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("not capable")]
    NotOpen,
    #[error("key is not provided")]
    EmptyKey,
    #[error("key not found")]
    KeyNotFound,
    #[error("too many operations in txn request")]
    TooManyOps,
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    #[error("mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("mvcc: database space exceeded")]
    NoSpace,
    #[error("requested lease not found")]
    LeaseNotFound,
    #[error("lease already exists")]
    LeaseExists,
    #[error("too large lease TTL")]
    LeaseTooLong,
    #[error("user name is empty")]
    NoUser,
    #[error("invalid auth token")]
    InvalidToken,
    #[error("permission denied")]
    PermissionDenied,
    #[error("invalid auth management")]
    InvalidAuthChange,
    #[error("root user does not exist")]
    NoRootUser,
    #[error("root user does not have root role")]
    NoRootRole,
    #[error("user name already exists")]
    UserExists,
    #[error("user name not found")]
    UserNotFound,
    #[error("role name is empty")]
    EmptyRole,
    #[error("role name already exists")]
    RoleExists,
    #[error("role name not found")]
    RoleNotFound,
    #[error("role is not granted to the user")]
    RoleNotGranted,
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    #[error(
        "an import is in progress: clients are served once 'quorate import --from-etcd' has finished"
    )]
    Importing,
    #[error(
        "this store has already held keys or leases, from clients or an import: import requires a store that was \
         never used"
    )]
    NotEmpty,
    #[error("another import has started and superseded this one")]
    ImportReplaced,
    #[error("the revisions of the import are out of order")]
    ImportOutOfOrder,
    #[error(
        "the ranges in this transaction return the same keys too many times: request them separately"
    )]
    AnswerTooLarge,
}
