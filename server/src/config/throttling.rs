//! Admission settings: `connection_throttle_*` and `leaderServes`.

use super::error::Note;
use super::kind::{Checked, Value};
use super::properties::Entry;
use super::raw::RawSettings;

/// Limits on the rate of connections and requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThrottlingConfig {
    /// `leaderServes`, default yes: whether the leader of a multi-server ensemble serves clients.
    pub leader_serves: bool,
    /// `connection_throttle_*`; `None` with `connection_throttle_tokens=0`, the default.
    pub sessions: Option<SessionRate>,
}

/// How fast clients may open and resume sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRate {
    /// `connection_throttle_tokens`: the capacity of the token bucket, in tokens of weight 1.
    pub tokens: u64,
    /// `connection_throttle_fill_time`, in milliseconds: the bucket gains `fill_count` tokens
    /// (`connection_throttle_fill_count`) per interval. Default: one per millisecond.
    pub fill_time_ms: u64,
    pub fill_count: u64,
    /// `connection_throttle_freeze_time`, in milliseconds, default none (-1): the interval between
    /// adjustments of the drop probability.
    pub freeze_time_ms: Option<u64>,
    /// `connection_throttle_drop_increase`, default 0.02, in millionths.
    pub drop_increase: u32,
    /// `connection_throttle_drop_decrease`, default 0.002, in millionths.
    pub drop_decrease: u32,
    /// `connection_throttle_decrease_ratio`, default 0, in millionths of the tokens.
    pub decrease_ratio: u32,
    /// The tokens that a new session costs; `resumed_weight` is the cost of a resumed one. Both are
    /// 1 unless `connection_throttle_weight_enabled` is set.
    pub new_weight: u64,
    pub resumed_weight: u64,
}

impl ThrottlingConfig {
    pub(super) fn new(set: &RawSettings) -> Self {
        // As in ZooKeeper, the local session weight is a lower bound, although Quorate has no local
        // sessions.
        let local: u64 = set.number("connection_throttle_local_session_weight");
        let weight = |key| match set.is("connection_throttle_weight_enabled") {
            true => local.max(set.number(key)),
            false => 1,
        };
        let new_weight = weight("connection_throttle_global_session_weight");
        let sessions = set
            .bound("connection_throttle_tokens")
            .map(|tokens| SessionRate {
                // The configured numbers are in units of new sessions.
                tokens: tokens * new_weight,
                fill_time_ms: set.number("connection_throttle_fill_time"),
                fill_count: set.number::<u64>("connection_throttle_fill_count") * new_weight,
                freeze_time_ms: u64::try_from(set.number::<i64>("connection_throttle_freeze_time"))
                    .ok(),
                drop_increase: set.number("connection_throttle_drop_increase"),
                drop_decrease: set.number("connection_throttle_drop_decrease"),
                decrease_ratio: set.number("connection_throttle_decrease_ratio"),
                new_weight,
                resumed_weight: weight("connection_throttle_renew_session_weight"),
            });
        Self {
            leader_serves: set.is("leaderServes"),
            sessions,
        }
    }
}

/// Parses `leaderServes`. As in ZooKeeper, every value except `no` means yes.
pub(super) fn leader_serves(entry: &Entry) -> Checked {
    let advice =
        "interpreted as yes, as in ZooKeeper: write no to stop the leader from serving clients";
    let note = (entry.value == "false").then(|| Note::Advice(advice.to_owned()));
    Ok((Value::Is(entry.value != "no"), note))
}

/// Parses a fraction from 0 to 1 into millionths.
pub(super) fn millionths(entry: &Entry) -> Checked {
    let share: Option<f64> = entry.value.parse().ok();
    match share.filter(|share| (0.0..=1.0).contains(share)) {
        #[expect(clippy::cast_possible_truncation, reason = "it is from 0 to a million")]
        Some(share) => Ok((Value::Number((share * 1e6).round() as i64), None)),
        None => Err(entry.invalid(format!("{} is not a fraction from 0 to 1", entry.quoted()))),
    }
}
