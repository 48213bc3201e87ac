//! What this process holds, so that whoever waits for itself is told.
//!
//! For words only: nothing is decided by it. A guard is listed until it is dropped; by the path of its znode, whose
//! name no other has, in any ensemble.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The lock's path and the holder's identity, by the path of the holder's znode.
static HELD: Mutex<BTreeMap<String, (String, String)>> = Mutex::new(BTreeMap::new());

/// The entry of a guard, for as long as that lives.
pub(crate) struct Entry(String);

impl Entry {
    pub(crate) fn new(node: &str, path: &str, identity: &str) -> Self {
        let whose = (path.to_owned(), identity.to_owned());
        HELD.lock().insert(node.to_owned(), whose);
        Self(node.to_owned())
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        HELD.lock().remove(&self.0);
    }
}

/// Whether a guard in this process holds this znode.
pub(crate) fn is_held(node: &str) -> bool {
    HELD.lock().contains_key(node)
}

/// Whether a holder of this identity at this path is a guard in this process.
pub(crate) fn is_holder(path: &str, identity: &str) -> bool {
    let held = HELD.lock();
    let mut held = held.values();
    held.any(|(at, whose)| at == path && whose == identity)
}

/// For the log of whoever waits.
pub(crate) fn tell(path: &str) {
    tracing::warn!(
        path,
        "waiting for a lock that this process already holds; drop its guard to avoid a deadlock"
    );
}
