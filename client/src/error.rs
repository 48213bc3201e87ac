//! Errors of requests: the cause, and whether the request was applied.
//!
//! Every error names the operation and the path and, in a transaction, the index of the failed operation. After a
//! failed write, [`Error::outcome`] reports whether the write was applied.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{ErrorCode, PathError};

use crate::sasl::LoginFault;

/// The operation and path that an error is about.
#[derive(Clone, PartialEq, Eq)]
pub struct Target {
    operation: &'static str,
    path: Arc<str>,
    index: Option<usize>,
    /// Whether the operation modifies state.
    is_write: bool,
}

impl Target {
    pub(crate) fn read(operation: &'static str, path: &str) -> Self {
        Self {
            operation,
            path: path.into(),
            index: None,
            is_write: false,
        }
    }

    pub(crate) fn write(operation: &'static str, path: &str) -> Self {
        Self {
            is_write: true,
            ..Self::read(operation, path)
        }
    }

    pub(crate) fn at(mut self, index: usize) -> Self {
        self.index = Some(index);
        self
    }

    /// Returns the name of the operation, such as `create`, `get` or `commit`.
    pub fn operation(&self) -> &'static str {
        self.operation
    }

    /// The path, as the caller gave it. Empty for operations that have none.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the zero-based index of the failed operation within a transaction.
    pub fn index(&self) -> Option<usize> {
        self.index
    }

    pub(crate) fn is_write(&self) -> bool {
        self.is_write
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.operation)?;
        if !self.path.is_empty() {
            write!(f, " {}", self.path)?;
        }
        if let Some(index) = self.index {
            write!(f, " (operation {index} of the transaction)")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Describes why a request was rejected. For a create, the missing znode is the parent.
fn refusal(target: &Target, reason: Reason) -> String {
    match reason {
        Reason::NoNode if target.operation == "create" => {
            "its parent does not exist: create it with `ensure_path`, or use \
             `create_chroot(true)` if the chroot is missing"
                .to_owned()
        }
        reason => reason.to_string(),
    }
}

/// Whether a write was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The write was not applied and never will be.
    NotApplied,
    /// The write was applied.
    Applied,
    /// The write may have been applied, typically because the connection was lost before the
    /// response. Read the znode to find out, or use
    /// [`Create::protected`](crate::operation::Create::protected) or `idempotent`.
    Unknown,
}

impl Outcome {
    /// Returns the value used in metric labels and span fields.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::NotApplied => "not_applied",
            Self::Applied => "applied",
            Self::Unknown => "unknown",
        }
    }
}

/// Why a server rejected a request. The request was not applied, unless the variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The znode, or the parent of one to create, does not exist.
    #[error("no such znode")]
    NoNode,
    /// The znode to create exists.
    #[error("the znode exists already")]
    NodeExists,
    /// The znode's version differs from the expected version.
    #[error("the znode has another version")]
    BadVersion,
    /// The znode to delete has children.
    #[error("the znode has children")]
    NotEmpty,
    /// The znode's ACL does not grant this connection the required permission.
    #[error(
        "permission denied by the znode's ACL: authenticate as an identity that the ACL allows"
    )]
    NoAuth,
    /// An ephemeral znode cannot have children.
    #[error("the parent is ephemeral, and cannot have children")]
    NoChildrenForEphemerals,
    /// The ACL is empty or has an invalid entry.
    #[error("the ACL is empty or has an invalid entry")]
    InvalidAcl,
    /// A path, mode, TTL or reconfiguration is not valid, or the znode may not be deleted.
    #[error("the server rejected the arguments as invalid")]
    BadArguments,
    /// A hard quota would be exceeded.
    #[error("a quota of the tree would be exceeded")]
    QuotaExceeded,
    /// A write was sent to a read-only server.
    #[error("the server is read-only because it is partitioned from the quorum")]
    NotReadOnly,
    /// The connection has no watch of that type on the path.
    #[error("there is no such watch")]
    NoWatcher,
    /// Reconfiguration is disabled (`reconfigEnabled`).
    #[error("reconfiguration is disabled: set reconfigEnabled=true on the servers")]
    ReconfigDisabled,
    /// Another reconfiguration is in progress.
    #[error("another reconfiguration is in progress: retry when it has finished")]
    ReconfigInProgress,
    /// No quorum of the proposed configuration is connected and in sync.
    #[error("no quorum of the new configuration is in sync")]
    NewConfigNoQuorum,
    /// The server does not implement this operation.
    #[error("the server does not support this operation")]
    Unimplemented,
    /// The server could not decode the request.
    #[error("the server could not decode the request")]
    Unreadable,
    /// The server throttled the request because it was queued too long.
    #[error("the server is too busy: try again later")]
    Throttled,
    /// This operation was rolled back or skipped because another operation in the transaction
    /// failed.
    #[error("rolled back because another operation in the transaction failed")]
    RolledBack,
    /// The response to a listing or a batch of reads would exceed the server's
    /// `quorate.answerBytesMax`.
    #[error(
        "the response would exceed quorate.answerBytesMax: list in pages, or batch fewer reads"
    )]
    AnswerTooLarge,
    /// The server's change history no longer reaches back to the requested zxid.
    #[error(
        "the server's change history no longer reaches back to that zxid: read the current state \
         instead"
    )]
    TooOld,
    /// An internal server error. The request may have been applied.
    #[error("internal server error")]
    ServerFault,
    /// An error code that this crate does not recognize. The request may have been applied.
    #[error("the server returned the unknown error code {0}")]
    Other(i32),
}

impl Reason {
    pub(crate) fn from_code(code: i32) -> Self {
        let Some(code) = ErrorCode::from_code(code) else {
            return Self::Other(code);
        };
        match code {
            ErrorCode::NoNode => Self::NoNode,
            ErrorCode::NodeExists => Self::NodeExists,
            ErrorCode::BadVersion => Self::BadVersion,
            ErrorCode::NotEmpty => Self::NotEmpty,
            ErrorCode::NoAuth => Self::NoAuth,
            ErrorCode::NoChildrenForEphemerals => Self::NoChildrenForEphemerals,
            ErrorCode::InvalidAcl => Self::InvalidAcl,
            ErrorCode::BadArguments => Self::BadArguments,
            ErrorCode::QuotaExceeded => Self::QuotaExceeded,
            ErrorCode::NotReadOnly => Self::NotReadOnly,
            ErrorCode::NoWatcher => Self::NoWatcher,
            ErrorCode::ReconfigDisabled => Self::ReconfigDisabled,
            ErrorCode::ReconfigInProgress => Self::ReconfigInProgress,
            ErrorCode::NewConfigNoQuorum => Self::NewConfigNoQuorum,
            ErrorCode::Unimplemented => Self::Unimplemented,
            ErrorCode::MarshallingError => Self::Unreadable,
            ErrorCode::ThrottledOp => Self::Throttled,
            ErrorCode::RuntimeInconsistency => Self::RolledBack,
            ErrorCode::SystemError => Self::ServerFault,
            ErrorCode::SessionExpired
            | ErrorCode::AuthFailed
            | ErrorCode::SessionMoved
            | ErrorCode::SessionClosedRequireSaslAuth => Self::Other(code.code()),
        }
    }
}

/// Why a request failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server rejected the request.
    #[error("{target}: {}{}", refusal(target, *reason), repeated_text(*.repeated))]
    Refused {
        /// The request that failed.
        target: Target,
        /// Why the server rejected it.
        reason: Reason,
        /// True if this was a retry after a lost response. The first attempt may have been applied,
        /// and may itself be the cause of the rejection.
        repeated: bool,
    },
    /// The path is not a valid znode path. Nothing was sent.
    #[error("{target}: {source}")]
    InvalidPath {
        /// The request that failed.
        target: Target,
        /// The path rule that was violated.
        source: PathError,
    },
    /// The arguments conflict or are out of range. Nothing was sent.
    #[error("{target}: {what}")]
    InvalidArgument {
        /// The request that failed.
        target: Target,
        /// What is wrong with the arguments.
        what: &'static str,
    },
    /// The request exceeds the size limit (`jute.maxbuffer`). Nothing was sent.
    #[error("{target}: the request is {length} bytes, over the limit of {limit} (jute.maxbuffer)")]
    TooLarge {
        /// The request that failed.
        target: Target,
        /// The encoded size of the request in bytes.
        length: usize,
        /// The limit set by
        /// [`ClientBuilder::frame_bytes_max`](crate::ClientBuilder::frame_bytes_max).
        limit: usize,
    },
    /// The connection was lost, or there was none.
    #[error("{target}: no connection{}", sent_text(*.sent))]
    Disconnected {
        /// The request that failed.
        target: Target,
        /// Whether the request had already been sent to a server.
        sent: bool,
    },
    /// The request timed out waiting for a connection. It was not sent.
    #[error("{target}: no connection within {} ms", waited.as_millis())]
    TimedOut {
        /// The request that failed.
        target: Target,
        /// How long it waited.
        waited: Duration,
    },
    /// The session has expired, and its ephemeral znodes are deleted. Every later request fails the
    /// same way, unless the client was built with
    /// [`OnExpiry::NewSession`](crate::OnExpiry::NewSession).
    #[error(
        "{target}: the session has expired{}; create a new client, or use `OnExpiry::NewSession` \
         to start a new session automatically",
        sent_text(*.sent)
    )]
    SessionExpired {
        /// The request that failed.
        target: Target,
        /// Whether the request had already been sent to a server.
        sent: bool,
    },
    /// A server rejected the client's credentials, which ends the session.
    #[error("{target}: authentication failed{}", sent_text(*.sent))]
    AuthFailed {
        /// The request that failed.
        target: Target,
        /// Whether the request had already been sent to a server.
        sent: bool,
    },
    /// The servers granted a session, but the login failed or the servers require one. After
    /// [`LoginFault::Required`], requests can succeed once the client authenticates; any other
    /// fault ends the session.
    #[error("{target}: {fault}{}", sent_text(*.sent))]
    NotLetIn {
        /// The request that failed.
        target: Target,
        /// Whether the request had already been sent to a server.
        sent: bool,
        /// Why the login failed.
        fault: LoginFault,
    },
    /// The client was closed.
    #[error("{target}: the client is closed{}", sent_text(*.sent))]
    Closed {
        /// The request that failed.
        target: Target,
        /// Whether the request had already been sent to a server.
        sent: bool,
    },
    /// The server's response does not match the request. This is a bug; please report it.
    #[error("{target}: invalid response from the server ({what})")]
    BadAnswer {
        /// The request that failed.
        target: Target,
        /// The mismatch.
        what: String,
    },
}

fn repeated_text(repeated: bool) -> &'static str {
    if repeated {
        "; this was a retry, and the first attempt may have been applied"
    } else {
        ""
    }
}

fn sent_text(sent: bool) -> &'static str {
    if sent {
        "; the request had already been sent"
    } else {
        "; the request was not sent"
    }
}

impl Error {
    /// Returns the operation and path of the request that failed.
    pub fn target(&self) -> &Target {
        match self {
            Self::Refused { target, .. }
            | Self::InvalidPath { target, .. }
            | Self::InvalidArgument { target, .. }
            | Self::TooLarge { target, .. }
            | Self::Disconnected { target, .. }
            | Self::TimedOut { target, .. }
            | Self::SessionExpired { target, .. }
            | Self::AuthFailed { target, .. }
            | Self::NotLetIn { target, .. }
            | Self::Closed { target, .. }
            | Self::BadAnswer { target, .. } => target,
        }
    }

    /// Returns the reason if the server rejected the request.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Refused { reason, .. } => Some(*reason),
            _ => None,
        }
    }

    /// Returns true if the server rejected the request for `reason`.
    ///
    /// ```
    /// # use quorate_client::{Client, Error, Reason};
    /// # async fn example(client: &Client) -> Result<(), Error> {
    /// match client.create("/app", b"").await {
    ///     Err(error) if error.is(Reason::NodeExists) => {}
    ///     other => drop(other?),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn is(&self, reason: Reason) -> bool {
        self.reason() == Some(reason)
    }

    /// Returns whether the failed request was applied. A failed read is never [`Outcome::Unknown`],
    /// because it changes nothing.
    pub fn outcome(&self) -> Outcome {
        let unknown = match self {
            Self::Refused {
                reason, repeated, ..
            } => *repeated || matches!(reason, Reason::ServerFault | Reason::Other(_)),
            Self::InvalidPath { .. }
            | Self::InvalidArgument { .. }
            | Self::TooLarge { .. }
            | Self::TimedOut { .. } => false,
            Self::Disconnected { sent, .. }
            | Self::SessionExpired { sent, .. }
            | Self::AuthFailed { sent, .. }
            | Self::NotLetIn { sent, .. }
            | Self::Closed { sent, .. } => *sent,
            // The server reported success, although its response was malformed.
            Self::BadAnswer { .. } => return Outcome::Applied,
        };
        if unknown && self.target().is_write() {
            Outcome::Unknown
        } else {
            Outcome::NotApplied
        }
    }

    /// Returns true if retrying the request on the same client may succeed. Before retrying a
    /// write, check [`Error::outcome`]: it may already have been applied.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Disconnected { .. } | Self::TimedOut { .. } => true,
            Self::Refused { reason, .. } => matches!(
                reason,
                Reason::Throttled | Reason::NotReadOnly | Reason::ReconfigInProgress
            ),
            _ => false,
        }
    }

    /// Marks this error as the failure of a retry whose earlier attempt has an unknown outcome.
    pub(crate) fn after_unknown(mut self) -> Self {
        match &mut self {
            Self::Refused { repeated, .. } => *repeated = true,
            Self::Disconnected { sent, .. }
            | Self::SessionExpired { sent, .. }
            | Self::AuthFailed { sent, .. }
            | Self::NotLetIn { sent, .. }
            | Self::Closed { sent, .. } => *sent = true,
            Self::TimedOut { target, .. } => {
                let target = target.clone();
                return Self::Disconnected { target, sent: true };
            }
            Self::InvalidPath { .. }
            | Self::InvalidArgument { .. }
            | Self::TooLarge { .. }
            | Self::BadAnswer { .. } => {}
        }
        self
    }

    /// Returns true if the request was rejected because of the tree's state. Programs provoke such errors on purpose:
    /// to check whether a znode exists, to create it if absent, or to compare and set.
    pub(crate) fn is_unmet_condition(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                reason: Reason::NoNode | Reason::NodeExists | Reason::BadVersion | Reason::NotEmpty,
                ..
            }
        )
    }

    /// Returns true if the session has ended, so that further requests need a new one.
    pub fn needs_new_session(&self) -> bool {
        match self {
            Self::SessionExpired { .. } | Self::AuthFailed { .. } | Self::Closed { .. } => true,
            Self::NotLetIn { fault, .. } => *fault != LoginFault::Required,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(reason: Reason) -> Error {
        Error::Refused {
            target: Target::write("set", "/a"),
            reason,
            repeated: false,
        }
    }

    #[test]
    fn only_a_write_that_was_sent_may_have_been_applied() {
        for is_write in [false, true] {
            for sent in [false, true] {
                let target = if is_write {
                    Target::write("set", "/a")
                } else {
                    Target::read("get", "/a")
                };
                let expected = if is_write && sent {
                    Outcome::Unknown
                } else {
                    Outcome::NotApplied
                };
                let errors = [
                    Error::Disconnected {
                        target: target.clone(),
                        sent,
                    },
                    Error::SessionExpired {
                        target: target.clone(),
                        sent,
                    },
                    Error::AuthFailed {
                        target: target.clone(),
                        sent,
                    },
                    Error::Closed { target, sent },
                ];
                for error in errors {
                    assert_eq!(error.outcome(), expected, "{error}");
                }
            }
        }
    }

    #[test]
    fn a_rejected_write_is_not_applied_unless_the_cause_is_a_fault_or_unknown() {
        assert_eq!(refused(Reason::BadVersion).outcome(), Outcome::NotApplied);
        assert_eq!(refused(Reason::ServerFault).outcome(), Outcome::Unknown);
        assert_eq!(refused(Reason::Other(-4)).outcome(), Outcome::Unknown);
    }

    #[test]
    fn an_unknown_outcome_stays_unknown_after_a_failed_retry() {
        let target = Target::write("set", "/a");
        let waited = Duration::from_secs(1);
        let errors = [
            refused(Reason::BadVersion),
            Error::TimedOut {
                target: target.clone(),
                waited,
            },
            Error::Disconnected {
                target: target.clone(),
                sent: false,
            },
            Error::Closed {
                target,
                sent: false,
            },
        ];
        for error in errors {
            assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");
            let error = error.after_unknown();
            assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        }
    }

    #[test]
    fn the_message_names_operation_path_and_index() {
        let error = Error::Refused {
            target: Target::write("set", "/a").at(2),
            reason: Reason::BadVersion,
            repeated: false,
        };
        let text = error.to_string();
        for fact in ["set /a", "operation 2", &Reason::BadVersion.to_string()] {
            assert!(text.contains(fact), "{fact} in {text}");
        }
    }

    #[test]
    fn the_expiry_message_explains_how_to_start_a_new_session() {
        let error = Error::SessionExpired {
            target: Target::read("exists", "/locks/x"),
            sent: false,
        };
        let text = error.to_string();
        for fact in [
            "exists /locks/x",
            "expired",
            "not sent",
            "OnExpiry::NewSession",
        ] {
            assert!(text.contains(fact), "{text}");
        }
    }
}
