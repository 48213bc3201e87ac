//! What is no call: `/version`, `/health`, `/metrics`.

use std::sync::Arc;
use std::time::Duration;

use http::{Response, StatusCode, Uri};
use quorate_server::admin::metrics::prometheus;
use quorate_server::raft::Role;
use quorate_server::raft::leadership::Leadership;
use quorate_server::serving::node::Node;
use quorate_server::serving::room::Writes;
use quorate_state::kv::Note;
use serde_json::json;
use tonic::body::Body;

use crate::call::Api;
use crate::gateway::{JSON, response};
use crate::probes::Checks;
use crate::{MINOR_VERSION, VERSION, probes};

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
/// Probes do not wait for as long as a read may take.
const READ_PATIENCE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
pub(crate) enum Page {
    Version,
    Health,
    Metrics,
    /// Each of its checks has a path below it.
    Probe(Checks),
}

/// The table of pages. None needs a login, or reads a request's body.
pub(crate) const PAGES: [(&str, Page); 5] = [
    ("/version", Page::Version),
    ("/health", Page::Health),
    ("/metrics", Page::Metrics),
    ("/livez", Page::Probe(probes::LIVE)),
    ("/readyz", Page::Probe(probes::READY)),
];

pub(crate) async fn answer(api: &Api, uri: &Uri) -> Response<Body> {
    let asks = |pair: &str| {
        uri.query()
            .is_some_and(|query| query.split('&').any(|it| it == pair))
    };
    let status = |problem: &Option<String>| match problem {
        None => StatusCode::OK,
        Some(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let page = PAGES
        .iter()
        .find_map(|(path, page)| match uri.path().strip_prefix(path)? {
            "" => Some((*page, None)),
            rest => Some((*page, Some(rest.strip_prefix('/')?))),
        });
    match page {
        Some((Page::Probe(checks), only)) => probes::answer(api, checks, only, uri)
            .await
            .unwrap_or_else(not_found),
        Some((Page::Version, None)) => {
            let versions = format!(
                r#"{{"etcdserver":"{VERSION}","etcdcluster":"{MINOR_VERSION}","storage":"{MINOR_VERSION}"}}"#
            );
            response(StatusCode::OK, JSON, versions)
        }
        Some((Page::Health, None)) => {
            let needs_majority = !asks("serializable=true");
            let problem = problem(&api.server, needs_majority, !asks("exclude=NOSPACE")).await;
            // After the read, which has brought the membership up to date.
            let problem = problem.or_else(|| {
                let reason = "this member does not count towards the quorum yet";
                (needs_majority && awaits_vote(&api.server)).then(|| reason.to_owned())
            });
            let reason = problem.as_deref().unwrap_or_default();
            let health = json!({ "health": problem.is_none().to_string(), "reason": reason });
            response(status(&problem), JSON, health.to_string())
        }
        Some((Page::Metrics, None)) => {
            let (server, wanted) = (Arc::clone(&api.server), prometheus::Wanted::by(uri.query()));
            match api
                .scans
                .run(move || prometheus::page_without_paths(&server, &wanted))
                .await
            {
                Ok(page) => response(StatusCode::OK, prometheus::CONTENT_TYPE, page),
                Err(error) => response(StatusCode::INTERNAL_SERVER_ERROR, TEXT, error.to_string()),
            }
        }
        _ => not_found(),
    }
}

fn not_found() -> Response<Body> {
    let text = "not found: this port serves the etcd v3 API (gRPC, and JSON under /v3/), /version, /health and /metrics\n";
    response(StatusCode::NOT_FOUND, TEXT, text)
}

/// Returns true if this server is meant to vote, and does not yet. `member add` makes a voter an observer first.
fn awaits_vote(server: &Node) -> bool {
    let note = Note::AwaitsVote(server.config.server_id);
    let is_noted = server.inspect_kv(|store| store.note(note).is_some());
    is_noted.unwrap_or(false) && server.consensus.role() == Role::Observer
        || server.membership.awaits_vote()
}

/// Why this server is not healthy.
pub(crate) async fn problem(
    server: &Node,
    needs_majority: bool,
    needs_space: bool,
) -> Option<String> {
    match server.inspect_kv(|store| store.check_served().map(|()| store.is_full())) {
        Ok(Err(error)) => return Some(error.to_string()),
        Err(error) => return Some(error.to_string()),
        Ok(Ok(true)) if needs_space => return Some("ALARM NOSPACE".to_owned()),
        Ok(_) if !needs_majority => return None,
        Ok(_) => {}
    }
    if server.consensus.leadership() == Leadership::Unknown {
        return Some("RAFT NO LEADER".to_owned());
    }
    if let Err(why) = server.admission() {
        return Some(why.to_string());
    }
    if server.writes() == Writes::Refused {
        return Some("the log disk is full".to_owned());
    }
    if let Some(stall) = server.health.commit_stall() {
        return Some(format!(
            "the leader has not committed a write for {stall:.0?}"
        ));
    }
    // Like NOSPACE, this must not fail `/readyz`: the operator needs the server to delete data.
    if let Some(reason) = server.lack_of_room().filter(|_| needs_space) {
        return Some(reason.to_string());
    }
    match tokio::time::timeout(READ_PATIENCE, server.catch_up_kv()).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(format!("RANGE ERROR:{error}")),
        Err(_) => Some("RANGE ERROR:no response from a quorum".to_owned()),
    }
}
