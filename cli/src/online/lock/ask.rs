//! `quorate step-down`, `transfer` and `revoke`: holders are asked to give it back.

use std::time::Duration;

use quorate_client::SessionId;
use quorate_recipes::{Election, delete_holder, revoke_holder};
use quorate_server::locks::{Contender, Kind, Lock, Revocation};
use tokio::time::timeout;

use super::{escaped, failure, line};
use crate::online::verb::*;

const WHO_OBEYS: &str = "The request is cooperative. The quorate command and programs that use Quorate's \
    recipes stop their work and release the lock or leadership. \
    Curator's InterProcessMutex does so if the application made it revocable. \
    Other libraries do not read such requests, so none is sent to them: end the holder's session with 'quorate sessions \
    end' instead.";

/// Whose holder is asked.
#[derive(clap::Args)]
#[group(skip)]
struct Asked {
    #[arg(id = "PATH")]
    path: String,
    /// How long to wait for the holder to comply; 0 returns immediately
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "30s")]
    wait: Duration,
}

/// Ask the leader of an election to step down
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate step-down /leader/billing --reason 'this host is rebooted'\n\n\
         The leader of the election at PATH resigns and rejoins behind all other candidates. {WHO_OBEYS}\n\n\
         Exit codes:\n  \
         0   the leader stepped down\n  \
         6   the election has no leader\n  \
         7   the leader's library does not read requests\n  \
         10  the leader had not stepped down after --wait"
    ))]
pub(crate) struct StepDown {
    #[command(flatten)]
    asked: Asked,
    /// Reason to send to the leader, which logs it
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    reason: String,
}

/// Ask the leader of an election to hand over to another candidate
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate transfer /leader/billing --to host-8\n\n\
         PATH must be an election, not a lock. {WHO_OBEYS}\n\n\
         Exit codes:\n  \
         0   the candidate is the leader\n  \
         6   no such candidate\n  \
         7   PATH is not an election, or the leader's library does not read requests\n  \
         10  the candidate was not the leader after --wait"
    ))]
pub(crate) struct Transfer {
    #[command(flatten)]
    asked: Asked,
    /// Identity of the candidate, as shown by 'quorate who'
    #[arg(long, value_name = "ID")]
    to: String,
}

/// Ask the holder of a lock to release it, or break the lock
#[derive(clap::Args)]
#[command(after_help = format!(
        "Examples:\n  \
         quorate revoke /jobs/backup --reason 'the disk is full'\n  \
         quorate revoke /jobs/backup --force     if the holder does not respond\n\n\
         {WHO_OBEYS}\n\n\
         --force is dangerous because it does not stop the holder's process. A command run by 'quorate lock' is \
         stopped once quorate learns of the revocation. A paused or partitioned holder can keep running alongside the \
         next holder until it detects that it has lost the lock. Use fencing tokens to reject its writes.\n\n\
         Exit codes:\n  \
         0   the lock was released\n  \
         6   the lock was not held\n  \
         7   the holder's library does not read requests\n  \
         10  the lock was still held after --wait"
    ))]
pub(crate) struct Revoke {
    #[command(flatten)]
    asked: Asked,
    /// Reason to send to the holder, which logs it
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    reason: String,
    /// Identity of the holder, if there are several
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Delete the holder's znode, which frees the lock immediately without the holder's cooperation
    #[arg(long)]
    force: bool,
}

pub(crate) async fn step_down(cli: &Cli, given: &StepDown) -> Result<(), Failure> {
    let client = cli.client().await?;
    let asked = &given.asked;
    let line = line::read(client, &asked.path).await?;
    let leader = asked.holder(&line, None)?;
    let revocation = line.revocation(leader);
    asked
        .request(cli, (leader, revocation), &given.reason, "has stepped down")
        .await
}

pub(crate) async fn revoke(cli: &Cli, given: &Revoke) -> Result<(), Failure> {
    let client = cli.client().await?;
    let asked = &given.asked;
    let line = line::read(client, &asked.path).await?;
    let holder = asked.holder(&line, given.id.as_ref())?;
    if given.force {
        let who = match &*holder.identity {
            "" => format!("session {:#x}", holder.session),
            identity => escaped(identity).into_owned(),
        };
        let path = escaped(&asked.path);
        cli.confirm(&format!(
            "Forcibly revoke {path} from {who}? Its process may keep running alongside the next holder."
        ))?;
        delete_holder(client, &holder.path, &given.reason).await?;
        cli.output
            .done(&holder.identity, &format!("{who} has lost {path}"))?;
        return Ok(());
    }
    let revocation = line.revocation(holder);
    asked
        .request(cli, (holder, revocation), &given.reason, "has released it")
        .await
}

pub(crate) async fn transfer(cli: &Cli, given: &Transfer) -> Result<(), Failure> {
    let client = cli.client().await?;
    let asked = &given.asked;
    let to = &given.to;
    let line = line::read(client, &asked.path).await?;
    let leader = asked.holder(&line, None)?;
    if line.kind != Kind::Election {
        bail!(Conflict: "{} is not an election: only leadership can be transferred", escaped(&asked.path));
    }
    if leader.identity == *to {
        cli.output
            .done(to, &format!("{to} is already the leader"))?;
        return Ok(());
    }
    if !line.waiting.iter().any(|seat| seat.identity == *to) {
        let names: Vec<_> = line
            .waiting
            .iter()
            .map(|seat| seat.identity.as_str())
            .collect();
        let others = match names.is_empty() {
            true => "there are no other candidates".to_owned(),
            false => format!("the candidates are {}", names.join(", ")),
        };
        let message = format!("{to} is not a candidate in {}: {others}", asked.path);
        return Err(Failure::new(Exit::NotFound, escaped(&message)));
    }
    if line.revocation(leader) != Revocation::Obeys {
        return Err(asked.not_revocable(leader));
    }
    let election = Election::new(client, &asked.path);
    election.request_transfer(to).await.map_err(failure)?;
    let mut events = election.observe();
    let leads = async {
        while let Some(event) = events.next().await {
            use quorate_recipes::election::LeaderEvent::Elected;
            if matches!(event.map_err(failure)?, Elected(leader) if leader.identity == *to) {
                return Ok(());
            }
        }
        Err(
            failure!(Unavailable: "the session has ended: run 'quorate who' to see the current leader"),
        )
    };
    match timeout(asked.wait, leads).await {
        Ok(led) => led?,
        Err(_) if asked.wait.is_zero() => return asked.done(cli, leader, "was asked to hand over"),
        Err(_) => return Err(asked.late(leader)),
    }
    cli.output.done(to, &format!("{to} leads"))
}

impl Asked {
    /// The holder of this name, or the only one.
    fn holder<'a>(&self, line: &'a Lock, id: Option<&String>) -> Result<&'a Contender, Failure> {
        let path = escaped(&self.path);
        let is_meant = |seat: &&Contender| id.is_none_or(|id| seat.identity == *id);
        let found: Vec<&Contender> = line.holders.iter().filter(is_meant).collect();
        match (&*found, id) {
            ([holder], _) | ([holder, ..], Some(_)) => Ok(holder),
            ([_, ..], None) => {
                let names: Vec<&str> = found.iter().map(|seat| seat.identity.as_str()).collect();
                bail!(Usage: "{path} has several holders: choose one with --id: {}", escaped(&names.join(", ")))
            }
            ([], Some(id)) => bail!(NotFound: "{} does not hold {path}", escaped(id)),
            ([], None) => bail!(NotFound: "{path} is not held"),
        }
    }

    /// Writes the request into the holder's znode if that can work, and waits for the release.
    async fn request(
        &self,
        cli: &Cli,
        (holder, revocation): (&Contender, Revocation),
        reason: &str,
        done: &str,
    ) -> Result<(), Failure> {
        if !matches!(revocation, Revocation::Obeys | Revocation::IfRevocable) {
            return Err(self.not_revocable(holder));
        }
        let client = cli.client().await?;
        revoke_holder(client, &holder.path, reason)
            .await
            .map_err(failure)?;
        let ended = self.wait_for_end(cli, client, holder, done).await;
        if ended.is_err() && revocation == Revocation::IfRevocable && !holder.has_request() {
            // The request has replaced its data. A lock that is revocable has been notified by now.
            match client
                .set(&holder.path, &holder.identity)
                .idempotent()
                .await
            {
                Err(error) if !error.is(Reason::NoNode) => {
                    say(&format!("cannot restore the holder's data: {error}"));
                }
                _ => {}
            }
        }
        ended
    }

    fn not_revocable(&self, holder: &Contender) -> Failure {
        let session = SessionId::new(holder.session);
        let advice = match session {
            Some(session) => format!(
                "stop its process, or end its session with 'quorate sessions end {session} --admin zoo.cfg'"
            ),
            None => {
                "its znode has no session, so delete it with 'quorate revoke --force'".to_owned()
            }
        };
        let message = format!(
            "{} holds {} with a library that ignores such requests, so nothing was changed: {advice}",
            Some(&*holder.identity)
                .filter(|it| !it.is_empty())
                .unwrap_or("a client"),
            self.path
        );
        Failure::new(Exit::Conflict, escaped(&message))
    }

    /// Waits until the holder's znode has gone.
    async fn wait_for_end(
        &self,
        cli: &Cli,
        client: &Client,
        holder: &Contender,
        done: &str,
    ) -> Result<(), Failure> {
        if self.wait.is_zero() {
            return self.done(cli, holder, "was asked to release");
        }
        let gone = async {
            loop {
                let (found, changed) = client.exists(&holder.path).watch().await?;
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

    fn done(&self, cli: &Cli, holder: &Contender, what: &str) -> Result<(), Failure> {
        let text = format!("{} {what}", holder.identity);
        cli.output.done(&holder.identity, &text)
    }

    fn late(&self, holder: &Contender) -> Failure {
        failure!(Late: "{} was asked but still holds {} after {:?}: its library may ignore such requests; see --help",
            escaped(&holder.identity), escaped(&self.path), self.wait)
    }
}
