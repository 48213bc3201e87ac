//! Ownership of znodes: how a recipe knows its own from those of other recipes.
//!
//! A recipe that keeps its own record in the znode's data marks it with its name (the key `recipe`
//! of a JSON object). Recipes that keep the user's data have no mark, and only refuse marked
//! znodes.

use std::fmt;

use quorate_client::operation::Create;
use quorate_client::{AclEntry, Client, Reason};

use crate::Error;
use crate::shared::retry::Retry;

/// The kind of a recipe, stored in its znode so that other recipes do not reuse the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Kind {
    /// A lock.
    Lock,
    /// A lock for readers and writers.
    ReadWriteLock,
    /// A semaphore.
    Semaphore,
    /// A leader election.
    Election,
    /// A group.
    Group,
    /// A registry of services.
    Registry,
    /// A set partitioner.
    Partitioner,
    /// A barrier.
    Barrier,
    /// A double barrier.
    DoubleBarrier,
    /// A queue.
    Queue,
    /// A priority queue.
    PriorityQueue,
    /// A delay queue.
    DelayQueue,
    /// A two-phase commit.
    TwoPhaseCommit,
    /// Blocks of unique ids.
    IdBlocks,
    /// A periodic job.
    PeriodicJob,
    /// A rate limiter.
    RateLimiter,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lock => "a lock",
            Self::ReadWriteLock => "a read/write lock",
            Self::Semaphore => "a semaphore",
            Self::Election => "an election",
            Self::Group => "a group",
            Self::Registry => "a registry of services",
            Self::Partitioner => "a set partitioner",
            Self::Barrier => "a barrier",
            Self::DoubleBarrier => "a double barrier",
            Self::Queue => "a queue",
            Self::PriorityQueue => "a priority queue",
            Self::DelayQueue => "a delay queue",
            Self::TwoPhaseCommit => "a two-phase commit",
            Self::IdBlocks => "blocks of unique ids",
            Self::PeriodicJob => "a periodic job",
            Self::RateLimiter => "a rate limiter",
        })
    }
}

/// The data that a recipe accepts in its znode, for error messages.
pub(crate) const RECORD_OR_EMPTY: &str = "a recipe record or empty data";

/// The mark alone, whatever else the object has.
#[derive(serde::Deserialize)]
struct Mark {
    recipe: Kind,
}

/// The recipe that has marked the znode, if one has.
pub(crate) fn owner(data: &[u8]) -> Option<Kind> {
    // serde would take `["lock"]` for one, too.
    if !data.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let mark: Result<Mark, _> = serde_json::from_slice(data);
    mark.ok().map(|mark| mark.recipe)
}

/// Fails if another recipe has marked the znode whose data this is.
pub(crate) fn refuse_others(path: &str, data: &[u8], wanted: Kind) -> Result<(), Error> {
    match owner(data) {
        Some(found) if found != wanted => Err(Error::OtherRecipe {
            path: path.to_owned(),
            wanted,
            found,
        }),
        _ => Ok(()),
    }
}

/// Fails if the data is another recipe's, or something that would be lost if the recipe wrote its
/// own. Empty data is accepted: other libraries leave their directories so.
pub(crate) fn refuse_strangers(path: &str, data: &[u8], wanted: Kind) -> Result<(), Error> {
    refuse_others(path, data, wanted)?;
    if owner(data).is_none() && !data.is_empty() {
        return Err(Error::Foreign {
            path: path.to_owned(),
            found: format!("{} bytes of unrecognized data", data.len()),
            wanted: RECORD_OR_EMPTY,
        });
    }
    Ok(())
}

/// Makes sure that the znode exists, and is not another's. One that is created is marked.
///
/// Cancel safe, and safe to repeat.
///
/// # Errors
///
/// [`Error::OtherRecipe`], [`Error::Foreign`]; [`Reason::NoNode`]: the client's chroot does not exist;
/// those of any request.
pub(crate) async fn claim(client: &Client, path: &str, kind: Kind) -> Result<(), Error> {
    claim_with_acl(client, path, kind, &[AclEntry::open()]).await
}

/// As [`claim`]; a directory that is created gets this ACL. The permission to delete a child is
/// that of the directory, not of the child.
pub(crate) async fn claim_with_acl(
    client: &Client,
    path: &str,
    kind: Kind,
    acl: &[AclEntry],
) -> Result<(), Error> {
    claim_as(client, path, kind, acl, Lifetime::Persistent).await
}

/// How long a directory exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Persistent,
    /// The servers delete it some time after its last child has gone.
    Container,
}

/// As [`claim_with_acl`]. Missing parents are always persistent, because the application may store data in them later.
pub(crate) async fn claim_as(
    client: &Client,
    path: &str,
    kind: Kind,
    acl: &[AclEntry],
    lifetime: Lifetime,
) -> Result<(), Error> {
    loop {
        match client.get(path).await {
            Ok((data, _)) => return refuse_strangers(path, &data, kind),
            Err(error) if error.is(Reason::NoNode) => {}
            Err(error) => return Err(error.into()),
        }
        create_as(client, path, mark(kind), acl, lifetime).await?;
    }
}

/// As [`claim_with_acl`], across outages and sessions.
pub(crate) async fn claim_patiently(
    client: &Client,
    path: &str,
    kind: Kind,
    acl: &[AclEntry],
) -> Result<(), Error> {
    let mut retry = Retry::new(client);
    loop {
        let session = client.session();
        match claim_with_acl(client, path, kind, acl).await {
            Err(Error::Client(error)) if error.is_retryable() || error.needs_new_session() => {
                if !retry.wait_after(client, session, &error).await {
                    return Err(error.into());
                }
            }
            claimed => return claimed,
        }
    }
}

pub(crate) fn mark(kind: Kind) -> Vec<u8> {
    serde_json::json!({ "recipe": kind })
        .to_string()
        .into_bytes()
}

/// Creates a directory, and what is above it, if it is not there. Others may be faster, or delete
/// the parent: the caller has to read it.
///
/// Cancel safe, and safe to repeat.
pub(crate) async fn create(
    client: &Client,
    path: &str,
    data: Vec<u8>,
    acl: &[AclEntry],
) -> Result<(), Error> {
    create_as(client, path, data, acl, Lifetime::Persistent).await
}

/// Returns the request that creates a directory whose parent exists.
pub(crate) fn creation(
    client: &Client,
    path: &str,
    data: Vec<u8>,
    acl: &[AclEntry],
    lifetime: Lifetime,
) -> Create {
    let create = match lifetime {
        Lifetime::Persistent => client.create(path, data),
        Lifetime::Container => client.create(path, data).container(),
    };
    create.acl(acl).idempotent()
}

async fn create_as(
    client: &Client,
    path: &str,
    data: Vec<u8>,
    acl: &[AclEntry],
    lifetime: Lifetime,
) -> Result<(), Error> {
    let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
    if !parent.is_empty() {
        client.ensure_path(parent).await?;
    }
    match creation(client, path, data, acl, lifetime).await {
        Err(error) if error.is(Reason::NodeExists) => Ok(()),
        // Its parent was deleted. Not so the root, which is missing only if it is that of a chroot.
        Err(error) if error.is(Reason::NoNode) && !parent.is_empty() => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_told_from_any_other_data() {
        assert_eq!(owner(br#"{"recipe":"lock","token":5}"#), Some(Kind::Lock));
        for other in [
            &b""[..],
            b"10.0.0.7",
            b"{}",
            br#"{"recipe":"x"}"#,
            b"5",
            br#"["lock"]"#,
        ] {
            assert_eq!(owner(other), None);
        }
    }
}
