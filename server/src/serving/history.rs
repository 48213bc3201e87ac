//! Reports history that is missing although the configuration asks for it.

use std::sync::atomic::Ordering::Relaxed;

use super::node::Node;

/// One line of the response to `peer`.
pub(crate) struct Finding {
    /// Makes `quorate health` fail.
    pub(crate) is_problem: bool,
    /// The stable name that programs match.
    pub(crate) name: &'static str,
    pub(crate) text: String,
}

impl Node {
    pub(crate) fn history_findings(&self) -> Vec<Finding> {
        let (status, config) = (*self.metrics.history.lock(), &self.config);
        let (server, mut findings) = (config.server_id, Vec::new());
        let mut add = |is_problem, name, text| {
            findings.push(Finding {
                is_problem,
                name,
                text,
            });
        };
        if self.metrics.archive_gaps.load(Relaxed) > 0 {
            let text = format!(
                "the archive of server {server} has a gap, which `quorate snapshot verify` shows: to accept the loss, \
                 move the snapshots before the gap out of quorate.archiveDir"
            );
            add(true, "archive-gap", text);
        }
        if status.archive_fails && status.archive_is_empty {
            let text = format!(
                "server {server} has no archive, because it cannot write to quorate.archiveDir: see its log"
            );
            add(true, "archive-missing", text);
        } else if status.archive_fails {
            let text = "cannot write to quorate.archiveDir, which will lead to a gap: see the server's log";
            add(false, "archive-failing", text.to_owned());
        }
        if status.lacks_snapshots {
            let text = "fewer snapshots than autopurge.snapRetainCount are kept, and less history for undo, because the \
                        disk was nearly full: free some space or enlarge the disk";
            add(false, "snapshots", text.to_owned());
        }
        for (left, wanted, name, key) in [
            (status.shortened, config.history, "history", "historyHours"),
            (
                status.archive_shortened,
                config.archive_retention,
                "archive",
                "archiveHours",
            ),
        ] {
            if let Some(left) = left.filter(|left| left.reach() < wanted) {
                let text = format!(
                    "the {name} reaches back only {left}, less than quorate.{key}, because its disk was nearly full: \
                     free some space or enlarge the disk"
                );
                add(false, name, text);
            }
        }
        findings
    }
}
