//! What a server is asked that it answers by itself.

use quorate_protocol::request::SetWatches2;
use quorate_protocol::{ErrorCode, Response};
use quorate_state::{Query, WatchKind, WatcherType};

use super::Disconnect;

/// A request that one server answers by itself.
#[derive(Debug)]
pub enum LocalRequest {
    /// A read, and the watch it leaves behind.
    Read {
        query: Query,
        watch: bool,
    },
    /// An answer that needs nothing but its turn: ping, auth, whoAmI, sync after its barrier.
    Known(Response<'static>),
    /// The text and stat of `/zookeeper/config`, whoever may read it: what a reconfig is answered
    /// with.
    Configuration,
    /// The end of a session that only this server knows.
    Closed,
    /// A refusal that needs nothing but its turn.
    Refused(ErrorCode),
    /// As [`LocalRequest::Refused`], and the connection ends.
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
    /// A first part of [`LocalRequest::SetWatches`], which is not answered.
    SetWatchesPart(Box<SetWatches2>),
}

impl LocalRequest {
    /// Whether giving it can take milliseconds though little was asked and little is answered. Such an
    /// answer is never given while a command is applied: whoever waits for it would keep all others
    /// waiting.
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

    /// Whether its answer may be much longer than what was asked.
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
