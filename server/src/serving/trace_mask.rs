//! The value that the `gtmk` and `stmk` commands show and set. It traces nothing.
//!
//! The released view of a server has the mask as a plain `AtomicI64` field, which cannot be shared. So once that view exists, its
//! field is the mask.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// ZooKeeper's default trace mask, 306 in decimal.
pub const TRACE_MASK_DEFAULT: i64 = 0o462;

/// A value that contains a server's trace mask.
pub(crate) trait MaskHolder: Send + Sync + 'static {
    fn mask(&self) -> &AtomicI64;
}

pub(crate) struct TraceMask {
    /// Used while there is no holder.
    own: AtomicI64,
    /// Weak, because the holder owns the server's parts, including this one.
    holder: Mutex<Option<Weak<dyn MaskHolder>>>,
}

impl TraceMask {
    pub(crate) fn new(mask: i64) -> Self {
        Self {
            own: AtomicI64::new(mask),
            holder: Mutex::new(None),
        }
    }

    pub(crate) fn with<T>(&self, access: impl FnOnce(&AtomicI64) -> T) -> T {
        let slot = self.holder.lock();
        match slot.as_ref().and_then(Weak::upgrade) {
            Some(holder) => access(holder.mask()),
            None => access(&self.own),
        }
    }

    pub(crate) fn get(&self) -> i64 {
        self.with(|mask| mask.load(Relaxed))
    }

    pub(crate) fn set(&self, value: i64) {
        self.with(|mask| mask.store(value, Relaxed));
    }

    /// Copies the mask into `holder`, and uses that copy from now on. Call it at most once.
    pub(crate) fn move_to<H: MaskHolder>(&self, holder: &Arc<H>) {
        let weak: Weak<H> = Arc::downgrade(holder);
        let mut slot = self.holder.lock();
        holder.mask().store(self.own.load(Relaxed), Relaxed);
        *slot = Some(weak);
    }
}
