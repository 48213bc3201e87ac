//! Latch keys, by which Curator's `LeaderLatch` finds the same order as every other candidate.
//!
//! A latch sorts by the text after the last `latch-`, and Curator's other recipes by the text after the last `lock-`. The server
//! appends only one number, so a default name is `latch-KEY-lock-NUMBER`. The key sorts correctly if it is at least that of every
//! earlier candidate, and at most the candidate's own number.

use crate::lock::layout::mark::split_mark;

pub(crate) const LATCH: &str = "latch-";
const DIGITS: usize = 10;

/// Returns the text between a candidate's mark and its number.
pub(crate) fn prefix(key: u64) -> String {
    format!("{LATCH}{key:010}-lock-")
}

/// Returns true if `head`, a name without its number, is a default name of a candidate.
pub(crate) fn is_keyed(head: &str) -> bool {
    let rest = split_mark(head).map(|(_, rest)| rest);
    rest.zip(key(head))
        .is_some_and(|(rest, key)| rest == prefix(key))
}

pub(crate) fn key(name: &str) -> Option<u64> {
    let digits = name.rsplit_once(LATCH)?.1.get(..DIGITS)?;
    digits
        .bytes()
        .all(|it| it.is_ascii_digit())
        .then(|| digits.parse().ok())?
}
