//! A session with an ensemble, over however many connections.

pub(crate) mod core;
pub(crate) mod job_session;
pub(crate) mod keeper;
pub(crate) mod lease;
pub(crate) mod lock_use;
pub(crate) mod request_queue;
pub(crate) mod state;
pub(crate) mod task;
pub(crate) mod ticket;
#[cfg(unix)]
pub(crate) mod ticket_file;
#[cfg(unix)]
pub(crate) mod ticket_lock;
mod window;
