//! `quorate top`

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_server::system::clock::{Clock as _, SystemClock};
use quorate_server::traffic::Usage;

use super::super::contexts::unless_empty;
use super::connections::{self, Connection};
use super::screen::Screen;
use super::survey::{Survey, survey_within};
use super::usage;
use crate::online::verb::*;

const INTERVAL: Duration = Duration::from_secs(2);
/// The interval between the first two samples. Rates need two samples, even with `--once`.
const ONE_ROUND: Duration = Duration::from_secs(1);
/// A server that does not respond within this time is shown as down until the next sample.
const PATIENCE: Duration = Duration::from_secs(2);
/// How many of the busiest clients and most watched paths are listed.
const LISTED: usize = 15;
const DOWN: &str = "down";
const WORDS: &[&str] = &["srvr", "conf", "mntr", "cons", "wchp"];

/// Monitor requests, connections and watches by server, client, user and path
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate top\n  \
    quorate top --admin /etc/quorate/zoo.cfg\n  \
    quorate top --once -o json\n\n\
    Press q or Ctrl-C to quit. Request rates per server are always available. With --admin, it shows the rates \
    of every address, user and namespace on both ports of all servers. Without it, clients, watches and paths require \
    mntr, cons and wchp in 4lw.commands.whitelist. wchp lists every watch, which is expensive on a server with \
    hundreds of thousands of them.")]
pub(crate) struct Top {
    /// Print one sample and exit; implied without a terminal
    #[arg(long)]
    once: bool,
    /// Get usage from a Quorate server's admin port: give a local data directory or zoo.cfg, or http://HOST:8080
    #[arg(long, value_name = "WHERE", env = unless_empty("QUORATE_ADMIN"), hide_env_values = true)]
    admin: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct ServerLine {
    id: Option<u64>,
    address: String,
    role: String,
    requests_per_second: Option<f64>,
    latency_ms: Option<f64>,
    outstanding: Option<u64>,
    connections: Option<u64>,
    watches: Option<u64>,
}

#[derive(Debug, Default, Serialize)]
struct ClientLine {
    client: String,
    connections: u64,
    requests_per_second: Option<f64>,
    latency_ms: Option<u64>,
    latency_max_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct PathLine {
    path: String,
    watches: u64,
}

#[derive(Debug, Serialize)]
struct Load {
    time: String,
    servers: Vec<ServerLine>,
    clients: Vec<ClientLine>,
    watched_paths: Vec<PathLine>,
    /// The four-letter words that are missing from the servers' whitelist.
    words_not_allowed: Vec<&'static str>,
    /// Present only with `--admin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    usage: Option<Usage>,
}

fn rate(rate: Option<f64>) -> String {
    cell(&rate.map(|rate| format!("{rate:.0}")))
}

columns!(ServerLine: |it|
    "ID" => cell(&it.id), "ADDRESS" => it.address, "ROLE" => it.role, "REQUESTS/S" => rate(it.requests_per_second),
    "LATENCY" => cell(&it.latency_ms.map(|ms| format!("{ms:.1} ms"))), "WAITING" => cell(&it.outstanding),
    "CONNS" => cell(&it.connections), "WATCHES" => cell(&it.watches));

columns!(ClientLine: |it|
    "CLIENT" => it.client, "REQUESTS/S" => rate(it.requests_per_second),
    "LATENCY" => cell(&it.latency_ms.map(|ms| format!("{ms} ms"))),
    "SLOWEST" => cell(&it.latency_max_ms.map(|ms| format!("{ms} ms"))), "CONNS" => it.connections);

columns!(PathLine: |it| "PATH" => it.path, "WATCHES" => it.watches);

/// One sample of the counters of all servers.
struct Look {
    at: Instant,
    survey: Survey,
    /// Requests by server and by connection.
    servers: HashMap<String, u64>,
    clients: HashMap<(String, String), u64>,
    connections: Vec<(String, Connection)>,
}

impl Look {
    /// Takes a sample. `looks` is the number of samples taken before this one.
    async fn take(cli: &Cli, looks: u64) -> Result<Self, Failure> {
        let limit = PATIENCE.min(cli.options.timeout);
        let survey = survey_within(cli, WORDS, limit).await?;
        let (mut servers, mut connections) = (HashMap::new(), Vec::new());
        for server in &survey.servers {
            let Ok(said) = &server.said else {
                continue;
            };
            if let Some(mut received) = said.number("Received") {
                // ZooKeeper counts our own four-letter words as requests, so subtract them.
                if !said.is_quorate() {
                    received = received.saturating_sub(looks * WORDS.len() as u64);
                }
                servers.insert(server.address.clone(), received + said.etcd_traffic().calls);
            }
            let there = connections::connections(said.text("cons").unwrap_or_default());
            // Connections without a session only send four-letter words, as this command does.
            let there = there
                .into_iter()
                .filter(|connection| connection.session.is_some());
            connections.extend(there.map(|connection| (server.address.clone(), connection)));
        }
        let clients = connections.iter().map(|(server, connection)| {
            let key = (server.clone(), connection.client.clone());
            (key, connection.received)
        });
        Ok(Self {
            at: Instant::now(),
            clients: clients.collect(),
            servers,
            connections,
            survey,
        })
    }

    /// Computes the load between an earlier sample and this one.
    fn since(&self, before: &Self) -> Load {
        let seconds = self.at.duration_since(before.at).as_secs_f64().max(0.001);
        // Saturate, because a restarted server counts from 0 again.
        let per_second = |now: u64, before: u64| {
            (now.saturating_sub(before) as f64 / seconds * 10.0).round() / 10.0
        };
        let mut words_not_allowed = Vec::new();
        let (mut servers, mut paths) = (Vec::new(), BTreeMap::<&str, u64>::new());
        for server in &self.survey.servers {
            let said = server.said.as_ref().ok();
            for word in WORDS {
                if said.is_some_and(|said| said.is_refused(word))
                    && !words_not_allowed.contains(word)
                    && *word != "conf"
                {
                    words_not_allowed.push(*word);
                }
            }
            for (path, watches) in
                connections::watches(said.and_then(|said| said.text("wchp")).unwrap_or_default())
            {
                *paths.entry(path).or_default() += watches;
            }
            let received = self
                .servers
                .get(&server.address)
                .zip(before.servers.get(&server.address));
            servers.push(ServerLine {
                id: server.id,
                address: server.address.clone(),
                role: match said {
                    Some(said) => said.role().unwrap_or("not serving").to_owned(),
                    None => DOWN.to_owned(),
                },
                requests_per_second: received.map(|(now, before)| per_second(*now, *before)),
                latency_ms: said.and_then(|said| Some(said.latency_ms()?[1])),
                outstanding: said.and_then(|said| said.number("Outstanding")),
                connections: said.and_then(|said| {
                    Some(said.number("Connections")? + said.etcd_traffic().connections)
                }),
                watches: said.and_then(|said| {
                    Some(said.figure::<u64>("watch_count")? + said.etcd_traffic().watches)
                }),
            });
        }
        let mut clients: BTreeMap<&str, ClientLine> = BTreeMap::new();
        for (server, connection) in &self.connections {
            let line = clients.entry(connection.machine()).or_default();
            line.connections += 1;
            line.latency_ms = line.latency_ms.max(connection.latency_mean_ms);
            line.latency_max_ms = line.latency_max_ms.max(connection.latency_max_ms);
            // All requests of a new connection were sent since the previous sample.
            let key = (server.clone(), connection.client.clone());
            let before = before.clients.get(&key).copied().unwrap_or(0);
            let more = per_second(connection.received, before);
            line.requests_per_second = Some(line.requests_per_second.unwrap_or(0.0) + more);
        }
        let clients = clients.into_iter().map(|(client, line)| ClientLine {
            client: client.to_owned(),
            ..line
        });
        let mut clients: Vec<ClientLine> = clients.collect();
        let load = |line: &ClientLine| {
            (
                line.requests_per_second.unwrap_or(0.0),
                line.connections as f64,
            )
        };
        clients.sort_by(|a, b| {
            load(b)
                .partial_cmp(&load(a))
                .unwrap_or(std::cmp::Ordering::Equal)
        });
        let paths = paths.into_iter().map(|(path, watches)| PathLine {
            path: path.to_owned(),
            watches,
        });
        let mut watched_paths: Vec<PathLine> = paths.collect();
        watched_paths.sort_by_key(|line| std::cmp::Reverse(line.watches));
        Load {
            time: time_text(SystemClock::new().wall_ms()),
            servers,
            clients,
            watched_paths,
            words_not_allowed,
            usage: None,
        }
    }
}

impl Load {
    /// Adds the usage if there is an admin port. A failure only causes a warning while the servers respond: a
    /// `QUORATE_ADMIN` that is set for other commands must not break this one.
    async fn with_usage(
        mut self,
        cli: &Cli,
        admin: Option<&Path>,
    ) -> Result<(Self, String), Failure> {
        let Some(admin) = admin else {
            return Ok((self, String::new()));
        };
        match usage::usage(cli, admin).await {
            Ok(usage) => self.usage = Some(usage),
            Err(failure) if self.servers.iter().all(|it| it.role == DOWN) => return Err(failure),
            Err(failure) => {
                return Ok((self, format!("cannot get the usage: {}", failure.message)));
            }
        }
        Ok((self, String::new()))
    }

    /// Formats the load as tables, limited to the busiest clients and paths.
    fn text(mut self, output: &Output) -> String {
        self.clients.truncate(LISTED);
        self.watched_paths.truncate(LISTED);
        let mut parts = vec![output.table(&self.servers)];
        let has_usage = self.usage.is_some();
        match self.usage {
            Some(usage) => parts.extend(usage::tables(usage, LISTED, output)),
            None => parts.push(output.table(&self.clients)),
        }
        parts.push(output.table(&self.watched_paths));
        if !self.words_not_allowed.is_empty() && !has_usage {
            parts.push(format!(
                "4lw.commands.whitelist lacks {}: enable them to see more, or add --admin for Quorate servers\n",
                self.words_not_allowed.join(", ")
            ));
        }
        parts.retain(|part| !part.is_empty());
        parts.join("\n")
    }
}

pub(crate) async fn run(cli: &Cli, given: &Top) -> Result<(), Failure> {
    let is_live = cli.output.is_terminal
        && cli.output.format == Format::Table
        && !given.once
        && std::io::IsTerminal::is_terminal(&std::io::stdin());
    match is_live {
        true => live(cli, given.admin.as_deref()).await,
        false => once(cli, given.admin.as_deref()).await,
    }
}

async fn once(cli: &Cli, admin: Option<&Path>) -> Result<(), Failure> {
    let before = Look::take(cli, 0).await?;
    if before.servers.is_empty() && admin.is_none() {
        return Err(nobody(&before.survey));
    }
    tokio::time::sleep(ONE_ROUND).await;
    let load = Look::take(cli, 1).await?.since(&before);
    let (load, warning) = load.with_usage(cli, admin).await?;
    if !warning.is_empty() {
        say!(err: "{warning}");
    }
    match cli.output.format {
        Format::Json | Format::Yaml => cli.output.value(&load)?,
        Format::Table => print::text(&load.text(&cli.output))?,
        // These formats can hold only one table.
        Format::Csv | Format::Raw => cli.output.rows(&load.servers)?,
    }
    Ok(())
}

fn nobody(survey: &Survey) -> Failure {
    let why = survey
        .servers
        .iter()
        .find_map(|server| server.said.as_ref().err());
    let why = why.map_or("no server is serving clients", String::as_str);
    Failure::new(Exit::Unavailable, why)
}

async fn live(cli: &Cli, admin: Option<&Path>) -> Result<(), Failure> {
    let failed = |error: std::io::Error| failure!(Other: "cannot use the terminal: {error}");
    let mut before = Look::take(cli, 0).await?;
    if before.servers.is_empty() && admin.is_none() {
        return Err(nobody(&before.survey));
    }
    let screen = Screen::enter().map_err(failed)?;
    screen.show("querying the servers ...").map_err(failed)?;
    let rounds = async {
        tokio::time::sleep(ONE_ROUND).await;
        for looks in 1.. {
            let now = Look::take(cli, looks).await?;
            let (load, warning) = now.since(&before).with_usage(cli, admin).await?;
            let heading = format!(
                "{}  {}  press q to quit\n{warning}\n",
                escaped(&cli.options.server),
                load.time
            );
            screen
                .show(&(heading + &load.text(&cli.output)))
                .map_err(failed)?;
            before = now;
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    };
    tokio::select! {
        ended = rounds => ended,
        () = screen.until_quit() => Ok(()),
        // Also restore the terminal on a termination signal.
        _ = cli.ending.told() => Ok(()),
    }
}
