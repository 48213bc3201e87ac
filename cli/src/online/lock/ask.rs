//! `quorate step-down`, `transfer` and `revoke`: holders are asked to give it back.

use std::time::Duration;

use tokio::time::timeout;

use super::line::{Line, Recipe, Seat};
use super::{escaped, failure};
use crate::online::verb::*;

pub(crate) const WHO_OBEYS: &str = "\
What the holder does: quorate and programs on Quorate's recipes stop their work and give it back. Curator's\n\
InterProcessMutex does if its program has made it revocable. Curator's LeaderLatch and LeaderSelector, kazoo,\n\
go-zookeeper and ZooKeeper's own recipes do not look.";

/// Whose holder is asked.
#[derive(clap::Args)]
#[group(skip)]
struct Asked {
    #[arg(id = "PATH")]
    path: String,
    /// How long to wait until it has done so; 0 does not wait
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "30s")]
    wait: Duration,
}

/// Ask a leader to step down
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate step-down /leader/billing --reason 'this host is rebooted'\n\n\
         It stands again behind all other candidates. {WHO_OBEYS}\n\n\
         Exit code 0 when it leads no more; 6 if nobody led, 10 if it still leads after --wait."
    ))]
pub(crate) struct StepDown {
    #[command(flatten)]
    asked: Asked,
    /// What the holder is told, and has in its log
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    reason: String,
}

/// Ask a leader to hand over to another candidate
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate transfer /leader/billing --to host-8\n\n\
         {WHO_OBEYS}\n\n\
         Exit code 0 when the candidate leads; 6 if it does not stand, 10 if it does not lead within --wait."
    ))]
pub(crate) struct Transfer {
    #[command(flatten)]
    asked: Asked,
    /// The candidate, as 'quorate who' names it
    #[arg(long, value_name = "ID")]
    to: String,
}

/// Ask the holder of a lock to give it back, or take it away
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate revoke /jobs/backup --reason 'the disk is full'\n  \
         quorate revoke /jobs/backup --force     if the holder does not react\n\n\
         {WHO_OBEYS}\n\n\
         --force is dangerous: the holder's process is not stopped by it. One of quorate's is, as soon as it\n\
         learns of it; one that is stopped or cut off goes on until its session ends, beside the next holder.\n\n\
         Exit code 0 when it was given back; 6 if nobody held it, 10 if it is still held after --wait."
    ))]
pub(crate) struct Revoke {
    #[command(flatten)]
    asked: Asked,
    /// What the holder is told, and has in its log
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    reason: String,
    /// Which holder, where there may be several
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Delete the holder's znode: others have the lock at once, whatever the holder does
    #[arg(long)]
    force: bool,
}

pub(crate) async fn step_down(cli: &Cli, given: &StepDown) -> Result<(), Failure> {
    let client = cli.client().await?;
    let asked = &given.asked;
    let line = Line::read(client, &asked.path).await?;
    let leader = asked.holder(&line, None)?;
    line.ask(client, leader, &given.reason).await?;
    asked
        .wait_for_end(cli, client, leader, "has stepped down")
        .await
}

pub(crate) async fn revoke(cli: &Cli, given: &Revoke) -> Result<(), Failure> {
    let client = cli.client().await?;
    let asked = &given.asked;
    let line = Line::read(client, &asked.path).await?;
    let holder = asked.holder(&line, given.id.as_ref())?;
    if given.force {
        let (who, path) = (escaped(&holder.identity), escaped(&asked.path));
        cli.confirm(&format!(
            "Take {path} away from {who}? Its process may go on working, beside the next holder."
        ))?;
        holder.take_away(client).await?;
        cli.output
            .done(&holder.identity, &format!("{who} has lost {path}"))?;
        return Ok(());
    }
    line.ask(client, holder, &given.reason).await?;
    asked
        .wait_for_end(cli, client, holder, "has given it back")
        .await
}

pub(crate) async fn transfer(cli: &Cli, given: &Transfer) -> Result<(), Failure> {
    let client = cli.client().await?;
    let asked = &given.asked;
    let to = &given.to;
    let line = Line::read(client, &asked.path).await?;
    let leader = asked.holder(&line, None)?;
    let Recipe::Election(election) = &line.recipe else {
        bail!(Conflict: "{} is no election: only leadership can be handed over", escaped(&asked.path));
    };
    if leader.identity == *to {
        cli.output.done(to, &format!("{to} leads already"))?;
        return Ok(());
    }
    if !line.waiting.iter().any(|seat| seat.identity == *to) {
        let names: Vec<_> = line
            .waiting
            .iter()
            .map(|seat| seat.identity.as_str())
            .collect();
        let others = match names.is_empty() {
            true => "nobody else stands".to_owned(),
            false => format!("these stand: {}", names.join(", ")),
        };
        let message = format!("{to} does not stand for {}: {others}", asked.path);
        return Err(Failure::new(Exit::NotFound, escaped(&message)));
    }
    election.request_transfer(to).await.map_err(failure)?;
    let mut events = election.observe();
    let leads = async {
        while let Some(event) = events.next().await {
            use quorate_recipes::election::LeaderEvent::Elected;
            if matches!(event.map_err(failure)?, Elected(leader) if leader.identity == *to) {
                return Ok(());
            }
        }
        Err(failure!(Unavailable: "the session is over: 'quorate who' shows who leads"))
    };
    match timeout(asked.wait, leads).await {
        Ok(led) => led?,
        Err(_) if asked.wait.is_zero() => return asked.done(cli, leader, "was asked"),
        Err(_) => return Err(asked.late(leader)),
    }
    cli.output.done(to, &format!("{to} leads"))
}

impl Asked {
    /// The holder of this name, or the only one.
    fn holder<'a>(&self, line: &'a Line, id: Option<&String>) -> Result<&'a Seat, Failure> {
        let path = escaped(&self.path);
        let is_meant = |seat: &&Seat| id.is_none_or(|id| seat.identity == *id);
        let found: Vec<&Seat> = line.holders.iter().filter(is_meant).collect();
        match (&*found, id) {
            ([holder], _) | ([holder, ..], Some(_)) => Ok(holder),
            ([_, ..], None) => {
                let names: Vec<&str> = found.iter().map(|seat| seat.identity.as_str()).collect();
                bail!(Usage: "{path} has several holders: name one by --id: {}", escaped(&names.join(", ")))
            }
            ([], Some(id)) => bail!(NotFound: "{} does not hold {path}", escaped(id)),
            ([], None) => bail!(NotFound: "nobody holds {path}"),
        }
    }

    /// Waits until the holder's znode has gone.
    async fn wait_for_end(
        &self,
        cli: &Cli,
        client: &Client,
        holder: &Seat,
        done: &str,
    ) -> Result<(), Failure> {
        if self.wait.is_zero() {
            return self.done(cli, holder, "was asked");
        }
        let gone = async {
            loop {
                let (found, changed) = client.exists(&holder.znode).watch().await?;
                if found.is_none() {
                    return Ok::<_, Error>(());
                }
                changed.changed().await.ok();
            }
        };
        match timeout(self.wait, gone).await {
            Ok(gone) => gone?,
            Err(_) => return Err(self.late(holder)),
        }
        self.done(cli, holder, done)
    }

    fn done(&self, cli: &Cli, holder: &Seat, what: &str) -> Result<(), Failure> {
        let text = format!("{} {what}", holder.identity);
        cli.output.done(&holder.identity, &text)
    }

    fn late(&self, holder: &Seat) -> Failure {
        failure!(Late: "{} was asked, and still holds {} after {:?}: its library may not look, see --help",
            escaped(&holder.identity), escaped(&self.path), self.wait)
    }
}
