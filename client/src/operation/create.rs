//! Creating a znode, in every mode.

mod protected;

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::request::{Create as CreateRequest, CreateTtl};
use quorate_protocol::{AclEntry, CreateMode, Request, Stat, ZnodePath};

pub use self::protected::Pair;
use super::{Policy, Prepare, Prepared, Sent, decoded, invalid_path, operation, retried};
use crate::client::Client;
use crate::error::{Error, Target};
use crate::session::request_queue::Answer;

/// The beginning of a protected znode's name, before 32 hexadecimal digits, a hyphen and the name
/// asked for. As in Curator, whose locks sort by the part behind it.
const PROTECTED_PREFIX: &str = "_c_";

/// A znode that was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// The znode's path, including the sequence number of a sequential znode.
    pub path: String,
    /// The znode's stat at creation.
    pub stat: Stat,
}

/// Creates a znode. See [`Client::create`].
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before `.send()` or `.await`"]
pub struct Create {
    pub(super) client: Client,
    path: String,
    data: bytes::Bytes,
    pub(super) policy: Policy,
    plan: Plan,
    protection: Option<Protection>,
}

/// The kind of znode to create.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    ephemeral: bool,
    sequential: bool,
    container: bool,
    ttl: Option<Duration>,
    acl: Vec<AclEntry>,
}

#[derive(Clone, Debug)]
struct Protection {
    /// The text by which the znode is recognised.
    mark: Arc<str>,
    delete_if_dropped: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            ephemeral: false,
            sequential: false,
            container: false,
            ttl: None,
            acl: vec![AclEntry::open()],
        }
    }
}

impl Plan {
    pub(crate) fn set_ephemeral(&mut self) {
        self.ephemeral = true;
    }

    pub(crate) fn set_sequential(&mut self) {
        self.sequential = true;
    }

    pub(crate) fn set_container(&mut self) {
        self.container = true;
    }

    pub(crate) fn set_ttl(&mut self, ttl: Duration) {
        self.ttl = Some(ttl);
    }

    pub(crate) fn set_acl(&mut self, acl: Vec<AclEntry>) {
        self.acl = acl;
    }

    fn mode(&self) -> Result<CreateMode, &'static str> {
        let ttl_ms = match self.ttl {
            None => None,
            Some(ttl) => match i64::try_from(ttl.as_millis()) {
                Ok(ms @ 1..=quorate_protocol::types::TTL_MAX_MS) => Some(ms),
                _ => return Err("the TTL must be between 1 ms and about 34 years"),
            },
        };
        Ok(
            match (self.ephemeral, self.sequential, self.container, ttl_ms) {
                (false, false, false, None) => CreateMode::Persistent,
                (false, true, false, None) => CreateMode::PersistentSequential,
                (true, false, false, None) => CreateMode::Ephemeral,
                (true, true, false, None) => CreateMode::EphemeralSequential,
                (false, false, true, None) => CreateMode::Container,
                (false, false, false, Some(ttl_ms)) => CreateMode::PersistentWithTtl { ttl_ms },
                (false, true, false, Some(ttl_ms)) => {
                    CreateMode::PersistentSequentialWithTtl { ttl_ms }
                }
                (true, _, _, Some(_)) => return Err("an ephemeral znode cannot have a TTL"),
                (true, _, true, None) => return Err("a container cannot be ephemeral"),
                (false, true, true, None) => return Err("a container cannot be sequential"),
                (false, _, true, Some(_)) => return Err("a container cannot have a TTL"),
            },
        )
    }

    /// The path on the wire: with a sequential mode it may end with a slash, because a number follows.
    pub(crate) fn absolute(
        &self,
        client: &Client,
        target: &Target,
        path: &str,
    ) -> Result<String, Error> {
        let checked = if self.sequential {
            ZnodePath::check(&format!("{path}0"))
        } else {
            ZnodePath::check(path)
        };
        checked.map_err(|source| invalid_path(target, source))?;
        if self.sequential && path.ends_with('/') {
            // The name is the number alone, below the chroot as well.
            return Ok(format!("{}{path}", client.chroot().as_str()));
        }
        Ok(client.chroot().absolute(path).into_owned())
    }

    pub(crate) fn request(
        &self,
        target: &Target,
        path: String,
        data: bytes::Bytes,
    ) -> Result<Request, Error> {
        let mode = self.mode().map_err(|what| Error::InvalidArgument {
            target: target.clone(),
            what,
        })?;
        let (data, acl, flags) = (Some(data), self.acl.clone(), mode.flags());
        Ok(match mode.ttl_ms() {
            Some(ttl_ms) => Request::CreateTtl(CreateTtl {
                path,
                data,
                acl,
                flags,
                ttl_ms,
            }),
            None => {
                let request = CreateRequest {
                    path,
                    data,
                    acl,
                    flags,
                };
                if mode == CreateMode::Container {
                    Request::CreateContainer(request)
                } else {
                    Request::Create2(request)
                }
            }
        })
    }
}

impl Create {
    pub(crate) fn new(client: &Client, path: &str, data: &[u8]) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            data: bytes::Bytes::copy_from_slice(data),
            policy: Policy::default(),
            plan: Plan::default(),
            protection: None,
        }
    }

    /// Makes the znode ephemeral: it is deleted when the session ends.
    pub fn ephemeral(mut self) -> Self {
        self.plan.set_ephemeral();
        self
    }

    /// Makes the znode sequential: the server appends a ten-digit number, larger than that of any
    /// earlier sibling. The path may end with a slash.
    pub fn sequential(mut self) -> Self {
        self.plan.set_sequential();
        self
    }

    /// Makes the znode a container: the server deletes it some time after its last child is
    /// deleted.
    pub fn container(mut self) -> Self {
        self.plan.set_container();
        self
    }

    /// Sets a TTL: the server deletes the znode once it has no children and has not been modified
    /// for `ttl`. Apache ZooKeeper requires `extendedTypesEnabled`.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.plan.set_ttl(ttl);
        self
    }

    /// Sets the znode's ACL. The default is open (`world:anyone`).
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.plan.set_acl(acl.into());
        self
    }

    /// Creates the znode exactly once, even if the connection is lost before the response.
    ///
    /// The name gets a unique prefix (`_c_`, 32 hexadecimal digits and a hyphen, like Curator's
    /// protected mode), and after a reconnect the client searches for that prefix before retrying.
    /// A lost response therefore leaves neither an orphan nor a duplicate.
    ///
    /// Cancel safe: once sent, the create completes even if the future is dropped. See
    /// [`Create::delete_if_dropped`].
    ///
    /// # Errors
    ///
    /// The outcome is unknown in only two cases: the client has no permission to list the parent,
    /// or the session ends first. If the session ends, an ephemeral znode is gone, but any other
    /// kind may exist.
    pub fn protected(mut self) -> Self {
        self.protection.get_or_insert_with(|| Protection {
            mark: new_mark(&self.client).into(),
            delete_if_dropped: false,
        });
        self
    }

    /// Like [`Create::protected`], but also deletes the znode if the future is dropped before it
    /// resolves. The delete is retried as with [`Delete::guaranteed`](super::Delete::guaranteed).
    pub fn delete_if_dropped(self) -> Self {
        let mut protected = self.protected();
        if let Some(protection) = &mut protected.protection {
            protection.delete_if_dropped = true;
        }
        protected
    }

    /// Like [`Create::delete_if_dropped`], and then sends it. With a `companion`, the same transaction creates a sibling of that
    /// name, with the same mark, data, mode and ACL. Not a stable API.
    #[doc(hidden)]
    pub fn send_with_companion(self, companion: Option<&str>) -> Sent<Pair> {
        let create = self.delete_if_dropped();
        match create.protection.clone() {
            Some(protection) => protected::send(create, protection, companion),
            None => unreachable!("delete_if_dropped sets the protection"),
        }
    }

    /// The path with the mark in the name.
    fn marked_path(&self) -> String {
        match &self.protection {
            None => self.path.clone(),
            Some(protection) => {
                let (parent, name) = self.path.rsplit_once('/').unwrap_or(("", &self.path));
                format!("{parent}/{}{name}", protection.mark)
            }
        }
    }

    fn send_any(self) -> Sent<Created> {
        let Some(protection) = self.protection.clone() else {
            return super::send(&self, &self.client, self.policy);
        };
        let sent = protected::send(self, protection, None);
        Sent::driven(async move { Ok(sent.await?.created) })
    }
}

fn new_mark(client: &Client) -> String {
    let number = client.randomness().number();
    format!("{PROTECTED_PREFIX}{number:032x}-")
}

impl Prepare for Create {
    type Output = Created;

    fn prepare(&self, client: &Client) -> Result<Prepared, Error> {
        let target = Target::write("create", &self.path);
        let path = self.plan.absolute(client, &target, &self.marked_path())?;
        let request = self.plan.request(&target, path, self.data.clone())?;
        Ok(Prepared {
            target,
            request,
            interest: None,
        })
    }

    fn decode(answer: Answer, client: &Client) -> Result<Created, String> {
        let (path, stat): (String, Stat) = decoded(&answer)?;
        created(client, &path, stat)
    }
}

/// The path as the client names it.
pub(crate) fn created(client: &Client, path: &str, stat: Stat) -> Result<Created, String> {
    match client.chroot().seen(path) {
        Some(seen) => Ok(Created {
            path: seen.to_owned(),
            stat,
        }),
        None => Err(format!("the path {path} is outside the chroot")),
    }
}

operation!(Create, send_any, Created);
retried!(Create);
