//! Carries requests between the layers above consensus on different servers.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Consensus;
use crate::peers::{ExtraRequest, ExtraResponse, ServiceError};

pub(crate) type Handler = Box<
    dyn Fn(ExtraRequest) -> BoxFuture<'static, Result<ExtraResponse, ServiceError>> + Send + Sync,
>;

/// Encoded as an empty map, so that a later release can add fields.
#[derive(Serialize)]
pub(super) struct NoFields {}

impl Consensus {
    /// Sets the handler for the peers' requests. Only the first call has an effect.
    pub(crate) fn serve_extra(&self, handler: Handler) {
        self.extra.set(handler).ok();
    }

    /// Sends a request to every other member. The response is `None` from one that is down or does not know the request.
    pub(crate) async fn ask_others_extra<A: DeserializeOwned>(
        &self,
        name: &str,
        timeout: Duration,
    ) -> Vec<(u64, Option<A>)> {
        self.ask_others_with(name, &NoFields {}, timeout).await
    }

    /// Like [`Consensus::ask_others_extra`], for a request with fields.
    pub(crate) async fn ask_others_with<A: DeserializeOwned>(
        &self,
        name: &str,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Vec<(u64, Option<A>)> {
        let ask = |server| async move {
            let response = self.peers.ask_extra(server, name, request, timeout);
            (server, response.await.ok())
        };
        let asked: Vec<_> = self.raft.view().others().into_iter().map(ask).collect();
        join_all(asked).await
    }
}
