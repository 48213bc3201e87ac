//! Refusals as etcd's clients know them: they compare the code and the text.

use quorate_server::serving::kv::KvError;
use quorate_server::traffic::LimitExceeded;
use quorate_state::kv::Error;
use tonic::{Code, Status};

pub(crate) fn etcd(code: Code, text: impl std::fmt::Display) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

pub(crate) fn no_leader() -> Status {
    etcd(Code::Unavailable, "no leader")
}

pub(crate) fn stopped() -> Status {
    etcd(Code::Unavailable, "server stopped")
}

pub(crate) fn too_large() -> Status {
    etcd(Code::InvalidArgument, "request is too large")
}

/// A stream ends with `Unavailable`, the code after which etcd's clients resume their watches and keep-alives.
fn exhausted(is_stream: bool) -> Code {
    match is_stream {
        true => Code::Unavailable,
        false => Code::ResourceExhausted,
    }
}

pub(crate) fn low_memory(shortage: impl std::fmt::Display, is_stream: bool) -> Status {
    Status::new(exhausted(is_stream), format!("quorate: {shortage}"))
}

pub(crate) fn over_budget(is_stream: bool) -> Status {
    Status::new(
        exhausted(is_stream),
        "quorate: this connection has used its share of the server's memory budget (quorate.memoryBudgetBytes): read pending \
         responses, reduce concurrency or request fewer keys, and retry",
    )
}

pub(crate) fn limited(exceeded: &LimitExceeded) -> Status {
    let advice = match exceeded.is_rate() {
        true => "send fewer or smaller requests, or ask an operator to raise the limit",
        false => "use less, or ask an operator to raise the limit",
    };
    Status::resource_exhausted(format!("quorate: {exceeded}: {advice}"))
}

pub(crate) fn refused(error: Error) -> Status {
    use Error::*;
    let code = match error {
        EmptyKey | KeyNotFound | TooManyOps | DuplicateKey | NoUser | EmptyRole
        | InvalidAuthChange => Code::InvalidArgument,
        Compacted | FutureRevision | LeaseTooLong => Code::OutOfRange,
        LeaseNotFound => Code::NotFound,
        LeaseExists | NoRootUser | NoRootRole | UserExists | UserNotFound | RoleExists
        | RoleNotFound | RoleNotGranted | PermissionNotGranted => Code::FailedPrecondition,
        PermissionDenied => Code::PermissionDenied,
        InvalidToken => Code::Unauthenticated,
        NoSpace => Code::ResourceExhausted,
        NotOpen => Code::Unavailable,
        AnswerTooLarge => return Status::resource_exhausted(format!("quorate: {error}")),
        Importing => return Status::unavailable(format!("quorate: {error}")),
        NotEmpty | ImportReplaced | ImportOutOfOrder => {
            return Status::failed_precondition(error.to_string());
        }
    };
    etcd(code, error)
}

pub(crate) fn failed(error: KvError) -> Status {
    match error {
        KvError::Refused(error) => refused(error),
        KvError::DiskFull => refused(Error::NoSpace),
        KvError::Busy => etcd(Code::ResourceExhausted, "too many requests"),
        KvError::TimedOut => etcd(Code::Unavailable, "request timed out"),
        KvError::Unknown => etcd(
            Code::Unavailable,
            "request timed out, possibly due to previous leader failure",
        ),
        KvError::NotOpen(why) => {
            Status::unavailable(format!("quorate: the etcd API is not available yet: {why}"))
        }
        KvError::OutOfService(why) => {
            Status::unavailable(format!("quorate: out of service: {why}"))
        }
    }
}

/// As gRPC for Go writes it, which is how clients and dashboards have it.
pub(crate) fn name_of(code: Code) -> &'static str {
    const NAMES: [&str; 17] = [
        "OK",
        "Canceled",
        "Unknown",
        "InvalidArgument",
        "DeadlineExceeded",
        "NotFound",
        "AlreadyExists",
        "PermissionDenied",
        "ResourceExhausted",
        "FailedPrecondition",
        "Aborted",
        "OutOfRange",
        "Unimplemented",
        "Internal",
        "Unavailable",
        "DataLoss",
        "Unauthenticated",
    ];
    NAMES.get(code as usize).copied().unwrap_or("Unknown")
}
