//! The commands that show and change limits, and `usage`.
//!
//! A change is an ordinary write to the znode with the limits, by a superuser session inside this process. So it is
//! replicated, audited and backed up like any other write, and servers of earlier releases can apply it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::BytesMut;
use quorate_protocol::frame::write_frame;
use quorate_protocol::handshake::ConnectRequest;
use quorate_protocol::request::{Create, SetData};
use quorate_protocol::{
    AclEntry, ErrorCode, Id, Perms, ReplyHeader, Request, RequestHeader, Xid, Zxid, jute,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::answers::{Data, fields};
use super::commands::Query;
use super::json::Json;
use super::run::Outcome;
use super::visitor::Visitor;
use crate::replica::outbox::Disconnect;
use crate::serving::inside::OWN_ADDRESS;
use crate::serving::node::Node;
use crate::traffic::limits::{PATH, Policy, PolicyError, Resource, Scope};

const TIMEOUT: Duration = Duration::from_secs(10);
const SCOPES: [&str; 4] = ["user", "address", "path", "prefix"];

pub(super) type Edit = fn(&mut Policy, &Query) -> Result<(), ChangeError>;

#[derive(Debug, thiserror::Error)]
pub(super) enum ChangeError {
    #[error("{0}")]
    Query(String),
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error("{PATH} does not contain valid limits ({0}): delete it as the superuser")]
    Stored(#[from] serde_json::Error),
    #[error("cannot write {PATH}: error code {0}")]
    Refused(i32),
    #[error("this server does not serve clients ({0}): use another server")]
    NotServing(Disconnect),
    #[error(
        "no quorum confirmed the change ({0}), so it may or may not have been applied: check, and retry if needed"
    )]
    Unknown(#[from] io::Error),
}

/// Lists the limits, or fails if the stored ones are not valid: servers may then enforce different limits, or none.
pub(super) fn ask(server: &Node, visitor: &Visitor) -> Result<Data, String> {
    let (stored, _) = server.stored_limits().unwrap_or_default();
    Policy::decode(&stored).map_err(|error| ChangeError::Stored(error).to_string())?;
    Ok(list(server, visitor))
}

fn list(server: &Node, visitor: &Visitor) -> Data {
    server.load_limits();
    let limits = &server.traffic.limits;
    let rules = limits.rules();
    let lines = rules.iter().map(|rule| {
        let (stored, mut name) = (rule.stored_amount(), rule.scope.name());
        visitor.filter(server, |it| it.hide_scope(rule.scope.kind(), &mut name));
        Json::object([
            ("scope", rule.scope.kind().into()),
            ("name", name.into()),
            ("resource", rule.resource.name().into()),
            ("value", rule.value.into()),
            ("soft", rule.is_soft.into()),
            ("stored", stored.map_or_else(Json::null, Json::from)),
            ("exceeded", rule.exceeded.load(Relaxed).into()),
        ])
    });
    vec![
        ("limits".to_owned(), Json::List(lines.collect())),
        ("enforce_quotas".to_owned(), limits.enforces_quotas().into()),
    ]
}

pub(super) async fn usage(server: &Arc<Node>, visitor: &Visitor) -> Data {
    let mut usage = server.usage().await;
    visitor.filter(server, |filter| {
        for line in &mut usage.namespaces {
            filter.hide_namespace(&mut line.namespace);
        }
    });
    fields(serde_json::to_value(usage).unwrap_or_default())
}

/// `address=10.1.0.0/16&requests=100&watches=none`, optionally with `soft=true`.
pub(super) fn set(policy: &mut Policy, query: &Query) -> Result<(), ChangeError> {
    let (scope, soft) = (scope_of(query)?, flag(query, "soft")?.unwrap_or(false));
    let names = Resource::ALL.map(Resource::name);
    let is_known = |name: &&str| *name == "soft" || SCOPES.contains(name) || names.contains(name);
    let unknown = query.names().find(|name| !is_known(name));
    if unknown.is_some() || !query.names().any(|name| names.contains(&name)) {
        let text = format!(
            "give one or more of {}, and no other limit",
            names.join(", ")
        );
        return Err(ChangeError::Query(text));
    }
    for resource in Resource::ALL {
        let value = match query.value(resource.name()) {
            None => continue,
            Some("none") => None,
            Some(value) => Some(value.parse().map_err(|_| {
                ChangeError::Query(format!("{}= must be a number or none", resource.name()))
            })?),
        };
        policy.set(&scope, resource, soft, value)?;
    }
    Ok(())
}

/// `user=sasl:batch`.
pub(super) fn remove(policy: &mut Policy, query: &Query) -> Result<(), ChangeError> {
    Ok(policy.remove(&scope_of(query)?)?)
}

/// `enabled=true`.
pub(super) fn enforce_quotas(policy: &mut Policy, query: &Query) -> Result<(), ChangeError> {
    let missing = || ChangeError::Query("give enabled=true or enabled=false".to_owned());
    policy.enforce_quotas = flag(query, "enabled")?.ok_or_else(missing)?;
    Ok(())
}

fn flag(query: &Query, name: &str) -> Result<Option<bool>, ChangeError> {
    let value = query.value(name).map(str::parse).transpose();
    value.map_err(|_| ChangeError::Query(format!("{name}= must be true or false")))
}

fn scope_of(query: &Query) -> Result<Scope, ChangeError> {
    let mut given = query.names().filter(|name| SCOPES.contains(name));
    let (Some(kind), None) = (given.next(), given.next()) else {
        let text = format!("give exactly one of {}", SCOPES.join(", "));
        return Err(ChangeError::Query(text));
    };
    Ok(Scope::parse(kind, &query.text(kind))?)
}

/// Applies an edit to the stored limits. When it succeeds, this server enforces the result.
pub(super) async fn change(server: &Node, edit: Edit, query: &Query, visitor: &Visitor) -> Outcome {
    let stored = tokio::time::timeout(TIMEOUT, store(server, edit, query)).await;
    let Err(error) = stored.unwrap_or_else(|late| Err(io::Error::from(late).into())) else {
        server.load_limits();
        server.count_stored().await;
        return Outcome::Said(list(server, visitor));
    };
    let status = match error {
        ChangeError::Policy(PolicyError::NotSet(_)) => StatusCode::NOT_FOUND,
        ChangeError::Query(_) | ChangeError::Policy(_) => StatusCode::BAD_REQUEST,
        ChangeError::Stored(_) | ChangeError::Refused(_) => StatusCode::CONFLICT,
        ChangeError::NotServing(_) | ChangeError::Unknown(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    Outcome::Failed(status, error.to_string())
}

async fn store(server: &Node, edit: Edit, query: &Query) -> Result<(), ChangeError> {
    server.admission().map_err(ChangeError::NotServing)?;
    // Opening the session goes through the log, so this replica then has every earlier change.
    let mut session = Session::open(server).await?;
    let stored = loop {
        let request = match edited(server, edit, query) {
            Ok(request) => request,
            Err(error) => break Err(error),
        };
        let code = session.call(&request).await?;
        match ErrorCode::from_code(code) {
            _ if code == 0 => break Ok(()),
            // Another change came first.
            Some(ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode) => {}
            _ => break Err(ChangeError::Refused(code)),
        }
    };
    // If this fails, the session expires.
    session.call(&Request::CloseSession).await.ok();
    stored
}

/// Returns the write that applies an edit, unless the limits change first.
fn edited(server: &Node, edit: Edit, query: &Query) -> Result<Request, ChangeError> {
    let stored = server.stored_limits();
    let mut policy = Policy::decode(stored.as_ref().map_or(&[], |(data, _)| data))?;
    edit(&mut policy, query)?;
    let (path, data) = (PATH.to_owned(), Some(policy.encode().into()));
    Ok(match stored {
        Some((_, version)) => Request::SetData(SetData {
            path,
            data,
            version,
        }),
        None => Request::Create(Create {
            path,
            data,
            acl: vec![AclEntry::new(Perms::READ, "world", "anyone")],
            flags: 0,
        }),
    })
}

/// A superuser session that makes one request at a time.
struct Session(UnixStream);

impl Session {
    async fn open(server: &Node) -> io::Result<Self> {
        let required = server.authentication.required_schemes();
        let identities = required.map(|scheme| Id::new(scheme, "admin"));
        let identities = identities
            .chain([Id::superuser(), Id::ip(OWN_ADDRESS.ip())])
            .collect();
        let mut session = Self(server.inside.connect(OWN_ADDRESS, identities)?);
        let connect = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX),
            session_id: None,
            password: None,
            read_only: None,
        };
        session.exchange(|out| connect.encode(out)).await?;
        Ok(session)
    }

    /// Returns the response's error code, which is 0 on success.
    async fn call(&mut self, request: &Request) -> io::Result<i32> {
        let header = RequestHeader {
            xid: Xid(1),
            op: request.op().code(),
        };
        let encode =
            |out: &mut BytesMut| jute::encode(&header, out).and_then(|()| request.encode(out));
        let response = self.exchange(encode).await?;
        let header: ReplyHeader = jute::decode(&response).map_err(io::Error::other)?;
        Ok(header.err)
    }

    async fn exchange(
        &mut self,
        encode: impl FnOnce(&mut BytesMut) -> Result<(), jute::Error>,
    ) -> io::Result<Vec<u8>> {
        let mut frame = BytesMut::new();
        write_frame(&mut frame, encode).map_err(io::Error::other)?;
        self.0.write_all(&frame).await?;
        let mut response = vec![0; self.0.read_u32().await? as usize];
        self.0.read_exact(&mut response).await?;
        Ok(response)
    }
}
