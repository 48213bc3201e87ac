//! Companions: the second znodes that make kazoo wait for contenders with default names.
//!
//! kazoo waits only for names that end in `__lock__` or `__rlock__`, and Curator only for others, so no single name serves both.
//! A companion has its contender's mark, and is created and deleted with it. It is not a contender itself.

use quorate_client::{Client, Error, Reason};

use crate::lock::layout::naming::{Role, split_mark};
use crate::shared::sequence::{Number, parse_number};

const EXCLUSIVE: &str = "kazoo-__lock__";
const SHARED: &str = "kazoo-__rlock__";

/// Returns the text between a companion's mark and its number.
pub(crate) fn prefix(role: Role) -> &'static str {
    match role {
        Role::Shared => SHARED,
        _ => EXCLUSIVE,
    }
}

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

/// Deletes a contender's znodes in the background, for as long as the session lives. The companion goes first, because earlier
/// releases would take it for a contender.
pub(crate) fn delete_in_background(client: &Client, contender: &str, companion: Option<&str>) {
    for path in companion.into_iter().chain([contender]) {
        drop(client.delete(path).guaranteed().send());
    }
}

/// Breaks a lock: deletes the holder's `znode` and its companion, if they exist. Not a stable API.
///
/// # Errors
///
/// Client errors.
pub async fn delete_holder(client: &Client, znode: &str) -> Result<(), Error> {
    let (lock, name) = znode.rsplit_once('/').unwrap_or(("", znode));
    let mut paths = Vec::new();
    if let Some((mark, _)) = split_mark(name) {
        let names = match client
            .children(if lock.is_empty() { "/" } else { lock })
            .await
        {
            Err(error) if error.is(Reason::NoNode) => return Ok(()),
            listed => listed?.0,
        };
        let companions = names.iter().filter(|it| mark_of(it) == Some(mark));
        paths.extend(companions.map(|name| format!("{lock}/{name}")));
    }
    paths.push(znode.to_owned());
    while !paths.is_empty() {
        let deletes = paths
            .iter()
            .fold(client.transaction(), |all, it| all.delete(it));
        let Err(error) = deletes.await else { break };
        match error.target().index().filter(|at| *at < paths.len()) {
            Some(gone) if error.is(Reason::NoNode) => drop(paths.remove(gone)),
            _ => return Err(error),
        }
    }
    Ok(())
}
