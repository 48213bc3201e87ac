//! Detects a call that would wait for a lock that its own caller holds, which is a deadlock.
//!
//! The environment names the sessions of the enclosing locks, and the servers say whether those still hold this one. A
//! process that has outlived its lock, or that uses another ensemble, therefore waits as usual.

use quorate_client::SessionId;

use super::line;
use crate::online::verb::*;

/// The sessions of all enclosing locks, separated by spaces.
pub(super) const VARIABLE: &str = "QUORATE_LOCK_CHAIN";

/// Returns the value of [`VARIABLE`] for a command that runs under a lock of `session`.
pub(super) fn chain(session: SessionId) -> String {
    match std::env::var(VARIABLE) {
        Ok(outer) => format!("{outer} {session}"),
        Err(_) => session.to_string(),
    }
}

/// Returns true if enclosing locks hold the lock at `path`, or all of its permits.
pub(super) async fn is_held_by_caller(client: &Client, path: &str) -> bool {
    let Ok(chain) = std::env::var(VARIABLE) else {
        return false;
    };
    // The acquisition reports what is wrong with the path.
    let Ok(lock) = line::read(client, path).await else {
        return false;
    };
    let sessions = lock
        .holders
        .iter()
        .filter_map(|it| SessionId::new(it.session));
    let own = sessions.filter(|session| chain.split(' ').any(|it| it == session.to_string()));
    own.count() >= lock.record.and_then(|it| it.limit).unwrap_or(1)
}
