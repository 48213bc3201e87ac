//! The `server.N` lines of one server, and their comparison across servers.
//!
//! Lines are compared by meaning, not as text. Each server may call itself `0.0.0.0`, `localhost`
//! or by a short name, so hosts are ignored. A server's name is the one that most of its peers use
//! for it.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::{Config, Member, Role};
use crate::raft::types::{Membership, PeerNode};
use crate::security::tls::host_of;

/// Hosts that refer to the local machine, and so are useless to peers.
const OWN_HOSTS: [&str; 6] = [
    "0.0.0.0",
    "::",
    "localhost",
    "127.0.0.1",
    "::1",
    "0:0:0:0:0:0:0:0",
];

/// The `server.N` lines of one server's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerLines(BTreeMap<u64, Member>);

impl ServerLines {
    pub fn new(members: &[Member]) -> Self {
        let by_id = members.iter();
        Self(by_id.map(|m| (u64::from(m.id), m.clone())).collect())
    }

    /// Parses the output of [`ServerLines::to_texts`]. Returns `None` if any text is not a valid
    /// `server.N` line.
    pub fn parse(texts: &[String]) -> Option<Self> {
        let mut members = BTreeMap::new();
        for text in texts {
            let (key, line) = text.split_once('=')?;
            let id: u8 = key.strip_prefix("server.")?.parse().ok()?;
            members.insert(u64::from(id), Member::parse(id, line).ok()?);
        }
        Some(Self(members))
    }

    /// Formats each line as `server.N=...`.
    pub(crate) fn to_texts(&self) -> Vec<String> {
        self.0.values().map(ToString::to_string).collect()
    }

    pub fn get(&self, server: u64) -> Option<&Member> {
        self.0.get(&server)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn servers(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.keys().copied()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.0.values()
    }

    /// Returns the ids of the participants.
    pub fn voters(&self) -> BTreeSet<u64> {
        self.with_role(Role::Participant)
            .map(|(id, _)| id)
            .collect()
    }

    pub fn observers(&self) -> BTreeMap<u64, PeerNode> {
        self.with_role(Role::Observer)
            .map(|(id, member)| (id, PeerNode::of(member)))
            .collect()
    }

    fn with_role(&self, role: Role) -> impl Iterator<Item = (u64, &Member)> {
        let members = self.0.iter();
        members
            .filter(move |(_, member)| member.role == role)
            .map(|(id, member)| (*id, member))
    }

    /// Returns all servers as nodes of a Raft membership.
    pub fn nodes(&self) -> BTreeMap<u64, PeerNode> {
        let members = self.0.iter();
        members
            .map(|(id, member)| (*id, PeerNode::of(member)))
            .collect()
    }

    /// The peers' addresses as `host:port`. A server may have several.
    pub fn addresses(&self) -> BTreeMap<u64, Vec<String>> {
        let members = self.0.iter();
        members
            .map(|(id, member)| (*id, addresses_of(member)))
            .collect()
    }

    /// Returns those of a server's `addresses` that peers use to reach it. The result is empty
    /// without peers, and omits loopback and wildcard hosts unless all servers run on one machine.
    pub(crate) fn known_to_others(&self, mut addresses: Vec<String>) -> Vec<String> {
        let is_on_one = self.0.values().all(is_loopback);
        let has_others = self.0.len() > 1;
        addresses.retain(|at| has_others && (is_on_one || !is_this_machine(host_of(at))));
        addresses
    }

    /// Returns true unless the lines suggest that server `own` runs apart from the ensemble of this membership, as a copy
    /// of its data does.
    ///
    /// A server may call itself by another name than its peers do. That is accepted only if it lists all its peers at their
    /// agreed addresses: a copy in which a single line was overlooked must not learn the addresses of the others.
    pub(crate) fn is_at_agreed_address(&self, now: &Membership, own: u64) -> bool {
        let Some(own_line) = self.get(own) else {
            return false;
        };
        // `None` for a server that is not a member.
        let is_agreed = |id: u64, member: &Member| {
            let node = now.get_node(&id)?;
            Some(addresses_of(member).contains(&node.peer_address()))
        };
        let peers = self.0.iter().filter(|(id, _)| **id != own);
        let peers: Vec<bool> = peers
            .filter_map(|(id, member)| is_agreed(*id, member))
            .collect();
        if says_this_machine(own_line) {
            // After a reconfig, the lines may name only servers that were removed.
            let lists_no_member = peers.is_empty() && super::seats::was_reconfigured(now);
            return self.0.len() == 1 || peers.contains(&true) || lists_no_member;
        }
        is_agreed(own, own_line) == Some(true) || peers.contains(&true) && !peers.contains(&false)
    }

    /// Whether both have the same servers with the same roles and ports.
    pub(crate) fn is_equivalent_to(&self, other: &Self) -> bool {
        self.meaning().eq(other.meaning())
    }

    fn meaning(&self) -> impl Iterator<Item = (u64, Role, Option<(u16, u16)>)> + '_ {
        self.0.iter().map(|(id, member)| {
            let address = member.addresses.first();
            let ports = address.map(|a| (a.quorum_port, a.election_port));
            (*id, member.role, ports)
        })
    }

    /// Returns these lines with each server's most common name. `files` holds the equivalent lines
    /// of several servers.
    pub(crate) fn with_common_names(&self, files: &BTreeMap<u64, Self>) -> Self {
        let settled = self.0.iter().map(|(id, own)| {
            let said = files
                .iter()
                .filter(|(writer, _)| *writer != id)
                .filter_map(|(_, lines)| lines.get(*id));
            let mut counts: BTreeMap<String, (usize, &Member)> = BTreeMap::new();
            for member in said {
                counts.entry(member.to_string()).or_insert((0, member)).0 += 1;
            }
            let most = counts
                .into_values()
                .max_by_key(|(count, member)| (!says_this_machine(member), *count));
            (*id, most.map_or(own, |(_, member)| member).clone())
        });
        Self(settled.collect())
    }
}

/// Returns the addresses that peers use to reach this server.
pub(crate) fn known_addresses(config: &Config) -> Vec<String> {
    let lines = ServerLines::new(&config.members);
    let own = lines.addresses().remove(&config.server_id.into());
    lines.known_to_others(own.unwrap_or_default())
}

/// Returns true if the line's host is a loopback or wildcard address, which is useless to peers.
pub(crate) fn says_this_machine(member: &Member) -> bool {
    let address = member.addresses.first();
    address.is_some_and(|address| is_this_machine(&address.host))
}

pub(crate) fn is_this_machine(host: &str) -> bool {
    OWN_HOSTS.contains(&&*host.to_ascii_lowercase())
}

pub(crate) fn is_everywhere(host: &str) -> bool {
    ["0.0.0.0", "::", "0:0:0:0:0:0:0:0"].contains(&host)
}

/// Returns true if the line's host is a loopback address, which other machines cannot reach.
pub(crate) fn is_loopback(member: &Member) -> bool {
    says_this_machine(member) && !member.addresses.iter().any(|it| is_everywhere(&it.host))
}

fn addresses_of(member: &Member) -> Vec<String> {
    let addresses = member.addresses.iter();
    addresses
        .map(|address| match address.host.contains(':') {
            true => format!("[{}]:{}", address.host, address.quorum_port),
            false => format!("{}:{}", address.host, address.quorum_port),
        })
        .collect()
}

#[cfg(test)]
mod tests;
