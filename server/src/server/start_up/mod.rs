//! The parts of a start that do not depend on the server's data. `bootstrap::start` has the rest.

pub(crate) mod check;
mod error;
pub(crate) mod peer_port;

pub use self::error::StartError;
