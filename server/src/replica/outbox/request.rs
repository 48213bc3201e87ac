//! Requests that a server answers locally, without a log entry.

use quorate_protocol::request::SetWatches2;
use quorate_protocol::{ErrorCode, Response};
use quorate_state::{Query, WatchKind, WatcherType};

use super::Disconnect;

/// A request that a server answers locally.
#[derive(Debug)]
pub enum LocalRequest {
    /// A read, which may set a watch.
    Read {
        query: Query,
        watch: bool,
    },
    /// A ready response that only waits for earlier ones: ping, auth, whoAmI, or sync after its
    /// barrier.
    Known(Response<'static>),
    /// The response to a reconfig: the data and stat of `/zookeeper/config`, regardless of its ACL.
    Configuration,
    /// Closes a session that exists only on this server.
    Closed,
    /// An error response that only waits for earlier responses.
    Refused(ErrorCode),
    /// Like [`LocalRequest::Refused`], but also closes the connection.
    RefusedFinally(ErrorCode, Disconnect),
    AddWatch {
        path: String,
        kind: WatchKind,
    },
    CheckWatches {
        path: String,
        kind: WatcherType,
    },
    RemoveWatches {
        path: String,
        kind: WatcherType,
    },
    SetWatches(Box<SetWatches2>),
    /// A non-final part of [`LocalRequest::SetWatches`], which gets no response.
    SetWatchesPart(Box<SetWatches2>),
}

impl LocalRequest {
    /// Returns true if answering can take milliseconds even when the request and response are
    /// small. Such a request is never answered while a command is being applied, because it would
    /// delay all other clients.
    pub(crate) fn is_heavy(&self) -> bool {
        matches!(
            self,
            Self::SetWatches(_)
                | Self::SetWatchesPart(_)
                | Self::Read {
                    query: Query::GetEphemerals { .. }
                        | Query::GetAllChildrenNumber { .. }
                        | Query::MultiRead(_)
                        | Query::Extended(_),
                    ..
                }
        )
    }

    /// Returns true if the response may be much larger than the request.
    pub(crate) fn may_be_large(&self) -> bool {
        matches!(
            self,
            Self::Read {
                query: Query::GetData { .. }
                    | Query::GetAcl { .. }
                    | Query::GetChildren { .. }
                    | Query::GetChildren2 { .. }
                    | Query::GetEphemerals { .. }
                    | Query::MultiRead(_)
                    | Query::Extended(_),
                ..
            }
        )
    }

    pub(crate) fn touches_watches(&self) -> bool {
        match self {
            Self::Read { watch, .. } => *watch,
            Self::Known(_)
            | Self::Closed
            | Self::Configuration
            | Self::Refused(_)
            | Self::RefusedFinally(..) => false,
            Self::AddWatch { .. }
            | Self::CheckWatches { .. }
            | Self::RemoveWatches { .. }
            | Self::SetWatches(_)
            | Self::SetWatchesPart(_) => true,
        }
    }
}
