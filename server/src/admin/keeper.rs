//! The words of ClickHouse Keeper that only look.

use std::fmt::{Display, Write as _};

use crate::serving::node::Node;

pub(super) fn ftfl(server: &Node) -> String {
    let flags = server.replica.extensions().flags();
    lines(flags.map(|(name, is_set)| (name, u8::from(is_set))))
}

/// Without what only the leader knows, and without the sizes of Keeper's caches.
pub(super) fn lgif(server: &Node) -> String {
    let log = server.log.state();
    let first = server
        .log
        .id_at(log.purged.map_or(0, |purged| purged.index + 1));
    let [first, last, committed] =
        [first, log.last, log.committed].map(|id| id.map_or((0, 0), |id| (id.index, id.term)));
    lines([
        ("first_log_idx", first.0),
        ("first_log_term", first.1),
        ("last_log_idx", last.0),
        ("last_log_term", last.1),
        ("last_committed_log_idx", committed.0),
        (
            "last_snapshot_idx",
            server.consensus.raft.logs().snapshot().unwrap_or(0),
        ),
    ])
}

fn lines(figures: impl IntoIterator<Item = (&'static str, impl Display)>) -> String {
    figures
        .into_iter()
        .fold(String::new(), |mut text, (name, value)| {
            writeln!(text, "{name}\t{value}").expect("writing to a string does not fail");
            text
        })
}
