//! The sessions of the whole ensemble, each as its server and the leader know it, and the clients of the etcd port.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::join;
use maud::{Html, html};
use quorate_client::SessionId;
use quorate_protocol::Response;
use quorate_server::health::reports::{self, REPORTED_MAX};
use quorate_server::locks::lock_of;
use quorate_server::peers::wire::ClientReport;
use quorate_server::serving::node::Node;
use quorate_server::traffic::ClientUsage;
use quorate_state::Query;

use crate::activity::{Loads, SAMPLED_MAX};
use crate::failure::Failure;
use crate::page::{
    Shown, action, age, count, foreign, link, lock_link, maybe, said, session_link, span, table,
    znode_link,
};
use crate::text::escaped;
use crate::visit::Visit;

const EPHEMERALS_SHOWN: usize = 100;
/// Longer paths are not listed, which bounds the memory of a page.
const PATH_BYTES_MAX: usize = 16 << 10;
/// To list more would hold up writes.
const EPHEMERALS_LISTED_MAX: usize = 20_000;
/// A server reports the usage of only this many clients, its busiest.
const USAGE_LINES_MAX: usize = 100;

/// What servers say of some sessions.
#[derive(Default)]
pub(crate) struct Contacts {
    clients: BTreeMap<i64, ClientReport>,
    left_ms: BTreeMap<i64, u64>,
}

impl Contacts {
    pub(crate) async fn of(server: &Node, sessions: &[SessionId]) -> Self {
        let mut all = Self::default();
        for report in reports::collect(&server.health, sessions, None)
            .await
            .into_values()
            .flatten()
        {
            all.clients
                .extend(report.clients.into_iter().map(|it| (it.session, it)));
            all.left_ms.extend(report.left_ms);
        }
        all
    }

    pub(crate) fn client(&self, session: SessionId) -> Option<&ClientReport> {
        self.clients.get(&session.get())
    }

    /// How long it lives if it is not heard of again.
    pub(crate) fn left_ms(&self, session: SessionId) -> Option<u64> {
        self.left_ms.get(&session.get()).copied()
    }
}

/// The connections to the etcd ports of all servers, grouped by address and user.
pub(crate) struct EtcdClients {
    clients: Vec<ClientUsage>,
    /// False if a server did not respond, or may have omitted clients.
    is_complete: bool,
}

impl EtcdClients {
    /// Returns `None` if the etcd API is not enabled.
    pub(crate) async fn of(server: &Arc<Node>) -> Option<Self> {
        if server.replica.inspect(|state| state.kv().is_none()) {
            return None;
        }
        let usage = server.usage().await;
        let is_complete = usage.missing_servers.is_empty() && usage.clients.len() < USAGE_LINES_MAX;
        let mut clients = usage.clients;
        clients.retain(|it| it.protocol == "etcd" && it.sessions > 0);
        // The order by load would change with every refresh.
        clients.sort_by(|a, b| (&a.address, &a.user).cmp(&(&b.address, &b.user)));
        Some(Self {
            clients,
            is_complete,
        })
    }

    /// Formats the number of connections, with a plus sign if there may be more.
    pub(crate) fn connections(&self) -> String {
        let known: u64 = self.clients.iter().map(|it| it.sessions).sum();
        count(known) + if self.is_complete { "" } else { "+" }
    }

    fn listed(&self, shows_users: bool) -> Html {
        let rows = self.clients.iter().map(|it| {
            let is_named = shows_users && !it.user.is_empty();
            [
                said(&it.address),
                foreign(if is_named { &it.user } else { "–" }),
                said(count(it.sessions)),
                said(count(it.watches)),
            ]
        });
        html! {
            h2 { "etcd connections (" (self.connections()) ")" }
            (table(["Address", "User", "Connections", "Watches"], rows, "None."))
            @if !self.is_complete { p.none { "There may be more: each server that responds reports its " (USAGE_LINES_MAX) " busiest clients." } }
        }
    }
}

pub(crate) fn id_of(text: &str) -> Result<SessionId, Failure> {
    let digits = text.trim().strip_prefix("0x").unwrap_or(text.trim());
    let id = u64::from_str_radix(digits, 16)
        .ok()
        .and_then(|id| SessionId::new(id.cast_signed()));
    id.ok_or_else(
        || failure!(Usage: "{} is not a valid session ID, such as 0x100000000001f", escaped(text)),
    )
}

/// All sessions in the order of their IDs, and their load.
async fn with_loads(visit: &Visit, server: &Node) -> (Vec<SessionId>, Arc<Loads>) {
    let mut ids: Vec<_> = server
        .replica
        .inspect(|state| state.sessions().map(|(id, _)| id).collect());
    ids.sort_unstable();
    let loads = visit.console.activity.of(server, &ids).await;
    (ids, loads)
}

async fn listed(visit: &Visit, server: &Node, ids: &[SessionId], loads: &Loads) -> Html {
    let contacts = Contacts::of(server, ids).await;
    let shows_users = visit.may_read().is_ok();
    let rows = ids.iter().filter_map(|id| {
        let (timeout_ms, at, ephemerals) = server.replica.inspect(|state| {
            let session = state.session(*id)?;
            Some((
                session.timeout_ms,
                session.connection().server,
                state.ephemeral_count_of(*id),
            ))
        })?;
        let client = contacts.client(*id);
        let users = client
            .map(|it| &it.identities)
            .filter(|users| shows_users && !users.is_empty());
        Some([
            session_link(*id),
            said(client.map_or("not connected", |it| &it.address)),
            users.map_or_else(|| said("–"), |users| foreign(users)),
            said(at.max(1)),
            age(client.map_or(0, |it| it.connected_ms)),
            said(span(timeout_ms.unsigned_abs().into())),
            maybe(client.and_then(|it| it.silent_ms).map(span)),
            maybe(contacts.left_ms(*id).map(span)),
            said(count(ephemerals)),
            maybe(client.map(|it| count(it.watches))),
            maybe(loads.get(&id.get()).and_then(|it| it.per_second).map(count)),
        ])
    });
    let headings = [
        "Session",
        "Address",
        "Identity",
        "Server",
        "Connected for",
        "Timeout",
        "Idle for",
        "Expires in",
        "Ephemerals",
        "Watches",
        "Requests/s",
    ];
    table(headings, rows, "None.")
}

pub(crate) async fn all(visit: &Visit) -> Shown {
    let server = visit.server()?;
    let (address, skip) = (
        visit.text("address"),
        visit.text("skip").parse().unwrap_or(0),
    );
    let (mut ids, loads) = with_loads(visit, &server).await;
    let (total, load) = (ids.len(), |id: &SessionId| loads.get(&id.get()));
    if !address.is_empty() {
        let wanted: IpAddr = address
            .parse()
            .map_err(|_| failure!(Usage: "{} is not an IP address", escaped(address)))?;
        ids.retain(|id| load(id).is_some_and(|it| it.address == Some(wanted)));
    }
    ids.sort_by_cached_key(|id| Reverse(load(id).and_then(|it| it.per_second).unwrap_or(0)));
    let page = Vec::from_iter(ids.iter().copied().skip(skip).take(REPORTED_MAX));
    let next = Some(skip.saturating_add(REPORTED_MAX)).filter(|next| *next < ids.len());
    let (table, etcd) = join(
        listed(visit, &server, &page, &loads),
        EtcdClients::of(&server),
    )
    .await;
    Ok(html! {
        h1 { "Sessions " @if !address.is_empty() { "from " (address) " " } "(" (count(ids.len())) ")" }
        p.none {
            "The busiest of all servers come first."
            @if total > SAMPLED_MAX { " Only " (count(SAMPLED_MAX)) " of " (count(total)) " sessions are measured and can be found by address." }
        }
        (table)
        p.actions {
            @if skip > 0 { a.button href=(link("sessions", &[("address", address)])) { "First" } }
            @if let Some(next) = next {
                a.button href=(link("sessions", &[("address", address), ("skip", &next.to_string())])) { "Next " (REPORTED_MAX) }
            }
        }
        @if let Some(etcd) = etcd { (etcd.listed(visit.may_read().is_ok())) }
    })
}

/// Selects the paths to list, without holding the others.
fn first_paths(paths: impl Iterator<Item = String>) -> BTreeSet<String> {
    let mut first = BTreeSet::new();
    for path in paths.filter(|path| path.len() <= PATH_BYTES_MAX) {
        first.insert(path);
        if first.len() > EPHEMERALS_SHOWN {
            first.pop_last();
        }
    }
    first
}

pub(crate) async fn one(visit: &Visit) -> Shown {
    let (server, id) = (visit.server()?, id_of(visit.text("id"))?);
    let owned = server
        .replica
        .inspect(|state| state.session(id).map(|_| state.ephemeral_count_of(id)));
    let owned =
        owned.ok_or_else(|| failure!(NotFound: "Session {id} has ended or never existed"))?;
    let (_, loads) = with_loads(visit, &server).await;
    let facts = listed(visit, &server, &[id], &loads).await;
    let paths: Vec<String> = match visit.may_read().is_ok() && owned <= EPHEMERALS_LISTED_MAX {
        true => server.replica.inspect(|state| {
            let may_see = |path: &String| {
                matches!(
                    visit.read(&server, state, &Query::Exists { path: path.clone() }),
                    Ok(Response::Stat(_))
                )
            };
            let first = first_paths(state.unsorted_ephemerals(id));
            first.into_iter().filter(may_see).collect()
        }),
        false => Vec::new(),
    };
    let rows = paths.iter().map(|path| {
        let lock = server
            .replica
            .inspect(|state| lock_of(path, |other| state.stat(other).is_some()));
        let lock = lock.map(lock_link).unwrap_or_default();
        [znode_link(path, path), lock]
    });
    Ok(html! {
        h1 { "Session " span.path { (id) } }
        (facts)
        p.actions { (action("end_session", "End this session", &[("session", &id.to_string())])) }
        h2 { "Ephemerals (" (count(owned)) ")" }
        (table(["Znode", "Lock or election"], rows, ""))
        @if paths.len() < owned { p.none { (count(owned - paths.len())) " are not shown: there are too many, their paths \
            are too long, or you do not have permission to read them." } }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_holds_only_the_first_paths_and_no_very_long_one() {
        let path = |number: usize| format!("/b{number:04}");
        let paths = (0..3 * EPHEMERALS_SHOWN).rev().map(path);
        let first = first_paths(paths.chain(["/a".repeat(PATH_BYTES_MAX)]));
        assert!(first.into_iter().eq((0..EPHEMERALS_SHOWN).map(path)));
    }
}
