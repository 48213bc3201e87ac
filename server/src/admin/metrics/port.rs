//! The HTTP port from which Prometheus takes the metrics: `metricsProvider.httpPort` or `httpsPort`, `/metrics`.
//!
//! Should another program have the port, clients are served all the same, and it is tried again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::prometheus::{self, CONTENT_TYPE, Wanted};
use crate::admin::http::{self, Peer};
use crate::admin::visitor::Visitor;
use crate::security::tls::Credentials;
use crate::serving::node::Node;
use crate::system::network::Stream;
use crate::system::network::tls::PlainClients;
use crate::system::tasks;

/// How long a connection may be silent: longer than the pause between two scrapes.
const IDLE: Duration = Duration::from_secs(90);

#[derive(Clone)]
struct Shared {
    server: Arc<Node>,
    /// Held while a page is made: however many ask, one thread works for them.
    turn: Arc<Mutex<()>>,
}

/// Answers scrapes until `stop`.
pub(crate) async fn serve(
    server: Arc<Node>,
    address: SocketAddr,
    tls: Option<Arc<Credentials>>,
    stop: CancellationToken,
) {
    let advice = "free the port or change metricsProvider.httpPort or httpsPort";
    let listener = tokio::select! {
        listener = http::listen(address, "metrics", advice) => listener,
        () = stop.cancelled() => return,
    };
    if let Ok(address) = listener.local_addr() {
        tracing::info!(%address, tls = tls.is_some().then_some(true), "serving metrics at /metrics");
    }
    let shared = Shared {
        server,
        turn: Arc::default(),
    };
    let router = Router::new()
        .route("/metrics", get(metrics))
        .fallback(async || (StatusCode::NOT_FOUND, "not found: try /metrics\n"))
        .with_state(shared);
    let secure = move |stream: Stream| match &tls {
        Some(tls) => stream.with_tls(tls.acceptor(), PlainClients::Refused),
        None => stream,
    };
    http::serve_with(listener, router, IDLE, secure, stop).await;
}

async fn metrics(
    State(shared): State<Shared>,
    Extension(peer): Extension<Peer>,
    uri: Uri,
) -> Response {
    let (wanted, visitor) = (Wanted::by(uri.query()), Visitor::at(peer.address.ip()));
    let _turn = shared.turn.lock().await;
    let server = Arc::clone(&shared.server);
    match tasks::blocking(move || prometheus::page(&server, &visitor, &wanted)).await {
        Ok(page) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], page).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
