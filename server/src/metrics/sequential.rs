//! What the names of sequential znodes tell: a number that the server has given, behind a prefix.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_protocol::CreateMode;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Create, CreateTtl};
use quorate_state::{Change, ChangeKind, Write};

use crate::locks::names::parent_and_name;

/// Digits of the number, with leading zeros.
const DIGITS: usize = 10;

/// Numbers are 32 bits long, with a sign: behind this one comes a negative one, which no recipe expects.
const LAST_NUMBER: u64 = i32::MAX as u64;

/// Splits the last part of a path into prefix and number.
pub(crate) fn split(name: &str) -> Option<(&str, u64)> {
    // Most names end here.
    if !name.as_bytes().last()?.is_ascii_digit() {
        return None;
    }
    let (prefix, digits) = name.split_at_checked(name.len().checked_sub(DIGITS)?)?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    Some((prefix, digits.parse().ok().filter(|_| is_number)?))
}

/// Returns true if a write may create sequential znodes.
pub(crate) fn creates_sequential(write: &Write) -> bool {
    let plain = |create: &Create| is_sequential(create.flags, None);
    let with_ttl = |create: &CreateTtl| is_sequential(create.flags, Some(create.ttl_ms));
    match write {
        Write::Create(create) | Write::Create2(create) => plain(create),
        Write::CreateTtl(create) => with_ttl(create),
        Write::Multi(ops) => ops.iter().any(|op| match op {
            MultiOp::Create(create) | MultiOp::Create2(create) => plain(create),
            MultiOp::CreateTtl(create) => with_ttl(create),
            _ => false,
        }),
        _ => false,
    }
}

fn is_sequential(flags: i32, ttl_ms: Option<i64>) -> bool {
    CreateMode::from_flags(flags, ttl_ms).is_ok_and(CreateMode::is_sequential)
}

/// How far the fullest directory has got with its numbers. After a restart that is known again from the
/// next sequential znode on.
#[derive(Debug, Default)]
pub(crate) struct SequenceNumbers {
    highest: AtomicU64,
    /// The directory, once it has used up half of its numbers: until then nobody has to know.
    fullest: Mutex<Option<Box<str>>>,
}

/// How many numbers are left, and where.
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
        if number <= self.highest.load(Relaxed) {
            return;
        }
        self.highest.store(number, Relaxed);
        if number > LAST_NUMBER / 2 {
            let mut fullest = self.fullest.lock();
            if fullest.as_deref() != Some(directory) {
                *fullest = Some(directory.into());
            }
        }
    }

    /// The state was replaced.
    pub(crate) fn clear(&self) {
        self.highest.store(0, Relaxed);
        *self.fullest.lock() = None;
    }

    pub(crate) fn left(&self) -> NumbersLeft {
        NumbersLeft {
            numbers: LAST_NUMBER.saturating_sub(self.highest.load(Relaxed)),
            directory: self.fullest.lock().clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LAST_NUMBER, NumbersLeft, SequenceNumbers, split};

    #[test]
    fn a_number_is_ten_digits_at_the_end() {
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
    fn the_directory_is_told_once_half_of_its_numbers_are_used() {
        let numbers = SequenceNumbers::default();
        numbers.on_created("/queue", 1000);
        numbers.on_created("/other", 999);
        let left = |numbers, directory: Option<&str>| NumbersLeft {
            numbers,
            directory: directory.map(Into::into),
        };
        assert_eq!(numbers.left(), left(LAST_NUMBER - 1000, None));
        numbers.on_created("/queue", LAST_NUMBER - 5);
        assert_eq!(numbers.left(), left(5, Some("/queue")));
        // Beyond the end the digits are those of a negative number.
        numbers.on_created("/queue", LAST_NUMBER + 1);
        assert_eq!(numbers.left(), left(0, Some("/queue")));
    }
}
