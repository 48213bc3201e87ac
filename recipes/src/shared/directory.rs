//! Znode ownership: how a recipe distinguishes its znodes from those of other recipes.
//!
//! A recipe that stores its own record in a znode marks the znode with its kind, under the key
//! `recipe` of a JSON object. Recipes that store user data write no mark, and only reject marked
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

/// The `recipe` field of a record. All other fields are ignored.
#[derive(serde::Deserialize)]
struct Mark {
    recipe: Kind,
}

/// The recipe that has marked the znode, if one has.
pub(crate) fn owner(data: &[u8]) -> Option<Kind> {
    // Require an object, because serde would also accept the array `["lock"]`.
    if !data.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let mark: Result<Mark, _> = serde_json::from_slice(data);
    mark.ok().map(|mark| mark.recipe)
}

/// Fails if `data` carries the mark of another recipe.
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

/// Fails if `data` belongs to another recipe, or is unrecognized data that this recipe would
/// overwrite. Empty data is accepted, because other libraries leave their directories empty.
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

/// Ensures that the znode exists and holds no foreign data. A newly created znode is marked with
/// `kind`.
///
/// Cancel safe, and safe to repeat.
///
/// # Errors
///
/// [`Error::OtherRecipe`], [`Error::Foreign`]; [`Reason::NoNode`] if the client's chroot does not
/// exist; client errors.
pub(crate) async fn claim(client: &Client, path: &str, kind: Kind) -> Result<(), Error> {
    claim_with_acl(client, path, kind, &[AclEntry::open()]).await
}

/// Like [`claim`], but a newly created directory gets `acl`. The directory's ACL, not the child's,
/// controls who may delete a child.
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

/// Like [`claim_with_acl`], with a lifetime. Missing parents are always persistent, because the
/// application may store data in them later.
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

/// Like [`claim_with_acl`], but retries across outages and session expiry.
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

/// Creates a directory and its ancestors if they are missing. Also succeeds if another client
/// creates it first or deletes its parent, so the caller must read it afterwards.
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
        // The parent was deleted concurrently. A missing root is an error instead: it means that
        // the chroot does not exist.
        Err(error) if error.is(Reason::NoNode) && !parent.is_empty() => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_recognizes_only_valid_marks() {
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
