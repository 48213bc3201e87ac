//! How much memory clients may take up, all of them together.
//!
//! `ReceiveBudget` is for long requests on their way in, `ProposalBudget` for commands on their way through
//! the log, `SendBudget` for replies and events that clients have not read. What one connection may have of
//! each is bounded by its outbox.

pub(crate) mod buffers;
mod proposals;
mod receive;
mod send;

use std::pin::Pin;

use tokio::sync::{AcquireError, OwnedSemaphorePermit};

pub(crate) use self::proposals::{Admission, ProposalBudget};
pub(crate) use self::receive::{LONG_REQUEST_BYTES, ReceiveBudget, Reservation};
pub(crate) use self::send::SendBudget;

/// A place among those who wait for room. It is kept for as long as this is.
type Asked =
    Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>;
