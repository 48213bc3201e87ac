//! The records in ZooKeeper's files, as defined in `zookeeper.jute`.

use std::borrow::Cow;

use quorate_protocol::{Acl, AclEntry, Id, SessionId, Zxid, jute};
use quorate_state::ZnodeKind;
use serde::{Deserialize, Serialize, Serializer};

/// The format version in file headers since ZooKeeper 3.0.
pub(crate) const VERSION: i32 = 2;

/// A session that exists only in exports and expires immediately. Its ID cannot collide, because no
/// server has the ID 0.
///
/// A new ZooKeeper leader reports a higher zxid to clients even if there are no writes. Expiring
/// this session forces a write, so that ZooKeeper's files show that it has advanced.
pub(crate) const ENDS_FIRST: i64 = i64::from_be_bytes(*b"\0Quorate");

/// The first 16 bytes of every file.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct FileHeader {
    pub(crate) magic: [u8; 4],
    pub(crate) version: i32,
    pub(crate) database: i64,
}

impl FileHeader {
    pub(crate) const BYTES: usize = 16;
    pub(crate) const SNAPSHOT: [u8; 4] = *b"ZKSN";
    pub(crate) const LOG: [u8; 4] = *b"ZKLG";
}

/// `StatPersisted`, in 60 bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct StoredStat {
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    /// The number of children ever created, which differs from the `cversion` that clients see.
    pub(crate) cversion: i32,
    pub(crate) aversion: i32,
    pub(crate) owner: i64,
    pub(crate) pzxid: Zxid,
}

/// A znode in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ZnodeEntry<'a> {
    #[serde(borrow)]
    pub(crate) path: Cow<'a, str>,
    #[serde(borrow, serialize_with = "buffer")]
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) acl: i64,
    pub(crate) stat: StoredStat,
}

impl ZnodeEntry<'_> {
    /// The size of the fields after the data: the ACL number and the stat.
    pub(crate) const TAIL_BYTES: usize = 8 + 60;
}

/// Serializes `data` as a byte buffer. By default, serde treats a slice as a sequence of numbers.
fn buffer<S: Serializer>(data: &Option<&[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    match data {
        Some(data) => serializer.serialize_bytes(data),
        None => serializer.serialize_none(),
    }
}

/// The header of every transaction.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct TxnHeader {
    pub(crate) session: i64,
    pub(crate) xid: i32,
    pub(crate) zxid: Zxid,
    pub(crate) time_ms: i64,
    pub(crate) kind: i32,
}

impl TxnHeader {
    pub(crate) const BYTES: usize = 32;
}

/// The size of the tree digest that follows a transaction since ZooKeeper 3.6.
const DIGEST_BYTES: usize = 12;

/// The values of `ZooDefs.OpCode`, including internal ones.
pub(crate) mod kind {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const SET_ACL: i32 = 7;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const CREATE2: i32 = 15;
    pub(crate) const RECONFIG: i32 = 16;
    pub(crate) const CREATE_CONTAINER: i32 = 19;
    pub(crate) const DELETE_CONTAINER: i32 = 20;
    pub(crate) const CREATE_TTL: i32 = 21;
    pub(crate) const CREATE_SESSION: i32 = -10;
    pub(crate) const CLOSE_SESSION: i32 = -11;
    pub(crate) const ERROR: i32 = -1;

    pub(crate) fn is_known(kind: i32) -> bool {
        matches!(
            kind,
            CREATE
                | DELETE
                | SET_DATA
                | SET_ACL
                | MULTI
                | CREATE2
                | RECONFIG
                | CREATE_CONTAINER
                | DELETE_CONTAINER
                | CREATE_TTL
                | CREATE_SESSION
                | CLOSE_SESSION
                | ERROR
        )
    }
}

/// The effect of a transaction.
#[derive(Debug)]
pub(crate) enum Change<'a> {
    OpenSession {
        timeout_ms: i32,
    },
    /// Since ZooKeeper 3.6, the record lists the session's ephemerals.
    CloseSession {
        ephemerals: Vec<Cow<'a, str>>,
    },
    Create {
        path: Cow<'a, str>,
        data: Option<&'a [u8]>,
        acl: Vec<Acl>,
        kind: ZnodeKind,
        siblings_created: Option<u64>,
    },
    Delete {
        path: Cow<'a, str>,
    },
    SetData {
        path: Cow<'a, str>,
        data: Option<&'a [u8]>,
        version: i32,
    },
    SetAcl {
        path: Cow<'a, str>,
        acl: Vec<Acl>,
        version: i32,
    },
    /// The operations of a successful multi, in order. A failed multi is `Nothing`.
    Multi(Vec<Self>),
    /// A rejected request, or a check that passed.
    Nothing,
}

/// Why a transaction cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TxnError {
    #[error("cannot decode a transaction: {0}")]
    Jute(#[from] jute::Error),
    #[error("a transaction of session 0")]
    NoSession,
    #[error("a transaction of type {0}")]
    Kind(i32),
    #[error("a transaction of type {kind} with {left} trailing bytes")]
    Longer { kind: i32, left: usize },
}

impl TxnError {
    /// Returns true if the cause may be a newer ZooKeeper version rather than corruption.
    pub(crate) fn is_unknown(&self) -> bool {
        matches!(self, Self::Kind(_) | Self::Longer { .. })
    }
}

#[derive(Deserialize)]
struct NewZnode<'a> {
    #[serde(borrow)]
    path: Cow<'a, str>,
    #[serde(borrow)]
    data: Option<&'a [u8]>,
    acl: Vec<AclEntry>,
}

#[derive(Deserialize)]
struct PathOnly<'a> {
    #[serde(borrow)]
    path: Cow<'a, str>,
}

#[derive(Deserialize)]
struct NewData<'a> {
    #[serde(borrow)]
    path: Cow<'a, str>,
    #[serde(borrow)]
    data: Option<&'a [u8]>,
    version: i32,
}

#[derive(Deserialize)]
struct NewAcl<'a> {
    #[serde(borrow)]
    path: Cow<'a, str>,
    acl: Vec<AclEntry>,
    version: i32,
}

/// One operation of a multi.
#[derive(Deserialize)]
struct SubTxn<'a> {
    kind: i32,
    #[serde(borrow)]
    data: Option<&'a [u8]>,
}

/// Decodes one transaction from a log.
pub(crate) fn transaction(bytes: &[u8]) -> Result<(TxnHeader, Change<'_>), TxnError> {
    let mut rest = bytes;
    let header: TxnHeader = jute::decode_next(&mut rest)?;
    let change = match header.kind {
        kind::MULTI => multi(&header, &mut rest)?,
        kind::CLOSE_SESSION => Change::CloseSession {
            ephemerals: ephemerals(&mut rest),
        },
        kind::CREATE_SESSION => Change::OpenSession {
            timeout_ms: jute::decode_next(&mut rest)?,
        },
        kind => change(&header, kind, &mut rest)?,
    };
    match rest.len() {
        0 | DIGEST_BYTES => Ok((header, change)),
        left => Err(TxnError::Longer {
            kind: header.kind,
            left,
        }),
    }
}

fn multi<'a>(header: &TxnHeader, rest: &mut &'a [u8]) -> Result<Change<'a>, TxnError> {
    let parts: Vec<SubTxn<'a>> = jute::decode_next(rest)?;
    if parts.iter().any(|part| part.kind == kind::ERROR) {
        return Ok(Change::Nothing);
    }
    let changes: Result<_, TxnError> = parts
        .iter()
        .map(|part| match part.kind {
            kind::CHECK => Ok(Change::Nothing),
            kind => change(header, kind, &mut part.data.unwrap_or_default()),
        })
        .collect();
    Ok(Change::Multi(changes?))
}

/// Decodes a change to the tree, either standalone or within a multi.
fn change<'a>(header: &TxnHeader, kind: i32, rest: &mut &'a [u8]) -> Result<Change<'a>, TxnError> {
    Ok(match kind {
        kind::CREATE | kind::CREATE2 => {
            let znode = jute::decode_next(rest)?;
            let is_ephemeral: bool = jute::decode_next(rest)?;
            let kind = match is_ephemeral {
                true => {
                    ZnodeKind::Ephemeral(SessionId::new(header.session).ok_or(TxnError::NoSession)?)
                }
                false => ZnodeKind::Persistent,
            };
            // Before 3.3.3 the record ended here.
            let cversion = match rest.is_empty() {
                true => -1,
                false => jute::decode_next(rest)?,
            };
            create(znode, kind, cversion)
        }
        kind::CREATE_CONTAINER => {
            let znode = jute::decode_next(rest)?;
            create(znode, ZnodeKind::Container, jute::decode_next(rest)?)
        }
        kind::CREATE_TTL => {
            let znode = jute::decode_next(rest)?;
            let cversion = jute::decode_next(rest)?;
            create(znode, ZnodeKind::Ttl(jute::decode_next(rest)?), cversion)
        }
        kind::DELETE | kind::DELETE_CONTAINER => {
            let PathOnly { path } = jute::decode_next(rest)?;
            Change::Delete { path }
        }
        kind::SET_DATA | kind::RECONFIG => {
            let NewData {
                path,
                data,
                version,
            } = jute::decode_next(rest)?;
            Change::SetData {
                path,
                data,
                version,
            }
        }
        kind::SET_ACL => {
            let NewAcl { path, acl, version } = jute::decode_next(rest)?;
            let acl = accepted(acl);
            Change::SetAcl { path, acl, version }
        }
        kind::ERROR => {
            let _code: i32 = jute::decode_next(rest)?;
            Change::Nothing
        }
        kind => return Err(TxnError::Kind(kind)),
    })
}

fn create(znode: NewZnode<'_>, kind: ZnodeKind, cversion: i32) -> Change<'_> {
    Change::Create {
        path: znode.path,
        data: znode.data,
        acl: accepted(znode.acl),
        kind,
        siblings_created: (cversion != -1).then(|| created(cversion)),
    }
}

/// Decodes the ephemeral paths of a close-session record. The header may be followed by a path
/// list, a tree digest, both or neither. A digest does not decode as a valid path list.
fn ephemerals<'a>(rest: &mut &'a [u8]) -> Vec<Cow<'a, str>> {
    let mut behind = *rest;
    let paths: Result<Vec<PathOnly<'a>>, _> = jute::decode_next(&mut behind);
    match paths {
        Ok(paths)
            if matches!(behind.len(), 0 | DIGEST_BYTES)
                && paths.iter().all(|path| path.path.starts_with('/')) =>
        {
            *rest = behind;
            paths.into_iter().map(|path| path.path).collect()
        }
        _ => Vec::new(),
    }
}

/// Converts a stored `cversion`, which is an unsigned 32-bit count of child creations.
pub(crate) fn created(cversion: i32) -> u64 {
    cversion.cast_unsigned().into()
}

pub(crate) fn accepted(acl: Vec<AclEntry>) -> Vec<Acl> {
    acl.into_iter()
        .map(|entry| {
            let id = Id::new(
                entry.scheme.unwrap_or_default(),
                entry.id.unwrap_or_default(),
            );
            Acl::accepted_elsewhere(entry.perms, id)
        })
        .collect()
}
