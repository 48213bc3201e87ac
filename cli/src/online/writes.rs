//! Znodes on their way to servers: in the order of their paths, and many at a time.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_client::operation::{Created, Sent};
use quorate_client::{AclEntry, Bytes, Stat};
use quorate_state::ZnodeKind;

use super::relative;
use super::verb::*;

/// Requests under way: enough for the disks to be busy, and not for anybody else to wait.
pub(super) const UNDER_WAY: usize = 200;

/// What has become of the znodes.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Written {
    pub(crate) created: u64,
    pub(crate) overwritten: u64,
    /// Were there, and are as they were.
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

/// See the module.
pub(crate) struct Writes {
    client: Client,
    /// What is there already gets the data and the ACL. Otherwise it is left alone.
    overwrites: bool,
    pub(crate) written: Written,
    /// The last znode that was there already, and is left alone.
    pub(super) left_alone: Option<String>,
    /// Ancestors of the last znode that hand entries of their ACLs down, with these.
    inheriting: Vec<(String, Vec<AclEntry>)>,
    /// The last znode that was added, where they are overwritten.
    last: Option<String>,
    under_way: VecDeque<Write>,
}

impl Writes {
    pub(crate) fn new(client: &Client, overwrites: bool) -> Self {
        Self {
            client: client.clone(),
            overwrites,
            written: Written::default(),
            left_alone: None,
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
        // Before its children come, which would inherit that as well.
        if let Some(own) = own {
            self.settle().await?;
            if self.written.created > created {
                own.await?;
            }
        }
        Ok(())
    }

    /// If the last znode is the parent of `path`, and was there with an ACL that is handed down, its new ACL has to be
    /// set before a child is created.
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

    /// A znode has this ACL, and what is written next may be below it.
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

    /// Whether a create would let in others than this ACL does.
    fn inherits_more(&self, path: &str, acl: &[AclEntry]) -> bool {
        let is_parent = |above: &str| {
            relative(above, path).is_some_and(|name| !name.is_empty() && !name.contains('/'))
        };
        let parent = self.inheriting.iter().find(|(above, _)| is_parent(above));
        parent.is_some_and(|(_, entries)| !entries.iter().all(|entry| acl.contains(entry)))
    }

    /// Waits for all, also if one fails.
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
                Err(error) if error.is(Reason::NodeExists) => self.on_existing(&path, &data, acl),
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
                // An ACL that may not be changed need not be, if it is the right one.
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
            self.left_alone = Some(path.to_owned());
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
