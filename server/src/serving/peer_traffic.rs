//! What servers tell each other about their clients: whether any writes interactively, and who uses what.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};

use super::admission::Service;
use super::locks;
use super::node::Node;
use crate::health::messages::{Message, NoFields};
use crate::peers::{ExtraResponse, ServiceError};
use crate::system::tasks;
use crate::traffic::Usage;

/// How often a server with bulk writers polls its peers.
const WRITERS_INTERVAL: Duration = Duration::from_millis(250);
const WRITERS_TIMEOUT: Duration = Duration::from_millis(500);
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Writers {
    has_interactive: bool,
}

impl Node {
    /// Reports the busiest clients and namespaces of the whole ensemble, with their rates in the last second.
    pub async fn usage(self: &Arc<Self>) -> Usage {
        let peers = self
            .health
            .broadcast::<Usage>(Message::Usage(NoFields {}), USAGE_TIMEOUT);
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
            let traffic = &self.traffic;
            traffic.usage(|count| self.replica.inspect_watches(count), now_us)
        });
        counted.await.unwrap_or_default()
    }
}

/// Serves the peers' requests, and polls the peers while this server has bulk writers. Runs until it is dropped.
pub(crate) async fn run(server: Arc<Node>) {
    // Weak, because the server owns its `Health`.
    let weak = Arc::downgrade(&server);
    server.health.set_message_handler(Box::new(move |message| {
        let server = weak.upgrade();
        async move { answer(server.ok_or_else(|| message.unhandled())?, message).await }.boxed()
    }));
    let fairness = &server.traffic.fairness;
    loop {
        fairness.bulk_write().await;
        let peers = server
            .health
            .broadcast(Message::Writers(NoFields {}), WRITERS_TIMEOUT)
            .await;
        let mut writers = peers.into_iter().filter_map(|(_, writers)| writers);
        if writers.any(|writers: Writers| writers.has_interactive) {
            fairness.on_interactive_peer(server.clock.monotonic_us());
        }
        tokio::time::sleep(WRITERS_INTERVAL).await;
    }
}

async fn answer(server: Arc<Node>, message: Message) -> Result<ExtraResponse, ServiceError> {
    match message {
        Message::Writers(_) => {
            let now_us = server.clock.monotonic_us();
            let has_interactive = server.traffic.fairness.has_interactive(now_us);
            ExtraResponse::new(&Writers { has_interactive })
        }
        Message::CanServe(_) => ExtraResponse::new(&match server.admission() {
            Ok(Service::Full) => server.readiness.progress.probe().await,
            _ => None,
        }),
        Message::Usage(_) => ExtraResponse::new(&server.own_usage().await),
        Message::LockHistory(query) => {
            ExtraResponse::new(&locks::own_history(&server, query).await)
        }
        // `Health` serves these itself.
        Message::Vitals(_) | Message::Echo(_) => Err(message.unhandled()),
    }
}
