//! `mntr`: names and values for exporters and dashboards.
//!
//! One `zk_name`, a tab and one value a line, and no other shape: some readers stop at the first line
//! they do not know.

use std::fmt::Write as _;

use super::metrics::{families, lines_of_mntr};
use super::status::{mode, version};
use super::visitor::Visitor;
use crate::raft::Role;
use crate::serving::node::Node;

pub(super) fn mntr(server: &Node, visitor: &Visitor) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &dyn std::fmt::Display| {
        let _ = writeln!(text, "zk_{name}\t{value}");
    };
    line("version", &version());
    line("server_state", &mode(server));
    if server.is_ensemble() {
        line("peer_state", &peer_state(server));
    }
    for family in families(server, visitor) {
        for (name, value) in lines_of_mntr(&family) {
            line(&name, &value);
        }
    }
    text
}

/// As ZooKeeper says it. There is one phase here: whoever follows or leads does it in full.
fn peer_state(server: &Node) -> &'static str {
    match server.consensus.role() {
        Role::Leader => "leading - broadcast",
        Role::Follower => "following - broadcast",
        Role::Observer => "observing - broadcast",
        Role::Candidate | Role::Stopped => "looking - election",
    }
}
