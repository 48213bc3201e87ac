//! The state that all visits share.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_server::admin::handle::AdminHandle;
use tokio::sync::Semaphore;

use crate::activity::Activity;
use crate::host::Host;
use crate::logins::Logins;
use crate::past::{LOOK, Past};

pub(crate) struct Console {
    pub(crate) handle: AdminHandle,
    pub(crate) host: Box<dyn Host>,
    /// Browsers keep cookies by host, and one may have several servers.
    pub(crate) cookie: String,
    pub(crate) logins: Logins,
    pub(crate) past: Mutex<Past>,
    pub(crate) activity: Activity,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) views: Semaphore,
}

/// Keeps the console's [`Past`] up to date, until the console is dropped.
pub(crate) async fn keep_past(console: Weak<Console>) {
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(console) = console.upgrade() else {
            return;
        };
        if let Ok(server) = console.handle.node() {
            console.past.lock().look(&server);
        }
    }
}
