//! Responses of servers: the body behind a [`crate::ReplyHeader`] whose `err` is 0.
//!
//! A response borrows what it can, so that a read is encoded straight from the tree.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

use crate::extension::{Changes, Listed, Page, Paginated};
use crate::jute;
use crate::multi::{self, Buffer, MultiResult};
use crate::op::OpCode;
use crate::types::{AclEntry, Stat};

/// The body of a reply. Operations whose responses have the same shape share a variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response<'a> {
    /// delete, ping, auth, closeSession, setWatches, checkWatches, removeWatches, check.
    Empty,
    /// The response to [`Request::PingWithQuestion`](crate::Request::PingWithQuestion), confirming
    /// that the leader knows the session is alive. It decodes as [`Response::Empty`]; the
    /// confirmation is that the body is not empty.
    Proof,
    /// create and sync.
    Path(Cow<'a, str>),
    /// create2, createContainer, createTTL. The stat comes last: some clients read the path only.
    PathStat {
        /// The path created, sequence number included.
        path: Cow<'a, str>,
        /// The znode's stat at creation.
        stat: Stat,
    },
    /// exists, setData, setACL.
    Stat(Stat),
    /// getData and reconfig.
    Data {
        /// The znode's data. `None` is null, which is distinct from empty.
        data: Option<Cow<'a, [u8]>>,
        /// The znode's stat.
        stat: Stat,
    },
    /// getACL.
    Acl {
        /// The ACL. Digest hashes are masked unless the reader has ADMIN permission.
        acl: Vec<AclEntry>,
        /// The znode's stat.
        stat: Stat,
    },
    /// getChildren and getEphemerals.
    Strings(Vec<Cow<'a, str>>),
    /// getChildren2.
    Children {
        /// The children's names, without the parent's path. Quorate sorts them; other servers may
        /// not.
        children: Vec<Cow<'a, str>>,
        /// The znode's stat.
        stat: Stat,
    },
    /// getAllChildrenNumber.
    Count(i32),
    /// addWatch, whose body is an error code that is always 0.
    WatchAdded,
    /// whoAmI: pairs of scheme and user.
    Identities(Vec<(String, String)>),
    /// sasl: the mechanism's response token.
    Sasl(Option<Bytes>),
    /// multi and multiRead: one result per operation.
    Multi(Vec<MultiResult<'a>>),
    /// filteredListWithStatsAndData.
    Listed(Box<Listed>),
    /// getChildrenPaginated.
    Paginated(Box<Paginated>),
    /// getChildrenAfter.
    Page(Box<Page>),
    /// getChanges.
    Changes(Box<Changes>),
}

impl Response<'_> {
    /// Appends the body.
    ///
    /// # Errors
    ///
    /// [`jute::Error::TooLong`] if a value is too long for a frame.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), jute::Error> {
        match self {
            Self::Empty => Ok(()),
            Self::Proof => jute::encode(&1i32, out),
            Self::Path(path) => jute::encode(path, out),
            Self::PathStat { path, stat } => jute::encode(&(path, stat), out),
            Self::Stat(stat) => jute::encode(stat, out),
            Self::Data { data, stat } => jute::encode(&(Buffer(data.as_deref()), stat), out),
            Self::Acl { acl, stat } => jute::encode(&(acl, stat), out),
            Self::Strings(strings) => jute::encode(strings, out),
            Self::Children { children, stat } => jute::encode(&(children, stat), out),
            Self::Count(count) => jute::encode(count, out),
            Self::WatchAdded => jute::encode(&0i32, out),
            Self::Identities(identities) => jute::encode(identities, out),
            Self::Sasl(token) => jute::encode(token, out),
            Self::Multi(results) => multi::encode_results(results, out),
            Self::Listed(listed) => jute::encode(listed, out),
            Self::Paginated(page) => jute::encode(page, out),
            Self::Page(page) => jute::encode(page, out),
            Self::Changes(changes) => jute::encode(changes, out),
        }
    }
}

impl Response<'static> {
    /// Decodes the body of the reply to a request for `op`.
    ///
    /// # Errors
    ///
    /// Any [`jute::Error`].
    pub fn decode(op: OpCode, mut body: &[u8]) -> Result<Self, jute::Error> {
        Self::decode_next(op, &mut body)
    }

    pub(crate) fn decode_next(op: OpCode, body: &mut &[u8]) -> Result<Self, jute::Error> {
        Ok(match op {
            OpCode::Delete
            | OpCode::Ping
            | OpCode::Auth
            | OpCode::CloseSession
            | OpCode::SetWatches
            | OpCode::SetWatches2
            | OpCode::CheckWatches
            | OpCode::RemoveWatches
            | OpCode::Check
            | OpCode::CheckNotExists
            | OpCode::CheckStat
            | OpCode::RemoveRecursive
            | OpCode::TryRemove => Self::Empty,
            OpCode::Create | OpCode::CreateIfNotExists | OpCode::Sync => {
                Self::Path(Cow::Owned(jute::decode_next(body)?))
            }
            OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => {
                let (path, stat): (String, Stat) = jute::decode_next(body)?;
                Self::PathStat {
                    path: Cow::Owned(path),
                    stat,
                }
            }
            OpCode::Exists | OpCode::SetData | OpCode::SetAcl => {
                Self::Stat(jute::decode_next(body)?)
            }
            OpCode::GetData | OpCode::Reconfig => {
                let (data, stat): (Option<Bytes>, Stat) = jute::decode_next(body)?;
                Self::Data {
                    data: data.map(|data| Cow::Owned(data.to_vec())),
                    stat,
                }
            }
            OpCode::GetAcl => {
                let (acl, stat) = jute::decode_next(body)?;
                Self::Acl { acl, stat }
            }
            OpCode::GetChildren | OpCode::GetEphemerals | OpCode::ListRecursive => {
                Self::Strings(owned(jute::decode_next(body)?))
            }
            OpCode::GetChildren2 | OpCode::FilteredList => {
                let (children, stat): (Vec<String>, Stat) = jute::decode_next(body)?;
                Self::Children {
                    children: owned(children),
                    stat,
                }
            }
            OpCode::GetAllChildrenNumber => Self::Count(jute::decode_next(body)?),
            OpCode::AddWatch => {
                let _: i32 = jute::decode_next(body)?;
                Self::WatchAdded
            }
            OpCode::WhoAmI => Self::Identities(jute::decode_next(body)?),
            OpCode::Sasl => Self::Sasl(jute::decode_next(body)?),
            OpCode::Multi | OpCode::MultiRead => Self::Multi(multi::decode_results(body)?),
            OpCode::FilteredListWithStatsAndData => Self::Listed(jute::decode_next(body)?),
            OpCode::GetChildrenPaginated => Self::Paginated(jute::decode_next(body)?),
            OpCode::GetChildrenAfter => Self::Page(jute::decode_next(body)?),
            OpCode::GetChanges => Self::Changes(jute::decode_next(body)?),
        })
    }
}

fn owned(strings: Vec<String>) -> Vec<Cow<'static, str>> {
    strings.into_iter().map(Cow::Owned).collect()
}
