//! What the etcd API counts about its calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use super::SharedTimes;

/// The traffic of the etcd API.
#[derive(Debug, Default)]
pub struct GrpcMetrics {
    /// Bytes of request messages.
    pub received_bytes: AtomicU64,
    /// Bytes of response messages.
    pub sent_bytes: AtomicU64,
    /// By path, and whether the method is unary. Paths are constants, which bounds the table.
    pub(crate) methods: Mutex<BTreeMap<(&'static str, bool), Arc<GrpcMethod>>>,
}

/// The calls of one method.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct GrpcMethod {
    pub started: AtomicU64,
    /// From the start of a unary call until its response is ready.
    pub handling: SharedTimes,
}

impl GrpcMetrics {
    /// Returns the number of calls started, or `None` if this server does not serve the etcd API.
    pub(crate) fn calls(&self) -> Option<u64> {
        let methods = self.methods.lock();
        let started = methods.values().map(|method| method.started.load(Relaxed));
        started.reduce(u64::wrapping_add)
    }

    /// Returns the counters of a method, and exports them from now on.
    pub fn method(&self, path: &'static str, is_unary: bool) -> Arc<GrpcMethod> {
        Arc::clone(self.methods.lock().entry((path, is_unary)).or_default())
    }
}
