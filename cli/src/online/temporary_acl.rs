//! Lets `cp`, `import` and `undo` fill a parent that they create, although its ACL allows them no children.
//!
//! The parent has further ACL entries until its children exist. They name the session's logins, including one with a random
//! password that never leaves this process. They never name an address, so they admit nobody else even if they stay behind.

use std::sync::LazyLock;

use quorate_client::{AclEntry, Bytes, Perms};
use quorate_server::system::random::{Randomness as _, SystemRandomness};
use quorate_state::ZnodeKind;

use super::relative;
use super::throttle::unthrottled;
use super::verb::*;
use super::writes::{UNDER_WAY, Writes};

const USER: &str = "quorate-temporary";

static CREDENTIALS: LazyLock<String> = LazyLock::new(|| {
    let mut bytes = [0; 16];
    SystemRandomness.fill(&mut bytes);
    format!("{USER}:{:032x}", u128::from_be_bytes(bytes))
});

fn perms() -> Perms {
    Perms::CREATE | Perms::ADMIN
}

/// Adds the temporary entry, which the servers expand to the session's logins.
pub(super) fn opened(acl: &[AclEntry]) -> Vec<AclEntry> {
    [acl, &[AclEntry::new(perms(), "auth", "")]].concat()
}

/// Returns `live` without its temporary entries, if it has any.
fn closed(mut live: Vec<AclEntry>, wanted: &[AclEntry]) -> Option<Vec<AclEntry>> {
    let is_added = |it: &AclEntry| it.perms == perms() && !wanted.contains(it);
    let is_open = live
        .iter()
        .any(|it| is_added(it) && names(it, "digest", USER));
    live.retain(|it| !is_added(it));
    is_open.then_some(live)
}

/// Servers report a digest user without the hash, so only the name is compared.
fn names(entry: &AclEntry, scheme: &str, user: &str) -> bool {
    let (known, id) = entry.grantee();
    known == scheme && (id == user || scheme == "digest" && id.split(':').next() == Some(user))
}

fn lets_create(acl: &[AclEntry], scheme: &str, user: &str) -> bool {
    acl.iter()
        .any(|it| it.perms.intersects(Perms::CREATE) && names(it, scheme, user))
}

pub(super) fn lets_anyone_create(acl: &[AclEntry]) -> bool {
    lets_create(acl, "world", "anyone")
}

/// Adds the random login to the session. Returns false if the servers have disabled the digest scheme.
pub(super) async fn log_in(client: &Client) -> Result<bool, Error> {
    // A refused login would end the session. This write cannot succeed, and its ACL is checked first.
    let (path, id) = (format!("/{USER}"), format!("{USER}:x"));
    let acl = vec![AclEntry::new(perms(), "digest", &id)];
    let probe = || client.set_acl(&path, acl.clone()).if_version(-2);
    match unthrottled(probe).await {
        Err(error) if error.is(Reason::InvalidAcl) => Ok(false),
        Err(error) if error.reason().is_none() => Err(error),
        _ => {
            client.authenticate("digest", &*CREDENTIALS).await?;
            Ok(true)
        }
    }
}

/// A znode that may have temporary entries.
struct Parent {
    path: String,
    acl: Vec<AclEntry>,
    /// False if it may have existed already, so that only temporary entries may be removed from its ACL.
    is_written: bool,
}

/// The parents that still need their final ACL.
pub(super) struct OpenParents {
    client: Client,
    /// The session's schemes and users, once they are needed. Empty if the servers do not report them.
    identities: Option<Vec<(String, String)>>,
    /// The result of [`log_in`], once it is needed.
    has_logged_in: Option<bool>,
    open: Vec<Parent>,
}

impl OpenParents {
    pub(super) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            identities: None,
            has_logged_in: None,
            open: Vec::new(),
        }
    }

    /// Like [`Writes::add`], for a znode whose children follow. [`Self::close`] must follow too, even if this is cancelled.
    pub(super) async fn add(
        &mut self,
        writes: &mut Writes,
        (path, data): (String, Bytes),
        acl: Vec<AclEntry>,
        kind: ZnodeKind,
    ) -> Result<(), Error> {
        if !self.must_open(&acl).await? {
            return writes.add(path, data, acl, kind).await;
        }
        writes.settle().await?;
        self.note(&path, &acl);
        let changed = writes.written.changed();
        let added = writes.add(path.clone(), data.clone(), opened(&acl), kind);
        match added.await.and(writes.settle().await) {
            // An existing znode may allow the write without the entry, and a long ACL has no room for it.
            Err(error) if error.is(Reason::NoAuth) || error.is(Reason::InvalidAcl) => {
                writes.add(path, data, acl, kind).await
            }
            added => {
                if let Some(parent) = self.open.last_mut() {
                    parent.is_written = writes.written.changed() > changed;
                }
                added
            }
        }
    }

    /// Records a znode that may be created with an [`opened`] ACL after [`log_in`].
    pub(super) fn note(&mut self, path: &str, acl: &[AclEntry]) {
        self.open.push(Parent {
            path: path.to_owned(),
            acl: acl.to_vec(),
            is_written: false,
        });
    }

    /// Returns true if `acl` allows this session no children, and a temporary entry can.
    async fn must_open(&mut self, acl: &[AclEntry]) -> Result<bool, Error> {
        if lets_anyone_create(acl) {
            return Ok(false);
        }
        if self.identities.is_none() {
            self.identities = match unthrottled(|| self.client.who_am_i()).await {
                // Apache ZooKeeper before 3.7.
                Err(error) if error.is(Reason::Unimplemented) => Some(Vec::new()),
                known => Some(known?),
            };
        }
        let known = self.identities.as_deref().unwrap_or_default();
        let is_enough = |it: &(String, String)| it.0 == "super" || lets_create(acl, &it.0, &it.1);
        if known.is_empty() || known.iter().any(is_enough) {
            return Ok(false);
        }
        if self.has_logged_in.is_none() {
            let is_known = known.iter().any(|(_, user)| user == USER);
            self.has_logged_in = Some(is_known || log_in(&self.client).await?);
        }
        let has_own_login = known.iter().any(|it| it.0 != "ip" && it.0 != "world");
        Ok(has_own_login || self.has_logged_in == Some(true))
    }

    /// The last parent that was written with a temporary entry, and is still open.
    pub(super) fn last(&self) -> Option<&str> {
        let last = self.open.iter().rfind(|it| it.is_written);
        last.map(|it| &*it.path)
    }

    /// Closes the parents that are not ancestors of `next`, once their children are written.
    pub(super) async fn close_until(
        &mut self,
        writes: &mut Writes,
        next: &str,
    ) -> Result<(), Failure> {
        let is_ancestor = |it: &&Parent| relative(&it.path, next).is_some();
        let kept = self.open.iter().take_while(is_ancestor).count();
        if kept < self.open.len() {
            writes.settle().await?;
        }
        self.close_from(kept).await
    }

    /// Gives each parent its final ACL, even if one fails. That includes those which an earlier run has left open.
    pub(super) async fn close(&mut self) -> Result<(), Failure> {
        self.close_from(0).await
    }

    async fn close_from(&mut self, first: usize) -> Result<(), Failure> {
        let mut failed = None;
        for batch in self.open[first..].chunks(UNDER_WAY) {
            let closing = batch.iter().map(|it| it.close(&self.client));
            let results = futures_util::future::join_all(closing).await;
            let mut results = batch.iter().zip(results);
            failed = failed.or(results.find_map(|(it, result)| Some((it, result.err()?))));
        }
        let failure = failed.map(|(parent, error)| {
            let mut failure = Failure::from(error);
            failure.message += &format!(
                "; {} may keep a temporary ACL entry, which admits no other user: to remove it, repeat the command \
                 as the superuser with --overwrite",
                escaped(&parent.path)
            );
            failure
        });
        self.open.truncate(first);
        failure.map_or(Ok(()), Err)
    }
}

impl Parent {
    async fn close(&self, client: &Client) -> Result<(), Error> {
        let path = &*self.path;
        if self.is_written {
            let set = || client.set_acl(path, self.acl.clone()).idempotent();
            return unthrottled(set).await.map(drop);
        }
        let (live, stat) = match unthrottled(|| client.acl(path)).await {
            Err(error) if error.is(Reason::NoNode) || error.is(Reason::NoAuth) => return Ok(()),
            read => read?,
        };
        if let Some(acl) = closed(live, &self.acl) {
            let set = || client.set_acl(path, acl.clone()).if_version(stat.aversion);
            unthrottled(set).await?;
        }
        Ok(())
    }
}
