//! What servers tell each other about their clients: whether any writes interactively, and who uses what.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};

use super::services::Services;
use super::{locks, stalls};
use crate::consensus::extended_writes::ADVANCES;
use crate::consensus::progress::CAN_SERVE;
use crate::peers::{ExtraRequest, ExtraResponse, ServiceError};
use crate::system::tasks;
use crate::traffic::Usage;

/// The names of the requests, which are part of the peer protocol.
const WRITERS: &str = "writers";
const USAGE: &str = "usage";
/// Whether a server can apply version 4 of the command format.
pub(super) const EXTENDED_REQUESTS: &str = "extended-kv-requests";

/// How often a server with bulk writers polls its peers.
const WRITERS_INTERVAL: Duration = Duration::from_millis(250);
const WRITERS_TIMEOUT: Duration = Duration::from_millis(500);
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Writers {
    has_interactive: bool,
}

impl Services {
    /// Reports the busiest clients and namespaces of the whole ensemble, with their rates in the last second.
    pub async fn usage(self: &Arc<Self>) -> Usage {
        let peers = self
            .consensus
            .ask_others_extra::<Usage>(USAGE, USAGE_TIMEOUT);
        let (own, peers) = tokio::join!(Arc::clone(self).own_usage(), peers);
        let peers = peers.into_iter().map(|(server, usage)| {
            usage.unwrap_or_else(|| Usage {
                missing_servers: vec![server],
                ..Usage::default()
            })
        });
        Usage::merged(peers.chain([own]))
    }

    async fn own_usage(self: Arc<Self>) -> Usage {
        let counted = tasks::blocking(move || {
            let now_us = self.clock.monotonic_us();
            let traffic = self.traffic();
            traffic.usage(|count| self.replica.inspect_watches(count), now_us)
        });
        counted.await.unwrap_or_default()
    }
}

/// Serves the peers' requests, and polls the peers while this server has bulk writers. Runs until it is dropped.
pub(crate) async fn run(server: Arc<Services>) {
    // Weak, because the server owns its consensus.
    let weak = Arc::downgrade(&server);
    server.consensus.serve_extra(Box::new(move |request| {
        let server = weak.upgrade();
        async move { answer(server.ok_or_else(|| request.unknown())?, request).await }.boxed()
    }));
    let fairness = &server.traffic().fairness;
    loop {
        fairness.bulk_write().await;
        let peers = server
            .consensus
            .ask_others_extra(WRITERS, WRITERS_TIMEOUT)
            .await;
        let mut writers = peers.into_iter().filter_map(|(_, writers)| writers);
        if writers.any(|writers: Writers| writers.has_interactive) {
            fairness.on_interactive_peer(server.clock.monotonic_us());
        }
        tokio::time::sleep(WRITERS_INTERVAL).await;
    }
}

async fn answer(
    server: Arc<Services>,
    request: ExtraRequest,
) -> Result<ExtraResponse, ServiceError> {
    match request.name() {
        WRITERS => {
            let now_us = server.clock.monotonic_us();
            let has_interactive = server.traffic().fairness.has_interactive(now_us);
            ExtraResponse::new(&Writers { has_interactive })
        }
        CAN_SERVE => ExtraResponse::new(&stalls::can_serve(&server).await),
        USAGE => ExtraResponse::new(&server.own_usage().await),
        EXTENDED_REQUESTS | ADVANCES => ExtraResponse::new(&true),
        locks::LOCK_HISTORY => locks::answer(&server, &request).await,
        _ => Err(request.unknown()),
    }
}
