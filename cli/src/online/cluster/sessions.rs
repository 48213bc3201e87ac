//! `quorate sessions`: who has a session, and the end of one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_server::system::clock::{Clock as _, SystemClock};
use serde::Deserialize;
use serde_json::Value;

use super::super::contexts::unless_empty;
use super::admin::ask;
use super::connections;
use super::survey::{Survey, survey};
use super::words::hexadecimal;
use crate::online::verb::*;
use crate::shared::lines::Hex;

/// List client sessions, or end or close one
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate sessions\n  \
    quorate sessions --admin /etc/quorate/zoo.cfg -o json\n  \
    quorate sessions end 0x100000000001f --admin /etc/quorate/zoo.cfg\n\n\
    Without --admin, the command queries every server with the four-letter words cons, dump and wchc, where \
    4lw.commands.whitelist allows them.\n\n\
    Exit codes:\n  \
    0  success\n  \
    6  no such session\n  \
    8  no server is reachable\n  \
    9  the four-letter words are disabled, or permission was denied")]
pub(crate) struct Sessions {
    /// Use a Quorate server's admin port: give a local data directory or zoo.cfg, or http://HOST:8080
    #[arg(long, value_name = "WHERE", env = unless_empty("QUORATE_ADMIN"), hide_env_values = true, global = true)]
    admin: Option<PathBuf>,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(clap::Subcommand)]
enum Verb {
    /// List the sessions (the default)
    Ls,
    /// Expire a session and delete its ephemeral znodes
    #[command(after_help = "Examples:\n  \
        quorate sessions end 0x100000000001f --admin /etc/quorate/zoo.cfg\n  \
        quorate sessions end 0x100000000001f --admin http://zk1:8080 --auth @superuser\n\n\
        You can send the request to any server in the ensemble. Locks and leadership held by the session are released \
        immediately, while the client process may keep working until it learns of the expiry. If that is unsafe, stop \
        the process instead.\n\n\
        ZooKeeper cannot end another client's session. With ZooKeeper, stop or disconnect the client and wait for the \
        session timeout.")]
    End {
        /// Session ID as listed by 'quorate sessions', such as 0x100000000001f
        #[arg(id = "ID")]
        id: String,
    },
    /// Close the session of a process that has died, so that its locks are released immediately
    #[command(after_help = "Examples:\n  \
        quorate sessions close --ticket-file /run/billing/ticket\n\n\
        Run this from a supervisor after the process has exited, as systemd's ExecStopPost does. If the file was written \
        by 'quorate lock --ticket-file' or Rust's TicketFile, the command refuses while that process runs, and waits up \
        to --timeout for the processes that it started.\n\n\
        For any other file, you must ensure that they have all exited, or the next holder overlaps with them. Such a file has one \
        line: the session ID as an unsigned hexadecimal number, -0-, and the session password in hexadecimal. The command \
        needs no admin port, and works with ZooKeeper too. It removes the file.\n\n\
        Exit codes:\n  \
        0  the session was closed or had already ended, or the file does not exist\n  \
        2  the file is not a valid ticket\n  \
        7  the file's owner, or a process that it started, is still running\n  \
        8  no server is reachable")]
    Close {
        /// File with the session's ticket
        #[arg(long, value_name = "FILE")]
        ticket_file: PathBuf,
    },
}

#[derive(Clone, Debug, Default, Serialize)]
struct Line {
    session: Option<Hex>,
    /// The server that its client is connected to.
    server: Option<u64>,
    client: Option<String>,
    timeout_ms: Option<u64>,
    last_heard: Option<String>,
    ephemerals: Option<u64>,
    watches: Option<u64>,
    requests: Option<u64>,
}

columns!(Line: |it|
    "SESSION" => cell(&it.session), "SERVER" => cell(&it.server), "CLIENT" => cell(&it.client),
    "TIMEOUT" => cell(&it.timeout_ms.map(|ms| format!("{ms} ms"))), "LAST HEARD" => cell(&it.last_heard),
    "EPHEMERALS" => cell(&it.ephemerals), "WATCHES" => cell(&it.watches), "REQUESTS" => cell(&it.requests));

pub(crate) async fn run(cli: &Cli, given: &Sessions) -> Result<(), Failure> {
    match &given.verb {
        Some(Verb::End { id }) => return end(cli, given, id).await,
        Some(Verb::Close { ticket_file }) => {
            return crate::online::ticket::close_by_file(cli, ticket_file).await;
        }
        Some(Verb::Ls) | None => {}
    }
    let lines = match &given.admin {
        Some(place) => listed(&ask(cli, place, "GET", "sessions".to_owned()).await?)?,
        None => said(&survey(cli, &["srvr", "conf", "cons", "dump", "wchc"]).await?)?,
    };
    cli.output.rows(&lines)
}

/// From all servers' words.
fn said(survey: &Survey) -> Result<Vec<Line>, Failure> {
    let mut lines: BTreeMap<i64, Line> = BTreeMap::new();
    let (mut missing, mut heard) = (Vec::new(), false);
    for server in &survey.servers {
        let Ok(said) = &server.said else {
            say!(err: "{}: {}", super::health::name(server),
                escaped(server.said.as_ref().err().map_or("", |why| why)));
            continue;
        };
        heard |= said.text("cons").or(said.text("dump")).is_some();
        for word in ["cons", "dump", "wchc"] {
            if said.is_refused(word) && !missing.contains(&word) {
                missing.push(word);
            }
        }
        for (id, (timeout_ms, ephemerals)) in
            connections::sessions(said.text("dump").unwrap_or_default())
        {
            let line = lines.entry(id).or_default();
            line.timeout_ms = line.timeout_ms.or(timeout_ms);
            line.ephemerals = line.ephemerals.max(Some(ephemerals));
        }
        for connection in connections::connections(said.text("cons").unwrap_or_default()) {
            let Some(id) = connection.session else {
                continue;
            };
            let line = lines.entry(id).or_default();
            line.server = server.id;
            line.client = Some(connection.client);
            line.timeout_ms = connection.timeout_ms.or(line.timeout_ms);
            line.last_heard = connection.heard_ms.map(time_text);
            line.requests = Some(connection.received);
        }
        for (id, watches) in connections::watches(said.text("wchc").unwrap_or_default()) {
            if let Some(line) = hexadecimal(id).and_then(|id| lines.get_mut(&id)) {
                line.watches = Some(line.watches.unwrap_or(0) + watches);
            }
        }
    }
    if !heard {
        let answer = survey.servers.iter().any(|server| server.said.is_ok());
        return Err(match answer {
            true => {
                failure!(Denied: "the servers do not list sessions: add cons, dump and wchc to 4lw.commands.whitelist, \
                    or use a Quorate server's admin port with --admin")
            }
            false => failure!(Unavailable: "no server is reachable: check --server"),
        });
    }
    if !missing.is_empty() {
        say!(err: "4lw.commands.whitelist lacks {}, so some columns are empty", missing.join(", "));
    }
    let with_id = |(id, line)| Line {
        session: Some(Hex(id)),
        ..line
    };
    Ok(lines.into_iter().map(with_id).collect())
}

/// One of those that Quorate's port for administrators lists.
#[derive(Deserialize)]
struct Listed {
    session_id: Hex,
    timeout_ms: u64,
    ephemerals: u64,
    server_id: u64,
    client: Option<String>,
    requests: Option<u64>,
    silent_ms: Option<i64>,
}

fn listed(answer: &Value) -> Result<Vec<Line>, Failure> {
    let sessions: Vec<Listed> = serde_json::from_value(answer["sessions"].clone())
        .map_err(|error| failure!(Other: "cannot parse the server's session list: {error}"))?;
    let now_ms = SystemClock::new().wall_ms();
    let line = |listed: Listed| Line {
        session: Some(listed.session_id),
        server: Some(listed.server_id),
        client: listed.client,
        timeout_ms: Some(listed.timeout_ms),
        last_heard: listed
            .silent_ms
            .map(|ms| time_text(now_ms.saturating_sub(ms))),
        ephemerals: Some(listed.ephemerals),
        watches: None,
        requests: listed.requests,
    };
    Ok(sessions.into_iter().map(line).collect())
}

async fn end(cli: &Cli, given: &Sessions, id: &str) -> Result<(), Failure> {
    let Some(session) = id
        .strip_prefix("0x")
        .and_then(hexadecimal)
        .filter(|id| *id != 0)
    else {
        bail!(Usage: "{}: expected a session ID, such as 0x100000000001f", escaped(id));
    };
    let Some(place) = &given.admin else {
        return Err(nowhere_to_ask(cli, session).await);
    };
    let sessions = listed(&ask(cli, place, "GET", "sessions".to_owned()).await?)?;
    let found = sessions
        .iter()
        .find(|line| line.session == Some(Hex(session)));
    let Some(found) = found else {
        bail!(NotFound: "no such session: {session:#x}");
    };
    let znodes = |count: u64| match count {
        0 => "It has no ephemeral znodes".to_owned(),
        1 => "Its ephemeral znode will be deleted".to_owned(),
        count => format!("Its {count} ephemeral znodes will be deleted"),
    };
    let whose = found
        .client
        .as_ref()
        .map_or_else(String::new, |client| format!(" of {client}"));
    let ephemerals = found.ephemerals.unwrap_or(0);
    cli.confirm(&format!(
        "End session {session:#x}{whose}? {}.",
        znodes(ephemerals)
    ))?;
    let answer = ask(
        cli,
        place,
        "POST",
        format!("end_session?session={session:#x}"),
    )
    .await?;
    let ephemerals = answer["ephemerals"].as_u64().unwrap_or(ephemerals);
    #[derive(Serialize)]
    struct Ended {
        session: Hex,
        ephemerals: u64,
    }
    let ended = Ended {
        session: Hex(session),
        ephemerals,
    };
    let text = format!("ended session {session:#x} and deleted {ephemerals} ephemeral znodes");
    cli.output.done(&ended, &text)
}

/// Why a session cannot be ended through the clients' port, and what to do instead.
async fn nowhere_to_ask(cli: &Cli, session: i64) -> Failure {
    let survey = match survey(cli, &["srvr", "conf", "cons"]).await {
        Ok(survey) => survey,
        Err(failure) => return failure,
    };
    let said = || {
        survey
            .servers
            .iter()
            .filter_map(|server| server.said.as_ref().ok())
    };
    if said().next().is_none() {
        return failure!(Unavailable: "no server is reachable: check --server");
    }
    if said().any(|said| said.is_quorate()) {
        return failure!(Usage: "ending a session requires a server's admin port: pass --admin with a local data \
            directory or zoo.cfg, or http://HOST:8080");
    }
    let connected =
        said().flat_map(|said| connections::connections(said.text("cons").unwrap_or_default()));
    let client = connected
        .into_iter()
        .find(|connection| connection.session == Some(session));
    let (whose, after) = match client {
        Some(client) => (
            format!("its client, {}", client.client),
            client.timeout_ms.map(Duration::from_millis),
        ),
        None => ("its client".to_owned(), None),
    };
    let after = after.map_or_else(
        || "its timeout".to_owned(),
        |timeout| format!("{timeout:?}"),
    );
    failure!(Other: "ZooKeeper cannot end another client's session: stop or disconnect {whose}, and the session \
        expires after {after}")
}
