//! The lines of a plan, and the report of what still differs after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::online::verb::*;

/// How many paths of each kind are named in a summary.
pub(super) const NAMED_MAX: usize = 10;

const MEMORY_WAIT: Duration = Duration::from_millis(250);
const MEMORY_WAITS_MAX: u32 = 80;

pub(super) const CHANGED: &str = "changed since; --overwrite restores it";
pub(super) const RACED: &str = "another client wrote it after the plan was made";
const NO_CAPACITY: &str = "the restore does not fit a quota, a limit or the servers' memory";
pub(super) const ADDED: &str = "added since; --delete removes it";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    Create,
    Overwrite,
    Delete,
    /// Only its version or its sequence counter is behind.
    Advance,
    Keep,
    Skip,
    Conflict,
}

impl Action {
    const ALL: [Self; 7] = [
        Self::Create,
        Self::Overwrite,
        Self::Delete,
        Self::Advance,
        Self::Keep,
        Self::Skip,
        Self::Conflict,
    ];

    fn word(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn writes(self) -> bool {
        matches!(
            self,
            Self::Create | Self::Overwrite | Self::Delete | Self::Advance
        )
    }
}

/// One difference between the moment and the live data, and what to do about it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) path: String,
    pub(super) detail: String,
}

columns!(Step: |it| "ACTION" => it.action.word(), "PATH" => it.path, "DETAIL" => it.detail);

impl Step {
    pub(super) fn new(action: Action, path: &str, detail: impl Into<String>) -> Self {
        Self {
            action,
            path: path.to_owned(),
            detail: detail.into(),
        }
    }
}

/// The servers' responses to the writes of a plan so far.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The paths with an acknowledged write.
    pub(super) written: BTreeSet<String>,
    /// The paths with a refused write, and why.
    pub(super) refused: BTreeMap<String, String>,
    /// How many writes in a row a rate limit has kept rejecting.
    starved: u32,
    /// How often the restore has waited for the servers' memory.
    memory_waits: u32,
}

impl Progress {
    pub(super) fn note_written(&mut self, path: String) {
        self.starved = 0;
        self.written.insert(path);
    }

    /// Waits for the servers to reclaim the memory of deleted data. Returns false once the restore has waited long enough.
    pub(super) async fn wait_for_memory(&mut self) -> bool {
        self.memory_waits += 1;
        if self.memory_waits > MEMORY_WAITS_MAX {
            return false;
        }
        tokio::time::sleep(MEMORY_WAIT).await;
        true
    }

    /// Notes a write that a rate limit has kept rejecting. Returns false if the limit seems to reject all writes.
    pub(super) fn note_starved(&mut self, path: String) -> bool {
        let why = "a rate limit keeps rejecting the write: see 'quorate limits'";
        self.refused.insert(path, why.to_owned());
        self.starved += 1;
        self.starved < 3
    }
}

/// Turns the steps that add or change data into conflicts, because a shared limit has no capacity for them. Deletes remain:
/// they may make room for a second run.
pub(super) fn block(steps: &mut [Step], why: &str) {
    say(why);
    if steps.iter().any(|it| it.action == Action::Delete) {
        say("the deletes may make room: if so, a second run restores the rest");
    }
    for step in steps
        .iter_mut()
        .filter(|it| it.action.writes() && it.action != Action::Delete)
    {
        (step.action, step.detail) = (Action::Conflict, NO_CAPACITY.to_owned());
    }
}

pub(super) fn summarize(steps: &[Step], named_max: usize) {
    for action in Action::ALL {
        let of_action: Vec<&Step> = steps.iter().filter(|step| step.action == action).collect();
        if of_action.is_empty() {
            continue;
        }
        say!(err: "  {}: {}", action.word(), of_action.len());
        for step in of_action.iter().take(named_max) {
            say!(err: "{}", format!("    {}  {}", escaped(&step.path), escaped(&step.detail)).trim_end());
        }
        if (1..of_action.len()).contains(&named_max) {
            say!(err: "    and {} more; --dry-run lists all", of_action.len() - named_max);
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    zxid: String,
    created: usize,
    overwritten: usize,
    deleted: usize,
    conflicts: Vec<Step>,
    /// False if the final comparison did not finish. The whole plan is then listed as different.
    compared: bool,
    /// The conflicts, and what was kept or skipped.
    differences: Vec<Step>,
}

impl Outcome {
    /// `remaining` is the result of the final comparison, if that finished.
    pub(super) fn new(
        zxid: String,
        plan: &[Step],
        progress: &Progress,
        remaining: Option<Vec<Step>>,
    ) -> Self {
        let count = |action| {
            let is_done = |it: &&Step| it.action == action && progress.written.contains(&it.path);
            plan.iter().filter(is_done).count()
        };
        let foreseen = plan.iter().filter(|it| it.action == Action::Conflict);
        let foreseen: BTreeMap<_, _> = foreseen.map(|it| (&it.path, &*it.detail)).collect();
        let planned = plan.iter().filter(|it| it.action.writes());
        let planned: BTreeSet<_> = planned.map(|it| &it.path).collect();
        let compared = remaining.is_some();
        let mut differences = remaining.unwrap_or_else(|| plan.to_vec());
        for step in differences.iter_mut().filter(|it| it.action.writes()) {
            let (path, word) = (&step.path, step.action.word());
            let why = match (progress.refused.get(path), foreseen.get(path)) {
                (Some(why), _) => why,
                (None, _) if !compared => "the restore stopped before it was verified",
                (None, Some(why)) => why,
                _ if planned.contains(path) && !progress.written.contains(path) => {
                    "the restore stopped before it was written"
                }
                (None, None) => RACED,
            };
            *step = Step::new(Action::Conflict, path, format!("still to {word}: {why}"));
        }
        let conflicts = differences
            .iter()
            .filter(|it| it.action == Action::Conflict);
        Self {
            zxid,
            created: count(Action::Create),
            overwritten: count(Action::Overwrite),
            deleted: count(Action::Delete),
            conflicts: conflicts.cloned().collect(),
            compared,
            differences,
        }
    }

    /// Returns true if the live data was found equal to the moment.
    pub(super) fn is_verified(&self) -> bool {
        self.compared && self.differences.is_empty()
    }

    pub(super) fn print(&self, output: &Output) -> Result<(), Failure> {
        let Self {
            zxid,
            created,
            overwritten,
            deleted,
            ..
        } = self;
        match (self.compared, self.differences.len()) {
            (true, 0) => say(&format!("verified: the live data equals zxid {zxid}")),
            (true, count) => say(&format!("differences from zxid {zxid}: {count}")),
            (false, _) => say("not verified; these may still differ:"),
        }
        summarize(&self.differences, usize::MAX);
        let conflicts = self.conflicts.len();
        let text = format!(
            "created {created}, overwritten {overwritten}, deleted {deleted}, conflicts {conflicts}"
        );
        match output.done(self, &text) {
            // A closed pipe must not turn into exit code 0.
            Err(failure) if failure.exit == Exit::Graceful => Ok(()),
            printed => printed,
        }
    }
}
