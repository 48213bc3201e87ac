//! The record of the holder or leader, in the data of the recipe's directory.
//!
//! The keys are those of client-go's `LeaderElectionRecord`, with a few of our own. The znode's children are the
//! contenders; other libraries do not look at its data.

use std::time::SystemTime;

use quorate_client::{Stat, Zxid};
use serde::{Deserialize, Serialize};

use crate::lock::layout::cause::Cause;
use crate::lock::layout::penalty::Penalties;
use crate::lock::layout::rank::Rank;
use crate::lock::layout::token::FencingToken;
use crate::shared::directory::Kind;

/// The JSON object in the directory's data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) recipe: Kind,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) holder_identity: String,
    /// The session's timeout, rounded up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lease_duration_seconds: Option<u64>,
    /// RFC 3339, of the holder's wall clock: for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acquire_time: Option<String>,
    /// When the record was last written by the holder. Not kept up: a write per heartbeat would tell
    /// nothing that the session does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) renew_time: Option<String>,
    /// How often the holder has changed to another identity.
    #[serde(default)]
    pub(crate) leader_transitions: u64,
    /// The preferred leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) preferred_holder: Option<String>,
    /// The candidate that leadership is being handed to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) handing_over_to: Option<String>,
    /// The name of the holder's znode.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    /// The grant's token, where a later write of the record hides it: without it the token is the
    /// zxid of the record's last write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<u64>,
    /// The value that the leader has published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    /// The holder has given it back; otherwise, if its znode is gone, it was lost.
    #[serde(default)]
    pub(crate) released: bool,
    /// Why it was given back, or that somebody has seen it lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    /// A contender with a lock delay has been first in this lock's queue, so every holder has to be recorded before it begins to work.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_lock_delay: bool,
    /// Read it with [`Record::tenure`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenure: Option<Tenure>,
    #[serde(default, skip_serializing_if = "Penalties::is_empty")]
    pub(crate) penalties: Penalties,
    /// Fields of later versions are kept.
    #[serde(flatten)]
    pub(crate) rest: serde_json::Map<String, serde_json::Value>,
}

/// Facts about one tenure. Release 0.2.0 carries unknown fields over to later holders, so they name their holder.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tenure {
    node: String,
    /// The leader's configured rank.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rank: Option<String>,
    /// A request to the leader, in the format of [`request`](crate::lock::layout::request).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<String>,
    /// A [`Cause::code`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

impl Record {
    /// The record before the first grant.
    pub(crate) fn new(recipe: Kind) -> Self {
        Self {
            recipe,
            holder_identity: String::new(),
            lease_duration_seconds: None,
            acquire_time: None,
            renew_time: None,
            leader_transitions: 0,
            preferred_holder: None,
            handing_over_to: None,
            node: String::new(),
            token: None,
            value: None,
            released: true,
            reason: None,
            has_lock_delay: false,
            tenure: None,
            penalties: Penalties::default(),
            rest: serde_json::Map::new(),
        }
    }

    /// Decodes the data. Data that is no record, as other libraries leave it, counts as an empty
    /// one.
    pub(crate) fn parse(recipe: Kind, data: &[u8]) -> Self {
        let parsed: Result<Self, _> = serde_json::from_slice(data);
        parsed.unwrap_or_else(|_| Self::new(recipe))
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        // Keys are strings and values are plain: there is nothing that could not be written.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The token of the grant, given the zxid of the record's last write.
    pub(crate) fn token(&self, mzxid: Zxid) -> FencingToken {
        let noted = self.token.and_then(|token| i64::try_from(token).ok());
        FencingToken::of(noted.map_or(mzxid, Zxid))
    }

    /// Names another holder.
    pub(crate) fn grant(&mut self, node: &str, identity: &str, value: Option<&str>, now: String) {
        // The first holder is no change of holders.
        if !self.node.is_empty() && self.holder_identity != identity {
            self.leader_transitions = self.leader_transitions.saturating_add(1);
        }
        identity.clone_into(&mut self.holder_identity);
        self.acquire_time = Some(now.clone());
        self.renew_time = Some(now);
        node.clone_into(&mut self.node);
        self.token = None;
        self.value = value.map(str::to_owned);
        self.handing_over_to = None;
        self.released = false;
        self.reason = None;
        self.tenure = None;
    }

    /// Returns the facts about the last holder's tenure. A leader that has written them reads requests from the record.
    pub(crate) fn tenure(&self) -> Option<&Tenure> {
        self.tenure.as_ref().filter(|it| it.node == self.node)
    }

    pub(crate) fn tenure_mut(&mut self) -> &mut Tenure {
        self.tenure.take_if(|it| it.node != self.node);
        self.tenure.get_or_insert_with(|| Tenure {
            node: self.node.clone(),
            ..Tenure::default()
        })
    }

    /// Returns the pending request to the holder of the znode `name`.
    pub(crate) fn request_to(&self, name: &str) -> Option<&str> {
        self.tenure()
            .filter(|it| it.node == name)?
            .request
            .as_deref()
    }

    /// Records a release by the holder. `token` is that of its grant.
    pub(crate) fn release(&mut self, cause: Cause, token: FencingToken, now: SystemTime) {
        self.token = Some(token.get());
        self.released = true;
        self.handing_over_to = None;
        self.tenure_mut().cause = Some(cause.code().to_owned());
        if cause.is_failure() {
            self.penalize(token, now);
        }
    }

    /// Penalizes the last holder if it is gone without having released. `next` is the znode that is first in the queue.
    pub(crate) fn penalize_lost(&mut self, next: &str, token: FencingToken, now: SystemTime) {
        let is_blameless =
            self.has_ended_by(Cause::Unconfirmed) || self.has_ended_by(Cause::ShutDown);
        if self.is_taken() && self.node != next && !is_blameless {
            self.penalize(token, now);
        }
    }

    /// Returns true if the last holder has recorded this cause.
    pub(crate) fn has_ended_by(&self, cause: Cause) -> bool {
        self.tenure().and_then(|it| it.cause.as_deref()) == Some(cause.code())
    }

    /// Returns the last holder's rank.
    pub(crate) fn rank(&self) -> Option<Rank> {
        let configured = self.tenure().and_then(|it| it.rank.as_ref()?.parse().ok());
        configured.or_else(|| Rank::of_name(&self.node))
    }

    fn penalize(&mut self, token: FencingToken, now: SystemTime) {
        if let Some(rank) = self.rank() {
            self.penalties.add(rank, &self.holder_identity, token, now);
        }
    }

    /// Whether there is a holder that has not given it back.
    pub(crate) fn is_taken(&self) -> bool {
        !self.released && !self.node.is_empty()
    }
}

/// A record as it was read or written.
#[derive(Clone, Debug)]
pub(crate) struct StoredRecord {
    pub(crate) record: Record,
    pub(crate) stat: Stat,
}

impl StoredRecord {
    pub(crate) fn token(&self) -> FencingToken {
        self.record.token(self.stat.mzxid)
    }

    /// Returns true if this record does not prevent a grant by the creation of a znode at `created`.
    pub(crate) fn admits(&self, created: FencingToken) -> bool {
        // Without a record, the servers and `quorate who` would not recognize the holder's library.
        self.stat.data_length > 0
            && !self.record.is_taken()
            && !self.record.has_lock_delay
            && FencingToken::of(self.stat.mzxid) < created
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_the_keys_of_client_go_and_keeps_what_it_does_not_know() {
        let mut record = Record::new(Kind::Election);
        record.holder_identity = "pod-7".to_owned();
        record.lease_duration_seconds = Some(15);
        record.node = "latch-1".to_owned();
        record.released = false;
        record.rest.insert("zone".to_owned(), "eu".into());
        let bytes = record.to_bytes();
        let value: serde_json::Value = serde_json::from_slice(&bytes).expect("it is JSON");
        assert_eq!(value["recipe"], "election");
        assert_eq!(value["holderIdentity"], "pod-7");
        assert_eq!(value["leaseDurationSeconds"], 15);
        assert_eq!(value["leaderTransitions"], 0);
        assert_eq!(value["zone"], "eu");
        assert_eq!(Record::parse(Kind::Election, &bytes), record);
        assert!(record.is_taken());
    }

    #[test]
    fn facts_that_an_earlier_release_carried_over_do_not_describe_the_new_holder() {
        let mut record = Record::new(Kind::Election);
        record.grant("latch-1", "one", None, String::new());
        record.tenure_mut().request = Some("__REVOKE__".to_owned());
        assert!(record.request_to("latch-1").is_some());
        record.node = "latch-2".to_owned();
        assert_eq!(
            (record.tenure(), record.request_to("latch-2")),
            (None, None)
        );
    }

    #[test]
    fn a_count_of_transitions_that_somebody_has_set_to_the_largest_stays_there() {
        let mut record = Record::new(Kind::Lock);
        record.grant("lock-1", "one", None, String::new());
        record.leader_transitions = u64::MAX;
        record.grant("lock-2", "two", None, String::new());
        assert_eq!(record.leader_transitions, u64::MAX);
    }

    #[test]
    fn data_that_is_no_record_is_as_good_as_none() {
        for data in [
            &b""[..],
            b"10.0.0.7",
            b"{}",
            b"[]",
            b"\xff",
            br#"{"recipe":"lock"}"#,
        ] {
            let record = Record::parse(Kind::Lock, data);
            assert!(!record.is_taken());
            assert_eq!(record.token(Zxid(7)).get(), 7);
        }
    }
}
