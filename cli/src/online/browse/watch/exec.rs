//! A program that runs for each change.

use std::collections::VecDeque;
use std::process::Command;

use super::super::apart;
use super::events::{Change, data};
use super::{Changes, Watch};
use crate::online::verb::*;

/// More znodes that have changed while the program ran are one gap.
const WAITING_MAX: usize = 10_000;

pub(super) struct Program {
    words: Vec<String>,
}

impl Program {
    pub(super) fn new(given: &Watch) -> Option<Self> {
        // `--exec -- COMMAND` means the same.
        let words = match given.exec.split_first() {
            Some((first, rest)) if first == "--" => rest,
            Some(_) => &given.exec,
            None => &given.command,
        };
        let words = words.to_vec();
        (!words.is_empty()).then_some(Self { words })
    }

    /// Runs it until it has run as often as was asked for. Ends with 1 if it has failed the last time.
    pub(super) async fn run(
        &self,
        client: &Client,
        changes: &mut Changes,
        initial: bool,
        mut left: Option<u64>,
    ) -> Result<Exit, Failure> {
        let mut waiting = Waiting::default();
        // What is not there yet begins with its first change.
        if initial && client.exists(&changes.top).await?.is_some() {
            self.run_once(
                client,
                &Change::new("initial", &changes.top),
                changes,
                &mut waiting,
            )
            .await?;
        }
        let mut exit = Exit::Graceful;
        while left != Some(0) {
            if waiting.changes.is_empty() {
                waiting.add(changes.next().await?, &changes.top);
            }
            while let Some(seen) = changes.try_next() {
                waiting.add(seen, &changes.top);
            }
            if let Some(seen) = waiting.changes.pop_front() {
                exit = self.run_once(client, &seen, changes, &mut waiting).await?;
                left = left.map(|left| left - 1);
            }
        }
        Ok(exit)
    }

    /// Runs it for one change, and gathers those that come meanwhile.
    async fn run_once(
        &self,
        client: &Client,
        seen: &Change,
        changes: &mut Changes,
        waiting: &mut Waiting,
    ) -> Result<Exit, Failure> {
        let input = match seen.event {
            "deleted" => None,
            _ => data(client.get(&seen.path)).await?,
        };
        let mut command = Command::new(&self.words[0]);
        command
            .args(&self.words[1..])
            .env("QUORATE_EVENT", seen.event)
            .env("QUORATE_PATH", &seen.path);
        let input = input.map(|data| data.to_vec()).unwrap_or_default();
        let mut running = Box::pin(apart::run(command, Some(input)));
        let ended = loop {
            tokio::select! {
                ended = &mut running => break ended?,
                next = changes.next() => waiting.add(next?, &changes.top),
            }
        };
        let name = escaped(&self.words[0]);
        match ended {
            Ok(status) if status.success() => Ok(Exit::Graceful),
            Ok(status) => {
                say!(err: "quorate: {name} failed with {status} for {}", escaped(&seen.path));
                Ok(Exit::Other)
            }
            Err(error) => Err(failure!(Usage: "cannot run {name}: {error}")),
        }
    }
}

/// Changes that no program has run for yet: of each znode the last one.
#[derive(Default)]
struct Waiting {
    changes: VecDeque<Change>,
}

impl Waiting {
    fn add(&mut self, seen: Change, top: &str) {
        if self.changes.len() >= WAITING_MAX {
            self.changes.clear();
            self.changes.push_back(Change::new("gap", top));
        }
        match self
            .changes
            .iter_mut()
            .find(|other| other.path == seen.path)
        {
            // That something may be missing is still true.
            Some(other) if other.event == "gap" => {}
            Some(other) => *other = seen,
            None => self.changes.push_back(seen),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_a_znode_are_folded_and_a_gap_stays_one() {
        let mut waiting = Waiting::default();
        for (event, path) in [
            ("created", "/a"),
            ("created", "/b"),
            ("deleted", "/a"),
            ("gap", "/"),
            ("changed", "/"),
        ] {
            waiting.add(Change::new(event, path), "/");
        }
        let left: Vec<_> = waiting
            .changes
            .iter()
            .map(|seen| (seen.event, seen.path.as_str()))
            .collect();
        assert_eq!(left, [("deleted", "/a"), ("created", "/b"), ("gap", "/")]);
    }
}
