//! What a copy writes, or would: parents let us in until their children are there.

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

/// See the module.
pub(super) struct Copies {
    client: Client,
    identities: Identities,
    overwrites: bool,
    writes: Writes,
    counters: Counters,
    /// Parents of the last znode whose ACL lets us in until their children are there.
    open: Vec<(String, Vec<AclEntry>)>,
    dry: Option<DryRun>,
}

impl Copies {
    /// With `dry` it only says there what would be done.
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

    /// Writes a znode; parents come before their children.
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
        // If it was there before, it lets us in only after this.
        let settled = self.writes.settle().await;
        // What is left alone keeps its ACL, too.
        if self.writes.left_alone.as_ref() != Some(&path) {
            self.open.push((path, acl));
        }
        Ok(settled?)
    }

    /// Waits for all, also after a failure.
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

    /// After all znodes are written.
    pub(super) async fn advance_counters(&mut self) -> Result<(), Failure> {
        self.counters
            .apply(&self.client)
            .await?
            .inspect(|warning| say(warning));
        Ok(())
    }

    /// Gives parents their own ACL once the next path is not below them, also if something fails.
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

/// Looks whether znodes are there, many at a time, and says what would be done.
struct DryRun {
    output: Output,
    lines: Lines,
    looks: VecDeque<(String, Sent<Option<Stat>>)>,
}

impl DryRun {
    /// Waits until so many looks are left.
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
