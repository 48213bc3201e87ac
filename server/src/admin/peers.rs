//! The `peer` four-letter word: a summary of the whole ensemble, available from any server.
//!
//! The first line is `server_id`, a tab and this server's id. Then, if there is a leader, each
//! server has a line: `server.N`, `participant` or `observer`, its state, and the last zxid on its
//! disk. The states come from the leader, so all servers report the same. The leader adds a line if
//! a membership change is stuck: `stuck`, the seconds without progress, and the reason.
//!
//! The line `diagnosis` has this server's [`Diagnosis`](crate::health::diagnosis::Diagnosis) as JSON.
//!
//! The last lines describe this server only. Each [condition](crate::serving::conditions) has a line with `condition`, its
//! name and an explanation, and a line with `warning` has the same form. A server that does not enforce hard quotas adds
//! `setting`, `enforceQuota` and `false`. A server with an etcd port adds `etcd`, the number of calls since startup, and its
//! connections and watches.

use std::fmt::Write as _;

use crate::peers::wire::MemberState;
use crate::serving::node::Node;
use crate::system::text::printable;

/// Renders the response. `states` holds the leader's id and its view of the members, if available.
pub(super) fn peer(server: &Node, states: Option<(u64, Vec<MemberState>)>) -> String {
    let mut text = format!("server_id\t{}\n", server.config.server_id);
    if let Some((leader, members)) = states {
        add_members(&mut text, server, leader, members);
    }
    if let Ok(diagnosis) = serde_json::to_string(&server.health.diagnosis()) {
        let _ = writeln!(text, "diagnosis\t{diagnosis}");
    }
    for condition in server.conditions() {
        let _ = writeln!(text, "condition\t{}\t{condition}", condition.name());
    }
    let id = server.config.server_id;
    for failure in server.reload_failures() {
        let failure = printable(&failure);
        let _ = writeln!(
            text,
            "condition\treload\tserver {id} cannot reload a file, and still uses its previous contents: {failure}"
        );
    }
    for omission in server.credentials().omissions() {
        let _ = writeln!(text, "warning\ttrust-store\t{}", printable(&omission));
    }
    if let Some(failure) = &server.metrics.backups.lock().failure {
        let failure = printable(failure);
        let _ = writeln!(
            text,
            "warning\tbackup\tthe last scheduled backup failed: {failure}"
        );
    }
    if let Some(shortage) = server.capacity_warning() {
        let _ = writeln!(text, "warning\tmemory\t{shortage}");
    }
    for finding in server.history_findings() {
        let kind = match finding.is_problem {
            true => "condition",
            false => "warning",
        };
        let _ = writeln!(text, "{kind}\t{}\t{}", finding.name, finding.text);
    }
    if !server.config.enforce_quota && !server.traffic.limits.enforces_quotas() {
        text.push_str("setting\tenforceQuota\tfalse\n");
    }
    if let Some(calls) = server.metrics.grpc.calls() {
        let (connections, watches) = server.traffic.etcd_clients();
        let _ = writeln!(text, "etcd\t{calls}\t{connections}\t{watches}");
    }
    text
}

fn add_members(text: &mut String, server: &Node, leader: u64, members: Vec<MemberState>) {
    for member in members {
        let role = match member.is_observer {
            true => "observer",
            false => "participant",
        };
        let (id, how, zxid) = (member.server, how(&member, leader), member.zxid);
        let _ = writeln!(text, "server.{id}\t{role}\t{how}\t{zxid:#x}");
    }
    if let Some((waited, reason)) = server.membership.stuck_change() {
        let _ = writeln!(text, "stuck\t{}\t{reason}", waited.as_secs());
    }
}

fn how(member: &MemberState, leader: u64) -> &'static str {
    match member {
        _ if member.server == leader => "leads",
        MemberState {
            is_heard: false, ..
        } => "silent",
        // A participant becomes a voter once it has caught up.
        MemberState {
            is_observer: false,
            votes: false,
            ..
        } => "joins",
        _ => "follows",
    }
}
