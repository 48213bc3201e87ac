//! Parses the names of sequential znodes, a prefix followed by a server-assigned number, and tracks
//! how many numbers remain.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_protocol::CreateMode;
use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Create, CreateTtl};
use quorate_state::{Change, ChangeKind, Write};

use crate::locks::names::parent_and_name;

/// The width of the zero-padded sequence number.
const DIGITS: usize = 10;

/// The highest number that ZooKeeper assigns, and that clients with 32-bit integers can parse.
const LAST_NUMBER: u64 = i32::MAX as u64;
/// The limit on tracked nearly full directories. Further ones are noticed only after tracked ones
/// have been recreated.
const DIRECTORIES_MAX: usize = 64;

/// Splits the last part of a path into prefix and number.
pub(crate) fn split(name: &str) -> Option<(&str, u64)> {
    // Fast path: most names do not end in a digit.
    if !name.as_bytes().last()?.is_ascii_digit() {
        return None;
    }
    let (prefix, digits) = name.split_at_checked(name.len().checked_sub(DIGITS)?)?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    Some((prefix, digits.parse().ok().filter(|_| is_number)?))
}

/// Returns the index, the path and whether it is sequential, for each operation of a write that may create a znode.
pub(crate) fn creates_of(write: &Write) -> impl Iterator<Item = (usize, &str, bool)> {
    fn plain(create: &Create) -> (&str, bool) {
        (&create.path, is_sequential(create.flags, None))
    }
    fn with_ttl(create: &CreateTtl) -> (&str, bool) {
        (
            &create.path,
            is_sequential(create.flags, Some(create.ttl_ms)),
        )
    }
    let (own, ops) = match write {
        Write::Create(it)
        | Write::Create2(it)
        | Write::CreateContainer(it)
        | Write::Extended(ExtendedWrite::CreateIfNotExists(it)) => (Some(plain(it)), &[][..]),
        Write::CreateTtl(it) => (Some(with_ttl(it)), &[][..]),
        Write::Multi(ops) => (None, &ops[..]),
        _ => (None, &[][..]),
    };
    let parts = ops.iter().enumerate().filter_map(|(index, op)| match op {
        MultiOp::Create(it)
        | MultiOp::Create2(it)
        | MultiOp::CreateContainer(it)
        | MultiOp::Extended(ExtendedWrite::CreateIfNotExists(it)) => Some((index, plain(it))),
        MultiOp::CreateTtl(it) => Some((index, with_ttl(it))),
        _ => None,
    });
    let all = own.map(|it| (0, it)).into_iter().chain(parts);
    all.map(|(index, (path, is_sequential))| (index, path, is_sequential))
}

/// Returns true if a write may create sequential znodes.
pub(crate) fn creates_sequential(write: &Write) -> bool {
    creates_of(write).any(|(_, _, is_sequential)| is_sequential)
}

fn is_sequential(flags: i32, ttl_ms: Option<i64>) -> bool {
    CreateMode::from_flags(flags, ttl_ms).is_ok_and(CreateMode::is_sequential)
}

/// Tracks the highest sequence number used in any directory. After a restart, tracking resumes with
/// the next sequential znode.
#[derive(Debug, Default)]
pub(crate) struct SequenceNumbers {
    /// The highest number in the first half of the range.
    highest: AtomicU64,
    /// Directories that have passed half of the range. Their current counters are read from the
    /// state.
    full: Mutex<BTreeSet<Box<str>>>,
}

/// The sequence numbers left in the fullest directory, and its path once half of them are used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NumbersLeft {
    pub(crate) numbers: u64,
    pub(crate) directory: Option<Box<str>>,
}

impl SequenceNumbers {
    /// Records the numbers in the changes of a command that may have created sequential znodes.
    pub(crate) fn on_changes(&self, changes: &[Change]) {
        for change in changes.iter().filter(|it| it.kind == ChangeKind::Created) {
            if let Some((directory, name)) = parent_and_name(&change.path)
                && let Some((_, number)) = split(name)
            {
                self.on_created(directory, number);
            }
        }
    }

    fn on_created(&self, directory: &str, number: u64) {
        if number <= LAST_NUMBER / 2 {
            self.highest.fetch_max(number, Relaxed);
            return;
        }
        self.on_nearly_full(directory);
    }

    /// Starts tracking a directory. Also called when a create is rejected, because an exhausted
    /// directory produces no changes that would reveal it after a restart.
    pub(crate) fn on_nearly_full(&self, directory: &str) {
        let mut full = self.full.lock();
        if full.len() < DIRECTORIES_MAX && !full.contains(directory) {
            full.insert(directory.into());
        }
    }

    /// Resets the highest number after the state has been replaced.
    pub(crate) fn clear(&self) {
        self.highest.store(0, Relaxed);
    }

    /// Returns the numbers left in the fullest directory. `counter_of` returns the next number of
    /// an existing directory. Deleted and recreated directories are no longer tracked.
    pub(crate) fn left(&self, counter_of: impl Fn(&str) -> Option<u64>) -> NumbersLeft {
        let used = |directory: &str| counter_of(directory).unwrap_or(0).saturating_sub(1);
        let mut full = self.full.lock();
        full.retain(|directory| used(directory) > LAST_NUMBER / 2);
        let directory = full.iter().max_by_key(|directory| used(directory));
        let highest = directory.map_or(self.highest.load(Relaxed), |it| used(it));
        NumbersLeft {
            numbers: LAST_NUMBER.saturating_sub(highest),
            directory: directory.cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LAST_NUMBER, NumbersLeft, SequenceNumbers, split};

    #[test]
    fn split_requires_ten_trailing_digits() {
        for (name, expected) in [
            ("lock-0000000012", Some(("lock-", 12))),
            ("0000000000", Some(("", 0))),
            ("n_2147483647", Some(("n_", 2_147_483_647))),
            ("lock-000000012", None),
            ("lock-00000000x2", None),
            ("0000000012-lock", None),
            ("é000000001", None),
            ("", None),
        ] {
            assert_eq!(split(name), expected, "{name}");
        }
    }

    #[test]
    fn directory_is_reported_once_half_of_its_numbers_are_used() {
        let numbers = SequenceNumbers::default();
        numbers.on_created("/queue", 1000);
        numbers.on_created("/other", 999);
        let left = |numbers, directory: Option<&str>| NumbersLeft {
            numbers,
            directory: directory.map(Into::into),
        };
        assert_eq!(numbers.left(|_| None), left(LAST_NUMBER - 1000, None));
        numbers.on_created("/queue", LAST_NUMBER - 5);
        numbers.on_created("/other", LAST_NUMBER - 9);
        for (queue, other, expected) in [
            (LAST_NUMBER - 4, LAST_NUMBER - 8, left(5, Some("/queue"))),
            (LAST_NUMBER + 9, LAST_NUMBER - 8, left(0, Some("/queue"))),
            // The directories are recreated in turn.
            (0, LAST_NUMBER - 8, left(9, Some("/other"))),
            (0, 0, left(LAST_NUMBER - 1000, None)),
        ] {
            let counter_of = |path: &str| Some(if path == "/queue" { queue } else { other });
            assert_eq!(numbers.left(counter_of), expected);
        }
    }
}
