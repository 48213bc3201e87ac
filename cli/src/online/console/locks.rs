//! Locks and elections: they are found by the names of ephemerals, and read as `quorate who` reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use maud::{Markup, html};
use quorate_client::{EventType, SessionId};
use quorate_server::metrics::{directory_of, name_and_lease};
use quorate_server::serving::services::Services;
use quorate_state::kv::{Keys, Store};
use quorate_state::{OpError, Query, State};

use super::page::{
    action, age, count, foreign, link, maybe, ms_of, said, session_link, span, table, znode_link,
};
use super::sessions::{Contacts, EPHEMERALS_LISTED_MAX};
use super::visit::Visit;
use super::{Shown, changes, graph};
use crate::online::lock::line::{Line, Recipe, Seat, name};
use crate::online::verb::*;

const LOCKS_SHOWN: usize = 50;
/// Of those with several contenders, for the graph.
const CONTESTED_MAX: usize = 200;
/// Of holders, and of those who wait.
const SEATS_SHOWN: usize = 50;
const CHANGES_SHOWN: usize = 30;
/// Sessions or leases that are looked at before others have their turn.
const STEP: usize = 200;
const ETCD: &str = "etcd:";

pub(super) struct Lock {
    pub(super) path: String,
    pub(super) kind: &'static str,
    /// Of etcd's, the session is the lease.
    pub(super) holders: Vec<Seat>,
    pub(super) waiting: Vec<Seat>,
}

impl Lock {
    pub(super) fn is_etcds(&self) -> bool {
        self.path.starts_with(ETCD)
    }

    async fn read(visit: &Visit, server: &Services, path: &str) -> Result<Self, Failure> {
        let path = path.to_owned();
        if let Some(name) = path.strip_prefix(ETCD) {
            let mut holders = etcd_seats(visit, server, name)?;
            let waiting = holders.split_off(holders.len().min(1));
            return Ok(Self {
                path,
                kind: "etcd",
                holders,
                waiting,
            });
        }
        let Line {
            recipe,
            holders,
            waiting,
        } = Line::read(visit.client().await?, &path).await?;
        let kind = match recipe {
            Recipe::Election(_) => "election",
            Recipe::ReadWriteLock => "read-write lock",
            Recipe::Semaphore => "semaphore",
            Recipe::Lock | Recipe::Other => "lock",
        };
        Ok(Self {
            path,
            kind,
            holders,
            waiting,
        })
    }

    /// How long a seat is kept if its client is not heard of again.
    fn left(&self, seat: &Seat, server: &Services, contacts: &Contacts) -> Markup {
        let left_ms = seat.session.and_then(|session| match self.is_etcds() {
            true => server.replica.lease_left_ms(session.get()),
            false => contacts.left_ms(session),
        });
        maybe(left_ms.map(span))
    }

    fn sessions<'a>(&self, seats: &'a [Seat]) -> impl Iterator<Item = SessionId> + use<'a> {
        let count = if self.is_etcds() { 0 } else { SEATS_SHOWN };
        seats.iter().take(count).filter_map(|seat| seat.session)
    }
}

/// The name that a client has given itself, or else its session.
pub(super) fn who(seat: &Seat) -> String {
    match (seat.identity.trim(), seat.session) {
        ("", Some(session)) => session.to_string(),
        (identity, _) => identity.to_owned(),
    }
}

/// Without a login it is only for who could read it at etcd's port as well.
fn readable_store<'a>(visit: &Visit, server: &Services, state: &'a State) -> Option<&'a Store> {
    let is_open = |store: &Store| !store.auth().is_enabled() && !server.config.etcd.tls;
    state
        .kv()
        .filter(|store| visit.login.is_some() || is_open(store))
}

fn is_closed(visit: &Visit, server: &Services, path: &str) -> bool {
    server
        .replica
        .inspect(|state| match path.starts_with(ETCD) {
            true => readable_store(visit, server, state).is_none(),
            false => {
                visit.read(
                    server,
                    state,
                    &Query::Exists {
                        path: path.to_owned(),
                    },
                ) == Err(OpError::NoAuth)
            }
        })
}

fn etcd_seats(visit: &Visit, server: &Services, name: &str) -> Result<Vec<Seat>, Failure> {
    let pairs = server.replica.inspect(|state| {
        let store = readable_store(visit, server, state)?;
        Some(
            store
                .pairs(&Keys::with_prefix(format!("{name}/").into()))
                .take(EPHEMERALS_LISTED_MAX)
                .collect(),
        )
    });
    let mut pairs: Vec<_> = pairs.ok_or_else(
        || failure!(Denied: "The etcd API is disabled, or reading its keys requires a login"),
    )?;
    pairs.retain(|pair: &quorate_state::kv::Pair| {
        name_and_lease(&pair.key) == Some((name, pair.lease))
    });
    pairs.sort_by_key(|pair| pair.create_revision);
    let seats = pairs.iter().enumerate().map(|(place, pair)| Seat {
        znode: String::from_utf8_lossy(&pair.key).into_owned(),
        identity: String::from_utf8_lossy(&pair.value).into_owned(),
        session: SessionId::new(pair.lease),
        since: SystemTime::UNIX_EPOCH,
        token: (place == 0).then_some(pair.create_revision.unsigned_abs()),
        lease: None,
    });
    Ok(seats.collect())
}

/// Every directory with contenders, and how many it has.
async fn directories(server: &Services) -> BTreeMap<String, usize> {
    let (sessions, leases): (Vec<_>, Vec<i64>) = server.replica.inspect(|state| {
        let leases = state
            .kv()
            .into_iter()
            .flat_map(|store| store.leases().keys().copied());
        (
            state.sessions().map(|(id, _)| id).collect(),
            leases.collect(),
        )
    });
    let mut found: BTreeMap<String, usize> = BTreeMap::new();
    for some in sessions.chunks(STEP) {
        for id in some {
            let paths = server.replica.inspect(|state| {
                (state.ephemeral_count_of(*id) <= EPHEMERALS_LISTED_MAX)
                    .then(|| state.ephemerals(*id))
            });
            for path in paths.into_iter().flatten() {
                if let Some(directory) = directory_of(&path) {
                    *found.entry(directory.to_owned()).or_default() += 1;
                }
            }
        }
        tokio::task::yield_now().await;
    }
    for some in leases.chunks(STEP) {
        server.replica.inspect(|state| {
            for (store, lease) in state
                .kv()
                .into_iter()
                .flat_map(|store| some.iter().map(move |it| (store, *it)))
            {
                let names = store
                    .keys_of(lease)
                    .take(STEP)
                    .filter_map(|key| name_and_lease(key));
                for (name, _) in names.filter(|(_, named)| *named == lease) {
                    *found.entry(format!("{ETCD}{name}")).or_default() += 1;
                }
            }
        });
        tokio::task::yield_now().await;
    }
    found
}

pub(super) fn head(visit: &Visit) -> Markup {
    html! {
        h1 { "Locks and elections" }
        form.bar action="locks" { label { "Path contains" input name="text" value=(visit.text("text")); } button { "Filter" } }
    }
}

pub(super) async fn all(visit: &Visit) -> Shown {
    let server = visit.may_read()?;
    visit.client().await?;
    let handovers = server
        .metrics
        .lock_directories
        .handovers(server.clock.wall_ms());
    let mut found = directories(&server).await;
    for path in handovers.keys() {
        found.entry(path.to_string()).or_default();
    }
    // Before the filter and the pages, which would give their names away.
    let all = found.len();
    found.retain(|path, _| !is_closed(visit, &server, path));
    let mut closed = all - found.len();
    let (text, after) = (visit.text("text"), visit.text("after"));
    let mut listed: Vec<_> = found
        .keys()
        .filter(|path| path.contains(text) && path.as_str() > after)
        .take(LOCKS_SHOWN + 1)
        .collect();
    let has_more = listed.len() > LOCKS_SHOWN;
    listed.truncate(LOCKS_SHOWN);
    let contested = found
        .iter()
        .filter(|(_, contenders)| **contenders > 1)
        .map(|(path, _)| path);
    let wanted: BTreeSet<_> = contested
        .take(CONTESTED_MAX)
        .chain(listed.iter().copied())
        .collect();
    let mut locks = Vec::new();
    for path in wanted {
        match Lock::read(visit, &server, path).await {
            Ok(lock) => locks.push(lock),
            Err(failure) => closed += usize::from(failure.exit == Exit::Denied),
        }
    }
    let shown: Vec<_> = locks
        .iter()
        .filter(|lock| listed.contains(&&lock.path))
        .collect();
    let sessions: Vec<_> = shown
        .iter()
        .flat_map(|lock| lock.sessions(&lock.holders).take(1))
        .collect();
    let contacts = Contacts::of(&server, &sessions).await;
    let rows = shown.iter().map(|lock| {
        let holder = lock.holders.first();
        [
            html! { a.path href=(link("lock", &[("path", &lock.path)])) { (foreign(&lock.path)) } },
            said(lock.kind),
            html! { @match holder {
                Some(holder) => { b { (foreign(&who(holder))) } @if lock.holders.len() > 1 { " and " (count(lock.holders.len() - 1)) " more" } },
                None => "free",
            } },
            maybe(holder.and_then(|it| it.token)),
            age(holder.map_or(0, |it| ms_of(it.since))),
            holder.map_or_else(|| said("–"), |it| lock.left(it, &server, &contacts)),
            said(count(lock.waiting.len())),
            age(lock.waiting.first().map_or(0, |it| ms_of(it.since))),
            maybe(handovers.get(&*lock.path).map(count)),
        ]
    });
    let headings = [
        "Path",
        "Type",
        "Holder",
        "Token",
        "Held for",
        "Lease remaining",
        "Waiting",
        "Longest wait",
        "Handovers",
    ];
    Ok(html! {
        (table(headings, rows, "No locks are held and no elections have a leader."))
        @if closed > 0 { p.none { "You do not have permission to read " (count(closed)) " more." } }
        @if let Some(last) = listed.last().filter(|_| has_more) {
            p { a.button href=(link("locks", &[("text", text), ("after", last)])) { "Next " (LOCKS_SHOWN) } }
        }
        h2 { "Wait-for graph" }
        (graph::of(&locks))
    })
}

pub(super) async fn one(visit: &Visit) -> Shown {
    let server = visit.may_read()?;
    let path = match visit.text("path") {
        path if path.starts_with(ETCD) => path,
        _ => visit.path()?,
    };
    let lock = Lock::read(visit, &server, path).await?;
    let sessions: Vec<_> = lock
        .sessions(&lock.holders)
        .chain(lock.sessions(&lock.waiting))
        .collect();
    let contacts = Contacts::of(&server, &sessions).await;
    let session = |seat: &Seat| match seat.session {
        Some(lease) if lock.is_etcds() => said(format!("lease {:x}", lease.get())),
        session => session.map_or_else(|| said("–"), session_link),
    };
    let address = |seat: &Seat| {
        maybe(
            seat.session
                .and_then(|it| contacts.client(it))
                .map(|it| &it.address),
        )
    };
    let is_election = lock.kind == "election";
    let holders = lock.holders.iter().take(SEATS_SHOWN).map(|seat| {
        let meant = [("path", path), ("holder", &*seat.znode)];
        let ask = html! {
            @if is_election { (action("step_down", "Step down", &meant)) }
            @else if !lock.is_etcds() { (action("revoke", "Revoke", &meant)) }
        };
        let who = html! { b { (foreign(&who(seat))) } };
        [
            who,
            maybe(seat.token),
            age(ms_of(seat.since)),
            lock.left(seat, &server, &contacts),
            session(seat),
            address(seat),
            ask,
        ]
    });
    let waiting =
        (1..)
            .zip(lock.waiting.iter().take(SEATS_SHOWN))
            .map(|(place, seat): (u32, _)| {
                [
                    said(place),
                    foreign(&who(seat)),
                    age(ms_of(seat.since)),
                    lock.left(seat, &server, &contacts),
                    session(seat),
                    address(seat),
                ]
            });
    let changes = match lock.is_etcds() {
        true => Default::default(),
        false => {
            changes::newest(visit, path, CHANGES_SHOWN, |it| {
                it.event_type != EventType::NodeDataChanged.code()
                    && directory_of(&it.path).is_some()
            })
            .await?
        }
    };
    let changes = changes.iter().map(|change| {
        let seat = lock
            .holders
            .iter()
            .chain(&lock.waiting)
            .find(|seat| seat.znode == change.path);
        let what = if changes::word(change) == "created" {
            "joined"
        } else {
            "left"
        };
        [
            changes::time(visit, change),
            said(what),
            foreign(&seat.map_or_else(|| name(&change.path).to_owned(), who)),
        ]
    });
    Ok(html! {
        h1 { @if lock.is_etcds() { span.path { (foreign(path)) } } @else { (znode_link(path, path)) } " " span.badge { (lock.kind) } }
        h2 { @if is_election { "Leader" } @else { "Held by" } }
        (table(["Identity", "Token", "Held for", "Lease remaining", "Session", "Address", ""], holders, "No holder."))
        @if lock.holders.iter().any(|seat| seat.token.is_none()) {
            p.none { "For libraries that record no token, the time counts from when the holder joined the queue." }
        }
        h2 { "Waiting (" (count(lock.waiting.len())) ")" }
        (table(["Position", "Identity", "Waiting for", "Lease remaining", "Session", "Address"], waiting, "No waiters."))
        @if lock.waiting.len() > SEATS_SHOWN { p.none { "And " (count(lock.waiting.len() - SEATS_SHOWN)) " more: " code { "quorate who" } " lists them all." } }
        @if !lock.is_etcds() {
            h2 { "Queue history" }
            (table(["Time", "Event", "Contender"], changes, "No events in this server's history."))
        }
    })
}
