//! Copies what an applied command did to locks out of the state, so that [`Locks`](super::Locks) can process it after the
//! state's write lock is released.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_protocol::multi::MultiOp;
use quorate_protocol::{Id, Response, SessionId, Stat};
use quorate_state::kv::{Keys, Request, Store};
use quorate_state::{Action, Change, ChangeKind, Command, Query, Reader, State, Write};

use super::keys::{self, KUBERNETES_LEASES};
use super::layout::{Contender, DATA_BYTES_MAX, REQUESTS, Record};
use super::names;
use super::query::{Readers, readers_of};

/// The limit for paths that are followed.
pub(super) const PATH_BYTES_MAX: usize = 1 << 10;
/// The limit for identities and reasons.
const TEXT_CHARS_MAX: usize = 200;
/// A command with more facts than this for each contender that the index may hold drops the index.
const FACTS_PER_CONTENDER_MAX: usize = 2;
const RECORD_BYTES_MAX: usize = 64 << 10;

/// The time of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// By the leader's clock, so that all servers report the same times, including those that catch up.
    pub time_ms: i64,
    /// Whether the command is newer than this process. Older ones are replayed from the log, and are not counted again.
    pub is_new: bool,
}

/// Who issued a command.
#[derive(Clone, Debug)]
pub(crate) enum Actor {
    Client {
        session: SessionId,
        identities: Arc<[Id]>,
        /// Records change only in transactions.
        is_transaction: bool,
        /// The znode whose ACL is set, which does not appear among the changes.
        acl_path: Option<Arc<str>>,
        /// Why the client breaks a lock, if it says so.
        reason: Option<Arc<str>>,
    },
    SessionClose,
    SessionExpiry {
        session: SessionId,
        last_heard_ms: Option<i64>,
    },
    Administrator(SessionId),
    EtcdClient(Option<String>),
    LeaseRevocation(Option<String>),
    LeaseExpiry,
    Server,
}

impl Actor {
    pub(crate) fn of(command: &Command) -> Self {
        match &command.action {
            Action::Write {
                session,
                identities,
                write,
                ..
            } => Self::Client {
                session: *session,
                identities: Arc::clone(identities),
                is_transaction: matches!(write, Write::Multi(_) | Write::Extended(_)),
                acl_path: match write {
                    Write::SetAcl(set) => Some(set.path.as_str().into()),
                    _ => None,
                },
                reason: reason_in(write),
            },
            Action::CloseSession { .. } => Self::SessionClose,
            // The leader's own commands come from connection 0.
            Action::ExpireSession { session, .. } => match command.origin.connection.number {
                0 => Self::SessionExpiry {
                    session: *session,
                    last_heard_ms: None,
                },
                _ => Self::Administrator(*session),
            },
            Action::Kv(kv) => {
                let user = || kv.caller.user().map(str::to_owned);
                match kv.request {
                    Request::Op(_) => Self::EtcdClient(user()),
                    Request::Revoke { .. } => Self::LeaseRevocation(user()),
                    Request::Expire { .. } => Self::LeaseExpiry,
                    _ => Self::Server,
                }
            }
            Action::OpenSession { .. }
            | Action::AttachSession { .. }
            | Action::Reap { .. }
            | Action::Marker { .. }
            | Action::Admit { .. }
            | Action::CompactImport(_) => Self::Server,
        }
    }

    pub(super) fn address(&self) -> Option<String> {
        let Self::Client { identities, .. } = self else {
            return None;
        };
        let address = identities.iter().find(|id| id.scheme == "ip");
        address.map(|id| id.id.clone())
    }

    /// Names a client for an operator.
    pub(super) fn name(&self) -> Option<String> {
        match self {
            Self::Client {
                session,
                identities,
                ..
            } => Some(format!("{} (session {session})", describe(identities))),
            Self::EtcdClient(user) | Self::LeaseRevocation(user) => user.as_deref().map(shortened),
            _ => None,
        }
    }
}

/// The transaction of a forced revocation ends by creating and deleting a znode that has the request as its data.
fn reason_in(write: &Write) -> Option<Arc<str>> {
    let Write::Multi(ops) = write else {
        return None;
    };
    let [
        ..,
        MultiOp::Create(note) | MultiOp::Create2(note),
        MultiOp::Delete(_),
    ] = &ops[..]
    else {
        return None;
    };
    let [revoke, ..] = REQUESTS;
    let rest = note.data.as_deref()?.strip_prefix(revoke.as_bytes())?;
    let reason = std::str::from_utf8(rest.strip_prefix(b" ")?).ok()?;
    Some(shortened(reason).into())
}

/// Describes a client by its users and its address, without password hashes.
pub fn describe(identities: &[Id]) -> String {
    let (addresses, users): (Vec<&Id>, _) = identities.iter().partition(|id| id.scheme == "ip");
    let user = |id: &&Id| match id.scheme.as_str() {
        "digest" => id.id.split(':').next().unwrap_or_default().to_owned(),
        _ if id.id.is_empty() => id.scheme.clone(),
        _ => id.id.clone(),
    };
    // A stored command that enables advances has this marker, which is not a user.
    let users = users.iter().filter(|id| id.scheme != "advance");
    let users: BTreeSet<String> = users.map(user).collect();
    let users = shortened(&Vec::from_iter(users).join(", "));
    match addresses.first() {
        Some(address) if users.is_empty() => address.id.clone(),
        Some(address) => format!("{users} at {}", address.id),
        None => users,
    }
}

pub(super) fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

/// One change of a lock.
#[derive(Debug)]
pub(super) enum Fact {
    /// A contender was created or changed.
    Present {
        lock: String,
        contender: Contender,
        readers: Readers,
    },
    /// The znode or key at this path is not a contender any more, if it was one.
    Gone(Arc<str>),
    /// The companion at this path was deleted.
    CompanionGone(Arc<str>),
    Record(Arc<str>, Box<Record>),
    /// The ACL at this path no longer lets everyone read. The znode has existed during these zxids.
    Restricted(Arc<str>, Readers, RangeInclusive<i64>),
}

/// What one command did to locks, or all locks of a state.
#[derive(Debug)]
pub(crate) struct Step {
    pub(super) time_ms: i64,
    /// See [`Moment::is_new`].
    pub(super) is_new: bool,
    pub(super) actor: Actor,
    pub(super) facts: Vec<Fact>,
    /// The facts describe the whole state: contenders that they do not mention are gone.
    pub(super) is_complete: bool,
    /// The state has more contenders than the index may hold, so there are no facts.
    pub(super) is_too_large: bool,
}

impl Step {
    /// `state` is the one after the command, and `store_before` is the key-value store's revision before it and whether it
    /// was being imported. Returns `None` for most commands, without allocating.
    pub(crate) fn of_command(
        (actor, now): (Actor, Moment),
        changes: &[Change],
        store_before: Option<(i64, bool)>,
        state: &State,
        capacity: usize,
    ) -> Option<Self> {
        let (mut facts, mut records) = (Vec::new(), BTreeSet::new());
        let is_transaction =
            matches!(actor, Actor::Client { is_transaction, .. } if is_transaction);
        for Change { kind, path, .. } in changes {
            if facts.len() > capacity.saturating_mul(FACTS_PER_CONTENDER_MAX) {
                break;
            }
            let name = names::classify(path, |other| state.stat(other).is_some());
            match (kind, name) {
                (ChangeKind::Deleted, Some(_)) => facts.push(Fact::Gone(Arc::clone(path))),
                (ChangeKind::Deleted, None) if names::is_companion(path) => {
                    facts.push(Fact::CompanionGone(Arc::clone(path)));
                }
                // A semaphore's second directory may have been deleted first.
                (ChangeKind::Deleted, None) if names::classify(path, |_| true).is_some() => {
                    facts.push(Fact::Gone(Arc::clone(path)));
                }
                (_, Some(name)) if add_znode(path, name, state, &mut facts) => {
                    records.insert(name.lock);
                }
                (ChangeKind::DataChanged, _) if is_transaction => {
                    records.insert(path);
                }
                _ => {}
            }
        }
        facts.extend(
            records
                .into_iter()
                .filter_map(|lock| record_at(lock, state)),
        );
        if let Actor::Client {
            acl_path: Some(path),
            ..
        } = &actor
            && let readers @ Some(_) = readers_of(path, state)
            && let Some(stat) = state.stat(path)
        {
            let life = stat.czxid.0..=state.last_zxid().0;
            facts.push(Fact::Restricted(Arc::clone(path), readers, life));
        }
        let store = state.kv().filter(|store| !store.is_importing());
        if let Some((store, (before, was_importing))) = store.zip(store_before) {
            if was_importing {
                return Some(Self::of_state(state, capacity));
            }
            add_events(store, before, now.time_ms, capacity, &mut facts);
        }
        if facts.len() > capacity.saturating_mul(FACTS_PER_CONTENDER_MAX) {
            return Some(Self::too_large());
        }
        Self::of_facts(actor, now, facts)
    }

    fn of_facts(actor: Actor, now: Moment, facts: Vec<Fact>) -> Option<Self> {
        (!facts.is_empty()).then_some(Self {
            time_ms: now.time_ms,
            is_new: now.is_new,
            actor,
            facts,
            is_complete: false,
            is_too_large: false,
        })
    }

    /// Finds all contenders, in time proportional to the number of ephemeral znodes and leased keys. Stops if there are
    /// more than `capacity`.
    pub(crate) fn of_state(state: &State, capacity: usize) -> Self {
        let (mut facts, mut records) = (Vec::new(), BTreeSet::new());
        let sessions = state.sessions();
        for path in sessions.flat_map(|(id, _)| state.unsorted_ephemerals(id)) {
            if facts.len() > capacity {
                break;
            }
            if let Some(name) = names::classify(&path, |other| state.stat(other).is_some())
                && add_znode(&path, name, state, &mut facts)
            {
                records.insert(name.lock.to_owned());
            }
        }
        if let Some(store) = state.kv().filter(|store| !store.is_importing()) {
            add_keys(store, capacity, &mut facts);
        }
        if facts.len() > capacity {
            return Self::too_large();
        }
        facts.extend(records.iter().filter_map(|lock| record_at(lock, state)));
        Self::complete(facts)
    }

    fn complete(facts: Vec<Fact>) -> Self {
        Self {
            facts,
            is_too_large: false,
            ..Self::too_large()
        }
    }

    /// The step that drops the index.
    pub(super) fn too_large() -> Self {
        Self {
            time_ms: 0,
            is_new: false,
            actor: Actor::Server,
            facts: Vec::new(),
            is_complete: true,
            is_too_large: true,
        }
    }

    pub(crate) fn fact_count(&self) -> usize {
        self.facts.len()
    }
}

/// Reads a znode without a permission check, and without a view, whose cost grows with the state.
pub(crate) fn read<T>(
    state: &State,
    path: &str,
    with: impl FnOnce(&[u8], &Stat) -> Option<T>,
) -> Option<T> {
    let reader = Reader {
        identities: &[],
        session: SessionId::new(-1)?,
        skip_acl: true,
    };
    let path = path.to_owned();
    match state.read(&Query::GetData { path }, &reader).ok()? {
        Response::Data { data, stat } => with(&data.unwrap_or_default(), &stat),
        _ => None,
    }
}

fn record_at(path: &str, state: &State) -> Option<Fact> {
    let is_record =
        |data: &[u8]| data.starts_with(br#"{"recipe":"#) && data.len() <= RECORD_BYTES_MAX;
    let record = read(state, path, |data, stat| {
        is_record(data).then(|| Record::parse(data, stat))?
    })?;
    Some(Fact::Record(path.into(), Box::new(record.shortened())))
}

/// Returns false if the znode is not an ephemeral one that can be followed.
fn add_znode(path: &str, name: names::Name<'_>, state: &State, facts: &mut Vec<Fact>) -> bool {
    let contender = read(state, path, |data, stat| {
        state.session(SessionId::new(stat.ephemeral_owner)?)?;
        let data = &data[..data.len().min(DATA_BYTES_MAX)];
        (path.len() <= PATH_BYTES_MAX).then(|| Contender::named(path, name, data, stat))
    });
    let Some(mut contender) = contender else {
        return false;
    };
    contender.identity = shortened(&contender.identity);
    facts.push(Fact::Present {
        lock: name.lock.to_owned(),
        contender,
        readers: readers_of(name.lock, state).or_else(|| readers_of(path, state)),
    });
    true
}

fn add_keys(store: &Store, capacity: usize, facts: &mut Vec<Fact>) {
    let leased = store.leases().keys().flat_map(|id| store.keys_of(*id));
    let leased = leased.filter(|key| keys::may_contend(key));
    let ranges = leased.map(|key| Keys::one(key.clone()));
    for keys in ranges.chain([Keys::with_prefix(KUBERNETES_LEASES.into())]) {
        if facts.len() > capacity {
            break;
        }
        let found = store.pairs(&keys).filter_map(|pair| present_key(&pair, 0));
        facts.extend(found.take(capacity.saturating_add(1) - facts.len()));
    }
}

fn add_events(store: &Store, before: i64, time_ms: i64, capacity: usize, facts: &mut Vec<Fact>) {
    if before >= store.revision() {
        return;
    }
    let events = store.events_from(before + 1).into_iter().flatten();
    let events = events.filter(|event| event.key().len() <= PATH_BYTES_MAX);
    for event in events.filter(|event| keys::may_contend(event.key())) {
        if facts.len() > capacity.saturating_mul(FACTS_PER_CONTENDER_MAX) {
            return;
        }
        let present = event.is_put().then(|| present_key(&event.pair(), time_ms));
        let gone = || {
            let (_, contender) = keys::contender_of(&event.previous()?, 0)?;
            Some(Fact::Gone(contender.path.into()))
        };
        facts.extend(present.flatten().or_else(gone));
    }
}

fn present_key(pair: &quorate_state::kv::Pair, time_ms: i64) -> Option<Fact> {
    let found = keys::contender_of(pair, time_ms);
    let (lock, mut contender) = found.filter(|_| pair.key.len() <= PATH_BYTES_MAX)?;
    contender.identity = shortened(&contender.identity);
    Some(Fact::Present {
        lock,
        contender,
        readers: None,
    })
}
