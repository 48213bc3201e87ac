//! Raft logs as interned nodes of one prefix tree, so that a state holds a pointer per log.

use std::collections::HashMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{LazyLock, Mutex, OnceLock};

use crate::rules::history::Position;
use crate::rules::reconcile::Configuration;

/// Server ids run from 1 to 5, and index arrays of this length.
pub(crate) const IDS: usize = 6;

/// A set of small numbers: server ids, or indexes of directories.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Set(u8);

impl Set {
    pub(crate) fn with(self, member: usize) -> Self {
        Self(self.0 | 1 << member)
    }

    pub(crate) fn without(self, member: usize) -> Self {
        Self(self.0 & !(1 << member))
    }

    pub(crate) fn has(self, member: usize) -> bool {
        self.0 >> member & 1 == 1
    }

    pub(crate) fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..8).filter(move |member| self.has(*member))
    }

    pub(crate) fn subsets(self) -> impl Iterator<Item = Self> {
        let smaller = move |set: &Self| set.0.checked_sub(1).map(|bits| Self(bits & self.0));
        std::iter::successors(Some(self), smaller)
    }
}

impl FromIterator<usize> for Set {
    fn from_iter<I: IntoIterator<Item = usize>>(members: I) -> Self {
        members.into_iter().fold(Self::default(), Self::with)
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// A membership without addresses.
pub(crate) type Members = Configuration<()>;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Entry {
    /// A client's write, or the first entry of a new leader.
    Write,
    Name {
        server: usize,
        incarnation: u64,
    },
    Members(Members),
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write => write!(f, "a write"),
            Self::Name {
                server,
                incarnation,
            } => {
                write!(f, "the name {}", label(*server, *incarnation))
            }
            Self::Members(members) => {
                write!(f, "voters {:?}", members.voters)?;
                for (id, seat) in &members.seats {
                    let role = match (members.votes(*id), seat.is_observer) {
                        (true, _) => continue,
                        (false, true) => "observer",
                        (false, false) => "learner",
                    };
                    write!(f, ", {role} {id} ({:?})", seat.stage)?;
                }
                let mut returning = members.returning.iter();
                returning.try_for_each(|(id, (new, _))| {
                    write!(f, ", awaiting {}", label(*id as usize, *new))
                })
            }
        }
    }
}

/// `2a` is the first data directory of server 2, and `2b` the one that replaces it.
pub(crate) fn label(server: usize, incarnation: u64) -> String {
    format!("{server}{}", char::from(b'a' + incarnation as u8 - 1))
}

/// A log's last entry, and what is in effect once that entry is appended.
pub(crate) struct Node {
    /// The proper prefixes, by length. The empty log is not included.
    earlier: Vec<Log>,
    pub(crate) term: usize,
    pub(crate) entry: Entry,
    pub(crate) members: Members,
    /// The length of the log at its last membership entry.
    pub(crate) members_at: usize,
    voters: Vec<Set>,
    pub(crate) seats: Set,
    /// Each server's incarnation, and the length of the log at the entry that names it.
    names: [Option<(u64, usize)>; IDS],
    /// The log with a write appended, by term. Elections need it often.
    written: [OnceLock<Log>; 8],
}

/// A log with at least its first membership. Equal logs are the same node.
#[derive(Clone, Copy)]
pub(crate) struct Log(&'static Node);

type Tree = HashMap<(Option<Log>, usize, Entry), Log>;

static TREE: LazyLock<Mutex<Tree>> = LazyLock::new(Mutex::default);

impl Log {
    pub(crate) fn bootstrap(members: Members) -> Self {
        Self::intern(None, 0, Entry::Members(members))
    }

    pub(crate) fn append(self, term: usize, entry: Entry) -> Self {
        match self.0.written.get(term).filter(|_| entry == Entry::Write) {
            Some(cached) => *cached.get_or_init(|| Self::intern(Some(self), term, entry)),
            None => Self::intern(Some(self), term, entry),
        }
    }

    fn intern(parent: Option<Self>, term: usize, entry: Entry) -> Self {
        let mut tree = TREE.lock().expect("no search has panicked");
        let node = tree.entry((parent, term, entry));
        *node.or_insert_with_key(|(_, _, entry)| {
            Self(Box::leak(Box::new(Node::new(parent, term, entry))))
        })
    }

    pub(crate) fn len(self) -> usize {
        self.earlier.len() + 1
    }

    /// The first `len` entries; `len` is at least 1.
    pub(crate) fn prefix(self, len: usize) -> Self {
        self.earlier.get(len - 1).copied().unwrap_or(self)
    }

    pub(crate) fn prefixes(self) -> impl DoubleEndedIterator<Item = Self> {
        self.0.earlier.iter().copied().chain([self])
    }

    pub(crate) fn contains(self, other: Self) -> bool {
        self.prefix(other.len()) == other
    }

    pub(crate) fn common_prefix(self, other: Self) -> Self {
        let common = self.prefixes().rfind(|prefix| other.contains(*prefix));
        common.expect("all logs begin with the same membership")
    }

    pub(crate) fn is_as_recent_as(self, other: Self) -> bool {
        (self.term, self.len()) >= (other.term, other.len())
    }

    pub(crate) fn position(self) -> Position {
        Position {
            term: self.term as u64,
            index: self.len() as u64,
        }
    }

    pub(crate) fn name(self, server: usize) -> Option<u64> {
        self.names[server].map(|(incarnation, _)| incarnation)
    }

    /// The prefix with the current membership and the entry that names `server`.
    pub(crate) fn informing(self, server: usize) -> Self {
        let named_at = self.names[server].map_or(0, |(_, at)| at);
        self.prefix(named_at.max(self.members_at))
    }

    pub(crate) fn votes(self, server: usize) -> bool {
        self.voters.iter().any(|set| set.has(server))
    }

    /// Raft's quorum, deliberately independent of `rules::is_majority`.
    pub(crate) fn is_quorum(self, servers: Set) -> bool {
        let mut sets = self.voters.iter();
        sets.all(|set| 2 * set.and(servers).len() > set.len())
    }
}

impl Node {
    /// Follows `Names` in `membership/roster.rs`.
    fn new(parent: Option<Log>, term: usize, entry: &Entry) -> Self {
        let earlier: Vec<Log> = parent.into_iter().flat_map(Log::prefixes).collect();
        let len = earlier.len() + 1;
        let mut names = parent.map_or([None; IDS], |parent| parent.names);
        let (members, members_at) = match (entry, parent) {
            (Entry::Members(members), _) => (members.clone(), len),
            (_, Some(parent)) => (parent.members.clone(), parent.members_at),
            (_, None) => unreachable!("a log begins with a membership"),
        };
        match entry {
            Entry::Name {
                server,
                incarnation,
            } => names[*server] = Some((*incarnation, len)),
            Entry::Members(members) if members.voters.len() == 1 => {
                for (id, name) in (0..).zip(&mut names) {
                    let is_listed =
                        members.seats.contains_key(&id) || members.returning.contains_key(&id);
                    *name = name.filter(|_| is_listed);
                }
            }
            Entry::Members(_) | Entry::Write => {}
        }
        let voters = members.voters.iter();
        Self {
            earlier,
            term,
            entry: entry.clone(),
            voters: voters
                .map(|set| set.iter().map(|id| *id as usize).collect())
                .collect(),
            seats: members.seats.keys().map(|id| *id as usize).collect(),
            members,
            members_at,
            names,
            written: Default::default(),
        }
    }
}

impl std::ops::Deref for Log {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.0
    }
}

impl PartialEq for Log {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Log {}

impl Hash for Log {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        std::ptr::hash(self.0, hasher);
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.len(), self.term)
    }
}
