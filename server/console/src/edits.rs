//! The writes of the forms for one znode. Each checks that the znode is still the one that its form showed: within its
//! transaction where the servers can, and otherwise just before it.

use quorate_client::{AclEntry, Client, Reason, Stat, Zxid};
use quorate_protocol::ZnodePath;

use crate::failure::Failure;
use crate::page::below;

/// The most parents that a create adds.
const PARENTS_MAX: usize = 64;

/// Fails if the znode is not the one that was `created` at that zxid. A version cannot tell, because it begins again at 0.
async fn check_same(client: &Client, path: &str, created: Option<Zxid>) -> Result<(), Failure> {
    let Some(created) = created else {
        return Ok(());
    };
    match client.exists(path).await? {
        Some(stat) if stat.czxid == created => Ok(()),
        Some(_) => {
            bail!(Conflict: "Another client deleted this znode and created it again, so nothing was changed. Copy any \
            text that you typed, cancel, and begin again")
        }
        None => bail!(NotFound: "Another client deleted this znode, so nothing was changed"),
    }
}

/// Fails if a write that could not check the creation zxid has reached another znode.
fn check_written(written: &Stat, created: Option<Zxid>) -> Result<(), Failure> {
    if created.is_some_and(|created| created != written.czxid) {
        bail!(Conflict: "Another client deleted this znode and created it again during the request, and the new znode was \
            changed: check its data and ACL");
    }
    Ok(())
}

/// A stat that matches a znode with this creation zxid and version. -1 matches anything.
fn same(created: Option<Zxid>, version: i32) -> Stat {
    Stat {
        czxid: created.unwrap_or(Zxid(-1)),
        mzxid: Zxid(-1),
        pzxid: Zxid(-1),
        ctime: -1,
        mtime: -1,
        version,
        cversion: -1,
        aversion: -1,
        ephemeral_owner: -1,
        data_length: -1,
        num_children: -1,
    }
}

/// Replaces the data of a znode that still has this creation zxid and version.
pub(crate) async fn save(
    client: &Client,
    (path, data): (&str, &[u8]),
    (created, version): (Option<Zxid>, i32),
) -> Result<(), Failure> {
    check_same(client, path, created).await?;
    let checked = client
        .transaction()
        .check_stat(path, same(created, version))
        .set(path, data);
    let saved = match checked.await {
        // Without extended writes, or near the size limit.
        Err(error)
            if error.is(Reason::Unimplemented)
                || matches!(error, quorate_client::Error::TooLarge { .. }) =>
        {
            client.set(path, data).if_version(version).await.map(Some)
        }
        saved => saved.map(|_| None),
    };
    match saved {
        Err(error) if error.is(Reason::BadVersion) => {
            bail!(Conflict: "Another client changed this znode, so nothing was saved. Copy your text, cancel, and edit again")
        }
        saved => saved?.map_or(Ok(()), |stat| check_written(&stat, created)),
    }
}

/// Replaces the ACL of a znode that still has this creation zxid and ACL version.
pub(crate) async fn save_acl(
    client: &Client,
    (path, acl): (&str, Vec<AclEntry>),
    (created, version): (Option<Zxid>, i32),
) -> Result<(), Failure> {
    check_same(client, path, created).await?;
    match client.set_acl(path, acl).if_version(version).await {
        Err(error) if error.is(Reason::BadVersion) => {
            bail!(Conflict: "Another client changed this ACL, so nothing was saved. Cancel, and edit it again")
        }
        saved => check_written(&saved?, created),
    }
}

/// Deletes the subtree of a znode that still has this creation zxid.
pub(crate) async fn delete(
    client: &Client,
    path: &str,
    created: Option<Zxid>,
) -> Result<(), Failure> {
    let checked = client.transaction().check_stat(path, same(created, -1));
    match checked.delete_recursive(path).await {
        // Also without extended writes, or for a subtree that is too large for one transaction.
        Err(error) if error.reason().is_some() => {
            check_same(client, path, created).await?;
            Ok(client.delete_recursive(path).await?)
        }
        deleted => Ok(deleted.map(drop)?),
    }
}

/// Creates `name` below `parent`, in one transaction with the missing znodes between them. Returns its path.
pub(crate) async fn create(
    client: &Client,
    parent: &str,
    name: &str,
    data: &[u8],
) -> Result<String, Failure> {
    let path = below(parent, name.trim_matches('/'));
    ZnodePath::check(&path).map_err(|error| failure!(Usage: "Invalid name: {error}"))?;
    let ends = path.rmatch_indices('/').map(|(at, _)| at);
    let between = Vec::from_iter(ends.filter(|at| *at > parent.len()).take(PARENTS_MAX + 1));
    if between.len() > PARENTS_MAX {
        bail!(Usage: "The name has more than {PARENTS_MAX} slashes: create its parents first");
    }
    let mut missing = Vec::new();
    for end in between {
        match client.exists(&path[..end]).await {
            Ok(None) => missing.push(&path[..end]),
            Err(error) if !error.is(Reason::NoAuth) => return Err(error.into()),
            _ => break,
        }
    }
    if missing.is_empty() {
        client.create(&path, data).await?;
    } else {
        let parents = missing.into_iter().rev();
        let parents = parents.fold(client.transaction(), |all, it| all.create(it, b""));
        parents.create(&path, data).await?;
    }
    Ok(path)
}
