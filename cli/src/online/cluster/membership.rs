//! `quorate members`: lists and changes the membership of a running ensemble.

use super::member::{self, Member};
use super::survey::survey;
use crate::online::verb::*;

const FORM: &str = "server.4=zk4:2888:3888;2181";

/// List or change the members of a running ensemble
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate members\n  \
    quorate members add 'server.4=zk4:2888:3888;2181' --auth @superuser\n  \
    quorate members remove 2\n\n\
    Changes require reconfigEnabled=true on the servers and WRITE permission on /zookeeper/config, which by default \
    only the superuser has. If the membership changes concurrently, your change is rejected.\n\n\
    Exit codes:\n  \
    0  success\n  \
    6  no such member\n  \
    7  the membership changed concurrently, or a quorum of the new members is not in sync\n  \
    8  no server is reachable\n  \
    9  permission denied")]
pub(crate) struct Members {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(clap::Subcommand)]
enum Verb {
    /// List the members (the default)
    Ls,
    /// Add servers, or update the server.N lines of existing members
    #[command(after_help = "Example:\n  \
        quorate members add 'server.4=zk4:2888:3888;2181'\n\n\
        Start the new server first, with its own server.N line and those of the current members in its zoo.cfg. It \
        joins once it has caught up.")]
    Add {
        #[arg(id = "LINE", required = true, help = format!("A server.N line as in zoo.cfg, such as {FORM}; add \
            :observer after the peer ports for a non-voting member"))]
        lines: Vec<String>,
    },
    /// Remove servers from the ensemble; stop them afterwards
    #[command(after_help = "Example:\n  quorate members remove 4")]
    Remove {
        /// Server IDs, as in the server.N lines
        #[arg(id = "ID", required = true, value_delimiter = ',')]
        ids: Vec<u64>,
    },
    /// Promote observers to voting members
    Promote {
        /// Server IDs, as in the server.N lines
        #[arg(id = "ID", required = true, value_delimiter = ',')]
        ids: Vec<u64>,
    },
    /// Demote voting members to observers
    Demote {
        /// Server IDs, as in the server.N lines
        #[arg(id = "ID", required = true, value_delimiter = ',')]
        ids: Vec<u64>,
    },
}

#[derive(Debug, Serialize)]
struct Line {
    id: u64,
    role: &'static str,
    /// The address for peer connections.
    peers: String,
    /// The address for client connections.
    clients: Option<String>,
    /// The whole line, for `members add` or a `zoo.cfg`.
    line: String,
}

columns!(Line: |it| "ID" => it.id, "ROLE" => it.role, "CLIENTS" => cell(&it.clients), "LINE" => it.line);

impl From<&Member> for Line {
    fn from(member: &Member) -> Self {
        Self {
            id: member.id,
            role: member.role(),
            peers: member.peer_host.clone(),
            clients: member.client_address(false),
            line: format!("server.{}={}", member.id, member.text),
        }
    }
}

/// The members, and the version that a change is conditional on.
struct Known {
    members: Vec<Member>,
    version: Option<i64>,
}

impl Known {
    fn of(text: &[u8]) -> Self {
        let (mut members, version) = member::members(&String::from_utf8_lossy(text));
        members.sort_by_key(|member| member.id);
        Self {
            members,
            version: version.and_then(|version| super::words::hexadecimal(&version)),
        }
    }

    fn get(&self, id: u64) -> Result<&Member, Failure> {
        let found = self.members.iter().find(|member| member.id == id);
        found.ok_or_else(|| {
            let ids: Vec<String> = self
                .members
                .iter()
                .map(|member| member.id.to_string())
                .collect();
            failure!(NotFound: "no member has ID {id}: the members are {}", ids.join(", "))
        })
    }

    fn with_role(&self, ids: &[u64], is_observer: bool) -> Result<Change, Failure> {
        let line = |id: &u64| Ok(with_role(self.get(*id)?, is_observer));
        Ok(Change {
            join: ids.iter().map(line).collect::<Result<_, Failure>>()?,
            ..Change::default()
        })
    }

    fn print(&self, cli: &Cli) -> Result<(), Failure> {
        let lines: Vec<Line> = self.members.iter().map(Line::from).collect();
        cli.output.rows(&lines)
    }
}

/// A requested membership change.
#[derive(Default)]
struct Change {
    join: Vec<String>,
    leave: Vec<u64>,
}

pub(crate) async fn run(cli: &Cli, given: &Members) -> Result<(), Failure> {
    let known = read(cli).await?;
    let change = match &given.verb {
        None | Some(Verb::Ls) => {
            if known.members.is_empty() {
                let why = "a standalone server has no members: add server.N lines to form an ensemble, or use `quorate members add` with reconfigEnabled=true";
                print::error(why.to_owned());
            }
            known.print(cli)?;
            return Ok(());
        }
        Some(Verb::Add { lines }) => add(cli, &known, lines)?,
        Some(Verb::Remove { ids }) => remove(cli, &known, ids).await?,
        Some(Verb::Promote { ids }) => known.with_role(ids, false)?,
        Some(Verb::Demote { ids }) => {
            let loss = loss(cli, &known, ids).await;
            cli.confirm(&format!("Demote {} to observer?{loss}", list(ids)))?;
            known.with_role(ids, true)?
        }
    };
    let client = cli.client().await?;
    let mut request = client.reconfigure();
    for line in &change.join {
        request = request.join(line);
    }
    for id in change.leave {
        request = request.leave(id);
    }
    if let Some(version) = known.version {
        request = request.if_version(version);
    }
    let (text, _) = request
        .await
        .map_err(|error| explained(error, &change.join))?;
    Known::of(&text).print(cli)
}

async fn read(cli: &Cli) -> Result<Known, Failure> {
    let (text, _) = cli.client().await?.members().await?;
    Ok(Known::of(&text))
}

fn add(cli: &Cli, known: &Known, lines: &[String]) -> Result<Change, Failure> {
    let mut change = Change::default();
    for line in lines {
        let Some(member) = Member::parse(line).filter(|_| !line.contains([',', '\n'])) else {
            bail!(Usage: "{}: expected a server.N line such as {FORM}", escaped(line));
        };
        if let Ok(before) = known.get(member.id)
            && before.text != member.text
        {
            cli.confirm(&format!(
                "Server {} is already a member, as {}. Replace its line?",
                member.id, before.text
            ))?;
        }
        change.join.push(line.trim().to_owned());
    }
    Ok(change)
}

async fn remove(cli: &Cli, known: &Known, ids: &[u64]) -> Result<Change, Failure> {
    for id in ids {
        known.get(*id)?;
    }
    let loss = loss(cli, known, ids).await;
    cli.confirm(&format!("Remove {}?{loss}", list(ids)))?;
    Ok(Change {
        leave: ids.to_vec(),
        ..Change::default()
    })
}

fn list(ids: &[u64]) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    match ids.as_slice() {
        [id] => format!("server {id}"),
        ids => format!("servers {}", ids.join(", ")),
    }
}

/// Describes the ensemble's fault tolerance once the servers in `without` no longer vote. Returns
/// an empty string if the survey fails. With `--yes` there is no prompt, so the survey is skipped
/// to avoid the delay.
async fn loss(cli: &Cli, known: &Known, without: &[u64]) -> String {
    if cli.yes {
        return String::new();
    }
    let votes = |member: &&Member| !member.is_observer && !without.contains(&member.id);
    let left: Vec<u64> = known
        .members
        .iter()
        .filter(votes)
        .map(|member| member.id)
        .collect();
    let Ok(survey) = survey(cli, &["srvr", "conf"]).await else {
        return String::new();
    };
    let down = survey.servers.iter().filter(|server| {
        let is_left = server.id.is_some_and(|id| left.contains(&id));
        is_left
            && server.is_askable()
            && server
                .said
                .as_ref()
                .map_or(true, |said| said.serves().is_err())
    });
    let down = down.count();
    let up = left.len() - down;
    let majority = left.len() / 2 + 1;
    let voters = match left.len() {
        1 => "1 voting server".to_owned(),
        voters => format!("{voters} voting servers"),
    };
    let down = match down {
        0 => String::new(),
        down => format!(", {down} of them down"),
    };
    match up.checked_sub(majority) {
        None => {
            format!(
                " {voters} would remain{down}: that is not a quorum, so the ensemble would stop serving."
            )
        }
        Some(0) => format!(" {voters} would remain{down}, and none may fail."),
        Some(spare) => format!(" {voters} would remain{down}, and {spare} may fail."),
    }
}

/// Returns the member's `server.N` line with its role replaced.
fn with_role(member: &Member, is_observer: bool) -> String {
    let role = match is_observer {
        true => "observer",
        false => "participant",
    };
    let (peers, clients) = match member.text.split_once(';') {
        Some((peers, clients)) => (peers, format!(";{clients}")),
        None => (member.text.as_str(), String::new()),
    };
    let peers = peers.split('|').map(|address| {
        let bare = address
            .strip_suffix(":participant")
            .or_else(|| address.strip_suffix(":observer"));
        format!("{}:{role}", bare.unwrap_or(address))
    });
    format!(
        "server.{}={}{clients}",
        member.id,
        peers.collect::<Vec<_>>().join("|")
    )
}

/// Converts a rejected change into an error that gives the cause and the remedy.
fn explained(error: Error, joining: &[String]) -> Failure {
    let failure = match error.reason() {
        Some(Reason::ReconfigDisabled) => {
            failure!(Denied: "reconfiguration is disabled: set reconfigEnabled=true in every zoo.cfg and do a rolling \
                restart")
        }
        Some(Reason::NoAuth) => {
            failure!(Denied: "changing members requires WRITE permission on /zookeeper/config: authenticate as the \
                superuser with --auth digest:super:password")
        }
        Some(Reason::NewConfigNoQuorum) => {
            failure!(Conflict: "a quorum of the new members is not in sync: start the new servers first, and add one \
                at a time")
        }
        Some(Reason::ReconfigInProgress) => {
            failure!(Conflict: "another membership change is in progress: retry when it has finished")
        }
        Some(Reason::BadVersion) => {
            failure!(Conflict: "the membership changed concurrently: review it with 'quorate members' and retry")
        }
        Some(Reason::Unimplemented) => {
            failure!(Other: "a standalone server cannot add members: give it its own server.N line, and on ZooKeeper \
                also set standaloneEnabled=false")
        }
        Some(Reason::BadArguments) if !joining.is_empty() => {
            failure!(Usage: "the servers rejected {}: write a complete line such as {FORM}, and give every member a \
                distinct address", escaped(&joining.join(" ")))
        }
        Some(Reason::BadArguments) => {
            failure!(Usage: "the servers rejected the change: at least one voting server must remain")
        }
        _ => return error.into(),
    };
    failure!((failure.exit): "nothing was changed: {}", failure.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_role_changes_only_the_role() {
        #[rustfmt::skip]
        let cases = [
            ("server.4=zk4:2888:3888:observer;0.0.0.0:2181", "server.4=zk4:2888:3888:participant;0.0.0.0:2181"),
            ("server.4=zk4:2888:3888", "server.4=zk4:2888:3888:participant"),
            ("server.4=a:1:2:observer|b:1:2:observer;2181", "server.4=a:1:2:participant|b:1:2:participant;2181"),
        ];
        for (line, expected) in cases {
            assert_eq!(with_role(&Member::parse(line).unwrap(), false), expected);
        }
    }
}
