//! The control interface of `quorate dev --control`, through which tests in any language inject faults.
//!
//! It listens only on loopback, and responds to a request once that has taken effect. `docs/test-fixture.md` describes it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures_util::future::join_all;
use quorate_protocol::SessionId;
use quorate_server::system::network::{Listener, Network as _, SystemNetwork};
use quorate_testing::internal::{Link, LinkState};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::ensemble::Ensemble;
use super::server::Server;
use crate::commands::descriptors;
use crate::shared::admin_port::{AdminPort, DEFAULT_LIMIT};
use crate::shared::files::Places;
use crate::{Exit, Failure, OrFail as _};

const BACKLOG: u32 = 128;
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// Each link has a port for each client port and etcd port.
const LINKS_MAX: usize = 1000;

pub(super) struct Control {
    listener: Listener,
    url: String,
}

impl Control {
    pub(super) fn bind() -> Result<Self, Failure> {
        descriptors::raise_limit();
        let listener = SystemNetwork.listen((Ipv4Addr::LOCALHOST, 0).into(), BACKLOG);
        let bound = listener.and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (address, listener) =
            bound.map_err(|error| failure!(Bind: "cannot bind the control port: {error}"))?;
        let url = format!("http://{address}");
        Ok(Self { listener, url })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }
}

/// Serves the interface, if there is one.
pub(super) async fn serve(control: Option<Control>, ensemble: &Arc<Ensemble>) -> Infallible {
    if let Some(Control { listener, .. }) = control {
        let faults = Arc::new(Faults {
            ensemble: Arc::clone(ensemble),
            links: Mutex::default(),
        });
        let router = Router::new().fallback(respond).with_state(faults);
        quorate_server::admin::http::serve(listener, router, IDLE_TIMEOUT, Default::default())
            .await;
    }
    pending().await
}

struct Faults {
    ensemble: Arc<Ensemble>,
    links: Mutex<Links>,
}

#[derive(Default)]
struct Links {
    last_id: u64,
    by_id: BTreeMap<u64, Link>,
}

struct Rejection(StatusCode, String);

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Self {
        Self(StatusCode::INTERNAL_SERVER_ERROR, failure.message)
    }
}

impl From<std::io::Error> for Rejection {
    fn from(error: std::io::Error) -> Self {
        let text = format!("cannot open a port for the link: {error}: remove unused links");
        Self(StatusCode::INTERNAL_SERVER_ERROR, text)
    }
}

async fn respond(State(faults): State<Arc<Faults>>, request: Request) -> Response {
    let (request, _body) = request.into_parts();
    let path = request.uri.path();
    let outcome = if request.headers.contains_key(header::ORIGIN) {
        // Otherwise any web page that is open on this machine could inject faults.
        let text = "requests from browsers are rejected: omit the Origin header";
        Err(Rejection(StatusCode::FORBIDDEN, text.to_owned()))
    } else if request.method != Method::POST {
        let text = "the control interface accepts only POST";
        Err(Rejection(StatusCode::METHOD_NOT_ALLOWED, text.to_owned()))
    } else {
        let outcome = timeout(REQUEST_TIMEOUT, faults.inject(path)).await;
        outcome.unwrap_or_else(|_| {
            let limit = REQUEST_TIMEOUT.as_secs();
            let text = format!("{path} did not finish within {limit} s: see the servers' logs");
            Err(Rejection(StatusCode::GATEWAY_TIMEOUT, text))
        })
    };
    let (status, body) = match outcome {
        Ok(body) => (StatusCode::OK, body),
        Err(Rejection(status, error)) => (status, json!({ "error": error })),
    };
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (status, headers, format!("{body}\n")).into_response()
}

impl Faults {
    async fn inject(&self, path: &str) -> Result<Value, Rejection> {
        let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
        match segments[..] {
            ["links"] => self.create_link().await,
            ["links", id, "cut"] => self.change_link(id, Some(LinkState::Cut)).await,
            ["links", id, "freeze"] => self.change_link(id, Some(LinkState::Frozen)).await,
            ["links", id, "heal"] => self.change_link(id, Some(LinkState::Healthy)).await,
            ["links", id, "remove"] => self.change_link(id, None).await,
            ["sessions", id, "expire"] => self.expire(id).await,
            ["leader", "kill"] => self.kill_leader().await,
            ["servers", id, "restart"] => self.restart(id).await,
            _ => {
                let text = format!("{path} does not exist: 'quorate dev --help' lists the paths");
                Err(Rejection(StatusCode::NOT_FOUND, text))
            }
        }
    }

    async fn create_link(&self) -> Result<Value, Rejection> {
        let mut links = self.links.lock().await;
        if links.by_id.len() >= LINKS_MAX {
            let text = format!("there are {LINKS_MAX} links: remove one with /links/ID/remove");
            return Err(Rejection(StatusCode::CONFLICT, text));
        }
        let servers = self.ensemble.servers();
        let clients = servers.iter().map(Server::client_address);
        let etcd = servers.iter().filter_map(Server::etcd_address);
        let link = Link::open(clients.chain(etcd)).await?;
        let mut connect: Vec<String> = link.addresses().map(|it| it.to_string()).collect();
        let etcd = connect.split_off(servers.len()).into_iter();
        let etcd: Vec<String> = etcd.map(|address| format!("http://{address}")).collect();
        let id = links.last_id + 1;
        links.last_id = id;
        links.by_id.insert(id, link);
        Ok(json!({ "id": id, "connect": connect.join(","), "etcd": etcd }))
    }

    /// `None` removes the link.
    async fn change_link(&self, id: &str, state: Option<LinkState>) -> Result<Value, Rejection> {
        let mut links = self.links.lock().await;
        let found = id.parse().ok();
        let Some((id, link)) = found.and_then(|id| Some((id, links.by_id.get_mut(&id)?))) else {
            let text = format!("link {id} does not exist: create one with /links");
            return Err(Rejection(StatusCode::NOT_FOUND, text));
        };
        link.set(state.unwrap_or(LinkState::Cut)).await?;
        if state.is_none() {
            links.by_id.remove(&id);
        }
        Ok(json!({ "id": id }))
    }

    /// Ends the session on the leader first, and then on each follower, whose response proves that it has applied that.
    async fn expire(&self, id: &str) -> Result<Value, Rejection> {
        let Some(session) = session_id(id) else {
            let text =
                format!("{id} is not a valid session ID: use decimal, or 0x and hexadecimal");
            return Err(Rejection(StatusCode::BAD_REQUEST, text));
        };
        let leader = self.leader().await?;
        let mut existed = end_session(leader, session).await?;
        let followers = self.ensemble.servers().iter();
        let followers = followers.filter(|it| it.id != leader.id && it.is_ready());
        let outcomes = followers.map(async |it| (it, end_session(it, session).await));
        for (follower, outcome) in join_all(outcomes).await {
            match outcome {
                // A new leader may not have applied the session's creation yet.
                Ok(was_open) => existed |= was_open,
                Err(failure) if follower.is_running() => return Err(failure.into()),
                Err(_) => {}
            }
        }
        if !existed {
            let text = format!("session {session} does not exist, or has already ended");
            return Err(Rejection(StatusCode::NOT_FOUND, text));
        }
        Ok(json!({ "session": session.to_string() }))
    }

    async fn kill_leader(&self) -> Result<Value, Rejection> {
        loop {
            let leader = self.leader().await?;
            // A concurrent request may have killed it first.
            if leader.kill() {
                return Ok(json!({ "id": leader.id }));
            }
        }
    }

    async fn restart(&self, id: &str) -> Result<Value, Rejection> {
        let servers = self.ensemble.servers();
        let Some(server) = servers.iter().find(|it| id.parse() == Ok(it.id)) else {
            let count = servers.len();
            let text = format!("server {id} does not exist: the IDs are 1 to {count}");
            return Err(Rejection(StatusCode::NOT_FOUND, text));
        };
        server.start()?;
        // A concurrent request can kill this server, or one that the quorum needs.
        while self.ensemble.can_have_quorum() && !server.is_down() && !server.is_ready() {
            sleep(POLL).await;
        }
        Ok(json!({ "id": server.id }))
    }

    /// Waits for a leader, unless there cannot be one.
    async fn leader(&self) -> Result<&Server, Rejection> {
        while self.ensemble.can_have_quorum() {
            if let Some(leader) = self.ensemble.leader().await {
                return Ok(leader);
            }
            sleep(POLL).await;
        }
        let text = "too few servers are running for a quorum: start one with /servers/ID/restart";
        Err(Rejection(StatusCode::CONFLICT, text.to_owned()))
    }
}

/// Returns false if the server does not have the session.
async fn end_session(server: &Server, session: SessionId) -> Result<bool, Failure> {
    let (id, data) = (server.id, server.data());
    let request = tokio::task::spawn_blocking(move || {
        let command = format!("end_session?session={session}");
        AdminPort::here(&Places::find(&data, None)?)?.ask("POST", &command, DEFAULT_LIMIT)
    });
    match request.await.or_fail(Exit::Other)? {
        Ok(_) => Ok(true),
        Err(failure) if failure.exit == Exit::NotFound => Ok(false),
        Err(failure) => {
            bail!(Other: "server {id} has not confirmed the expiry: {}", failure.message)
        }
    }
}

/// Accepts the forms in which clients expose a session ID: signed or unsigned decimal, and hexadecimal.
fn session_id(text: &str) -> Option<SessionId> {
    let id = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).map(u64::cast_signed),
        None => text.parse().or_else(|_| text.parse().map(u64::cast_signed)),
    };
    SessionId::new(id.ok()?)
}

#[cfg(test)]
mod tests {
    use super::{SessionId, session_id};

    #[test]
    fn a_session_id_with_the_top_bit_set_parses_in_every_form() {
        for text in ["-2", "18446744073709551614", "0xfffffffffffffffe"] {
            assert_eq!(session_id(text), SessionId::new(-2), "{text}");
        }
        for text in ["", "0", "0x", "1f", "18446744073709551616"] {
            assert_eq!(session_id(text), None, "{text}");
        }
    }
}
