//! Requests to a holder: to give the lock back, or to hand leadership over.
//!
//! As Curator does it: the data of the holder's znode becomes `__REVOKE__`. With us a reason may
//! follow, after a space. Transfers of leadership are requested in the same way.
//!
//! Other libraries show that data as a leader's identity, so a request to a leader goes into the election's record
//! instead. Only a leader of release 0.2.0, which does not read it there, still gets it in its znode.

use crate::lock::layout::mark::{is_curators, is_ours};
use crate::lock::layout::naming::{Parsed, Role};
use crate::lock::layout::stop_reason::StopReason;

const REVOKE: &str = "__REVOKE__";
const TRANSFER: &str = "__TRANSFER__";
const TAKE_OVER: &str = "__TAKE_OVER__";

/// Returns true if the holder with this name may read requests. Of Curator's recipes, only the locks can be revocable.
pub(crate) fn may_obey(name: &str) -> bool {
    let is_lock = |parsed: Parsed| matches!(parsed.role, Role::Exclusive | Role::Shared);
    is_ours(name) || is_curators(name) && Parsed::of(name).is_some_and(is_lock)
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
        false => with_reason(reason),
    }
}

pub(crate) fn with_reason(reason: &str) -> String {
    format!("{REVOKE} {reason}")
}

/// The data that asks a leader to hand over to a candidate.
pub(crate) fn transfer(to: &str) -> String {
    format!("{TRANSFER} {to}")
}

/// The data that asks a candidate to take over from a leader, before all others.
pub(crate) fn take_over(leader: &str) -> String {
    format!("{TAKE_OVER} {leader}")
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
