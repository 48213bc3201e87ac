//! `quorate bootstrap`: the one-time act that lets a majority of empty servers create an ensemble.
//!
//! The command writes the bootstrap marker into a local data directory, or makes waiting servers write their own
//! through the admin port ([`endpoint`]).

pub(super) mod endpoint;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args, FromArgMatches};
use quorate_server::config::{Config, FullConfig};
use quorate_server::repair::bootstrap::{BootstrapError, write_bootstrap_marker};

use self::endpoint::Status;
use super::container;
use super::serve::{self, Serve};
use crate::online::AdminTls;
use crate::shared::admin_port::{AdminPort, DEFAULT_LIMIT};
use crate::{Exit, Failure, OrFail as _, print};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Permit empty servers to create a new ensemble, once
#[derive(clap::Args)]
#[command(group(ArgGroup::new("target").required(true)), after_help = "Examples:\n  \
    quorate bootstrap /etc/quorate/zoo.cfg\n  \
    docker compose run --rm zk1 quorate bootstrap --container\n  \
    quorate bootstrap --token-file token http://zk1:8080 http://zk2:8080 http://zk3:8080\n\n\
    With db.autocreate=false, an empty server may join an existing ensemble, but creates one only if its data \
    directory holds the bootstrap marker (the file `initialize`). With db.autocreate=true, a majority with the marker \
    does not wait for the other voters. This command writes the marker. Run it for each \
    server of a new ensemble, before the server starts or while it waits for its peers. The marker is valid only for \
    the server.N lines that it was written for, and the first start consumes it. Do not run this command for a server \
    that is to join an existing ensemble, or that has lost its disk.\n\n\
    With admin port URLs, the servers must be running with --bootstrap-token-file, and every member must be listed. No marker is \
    written unless every server reports that it is empty. With http://, the token is sent unencrypted.\n\n\
    Exit codes:\n  \
    0  the markers were written, or --if-needed found data\n  \
    1  a remote server could not write its marker\n  \
    2  invalid arguments or configuration, or the URLs are not exactly the members of one ensemble\n  \
    3  the data directory cannot be used\n  \
    6  a server runs without --bootstrap-token-file\n  \
    7  a server already has data; nothing was changed\n  \
    8  a server did not respond\n  \
    9  a server rejected the token")]
pub(crate) struct Bootstrap {
    /// The local server's zoo.cfg, or the admin port of every server as http(s)://HOST:PORT
    #[arg(id = "ZOO_CFG|URL", group = "target")]
    targets: Vec<PathBuf>,
    /// Read the configuration as `quorate container` does, from ZOO_SERVERS and related variables
    #[arg(long, group = "target")]
    container: bool,
    /// Exit with 0 instead of 7 if a server already has data
    #[arg(long)]
    if_needed: bool,
    /// File that holds the servers' bootstrap token (only with admin port URLs)
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// How long to retry until every server responds (only with admin port URLs)
    #[arg(long, value_name = "SECONDS", default_value = "0")]
    wait: u32,
    #[command(flatten)]
    tls: AdminTls,
}

pub(crate) fn run(given: &Bootstrap) -> Result<(), Failure> {
    let targets = given.targets.iter().filter_map(|target| target.to_str());
    let urls: Vec<&str> = targets.filter(|target| target.contains("://")).collect();
    let result = match (&given.targets[..], &given.token_file) {
        ([], None) => bootstrap_locally(&container::load(&serve_arguments()?)?.0.config),
        ([file], None) if urls.is_empty() => {
            let overrides = serve::overrides(&serve_arguments()?)?;
            let (full, _) = FullConfig::load(Some(file), &overrides).or_fail(Exit::Usage)?;
            bootstrap_locally(&full.config)
        }
        ([_, ..], Some(token_file)) if urls.len() == given.targets.len() => bootstrap_remotely(
            &urls,
            token_file,
            &given.tls,
            Duration::from_secs(given.wait.into()),
        ),
        _ => {
            bail!(Usage: "expected one zoo.cfg, or --container, or --token-file with the URL of every server")
        }
    };
    match result {
        Err(failure) if failure.exit == Exit::Conflict && given.if_needed => {
            print::out(|out| writeln!(out, "no bootstrap is needed: a server already has data"))
        }
        result => result,
    }
}

/// The arguments of a server that is started without flags in this environment.
fn serve_arguments() -> Result<Serve, Failure> {
    let command = Serve::augment_args(clap::Command::new("serve"));
    let matches = command.try_get_matches_from(["serve"]);
    let given = matches.and_then(|matches| Serve::from_arg_matches(&matches));
    given.map_err(|error| Failure::new(Exit::Usage, crate::one_line("serve", &error)))
}

fn bootstrap_locally(config: &Config) -> Result<(), Failure> {
    let marker = write_bootstrap_marker(config).map_err(|error| match error {
        BootstrapError::HasData(_) => Failure::new(Exit::Conflict, error),
        _ => Failure::new(Exit::DataDirectory, error),
    })?;
    let permits = match config.is_ensemble() {
        true => format!("an ensemble of servers {:?}", Status::of(config).members),
        false => "a standalone server".to_owned(),
    };
    let marker = marker.display();
    print::out(|out| writeln!(out, "wrote {marker}: it permits one bootstrap of {permits}"))
}

fn bootstrap_remotely(
    urls: &[&str],
    token_file: &Path,
    tls: &AdminTls,
    wait: Duration,
) -> Result<(), Failure> {
    let deadline = Instant::now() + wait;
    let mut reported = String::new();
    loop {
        match attempt(urls, token_file, tls) {
            Err(failure) if failure.exit == Exit::Unavailable && Instant::now() < deadline => {
                if failure.message != reported {
                    say!(err: "retrying: {}", failure.message);
                    reported = failure.message;
                }
                sleep(RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}

/// Makes every server write its marker, provided that all members of the ensemble report that they are empty.
fn attempt(urls: &[&str], token_file: &Path, tls: &AdminTls) -> Result<(), Failure> {
    let token = endpoint::read_token(token_file)
        .map_err(|error| failure!(Usage: "--token-file {}: {error}", token_file.display()))?;
    let mut servers = Vec::new();
    for url in urls {
        match query(url, &token, tls) {
            // One server with data settles the matter, even if others are unreachable.
            Ok((_, status)) if status.has_data => {
                bail!(Conflict: "cannot bootstrap: {url} already has data; empty servers join its ensemble automatically");
            }
            response => servers.push(response),
        }
    }
    let servers: Vec<(AdminPort, Status)> = servers.into_iter().collect::<Result<_, _>>()?;
    let ids: BTreeSet<u8> = servers.iter().map(|(_, status)| status.server_id).collect();
    for (url, (_, Status { members, .. })) in urls.iter().zip(&servers) {
        if *members != ids || ids.len() != urls.len() {
            bail!(Usage: "cannot bootstrap: {url} is configured with servers {members:?}, but the {} URLs reach \
                servers {ids:?}; list every member exactly once", urls.len());
        }
    }
    for (index, (port, _)) in servers.iter().enumerate() {
        match port.ask("POST", endpoint::NAME, DEFAULT_LIMIT) {
            // The servers before it were a quorum, and this one has already joined them.
            Err(failure) if failure.exit == Exit::Conflict && index > 0 => {}
            response => drop(response?),
        }
    }
    print::out(|out| writeln!(out, "servers {ids:?} are bootstrapping a new ensemble"))
}

fn query(url: &str, token: &str, tls: &AdminTls) -> Result<(AdminPort, Status), Failure> {
    let port = AdminPort::with_token(url, token, || tls.options())?;
    let response = port.ask("GET", endpoint::NAME, DEFAULT_LIMIT)?;
    let status = serde_json::from_value(response)
        .map_err(|error| failure!(Other: "{url} sent an invalid bootstrap status: {error}"))?;
    Ok((port, status))
}
