//! The write side of a copy, including dry runs. A parent has a temporary ACL that grants us access
//! until its children are written.

use std::collections::VecDeque;

use quorate_client::operation::Sent;
use quorate_client::{AclEntry, Stat};
use quorate_state::ZnodeKind;

use super::super::contents::Content;
use super::super::lines::Lines;
use super::super::walk::relative;
use super::acl::Identities;
use crate::online::counters::{Budget, Counters, counter_of};
use crate::online::verb::*;
use crate::online::writes::{UNDER_WAY, Writes, Written};

/// Writes copied znodes to the target, or reports the planned writes in a dry run.
pub(super) struct Copies {
    client: Client,
    identities: Identities,
    overwrites: bool,
    writes: Writes,
    counters: Counters,
    /// The ancestors of the last znode that still have a temporary ACL, each with its final ACL.
    open: Vec<(String, Vec<AclEntry>)>,
    dry: Option<DryRun>,
}

impl Copies {
    /// If `dry` is given, the planned actions are printed to it and nothing is written.
    pub(super) async fn new(
        client: &Client,
        (overwrites, budget): (bool, Budget),
        dry: Option<Output>,
    ) -> Result<Self, Error> {
        Ok(Self {
            client: client.clone(),
            identities: Identities::ask(client).await?,
            overwrites,
            writes: Writes::new(client, overwrites),
            counters: Counters::new(budget),
            open: Vec::new(),
            dry: dry.map(|output| DryRun {
                output,
                lines: Lines::new(),
                looks: VecDeque::new(),
            }),
        })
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
        self.close_until(&path).await?;
        let Content { znode, data, acl } = content;
        self.counters.note(&path, counter_of(&znode.stat));
        let opened = match path == "/" || znode.children() == 0 {
            true => None,
            false => self.identities.opened(&acl),
        };
        let kind = ZnodeKind::Persistent;
        let Some(opened) = opened else {
            return Ok(self.writes.add(path, data, acl, kind).await?);
        };
        self.writes.add(path.clone(), data, opened, kind).await?;
        // An existing znode grants us access only once this write has completed.
        let settled = self.writes.settle().await;
        // An existing znode that was left unchanged also keeps its ACL.
        if self.writes.left_alone.as_ref() != Some(&path) {
            self.open.push((path, acl));
        }
        Ok(settled?)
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
        let closed = self.close_until("").await;
        Ok(written.and(closed)?)
    }

    /// Advances the sequence counters. Call this after all znodes are written.
    pub(super) async fn advance_counters(&mut self) -> Result<(), Failure> {
        self.counters
            .apply(&self.client)
            .await?
            .inspect(|warning| say(warning));
        Ok(())
    }

    /// Sets the final ACL of each open parent that is not an ancestor of `next`, even after a
    /// failure.
    async fn close_until(&mut self, next: &str) -> Result<(), Error> {
        let is_over = |(path, _): &mut (String, _)| relative(path, next).is_none();
        if !self.open.last_mut().is_some_and(is_over) {
            return Ok(());
        }
        let mut closed = self.writes.settle().await;
        while let Some((path, acl)) = self.open.pop_if(is_over) {
            let set = self.client.set_acl(&path, acl).idempotent().await;
            closed = closed.and(set.map(drop));
        }
        closed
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
