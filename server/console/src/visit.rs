//! One request of a browser: who asks, for what, and what that one may see.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use quorate_client::environment::{Connection, Connector, Pending};
use quorate_client::{Client, Host, OnExpiry, SessionId};
use quorate_protocol::{Id, Response, ZnodePath};
use quorate_server::admin::access::may_read_keys;
use quorate_server::admin::handle::AdminHandle;
use quorate_server::admin::http::Peer;
use quorate_server::locks::{ETCD_PREFIX, Tenure};
use quorate_server::serving::node::Node;
use quorate_state::kv::Store;
use quorate_state::{OpError, Query, Reader, State};
use tokio::sync::OnceCell;

use crate::failure::Failure;
use crate::logins::Login;
use crate::state::Console;
use crate::text::escaped;

/// How long a view waits for its session.
const PATIENCE: Duration = Duration::from_secs(3);

/// What a view requires of a visitor.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Needs {
    Nothing,
    /// See [`Visit::may_read`].
    Reader,
    /// See [`Visit::store`].
    KeyReader,
}

pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    pub(crate) peer: Peer,
    /// Of the query, and of the form that is sent.
    values: BTreeMap<String, String>,
    /// As the browser has sent it, whether it counts or not.
    pub(crate) cookie: Option<String>,
    pub(crate) login: Option<Login>,
    pub(crate) is_from_another_site: bool,
    identities: Vec<Id>,
    client: OnceCell<Client>,
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = StatusCode;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Self, StatusCode> {
        let peer: &Peer = parts
            .extensions
            .get()
            .ok_or(StatusCode::INTERNAL_SERVER_ERROR)?;
        let cookies = parts
            .headers
            .get_all(header::COOKIE)
            .iter()
            .filter_map(|it| it.to_str().ok());
        let mut cookies = cookies
            .flat_map(|it| it.split(';'))
            .filter_map(|it| it.trim().split_once('='));
        let cookie = cookies.find(|(name, value)| *name == console.cookie && !value.is_empty());
        let cookie = cookie.map(|(_, value)| value.to_owned());
        let login = cookie
            .as_ref()
            .and_then(|cookie| console.logins.find(cookie));
        let proved = login
            .as_ref()
            .and_then(|it| console.handle.identities(peer, &it.authorization));
        let site = parts.headers.get("sec-fetch-site");
        let mut visit = Self {
            console: Arc::clone(console),
            peer: peer.clone(),
            values: BTreeMap::new(),
            cookie,
            login: login.filter(|_| proved.is_some()),
            is_from_another_site: site.is_some_and(|site| site != "same-origin" && site != "none"),
            identities: proved
                .into_iter()
                .flatten()
                .chain([Id::ip(peer.address.ip())])
                .collect(),
            client: OnceCell::new(),
        };
        visit.add_values(parts.uri.query().unwrap_or_default().as_bytes());
        Ok(visit)
    }
}

impl Visit {
    pub(crate) fn add_values(&mut self, encoded: &[u8]) {
        self.values
            .extend(form_urlencoded::parse(encoded).into_owned());
    }

    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Empty if there is none.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.value(name).unwrap_or_default()
    }

    /// The znode that it is about, as people type it; the root by default.
    pub(crate) fn path(&self) -> Result<&str, Failure> {
        let path = match self.text("path").trim_end_matches('/') {
            "" => "/",
            path => path,
        };
        ZnodePath::check(path)
            .map_err(|error| failure!(Usage: "{} is not a valid path: {error}", escaped(path)))?;
        Ok(path)
    }

    pub(crate) fn server(&self) -> Result<Arc<Node>, Failure> {
        let server = self.console.handle.node();
        server.map_err(|why| failure!(Unavailable: "This server is unavailable: {why}"))
    }

    pub(crate) fn has_lost_its_login(&self) -> bool {
        let is_valid = |cookie: &String| {
            let login = self.console.logins.find(cookie);
            login.is_some_and(|it| {
                self.console
                    .handle
                    .identities(&self.peer, &it.authorization)
                    .is_some()
            })
        };
        self.login.is_some() && !self.cookie.as_ref().is_some_and(is_valid)
    }

    /// Requires a login, even from a loopback address, which may be a proxy's.
    pub(crate) fn may_read(&self) -> Result<Arc<Node>, Failure> {
        let server = self.server()?;
        match self.login.is_some() {
            true => Ok(server),
            false => Err(failure!(Denied: "This page requires a login")),
        }
    }

    /// Answers a read as for a client with the visitor's identities. Only after [`Self::may_read`].
    pub(crate) fn read<'a>(
        &self,
        server: &Node,
        state: &'a State,
        query: &Query,
    ) -> Result<Response<'a>, OpError> {
        let reader = Reader {
            identities: &self.identities,
            session: SessionId::new(-1).expect("it is not 0"),
            skip_acl: server.config.skip_acl,
        };
        state.read(query, &reader)
    }

    /// Returns the key-value store if the visitor could read it at the etcd port, or has logged in and `by_login` is true.
    fn readable_store<'a>(
        &self,
        server: &Node,
        state: &'a State,
        by_login: bool,
    ) -> Option<&'a Store> {
        let is_open = |store: &Store| !store.auth().is_enabled() && !server.config.etcd.tls;
        state.kv().filter(|store| {
            by_login && self.login.is_some() && may_read_keys(&self.identities, store)
                || is_open(store)
        })
    }

    /// Returns the key-value store if the visitor may read all of its values. Only after [`Self::may_read`].
    pub(crate) fn store<'a>(&self, server: &Node, state: &'a State) -> Result<&'a Store, Failure> {
        if state.kv().is_none() {
            bail!(NotFound: "The etcd API is not enabled: set etcdPort");
        }
        // Reading all values past etcd's permissions is what the snapshot command does.
        let store = self.readable_store(server, state, server.config.admin.snapshot_enabled);
        store.ok_or_else(|| {
            failure!(Denied: "The etcd API is protected: reading its keys requires admin.snapshot.enabled and a login, which \
                must be the superuser's if etcd authentication is enabled")
        })
    }

    pub(crate) fn check(&self, needs: Needs) -> Result<(), Failure> {
        match needs {
            Needs::Nothing => Ok(()),
            Needs::Reader => self.may_read().map(drop),
            Needs::KeyReader => {
                let server = self.may_read()?;
                server
                    .replica
                    .inspect(|state| self.store(&server, state).map(drop))
            }
        }
    }

    /// Returns true if the visitor may not read a znode, or a key whose name follows `etcd:`.
    pub(crate) fn is_closed(&self, server: &Node, path: &str) -> bool {
        server
            .replica
            .inspect(|state| match path.starts_with(ETCD_PREFIX) {
                true => self.readable_store(server, state, true).is_none(),
                false => {
                    self.read(
                        server,
                        state,
                        &Query::Exists {
                            path: path.to_owned(),
                        },
                    ) == Err(OpError::NoAuth)
                }
            })
    }

    /// Returns true if the visitor may see a tenure, whose lock may have been deleted since.
    pub(crate) fn may_read_tenure(&self, server: &Node, tenure: &Tenure) -> bool {
        if tenure.lock.starts_with(ETCD_PREFIX) {
            return !self.is_closed(server, &tenure.lock);
        }
        server.config.skip_acl
            || server
                .replica
                .inspect(|state| tenure.is_readable(state, &self.identities))
    }

    /// A session with the visitor's identities, which ends with the visit.
    pub(crate) async fn client(&self) -> Result<&Client, Failure> {
        let server = self.may_read()?;
        let mut identities = self.identities.clone();
        // An administrator is let in whatever is asked of clients, as one whom no ACL can name.
        let required = server.config.authentication.required_schemes.first();
        identities.extend(required.map(|scheme| Id::new(&**scheme, "")));
        let (handle, peer) = (self.console.handle.clone(), self.peer.address);
        let builder = Client::builder("127.0.0.1:2181").connector(Inside {
            handle,
            peer,
            identities,
        });
        let builder = builder
            .connect_timeout(PATIENCE)
            .on_expiry(OnExpiry::NewSession);
        let client = match self.client.get_or_try_init(|| builder.connect()).await {
            Ok(client) => Some(client).filter(|client| client.states().current().is_connected()),
            Err(_) => None,
        };
        client.ok_or_else(|| {
            failure!(Unavailable: "This page needs a session, which this server cannot open now: it has no quorum, is \
                drained, or has too many connections")
        })
    }
}

/// Connects to the server that this is a part of.
#[derive(Debug)]
struct Inside {
    handle: AdminHandle,
    peer: SocketAddr,
    identities: Vec<Id>,
}

impl Connector for Inside {
    fn connect<'a>(&'a self, _: &'a Host, _: SocketAddr) -> Pending<'a, Box<dyn Connection>> {
        Box::pin(async {
            let server = self.handle.node().map_err(io::Error::other)?;
            Ok(
                Box::new(server.inside.connect(self.peer, self.identities.clone())?)
                    as Box<dyn Connection>,
            )
        })
    }
}
