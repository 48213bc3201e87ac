//! The write that raises a znode's versions and sequence counter in one step, for restores and copies.
//!
//! The released request types are frozen, so the write is a `setData` of a reserved child name, with a reserved version.
//! ZooKeeper and earlier releases refuse that. It has its meaning only in a command that enables advances, which a server
//! does only while all members can apply the write. So every command that an earlier release proposes keeps its result.

use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::SetData;
use serde::{Deserialize, Serialize};

use crate::command::{Action, Write};

const NAME: &str = "quorate-advance";
const VERSION: i32 = i32::MIN;

/// Returns true if the data of a write to `path` may be the argument of an advance.
pub(crate) fn is_name(path: &str) -> bool {
    path.ends_with(NAME)
}

/// The numbers of a znode that must never go down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Numbers {
    /// The version of the data. Unsigned, so that a version that has wrapped is higher.
    pub version: u32,
    /// The version of the ACL, unsigned too.
    pub acl_version: u32,
    /// The number of the next sequential child.
    pub counter: u64,
}

impl Numbers {
    /// Takes the versions as a `Stat` has them.
    pub fn new(version: i32, acl_version: i32, counter: u64) -> Self {
        Self {
            version: version.cast_unsigned(),
            acl_version: acl_version.cast_unsigned(),
            counter,
        }
    }

    /// Returns the higher value of each number.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            version: self.version.max(other.version),
            acl_version: self.acl_version.max(other.acl_version),
            counter: self.counter.max(other.counter),
        }
    }

    /// Returns the request that raises the numbers of the znode at `path` to at least these.
    pub fn request(self, path: &str) -> SetData {
        let data = format!("{} {} {}", self.version, self.acl_version, self.counter);
        SetData {
            path: format!("{}/{NAME}", path.trim_end_matches('/')),
            data: Some(data.into()),
            version: VERSION,
        }
    }

    /// Returns `None` for malformed data, for the version -1, which no request can name, and for a counter near overflow.
    pub(crate) fn parse(data: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(data).ok()?.split(' ');
        let numbers = Self {
            version: words.next()?.parse().ok()?,
            acl_version: words.next()?.parse().ok()?,
            counter: words.next()?.parse().ok()?,
        };
        let is_valid = words.next().is_none()
            && numbers.version.max(numbers.acl_version) < u32::MAX
            && numbers.counter < 1 << 62;
        is_valid.then_some(numbers)
    }
}

/// Returns the znode whose numbers a `setData` of `path` at `version` asks to raise.
pub(crate) fn target_of(path: &str, version: i32) -> Option<&str> {
    if version != VERSION {
        return None;
    }
    match path.strip_suffix(NAME)?.strip_suffix('/')? {
        "" => Some("/"),
        target => Some(target),
    }
}

impl Write {
    /// Returns the znodes whose [`Numbers`] this write asks to raise.
    pub fn advanced_paths(&self) -> impl Iterator<Item = &str> {
        let (own, ops) = match self {
            Self::SetData(set) => (Some(set), &[][..]),
            Self::Multi(ops) => (None, &ops[..]),
            _ => (None, &[][..]),
        };
        let parts = ops.iter().filter_map(|op| match op {
            MultiOp::SetData(set) => Some(set),
            _ => None,
        });
        let sets = own.into_iter().chain(parts);
        sets.filter_map(|set| target_of(&set.path, set.version))
    }
}

impl Action {
    /// Makes this action's requests to raise [`Numbers`] effective, if it has any. Such a command has format version 5, so
    /// call this only while every member can apply that version.
    pub fn enable_advances(&mut self) {
        if let Self::Write {
            write,
            advances_enabled,
            ..
        } = self
        {
            *advances_enabled |= write.advanced_paths().next().is_some();
        }
    }
}
