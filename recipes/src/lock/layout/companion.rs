//! Companions: the second znodes that make kazoo wait for contenders with default names.
//!
//! kazoo waits only for names that end in `__lock__` or `__rlock__`, and Curator only for others, so no single name serves both.
//! A companion has its contender's mark, and is created and deleted with it. It is not a contender itself.

use crate::lock::layout::mark::split_mark;
use crate::shared::sequence::{Number, parse_number};

pub(super) const EXCLUSIVE: &str = "kazoo-__lock__";
pub(super) const SHARED: &str = "kazoo-__rlock__";

pub(crate) fn is_companion(name: &str) -> bool {
    mark_of(name).is_some()
}

/// Returns the mark of a companion, or `None` for any other name.
pub(crate) fn mark_of(name: &str) -> Option<&str> {
    let (mark, rest) = split_mark(name)?;
    let digits = rest.strip_prefix(EXCLUSIVE).or(rest.strip_prefix(SHARED))?;
    parse_number(digits).map(|_| mark)
}

/// Returns the name of the companion of `candidate`, which moves to a leader's `number`.
///
/// The next number would not do: if the leader has no companion, a kazoo contender may have it, and would not wait.
pub(crate) fn moved(candidate: &str, number: Number) -> Option<String> {
    let (mark, _) = split_mark(candidate)?;
    Some(format!("{mark}{EXCLUSIVE}{}", number.digits()))
}
