//! What can go wrong while measuring. All of it ends a run: one with an error in it has no figure.

use quorate_protocol::{ErrorCode, Xid};

/// An answer that no correct server gives. It ends a comparison, which repeats a run after anything
/// else: servers may fail to keep in touch when the machine is too busy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct WrongAnswer(pub(crate) String);

impl WrongAnswer {
    pub(crate) fn not_due(xid: Xid) -> Self {
        Self(format!("unexpected reply with {xid:?}"))
    }
}

/// An error code as people know it; unknown ones as numbers.
pub(crate) fn code_name(code: i32) -> String {
    ErrorCode::from_code(code).map_or_else(|| code.to_string(), |known| format!("{known:?}"))
}
