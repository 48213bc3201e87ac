//! Finds the queues that may have handed out numbers after the end of a history, or in a gap of it.

use std::collections::HashMap;

use super::report::{Action, Step};
use super::tree_plan::Old;
use crate::online::counters::{is_numbered, parent_of};
use crate::online::throttle::unthrottled;
use crate::online::verb::*;

/// Returns the zxid that a history must reach to be complete.
pub(super) async fn live_zxid(client: &Client) -> Result<i64, Error> {
    unthrottled(|| client.sync("/")).await?;
    Ok(client.last_zxid().0)
}

/// The znodes with sequential children, and those with a counter but no children, as an empty queue has.
fn queues(olds: &[Old]) -> Vec<&str> {
    let mut is_queue: HashMap<&str, bool> = HashMap::new();
    for old in olds {
        if let Some(parent) = parent_of(&old.path) {
            *is_queue.entry(parent).or_default() |= is_numbered(&old.path);
        }
    }
    let queues = olds.iter().filter(|old| {
        let by_children = is_queue.get(&*old.path).copied();
        by_children.unwrap_or(old.numbers.counter > 0)
    });
    queues.map(|old| &*old.path).collect()
}

/// Returns a conflict for each queue that may have been deleted after the zxid `complete_to`, and its counter with it.
pub(super) async fn conflicts(
    client: &Client,
    olds: &[Old],
    complete_to: i64,
) -> Result<Vec<Step>, Error> {
    let why = format!(
        "its sequence counter may repeat numbers, because the history ends or has a gap after zxid {complete_to:#x}: \
         run the command again with a running server's history in --from"
    );
    // The `czxid` and `pzxid` of each znode that was looked up, if it exists.
    let mut found: HashMap<&str, Option<(i64, i64)>> = HashMap::new();
    let mut steps = Vec::new();
    for queue in queues(olds) {
        let mut changed = i64::MAX;
        for path in std::iter::successors(Some(queue), |path| parent_of(path)) {
            let zxids = match found.get(path).copied() {
                Some(zxids) => zxids,
                None => match unthrottled(|| client.exists(path)).await {
                    Ok(stat) => stat.map(|it| (it.czxid.0, it.pzxid.0)),
                    Err(error) if error.is(Reason::NoAuth) => break,
                    Err(error) => return Err(error),
                },
            };
            found.insert(path, zxids);
            if let Some((created, children_changed)) = zxids {
                // A missing queue has been missing since the children of its nearest ancestor last changed.
                changed = if path == queue {
                    created
                } else {
                    children_changed
                };
                break;
            }
        }
        if changed > complete_to {
            steps.push(Step::new(Action::Conflict, queue, why.as_str()));
        }
    }
    Ok(steps)
}
