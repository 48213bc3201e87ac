//! The records that cross the client port: requests become some, and replies are made of them.
//!
//! For recorders that speak the protocol themselves.

use quorate_protocol::multi::{MultiOp, MultiResult, ReadOp};
use quorate_protocol::{AclEntry, ErrorCode, Request as Wire, Response, Zxid, request};

use crate::history::{CreateKind, Data, PartResult, Path, Reply, Request, WatchList};

impl Request {
    /// The record that asks for this. `None` for proofs of identity, which a history has no secrets
    /// of, and for what it has no words for.
    #[must_use]
    pub fn to_wire(&self) -> Option<Wire> {
        let watched = |path: &Path, watch: bool| request::Watched {
            path: path.to_string(),
            watch,
        };
        let path_only = |path: &Path| request::PathOnly {
            path: path.to_string(),
        };
        Some(match self {
            Self::Create { with_stat, .. } => match (self.to_create()?, with_stat) {
                (Wire::Create(create), true) => Wire::Create2(create),
                (create, _) => create,
            },
            Self::Delete { path, version } => Wire::Delete(request::Delete {
                path: path.to_string(),
                version: *version,
            }),
            Self::SetData {
                path,
                data,
                version,
            } => Wire::SetData(request::SetData {
                path: path.to_string(),
                data: data.0.clone(),
                version: *version,
            }),
            Self::SetAcl { path, acl, version } => Wire::SetAcl(request::SetAcl {
                path: path.to_string(),
                acl: acl.clone(),
                version: *version,
            }),
            Self::Check { path, version } => Wire::Check(request::Check {
                path: path.to_string(),
                version: *version,
            }),
            Self::ExtendedWrite(it) => Wire::ExtendedWrite(it.clone()),
            Self::ExtendedRead(it) => Wire::ExtendedRead(it.clone()),
            Self::Multi(parts) => {
                let ops = parts.iter().map(|part| match part.to_wire()? {
                    Wire::Create(it) => Some(MultiOp::Create(it)),
                    Wire::Create2(it) => Some(MultiOp::Create2(it)),
                    Wire::CreateContainer(it) => Some(MultiOp::CreateContainer(it)),
                    Wire::CreateTtl(it) => Some(MultiOp::CreateTtl(it)),
                    Wire::Delete(it) => Some(MultiOp::Delete(it)),
                    Wire::SetData(it) => Some(MultiOp::SetData(it)),
                    Wire::Check(it) => Some(MultiOp::Check(it)),
                    Wire::ExtendedWrite(it) => Some(MultiOp::Extended(it)),
                    _ => None,
                });
                Wire::Multi(ops.collect::<Option<_>>()?)
            }
            Self::GetData { path, watch } => Wire::GetData(watched(path, *watch)),
            Self::Exists { path, watch } => Wire::Exists(watched(path, *watch)),
            Self::GetChildren { path, watch } => Wire::GetChildren2(watched(path, *watch)),
            Self::GetAcl { path } => Wire::GetAcl(path_only(path)),
            Self::CountDescendants { path } => Wire::GetAllChildrenNumber(path_only(path)),
            Self::GetEphemerals { prefix } => Wire::GetEphemerals(request::GetEphemerals {
                prefix: Some(prefix.to_string()),
            }),
            Self::MultiRead(parts) => {
                let ops = parts.iter().map(|part| match part.to_wire()? {
                    Wire::GetData(it) => Some(ReadOp::GetData(it)),
                    Wire::GetChildren2(it) => Some(ReadOp::GetChildren(it)),
                    Wire::Exists(it) => Some(ReadOp::Exists(it)),
                    Wire::ExtendedRead(it) => Some(ReadOp::Extended(it)),
                    _ => None,
                });
                Wire::MultiRead(ops.collect::<Option<_>>()?)
            }
            Self::Sync { path } => Wire::Sync(path_only(path)),
            Self::Ping => Wire::Ping,
            Self::AddWatch { path, recursive } => Wire::AddWatch(request::AddWatch {
                path: path.to_string(),
                mode: i32::from(*recursive),
            }),
            Self::RemoveWatches { path, which } => Wire::RemoveWatches(request::WatchesOfType {
                path: path.to_string(),
                watcher_type: which.code(),
            }),
            Self::SetWatches {
                since,
                data,
                exist,
                child,
                persistent,
                recursive,
            } => {
                let list = |paths: &[Path]| paths.iter().map(|path| path.to_string()).collect();
                Wire::SetWatches2(request::SetWatches2 {
                    relative_zxid: Zxid(*since),
                    data: list(data),
                    exist: list(exist),
                    child: list(child),
                    persistent: list(persistent),
                    persistent_recursive: list(recursive),
                })
            }
            Self::CloseSession => Wire::CloseSession,
            Self::Authenticate { .. } | Self::Other { .. } => return None,
        })
    }

    /// The kind of create that makes such a znode; whether it is answered with a stat is left open.
    fn to_create(&self) -> Option<Wire> {
        let Self::Create {
            path,
            data,
            kind,
            acl,
            ..
        } = self
        else {
            return None;
        };
        let create = request::Create {
            path: path.to_string(),
            data: data.0.clone(),
            acl: acl.clone().unwrap_or_else(|| vec![AclEntry::open()]),
            flags: kind.flags(),
        };
        Some(match *kind {
            CreateKind::Ttl { ms } | CreateKind::TtlSequential { ms } => {
                Wire::CreateTtl(request::CreateTtl {
                    path: create.path,
                    data: create.data,
                    acl: create.acl,
                    flags: create.flags,
                    ttl_ms: ms,
                })
            }
            CreateKind::Container => Wire::CreateContainer(create),
            _ => Wire::Create(create),
        })
    }
}

impl CreateKind {
    /// The number on the wire.
    #[must_use]
    pub fn flags(self) -> i32 {
        match self {
            Self::Persistent => 0,
            Self::Ephemeral => 1,
            Self::PersistentSequential => 2,
            Self::EphemeralSequential => 3,
            Self::Container => 4,
            Self::Ttl { .. } => 5,
            Self::TtlSequential { .. } => 6,
        }
    }
}

impl WatchList {
    /// The number on the wire.
    fn code(self) -> i32 {
        match self {
            Self::Children => 1,
            Self::Data => 2,
            Self::Any => 3,
            Self::Persistent => 4,
            Self::Recursive => 5,
        }
    }
}

impl Reply {
    /// From an answer's body.
    #[must_use]
    pub fn of_wire(response: Response<'_>) -> Self {
        match response {
            Response::Empty
            | Response::Proof
            | Response::WatchAdded
            | Response::Identities(_)
            | Response::Sasl(_) => Self::Nothing,
            Response::Path(path) => Self::Path(path.into()),
            Response::PathStat { path, stat } => {
                let path = path.into();
                Self::Created { path, stat }
            }
            Response::Stat(stat) => Self::Stat(stat),
            Response::Data { data, stat } => {
                let data = Data(data.map(|data| data.into_owned().into()));
                Self::Data { data, stat }
            }
            Response::Acl { acl, stat } => Self::Acl { acl, stat },
            Response::Strings(names) => Self::Children {
                names: names.into_iter().map(Path::from).collect(),
                stat: None,
            },
            Response::Children { children, stat } => Self::Children {
                names: children.into_iter().map(Path::from).collect(),
                stat: Some(stat),
            },
            Response::Count(count) => Self::Count(count),
            Response::Listed(it) => Self::Listed(it),
            Response::Paginated(it) => Self::Paginated(it),
            Response::Page(it) => Self::Page(it),
            Response::Changes(it) => Self::Changes(it),
            Response::Multi(results) => {
                Self::Results(results.into_iter().map(PartResult::of_wire).collect())
            }
        }
    }
}

impl PartResult {
    fn of_wire(result: MultiResult<'_>) -> Self {
        Self::Done(Reply::of_wire(match result {
            MultiResult::Create { path } => Response::Path(path),
            MultiResult::Create2 { path, stat } => Response::PathStat { path, stat },
            MultiResult::Delete | MultiResult::Check => Response::Empty,
            MultiResult::SetData(stat) => Response::Stat(stat),
            MultiResult::GetData { data, stat } => Response::Data { data, stat },
            MultiResult::GetChildren { children } => Response::Strings(children),
            MultiResult::Extended(_, answer) => answer,
            MultiResult::Refused(_, code) => return Self::Failed(code.code()),
            MultiResult::Error(code) => return Self::Failed(code.map_or(0, ErrorCode::code)),
        }))
    }
}
