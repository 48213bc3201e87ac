//! Checks the invariants that every state must satisfy.
//!
//! [`State::audit`] walks the whole state and recomputes everything that is maintained
//! incrementally: totals, digest, indexes and lists. It modifies nothing. Its cost grows with the
//! state, so it is meant for offline tools and tests, not for a running server.

use std::fmt;

use crate::kv::Store;
use crate::sessions::Session;
use crate::state::{State, digest_of_incarnations};

/// A violated invariant and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// The znode or other subject.
    pub place: String,
    /// The violation.
    pub what: String,
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

/// The violations found so far, up to a limit.
pub(crate) struct Flaws {
    found: Vec<Flaw>,
    max: usize,
}

impl Flaws {
    pub(crate) fn add(&mut self, place: &str, what: impl Into<String>) {
        if !self.is_full() {
            self.found.push(Flaw {
                place: place.to_owned(),
                what: what.into(),
            });
        }
    }

    /// Records the violation `what` unless `holds` is true.
    pub(crate) fn check(&mut self, holds: bool, place: &str, what: &str) {
        if !holds {
            self.add(place, what);
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.found.len() >= self.max
    }
}

impl State {
    /// Returns up to `max` violations of these invariants:
    ///
    /// - every ephemeral has a live session and no children; every session lists its ephemerals;
    /// - a znode has one parent, which lists it once; names are unique and resolve to their znodes;
    /// - a parent's creation count is at least its child count, so sequence numbers never repeat,
    ///   and its `pzxid` is no older than any of its children;
    /// - quota usage is tracked exactly where a client has set a quota;
    /// - no zxid is later than the last applied one;
    /// - the totals and the digest match the contents.
    pub fn audit(&self, max: usize) -> Vec<Flaw> {
        let mut flaws = Flaws {
            found: Vec::new(),
            max,
        };
        let tree = self.tree.audit(&self.sessions, self.last_zxid, &mut flaws);
        let mut sessions = 0_u64;
        for session in self.sessions.iter() {
            sessions = sessions.wrapping_add(session.fingerprint());
            let place = format!("session {:#x}", session.id().get());
            let found = self.sessions.get(session.id()).map(Session::id);
            flaws.check(
                found == Some(session.id()),
                &place,
                "lookup by id does not find this session",
            );
            flaws.check(
                session.attached_at <= self.last_zxid,
                &place,
                "it was attached at a zxid later than the last applied one",
            );
        }
        let count = self.sessions.iter().count();
        flaws.check(
            count == self.sessions.len(),
            "sessions",
            "some sessions are duplicated",
        );
        flaws.check(
            sessions == self.sessions.digest(),
            "sessions",
            "the sessions do not match their part of the digest",
        );
        if let Some(flaw) = self.kv().and_then(Store::flaw) {
            flaws.add("key-value store", flaw);
        }
        let digest = tree
            .wrapping_add(self.kv().map_or(0, Store::digest))
            .wrapping_add(sessions)
            .wrapping_add(digest_of_incarnations(&self.incarnations));
        flaws.check(
            digest == self.digest(),
            "digest",
            &format!(
                "the recorded digest is {:#018x}, but the computed digest is {digest:#018x}",
                self.digest()
            ),
        );
        flaws.found
    }
}
