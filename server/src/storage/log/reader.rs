//! Who reads the log in order, as a leader does for each follower. What it has yet to read stays in memory, within
//! [`LogOptions::cache_bytes_max`](super::LogOptions::cache_bytes_max).

use std::sync::Arc;

use super::Log;

/// A position in a log, until it is dropped.
#[derive(Debug)]
pub(crate) struct Reader {
    log: Arc<Log>,
    number: u64,
}

impl Reader {
    pub(crate) fn new(log: Arc<Log>, index: u64) -> Self {
        let mut inner = log.shared.inner.lock();
        let readers = &mut inner.view.readers;
        let number = readers.last_key_value().map_or(0, |(last, _)| last + 1);
        readers.insert(number, index);
        drop(inner);
        Self { log, number }
    }

    /// Entries below `index` are no longer expected to be asked for.
    pub(crate) fn move_to(&self, index: u64) {
        let mut inner = self.log.shared.inner.lock();
        inner.view.readers.insert(self.number, index);
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut inner = self.log.shared.inner.lock();
        inner.view.readers.remove(&self.number);
    }
}
