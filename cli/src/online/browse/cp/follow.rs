//! `quorate cp --follow`: a mirror that goes on.
//!
//! It watches, compares and copies all, and then does what each event says, with the znode as it is by then. A lost
//! connection to FROM costs only the changes meanwhile. Whenever it cannot know what it has missed, it begins again.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::operation::Sent;
use quorate_client::watch::{Event, Item};
use quorate_client::{AclEntry, EventType};
use quorate_server::locks::lock_of;
use quorate_state::ZnodeKind;

use super::super::servers::Sessions;
use super::super::walk::{Walk, below, is_system, relative};
use super::{Cp, acl, copy};
use crate::online::counters::{Budget, Counters, counter_of, is_numbered, parent_of};
use crate::online::lock::scan::has_contender;
use crate::online::verb::*;
use crate::online::writes::{UNDER_WAY, Writes};

/// Events that may wait, in memory, while all is copied.
const BUFFER: usize = 65_536;
/// Before it begins again.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(
    cli: &Cli,
    given: &Cp,
    sessions: &Sessions,
    from: &str,
    to: &str,
) -> Result<Exit, Failure> {
    let mirror = Mirror { sessions, from, to };
    mirror.refuse_itself().await?;
    let following = async {
        loop {
            match mirror.round(cli, given).await {
                Ok(()) => say!(err: "quorate: changes may have been missed; resynchronising"),
                Err(failure) if is_passing(&failure) => {
                    say!(err: "quorate: {}; resynchronising", failure.message);
                }
                Err(failure) => return Err(failure),
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        // A copy that is under way ends by itself, and gives parents their ACLs first.
        done = following => done,
        _ = cli.ending.told() => Ok(Exit::Graceful),
    }
}

/// Servers were away, or somebody else has written to the mirror.
fn is_passing(failure: &Failure) -> bool {
    matches!(
        failure.exit,
        Exit::Unavailable | Exit::NotFound | Exit::Conflict
    )
}

struct Mirror<'a> {
    sessions: &'a Sessions,
    from: &'a str,
    to: &'a str,
}

impl Mirror<'_> {
    /// One that lies in its source grows without end; one that holds its source deletes it. Only a znode can tell
    /// whether two connect strings are of one ensemble.
    async fn refuse_itself(&self) -> Result<(), Failure> {
        let (source, target) = (&self.sessions.from, &self.sessions.to);
        let (from, to) = (
            source.chroot().absolute(self.from),
            target.chroot().absolute(self.to),
        );
        // The deeper of the two, as each side calls it.
        let (ours, theirs) = match (relative(&from, &to), relative(&to, &from)) {
            (Some(rest), _) => (below(self.from, rest), self.to.to_owned()),
            (None, Some(rest)) => (self.from.to_owned(), below(self.to, rest)),
            (None, None) => return Ok(()),
        };
        let is_new = theirs == self.to && target.exists(self.to).await?.is_none();
        if is_new {
            target.ensure_path(self.to).await?;
        }
        let name = format!("quorate-cp-{}", target.session().map_or(0, |id| id.get()));
        let probe = below(&theirs, &name);
        match target.create(&probe, b"").ephemeral().await {
            Err(error) if error.is(Reason::NoNode) => return Ok(()),
            created => created?,
        };
        source.sync("/").await?;
        let seen = source.exists(&below(&ours, &name)).await;
        target.delete(&probe).idempotent().await?;
        if is_new {
            target.delete(self.to).idempotent().await?;
        }
        if seen?.is_some() {
            bail!(Usage: "{} and {} are on the same ensemble and one contains the other: choose a destination outside \
                the source",
                escaped(self.from), escaped(self.to));
        }
        Ok(())
    }

    /// Returns at a gap.
    async fn round(&self, cli: &Cli, given: &Cp) -> Result<(), Failure> {
        let source = &self.sessions.from;
        let mut events = source.watch(self.from).recursive().buffer(BUFFER).await?;
        source.sync("/").await?;
        if source.exists(self.from).await?.is_some() {
            self.prune().await?;
            copy(cli, given, self.sessions, self.from, self.to).await?;
        } else if self.sessions.to.exists(self.to).await?.is_some() {
            // Its servers may have lost their data, and then the mirror is all that is left.
            bail!(Other: "{} disappeared without a delete event, so the source may have lost data: {} was left \
                unchanged",
                escaped(self.from), escaped(self.to));
        }
        loop {
            let first = events.next().await.or_fail(Exit::Denied)?;
            let more = std::iter::from_fn(|| events.next_at_hand()).take(UNDER_WAY);
            let together = [first].into_iter().chain(more).map(|item| match item {
                Item::Event(event) => Some(event),
                _ => None,
            });
            match together.collect() {
                Some(together) => self.repeat(together, given.budget).await?,
                None => return Ok(()),
            }
        }
    }

    /// Deletes what the source does not have.
    async fn prune(&self) -> Result<(), Error> {
        let (source, target) = (&self.sessions.from, &self.sessions.to);
        target.sync("/").await?;
        if target.exists(self.to).await?.is_none() {
            return Ok(());
        }
        let mut walk = Walk::new(target, self.to).without_system();
        loop {
            let mut looks = Vec::new();
            while looks.len() < UNDER_WAY
                && let Some(znode) = walk.next().await?
            {
                let original = below(
                    self.from,
                    relative(self.to, &znode.path).unwrap_or_default(),
                );
                looks.push((znode.path, source.exists(&original).send()));
            }
            if looks.is_empty() {
                return Ok(());
            }
            for (path, look) in looks {
                match look.await {
                    Ok(Some(stat)) if stat.ephemeral_owner == 0 => {}
                    Ok(_) if &*path == "/" => {}
                    // Deleting a held lock would admit a second holder.
                    Ok(_) if has_contender(target, &path).await? => {}
                    Ok(_) => target.delete_recursive(&path).await?,
                    Err(error) if error.is(Reason::NoAuth) => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }

    /// Returns the copy's path and ACL, unless one of the two is gone or not for us.
    async fn copy_acl(&self, path: &str) -> Result<Option<(String, Vec<AclEntry>)>, Error> {
        let (source, target) = (&self.sessions.from, &self.sessions.to);
        let path = if path.is_empty() { "/" } else { path };
        let copy = below(self.to, relative(self.from, path).unwrap_or_default());
        match tokio::join!(source.acl(path).send(), target.acl(&copy).send()) {
            (Ok((acl, _)), Ok((old, _))) if !acl::is_masked(&acl) => {
                if acl != old {
                    target.set_acl(&copy, acl.clone()).idempotent().await?;
                }
                Ok(Some((copy, acl)))
            }
            (Err(error), _) | (_, Err(error)) if error.reason().is_none() => Err(error),
            _ => Ok(None),
        }
    }

    async fn repeat(&self, mut events: Vec<Event>, budget: Budget) -> Result<(), Error> {
        let (source, target) = (&self.sessions.from, &self.sessions.to);
        events.retain(|event| !is_system(source, &event.path));
        let reads = events.iter().map(|event| {
            let read = || {
                (
                    source.get(&event.path).send(),
                    source.acl(&event.path).send(),
                )
            };
            (event.kind != EventType::NodeDeleted).then(read)
        });
        let reads: Vec<_> = reads.collect();
        let mut writes = Writes::new(target, true);
        let mut parents = BTreeMap::new();
        let mut deletes: Vec<Sent<()>> = Vec::new();
        for (event, read) in events.iter().zip(reads) {
            let path = below(
                self.to,
                relative(self.from, &event.path).unwrap_or_default(),
            );
            let Some((data, acl)) = read else {
                writes.settle().await?;
                if lock_of(&path, |_| true).is_some() && has_contender(target, &path).await? {
                    continue;
                }
                deletes.extend((path != "/").then(|| target.delete(&path).idempotent().send()));
                continue;
            };
            let ((data, stat), (acl, _)) = match (data.await, acl.await) {
                (Ok(data), Ok(acl)) => (data, acl),
                (Err(error), _) | (_, Err(error)) if error.reason().is_none() => return Err(error),
                // Gone again, or not for us.
                _ => continue,
            };
            // One that was made anew has an event of its own, after its parent's.
            let is_later = event.zxid.is_some_and(|zxid| stat.czxid > zxid);
            let is_due = !is_later && stat.ephemeral_owner == 0;
            if is_due && acl::is_masked(&acl) {
                say!(err: "quorate: {} is not mirrored: not permitted to read the password hashes in its ACL: \
                    authenticate with --auth",
                    escaped(&event.path));
            } else if is_due {
                // No event tells of a new ACL, and a parent's may be what keeps others out.
                let parent = event.path.rsplit_once('/').map(|(parent, _)| parent);
                if let Some(parent) = parent
                    .filter(|_| event.kind == EventType::NodeCreated && event.path != self.from)
                {
                    if !parents.contains_key(parent) {
                        writes.settle().await?;
                        parents.insert(parent, self.copy_acl(parent).await?);
                    }
                    if let Some((copy, acl)) = &parents[parent] {
                        writes.note(copy, acl);
                    }
                }
                writes.add(path, data, acl, ZnodeKind::Persistent).await?;
            }
        }
        for delete in deletes {
            match delete.await {
                Err(error) if !error.is(Reason::NoNode) => return Err(error),
                _ => {}
            }
        }
        writes.settle().await?;
        self.follow_counters(&events, budget).await
    }

    /// A sequential znode that was ephemeral, or gone before it was read, has not advanced the mirror's counter.
    async fn follow_counters(&self, events: &[Event], budget: Budget) -> Result<(), Error> {
        let created = events
            .iter()
            .filter(|it| it.kind == EventType::NodeCreated && is_numbered(&it.path));
        let mut newest = BTreeMap::new();
        for path in created.map(|event| &event.path) {
            let number = path
                .get(path.len() - 10..)
                .and_then(|digits| digits.parse::<u64>().ok());
            newest.extend(parent_of(path).zip(number));
        }
        let mut counters = Counters::new(budget);
        for (parent, number) in newest {
            // The source's counter shows whether the name is a sequence number at all.
            match (
                relative(self.from, parent),
                self.sessions.from.exists(parent).await,
            ) {
                (Some(rest), Ok(Some(stat))) if number < counter_of(&stat) => {
                    counters.note_queue(below(self.to, rest), number + 1);
                }
                (_, Err(error)) if error.reason().is_none() => return Err(error),
                _ => {}
            }
        }
        counters
            .apply(&self.sessions.to)
            .await?
            .inspect(|warning| say(warning));
        Ok(())
    }
}
