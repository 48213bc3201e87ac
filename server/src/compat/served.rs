//! The released functions that take or return [`Services`].

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::services::Services;
use crate::admin::four_letter::{self, Word};
use crate::admin::metrics::prometheus::{self, Wanted};
use crate::admin::samples::{Sample, Sampler};
use crate::admin::visitor::Visitor;
#[cfg(feature = "http")]
use crate::admin::{handle::AdminHandle, port::AdminPort};
use crate::clients::listener::ClientPort;
use crate::server::Server;
use crate::serving::health::Facts;
use crate::serving::kv_client::KvClient;
use crate::system::random::Randomness;

impl Server {
    /// Returns the parts of this server, which the admin port and the etcd API are served from.
    pub fn services(&self) -> &Arc<Services> {
        self.node_view.get_or_init(|| Services::of(&self.node))
    }
}

#[cfg(feature = "http")]
impl AdminPort {
    /// Serves requests from `server` from now on. Call it once the server has started.
    pub fn serves(&self, server: &Arc<Services>) {
        self.attach(
            Arc::clone(server).into_node(),
            Arc::<Services>::clone(server),
        );
    }
}

#[cfg(feature = "http")]
impl AdminHandle {
    /// Returns the parts of the running server.
    ///
    /// # Errors
    ///
    /// The reason why no server is running.
    pub fn services(&self) -> Result<Arc<Services>, &'static str> {
        let view = self.view()?;
        Ok(view
            .downcast()
            .expect("only `AdminPort::serves` attaches a view"))
    }
}

/// Returns the response to a four-letter word, or `None` if `stmk` still lacks its `number`.
pub fn answer(server: &Services, word: Word, number: Option<i64>) -> Option<String> {
    let node = server.node();
    let response = four_letter::respond(&node, &Visitor::default(), word, number);
    // A temporary node has only a copy of the mask.
    if let (Cow::Owned(node), Word::Stmk) = (node, word) {
        server.trace_mask.store(node.trace_mask.get(), Relaxed);
    }
    response
}

/// Renders the metrics of a server. It reads `/proc` and the state, so call it on a thread that may block.
pub fn render(server: &Services, wanted: &Wanted) -> String {
    prometheus::page(&server.node(), &Visitor::default(), wanted)
}

/// Like [`render`], but names no znode or key, for readers who may not be allowed to see them.
pub fn render_without_paths(server: &Services, wanted: &Wanted) -> String {
    prometheus::page_without_paths(&server.node(), wanted)
}

impl Sampler {
    /// Returns the server's activity since the previous call, or `None` on the first call.
    pub fn look(&mut self, server: &Services) -> Option<Sample> {
        self.sample(&server.node())
    }
}

impl Facts {
    /// Examines a running server. Takes less than a second, whatever state it is in.
    pub async fn of(server: &Services) -> Self {
        Self::gather(&server.node()).await
    }
}

impl ClientPort {
    /// Creates the client port of `server`.
    pub fn new(server: Arc<Services>, randomness: Arc<dyn Randomness>) -> Self {
        Self::of(server.into_node(), randomness)
    }
}

impl KvClient {
    /// Registers a connection from `address` with `server`.
    pub fn new(server: Arc<Services>, address: IpAddr) -> Self {
        Self::connect(server.into_node(), address)
    }
}
