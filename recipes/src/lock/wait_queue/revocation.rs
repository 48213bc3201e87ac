//! Requests to a holder: to give the lock back, or to hand leadership over.
//!
//! As Curator does it: the data of the holder's znode becomes `__REVOKE__`. With us a reason may
//! follow, after a space. Transfers of leadership are requested in the same way.
//!
//! Other libraries show that data as a leader's identity, so a request to a leader goes into the election's record
//! instead. Only a leader of release 0.2.0, which does not read it there, still gets it in its znode.

use quorate_client::{Client, Reason};

use crate::Error;
use crate::lock::layout::naming::{Parsed, Role, split_mark};
use crate::lock::layout::record::Record;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::wait_queue::contenders::Contenders;
use crate::shared::directory::Kind;

const REVOKE: &str = "__REVOKE__";
const TRANSFER: &str = "__TRANSFER__";
const TAKE_OVER: &str = "__TAKE_OVER__";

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
    tell(&line.client, &znode, request).await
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

/// Returns true if the holder with this name may read requests. Of Curator's recipes, only the locks can be revocable.
pub(crate) fn may_obey(name: &str) -> bool {
    let is_lock = |parsed: Parsed| matches!(parsed.role, Role::Exclusive | Role::Shared);
    is_ours(name) || is_curators(name) && Parsed::of(name).is_some_and(is_lock)
}

/// Sets the data of a contender's znode. `false` if it has gone.
pub(crate) async fn tell(client: &Client, znode: &str, data: String) -> Result<bool, Error> {
    match client.set(znode, data).idempotent().await {
        Ok(_) => Ok(true),
        Err(error) if error.is(Reason::NoNode) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// The reason with which a holder's data asks it to give back, if it does.
pub(crate) fn revoked(data: &[u8]) -> Option<StopReason> {
    let reason = after(std::str::from_utf8(data).ok()?, REVOKE)?.to_owned();
    Some(StopReason::Revoked { reason })
}

/// The candidate to whom a leader's data asks it to hand over, if it does.
pub(crate) fn transferred(data: &[u8]) -> Option<String> {
    let to = after(std::str::from_utf8(data).ok()?, TRANSFER)?;
    (!to.is_empty()).then(|| to.to_owned())
}

/// The znode of the leader that a candidate's data asks it to follow, if it does.
pub(crate) fn takes_over_from(data: &[u8]) -> Option<String> {
    let leader = after(std::str::from_utf8(data).ok()?, TAKE_OVER)?;
    (!leader.is_empty()).then(|| leader.to_owned())
}

/// Whether a contender's data is a request, and not its identity.
pub(crate) fn is_asked(data: &str) -> bool {
    let words = [REVOKE, TRANSFER, TAKE_OVER];
    words.iter().any(|word| after(data, word).is_some())
}

fn after<'a>(text: &'a str, what: &str) -> Option<&'a str> {
    let rest = text.strip_prefix(what)?;
    match rest.strip_prefix(' ') {
        Some(rest) => Some(rest),
        None => rest.is_empty().then_some(""),
    }
}

/// The data that asks a holder to give back. A holder of Curator's understands it only without a
/// reason.
pub(crate) fn revoke(holder: &str, reason: &str) -> String {
    match is_curators(holder) || reason.is_empty() {
        true => REVOKE.to_owned(),
        false => format!("{REVOKE} {reason}"),
    }
}

/// The data that asks a leader to hand over to a candidate.
pub(crate) fn transfer(to: &str) -> String {
    format!("{TRANSFER} {to}")
}

/// The data that asks a candidate to take over from a leader, before all others.
pub(crate) fn take_over(leader: &str) -> String {
    format!("{TAKE_OVER} {leader}")
}

/// Whether a contender's name was given by us.
pub(crate) fn is_ours(name: &str) -> bool {
    split_mark(name).is_some()
}

/// Whether a contender's name was given by Curator: its mark is a UUID with hyphens, ours has none.
pub(crate) fn is_curators(name: &str) -> bool {
    let mark = name.strip_prefix("_c_").and_then(|rest| rest.get(..36));
    mark.is_some_and(|mark| mark.bytes().filter(|byte| *byte == b'-').count() == 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_told_to_those_who_understand_it() {
        let ours = "_c_00112233445566778899aabbccddeeff-lock-0000000007";
        let reason = "the disk is full".to_owned();
        let data = revoke(ours, &reason);
        assert_eq!(
            revoked(data.as_bytes()),
            Some(StopReason::Revoked { reason })
        );
        let curators = "_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-lock-0000000007";
        assert_eq!(revoke(curators, "the disk is full"), "__REVOKE__");
        assert!(is_ours(ours) && !is_curators(ours));
        assert!(is_curators(curators) && !is_ours(curators));
        let no_reason = StopReason::Revoked {
            reason: String::new(),
        };
        assert_eq!(revoked(b"__REVOKE__"), Some(no_reason));
    }

    #[test]
    fn an_identity_asks_for_nothing() {
        for data in [
            &b""[..],
            b"pod-7",
            b"__REVOKE__D",
            b"__TRANSFER__",
            b"\xff",
            b"10.0.0.7",
        ] {
            assert_eq!(revoked(data), None);
            assert_eq!(transferred(data), None);
            assert_eq!(takes_over_from(data), None);
        }
        let asked = transfer("pod 8");
        assert_eq!(transferred(asked.as_bytes()).as_deref(), Some("pod 8"));
        let asked = take_over("latch-1");
        assert_eq!(
            takes_over_from(asked.as_bytes()).as_deref(),
            Some("latch-1")
        );
    }
}
