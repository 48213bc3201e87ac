//! Checks a connection's requests against the limits that operators have set.
//!
//! A connection's requests are served in order, so a request that waits for a rate limit also delays the pings behind it.
//! To keep the session alive, a request may wait only until the connection's oldest unserved input is
//! [`Gate::delay_max_us`] old. After that, requests beyond the rate are rejected until the backlog is gone.
//!
//! Releases of locks bypass the limits, but only at a bounded rate, because a client could repeat a failing release endlessly.
//! A client that restores too many watches is disconnected, because it would ignore an error.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::SetWatches2;
use quorate_protocol::{ErrorCode, Id, SessionId};
use quorate_state::{Query, WatcherType, Write};

use crate::clients::dispatch::Route;
use crate::replica::outbox::{LocalRequest, OpenSession};
use crate::serving::capacity::Allowance;
use crate::serving::inside::OWN_ADDRESS;
use crate::serving::memory::WATCH_BYTES;
use crate::serving::node::Node;
use crate::traffic::limits::{self, Demand, Policy};
use crate::traffic::namespaces::Target;
use crate::traffic::{Client, LimitExceeded, targets};

const DELAY_MAX_US: u64 = 1_000_000;
/// A ping can be behind two delays, and clients reconnect when it has taken a third of the session timeout.
pub(super) const DELAYS_PER_TIMEOUT: u64 = 8;
/// Releases of locks bypass the limits: each second this many, and several more for each ephemeral znode of the session.
const RELEASES_PER_SECOND: usize = 100;
const RELEASE_ATTEMPTS: usize = 2;
const RELEASE_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Gate {
    pub(super) client: Client,
    /// When the oldest input that is still unserved was read.
    backlog_since_us: u64,
    /// The client has sent nothing beyond what was read, so whatever is read next is new.
    pub(super) is_drained: bool,
}

/// Returns true if limits apply to a request. They never apply to what keeps a session or frees something.
pub(super) fn is_limited(route: &Route) -> bool {
    match route {
        Route::Log(_) | Route::Barrier(_) => true,
        Route::Local(request) => matches!(
            request,
            LocalRequest::Read { .. }
                | LocalRequest::AddWatch { .. }
                | LocalRequest::CheckWatches { .. }
                | LocalRequest::SetWatches(_)
        ),
        Route::CloseSession | Route::Touch(_) | Route::Auth(_) | Route::Sasl(_) | Route::WhoAmI => {
            false
        }
    }
}

/// Returns true if a write would change the limits without the right to. No ACL can prevent that: by default, every
/// client may create and delete children of `/zookeeper`.
pub(super) fn tampers_with_limits(write: &Write, identities: &[Id]) -> bool {
    targets::paths_of_write(write).any(|path| path == limits::PATH)
        && !identities.iter().any(Id::is_superuser)
}

/// Returns true if a write would store limits that are not valid, or that would have no effect. The server's own session is
/// exempt: it validates what it adds, and keeps the entries of a later release.
pub(super) fn stores_invalid_limits(write: &Write, identities: &[Id]) -> bool {
    targets::data_of_write(write)
        .any(|(path, data)| path == limits::PATH && !Policy::is_understood(data))
        && !identities.contains(&Id::ip(OWN_ADDRESS.ip()))
}

pub(super) fn sets_watch(route: &Route) -> bool {
    matches!(
        route,
        Route::Local(
            LocalRequest::Read { watch: true, .. }
                | LocalRequest::AddWatch { .. }
                | LocalRequest::SetWatches(_)
        )
    )
}

fn paths_of(route: &Route) -> Vec<&str> {
    match route {
        Route::Log(write) => targets::paths_of_write(write).collect(),
        Route::Local(LocalRequest::Read { query, .. }) => targets::paths_of_query(query).collect(),
        Route::Local(
            LocalRequest::AddWatch { path, .. } | LocalRequest::CheckWatches { path, .. },
        ) => vec![path],
        _ => Vec::new(),
    }
}

impl Gate {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            backlog_since_us: 0,
            is_drained: true,
        }
    }

    pub(super) fn on_read(&mut self, now_us: u64) {
        if std::mem::take(&mut self.is_drained) {
            self.backlog_since_us = now_us;
        }
    }

    /// Takes places under the session limits. A session with ephemeral znodes may hold a lock, and always gets them.
    pub(super) fn open_session(
        &self,
        server: &Node,
        session: Option<SessionId>,
        identities: &Arc<[Id]>,
    ) -> Result<(), LimitExceeded> {
        let has_ephemerals = |id| server.replica.inspect(|it| it.ephemeral_count_of(id) > 0);
        let (exempt, now_us) = (
            session.is_some_and(has_ephemerals),
            server.clock.monotonic_us(),
        );
        let opened = self
            .client
            .open_session(Arc::clone(identities), exempt, now_us);
        opened.inspect_err(|_| self.client.account().count_limited(now_us))
    }

    /// Returns how long a request of this size must wait, or the error to reject it with.
    pub(super) fn check(
        &self,
        server: &Node,
        (number, session): (u64, OpenSession),
        identities: &[Id],
        (route, bytes): (&Route, usize),
        may_wait: bool,
    ) -> Result<Duration, ErrorCode> {
        if let Route::Local(LocalRequest::SetWatches(request)) = route {
            if !has_memory_for_restored(server, number, request) {
                return Err(ErrorCode::QuotaExceeded);
            }
            let admitted = self.admit_restored(server, session.id, identities, request);
            return admitted
                .map(|()| Duration::ZERO)
                .map_err(|_| ErrorCode::QuotaExceeded);
        }
        let (paths, now_us) = (paths_of(route), server.clock.monotonic_us());
        let adds_data = matches!(route, Route::Log(write) if !is_delete(write));
        let mut admitted = Ok(());
        if sets_watch(route) && self.client.has_watch_limit(identities) {
            admitted = server.replica.inspect_watches(|table| {
                let mut watched = watched_paths(route);
                watched.retain(|path| !table.contains(number, path, WatcherType::Any));
                match watched.len() as u64 {
                    0 => Ok(()),
                    more => self.client.admit_watches(more, identities, table, now_us),
                }
            });
        }
        let demand = Demand {
            targets: paths.into_iter().map(Target::Path).collect(),
            write_bytes: if adds_data { bytes as u64 } else { 0 },
        };
        let delay_max_us = if may_wait {
            self.delay_max_us(session, now_us)
        } else {
            0
        };
        let delay_us =
            admitted.and_then(|()| self.client.admit(identities, &demand, delay_max_us, now_us));
        if matches!(delay_us, Ok(0))
            || (bytes <= RELEASE_BYTES_MAX && self.admits_release(server, session.id, route))
        {
            return Ok(Duration::ZERO);
        }
        self.client.count_limited(&delay_us, now_us);
        delay_us
            .map(Duration::from_micros)
            .map_err(|exceeded| match exceeded.is_rate() {
                true => ErrorCode::ThrottledOp,
                false => ErrorCode::QuotaExceeded,
            })
    }

    /// Checks the watches that a client restores after a reconnect. A session with ephemeral znodes may hold a lock, and always
    /// gets them back.
    fn admit_restored(
        &self,
        server: &Node,
        session: SessionId,
        identities: &[Id],
        request: &SetWatches2,
    ) -> Result<(), LimitExceeded> {
        if !self.client.has_watch_limit(identities)
            || server
                .replica
                .inspect(|it| it.ephemeral_count_of(session) > 0)
        {
            return Ok(());
        }
        let paths: BTreeSet<&String> = restored_paths(request).collect();
        if paths.is_empty() {
            return Ok(());
        }
        let now_us = server.clock.monotonic_us();
        let admitted = server.replica.inspect_watches(|table| {
            self.client
                .admit_watches(paths.len() as u64, identities, table, now_us)
        });
        admitted.inspect_err(|_| self.client.account().count_limited(now_us))
    }

    fn delay_max_us(&self, session: OpenSession, now_us: u64) -> u64 {
        let timeout_us = u64::from(session.timeout_ms.unsigned_abs()) * 1000;
        let waited_us = now_us.saturating_sub(self.backlog_since_us);
        (timeout_us / DELAYS_PER_TIMEOUT)
            .min(DELAY_MAX_US)
            .saturating_sub(waited_us)
    }

    fn admits_release(&self, server: &Node, session: SessionId, route: &Route) -> bool {
        let Route::Log(write) = route else {
            return false;
        };
        let owned = server.replica.inspect(|state| {
            let owner = |path: &str| state.stat(path).map(|stat| stat.ephemeral_owner);
            let is_release = targets::is_release(write, |path| owner(path) == Some(session.get()));
            is_release.then(|| state.ephemeral_count_of(session))
        });
        owned.is_some_and(|owned| {
            let per_second = RELEASES_PER_SECOND + RELEASE_ATTEMPTS * owned;
            self.client
                .admit_release(per_second, server.clock.monotonic_us())
        })
    }
}

fn restored_paths(request: &SetWatches2) -> impl Iterator<Item = &String> {
    let lists = [
        &request.data,
        &request.exist,
        &request.child,
        &request.persistent,
        &request.persistent_recursive,
    ];
    lists.into_iter().flatten()
}

/// Returns true if the server can afford the watches that `route` sets for the connection with this number.
pub(super) fn has_memory_for_watches(
    server: &Node,
    (number, allowance): (u64, &Allowance),
    route: &Route,
) -> bool {
    let paths = watched_paths(route).into_iter();
    let bytes: usize = paths.map(|path| WATCH_BYTES + path.len()).sum();
    let held = || watch_bytes(server, number);
    let claimed = server.backstop.claim_watch(bytes as u64, allowance, held);
    claimed.is_ok()
}

/// Estimates the memory of the watches of the connection with this number.
fn watch_bytes(server: &Node, number: u64) -> u64 {
    let bytes = server.replica.inspect_watches(|table| {
        table.count_of(number) * WATCH_BYTES + table.path_bytes_of(number)
    });
    bytes as u64
}

/// Returns true if the server can afford the watches that the connection with this number restores.
fn has_memory_for_restored(server: &Node, number: u64, request: &SetWatches2) -> bool {
    let more: usize = restored_paths(request)
        .map(|path| WATCH_BYTES + path.len())
        .sum();
    server
        .backstop
        .admits_restored_watches(watch_bytes(server, number), more as u64)
}

fn is_delete(write: &Write) -> bool {
    use ExtendedWrite::{RemoveRecursive, TryRemove};
    match write {
        Write::Delete(_) | Write::Extended(RemoveRecursive(_) | TryRemove(_)) => true,
        Write::Multi(ops) => ops.iter().all(|op| matches!(op, MultiOp::Delete(_))),
        _ => false,
    }
}

fn watched_paths(route: &Route) -> Vec<&str> {
    let Route::Local(LocalRequest::Read {
        query: Query::MultiRead(ops),
        ..
    }) = route
    else {
        return paths_of(route);
    };
    let watched = paths_of(route)
        .into_iter()
        .zip(ops)
        .filter(|(_, op)| op.wants_watch());
    watched.map(|(path, _)| path).collect()
}
