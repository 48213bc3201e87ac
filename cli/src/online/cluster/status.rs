//! `quorate status`

use std::collections::BTreeMap;
use std::time::Duration;

use super::digests;
use super::health::round_ms;
use super::survey::{Asker, Server, Survey, survey};
use super::words::Said;
use crate::online::verb::*;
use crate::shared::lines::Hex;

/// The four-letter words to send. `srvr` is always allowed; the others must be in the whitelist.
pub(super) const WORDS: &[&str] = &["srvr", "conf", "hash", "mntr"];

/// Show each server's role, replication lag and data consistency
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate status\n  \
    quorate status --server zk1:2181,zk2:2181,zk3:2181 -o json\n\n\
    Queries the servers in --server, and all other members of the ensemble, concurrently.\n\n\
    Columns:\n  \
    EPOCH    increases with each leader election; on Quorate it is the Raft term and requires mntr\n  \
    LAG      changes that the server has not applied yet\n  \
    CONNS    client connections\n  \
    LATENCY  mean request latency since the server started\n  \
    DATA     whether the replicas' digests agree; requires hash\n  \
    ZONE     the server's quorate.zone\n  \
    SYNC     how long its recent log syncs took\n  \
    RTT      its round trip to each voter, by server ID\n  \
    NOTE     why a server is not responding, is not serving, or rejects some clients\n\n\
    Enable mntr and hash in 4lw.commands.whitelist. ZooKeeper records a digest only every 128 changes.\n\n\
    Exit codes:\n  \
    0  at least one server is serving clients\n  \
    8  no server is serving clients")]
pub(crate) struct Status {}

#[derive(Debug, Default, Serialize)]
struct Line {
    id: Option<u64>,
    address: String,
    /// `leader`, `follower`, `observer`, `standalone`, `read-only`, `not serving`, `down`, `unknown`.
    role: String,
    /// The Raft term on Quorate, or the epoch of the zxid on ZooKeeper.
    epoch: Option<i64>,
    zxid: Option<Hex>,
    lag: Option<i64>,
    connections: Option<u64>,
    latency_ms: Option<f64>,
    latency_max_ms: Option<f64>,
    data_agree: Option<bool>,
    znodes: Option<u64>,
    version: Option<String>,
    commit: Option<String>,
    note: Option<String>,
    /// `draining`, `etcd-import`, `etcd-nospace`, `low-memory`; the note explains them.
    conditions: Vec<String>,
    zone: Option<String>,
    leader_priority: Option<u8>,
    sync_ms: Option<f64>,
    /// The round-trip time to each voter that responds to this server, by server ID.
    round_trips_ms: BTreeMap<u64, f64>,
}

columns!(Line: |it|
    "ID" => cell(&it.id), "ADDRESS" => it.address, "ROLE" => it.role, "EPOCH" => cell(&it.epoch), "ZXID" => cell(&it.zxid),
    "LAG" => cell(&it.lag), "CONNS" => cell(&it.connections),
    "LATENCY" => cell(&it.latency_ms.map(|ms| format!("{ms:.1} ms"))),
    "DATA" => cell(&it.data_agree.map(|agree| if agree { "agree" } else { "DIFFER" })),
    "ZNODES" => cell(&it.znodes),
    "VERSION" => match (&it.version, &it.commit) {
        (Some(version), Some(commit)) => format!("{version} ({commit})"),
        (version, _) => cell(version),
    },
    "ZONE" => cell(&it.zone), "SYNC" => cell(&it.sync_ms.map(|ms| format!("{ms:.1} ms"))),
    "RTT" => cell(&round_trips(&it.round_trips_ms)),
    "NOTE" => it.note.as_deref().unwrap_or_default());

/// Formats round-trip times, such as `2:0.3 3:71.0 ms`.
fn round_trips(by_server: &BTreeMap<u64, f64>) -> Option<String> {
    let each = by_server.iter().map(|(id, ms)| format!("{id}:{ms:.1} "));
    (!by_server.is_empty()).then(|| each.collect::<String>() + "ms")
}

pub(crate) async fn run(cli: &Cli) -> Result<Exit, Failure> {
    let survey = survey(cli, WORDS).await?;
    let agree = digests::compare(&Asker::new(cli), &survey.servers).await;
    let leader = leader_zxid(&survey);
    let lines = survey.servers.iter().zip(agree);
    let lines: Vec<Line> = lines
        .map(|(server, agree)| line(&survey, server, leader, agree))
        .collect();
    cli.output.rows(&lines)?;
    if cli.output.format == Format::Table && cli.output.is_terminal {
        tell_of_members(&survey);
    }
    let serves = |server: &Server| server.said.as_ref().is_ok_and(|said| said.role().is_some());
    Ok(match survey.servers.iter().any(serves) {
        true => Exit::Graceful,
        false => Exit::Unavailable,
    })
}

/// Warns if members are missing from the table, which happens when servers cannot be matched to
/// members.
fn tell_of_members(survey: &Survey) {
    let (members, asked) = (survey.members.len(), survey.servers.len());
    if members > asked {
        say!(err: "the ensemble has {members} members: add the missing ones to --server");
    }
}

pub(super) fn leader_zxid(survey: &Survey) -> Option<i64> {
    let said = survey
        .servers
        .iter()
        .filter_map(|server| server.said.as_ref().ok());
    let leader = said
        .into_iter()
        .find(|said| matches!(said.role(), Some("leader" | "standalone")))?;
    leader.zxid()
}

/// Returns how many changes `zxid` is behind the leader's. ZooKeeper restarts the counter at 0 in
/// each epoch, and a follower reports a new epoch only after its first change in it.
pub(super) fn lag(leader: i64, zxid: i64, is_quorate: bool) -> i64 {
    let behind = match is_quorate || leader >> 32 == zxid >> 32 {
        true => leader.saturating_sub(zxid),
        false if zxid > leader => 0,
        false => leader & 0xffff_ffff,
    };
    behind.max(0)
}

fn line(survey: &Survey, server: &Server, leader: Option<i64>, data_agree: Option<bool>) -> Line {
    let mut line = Line {
        id: server.id,
        address: server.address.clone(),
        role: "down".to_owned(),
        data_agree,
        ..Line::default()
    };
    add_vitals(&mut line, survey, server);
    match &server.said {
        Ok(said) => fill(&mut line, said, leader),
        Err(why) => {
            line.note = Some(why.clone());
            if let Some(state) = survey.vouched(server) {
                state.role().clone_into(&mut line.role);
                // The leader reports 0 until the member has acknowledged an entry.
                let zxid = Some(state.zxid).filter(|it| *it != 0);
                line.zxid = zxid.map(Hex);
                let known = survey.leader().zip(zxid);
                line.lag = known.map(|(leader, zxid)| lag(leader.zxid, zxid, true));
                line.note = Some(format!("as reported by the leader: {why}"));
            } else if !server.is_askable() {
                "unknown".clone_into(&mut line.role);
            }
        }
    }
    line
}

/// Prefers a server's own figures, which are known even if it is partitioned from the leader.
fn add_vitals(line: &mut Line, survey: &Survey, server: &Server) {
    let own = server
        .said
        .as_ref()
        .ok()
        .and_then(|said| said.diagnosis()?.members.remove(&said.server_id()?));
    let reported = || survey.diagnosis.members.get(&server.id?).cloned();
    let Some(member) = own.or_else(reported) else {
        return;
    };
    let ms = |us| round_ms(Duration::from_micros(us));
    line.zone = member.zone;
    line.leader_priority = Some(member.leader_priority);
    line.sync_ms = member.sync_us.map(ms);
    let round_trips = member.round_trips_us.into_iter();
    line.round_trips_ms = round_trips.map(|(id, us)| (id, ms(us))).collect();
}

fn fill(line: &mut Line, said: &Said, leader: Option<i64>) {
    if let Err(why) = said.serves() {
        line.role = "not serving".to_owned();
        line.note = why.map(str::to_owned);
        return;
    }
    let Some(role) = said.role() else {
        line.role = "unknown".to_owned();
        line.note = Some("unrecognised response to srvr".to_owned());
        return;
    };
    let zxid = said.zxid();
    let latency = said.latency_ms();
    line.role = role.to_owned();
    line.epoch = match said.is_quorate() {
        true => said.figure("quorate_term"),
        false => zxid.map(|zxid| zxid >> 32),
    };
    line.zxid = zxid.map(Hex);
    line.lag = leader
        .zip(zxid)
        .map(|(leader, zxid)| lag(leader, zxid, said.is_quorate()));
    line.connections = said.number("Connections");
    line.latency_ms = latency.map(|[_, mean, _]| mean);
    line.latency_max_ms = latency.map(|[.., max]| max);
    line.znodes = said.number("Node count");
    line.version = said.version();
    line.commit = said.commit().map(str::to_owned);
    let conditions = said.conditions().into_iter();
    let (names, notes): (_, Vec<_>) = conditions.map(|it| (it.name, it.explanation)).unzip();
    line.conditions = names;
    line.note = (!notes.is_empty()).then(|| notes.join("; "));
}

#[cfg(test)]
mod tests {
    use super::lag;

    #[test]
    fn lag_of_a_follower_in_an_older_epoch_counts_the_new_epochs_changes() {
        assert_eq!(lag(0x2_0000_0005, 0x2_0000_0003, false), 2);
        assert_eq!(lag(0x2_0000_0000, 0x1_0000_0009, false), 0);
        assert_eq!(lag(0x2_0000_0003, 0, false), 3);
        assert_eq!(lag(5, 7, false), 0);
        assert_eq!(lag(0x1_0000_0001, 0xffff_ffff, true), 2);
    }
}
