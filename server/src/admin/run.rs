//! Authorizes and runs the commands of the admin port.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method as HttpMethod, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use quorate_protocol::{Id, SessionId, Zxid};
use tokio::time::{Instant, sleep};

use super::access::{LOCAL_SCHEME, Refusal, Verdict, authorize};
use super::answers::{self, Data};
use super::backup;
use super::commands::{self, Access, Act, Command, Method, Query};
use super::history;
use super::json::Json;
use super::limits;
use super::listings::Listed;
use super::locks;
use super::port::Shared;
use super::sessions;
use super::snapshot::{self, Snapshot};
use super::visitor::Visitor;
use crate::admin::http::{Peer, Transfer};
use crate::locks::observe::describe;
use crate::security::audit::{self, Record};
use crate::serving::node::Node;
use crate::system::tasks;

/// How long `drain` waits if the request has no `wait` parameter.
const DRAIN_PATIENCE: Duration = Duration::from_secs(20);
const DRAIN_PATIENCE_MAX: Duration = Duration::from_secs(600);
/// The chunk size for streaming a snapshot.
const CHUNK_BYTES: usize = 256 * 1024;

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";
const NO_RESTORE: &str = "Cannot restore into a running ensemble: its zxids would go backwards and its servers would diverge. To \
     restore a backup, stop the servers and run `quorate snapshot restore`. To restore a ZooKeeper snapshot, put \
     it in version-2 of an empty dataDir and start the server there with quorate.ignoreMissingZookeeperLog=true. To add a tree to the running ensemble, use \
     `quorate import` or `quorate undo`.";

/// The result of a command.
pub(super) enum Outcome {
    Said(Data),
    /// An error message, with an HTTP status that scripts check.
    Failed(StatusCode, String),
    Backup(backup::Prepared),
    History(history::Accepted),
    Snapshot(Snapshot),
    /// A snapshot was taken, but the client did not request its contents.
    SnapshotTaken(Snapshot),
}

impl Outcome {
    /// An error with status 200, which is how ZooKeeper reports most errors.
    fn error(text: impl Into<String>) -> Self {
        Self::Failed(StatusCode::OK, text.into())
    }
}

/// Handles a request for the command `name`. An empty name lists all commands.
pub(super) async fn answer(
    shared: &Arc<Shared>,
    peer: &Peer,
    name: &str,
    request: &Parts,
) -> Response {
    let method = match request.method {
        HttpMethod::GET | HttpMethod::HEAD => Method::Get,
        HttpMethod::POST => Method::Post,
        _ => {
            let allowed = [(header::ALLOW, "GET, HEAD, POST")];
            return (StatusCode::METHOD_NOT_ALLOWED, allowed).into_response();
        }
    };
    if name.is_empty() {
        return list(&shared.config.command_url);
    }
    let Some(command) = commands::find(name) else {
        let error = format!("Unknown command: {name}");
        return json(
            StatusCode::OK,
            commands::render(name, Data::new(), Some(&error)),
        );
    };
    let name = command.names[0];
    let outcome = match command.method == method {
        true => run(shared, peer, command, request).await,
        false => Outcome::Failed(
            StatusCode::METHOD_NOT_ALLOWED,
            match command.method {
                Method::Get => "this command requires the GET method",
                Method::Post => "this command requires the POST method",
            }
            .to_owned(),
        ),
    };
    match outcome {
        Outcome::Said(data) => json(StatusCode::OK, commands::render(name, data, None)),
        Outcome::Failed(status, error) => {
            json(status, commands::render(name, Data::new(), Some(&error)))
        }
        Outcome::Backup(prepared) => backup::send(prepared, peer.begin_transfer()),
        Outcome::History(accepted) => history::send(accepted, peer.begin_transfer()),
        Outcome::Snapshot(snapshot) => send(snapshot, peer.begin_transfer()),
        Outcome::SnapshotTaken(snapshot) => {
            let text = commands::render(name, Data::new(), None);
            let figures = (snapshot.last_zxid, snapshot.bytes);
            with_figures(json(StatusCode::OK, text), figures)
        }
    }
}

/// Renders an HTML index of the commands, as ZooKeeper does.
fn list(command_url: &str) -> Response {
    let links = commands::COMMANDS.iter().map(|command| {
        let name = command.names[0];
        format!("<a href=\"{command_url}/{name}\">{name}</a>\n<br/>\n")
    });
    let page: String = links.collect();
    ([(header::CONTENT_TYPE, "text/html;charset=utf-8")], page).into_response()
}

fn json(status: StatusCode, text: String) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (status, kind, text).into_response()
}

pub(super) async fn run(
    shared: &Arc<Shared>,
    peer: &Peer,
    command: &'static Command,
    request: &Parts,
) -> Outcome {
    let query = Query::new(request.uri.query());
    if let (Act::OfTheProcess(say), Access::Anybody) = (command.act, command.access) {
        return Outcome::Said(say());
    }
    let Ok(server) = shared.node() else {
        return Outcome::error(NOT_SERVING);
    };
    let is_nearby = peer.address.ip().to_canonical().is_loopback();
    let is_open = match command.access {
        Access::Anybody => true,
        Access::Nearby => is_nearby,
        Access::Authorized | Access::AuthorizedForKeys => false,
    };
    let (mut administrator, mut visitor) = (String::new(), Visitor::default());
    if !is_open {
        let shown = authorization(&request.headers);
        let mut verdict = authorize(&server, &shared.key, peer.address, shown);
        visitor = verdict.visitor(&server, peer.address);
        let may_read_keys = visitor.may_read_keys;
        let lacks_keys =
            command.access == Access::AuthorizedForKeys && verdict.result.is_ok() && !may_read_keys;
        if lacks_keys {
            verdict.result = Err(Refusal::NotAuthorizedForKeys);
            verdict.is_guessable = false;
        }
        administrator = match describe(&verdict.identities) {
            user if user.is_empty() => {
                format!("a user with access to dataDir at {}", peer.address.ip())
            }
            user => format!("{user} at {}", peer.address.ip()),
        };
        let asked = (
            command.names[0],
            query.value("session").and_then(sessions::parse),
        );
        if let Err(refusal) = note(shared, &server, peer, asked, verdict).await {
            let status = match refusal {
                Refusal::Missing | Refusal::NotAuthenticated => StatusCode::UNAUTHORIZED,
                Refusal::NotAuthorized | Refusal::NotAuthorizedForKeys => StatusCode::FORBIDDEN,
            };
            return Outcome::Failed(status, refusal.to_string());
        }
    } else if command.act.names_paths() {
        visitor = identify(shared, &server, peer, command.names[0], &request.headers).await;
    }
    let needs_service = !matches!(
        command.act,
        Act::Drain | Act::Undrain | Act::MoveLeader | Act::LockHistory
    );
    if needs_service && server.not_serving().is_some() {
        return Outcome::error(NOT_SERVING);
    }
    match command.act {
        Act::OfTheProcess(say) => Outcome::Said(say()),
        // These may block: some walk directories, and others scan every watch.
        Act::Look(look) => blocking(move || look(&server)).await,
        Act::Monitor => blocking(move || answers::monitor(&server, &visitor)).await,
        Act::List(listed, rows) => build_listing(shared, server, visitor, listed, rows).await,
        Act::Limits => limits::ask(&server, &visitor).map_or_else(Outcome::error, Outcome::Said),
        Act::Ask(ask) => ask(&server, &query).map_or_else(Outcome::error, Outcome::Said),
        Act::Backup | Act::History if !shared.config.snapshot_enabled => disabled("admin.snapshot.enabled=false"),
        Act::Backup => backup::prepare(shared, &server, &query).await,
        Act::History => history::accept(shared, server, &query).await,
        Act::Snapshot => take_snapshot(shared, &server, &query).await,
        Act::Restore if !shared.config.restore_enabled => disabled("admin.restore.enabled=false"),
        Act::Restore => Outcome::Failed(StatusCode::CONFLICT, NO_RESTORE.to_owned()),
        Act::MoveLeader => move_leader(&server, &query).await,
        Act::Drain => drain(&server, &query).await,
        Act::Undrain => {
            server.drain.set(false);
            Outcome::Said(Data::new())
        }
        Act::EndSession => end_session(&server, &query, administrator).await,
        Act::ChangeLimits(edit) => limits::change(&server, edit, &query, &visitor).await,
        Act::Locks if server.locks().is_suspended() => Outcome::Failed(
            StatusCode::SERVICE_UNAVAILABLE,
            "this server has too many lock contenders to list them: use `quorate who PATH`, or add memory".to_owned(),
        ),
        Act::Locks => Outcome::Said(locks::list(&server, &query, visitor.may_read_keys).await),
        Act::LockHistory => locks::history(&server, &query, visitor.may_read_keys)
            .await
            .map_or_else(Outcome::error, Outcome::Said),
        Act::Usage => Outcome::Said(limits::usage(&server, &visitor).await),
    }
}

fn authorization(headers: &HeaderMap) -> Option<&str> {
    str::from_utf8(headers.get(header::AUTHORIZATION)?.as_bytes()).ok()
}

/// Identifies the sender of a request for which a login is optional. A login is audited and delayed like any other, because
/// the response shows whether its password was right.
pub(super) async fn identify(
    shared: &Shared,
    server: &Node,
    peer: &Peer,
    operation: &'static str,
    headers: &HeaderMap,
) -> Visitor {
    // Any other scheme, such as `Basic`, is meant for a proxy.
    let is_login = |it: &&str| matches!(it.split_once(' '), Some(("digest" | LOCAL_SCHEME, _)));
    let shown = authorization(headers).filter(is_login);
    let verdict = authorize(server, &shared.key, peer.address, shown);
    let visitor = verdict.visitor(server, peer.address);
    // A visitor who is not an administrator still gets a response.
    let _ = note(shared, server, peer, (operation, None), verdict).await;
    visitor
}

async fn blocking(work: impl FnOnce() -> Data + Send + 'static) -> Outcome {
    match tasks::blocking(work).await {
        Ok(data) => Outcome::Said(data),
        Err(error) => Outcome::Failed(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn build_listing(
    shared: &Shared,
    server: Arc<Node>,
    visitor: Visitor,
    listed: Listed,
    rows: fn(&Node, &Visitor) -> Data,
) -> Outcome {
    let turn = Arc::clone(&shared.listing).lock_owned().await;
    let build = move || {
        let _turn = turn;
        listed
            .claim_memory(&server)
            .map(|()| rows(&server, &visitor))
    };
    match tasks::blocking(build).await {
        Ok(Ok(data)) => Outcome::Said(data),
        Ok(Err(error)) => Outcome::Failed(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        Err(error) => Outcome::Failed(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

fn disabled(by: &str) -> Outcome {
    Outcome::Failed(
        StatusCode::SERVICE_UNAVAILABLE,
        format!("this command is disabled by {by}"),
    )
}

/// Logs and audits an authorization attempt. After wrong passwords from an address, its responses
/// are delayed, even for a correct password.
pub(super) async fn note(
    shared: &Shared,
    server: &Node,
    peer: &Peer,
    (command, session): (&'static str, Option<SessionId>),
    verdict: Verdict,
) -> Result<(), Refusal> {
    let ip = peer.address.ip();
    let result = verdict.result;
    if result == Err(Refusal::Missing) {
        return result;
    }
    if let Err(refusal) = result {
        server.metrics.auth_failed.fetch_add(1, Relaxed);
        server.failures.note(ip, server.clock.monotonic_ms());
        if let Some(left_out) = shared.refusals.next() {
            tracing::warn!(command, peer = %peer.address, %refusal, left_out, "admin command denied");
        }
    } else {
        tracing::info!(command, peer = %peer.address, "admin command accepted");
    }
    let address = [Id::ip(ip)];
    server.audit.add(Record {
        // A holder of the local key is the user who runs the server, or root.
        user: verdict.identities.is_empty().then(|| "local".to_owned()),
        identities: verdict.identities.into_iter().chain(address).collect(),
        operation: command,
        session,
        result: match result {
            Ok(()) => audit::Outcome::Success,
            Err(_) => audit::Outcome::Failure,
        },
        ..Record::default()
    });
    if verdict.is_guessable {
        let pause = server.failures.pause(ip, server.clock.monotonic_ms());
        sleep(pause).await;
    }
    result
}

async fn take_snapshot(shared: &Arc<Shared>, server: &Arc<Node>, query: &Query) -> Outcome {
    if !shared.config.snapshot_enabled {
        return disabled("admin.snapshot.enabled=false");
    }
    let too_soon = || {
        server.metrics.snapshots_rate_limited.fetch_add(1, Relaxed);
        let ms = shared.config.rate_limit_ms;
        let text = format!(
            "rate limited: admin.rateLimiterIntervalInMS allows one snapshot every {ms} ms"
        );
        Outcome::Failed(StatusCode::TOO_MANY_REQUESTS, text)
    };
    let Ok(mut last) = shared.snapshot.try_lock() else {
        return too_soon();
    };
    let interval = Duration::from_millis(shared.config.rate_limit_ms.into());
    if last.is_some_and(|at| at.elapsed() < interval) {
        return too_soon();
    }
    let (view, data_dir) = (server.replica.view(), shared.data_dir.clone());
    let taken = tasks::blocking(move || snapshot::take(&view, &data_dir)).await;
    let failure = match taken {
        Ok(Ok(snapshot)) => {
            *last = Some(Instant::now());
            return match query.value("streaming") {
                Some(value) if !value.eq_ignore_ascii_case("true") => {
                    Outcome::SnapshotTaken(snapshot)
                }
                _ => Outcome::Snapshot(snapshot),
            };
        }
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!("the admin snapshot command failed: {failure}");
    Outcome::Failed(StatusCode::INTERNAL_SERVER_ERROR, failure)
}

/// Streams a snapshot from its file. `transfer` protects the connection from eviction meanwhile.
fn send(snapshot: Snapshot, transfer: Transfer) -> Response {
    let figures = (snapshot.last_zxid, snapshot.bytes);
    let chunks = stream::unfold(Some((snapshot.file, transfer)), |reading| async move {
        let (file, transfer) = reading?;
        let read = tasks::blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let read = (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
            read.map(|_| (chunk, file))
        });
        match read.await {
            Ok(Ok((chunk, _))) if chunk.is_empty() => None,
            Ok(Ok((chunk, file))) => Some((Ok(Bytes::from(chunk)), Some((file, transfer)))),
            // The client detects the truncated body.
            Ok(Err(error)) | Err(error) => Some((Err(error), None)),
        }
    });
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    let mut response = (kind, Body::from_stream(chunks)).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(figures.1));
    with_figures(response, figures)
}

/// Adds ZooKeeper's `last_zxid` and `snapshot_size` headers.
fn with_figures(mut response: Response, (last_zxid, bytes): (Zxid, u64)) -> Response {
    let headers = response.headers_mut();
    if let Ok(zxid) = HeaderValue::try_from(format!("0x{:x}", last_zxid.0)) {
        headers.insert("last_zxid", zxid);
    }
    headers.insert("snapshot_size", HeaderValue::from(bytes));
    response
}

/// Transfers leadership to the server named by a query such as `to=3`, or else to the best
/// candidate.
async fn move_leader(server: &Node, query: &Query) -> Outcome {
    let to = match query.value("to").map(str::parse::<u64>) {
        Some(Err(_)) => {
            let text = "to= must be a server id, the N of a server.N line".to_owned();
            return Outcome::Failed(StatusCode::BAD_REQUEST, text);
        }
        to => to.and_then(Result::ok),
    };
    match server.leadership.hand_over(to).await {
        Ok(leader) => Outcome::Said(vec![("leader_id".to_owned(), Json::from(leader))]),
        Err(error) => Outcome::Failed(StatusCode::CONFLICT, error.to_string()),
    }
}

/// Closes the session named by a query such as `session=0x100000000001f`.
async fn end_session(server: &Node, query: &Query, administrator: String) -> Outcome {
    let Some(session) = query.value("session").and_then(sessions::parse) else {
        let text = "session= must be a session id, such as 0x100000000001f".to_owned();
        return Outcome::Failed(StatusCode::BAD_REQUEST, text);
    };
    match sessions::end(server, session, administrator).await {
        Ok(Some(ephemerals)) => Outcome::Said(vec![
            ("session_id".to_owned(), session.to_string().into()),
            ("ephemerals".to_owned(), ephemerals.into()),
        ]),
        Ok(None) => Outcome::Failed(
            StatusCode::NOT_FOUND,
            format!("session {session} does not exist"),
        ),
        Err(error) => Outcome::Failed(StatusCode::GATEWAY_TIMEOUT, error),
    }
}

/// Drains this server. `wait=N` limits the wait for the response to N seconds; draining continues
/// afterwards. `force` drains even if the ensemble has no quorum without this server.
async fn drain(server: &Node, query: &Query) -> Outcome {
    let seconds = query.value("wait").and_then(|value| value.parse().ok());
    let patience = seconds.map_or(DRAIN_PATIENCE, Duration::from_secs);
    let is_forced = query.value("force").is_some_and(|value| value != "false");
    if !is_forced && let Some(why) = server.health.why_needed().await {
        let text = format!("{why}: start those servers first, or use force");
        return Outcome::Failed(StatusCode::CONFLICT, text);
    }
    match is_forced {
        true => server.drain.force(),
        false => server.drain.set(true),
    }
    let left = server.drained(patience.min(DRAIN_PATIENCE_MAX)).await;
    if left.is_nothing() {
        return Outcome::Said(vec![("drained".to_owned(), Json::from(true))]);
    }
    let leads = match left.leads {
        true => "this server is still the leader because no peer could take over; ",
        false => "",
    };
    let text = format!(
        "not drained yet: {leads}{} clients are still connected; draining continues",
        left.connections
    );
    Outcome::Failed(StatusCode::GATEWAY_TIMEOUT, text)
}
