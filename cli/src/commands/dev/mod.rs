//! `quorate dev`: an ensemble on this machine, for trying things out and as a test fixture.
//!
//! Every server is a separate process of this binary, so it can be killed or paused like a real one. The servers exit
//! with this process, however it exits: a server stops when its standard input is closed, and only this process holds
//! the other end. No address is printed before it serves.

pub(crate) mod cleanup;
mod control;
mod directory;
mod ensemble;
mod parent;
mod ports;
mod server;

use std::convert::Infallible;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::value_parser;
use rustix::process::Pid;
use serde_json::json;
use tokio::time::{sleep, timeout};

use self::control::Control;
use self::directory::Directory;
use self::ensemble::Ensemble;
use self::parent::Parent;
use self::ports::CLIENT_PORT_MAX;
use self::server::Server;
use crate::commands::serve::Signals;
use crate::{Exit, Failure, profile};

/// How long the description waits for all servers. With `--json` the command then fails, so that no test hangs.
const JSON_STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
/// Without `--json` it continues: a person can use the other servers, for example after removing one from a kept ensemble.
const TEXT_STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_POLL: Duration = Duration::from_millis(200);

/// Run a local ensemble for development and tests
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate dev                     run three servers until Ctrl-C, then delete their data\n  \
    quorate dev --etcd-port 2379    also serve the etcd API\n  \
    quorate dev --dir ./ensemble --servers 5\n  \
    quorate dev --servers 1 --client-port 0 --json --control --exit-with-parent\n\n\
    Once every port is serving, the command prints the connect string and the URL of the web console; on a terminal, \
    that link also logs you in. All servers listen \
    on 127.0.0.1. A server that is killed restarts after 3 seconds, unless the control interface killed it.\n\n\
    The control interface takes POST requests without a body, and responds with JSON:\n  \
    /links               create a proxy for one client; returns its id and connect string\n  \
    /links/ID/cut        close its connections and refuse new ones\n  \
    /links/ID/freeze     pass nothing and close nothing\n  \
    /links/ID/heal       resume\n  \
    /links/ID/remove     close the proxy and release its ports\n  \
    /sessions/ID/expire  expire a ZooKeeper session\n  \
    /leader/kill         kill the leader, which stays down; returns its id\n  \
    /servers/ID/restart  start a server again, and wait until it is serving")]
pub(crate) struct Dev {
    /// Number of servers
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=7), default_value = "3")]
    servers: u16,
    /// Keep the data in this directory for later runs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Client port of the first server, or 0 for free ports; the other servers use the following ports
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(0..=CLIENT_PORT_MAX), default_value = "2181")]
    client_port: u16,
    /// etcd API port of the first server, or 0 for free ports; the other servers use the following ports [default:
    /// disabled]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(0..=CLIENT_PORT_MAX))]
    etcd_port: Option<u16>,
    /// Print only one line of JSON that describes the ensemble
    #[arg(long)]
    json: bool,
    /// Serve the control interface, which injects faults, on a free loopback port
    #[arg(long)]
    control: bool,
    /// Stop when the parent process, or the process PID, exits or is killed
    #[arg(long, value_name = "PID", require_equals = true, value_parser = value_parser!(i32).range(1..))]
    exit_with_parent: Option<Option<i32>>,
}

impl Dev {
    /// Returns true if a test has started the ensemble, which should then start and stop as fast as it can.
    fn is_fixture(&self) -> bool {
        self.json || self.control || self.exit_with_parent.is_some() || self.client_port == 0
    }
}

pub(crate) fn run(given: &Dev) -> Result<Exit, Failure> {
    let parent = (given.exit_with_parent).map(|named| Parent::find(named.and_then(Pid::from_raw)));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| failure!(Other: "cannot start the async runtime: {error}"))?;
    let ended = runtime.block_on(supervise(given, parent));
    // A control request may still be waiting for a server that is gone.
    runtime.shutdown_background();
    ended
}

/// Runs the servers until a signal, the parent's exit or a failure.
async fn supervise(given: &Dev, parent: Option<Parent>) -> Result<Exit, Failure> {
    let mut signals = Signals::new(false)?;
    let directory = Directory::open(given)?;
    let ensemble = Arc::new(Ensemble::prepare(&directory, given)?);
    let ended = tokio::select! {
        Err(failure) = present(&ensemble, &directory, given) => Err(failure),
        Err(failure) = ensemble.restart_exited_servers() => Err(failure),
        () = parent::exit_of(parent) => match ensemble.has_been_ready() {
            true => Ok(Exit::Graceful),
            false => Err(failure!(Other: "--exit-with-parent: the process is not running: it has exited during startup, or its \
                PID is from another namespace")),
        },
        _ = signals.next() => Ok(Exit::Graceful),
    };
    if !given.json {
        say!(std: "stopping");
    }
    if !(given.is_fixture() && directory.is_temporary()) {
        tokio::select! {
            () = ensemble.shut_down() => {}
            _ = signals.next() => {}
        }
    }
    ensemble.close();
    ended
}

/// Starts the servers, describes them once they are serving, and then runs the control interface.
async fn present(
    ensemble: &Arc<Ensemble>,
    directory: &Directory,
    given: &Dev,
) -> Result<Infallible, Failure> {
    let control = given.control.then(Control::bind).transpose()?;
    ensemble.start()?;
    if !given.json {
        if let Some(warning) = profile::warning() {
            say!(err: "quorate: {warning}");
        }
        let fate = match directory.is_temporary() {
            true => "deleted on exit",
            false => "kept",
        };
        say!(std: "data: {} ({fate})", directory.path().display());
    }
    let limit = match given.json {
        true => JSON_STARTUP_TIMEOUT,
        false => TEXT_STARTUP_TIMEOUT,
    };
    if timeout(limit, ensemble.ready()).await.is_err() {
        for server in ensemble.servers().iter().filter(|it| !it.is_ready()) {
            let (id, limit, line) = (server.id, limit.as_secs(), server.last_log_line());
            let problem = format!("server {id} is not serving after {limit} s: {line}");
            if given.json {
                bail!(Late: "{problem}");
            }
            say!(err: "quorate: {problem}");
        }
    }
    let url = control.as_ref().map(Control::url);
    // A login link has the superuser's rights, so it must not reach a log.
    let prints_links = !given.json && io::stdout().is_terminal();
    let link = |server: &Server| prints_links.then(|| server.login_link()).flatten();
    let links: Vec<_> = ensemble.servers().iter().map(link).collect();
    match given.json {
        true => print_json(ensemble, directory, url)?,
        false => print_text(ensemble, &links, url),
    }
    tokio::select! {
        never = report_leaders(ensemble), if !given.json => Ok(never),
        never = report_new_links(ensemble, links), if prints_links => Ok(never),
        never = control::serve(control, ensemble) => Ok(never),
    }
}

/// Fails if the reader is gone, because no client could then find the ensemble.
fn print_json(
    ensemble: &Ensemble,
    directory: &Directory,
    control: Option<&str>,
) -> Result<(), Failure> {
    let servers = ensemble.servers().iter().map(|server| {
        json!({
            "id": server.id,
            "client": server.client_address().to_string(),
            "admin": server.admin_url(),
            "etcd": server.etcd_url(),
        })
    });
    let description = json!({
        "connect": ensemble.connect_string(),
        "etcd": ensemble.etcd_urls(),
        "control": control,
        "directory": directory.path().to_string_lossy(),
        "servers": servers.collect::<Vec<_>>(),
    });
    let mut out = io::stdout().lock();
    let written = out.write_all(format!("{description}\n").as_bytes());
    let written = written.and_then(|()| out.flush());
    written.map_err(|error| failure!(Other: "cannot write to standard output: {error}"))
}

fn print_text(ensemble: &Ensemble, links: &[Option<String>], control: Option<&str>) {
    let servers = ensemble.servers();
    for server in servers {
        say!(std: "server {}: {}, process {}, log {}", server.id, server.client_address(), server.pid(),
            server.log().display());
    }
    say!(std: "connect string: {}", ensemble.connect_string());
    let endpoints = ensemble.etcd_urls();
    if !endpoints.is_empty() {
        say!(std: "etcd endpoints: {}", endpoints.join(","));
    }
    let consoles = servers.iter().zip(links).map(|(server, link)| {
        link.clone()
            .unwrap_or_else(|| server.admin_url() + "/console/")
    });
    say!(std: "console: {}", consoles.collect::<Vec<_>>().join(" "));
    if let Some(url) = control {
        say!(std: "control: {url}");
    }
    say!(std: "press Ctrl-C to stop all servers");
}

/// Prints the login link of each server that has restarted or started late.
async fn report_new_links(ensemble: &Ensemble, mut printed: Vec<Option<String>>) -> Infallible {
    loop {
        sleep(LEADER_POLL).await;
        for (server, printed) in ensemble.servers().iter().zip(&mut printed) {
            if let Some(link) = server
                .login_link()
                .filter(|it| printed.as_ref() != Some(it))
            {
                say!(std: "console of server {}: {link}", server.id);
                *printed = Some(link);
            }
        }
    }
}

async fn report_leaders(ensemble: &Ensemble) -> Infallible {
    let mut reported = None;
    loop {
        let leader = ensemble.leader().await.map(|server| server.id);
        if leader != reported {
            match leader {
                Some(id) => say!(std: "leader: server {id}"),
                None => say!(std: "leader: none"),
            }
            reported = leader;
        }
        sleep(LEADER_POLL).await;
    }
}
