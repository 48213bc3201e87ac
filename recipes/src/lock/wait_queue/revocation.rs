//! Delivers [requests](crate::lock::layout::request) to a holder, and breaks its lock.

use quorate_client::{Client, Reason};

use crate::Error;
use crate::lock::layout::companion::mark_of;
use crate::lock::layout::mark::{is_curators, split_mark};
use crate::lock::layout::naming::{Parsed, Role};
use crate::lock::layout::record::Record;
use crate::lock::layout::request::{may_obey, revoke, revoked, with_reason};
use crate::lock::wait_queue::contenders::{self, Contenders};
use crate::shared::directory::Kind;

/// Asks one specific holder to release its lock or permit, or one specific leader to step down.
/// Other and later holders are unaffected.
///
/// `znode` is the full path of the holder's [`Holder::node`](crate::Holder::node). Returns `false`
/// if that znode no longer exists.
///
/// # Errors
///
/// [`Error::NotRevocable`] unless the holder uses this crate or is a revocable Curator lock; client errors.
pub async fn revoke_holder(client: &Client, znode: &str, reason: &str) -> Result<bool, Error> {
    let (lock, name) = znode.rsplit_once('/').unwrap_or(("", znode));
    if !may_obey(name) || is_lookalike(client, lock, name).await? {
        let znode = znode.to_owned();
        return Err(Error::NotRevocable { znode });
    }
    request(client, znode, revoke(name, reason)).await
}

/// Delivers a request to the holder of `znode`. Returns `false` if that znode no longer exists.
pub(crate) async fn request(client: &Client, znode: &str, request: String) -> Result<bool, Error> {
    let (path, name) = znode.rsplit_once('/').unwrap_or(("", znode));
    let line = Contenders::new(
        client,
        if path.is_empty() { "/" } else { path },
        Kind::Election,
    );
    let reads_record =
        |record: &Record| record.is_taken() && record.node == name && record.tenure().is_some();
    match line.read_record().await {
        Ok(Some(seen)) if reads_record(&seen.record) => {}
        Err(Error::Client(error)) if !error.is(Reason::NoAuth) => return Err(error.into()),
        _ => return request_in_znode(&line, name, request).await,
    }
    let is_done = |record: &Record| record.request_to(name) == Some(&request);
    let change = |record: &mut Record| record.tenure_mut().request = Some(request.clone());
    match line.write_record(znode, is_done, change).await {
        Ok(_) => Ok(true),
        Err(Error::Displaced { .. }) => Ok(false),
        // An operator may be allowed to write to the candidates' znodes only.
        Err(error) if error.is(Reason::NoAuth) => request_in_znode(&line, name, request).await,
        Err(error) => Err(error),
    }
}

async fn request_in_znode(line: &Contenders, name: &str, request: String) -> Result<bool, Error> {
    let znode = line.child(name);
    let is_candidate = Parsed::of(name).is_some_and(|it| it.role == Role::Lead);
    // An operator may not be allowed to list the candidates.
    if is_candidate && line.has_latch_behind(name).await.unwrap_or(false) {
        tracing::warn!(
            znode,
            "not writing a request into this znode: the Curator LeaderLatch behind it would never be elected afterwards"
        );
        return Err(Error::NotRevocable { znode });
    }
    contenders::tell(&line.client, &znode, request).await
}

/// Recognizes holders that have the right name but ignore requests. Curator stores data in all its znodes except those of
/// revocable locks. go-zookeeper names its locks as we do, but leaves the lock's znode without a record.
async fn is_lookalike(client: &Client, lock: &str, name: &str) -> Result<bool, Error> {
    let is_mutex = Parsed::of(name).is_some_and(|parsed| parsed.role == Role::Exclusive);
    let found = match is_curators(name) {
        true => {
            let read = client.get(&format!("{lock}/{name}")).await;
            read.map(|(data, _)| !data.is_empty() && revoked(&data).is_none())
        }
        false if is_mutex && !lock.is_empty() => {
            client.get(lock).await.map(|(record, _)| record.is_empty())
        }
        false => Ok(false),
    };
    match found {
        Err(error) if error.is(Reason::NoNode) || error.is(Reason::NoAuth) => Ok(false),
        found => Ok(found?),
    }
}

/// The child that a transaction creates and deletes, so that no reader sees it. Not a stable API.
pub const FILLER: &str = "quorate-filler";

/// Breaks a lock: deletes the holder's `znode` and its companion, if they exist. Not a stable API.
///
/// A `reason` reaches the holder if its library reads requests, and the lock's history if this client may create a child of
/// the lock. The lock is broken either way.
///
/// # Errors
///
/// Client errors.
pub async fn delete_holder(
    client: &Client,
    znode: &str,
    reason: &str,
) -> Result<(), quorate_client::Error> {
    if !reason.is_empty() {
        let _asked = revoke_holder(client, znode, reason).await;
    }
    let (lock, name) = znode.rsplit_once('/').unwrap_or(("", znode));
    let mut paths = Vec::new();
    if let Some((mark, _)) = split_mark(name) {
        let names = match client
            .children(if lock.is_empty() { "/" } else { lock })
            .await
        {
            Err(error) if error.is(Reason::NoNode) => return Ok(()),
            listed => listed?.0,
        };
        let companions = names.iter().filter(|it| mark_of(it) == Some(mark));
        paths.extend(companions.map(|name| format!("{lock}/{name}")));
    }
    paths.push(znode.to_owned());
    // Servers find the reason in the transaction. In the holder's znode, it would use up the watch of a LeaderLatch behind it.
    let (filler, mut has_reason) = (format!("{lock}/{FILLER}"), !reason.is_empty());
    while !paths.is_empty() {
        let mut deletes = paths
            .iter()
            .fold(client.transaction(), |all, it| all.delete(it));
        if has_reason {
            deletes = deletes.create(&filler, with_reason(reason)).delete(&filler);
        }
        let Err(error) = deletes.await else { break };
        match error.target().index().filter(|at| *at < paths.len()) {
            Some(gone) if error.is(Reason::NoNode) => drop(paths.remove(gone)),
            None if has_reason && error.reason().is_some() => has_reason = false,
            _ => return Err(error),
        }
    }
    Ok(())
}
