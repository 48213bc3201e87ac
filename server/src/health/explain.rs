//! Logs why a running server does not serve clients, and what to do about it.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::sleep;

use super::Health;
use super::stalls::STALLED;
use crate::membership::bootstrap::contact::formation::describe_server;
use crate::peers::wire::Standing;
use crate::raft::leadership::Leadership;
use crate::raft::timings::{EXPLAIN_AFTER, REPORT_INTERVAL};

/// Said by a server whose data ZooKeeper got.
const GIVEN_BACK_ADVICE: &str = "`quorate export` has exported this server's data to ZooKeeper: if ZooKeeper is serving \
     clients, stop this server, disable its service, and repeat the export";

/// The reason of a server that is in contact with its leader.
const CATCHING_UP: &str = "this server has not caught up with its leader yet: if that continues, check this server's \
     other warnings, and its lag in `quorate status`";

/// Logs the reason from time to time, as long as clients are not served. ZooKeeper may have this server's data back.
pub(crate) async fn run(health: Arc<Health>, is_given_back: bool) {
    loop {
        sleep(EXPLAIN_AFTER).await;
        if serves(&health) {
            continue;
        }
        // The server may have been without a leader for only a moment.
        sleep(EXPLAIN_AFTER).await;
        while !serves(&health) {
            let why = match waits_for_listed_servers(&health) {
                false => Some(why_not_serving(&health).await),
                // A leader logs by itself what it waits for.
                true if health.raft.leads() => None,
                true => Some(
                    "most servers in this server's server.N lines are not members of the \
                     ensemble: if the lines are wrong, correct them and restart this server; \
                     only if they are right, copy them to the members and do a rolling restart"
                        .to_owned(),
                ),
            };
            match why {
                Some(why) if is_given_back && !health.readiness.is_settled() => {
                    tracing::warn!("not serving clients: {GIVEN_BACK_ADVICE}; otherwise: {why}");
                }
                Some(why) => tracing::warn!("not serving clients: {why}"),
                None => {}
            }
            sleep(REPORT_INTERVAL).await;
        }
    }
}

/// Whether clients are served, or another message says why not.
fn serves(health: &Health) -> bool {
    health.readiness.may_serve() || health.readiness.out_of_service().is_some()
}

/// Returns true if the reason to report is that most servers in the `server.N` lines are not members.
///
/// Only a quorum can add them. So if the lines list all voters, a follower or learner reports a missing quorum instead.
fn waits_for_listed_servers(health: &Health) -> bool {
    let voters = health.raft.view().voters();
    let lists_voters = voters.iter().all(|id| health.membership.is_listed(*id));
    health.membership.has_members()
        && health.membership.others_could_be_an_ensemble()
        && (health.raft.leads() || health.readiness.has_quorum() || !lists_voters)
}

async fn why_not_serving(health: &Health) -> String {
    let own = health.server;
    let now = health.raft.view();
    let voters = now.voters();
    let is_led = matches!(health.readiness.leadership(), Leadership::Other { .. });
    if !health.membership.has_members() {
        return match is_led {
            true => CATCHING_UP,
            false => {
                "this server has no data yet, and no leader has contacted it: add it to the \
                 members' server.N lines, or with a reconfig, and check that they can connect to its peer port"
            }
        }
        .to_owned();
    }
    if health.readiness.is_stalled() && health.readiness.has_quorum() && health.log.has_space() {
        return STALLED.to_owned();
    }
    let answers = health.ask_others(&voters).await;
    let count = |voters: &BTreeSet<u64>| {
        let others = answers
            .iter()
            .filter(|(id, answer)| voters.contains(id) && health.helps(answer));
        others.count() + usize::from(voters.contains(&own))
    };
    let mut sets = now.voter_sets().iter();
    let lacking = sets.find(|voters| count(voters) <= voters.len() / 2);
    let voters = lacking.unwrap_or(&voters);
    let there = count(voters);
    let needed = voters.len() / 2 + 1;
    if there >= needed {
        return match voters.contains(&own) {
            _ if !health.log.has_space() => {
                "the disk has no space for the next log segment, so this server cannot \
                 replicate: free disk space, and it resumes automatically"
                    .to_owned()
            }
            _ if is_led && !health.readiness.is_settled() => CATCHING_UP.to_owned(),
            true => format!(
                "servers {voters:?} are reachable, but no leader has contacted this server: an \
                 election is in progress, this server was removed, or the leader's server.N \
                 lines have a different address for it"
            ),
            false => format!(
                "this server is not a voter of its ensemble ({voters:?}), and no leader has \
                 contacted it: it was removed, or the leader's server.N lines have a different \
                 address for it"
            ),
        };
    }
    let missing: Vec<String> = answers
        .iter()
        .filter(|(_, answer)| !health.helps(answer))
        .map(|(id, answer)| match answer {
            Ok(status) if status.server != *id => {
                format!(
                    "server {} responded at the address of server {id}",
                    status.server
                )
            }
            Ok(status) if matches!(status.standing, Standing::New | Standing::Founding) => {
                format!("server {id} has no data")
            }
            Ok(status) => describe_server(status),
            Err(error) => error.to_string(),
        })
        .collect();
    format!(
        "no quorum in ensemble {:016x}: {there} of the voters {voters:?} are available, and \
         {needed} are required: {}; start the missing servers, or restore connectivity to \
         them; only if their data is permanently lost, stop this server and run `quorate \
         recover` on its dataDir, which prints the next steps",
        health.membership.id,
        missing.join("; ")
    )
}
