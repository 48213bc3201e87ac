//! Decides which contenders hold a lock and which wait, by the rules that each contender's own library follows.

use quorate_protocol::Stat;
use serde::Deserialize;

use super::identity;
use super::keys::ETCD_PREFIX;
use super::names::{self, Access, Family, Kind, Library, Name, Style};
use super::observe::{PATH_BYTES_MAX, shortened};

/// How much of a contender's data is examined.
pub(super) const DATA_BYTES_MAX: usize = 4 << 10;

/// The data with which one client asks another to release a lock, to transfer leadership, or to take it over.
pub(super) const REQUESTS: [&str; 3] = ["__REVOKE__", "__TRANSFER__", "__TAKE_OVER__"];

/// As many as the recipes keep.
const PENALTIES_MAX: usize = 32;
/// The recipes ignore a penalty that ends later than this, as the work of a wrong clock.
const PENALTY_MS_MAX: i64 = 2 * 60 * 60 * 1000;

/// The record that Quorate's recipes keep in the znode of a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Record {
    /// The type of the recipe, such as `lock` or `election`.
    pub recipe: String,
    /// The holder's session timeout, rounded up.
    pub lease_duration_seconds: Option<u64>,
    /// The name of the last holder's znode.
    pub(super) node: String,
    pub(super) released: bool,
    pub(super) reason: Option<String>,
    holder_identity: String,
    pub(super) token: Option<u64>,
    /// The number of a semaphore's permits.
    pub limit: Option<usize>,
    /// Permits up to this zxid were granted before the limit was changed.
    granted_through: i64,
    /// The value that the leader has published.
    pub value: Option<String>,
    tenure: Option<Notes>,
    penalties: Vec<Penalty>,
    has_lock_delay: bool,
    /// The zxid of the record's last write.
    #[serde(skip)]
    written: i64,
    /// The zxid that had last created or deleted a child when the record was read.
    #[serde(skip)]
    children_changed: i64,
    #[serde(skip)]
    granted_ms: Option<i64>,
}

/// What the recipes note about one tenure. Those of release 0.2.0 write none, and carry over that of an earlier holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Notes {
    node: String,
    rank: Option<String>,
    /// One of [`REQUESTS`], with its argument.
    pub(super) request: Option<String>,
    /// The code for the end of the tenure.
    pub(super) cause: Option<String>,
}

/// Gives a candidate that failed as leader the lowest rank for a while.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Penalty {
    /// The rank with which the candidate failed.
    pub rank: String,
    /// The candidate's identity.
    pub identity: String,
    /// When the penalty expires, in milliseconds since 1970.
    pub until_ms: i64,
    joined_after: Option<u64>,
}

impl Penalty {
    /// Names the candidates that the penalty covers.
    pub fn subject(&self) -> String {
        let (identity, rank) = (&self.identity, &self.rank);
        match self.joined_after {
            Some(_) => format!("{identity}, like every restarted candidate of rank {rank},"),
            None => format!("{identity} with rank {rank}"),
        }
    }
}

impl Record {
    /// Parses the data of a lock's znode. Returns `None` if it is not a record.
    pub fn parse(data: &[u8], stat: &Stat) -> Option<Self> {
        let mut record: Self = serde_json::from_slice(data).ok()?;
        (record.written, record.children_changed) = (stat.mzxid.0, stat.pzxid.0);
        // The grant's zxid is stored only if a later write hides it.
        if record.token.is_none() {
            record.token = Some(stat.mzxid.0.unsigned_abs());
            record.granted_ms = Some(stat.mtime);
        }
        (!record.recipe.is_empty()).then_some(record)
    }

    /// Cuts the texts to the lengths that the index keeps.
    pub(super) fn shortened(self) -> Self {
        Self {
            recipe: shortened(&self.recipe),
            node: self.node.chars().take(PATH_BYTES_MAX).collect(),
            reason: self.reason.as_deref().map(shortened),
            holder_identity: shortened(&self.holder_identity),
            value: self.value.as_deref().map(shortened),
            tenure: self.tenure.map(|notes| Notes {
                node: notes.node.chars().take(PATH_BYTES_MAX).collect(),
                rank: notes.rank.as_deref().map(shortened),
                request: notes.request.as_deref().map(shortened),
                cause: notes.cause.as_deref().map(shortened),
            }),
            penalties: Vec::from_iter(self.penalties.iter().take(PENALTIES_MAX).map(|it| {
                Penalty {
                    rank: shortened(&it.rank),
                    identity: shortened(&it.identity),
                    ..*it
                }
            })),
            ..self
        }
    }

    /// Returns the type of the lock, or `None` if the recipe is not a lock.
    pub fn kind(&self) -> Option<Kind> {
        match self.recipe.as_str() {
            "lock" => Some(Kind::Lock),
            "read-write-lock" => Some(Kind::ReadWriteLock),
            "semaphore" => Some(Kind::Semaphore),
            "election" => Some(Kind::Election),
            _ => None,
        }
    }

    /// Returns the penalties that are in force at `now_ms`.
    pub fn penalties(&self, now_ms: i64) -> impl Iterator<Item = &Penalty> {
        let is_in_force =
            move |it: &&Penalty| (1..=PENALTY_MS_MAX).contains(&it.until_ms.saturating_sub(now_ms));
        self.penalties.iter().filter(is_in_force)
    }

    /// Returns the notes about the tenure of the last holder.
    pub(super) fn notes(&self) -> Option<&Notes> {
        self.tenure.as_ref().filter(|notes| notes.node == self.node)
    }

    /// Returns true if `contender`, once it is first, holds the lock without a write of this record. That is how the recipes
    /// take a free lock, and the zxid of its creation is its token. If it records a grant after all, that token replaces this one.
    fn admits(&self, contender: &Contender) -> bool {
        matches!(self.kind(), Some(Kind::Lock | Kind::ReadWriteLock))
            && (self.released || self.node.is_empty())
            && !self.has_lock_delay
            && !contender.has_waited
            && self.written < contender.created
    }

    /// Returns true if `contender` was taken for the holder of a free lock, and has written this record without taking it. A
    /// contender with a lock delay does that.
    pub(super) fn refutes(&self, contender: &Contender) -> bool {
        contender.style.access == Access::Exclusive
            && contender.token == Some(contender.created.unsigned_abs())
            && self.written > contender.created
            && self.node != contender.name()
    }

    /// Returns true if the lock is granted to `contender`.
    pub fn names(&self, contender: &Contender) -> bool {
        !self.released && self.node == contender.name()
    }
}

/// A client that holds a lock or waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contender {
    /// The path of its znode, or `etcd:` and its key.
    pub path: String,
    /// The name that it has given itself; may be empty.
    pub identity: String,
    /// The id of its session or etcd lease; 0 if it has none.
    pub session: i64,
    /// When it acquired the lock or, if that is not known, joined the queue; 0 if neither is known.
    pub since_ms: i64,
    /// The fencing token, if its library has one.
    pub token: Option<u64>,
    /// The zxid or revision of its creation.
    pub(super) created: i64,
    /// Its owner has written its znode, as a reader does for a grant.
    pub(super) is_written: bool,
    /// It was seen waiting, so it holds the lock only once a write has granted it.
    pub(super) has_waited: bool,
    pub(super) number: Option<u32>,
    pub(super) style: Style,
}

/// Whether a holder obeys a request that is written into its znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Revocation {
    /// It uses Quorate's recipes.
    Obeys,
    /// It is a Curator lock without data, as those are that the application has made revocable.
    IfRevocable,
    /// Its library does not read requests.
    Never,
}

impl Contender {
    /// Recognizes the znode at `path`, and returns it with the path of its lock. See [`lock_of`](super::lock_of).
    pub fn of_znode<'a>(
        path: &'a str,
        (data, stat): (&[u8], &Stat),
        exists: impl Fn(&str) -> bool,
    ) -> Option<(&'a str, Self)> {
        let name = names::classify(path, exists)?;
        Some((name.lock, Self::named(path, name, data, stat)))
    }

    /// Treats an ephemeral znode of unknown naming as an exclusive contender, in a queue if it is numbered.
    pub fn of_unknown_znode(path: &str, (data, stat): (&[u8], &Stat)) -> Self {
        let name = Name {
            lock: path,
            style: Style::plain(Kind::Lock),
            number: names::split_number(path).map(|(_, number)| number),
            identity: None,
        };
        Self::named(path, name, data, stat)
    }

    pub(super) fn named(path: &str, name: Name<'_>, data: &[u8], stat: &Stat) -> Self {
        let style = name.style;
        let is_structured = style.library == Library::Other && style.family == Family::Other;
        let identity = match name.identity {
            Some(identity) => identity.to_owned(),
            None if is_structured => identity::of(&data[..data.len().min(DATA_BYTES_MAX)]),
            None => String::from_utf8_lossy(data).into_owned(),
        };
        // A permit is granted by its creation, and a read lock by the first write to its znode.
        let is_request = REQUESTS.iter().any(|it| data.starts_with(it.as_bytes()));
        let grant = match (style.library, style.access) {
            (Library::Quorate, Access::Permit) if path.contains("-ahead-lease-") => {
                Some(stat.czxid)
            }
            (Library::Quorate, Access::Permit | Access::Shared)
                if stat.version == 1 && !is_request =>
            {
                Some(stat.mzxid)
            }
            _ => None,
        };
        Self {
            path: path.to_owned(),
            identity,
            session: stat.ephemeral_owner,
            since_ms: stat.ctime,
            token: grant.map(|zxid| zxid.0.unsigned_abs()),
            created: stat.czxid.0,
            is_written: stat.version > i32::from(is_request),
            has_waited: false,
            number: name.number,
            style,
        }
    }

    /// Returns true if it has a sequence number.
    pub fn is_numbered(&self) -> bool {
        self.number.is_some()
    }

    /// Returns true if its data is a request from another client, which has replaced the identity.
    pub fn has_request(&self) -> bool {
        let word = self.identity.split(' ').next().unwrap_or_default();
        REQUESTS.contains(&word)
    }

    pub(super) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// The recipes name a ranked candidate `_c_MARK-rank-RANK-PATTERN`.
    fn named_rank(&self) -> Option<&str> {
        let name = (self.style.library == Library::Quorate).then(|| self.name())?;
        let rest = name.split_once('-')?.1.strip_prefix("rank-")?;
        let end = rest.find(|it: char| !it.is_ascii_digit() && it != '.' && it != '-')?;
        rest[..end].strip_suffix('-')
    }

    /// Its place in the queue. Numbers count from `pivot`, so that the order survives their wrapping. A leader's successor
    /// has the leader's number.
    pub(super) fn position(&self, pivot: u32) -> (bool, i32, i64) {
        let distance = self.number.map_or(0, |it| it.wrapping_sub(pivot));
        let is_gate = self.style.access == Access::Gate;
        (is_gate, distance.cast_signed(), self.created)
    }

    /// go-zookeeper has the same names, but stores no identity and no record.
    pub(super) fn uses_recipes(&self, record: Option<&Record>) -> bool {
        self.style.library == Library::Quorate && !self.identity.is_empty() && record.is_some()
    }

    /// Adds what the record says about this holder.
    pub(super) fn complete(&mut self, record: Option<&Record>) {
        if !self.is_written && self.uses_recipes(record) && record.is_some_and(|it| it.admits(self))
        {
            self.token = Some(self.created.unsigned_abs());
        }
        let Some(record) = record.filter(|record| record.names(self)) else {
            return;
        };
        self.token = record.token;
        self.since_ms = record.granted_ms.unwrap_or(self.since_ms);
        if self.has_request() {
            self.identity.clone_from(&record.holder_identity);
        }
    }
}

/// The state of one contender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Holds,
    Waits,
    /// A second znode of a client that is already listed.
    Duplicate,
}

/// Decides the standing of each contender; `queue` is ordered by [`Contender::position`].
pub(super) fn standings(queue: &[&Contender], record: Option<&Record>) -> Vec<Standing> {
    let permits = queue.iter().filter(|it| it.style.access == Access::Permit);
    let pending = pending_permits(&permits.copied().collect::<Vec<_>>(), queue, record);
    let mut pending_sessions: Vec<i64> = pending.iter().map(|it| it.session).collect();
    // One bit for each family that sees an earlier exclusive contender, or an earlier reader.
    let (mut writers, mut readers) = (0u8, 0u8);
    let standing = |contender: &&Contender| {
        let style = contender.style;
        let seen = match style.library {
            Library::Curator | Library::Kazoo => style.family.bit(),
            Library::Quorate | Library::Other => u8::MAX,
        };
        let holds = match style.access {
            Access::Gate => {
                let at = pending_sessions
                    .iter()
                    .position(|it| *it == contender.session);
                let permit = at.map(|at| pending_sessions.swap_remove(at));
                return permit.map_or(Standing::Waits, |_| Standing::Duplicate);
            }
            Access::Permit => pending.first().is_none_or(|first| {
                let pivot = first.number.unwrap_or(0);
                contender.position(pivot) < first.position(pivot)
            }),
            Access::Shared => {
                readers |= style.seen_by();
                writers & seen == 0
            }
            Access::Exclusive => {
                let is_first = (writers | readers) & seen == 0;
                writers |= style.seen_by();
                match record.filter(|_| contender.uses_recipes(record)) {
                    Some(record) if record.names(contender) => true,
                    // If the last change was a deletion, it has probably waited for that child.
                    Some(record) => {
                        is_first
                            && record.admits(contender)
                            && queue.iter().any(|it| it.created >= record.children_changed)
                    }
                    None => is_first,
                }
            }
        };
        if holds {
            Standing::Holds
        } else {
            Standing::Waits
        }
    };
    queue.iter().map(standing).collect()
}

/// The last permits, which were requested and are not granted yet.
fn pending_permits<'a>(
    permits: &[&'a Contender],
    queue: &[&Contender],
    record: Option<&Record>,
) -> Vec<&'a Contender> {
    if let Some((limit, through)) = record.and_then(|it| Some((it.limit?, it.granted_through))) {
        let beyond = permits.iter().skip(limit).copied();
        return beyond.filter(|it| it.created > through).collect();
    }
    // Curator does not store the limit. Its client keeps the gate until its new permit is within the limit.
    let gate = queue.iter().find(|it| it.style.access == Access::Gate);
    let is_pending = |permit: &&Contender| {
        permit.style.library != Library::Kazoo
            && gate
                .is_some_and(|gate| gate.session == permit.session && gate.created < permit.created)
    };
    Vec::from_iter(permits.last().copied().filter(is_pending))
}

/// A lock, semaphore or election with its holders and waiters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lock {
    /// The path of its znode, or `etcd:` and its name.
    pub path: String,
    /// Its type.
    pub kind: Kind,
    /// The holders, or the leader.
    pub holders: Vec<Contender>,
    /// The waiters in queue order.
    pub waiting: Vec<Contender>,
    /// The record, if Quorate's recipes have used the lock.
    pub record: Option<Record>,
}

impl Lock {
    /// Explains [`Lock::has_conflict`] to an operator.
    pub const CONFLICT: &str = "their libraries name contenders differently and do not wait for each other, unless kazoo \
        was given extra_lock_patterns; use one naming scheme for all clients";

    /// Sorts `contenders` into holders and waiters.
    pub fn new(path: &str, record: Option<Record>, mut contenders: Vec<Contender>) -> Self {
        let pivot = contenders.iter().find_map(|it| it.number).unwrap_or(0);
        contenders.sort_by_key(|it| it.position(pivot));
        let mut lock = Self {
            path: path.to_owned(),
            kind: kind_of(record.as_ref(), contenders.iter()),
            holders: Vec::new(),
            waiting: Vec::new(),
            record,
        };
        let standings = standings(&Vec::from_iter(&contenders), lock.record.as_ref());
        for (mut contender, standing) in contenders.into_iter().zip(standings) {
            match standing {
                Standing::Holds => {
                    contender.complete(lock.record.as_ref());
                    lock.holders.push(contender);
                }
                Standing::Waits => lock.waiting.push(Contender {
                    token: None,
                    ..contender
                }),
                Standing::Duplicate => {}
            }
        }
        lock
    }

    /// Returns true if the lock consists of etcd keys.
    pub fn is_etcd(&self) -> bool {
        self.path.starts_with(ETCD_PREFIX)
    }

    /// Returns true if the lock is one znode or key without a queue. Its standbys, if any, watch it.
    pub fn is_single(&self) -> bool {
        self.holders.iter().any(|holder| holder.path == self.path)
    }

    /// Returns true if holders that should exclude each other do not, because their libraries use different names.
    pub fn has_conflict(&self) -> bool {
        are_in_conflict(self.holders.iter())
    }

    /// Returns the rank of a candidate that uses Quorate's recipes. A penalized candidate has none in its name.
    pub fn rank<'a>(&'a self, candidate: &'a Contender) -> Option<&'a str> {
        let record = self
            .record
            .as_ref()
            .filter(|record| record.names(candidate));
        let configured = record.and_then(|record| record.notes()?.rank.as_deref());
        configured.or_else(|| {
            candidate
                .named_rank()
                .filter(|rank| rank.parse() != Ok(i64::MIN))
        })
    }

    /// Returns true if a waiting candidate has the lowest rank at `now_ms`, because it failed as leader.
    pub fn is_penalized(&self, candidate: &Contender, now_ms: i64) -> bool {
        let Some(rank) = candidate.named_rank() else {
            return false;
        };
        let applies = |it: &Penalty| {
            let is_newer = it
                .joined_after
                .is_some_and(|after| candidate.created.unsigned_abs() > after);
            it.rank == rank && (it.identity == candidate.identity || is_newer)
        };
        let mut penalties = self
            .record
            .iter()
            .flat_map(|record| record.penalties(now_ms));
        rank.parse() == Ok(i64::MIN) || penalties.any(applies)
    }

    /// Returns whether `holder` obeys a request to release the lock or to step down.
    pub fn revocation(&self, holder: &Contender) -> Revocation {
        // Curator stores an address or an id, except in a revocable lock.
        let is_empty = holder.identity.is_empty() || holder.has_request();
        match (holder.style.library, holder.style.family) {
            _ if holder.uses_recipes(self.record.as_ref()) => Revocation::Obeys,
            (Library::Curator, Family::Mutex | Family::ReadWrite)
                if is_empty && self.kind != Kind::Election =>
            {
                Revocation::IfRevocable
            }
            _ => Revocation::Never,
        }
    }
}

pub(super) fn are_in_conflict<'a>(
    mut holders: impl Iterator<Item = &'a Contender> + Clone,
) -> bool {
    holders.clone().nth(1).is_some() && holders.any(|it| it.style.access == Access::Exclusive)
}

pub(super) fn kind_of<'a>(
    record: Option<&Record>,
    contenders: impl Iterator<Item = &'a Contender>,
) -> Kind {
    let by_names = || contenders.map(|it| it.style.kind).max();
    record
        .and_then(Record::kind)
        .or_else(by_names)
        .unwrap_or_default()
}
