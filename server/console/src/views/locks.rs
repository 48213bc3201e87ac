//! Locks and elections, from the server's index of them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use maud::{Html, html};
use quorate_client::SessionId;
use quorate_server::health::reports;
use quorate_server::locks::{Contender, ETCD_PREFIX, Kind, Lock, Record, Revocation, lock_of};
use quorate_server::serving::node::Node;

use super::graph;
use super::lock_history::History;
use super::sessions::Contacts;
use super::tree;
use crate::failure::{Failure, Status};
use crate::page::{
    Shown, action, age, badge, below, copy, count, foreign, link, lock_link, maybe, moment, said,
    session_link, span, table, who, znode_link,
};
use crate::text::escaped;
use crate::visit::Visit;

const LOCKS_SHOWN: usize = 50;
/// Of those with several contenders, for the graph.
const CONTESTED_MAX: usize = 200;
/// Of holders, and of those who wait.
const CONTENDERS_SHOWN: usize = 50;
/// Paths whose ACLs are checked before other tasks have their turn.
const STEP: usize = 200;

/// Returns the lock at `path`, or `None` if it has no contenders.
pub(crate) fn read(visit: &Visit, path: &str) -> Result<Option<Lock>, Failure> {
    let server = visit.may_read()?;
    check_indexed(&server)?;
    let lock = server.locks().get(path);
    let contenders = lock
        .iter()
        .flat_map(|lock| lock.holders.iter().chain(&lock.waiting));
    if contenders
        .map(|it| &*it.path)
        .chain([path])
        .any(|path| visit.is_closed(&server, path))
    {
        bail!(Denied: "You do not have permission to read {}", escaped(path));
    }
    Ok(lock)
}

/// Returns true if a holder reads requests to release its lock. A revocable Curator lock watches its own znode for them.
pub(crate) async fn obeys(server: &Node, lock: &Lock, holder: &Contender) -> bool {
    match lock.revocation(holder) {
        Revocation::Obeys => true,
        Revocation::IfRevocable => {
            let reports = reports::collect(&server.health, &[], Some(&holder.path)).await;
            let mut watchers = reports.into_values().flatten().flat_map(|it| it.watchers);
            watchers.any(|(session, _)| session == holder.session)
        }
        _ => false,
    }
}

/// How long a contender keeps its place if its client is not heard from again.
fn lease_left(lock: &Lock, contender: &Contender, server: &Node, contacts: &Contacts) -> Html {
    let left_ms = match lock.is_etcd() {
        true => server.replica.lease_left_ms(contender.session),
        false => SessionId::new(contender.session).and_then(|session| contacts.left_ms(session)),
    };
    maybe(left_ms.map(span))
}

fn sessions<'a>(
    lock: &Lock,
    contenders: &'a [Contender],
) -> impl Iterator<Item = SessionId> + use<'a> {
    let count = if lock.is_etcd() { 0 } else { CONTENDERS_SHOWN };
    contenders
        .iter()
        .take(count)
        .filter_map(|it| SessionId::new(it.session))
}

fn conflict(lock: &Lock) -> Html {
    html! { @if lock.has_conflict() { p.trouble { (lock_link(&lock.path)) " has several holders: " (Lock::CONFLICT) "." } } }
}

pub(crate) fn head(visit: &Visit) -> Html {
    html! {
        h1 { "Locks and elections" }
        form.bar action="locks" {
            label { "Path contains" input name="text" value=(visit.text("text")); } button { "Filter" }
            a.button href="lock-history" { "History" }
        }
    }
}

pub(crate) async fn all(visit: &Visit) -> Shown {
    let server = visit.may_read()?;
    let handovers = server.locks().handovers(server.clock.wall_ms());
    let handovers: BTreeMap<_, _> = handovers
        .into_iter()
        .map(|(directory, count)| (lock_of_queue(&server, &directory), count))
        .collect();
    let idle = handovers.keys().map(|path| (path.as_str().into(), 0));
    check_indexed(&server)?;
    let paths: BTreeMap<_, _> = idle.chain(server.locks().paths()).collect();
    // Before the filter and the pages, which would give their names away.
    let mut found = Vec::new();
    for (number, (path, contenders)) in paths.iter().enumerate() {
        found.extend((!visit.is_closed(&server, path)).then_some((&**path, *contenders)));
        if number % STEP == STEP - 1 {
            tokio::task::yield_now().await;
        }
    }
    let mut closed = paths.len() - found.len();
    let (text, after) = (visit.text("text"), visit.text("after"));
    let listed = found
        .iter()
        .map(|(path, _)| *path)
        .filter(|path| path.contains(text) && *path > after);
    let mut listed: Vec<&str> = listed.take(LOCKS_SHOWN + 1).collect();
    let has_more = listed.len() > LOCKS_SHOWN;
    listed.truncate(LOCKS_SHOWN);
    let mut shown = Vec::new();
    for path in &listed {
        match read(visit, path) {
            Ok(Some(lock)) => shown.push(lock),
            Ok(None) => shown.extend(vacant(visit, &server, path)),
            Err(failure) => closed += usize::from(failure.status == Status::Denied),
        }
    }
    let contested = found
        .iter()
        .filter(|(_, contenders)| *contenders > 1)
        .take(CONTESTED_MAX);
    let contested: Vec<Lock> = contested
        .filter_map(|(path, _)| read(visit, path).ok()?)
        .collect();
    let holding: Vec<_> = shown
        .iter()
        .flat_map(|lock| sessions(lock, &lock.holders).take(1))
        .collect();
    let contacts = Contacts::of(&server, &holding).await;
    let standbys = join_all(
        shown
            .iter()
            .map(|lock| server.standbys(lock))
            .collect::<Vec<_>>(),
    )
    .await;
    let rows = shown.iter().zip(&standbys).map(|(lock, standbys)| {
        let holder = lock.holders.first();
        [
            lock_link(&lock.path),
            said(kind_of(lock)),
            html! { @match holder {
                Some(holder) => { b { (foreign(&who(holder))) } (standing(lock, holder, false)) @if lock.holders.len() > 1 { " and " (count(lock.holders.len() - 1)) " more" } },
                None => "free",
            } },
            maybe(holder.and_then(|it| it.token)),
            age(holder.map_or(0, |it| it.since_ms)),
            holder.map_or_else(|| said("–"), |it| lease_left(lock, it, &server, &contacts)),
            match standbys.len() {
                0 => said(count(lock.waiting.len())),
                watching => said(format!("{watching} watching")),
            },
            age(lock.waiting.first().map_or(0, |it| it.since_ms)),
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
        @for lock in &shown { (conflict(lock)) }
        (table(headings, rows, "No locks are held and no elections have a leader."))
        @if closed > 0 { p.none { "You do not have permission to read " (count(closed)) " more." } }
        @if let Some(last) = listed.last().filter(|_| has_more) {
            p { a.button href=(link("locks", &[("text", text), ("after", last)])) { "Next " (LOCKS_SHOWN) } }
        }
        h2 { "Wait-for graph" }
        (graph::of(&contested))
    })
}

/// Returns the lock for which clients queue in `directory`. A semaphore has a separate directory for that.
fn lock_of_queue(server: &Node, directory: &str) -> String {
    let exists = |path: &str| server.replica.inspect(|state| state.stat(path).is_some());
    let contender = below(directory, "lock-0000000000");
    let lock = lock_of(&contender, exists).filter(|_| !directory.starts_with(ETCD_PREFIX));
    lock.unwrap_or(directory).to_owned()
}

/// Without its index, a server would show every lock as free.
fn check_indexed(server: &Node) -> Result<(), Failure> {
    if server.locks().is_suspended() {
        bail!(Unavailable: "This server has too many lock contenders to list them: use `quorate who PATH`, or add memory");
    }
    Ok(())
}

/// The type of a lock, with the use of a semaphore's permits.
fn kind_of(lock: &Lock) -> String {
    match lock.record.as_ref().and_then(|record| record.limit) {
        Some(limit) => format!("{}, {} of {limit} held", lock.kind, lock.holders.len()),
        None => lock.kind.to_string(),
    }
}

/// The badges behind a contender's identity.
fn standing(lock: &Lock, contender: &Contender, is_penalized: bool) -> Html {
    html! {
        @if let Some(rank) = lock.rank(contender) { " " span.badge { "rank " (foreign(rank)) } }
        @if is_penalized { " " (badge(false, "penalized")) }
    }
}

fn penalties(lock: &Lock, now_ms: i64) -> Html {
    let all = lock
        .record
        .iter()
        .flat_map(|record| record.penalties(now_ms));
    let rows = Vec::from_iter(all.map(|it| {
        let left = span(it.until_ms.saturating_sub(now_ms).unsigned_abs());
        [
            foreign(it.subject().trim_end_matches(',')),
            said(moment(it.until_ms)),
            said(left),
        ]
    }));
    html! {
        @if !rows.is_empty() {
            h2 { "Penalties" }
            p.none { "These candidates failed as leader, and have the lowest rank. " code { "quorate clear-penalties" } " lifts that." }
            (table(["Candidate", "Until", "Remaining"], rows, ""))
        }
    }
}

/// A lock without contenders, if its znode exists and does not belong to another recipe.
fn vacant(visit: &Visit, server: &Node, path: &str) -> Option<Lock> {
    if path.starts_with(ETCD_PREFIX) {
        return Some(Lock::new(path, None, Vec::new()));
    }
    let (data, stat) = server
        .replica
        .inspect(|state| tree::contents(visit, server, state, path))
        .ok()?;
    let record = Record::parse(&data, &stat);
    let is_lock = record
        .as_ref()
        .map_or(data.is_empty() && stat.num_children == 0, |it| {
            it.kind().is_some()
        });
    is_lock.then(|| Lock::new(path, record, Vec::new()))
}

pub(crate) async fn one(visit: &Visit) -> Shown {
    let server = visit.may_read()?;
    let path = match visit.text("path") {
        path if path.starts_with(ETCD_PREFIX) => path,
        _ => visit.path()?,
    };
    let lock = read(visit, path)?.or_else(|| vacant(visit, &server, path));
    let mut history = History::read(visit, &server, path).await;
    history.tenures.retain(|tenure| tenure.lock == path);
    if lock.is_none() && history.tenures.is_empty() {
        bail!(NotFound: "{} is not a lock or an election", escaped(path));
    }
    let mut lock = lock.unwrap_or_else(|| Lock::new(path, None, Vec::new()));
    if let Some(last) = history.tenures.first().filter(|_| lock.holders.is_empty()) {
        lock.kind = last.kind;
    }
    let lock = &lock;
    let standbys: Vec<SessionId> = server
        .standbys(lock)
        .await
        .into_iter()
        .take(CONTENDERS_SHOWN)
        .collect();
    let mut all: Vec<_> = sessions(lock, &lock.holders)
        .chain(sessions(lock, &lock.waiting))
        .collect();
    all.extend(&standbys);
    let contacts = Contacts::of(&server, &all).await;
    let session = |it: &Contender| match SessionId::new(it.session) {
        Some(lease) if lock.is_etcd() => said(format!("lease {:x}", lease.get())),
        session => session.map_or_else(|| said("–"), session_link),
    };
    let address = |session: i64| {
        maybe(
            SessionId::new(session)
                .and_then(|it| contacts.client(it))
                .map(|it| &it.address),
        )
    };
    let (is_election, now_ms) = (lock.kind == Kind::Election, server.clock.wall_ms());
    let record = lock.record.as_ref();
    let record = record.filter(|record| lock.holders.iter().any(|it| record.names(it)));
    let value = record
        .and_then(|it| it.value.as_deref())
        .filter(|it| !it.is_empty());
    let holders = lock.holders.iter().take(CONTENDERS_SHOWN);
    let obeying = join_all(
        holders
            .clone()
            .map(|it| obeys(&server, lock, it))
            .collect::<Vec<_>>(),
    )
    .await;
    let holders = holders.zip(&obeying).map(|(holder, obeys)| {
        let meant = [("path", path), ("holder", &*holder.path)];
        let ask = match SessionId::new(holder.session) {
            _ if lock.is_etcd() => html! {},
            Some(session) if !obeys => action(
                "end_session",
                "End session",
                &[("session", &session.to_string())],
            ),
            _ if is_election => action("step_down", "Step down", &meant),
            _ => action("revoke", "Revoke", &meant),
        };
        [
            html! { b { (foreign(&who(holder))) } (standing(lock, holder, false)) },
            maybe(holder.token),
            age(holder.since_ms),
            lease_left(lock, holder, &server, &contacts),
            session(holder),
            address(holder.session),
            ask,
        ]
    });
    let waiting = (1u32..)
        .zip(lock.waiting.iter().take(CONTENDERS_SHOWN))
        .map(|(place, waiter)| {
            [
                said(place),
                html! { (foreign(&who(waiter))) (standing(lock, waiter, lock.is_penalized(waiter, now_ms))) },
                age(waiter.since_ms),
                lease_left(lock, waiter, &server, &contacts),
                session(waiter),
                address(waiter.session),
            ]
        });
    let standbys = standbys
        .iter()
        .map(|it| [session_link(*it), address(it.get())]);
    Ok(html! {
        h1 { @if lock.is_etcd() { span.path { (foreign(path)) } } @else { (znode_link(path, path)) } " " span.badge { (kind_of(lock)) } " " (copy(path)) }
        (conflict(lock))
        h2 { @if is_election { "Leader" } @else { "Held by" } }
        (table(["Identity", "Token", "Held for", "Lease remaining", "Session", "Address", ""], holders, "No holder."))
        @if let Some(value) = value { p { "Published value: " code { (foreign(value)) } } }
        @if !lock.is_etcd() && obeying.contains(&false) {
            p.none { "This holder's library does not read requests to release or step down. Stop its process, or end its session." }
        }
        @if !lock.is_single() {
            h2 { "Waiting (" (count(lock.waiting.len())) ")" }
            (table(["Position", "Identity", "Waiting for", "Lease remaining", "Session", "Address"], waiting, "No waiters."))
            @if lock.waiting.len() > CONTENDERS_SHOWN { p.none { "And " (count(lock.waiting.len() - CONTENDERS_SHOWN)) " more: " code { "quorate who" } " lists them all." } }
        } @else if !lock.is_etcd() {
            h2 { "Watchers" }
            p.none { "Standbys watch this znode, and so may clients that only look up the leader." }
            (table(["Session", "Address"], standbys, "None."))
        }
        (penalties(lock, now_ms))
        h2 { "History" }
        (history.of_one_lock(now_ms))
    })
}
