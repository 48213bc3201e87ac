//! `quorate health`: checks availability and fault tolerance.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_server::health::diagnosis::{Culprit, Finding};
use quorate_server::system::clock::{Clock as _, SystemClock};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::status::{WORDS, leader_zxid};
use super::survey::{Asker, Server, Survey, states_of, survey_within};
use super::tolerance::{Margin, Voters, Zone};
use super::words::{Said, State};
use super::{digests, lag};
use crate::online::verb::*;

/// The prefix of the path that the probe deletes. The znode does not exist: the path ends with the
/// session ID, which is never reused.
const PROBE: &str = "/quorate-health-";
/// How many times, and at what interval, a server that lags behind the leader is polled.
const CATCH_UP_ROUNDS: u32 = 8;
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);
const NOBODY_SERVES: &str = "no server is serving clients";
const ONLY_DRAINED: &str = "every server that responded is drained: add the other servers to --server, or run `quorate undrain`";
/// The fraction of a server's file descriptor limit above which a note is reported.
const DESCRIPTORS_SHARE_MAX: f64 = 0.9;

/// Check that the ensemble serves reads and writes, and report its fault tolerance
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate health || alert\n  \
    quorate health --require-all && restart-the-next-server\n\n\
    The check opens a session, reads, and sends a no-op write through the quorum (it deletes a znode that does not \
    exist). It finishes within --timeout. If the servers require credentials that --auth does not provide, only \
    opening a session is checked. An ensemble of one or two servers can be healthy even though it tolerates no \
    failure.\n\n\
    A voter counts only if it could take over: not if it has diverged, lags, or has a stalled or full disk. Each \
    finding names the disk, link or server at fault. If the servers have a quorate.zone, the check also reports \
    whether the ensemble survives the loss of each zone.\n\n\
    Exit codes:\n  \
    0  healthy: reads and writes succeed, and the ensemble tolerates another failure\n  \
    1  degraded: one more failure may lose the quorum, a disk, link or server is faulty, etcd clients are \
       rejected, an archive has a gap, or --require-all is not met\n  \
    8  unavailable: reads and writes fail")]
pub(crate) struct Health {
    /// Require every member to be up and not drained, including observers
    #[arg(long)]
    require_all: bool,
}

#[derive(Debug, Default, Serialize)]
struct Verdict {
    healthy: bool,
    serves: bool,
    leader: Option<u64>,
    voters: usize,
    voters_up: usize,
    /// How many more voters may fail. `None` if the state of some servers is unknown.
    may_fail: Option<usize>,
    write_ms: Option<f64>,
    /// The reasons why the ensemble is unhealthy.
    problems: Vec<String>,
    /// Observations that need attention but do not affect the verdict.
    notes: Vec<String>,
    /// The disks, links and servers that the ensemble itself blames. Each is also among the problems or notes.
    findings: Vec<Finding>,
    zones: Vec<Zone>,
}

impl Verdict {
    fn margin(&self) -> Margin {
        Margin {
            voters: self.voters,
            up: self.voters_up,
            may_fail: self.may_fail,
        }
    }
}

pub(crate) async fn run(cli: &Cli, given: &Health) -> Result<Exit, Failure> {
    let limit = cli.options.timeout;
    let deadline = Instant::now() + limit;
    let mut health = Verdict::default();
    // An unresponsive server must leave time for the write probe on its peers.
    let survey = survey_within(cli, WORDS, limit / 2);
    let Ok(survey) = timeout_at(deadline, survey).await else {
        health.problems.push(format!(
            "could not determine within {limit:?} which servers are serving"
        ));
        print(cli, &health)?;
        return Ok(Exit::Unavailable);
    };
    let mut survey = survey?;
    let asker = Asker::new(cli);
    // A survey during a change of leader shows no leader, or two. A successful write shows that the change is over.
    let mut first_probe = None;
    if !shows_one_leader(&survey) {
        let probed = probe(cli, &asker, &survey, deadline).await;
        if !probed.as_ref().is_err_and(|it| it.exit != Exit::Denied) {
            let left = deadline.saturating_duration_since(Instant::now());
            let again = timeout_at(deadline, survey_within(cli, WORDS, left / 2)).await;
            survey = again.ok().and_then(Result::ok).unwrap_or(survey);
        }
        first_probe = Some(probed);
    }
    for server in survey.servers.iter().filter(|server| !serves(server)) {
        let vouched = survey.vouched(server);
        let why = match &server.said {
            Err(_) if vouched.is_some_and(|state| state.role() != "down") => continue,
            Err(_) if vouched.is_some() => {
                format!("{} is not responding to the leader", name(server))
            }
            Err(why) if !server.is_askable() => {
                health
                    .notes
                    .push(format!("{} was not queried: {why}", name(server)));
                continue;
            }
            Err(why) => format!("{} is not responding: {why}", name(server)),
            Ok(said) => match said.serves() {
                Err(Some(why)) => format!("{} is not serving clients: {why}", name(server)),
                _ if said.role() == Some("read-only") => {
                    format!("{} cannot reach a quorum and is read-only", name(server))
                }
                _ => format!("{} is not serving clients", name(server)),
            },
        };
        match given.require_all {
            true => health.problems.push(why),
            false => health.notes.push(why),
        }
    }
    report_conditions(&survey, given, &mut health);
    let unknown = || vec![None; survey.servers.len()];
    let (behind, agree, probed) = tokio::join!(
        timeout_at(deadline, behind(&asker, &survey)),
        timeout_at(deadline, digests::compare(&asker, &survey.servers)),
        async {
            match first_probe {
                Some(probed) => probed,
                None => probe(cli, &asker, &survey, deadline).await,
            }
        },
    );
    let behind = behind.unwrap_or_else(|_| unknown());
    let differing = survey.servers.iter().zip(agree.unwrap_or_default());
    let differing = differing.filter(|(_, agree)| *agree == Some(false));
    let differing: Vec<&Server> = differing.map(|(server, _)| server).collect();
    count(&survey, &behind, &differing, &mut health);
    report_findings(&survey, &differing, &mut health);
    health.problems.extend(lag::problems(&survey, &behind));
    for server in &survey.servers {
        look_closer(server, &mut health);
    }
    health.problems.extend(several_leaders(&survey));
    if let Some((seconds, reason)) = &survey.stuck_change {
        let text = format!("a membership change has made no progress for {seconds} s: {reason}");
        health.problems.push(text);
    }
    match probed {
        Ok(took) => {
            health.serves = true;
            health.write_ms = Some(round_ms(took));
        }
        // A session was opened, which requires a quorum just as a write does.
        Err(failure) if failure.exit == Exit::Denied => {
            health.serves = true;
            health.notes.push(format!(
                "a session was opened, but reads and writes were not tested: {}",
                failure.message
            ));
        }
        Err(failure) => health.problems.insert(0, failure.message),
    }
    health.healthy = health.serves && health.problems.is_empty();
    print(cli, &health)?;
    Ok(match (health.healthy, health.serves) {
        (true, _) => Exit::Graceful,
        (false, true) => Exit::Other,
        (false, false) => Exit::Unavailable,
    })
}

/// Reports drained servers like servers that are down, and each condition of the whole ensemble once.
fn report_conditions(survey: &Survey, given: &Health, health: &mut Verdict) {
    for server in &survey.servers {
        for condition in server.conditions() {
            if condition.is_drain() {
                let text = format!("{} is {}", name(server), condition.explanation);
                match given.require_all {
                    true => health.problems.push(text),
                    false => health.notes.push(text),
                }
            } else if !health.problems.contains(&condition.explanation) {
                health.problems.push(condition.explanation);
            }
        }
    }
}

fn print(cli: &Cli, health: &Verdict) -> Result<(), Failure> {
    if cli.output.format != Format::Table {
        return cli.output.record(health);
    }
    let verdict = match health.healthy {
        true => "healthy",
        false => "unhealthy",
    };
    let summary = health.margin().summary(health.serves);
    let write = health
        .write_ms
        .map_or_else(String::new, |ms| format!("; a write took {ms} ms"));
    print::out(|out| {
        say!(out: "{verdict}: {summary}{write}");
        for (kind, texts) in [("problem", &health.problems), ("note", &health.notes)] {
            for text in texts {
                say!(out: "{kind}: {}", escaped(text));
            }
        }
        for zone in &health.zones {
            let outcome = match zone.loss_is_survivable {
                true => "the ensemble survives its loss",
                false => "its loss would cost the quorum",
            };
            say!(out: "zone: {} ({}): {outcome}", escaped(&zone.name), listed(&zone.voters));
        }
        Ok(())
    })
}

/// Returns a server's display name.
pub(super) fn name(server: &Server) -> String {
    match server.id {
        Some(id) if id != 0 => format!("server {id} ({})", server.address),
        _ => server.address.clone(),
    }
}

/// Reports servers that each claim to order the writes, such as one that runs standalone beside its old ensemble.
fn several_leaders(survey: &Survey) -> Option<String> {
    let leads = |said: &Said| matches!(said.role(), Some("leader" | "standalone"));
    let leaders = survey
        .servers
        .iter()
        .filter(|server| server.said.as_ref().is_ok_and(leads));
    let leaders: Vec<&Server> = leaders.collect();
    // One server may be listed under several addresses.
    let ids: BTreeSet<u64> = leaders.iter().filter_map(|server| server.id).collect();
    let names: Vec<String> = leaders.into_iter().map(name).collect();
    (ids.len() > 1).then(|| {
        format!(
            "several servers accept writes as a leader, so they are separate ensembles: {}; compare their server.N \
             lines",
            names.join(", ")
        )
    })
}

/// Returns true if the survey has exactly one leader. Quorate servers must also have relayed the
/// leader's member list.
fn shows_one_leader(survey: &Survey) -> bool {
    let said = || survey.servers.iter().filter_map(|it| it.said.as_ref().ok());
    let has_leader = survey.leader().is_some()
        || said().any(|it| matches!(it.role(), Some("leader" | "standalone")))
            && !said().any(Said::knows_no_leader);
    has_leader && several_leaders(survey).is_none()
}

fn serves(server: &Server) -> bool {
    server.said.as_ref().is_ok_and(Said::takes_writes)
}

/// Returns the lag of each server that does not catch up with the leader's surveyed zxid in time.
async fn behind(asker: &Asker, survey: &Survey) -> Vec<Option<i64>> {
    let leader = survey.leader().map(|leader| leader.zxid);
    let Some(leader) = leader.or_else(|| leader_zxid(survey)) else {
        return vec![None; survey.servers.len()];
    };
    let lag = |zxid: i64, is_quorate: bool| {
        let lag = super::status::lag(leader, zxid, is_quorate);
        (lag > 0).then_some(lag)
    };
    let by_leader = |states: &[State]| {
        let of = |server: &Server| {
            let state = states.iter().find(|state| Some(state.id) == server.id)?;
            lag(state.zxid, true).filter(|_| state.how != "silent")
        };
        survey.servers.iter().map(of).collect()
    };
    let by_itself = |said: &Said| lag(said.zxid()?, said.is_quorate());
    let mut behind: Vec<Option<i64>> = match &*survey.states {
        [] => {
            let said = survey.servers.iter().map(|server| server.said.as_ref());
            said.map(|said| by_itself(said.ok()?)).collect()
        }
        states => by_leader(states),
    };
    for _ in 0..CATCH_UP_ROUNDS {
        if behind.iter().all(Option::is_none) {
            break;
        }
        tokio::time::sleep(CATCH_UP_PAUSE).await;
        if !survey.states.is_empty() {
            behind = by_leader(&states_of(&asker.peers(&survey.servers).await));
            continue;
        }
        let again = asker.again(&survey.servers, &["srvr"]).await;
        for (behind, said) in behind.iter_mut().zip(again) {
            if let Some(said) = said {
                *behind = by_itself(&said);
            }
        }
    }
    behind
}

/// Counts the voters, how many are up, and how many more may fail.
fn count(survey: &Survey, behind: &[Option<i64>], differing: &[&Server], health: &mut Verdict) {
    let (unknown, may_fail) = if survey.states.is_empty() {
        let unknown = count_answers(survey, behind, differing, health);
        (
            unknown,
            health.voters_up.saturating_sub(health.voters / 2 + 1),
        )
    } else {
        let voters = voters(survey, behind, differing);
        health.leader = survey.leader().map(|leader| leader.id);
        (health.voters, health.voters_up) = (voters.count, voters.working.len());
        health.zones = voters.zones();
        let without_zone = voters.without_zone();
        if !health.zones.is_empty() && !without_zone.is_empty() {
            health.notes.push(format!(
                "a voter without a quorate.zone counts as lost with every zone: {}",
                listed(&without_zone)
            ));
        }
        (0, voters.may_fail())
    };
    if unknown > 0 && may_fail == 0 {
        health.problems.push(format!(
            "cannot tell whether {unknown} of the servers are up: list all servers in --server, or add mntr to \
             4lw.commands.whitelist"
        ));
        return;
    }
    health.may_fail = Some(may_fail);
    let margin = health.margin();
    health.problems.extend(margin.problem());
    health.notes.extend(margin.advice().map(str::to_owned));
}

/// Returns the voters that the leader lists, and which of them could take over.
fn voters(survey: &Survey, behind: &[Option<i64>], differing: &[&Server]) -> Voters {
    // The leader takes a moment to notice a failed server, and also hears from servers that are not
    // serving clients.
    let is_out = |server: &Server| !serves(server) && survey.vouched(server).is_none();
    let lost = survey.servers.iter().zip(behind);
    let lost = lost.filter(|(server, behind)| behind.is_some() || is_out(server));
    let lost = lost
        .map(|(server, _)| server)
        .chain(differing.iter().copied());
    let lost: BTreeSet<u64> = lost.filter_map(|server| server.id).collect();
    let voters = survey.states.iter().filter(|state| !state.is_observer);
    let voters = voters.map(|state| (state.id, state.votes() && !lost.contains(&state.id)));
    Voters::of(&survey.diagnosis, voters)
}

/// Reports the ensemble's own findings, and problems that only this check can detect.
fn report_findings(survey: &Survey, differing: &[&Server], health: &mut Verdict) {
    health.findings.clone_from(&survey.diagnosis.findings);
    for finding in &health.findings {
        match finding.is_fault {
            true => health.problems.push(finding.explanation.clone()),
            false => health.notes.push(finding.explanation.clone()),
        }
    }
    let is_blamed = |server: &Server, culprit| {
        let mut faults = health
            .findings
            .iter()
            .filter(|it| it.is_fault && it.culprit == culprit);
        faults.any(|it| server.id.is_some_and(|id| it.servers.contains(&id)))
    };
    for server in differing
        .iter()
        .filter(|it| !is_blamed(it, Culprit::Server))
    {
        health.problems.push(format!(
            "{} has different data from the majority: preserve its files and check its log",
            name(server)
        ));
    }
    let silent = survey.states.iter().filter(|state| state.how == "silent");
    let silent: BTreeSet<u64> = silent.map(|state| state.id).collect();
    for server in survey.servers.iter().filter(|server| serves(server)) {
        if server.id.is_some_and(|id| silent.contains(&id)) {
            health.notes.push(format!(
                "{} responds to clients but not to the leader: check the link between them",
                name(server)
            ));
        }
    }
}

/// Formats IDs as `server 1` or `servers 1, 2`.
fn listed(ids: &[u64]) -> String {
    let plural = if ids.len() == 1 { "" } else { "s" };
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("server{plural} {}", ids.join(", "))
}

/// Counts the voters if no leader lists them. Returns the number of servers whose state is unknown.
fn count_answers(
    survey: &Survey,
    behind: &[Option<i64>],
    differing: &[&Server],
    health: &mut Verdict,
) -> usize {
    let answers = survey.servers.iter().zip(behind);
    let votes = |server: &Server| {
        let role = server.said.as_ref().ok().and_then(|said| said.role());
        matches!(role, Some("leader" | "follower" | "standalone"))
            && !differing.iter().any(|it| it.address == server.address)
    };
    let up = answers
        .filter(|(server, behind)| votes(server) && behind.is_none())
        .count();
    let said = || {
        survey
            .servers
            .iter()
            .filter_map(|server| Some((server.id, server.said.as_ref().ok()?)))
    };
    let leader = said().find(|(_, said)| matches!(said.role(), Some("leader" | "standalone")));
    health.leader = leader.and_then(|(id, _)| id);
    if leader.is_none() {
        health
            .problems
            .push("no server reports being the leader".to_owned());
    }
    let by_leader = leader.and_then(|(_, said)| said.figure::<usize>("synced_followers"));
    let named = survey
        .members
        .iter()
        .filter(|member| !member.is_observer)
        .count();
    let quorum_size = said().filter_map(|(_, said)| said.figure::<usize>("quorum_size"));
    let quorum_size = quorum_size.max().unwrap_or(0);
    let is_alone = leader.is_some_and(|(_, said)| said.role() == Some("standalone"));
    health.voters = match named {
        _ if is_alone => 1,
        0 => quorum_size.max(survey.servers.len()),
        named => named,
    };
    // The leader may be in contact with servers that cannot be queried from here.
    let heard = by_leader
        .map_or(0, |followers| followers + 1)
        .min(health.voters);
    let unasked = survey
        .servers
        .iter()
        .filter(|server| !server.is_askable())
        .count()
        + health.voters.saturating_sub(survey.servers.len());
    health.voters_up = match unasked {
        0 => up,
        _ => up.max(heard),
    };
    match by_leader {
        Some(_) => 0,
        None => unasked,
    }
}

/// Reports a server's warnings, certificate expiry and file descriptor usage.
fn look_closer(server: &Server, health: &mut Verdict) {
    let Ok(said) = &server.said else {
        return;
    };
    for warning in said.warnings() {
        health
            .notes
            .push(format!("{}: {}", name(server), warning.explanation));
    }
    if let Some(expires_at) = said.figure::<i64>("quorate_certificate_expires_seconds") {
        let now = SystemClock::new().wall_ms() / 1000;
        let left = expires_at - now;
        let due_at = said.figure::<i64>("quorate_certificate_renewal_due_seconds");
        let name = name(server);
        if left <= 0 {
            health
                .problems
                .push(format!("a certificate of {name} has expired"));
        } else if due_at.is_some_and(|at| at < now) {
            let left = Duration::from_secs(left.unsigned_abs() / 60 * 60);
            let left = humantime::format_duration(left);
            health.notes.push(format!(
                "a certificate of {name} is overdue for renewal; the earliest expiry is in {left}"
            ));
        }
    }
    let descriptors = |what: &str| said.figure::<f64>(&format!("{what}_file_descriptor_count"));
    if let (Some(open), Some(max)) = (descriptors("open"), descriptors("max"))
        && open > max * DESCRIPTORS_SHARE_MAX
    {
        health.notes.push(format!(
            "{} has {open} of {max} file descriptors open: at the limit it rejects new clients",
            name(server)
        ));
    }
}

/// Performs a quorum-confirmed read and a no-op write through the log. Returns the write's latency.
async fn probe(
    cli: &Cli,
    asker: &Asker,
    survey: &Survey,
    deadline: Instant,
) -> Result<Duration, Failure> {
    let unserved = |why: String| Err(Failure::new(Exit::Unavailable, why));
    // Skip unresponsive servers, which would delay opening the session.
    let serving = survey.servers.iter().filter(|server| serves(server));
    let (drained, serving): (Vec<_>, Vec<_>) =
        serving.partition(|server| server.said.as_ref().is_ok_and(Said::is_drained));
    let serving: Vec<&str> = serving
        .iter()
        .map(|server| server.address.as_str())
        .collect();
    if serving.is_empty() && !drained.is_empty() {
        return unserved(ONLY_DRAINED.to_owned());
    }
    if serving.is_empty() {
        return unserved(NOBODY_SERVES.to_owned());
    }
    let servers = cli.options.at_members(&serving.join(","));
    let asked = async {
        let client = servers.connect(|builder| builder).await?;
        let took = read_and_write(&client).await?;
        Ok::<_, Failure>((client, took))
    };
    let (client, took) = tokio::select! {
        asked = asked => asked?,
        said = asker.none_serves(&survey.servers) => {
            let mut said = said.iter().flatten();
            let why = said.find_map(|said| said.serves().err().flatten());
            return unserved(match why {
                Some(why) => format!("{NOBODY_SERVES}: {why}"),
                None => NOBODY_SERVES.to_owned(),
            });
        }
        () = sleep_until(deadline) => {
            return unserved(format!("no quorum committed a write within {:?}, or a limit on sessions rejected this check", cli.options.timeout));
        }
    };
    // If closing times out, the session expires later.
    let _ = timeout_at(deadline, client.close()).await;
    Ok(took)
}

async fn read_and_write(client: &Client) -> Result<Duration, Failure> {
    // Like missing credentials, a limit on this client says nothing about the ensemble.
    let limited = |error: Error| match error.reason() {
        Some(Reason::Throttled | Reason::QuotaExceeded) => {
            Failure::new(Exit::Denied, Failure::from(error).message)
        }
        _ => error.into(),
    };
    client.sync("/").await.map_err(limited)?;
    let session = client.session().map_or(0, quorate_client::SessionId::get);
    let begun = Instant::now();
    match client.delete(&format!("{PROBE}{session:x}")).await {
        Ok(()) => {}
        Err(error) => unless_taken(error).map_err(limited)?,
    }
    Ok(begun.elapsed())
}

/// Treats `NoNode` and `NoAuth` as success, because a quorum committed that outcome.
fn unless_taken(error: Error) -> Result<(), Error> {
    match error.reason() {
        Some(Reason::NoNode | Reason::NoAuth) => Ok(()),
        _ => Err(error),
    }
}

pub(super) fn round_ms(took: Duration) -> f64 {
    (took.as_secs_f64() * 10_000.0).round() / 10.0
}
