//! Tracks the locks that are held or awaited through a client.
//!
//! While there is one, the session confirms its lease on ZooKeeper with writes, and leaves a silent server early.
//! The table has one entry for each path in use.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::request_queue::RequestQueue;

#[derive(Debug, Default)]
pub(crate) struct LocksInUse(Mutex<BTreeMap<String, Entry>>);

#[derive(Debug)]
struct Entry {
    users: usize,
    slots: Arc<Semaphore>,
}

impl LocksInUse {
    pub(crate) fn any(&self) -> bool {
        !self.0.lock().is_empty()
    }
}

/// Marks a lock as held or awaited until it is dropped.
#[derive(Debug)]
pub struct LockUse {
    queue: Arc<RequestQueue>,
    path: String,
    slots: Arc<Semaphore>,
}

impl LockUse {
    /// The first user of `path` sets its number of `slots`.
    pub(crate) fn new(queue: &Arc<RequestQueue>, path: String, slots: usize) -> Self {
        let mut paths = queue.locks.0.lock();
        let entry = paths.entry(path.clone()).or_insert_with(|| Entry {
            users: 0,
            slots: Arc::new(Semaphore::new(slots)),
        });
        entry.users += 1;
        let slots = Arc::clone(&entry.slots);
        drop(paths);
        queue.keep_lease();
        let queue = Arc::clone(queue);
        Self { queue, path, slots }
    }

    /// Waits in FIFO order for one of the slots that all users of the path share. Calls `on_wait` if none is free.
    pub async fn slot(&self, on_wait: impl FnOnce()) -> Option<OwnedSemaphorePermit> {
        if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
            return Some(slot);
        }
        on_wait();
        Arc::clone(&self.slots).acquire_owned().await.ok()
    }
}

impl Drop for LockUse {
    fn drop(&mut self) {
        self.queue.let_lease_go();
        let mut paths = self.queue.locks.0.lock();
        match paths.get_mut(&self.path) {
            Some(entry) if entry.users > 1 => entry.users -= 1,
            _ => drop(paths.remove(&self.path)),
        }
    }
}
