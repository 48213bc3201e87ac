//! `quorate elect`

use std::time::Duration;

use quorate_recipes::Election;
use quorate_recipes::election::{Compat, Leader, LeaderEvent, Rank};

use super::super::output::reader_gone;
use super::options::{EXIT_CODES, Options, PROMISES};
use super::turn::{Ended, Turns, Waited};
use super::{escaped, failure};
use crate::online::verb::*;

/// Campaign in a leader election, and run a command while leader
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate elect /leader/billing --id $(hostname) --value 10.0.0.7:8080 -- billing --leader\n  \
         quorate elect /leader/billing --rank 1.4.2 --check 'pg_isready -q' -- billing --leader\n  \
         quorate elect /leader/billing --observe -o json\n\n\
         Without COMMAND, quorate still campaigns: once elected, it prints the fencing token and remains the leader \
         until Ctrl-C. To see the leader without campaigning, use --observe or 'quorate who PATH'.\n\n\
         After losing or giving up leadership, quorate rejoins the election behind all other candidates, unless it \
         received SIGINT or SIGTERM, and once --check passes. When the command exits on its own, quorate resigns and exits with the command's \
         exit code. To campaign again after that, run quorate under a supervisor, such as systemd with Restart=always \
         or a container restart policy.\n\n\
         With --rank, a leader whose command fails, whose check fails or that dies has the lowest rank for a minute, and \
         for up to an hour after repeated failures, even if it is restarted. See 'quorate clear-penalties'.\n\n\
         Processes that outlive the command receive SIGTERM after --grace, unless --wait-for-background is given.\n\n\
         {PROMISES}\n\n\
         {EXIT_CODES}"
    ))]
pub(crate) struct Elect {
    /// Path of the election; created if it does not exist
    #[arg(id = "PATH")]
    path: String,
    #[command(flatten)]
    options: Options,
    /// Value to publish to observers while leader, such as an address
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// Priority or version, such as 10 or 1.31.2: a leader with a rank hands over to a candidate with a higher one
    #[arg(long, value_name = "RANK", allow_negative_numbers = true)]
    rank: Option<Rank>,
    /// Let the lowest rank lead instead, such as the oldest version; all candidates must pass this
    #[arg(long, requires = "rank")]
    lowest_rank_leads: bool,
    /// How long a better candidate must have been campaigning before this one hands over to it
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "5s")]
    rank_delay: Duration,
    /// Do not campaign: print the current leader, then every change
    #[arg(long, conflicts_with_all = ["COMMAND", "value", "rank", "check", "ticket_file"])]
    observe: bool,
    /// Use only the znode names of Curator's LeaderLatch or LeaderSelector, or of kazoo's Election [default: names that all
    /// three wait for; with --rank, latch]
    #[arg(long, value_name = "LIBRARY", value_parser = ["latch", "selector", "kazoo"])]
    naming: Option<String>,
}

pub(crate) async fn run(cli: &Cli, given: &Elect) -> Result<Exit, Failure> {
    let compat = match given.naming.as_deref() {
        None => Compat::default(),
        Some("selector") => Compat::Selector,
        Some("kazoo") => Compat::Kazoo,
        Some(_) => Compat::Latch,
    };
    if given.observe {
        let election = Election::new(cli.client().await?, &given.path).compat(compat);
        return tokio::select! {
            done = observe(cli, &election) => done,
            () = reader_gone() => Ok(Exit::Graceful),
        };
    }
    given.options.check()?;
    let value = given.value.clone().unwrap_or_default();
    let rank = given.rank.map(|rank| {
        if given.lowest_rank_leads {
            rank.reversed()
        } else {
            rank
        }
    });
    let rank_delay = given.rank_delay;
    cli.ending.takes_its_time();
    let cli = cli.clone();
    Turns::run(&given.path, &given.options, |mut turns| async move {
        let client = match turns.connect(&cli).await? {
            Waited::Granted(client) => client,
            Waited::Interrupted(exit) => return Ok(exit),
        };
        let election = Election::new(&client, &turns.path)
            .identity(turns.options.identity())
            .lock_delay(turns.options.lock_delay)
            .prefer_after(rank_delay)
            .compat(compat);
        let election = rank.into_iter().fold(election, Election::rank);
        turns.rejoins = true;
        let done = loop {
            match term(&cli, &client, &election, &value, &mut turns).await {
                Ok(Ended::ByItself(exit)) => break Ok(exit),
                Ok(Ended::Stopped) => match turns.told_to_end() {
                    Some(exit) => break Ok(exit),
                    None => {
                        turns.go_on();
                        if rank.is_some() && turns.has_failed_as_holder() {
                            say("this candidate has the lowest rank for a minute, or longer after repeated failures");
                        }
                    }
                },
                Err(failure) => break Err(failure),
            }
        };
        turns.give_back(client.close()).await;
        done
    })
    .await
}

async fn term(
    cli: &Cli,
    client: &Client,
    election: &Election,
    value: &str,
    turns: &mut Turns,
) -> Result<Ended, Failure> {
    let mut guard = turns.guard(cli, client)?;
    let ask = |left: Option<Duration>| async move {
        match left {
            None => election.campaign(value).await,
            Some(left) => election.campaign_for_holder(left, value).await,
        }
    };
    let leader = async { Some(election.leader().await.ok()??.identity) };
    let leadership = match turns.wait(guard.as_mut(), ask, leader).await? {
        Waited::Granted(leadership) => leadership,
        Waited::Interrupted(exit) => return Ok(Ended::ByItself(exit)),
    };
    let lease = leadership.term().lease().clone();
    let ended = match guard {
        Some(guard) => Ok(turns.take(guard, &lease, &[]).await),
        None => turns.hold(cli, &lease).await,
    };
    turns.conclude(leadership.into_guard(), ended).await
}

async fn observe(cli: &Cli, election: &Election) -> Result<Exit, Failure> {
    let mut events = election.observe();
    while let Some(event) = events.next().await {
        let (event, leader) = match event.map_err(failure)? {
            LeaderEvent::Elected(leader) => ("elected", Some(leader)),
            LeaderEvent::Proclaimed(leader) => ("proclaimed", Some(leader)),
            LeaderEvent::Vacant => ("vacant", None),
            _ => ("unknown", None),
        };
        let text = match &leader {
            Some(leader) => text(leader),
            None if event == "vacant" => "no leader".to_owned(),
            None => "no server is reachable: the leader is unknown".to_owned(),
        };
        let change = Change {
            event,
            identity: leader.as_ref().map(|leader| leader.identity.clone()),
            value: leader.as_ref().and_then(|leader| leader.value.clone()),
            token: leader
                .as_ref()
                .and_then(|leader| leader.token)
                .map(u64::from),
            since: leader
                .as_ref()
                .and_then(|leader| leader.since)
                .map(super::who::time),
            transitions: leader.map(|leader| leader.transitions),
        };
        cli.output.event(&change, &escaped(&text))?;
    }
    Ok(Exit::Unavailable)
}

fn text(leader: &Leader) -> String {
    let mut text = format!("{} leads", leader.identity);
    if let Some(value) = leader.value.as_deref().filter(|value| !value.is_empty()) {
        text.push_str(&format!(" at {value}"));
    }
    if let Some(token) = leader.token {
        text.push_str(&format!(", token {token}"));
    }
    text
}

#[derive(Serialize)]
struct Change {
    event: &'static str,
    identity: Option<String>,
    value: Option<String>,
    token: Option<u64>,
    /// By the leader's own clock.
    since: Option<String>,
    transitions: Option<u64>,
}
