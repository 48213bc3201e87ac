//! The write side of a copy, including dry runs.

use std::collections::VecDeque;

use quorate_client::Stat;
use quorate_client::operation::Sent;
use quorate_state::ZnodeKind;

use super::super::contents::Content;
use super::super::lines::Lines;
use crate::online::counters::{Budget, Counters, counter_of};
use crate::online::temporary_acl::OpenParents;
use crate::online::verb::*;
use crate::online::writes::{UNDER_WAY, Writes, Written};

/// Writes copied znodes to the target, or reports the planned writes in a dry run.
pub(super) struct Copies {
    client: Client,
    overwrites: bool,
    writes: Writes,
    counters: Counters,
    parents: OpenParents,
    dry: Option<DryRun>,
}

impl Copies {
    /// If `dry` is given, the planned actions are printed to it and nothing is written.
    pub(super) fn new(
        client: &Client,
        (overwrites, budget): (bool, Budget),
        dry: Option<Output>,
    ) -> Self {
        Self {
            client: client.clone(),
            overwrites,
            writes: Writes::new(client, overwrites),
            counters: Counters::new(budget),
            parents: OpenParents::new(client),
            dry: dry.map(|output| DryRun {
                output,
                lines: Lines::new(),
                looks: VecDeque::new(),
            }),
        }
    }

    pub(super) fn written(&self) -> Written {
        self.writes.written
    }

    /// Writes a znode. Parents must be added before their children.
    pub(super) async fn add(&mut self, path: String, content: Content) -> Result<(), Failure> {
        if let Some(dry) = &mut self.dry {
            let look = self.client.exists(&path).send();
            dry.looks.push_back((path, look));
            return dry
                .settle(UNDER_WAY, &mut self.writes.written, self.overwrites)
                .await;
        }
        self.parents.close_until(&mut self.writes, &path).await?;
        let Content { znode, data, acl } = content;
        self.counters.note(&path, counter_of(&znode.stat));
        let (writes, kind) = (&mut self.writes, ZnodeKind::Persistent);
        match path == "/" || znode.children() == 0 {
            true => writes.add(path, data, acl, kind).await?,
            false => self.parents.add(writes, (path, data), acl, kind).await?,
        }
        Ok(())
    }

    /// Waits for all in-flight writes and sets the final ACLs, even after a failure.
    pub(super) async fn end(&mut self) -> Result<(), Failure> {
        if let Some(dry) = &mut self.dry {
            let looked = dry
                .settle(0, &mut self.writes.written, self.overwrites)
                .await;
            return looked.and(dry.lines.print());
        }
        let written = self.writes.settle().await;
        let closed = self.parents.close().await;
        written?;
        closed
    }

    /// Advances the sequence counters. Call this after all znodes are written.
    pub(super) async fn advance_counters(&mut self) -> Result<(), Failure> {
        self.counters
            .apply(&self.client)
            .await?
            .inspect(|warning| say(warning));
        Ok(())
    }
}

/// Checks which znodes exist, with pipelined requests, and prints the planned action for each.
struct DryRun {
    output: Output,
    lines: Lines,
    looks: VecDeque<(String, Sent<Option<Stat>>)>,
}

impl DryRun {
    /// Processes responses until at most `left` checks are in flight.
    async fn settle(
        &mut self,
        left: usize,
        written: &mut Written,
        overwrites: bool,
    ) -> Result<(), Failure> {
        while self.looks.len() > left
            && let Some((path, look)) = self.looks.pop_front()
        {
            let (count, word) = match (look.await?.is_some(), overwrites) {
                (false, _) => (&mut written.created, "create"),
                (true, true) => (&mut written.overwritten, "overwrite"),
                (true, false) => (&mut written.existing, "keep"),
            };
            *count += 1;
            self.lines
                .add(format!("{word} {}\n", self.output.plain(&path)));
            self.lines.go_on()?;
        }
        Ok(())
    }
}
