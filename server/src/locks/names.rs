//! Classifies the paths of contenders by the naming conventions of client libraries.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Appended to the path of a kazoo `Semaphore`, it gives the directory in which clients queue for a permit.
pub const KAZOO_GATE_SUFFIX: &str = "-__lock__";

/// What follows the mark in the name of a companion, which makes kazoo wait for a contender of Quorate's recipes.
const COMPANIONS: [&str; 2] = ["kazoo-__lock__", "kazoo-__rlock__"];

/// The length of a sequence number, including the sign of most negative ones.
const DIGITS: usize = 10;

/// The last word in the name of a znode or key whose owner is the leader: Kafka's `/controller`, HBase's `master`,
/// Helix's `LEADER`, the `leader` of Pulsar, Solr and Patroni, and Hadoop's elector.
const LEADER_WORDS: [&str; 5] = [
    "leader",
    "master",
    "controller",
    "primary",
    "ActiveStandbyElectorLock",
];

/// The type of a lock. Curator's `LeaderSelector` and kazoo's `Election` use the names of a lock, and count as one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// A mutex.
    #[default]
    Lock,
    /// A lock for several readers or one writer.
    ReadWriteLock,
    /// A lock for up to N holders.
    Semaphore,
    /// A leader election.
    Election,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lock => "lock",
            Self::ReadWriteLock => "read-write lock",
            Self::Semaphore => "semaphore",
            Self::Election => "election",
        })
    }
}

/// What a contender has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Exclusive,
    Shared,
    /// One of a semaphore's permits.
    Permit,
    /// A turn to request a permit.
    Gate,
}

/// A family of names. Curator and kazoo wait only for contenders in the family that they use themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Mutex,
    Latch,
    ReadWrite,
    Kazoo,
    Other,
}

impl Family {
    pub(super) fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The library that created a contender, as far as its name shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    /// Quorate's recipes, or go-zookeeper, which marks its znodes in the same way.
    Quorate,
    Curator,
    Kazoo,
    Other,
}

/// Everything that a name says about a contender, except its lock and position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Style {
    pub(crate) access: Access,
    pub(crate) kind: Kind,
    pub(crate) family: Family,
    pub(crate) library: Library,
    /// It has a companion, so kazoo waits for it too.
    pub(crate) has_companion: bool,
}

impl Style {
    /// An exclusive contender that waits for all earlier ones.
    pub(super) const fn plain(kind: Kind) -> Self {
        Self {
            access: Access::Exclusive,
            kind,
            family: Family::Other,
            library: Library::Other,
            has_companion: false,
        }
    }

    /// Returns one bit for each family whose clients wait for this contender.
    pub(super) fn seen_by(self) -> u8 {
        // An election's name in the family of mutexes has a latch key.
        let has_key = (self.kind, self.family) == (Kind::Election, Family::Mutex);
        self.family.bit()
            | if has_key { Family::Latch.bit() } else { 0 }
            | if self.has_companion {
                Family::Kazoo.bit()
            } else {
                0
            }
    }
}

/// A classified path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Name<'a> {
    pub(super) lock: &'a str,
    pub(super) style: Style,
    /// `None` if the layout has no queue.
    pub(super) number: Option<u32>,
    /// The identity, for libraries that put it into the name.
    pub(super) identity: Option<&'a str>,
}

/// The text before the sequence number. The first match counts.
const PATTERNS: [(&str, Access, Kind, Family); 7] = {
    use Access::{Exclusive, Permit, Shared};
    [
        ("__rlock__", Shared, Kind::ReadWriteLock, Family::Kazoo),
        ("__lock__", Exclusive, Kind::Lock, Family::Kazoo),
        ("__READ__", Shared, Kind::ReadWriteLock, Family::ReadWrite),
        (
            "__WRIT__",
            Exclusive,
            Kind::ReadWriteLock,
            Family::ReadWrite,
        ),
        ("latch-", Exclusive, Kind::Election, Family::Latch),
        ("lock-", Exclusive, Kind::Lock, Family::Mutex),
        ("lease-", Permit, Kind::Semaphore, Family::Other),
    ]
};

/// Returns the lock, semaphore or election in which an ephemeral znode at `path` takes part.
///
/// `exists` reports whether another znode exists: a semaphore is recognized by its second directory. A
/// [companion](is_companion) takes no part of its own.
pub fn lock_of(path: &str, exists: impl Fn(&str) -> bool) -> Option<&str> {
    classify(path, exists).map(|name| name.lock)
}

pub(super) fn classify(path: &str, exists: impl Fn(&str) -> bool) -> Option<Name<'_>> {
    let (directory, name) = parent_and_name(path)?;
    let Some((prefix, number, mut style)) = sequential(name) else {
        return unnumbered(path, directory, name, exists);
    };
    if is_companion(path) {
        return None;
    }
    if style.library == Library::Quorate
        && matches!(style.family, Family::Mutex | Family::ReadWrite)
    {
        let (mark, _) = prefix.split_once('-')?;
        let head = &path[..path.len() - name.len() + mark.len()];
        let pattern = COMPANIONS[usize::from(style.access == Access::Shared)];
        let digits: i64 = name[prefix.len()..].parse().ok()?;
        // A candidate that takes over from a leader gives the leader's number to both of its znodes.
        let mut numbers = [digits + 1, digits].into_iter();
        style.has_companion = numbers.any(|it| exists(&format!("{head}-{pattern}{it:010}")));
    }
    let (parent, folder) = parent_and_name(directory)?;
    let semaphore = match style.access {
        Access::Permit if folder == "leases" => Some(parent),
        Access::Permit => return None,
        _ if folder == "locks" && style.family == Family::Mutex => {
            let leases = format!("{}/leases", parent.trim_end_matches('/'));
            (prefix.ends_with("-ahead-lock-") || exists(&leases)).then_some(parent)
        }
        _ => directory.strip_suffix(KAZOO_GATE_SUFFIX),
    };
    if semaphore.is_some() && style.access != Access::Permit {
        (style.access, style.kind) = (Access::Gate, Kind::Semaphore);
    }
    Some(Name {
        lock: semaphore.unwrap_or(directory),
        style,
        number: Some(number),
        identity: solr_node(prefix),
    })
}

/// Returns true if `path` is the second znode of a contender, which exists only so that kazoo waits for that contender.
pub fn is_companion(path: &str) -> bool {
    companion(path).is_some()
}

/// If `path` is a companion, returns the beginning that it shares with its contender's path, and its number.
pub(super) fn companion(path: &str) -> Option<(&str, u32)> {
    let (_, name) = parent_and_name(path)?;
    let (prefix, number, style) = sequential(name)?;
    let (_, pattern) = prefix.split_once('-')?;
    let shared = &path[..path.len() - name.len() + prefix.len() - pattern.len()];
    (style.library == Library::Quorate && COMPANIONS.contains(&pattern)).then_some((shared, number))
}

fn unnumbered<'a>(
    path: &'a str,
    directory: &'a str,
    name: &str,
    exists: impl Fn(&str) -> bool,
) -> Option<Name<'a>> {
    let (lock, style) = match single_owner(name) {
        Some(kind) => (path, Style::plain(kind)),
        None if is_hexadecimal(name, 32) && exists(&format!("{directory}{KAZOO_GATE_SUFFIX}")) => {
            let style = Style {
                access: Access::Permit,
                library: Library::Kazoo,
                ..Style::plain(Kind::Semaphore)
            };
            (directory, style)
        }
        None => return None,
    };
    Some(Name {
        lock,
        style,
        number: None,
        identity: None,
    })
}

/// Recognizes a znode or key that is itself the lock.
pub(super) fn single_owner(name: &str) -> Option<Kind> {
    if !name.as_bytes().last()?.is_ascii_alphabetic() {
        return None;
    }
    let word = name.rsplit(['-', '_', '.']).next()?;
    if word.eq_ignore_ascii_case("lock") {
        return Some(Kind::Lock);
    }
    let is_leader = LEADER_WORDS.iter().any(|it| word.eq_ignore_ascii_case(it));
    is_leader.then_some(Kind::Election)
}

pub(crate) fn parent_and_name(path: &str) -> Option<(&str, &str)> {
    let (parent, name) = path.rsplit_once('/')?;
    Some((if parent.is_empty() { "/" } else { parent }, name))
}

/// Splits off a sequence number. ZooKeeper's numbers wrap to negative values, which count modulo 2^32.
pub(super) fn split_number(name: &str) -> Option<(&str, u32)> {
    if !name.as_bytes().last()?.is_ascii_digit() {
        return None;
    }
    let (prefix, digits) = name.split_at_checked(name.len().checked_sub(DIGITS)?)?;
    let number: i64 = digits.parse().ok()?;
    Some((prefix, u32::try_from(number.rem_euclid(1 << 32)).ok()?))
}

fn sequential(name: &str) -> Option<(&str, u32, Style)> {
    let (prefix, number) = split_number(name)?;
    let negative = || {
        let prefix = prefix.strip_suffix('-')?;
        Some((prefix, number.wrapping_neg(), style_of(prefix)?))
    };
    let positive = style_of(prefix).map(|style| (prefix, number, style));
    positive.or_else(negative)
}

/// Classifies a contender by its name without the sequence number.
fn style_of(prefix: &str) -> Option<Style> {
    let matches = |pattern: &str| {
        let mark = prefix.strip_suffix(pattern);
        // `block-7` is not a contender.
        mark.is_some_and(|mark| pattern.starts_with('_') || !mark.ends_with(char::is_alphabetic))
    };
    let Some(&(_, access, kind, family)) = PATTERNS.iter().find(|it| matches(it.0)) else {
        return other_style(prefix);
    };
    let library = match library_of(prefix) {
        Library::Other if family == Family::Kazoo => Library::Kazoo,
        library => library,
    };
    let has_key =
        family == Family::Mutex && library == Library::Quorate && prefix.contains("-latch-");
    Some(Style {
        access,
        kind: if has_key { Kind::Election } else { kind },
        family,
        library,
        has_companion: false,
    })
}

fn other_style(prefix: &str) -> Option<Style> {
    // ZooKeeper's election recipe, BookKeeper's auditor, and Solr.
    if prefix == "n_" || prefix == "V_" || prefix.ends_with("-n_") {
        return Some(Style::plain(Kind::Election));
    }
    let library = library_of(prefix);
    // ZooKeeper's lock recipes write `x-SESSION-`.
    let unmarked = match library {
        Library::Quorate => prefix.split_once('-')?.1,
        _ => prefix,
    };
    let is_lock = unmarked.starts_with("x-") && unmarked.ends_with('-') && unmarked.len() > 2;
    is_lock.then_some(Style {
        library,
        ..Style::plain(Kind::Lock)
    })
}

fn library_of(prefix: &str) -> Library {
    let mark = prefix.strip_prefix("_c_").and_then(|it| it.split_once('-'));
    match mark {
        Some((mark, _)) if is_hexadecimal(mark, 32) => Library::Quorate,
        // The first group of a UUID.
        Some((mark, _)) if is_hexadecimal(mark, 8) => Library::Curator,
        _ => Library::Other,
    }
}

/// Solr names its candidates `SESSION-NODE-n_`; the session may be negative.
fn solr_node(prefix: &str) -> Option<&str> {
    let name = prefix.strip_suffix("-n_")?;
    let (session, node) = name.strip_prefix('-').unwrap_or(name).split_once('-')?;
    session.parse::<u64>().is_ok().then_some(node)
}

fn is_hexadecimal(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
