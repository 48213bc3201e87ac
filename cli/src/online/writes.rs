//! Pipelined bulk writes of znodes, in path order.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_client::operation::{Created, Sent};
use quorate_client::{AclEntry, Bytes, Stat};
use quorate_state::ZnodeKind;

use super::relative;
use super::verb::*;

/// The maximum number of writes in flight: enough to keep the disks busy without delaying other clients.
pub(super) const UNDER_WAY: usize = 200;

/// The number of znodes with each outcome.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Written {
    pub(crate) created: u64,
    pub(crate) overwritten: u64,
    /// Znodes that already existed and were left unchanged.
    pub(crate) existing: u64,
}

impl Written {
    pub(crate) fn changed(&self) -> u64 {
        self.created + self.overwritten
    }
}

/// A znode that is being written.
enum Write {
    Create {
        sent: Sent<Created>,
        path: String,
        data: Bytes,
        acl: Vec<AclEntry>,
    },
    Overwrite {
        data: Sent<Stat>,
        acl: Sent<Stat>,
        path: String,
        wanted: Vec<AclEntry>,
    },
}

/// A pipeline of znode writes.
pub(crate) struct Writes {
    client: Client,
    /// Whether to replace the data and ACL of an existing znode instead of leaving it unchanged.
    overwrites: bool,
    pub(crate) written: Written,
    /// The ancestors of the last znode that have inheritable ACL entries, with those entries.
    inheriting: Vec<(String, Vec<AclEntry>)>,
    /// The last znode that was added. Tracked only when overwriting.
    last: Option<String>,
    under_way: VecDeque<Write>,
}

impl Writes {
    pub(crate) fn new(client: &Client, overwrites: bool) -> Self {
        Self {
            client: client.clone(),
            overwrites,
            written: Written::default(),
            inheriting: Vec::new(),
            last: None,
            under_way: VecDeque::new(),
        }
    }

    /// Writes a znode; parents come before their children. Fails if an earlier one could not be written.
    pub(crate) async fn add(
        &mut self,
        path: String,
        data: Bytes,
        acl: Vec<AclEntry>,
        kind: ZnodeKind,
    ) -> Result<(), Error> {
        while self.under_way.len() >= UNDER_WAY {
            self.settle_first().await?;
        }
        if self.overwrites {
            self.overwrite_parent_first(&path).await?;
        }
        let inherits_more = self.inherits_more(&path, &acl);
        self.note(&path, &acl);
        // The root is always there.
        if path == "/" {
            self.on_existing(&path, &data, acl);
            return Ok(());
        }
        let create = self.client.create(&path, &data).acl(acl.clone());
        let create = match kind {
            ZnodeKind::Container => create.container(),
            ZnodeKind::Ttl(ms) => create.ttl(Duration::from_millis(u64::try_from(ms).unwrap_or(0))),
            ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) => create,
        };
        let own = inherits_more.then(|| self.client.set_acl(&path, acl.clone()));
        if own.is_some() {
            self.settle().await?;
        }
        let created = self.written.created;
        self.under_way.push_back(Write::Create {
            sent: create.send(),
            path,
            data,
            acl,
        });
        // Remove the extra inherited entries before the children are created, or they would inherit them too.
        if let Some(own) = own {
            self.settle().await?;
            if self.written.created > created {
                own.await?;
            }
        }
        Ok(())
    }

    /// Waits for pending writes if the last znode is the parent of `path` and currently has inheritable ACL entries.
    /// Its new ACL must be set before a child is created.
    async fn overwrite_parent_first(&mut self, path: &str) -> Result<(), Error> {
        let last = self.last.replace(path.to_owned());
        let is_above = |last: &String| relative(last, path).is_some_and(|rest| !rest.is_empty());
        let Some(parent) = last.filter(is_above) else {
            return Ok(());
        };
        match self.client.acl(&parent).await {
            Ok((acl, _)) if !acl.iter().any(AclEntry::is_inherited) => Ok(()),
            _ => self.settle().await,
        }
    }

    /// Records a znode's inheritable ACL entries, because the next writes may be its descendants.
    pub(super) fn note(&mut self, path: &str, acl: &[AclEntry]) {
        self.inheriting
            .retain(|(above, _)| relative(above, path).is_some_and(|rest| !rest.is_empty()));
        let entries: Vec<_> = acl
            .iter()
            .filter(|entry| entry.is_inherited())
            .cloned()
            .collect();
        if !entries.is_empty() {
            self.inheriting.push((path.to_owned(), entries));
        }
    }

    /// Returns true if a znode created at `path` would inherit entries that `acl` lacks.
    fn inherits_more(&self, path: &str, acl: &[AclEntry]) -> bool {
        let is_parent = |above: &str| {
            relative(above, path).is_some_and(|name| !name.is_empty() && !name.contains('/'))
        };
        let parent = self.inheriting.iter().find(|(above, _)| is_parent(above));
        parent.is_some_and(|(_, entries)| !entries.iter().all(|entry| acl.contains(entry)))
    }

    /// Waits for all writes in flight, even if one fails, and returns the first error.
    pub(crate) async fn settle(&mut self) -> Result<(), Error> {
        let mut settled = Ok(());
        while !self.under_way.is_empty() {
            let next = self.settle_first().await;
            settled = settled.and(next);
        }
        settled
    }

    async fn settle_first(&mut self) -> Result<(), Error> {
        match self.under_way.pop_front() {
            None => {}
            Some(Write::Create {
                sent,
                path,
                data,
                acl,
            }) => match sent.await {
                Ok(_) => self.written.created += 1,
                Err(error) if exists(&self.client, &path, &error).await => {
                    self.on_existing(&path, &data, acl);
                }
                Err(error) => return Err(error),
            },
            Some(Write::Overwrite {
                data,
                acl,
                path,
                wanted,
            }) => {
                let (data, acl) = (data.await, acl.await);
                data?;
                // Lacking permission to set the ACL is harmless if it already has the wanted value.
                if let Err(error) = acl
                    && !(error.is(Reason::NoAuth)
                        && self
                            .client
                            .acl(&path)
                            .await
                            .is_ok_and(|(acl, _)| acl == wanted))
                {
                    return Err(error);
                }
                self.written.overwritten += 1;
            }
        }
        Ok(())
    }

    fn on_existing(&mut self, path: &str, data: &[u8], acl: Vec<AclEntry>) {
        if !self.overwrites {
            self.written.existing += 1;
            return;
        }
        self.under_way.push_back(Write::Overwrite {
            data: self.client.set(path, data).idempotent().send(),
            acl: self.client.set_acl(path, acl.clone()).idempotent().send(),
            path: path.to_owned(),
            wanted: acl,
        });
    }
}

/// Returns true if a znode exists whose creation has failed with `error`. Servers check the parent's ACL first.
async fn exists(client: &Client, path: &str, error: &Error) -> bool {
    error.is(Reason::NodeExists)
        || error.is(Reason::NoAuth) && matches!(client.exists(path).await, Ok(Some(_)))
}
