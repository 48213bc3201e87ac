//! `quorate.zone` and `quorate.leaderPriority`.
//!
//! Each key takes this server's value, or a list by server ID, so that all servers can share one file. A server uses only
//! its own entry, and learns its peers' values from them.

use std::collections::BTreeMap;

use super::kind::{Checked, Value};
use super::properties::Entry;
use super::raw::RawSettings;
use super::value;

/// Above the priority of a tie-breaker, which is 0.
pub(crate) const DEFAULT_LEADER_PRIORITY: u8 = 1;
const LEADER_PRIORITY_MAX: u8 = 100;
/// The limit of a Kubernetes label's value.
const ZONE_BYTES_MAX: usize = 63;

/// Where one server runs, and how strongly it is preferred as the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) zone: Option<String>,
    pub(crate) leader_priority: u8,
}

/// The two settings, before the server's ID is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placements {
    zones: PerServer<String>,
    leader_priorities: PerServer<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PerServer<T> {
    Own(T),
    ById(BTreeMap<u8, T>),
}

impl<T: Clone> PerServer<T> {
    /// `None` if a value is invalid or an ID is repeated. Empty text is an empty list.
    fn parse(text: &str, parse: fn(&str) -> Option<T>) -> Option<Self> {
        if !text.is_empty() && !text.contains(':') {
            return parse(text).map(Self::Own);
        }
        let mut values = BTreeMap::new();
        for item in value::list(text) {
            let (id, value) = item.split_once(':')?;
            let earlier = values.insert(id.trim().parse().ok()?, parse(value.trim())?);
            if earlier.is_some() {
                return None;
            }
        }
        Some(Self::ById(values))
    }

    /// Reads a value that [`check_zone`] or [`check_leader_priority`] has accepted.
    fn read(text: &str, parse: fn(&str) -> Option<T>) -> Self {
        Self::parse(text, parse).unwrap_or(Self::ById(BTreeMap::new()))
    }

    fn of(&self, server: u8) -> Option<T> {
        match self {
            Self::Own(value) => Some(value.clone()),
            Self::ById(values) => values.get(&server).cloned(),
        }
    }
}

impl Placements {
    pub(super) fn new(set: &RawSettings) -> Self {
        let zones = set.set_text("quorate.zone").unwrap_or_default();
        Self {
            zones: PerServer::read(zones, zone),
            leader_priorities: PerServer::read(
                &set.text("quorate.leaderPriority"),
                leader_priority,
            ),
        }
    }

    pub(crate) fn of(&self, server: u8) -> Placement {
        let leader_priority = self.leader_priorities.of(server);
        Placement {
            zone: self.zones.of(server),
            leader_priority: leader_priority.unwrap_or(DEFAULT_LEADER_PRIORITY),
        }
    }
}

fn zone(text: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=ZONE_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.to_owned())
}

fn leader_priority(text: &str) -> Option<u8> {
    let priority = text.parse().ok();
    priority.filter(|priority| *priority <= LEADER_PRIORITY_MAX)
}

pub(super) fn check_zone(entry: &Entry) -> Checked {
    match PerServer::parse(&entry.value, zone) {
        Some(_) => Ok((Value::Text(entry.value.clone()), None)),
        None => Err(entry.invalid(format!(
            "{} is not a valid zone: use up to {ZONE_BYTES_MAX} letters, digits, dots, hyphens and underscores, or \
             a list that names each server ID once, such as 1:east,2:west",
            entry.quoted()
        ))),
    }
}

pub(super) fn check_leader_priority(entry: &Entry) -> Checked {
    match PerServer::parse(&entry.value, leader_priority) {
        Some(_) => Ok((Value::Text(entry.value.clone()), None)),
        None => Err(entry.invalid(format!(
            "{} is not a valid priority: use a number from 0 to {LEADER_PRIORITY_MAX}, or a list that names each \
             server ID once, such as 1:2,3:0",
            entry.quoted()
        ))),
    }
}
