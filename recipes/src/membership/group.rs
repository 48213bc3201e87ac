//! Group membership: each member is an ephemeral znode in the group's directory.
//!
//! The znode's name is the member's id and its data is the member's data, unchanged, so a member in
//! another language only needs to create an ephemeral znode. If two members want the same id, the
//! first gets it. Children that are not ephemeral are not members: they are ignored and logged
//! once.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{AclEntry, Client, SessionId, Stat, Zxid};

use crate::Error;
use crate::membership::follow::{Entry, Follow, Step, join, read};
use crate::membership::persistent_node::{KeptNode, NodeState, NodeStates, PersistentNode};
use crate::shared::directory::{Kind, claim_with_acl};

/// Group membership: a set of live processes that can list and watch each other.
///
/// ```no_run
/// # use quorate_client::{Client, OnExpiry};
/// # use quorate_recipes::{Group, GroupChange};
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// // Without `NewSession`, a member whose session expires cannot rejoin.
/// let builder = Client::builder("localhost:2181").on_expiry(OnExpiry::NewSession);
/// let client = builder.connect().await?;
/// let group = Group::new(&client, "/workers");
///
/// let membership = group.join("worker-7", "10.0.0.7:8080").await?;
/// for member in group.members().await? {
///     println!("{} since {}", member.id, member.joined);
/// }
/// let mut changes = group.changes().await?;
/// while let Some(change) = changes.next().await {
///     match change? {
///         GroupChange::Joined(member) => println!("{} is new", member.id),
///         GroupChange::Left(member) => println!("{} has left", member.id),
///         other => println!("{other:?}"),
///     }
/// }
/// membership.leave().await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias("GroupMember", "Party", "ShallowParty"))]
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    path: String,
    acl: Vec<AclEntry>,
    kind: Kind,
}

/// A group member, as last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's id, unique within the group.
    pub id: String,
    /// The data that the member has published.
    pub data: Bytes,
    /// The member's session.
    pub session: SessionId,
    /// The zxid at which the member joined. It orders members by join time and changes if the
    /// member rejoins.
    pub joined: Zxid,
    /// The zxid of the member's last data change, or of its join.
    pub changed: Zxid,
}

impl Entry for Member {
    fn read(name: &str, data: &Bytes, stat: &Stat) -> Option<Self> {
        Some(Self {
            id: name.to_owned(),
            data: data.clone(),
            session: SessionId::new(stat.ephemeral_owner)?,
            joined: stat.czxid,
            changed: stat.mzxid,
        })
    }

    fn created(&self) -> Zxid {
        self.joined
    }
}

impl Group {
    /// Creates a handle for the group at `path`. The znode is created when the first member joins.
    pub fn new(client: &Client, path: &str) -> Self {
        Self::of_kind(client, path, Kind::Group)
    }

    /// Creates a group that is part of another recipe, whose `kind` marks the directory.
    pub(crate) fn of_kind(client: &Client, path: &str, kind: Kind) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            acl: vec![AclEntry::open()],
            kind,
        }
    }

    /// Sets the ACL of members that join through this handle, and of the group's znode if this
    /// handle creates it. Default: open.
    ///
    /// CREATE and DELETE permission on the group's znode determine who can be a member.
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Returns the group's path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Joins the group under a unique `id` until the [`Membership`] is dropped. If the session
    /// expires and the client starts a new one, the member rejoins automatically.
    ///
    /// Cancel safe: dropping the future leaves no member behind.
    ///
    /// # Errors
    ///
    /// - [`Error::Taken`] if another member has the id, possibly an earlier run of this process
    ///   whose session has not expired yet. See [`Join::former_session`] and
    ///   [`Join::wait_at_most`].
    /// - [`Error::InvalidArgument`] if `id` is not a valid znode name.
    /// - [`Error::OtherRecipe`]; client errors.
    pub fn join(&self, id: &str, data: impl AsRef<[u8]>) -> Join {
        Join {
            group: self.clone(),
            id: id.to_owned(),
            data: Bytes::copy_from_slice(data.as_ref()),
            former: Vec::new(),
            limit: None,
        }
    }

    /// Lists the members in join order. The listing is not atomic, so concurrent changes may or may
    /// not appear. A group that does not exist has no members.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; client errors.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        read(&self.client, &self.path, self.kind).await
    }

    /// Watches the membership. [`GroupChanges::members`] has the initial members, and each later
    /// change is reported.
    ///
    /// # Errors
    ///
    /// Same as [`Group::members`].
    pub async fn changes(&self) -> Result<GroupChanges, Error> {
        Ok(GroupChanges {
            follow: Follow::open(&self.client, &self.path, self.kind).await?,
        })
    }
}

/// Joins a group. See [`Group::join`].
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before `.await`"]
pub struct Join {
    group: Group,
    id: String,
    data: Bytes,
    former: Vec<SessionId>,
    limit: Option<Duration>,
}

impl Join {
    /// Names a session from an earlier run of this process; its member is replaced. Earlier
    /// sessions of this client are recognized automatically.
    pub fn former_session(mut self, session: SessionId) -> Self {
        self.former.push(session);
        self
    }

    /// Waits up to `limit` for the id to become free, instead of failing immediately. Then fails
    /// with [`Error::Taken`], or with [`Error::TimedOut`] if the delay had another cause.
    pub fn wait_at_most(mut self, limit: Duration) -> Self {
        self.limit = Some(limit);
        self
    }

    async fn join(self) -> Result<Membership, Error> {
        let Some(limit) = self.limit else {
            let node = self.begin().await?;
            node.present().await?;
            return Ok(Membership { id: self.id, node });
        };
        // On timeout, the node handle is dropped with the future, which deletes the znode.
        let mut last = None;
        let joined = tokio::time::timeout(limit, async {
            let node = self.begin().await?;
            let mut states = node.states();
            loop {
                match node.present().await {
                    Ok(_) => return Ok(node),
                    Err(error @ Error::Taken { .. }) => last = Some(error),
                    Err(error) => return Err(error),
                }
                if states.next().await.is_none() {
                    node.present().await?;
                }
            }
        })
        .await;
        match joined {
            Ok(node) => node.map(|node| Membership { id: self.id, node }),
            Err(_) => Err(last.unwrap_or(Error::TimedOut { waited: limit })),
        }
    }

    async fn begin(&self) -> Result<KeptNode, Error> {
        check_name(&self.id, "a member id")?;
        let group = &self.group;
        claim_with_acl(&group.client, &group.path, group.kind, &group.acl).await?;
        let path = join(&group.path, &self.id);
        let mut node = PersistentNode::new(&group.client, &path)
            .data(&self.data)
            .acl(group.acl.clone());
        for session in &self.former {
            node = node.former_session(*session);
        }
        Ok(node.keep())
    }
}

impl IntoFuture for Join {
    type Output = Result<Membership, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.join())
    }
}

/// Checks that `name` is a single path component: not empty, `.` or `..`, and without a slash.
pub(crate) fn check_name(name: &str, what: &str) -> Result<(), Error> {
    if name.is_empty() || name.contains('/') || name == "." || name == ".." {
        return Err(Error::InvalidArgument(format!(
            "{name:?} cannot be used as {what}: it must be a valid znode name, without a slash"
        )));
    }
    Ok(())
}

/// A handle to this process's membership of a group. Dropping the last clone leaves the group in
/// the background.
#[derive(Clone, Debug)]
pub struct Membership {
    id: String,
    node: KeptNode,
}

impl Membership {
    /// Returns the member's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the state of the member's znode, that is, whether other clients can see the member.
    pub fn state(&self) -> NodeState {
        self.node.state()
    }

    /// Returns a stream of this membership's states.
    ///
    /// [`Absent::Taken`](crate::Absent::Taken) means that the session expired and another member
    /// took the id first. This member rejoins when that one leaves.
    pub fn states(&self) -> NodeStates {
        self.node.states()
    }

    /// Waits until other clients can see the member.
    ///
    /// # Errors
    ///
    /// Same as [`KeptNode::present`].
    pub async fn present(&self) -> Result<Zxid, Error> {
        self.node.present().await
    }

    /// Replaces the member's data. See [`KeptNode::set`].
    ///
    /// # Errors
    ///
    /// Same as [`KeptNode::set`].
    pub async fn set(&self, data: impl AsRef<[u8]>) -> Result<(), Error> {
        self.node.set(data).await
    }

    /// Leaves the group and waits until the member's znode is deleted. See [`KeptNode::close`].
    ///
    /// # Errors
    ///
    /// Same as [`KeptNode::close`].
    pub async fn leave(self) -> Result<(), Error> {
        self.node.close().await
    }
}

/// A change of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupChange {
    /// A member joined. A member that left and rejoined is first reported as [`Left`].
    ///
    /// [`Left`]: GroupChange::Left
    Joined(Member),
    /// A member has left, or its session has ended.
    Left(Member),
    /// A member's data changed.
    Updated {
        /// The state after the change.
        new: Member,
        /// The state before the change.
        old: Member,
    },
    /// Everything was re-read after a lost connection. Contains the differences from the previous
    /// state, which may be empty.
    Resynced(Vec<GroupChange>),
}

/// The members of a group, and their changes. See [`Group::changes`].
///
/// Changes in quick succession may be coalesced, but the latest state is never missed.
#[derive(Debug)]
pub struct GroupChanges {
    follow: Follow<Member>,
}

impl GroupChanges {
    /// The members by id, as of the last [`GroupChanges::next`].
    pub fn members(&self) -> &BTreeMap<String, Member> {
        self.follow.entries()
    }

    /// Waits for the next change, or returns `None` when the session has ended. After a retryable
    /// error, call it again.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`Group::members`].
    pub async fn next(&mut self) -> Option<Result<GroupChange, Error>> {
        let step = self.follow.next().await?;
        Some(step.map(GroupChange::from).map_err(Error::from))
    }
}

impl From<Step<Member>> for GroupChange {
    fn from(step: Step<Member>) -> Self {
        match step {
            Step::Added(member) => Self::Joined(member),
            Step::Removed(member) => Self::Left(member),
            Step::Updated { new, old } => Self::Updated { new, old },
            Step::Resynced(steps) => Self::Resynced(steps.into_iter().map(Self::from).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_name_accepts_only_a_single_path_component() {
        for name in ["", "a/b", "/", ".", ".."] {
            assert!(check_name(name, "a name").is_err(), "{name:?}");
        }
        for name in ["a", "10.0.0.7:80", "..."] {
            check_name(name, "a name").unwrap();
        }
    }
}
