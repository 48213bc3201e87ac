//! Turns configurations, data and responses into the evidence that [`judge`](crate::membership::bootstrap::rules::encounter::judge) takes.

use quorate_state::State;

use super::etcd_history::EtcdHistory;
use super::exchange::{Phase, Report, Response};
use crate::membership::bootstrap::rules::encounter::{Addresses, Descent, History, Party};
use crate::membership::bootstrap::rules::origin::{Kind, Origin};
use crate::membership::server_lines::{ServerLines, is_everywhere, is_this_machine};
use crate::membership::{Cluster, seats};
use crate::peers::wire::Standing;
use crate::raft::types::Membership;
use crate::storage::data_dir::Continued;

/// The peer addresses of the ensemble that server `own` belongs to, or would found.
///
/// Names are compared as they are written. Resolving them would make a reused IP address look like a shared one.
pub(crate) fn addresses(lines: &ServerLines, members: &Membership, own: u64) -> Addresses {
    let listed = lines.members().flat_map(|it| &it.addresses);
    let mut all: Vec<_> = listed.map(|it| (&*it.host, it.quorum_port)).collect();
    // Every ensemble may call one of its servers "localhost" in that server's own file.
    if all.iter().any(|(host, _)| !is_this_machine(host)) {
        all.retain(|(host, _)| !is_this_machine(host));
    }
    // Restored data have the original's address for their only member, until its line has replaced that.
    let mut own_line = lines.get(own).into_iter().flat_map(|it| &it.addresses);
    if members.nodes().nth(1).is_some() || own_line.all(|it| is_everywhere(&it.host)) {
        let nodes = seats::all_nodes(members).into_values();
        all.extend(nodes.map(|it| (&*it.host, it.quorum_port)));
    }
    all.retain(|(host, _)| !host.is_empty() && !is_everywhere(host));
    let digest = |(host, port): (&str, u16)| {
        let host = if is_this_machine(host) {
            "localhost"
        } else {
            host
        };
        let address = format!("{}:{port}", host.trim_end_matches('.').to_ascii_lowercase());
        crc32c::crc32c(address.as_bytes())
    };
    all.into_iter().map(digest).collect()
}

impl Continued {
    /// Marks all ancestors as copied if the ensemble began with a backup.
    pub(crate) fn with_origin(mut self, origin: Option<Origin>) -> Self {
        if origin.is_some_and(|it| it.kind == Kind::Backup) {
            self.copies = 0b1111;
        }
        self
    }
}

impl Report {
    /// The server that has published this report, without its history.
    pub(super) fn party(&self, server: u64, ensemble: u64) -> Party {
        let origin = match &self.phase {
            Phase::Starting => None,
            Phase::Undecided(it) => it.source.map(|it| it.origin),
            Phase::Member { origin, .. } => *origin,
        };
        let continued = self.continued.with_origin(origin);
        let ancestors = continued.ancestors().map(|(id, bit)| {
            match (continued.forks & bit, continued.copies & bit) {
                (0, 0) => (id, Descent::Recovery),
                (0, _) => (id, Descent::Copy),
                _ => (id, Descent::Fork),
            }
        });
        Party {
            server,
            ensemble,
            incarnation: self.incarnation,
            is_undecided: matches!(self.phase, Phase::Undecided(_)),
            origin,
            ancestors: ancestors.collect(),
            addresses: self.addresses.clone(),
            has_quorum: self.has_quorum,
            ..Party::default()
        }
    }
}

impl Response {
    /// The server that has responded.
    pub(crate) fn party(&self) -> Party {
        let status = &self.status;
        let report = self.report.clone().unwrap_or_default();
        let mut party = report.party(status.server, status.cluster);
        // An ensemble claims its ancestors only once it is in use, and says so in its status.
        let claim = |id: &u64| party.ancestors.iter().find(|it| it.0 == *id).copied();
        let claims = status.continued.iter();
        party.ancestors = claims
            .map(|id| claim(id).unwrap_or((*id, Descent::Copy)))
            .collect();
        party.voters.extend(&status.voters);
        let data = status.history.unwrap_or_default();
        let zookeeper = status
            .zookeeper
            .filter(|it| EtcdHistory::from_wire(*it).is_none());
        party.history = History {
            is_settled: status.standing == Standing::Settled && status.history.is_some(),
            was_written: !data.unused,
            has_inherited: status.has_older_znodes == Some(true),
            lists_other: status.member,
            znodes: data.znodes,
            last_zxid: status.history.map(|it| it.last_zxid),
            zookeeper_zxid: zookeeper.map(|it| it.last_zxid),
            ..History::default()
        };
        party
    }
}

impl Cluster {
    /// This running server.
    pub(crate) fn party(&self) -> Party {
        let data = self.history();
        let history = History {
            is_settled: *self.settled.borrow(),
            was_written: self.usage.was_written(),
            is_empty: self.replica.inspect(State::is_unused),
            is_blank: self.raft.logs().last() <= Some(1),
            znodes: data.znodes,
            last_zxid: Some(data.last_zxid),
            ..History::default()
        };
        Party {
            history,
            ..self.exchange.party()
        }
    }

    pub(super) fn addresses(&self) -> Addresses {
        let view = self.raft.view();
        addresses(&self.lines.borrow(), view.members(), self.server)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn lines(hosts: &[&str]) -> ServerLines {
        let texts = (1..)
            .zip(hosts)
            .map(|(id, at)| format!("server.{id}={at}:2888:3888"));
        ServerLines::parse(&texts.collect::<Vec<_>>()).unwrap()
    }

    /// The addresses of server 1, with these hosts in its lines and in its membership.
    fn of(listed: &[&str], members: &[&str]) -> Addresses {
        let members = Membership::new(vec![BTreeSet::from([1])], lines(members).nodes());
        addresses(&lines(listed), &members.unwrap(), 1)
    }

    #[test]
    fn a_restored_ensemble_shares_an_address_only_if_it_is_configured_in_the_originals_place() {
        let original = of(&["localhost", "zk2", "zk3"], &["zk1", "zk2", "zk3"]);
        for (listed, members, is_shared) in [
            (&["ZK1."][..], &["zk1"][..], true),
            (&["0.0.0.0"], &["zk1"], true),
            (&["new1", "new2"], &["new1", "new2", "zk3"], true),
            (&["test1"], &["zk1"], false),
            (&["localhost"], &["zk1"], false),
            (&["localhost", "test2"], &["test1", "test2"], false),
            (&["0.0.0.0", "test2"], &["0.0.0.0", "test2"], false),
        ] {
            let restored = of(listed, members);
            assert!(!restored.is_empty());
            assert_eq!(!restored.is_disjoint(&original), is_shared, "{listed:?}");
        }
    }
}
