//! The admin HTTP port, which also serves health probes.
//!
//! The port opens before the data is loaded and closes after the last client has disconnected, so
//! that probes get a response in every phase. If another program holds the port, binding is retried
//! and clients are unaffected.
//!
//! If the port accepts only TLS, a second listener on loopback serves local commands, which present
//! the local key and need no certificate. A server can therefore be drained and backed up even
//! after its certificate has expired.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Extension, Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::access::{self, LocalKey};
use super::handle::AdminHandle;
use super::hosts::AllowedHosts;
use super::json::Json;
use super::status;
use crate::admin::http::{self, Peer};
use crate::admin::metrics::prometheus;
use crate::config::{AdminSettings, ClientAuth, Config};
use crate::health::{Check, Facts, Question, Report};
use crate::raft::leadership::Leadership;
use crate::security::tls::{HttpTls, ServerTls};
use crate::serving::node::Node;
use crate::system::log_limit::LogLimit;
use crate::system::network::tls::PlainClients;
use crate::system::network::{Listener, Stream};
use crate::system::tasks;

/// The server's lifecycle phase.
#[derive(Clone)]
enum Phase {
    Starting,
    Running(Arc<Node>),
    Stopping,
}

/// A handle to the admin port. Dropping it closes the port.
pub struct AdminPort {
    shared: Arc<Shared>,
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
}

pub(super) struct Shared {
    pub(super) config: AdminSettings,
    pub(super) data_dir: PathBuf,
    pub(super) key: LocalKey,
    /// When the last snapshot was taken. Held while a snapshot is in progress.
    pub(super) snapshot: tokio::sync::Mutex<Option<tokio::time::Instant>>,
    /// Held while a backup is prepared and sent.
    pub(super) backup: Arc<tokio::sync::Mutex<()>>,
    /// Held while the history is read and sent.
    pub(super) history: Arc<tokio::sync::Mutex<()>>,
    /// Held while a listing is built, so that the next listing is checked against the memory that
    /// remains.
    pub(super) listing: Arc<tokio::sync::Mutex<()>>,
    pub(super) refusals: LogLimit,
    hosts: AllowedHosts,
    /// Held while the metrics page is rendered, so that concurrent scrapes occupy only one thread.
    metrics: tokio::sync::Mutex<()>,
    phase: Mutex<Phase>,
    address: Mutex<Option<SocketAddr>>,
    /// Where commands with the local key connect.
    local_address: Mutex<Option<SocketAddr>>,
}

impl std::fmt::Debug for AdminPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminPort").finish_non_exhaustive()
    }
}

impl AdminPort {
    /// Opens the port, unless it is disabled, for a server that is about to start. `pages` returns further routes.
    pub fn open(config: &Config, pages: impl FnOnce(AdminHandle) -> Router) -> Self {
        let shared = Arc::new(Shared {
            config: config.admin.clone(),
            data_dir: config.data_dir.clone(),
            key: LocalKey::new(),
            snapshot: tokio::sync::Mutex::default(),
            backup: Arc::default(),
            history: Arc::default(),
            listing: Arc::default(),
            refusals: LogLimit::default(),
            hosts: AllowedHosts::new(config),
            metrics: tokio::sync::Mutex::default(),
            phase: Mutex::new(Phase::Starting),
            address: Mutex::default(),
            local_address: Mutex::default(),
        });
        let stop = CancellationToken::new();
        let task = config.admin.address.map(|address| {
            let pages = pages(AdminHandle(Arc::clone(&shared)));
            let serving = serve(Arc::clone(&shared), pages, address, stop.clone());
            tasks::spawn(serving)
        });
        Self { shared, stop, task }
    }

    /// Returns the bound address, or `None` until the port is open.
    pub fn address(&self) -> Option<SocketAddr> {
        *self.shared.address.lock()
    }

    /// Returns the port's URL on this machine and the local key, or `None` while a browser cannot use the port.
    pub fn url_and_key(&self) -> Option<(String, &str)> {
        let config = &self.shared.config;
        let address = self.address().filter(|_| !config.is_key_only)?;
        let scheme = if config.is_tls_only { "https" } else { "http" };
        let url = format!("{scheme}://{}", access::reachable(address));
        Some((url, self.shared.key.as_str()))
    }

    /// Serves requests from `node` from now on. Call it once the server has started.
    pub fn serves(&self, node: &Arc<Node>) {
        *self.shared.phase.lock() = Phase::Running(Arc::clone(node));
        self.shared.leave_key();
    }

    /// Marks the server as starting again, and removes the local key file.
    pub fn starts_again(&self) {
        *self.shared.phase.lock() = Phase::Starting;
        access::remove(&self.shared.data_dir);
    }

    /// Marks the server as stopping, and removes the local key file.
    pub fn stops(&self) {
        *self.shared.phase.lock() = Phase::Stopping;
        access::remove(&self.shared.data_dir);
    }

    /// Closes the port.
    pub async fn close(mut self) {
        self.stop.cancel();
        if let Some(task) = self.task.take()
            && task.await.is_err()
        {
            tracing::warn!("the admin listener did not shut down cleanly");
        }
    }
}

impl Drop for AdminPort {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn serve(shared: Arc<Shared>, pages: Router, address: SocketAddr, stop: CancellationToken) {
    let config = &shared.config;
    // Credentials for the phases in which no server is running. If these settings are unusable, the
    // server fails to start too.
    let own = match crate::security::admin_credentials(config) {
        Ok(admin) => HttpTls {
            admin,
            ..HttpTls::default()
        },
        Err(error) => return tracing::error!("cannot open the admin port: {error}"),
    };
    let _reloading = ServerTls::default().with(&own).follow();
    let idle = Duration::from_millis(config.idle_timeout_ms.into());
    let check = middleware::from_fn_with_state(Arc::clone(&shared), check_host);
    let key = middleware::from_fn_with_state(Arc::clone(&shared), check_key);
    let certificate = middleware::from_fn_with_state(Arc::clone(&shared), check_certificate);
    let pauses = middleware::from_fn_with_state(Arc::clone(&shared), outside_pauses);
    let router = router(Arc::clone(&shared)).merge(pages);
    let router = router.layer(pauses).layer(check).layer(certificate);
    let key_only = router.clone().layer(key);
    let public = async {
        let Some(listener) = stop.run_until_cancelled(listen(address)).await else {
            return;
        };
        if let Ok(address) = listener.local_addr() {
            let tls = own.admin.is_some().then_some(true);
            tracing::info!(tls, %address, "serving the admin port");
            if !config.is_tls_only {
                shared.serve_local_commands_at(address);
            }
            // Last, so that the key's file exists once the port counts as open.
            *shared.address.lock() = Some(address);
        }
        let secure = |stream: Stream| {
            // SIGHUP reloads the running server's credentials.
            let running = shared.node().ok().and_then(|it| it.http_tls.admin.clone());
            match &own.admin {
                Some(own) => stream.with_tls(
                    running.as_ref().unwrap_or(own).acceptor(),
                    PlainClients::Served,
                ),
                None => stream,
            }
        };
        let router = if config.is_key_only {
            &key_only
        } else {
            &router
        };
        let router = match config.is_tls_only {
            true => router.clone().layer(middleware::from_fn(require_tls)),
            false => router.clone(),
        };
        http::serve_with(listener, router, idle, secure, stop.clone()).await;
    };
    let local = async {
        let listening = stop.run_until_cancelled(listen((Ipv4Addr::LOCALHOST, 0).into()));
        if config.is_tls_only
            && let Some(listener) = listening.await
            && let Ok(address) = listener.local_addr()
        {
            shared.serve_local_commands_at(address);
            http::serve(listener, key_only.clone(), idle, stop.clone()).await;
        }
    };
    tokio::join!(public, local);
}

/// Keeps a request from blocking a thread while a long operation holds the state.
async fn outside_pauses(
    State(shared): State<Arc<Shared>>,
    request: Request,
    next: Next,
) -> Response {
    let pause = match &*shared.phase.lock() {
        Phase::Running(server) => Arc::clone(server.replica.pause()),
        _ => Arc::default(),
    };
    pause.outside(next.run(request)).await
}

fn is_probe(request: &Request) -> bool {
    matches!(request.uri().path(), "/livez" | "/ready" | "/readyz")
}

/// Rejects plaintext requests, except probes from loopback, which need no credentials and cross no network.
async fn require_tls(Extension(peer): Extension<Peer>, request: Request, next: Next) -> Response {
    let is_local = peer.address.ip().to_canonical().is_loopback();
    if peer.is_encrypted() || (is_local && is_probe(&request)) {
        return next.run(request).await;
    }
    let text = "this port requires TLS (admin.forceHttps): use https://\n";
    (
        StatusCode::BAD_REQUEST,
        [(header::CONNECTION, "close")],
        text,
    )
        .into_response()
}

/// With `admin.needClientAuth=true`, rejects a TLS client without a certificate. A kubelet has none, so probes are exempt.
async fn check_certificate(
    State(shared): State<Arc<Shared>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let tls = shared.config.tls.as_ref();
    let is_needed = tls.is_some_and(|tls| tls.client_auth == ClientAuth::Need)
        && peer.is_encrypted()
        && !is_probe(&request);
    if !is_needed || peer.has_certificate() {
        return next.run(request).await;
    }
    let text = "this port requires a client certificate (admin.needClientAuth): present one, for example with --cert\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

/// Rejects every request that lacks the local key.
async fn check_key(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let shown = request.headers().get(header::AUTHORIZATION);
    let shown = shown.and_then(|value| value.to_str().ok());
    if shown.is_some_and(|shown| shared.key.is_in(shown)) {
        return next.run(request).await;
    }
    let text = "this port requires the key in the admin-access file: run quorate with --admin DATA_DIR on this machine, or set \
                quorate.adminKeyOnly=false and use admin.serverPort\n";
    (StatusCode::UNAUTHORIZED, text).into_response()
}

/// Rejects a request with an unknown `Host` header. Probes and scrapes are exempt: they change
/// nothing and name no paths.
async fn check_host(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let command = path.strip_prefix(shared.config.command_url.as_str());
    let is_exempt = PAGES.iter().any(|(page, _)| *page == path)
        || matches!(command, Some("/ruok" | "/monitor" | "/mntr"));
    if is_exempt || shared.hosts.allow(request.headers()) {
        return next.run(request).await;
    }
    let text = "the name in the Host header is rejected to prevent DNS rebinding: use an IP address, or add the name \
                to admin.allowedHosts\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

/// Binds the admin port, retrying until it is free.
async fn listen(address: SocketAddr) -> Listener {
    let advice = "change admin.serverPort or set admin.enableServer=false";
    http::listen(address, "admin", advice).await
}

type Page = fn() -> MethodRouter<Arc<Shared>>;

/// The pages that need no authorization and are served under any host name.
/// `tests/end-to-end/entry_points/README.md` has the same rows.
const PAGES: [(&str, Page); 4] = [
    ("/livez", || get(livez)),
    ("/metrics", || get(metrics)),
    ("/ready", || get(ready)),
    ("/readyz", || get(readyz)),
];

fn router(shared: Arc<Shared>) -> Router {
    let router = PAGES.iter().fold(Router::new(), |router, (path, page)| {
        router.route(path, page())
    });
    router.fallback(other).with_state(shared)
}

impl Shared {
    /// Returns the running server, or why there is none.
    pub(super) fn node(&self) -> Result<Arc<Node>, &'static str> {
        match &*self.phase.lock() {
            Phase::Running(node) => Ok(Arc::clone(node)),
            Phase::Starting => {
                Err("the server is starting: it is loading its data or waiting for its peers")
            }
            Phase::Stopping => Err("the server is shutting down"),
        }
    }

    fn serve_local_commands_at(&self, address: SocketAddr) {
        *self.local_address.lock() = Some(address);
        self.leave_key();
    }

    /// Writes the local key file, but only once the server owns its data directory and the port is
    /// open.
    fn leave_key(&self) {
        let (Some(address), Ok(_)) = (*self.local_address.lock(), self.node()) else {
            return;
        };
        if let Err(error) = self.key.write(&self.data_dir, address) {
            tracing::warn!(
                %error,
                "cannot write the local admin key to dataDir; quorate drain and move-leader will need credentials"
            );
        }
    }
}

async fn livez(State(shared): State<Arc<Shared>>, uri: Uri, headers: HeaderMap) -> Response {
    answer_probe(&shared, Question::Alive, &uri, &headers).await
}

async fn readyz(State(shared): State<Arc<Shared>>, uri: Uri, headers: HeaderMap) -> Response {
    let question = match asks(&uri, "rollout") {
        true => Question::RolledOut,
        false if asks(&uri, "voting") => Question::Voting,
        false => Question::Ready,
    };
    answer_probe(&shared, question, &uri, &headers).await
}

/// Reports readiness in ClickHouse Keeper's format.
async fn ready(State(shared): State<Arc<Shared>>) -> Response {
    let (is_ready, role, has_leader) = match shared.node() {
        Ok(server) => (
            Facts::gather(&server)
                .await
                .judge(Question::Ready)
                .is_good(),
            status::mode(&server),
            server.consensus.leadership() != Leadership::Unknown,
        ),
        Err(_) => (false, "follower", false),
    };
    let (code, word) = match is_ready {
        true => (StatusCode::OK, "ok"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "fail"),
    };
    let body =
        format!(r#"{{"status":"{word}","details":{{"role":"{role}","hasLeader":{has_leader}}}}}"#);
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Returns true if a query parameter starts with `word`.
fn asks(uri: &Uri, word: &str) -> bool {
    uri.query()
        .is_some_and(|query| query.split('&').any(|part| part.starts_with(word)))
}

/// Serves the same page as the Prometheus port, for occasional use.
async fn metrics(
    State(shared): State<Arc<Shared>>,
    Extension(peer): Extension<Peer>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let Ok(server) = shared.node() else {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    };
    let wanted = prometheus::Wanted::by(uri.query());
    let visitor = match shared.hosts.allow(&headers) {
        true => Some(super::run::identify(&shared, &server, &peer, "metrics", &headers).await),
        false => None,
    };
    let render = move || match visitor {
        Some(visitor) => prometheus::page(&server, &visitor, &wanted),
        None => prometheus::page_without_paths(&server, &wanted),
    };
    let _turn = shared.metrics.lock().await;
    match tasks::blocking(render).await {
        Ok(page) => {
            let kind = [(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)];
            (kind, page).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn answer_probe(
    shared: &Shared,
    question: Question,
    uri: &Uri,
    headers: &HeaderMap,
) -> Response {
    let report = match shared.node() {
        Ok(server) => {
            let mut report = Facts::gather(&server).await.judge(question);
            // An import affects all servers alike. It must not stop a rollout, or make a Kubernetes Service
            // unreachable for ZooKeeper clients and for the next attempt to import.
            if question == Question::Ready && !asks(uri, "exclude=etcd") {
                report.0.extend(Check::of_etcd(&server));
            }
            report
        }
        Err(why) => Report::without_services(question, why),
    };
    let status = match report.is_good() {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    let accepted = headers
        .get(header::ACCEPT)
        .and_then(|value| value.to_str().ok());
    let wants_json = accepted.is_some_and(|accepted| accepted.contains("application/json"));
    let is_verbose = asks(uri, "verbose");
    match wants_json {
        true => (
            status,
            [(header::CONTENT_TYPE, "application/json")],
            as_json(&report),
        )
            .into_response(),
        false => (status, as_text(&report, is_verbose)).into_response(),
    }
}

fn as_json(report: &Report) -> String {
    let checks = report.0.iter().map(|check| {
        Json::object([
            ("name", check.name.into()),
            ("ok", check.problem.is_none().into()),
            (
                "reason",
                check.problem.as_deref().map_or_else(Json::null, Json::from),
            ),
        ])
    });
    let all = Json::object([
        ("ok", report.is_good().into()),
        ("checks", Json::List(checks.collect())),
    ]);
    format!("{all}\n")
}

/// Formats a report as Kubernetes components do. A failure lists all checks even without `verbose`.
fn as_text(report: &Report, is_verbose: bool) -> String {
    if report.is_good() && !is_verbose {
        return "ok\n".to_owned();
    }
    let lines = report.0.iter().map(|check| match &check.problem {
        None => format!("[+]{} ok\n", check.name),
        Some(problem) => format!("[-]{} failed: {problem}\n", check.name),
    });
    let verdict = match report.is_good() {
        true => "passed",
        false => "failed",
    };
    lines.chain([format!("check {verdict}\n")]).collect()
}

/// The fallback handler. It dispatches commands, whose URL prefix is configurable.
async fn other(
    State(shared): State<Arc<Shared>>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    let (request, _body) = request.into_parts();
    let path = request.uri.path();
    let below = path.strip_prefix(shared.config.command_url.as_str());
    match below.filter(|rest| rest.is_empty() || rest.starts_with('/')) {
        Some(rest) => {
            let name = rest.trim_matches('/').to_owned();
            super::run::answer(&shared, &peer, &name, &request).await
        }
        None => {
            let text = format!(
                "not found: try /console/, {}, /livez, /readyz or /metrics\n",
                shared.config.command_url
            );
            (StatusCode::NOT_FOUND, Body::from(text)).into_response()
        }
    }
}

#[cfg(test)]
mod tests;
