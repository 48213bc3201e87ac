//! The error of a view or an action.

use std::fmt;

use axum::http::StatusCode;
use quorate_client::{Error, Outcome, Reason};

use crate::text::escaped;

/// The class of a [`Failure`], which determines the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The request is invalid.
    Usage,
    /// The znode, lock or session does not exist.
    NotFound,
    /// The request conflicts with the current state.
    Conflict,
    /// The visitor lacks permission.
    Denied,
    /// The server cannot serve the request now.
    Unavailable,
}

impl From<Status> for StatusCode {
    fn from(status: Status) -> Self {
        match status {
            Status::Usage => Self::BAD_REQUEST,
            Status::NotFound => Self::NOT_FOUND,
            Status::Conflict => Self::CONFLICT,
            Status::Denied => Self::FORBIDDEN,
            Status::Unavailable => Self::SERVICE_UNAVAILABLE,
        }
    }
}

/// Why a page cannot be shown, or an action has failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub(crate) status: Status,
    pub(crate) message: String,
}

impl Failure {
    /// Creates a failure whose message is shown to the visitor.
    pub fn new(status: Status, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self { status, message }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match (&error, error.reason()) {
            (_, Some(Reason::NoNode)) => Status::NotFound,
            (_, Some(Reason::NodeExists | Reason::BadVersion | Reason::NotEmpty)) => {
                Status::Conflict
            }
            (_, Some(Reason::NoAuth)) => Status::Denied,
            (
                _,
                Some(Reason::InvalidAcl | Reason::BadArguments | Reason::NoChildrenForEphemerals),
            )
            | (
                Error::InvalidPath { .. } | Error::InvalidArgument { .. } | Error::TooLarge { .. },
                _,
            ) => Status::Usage,
            _ => Status::Unavailable,
        };
        let advice = match error.outcome() {
            Outcome::Unknown => {
                ": the outcome is unknown: check whether it was applied before you retry"
            }
            _ => "",
        };
        Self::new(
            status,
            format_args!("{}{advice}", escaped(&error.to_string())),
        )
    }
}

/// Converts any error into a [`Failure`].
pub(crate) trait OrFail<T> {
    fn or_fail(self, status: Status) -> Result<T, Failure>;
}

impl<T, E: fmt::Display> OrFail<T> for Result<T, E> {
    fn or_fail(self, status: Status) -> Result<T, Failure> {
        self.map_err(|error| Failure::new(status, error))
    }
}

/// Creates a [`Failure`] from a [`Status`] and a format string.
macro_rules! failure {
    ($status:ident: $($words:tt)+) => {
        crate::failure::Failure::new(crate::failure::Status::$status, format_args!($($words)+))
    };
}

/// Returns a [`Failure`].
macro_rules! bail {
    ($($failure:tt)+) => {
        return Err(failure!($($failure)+))
    };
}
