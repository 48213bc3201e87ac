//! `quorate limits`: what clients may use, changed while the servers run.

use std::path::PathBuf;

use serde::Deserialize;

use super::super::contexts::unless_empty;
use super::admin::ask;
use crate::online::verb::*;

/// Show or change limits on users, addresses, subtrees and key prefixes
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    export QUORATE_ADMIN=/etc/quorate/zoo.cfg\n  \
    quorate limits\n  \
    quorate limits set --address 10.1.2.3 --requests 100\n  \
    quorate limits rm --address 10.1.2.3\n\n\
    Limits are replicated, apply to both ports, and take effect without a restart. You can send the request to any \
    server in the ensemble. STORED is the current use of a limit on keys or bytes. EXCEEDED counts the requests beyond a \
    limit on that server.\n\n\
    Exit codes:\n  \
    0  success\n  \
    2  invalid arguments\n  \
    3  no server is running on that data directory\n  \
    6  no such limit\n  \
    8  no response from the http:// address, or the server has no quorum\n  \
    9  --auth is missing or lacks permission")]
pub(crate) struct Limits {
    /// A Quorate server's admin port: give a local data directory or zoo.cfg, or http://HOST:8080
    #[arg(long, value_name = "WHERE", env = unless_empty("QUORATE_ADMIN"), hide_env_values = true, global = true)]
    admin: Option<PathBuf>,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(clap::Subcommand)]
enum Verb {
    /// List the limits (the default)
    Ls,
    /// Set the given limits and keep the others; the value 'none' removes a limit
    #[command(after_help = "Examples:\n  \
        quorate limits set --user sasl:batch --requests 500 --write-bytes 1000000\n  \
        quorate limits set --address 10.1.0.0/16 --sessions 200 --watches 50000\n  \
        quorate limits set --path /kafka --requests 2000 --soft\n  \
        quorate limits set --prefix /registry/events/ --keys 100000\n\n\
        Rates, sessions and watches are limited on each server separately. Heartbeats and releases of locks always \
        pass. To limit the znodes that a subtree stores, use 'quorate quota set'.")]
    Set {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        values: Values,
        /// Set soft limits, which only log and count the excess; a scope can have both kinds
        #[arg(long)]
        soft: bool,
    },
    /// Remove all limits of a user, an address, a subtree or a prefix
    #[command(after_help = "Examples:\n  quorate limits rm --user sasl:batch")]
    Rm {
        #[command(flatten)]
        scope: Scope,
    },
    /// Enforce the hard limits of 'quorate quota' on all servers, without enforceQuota=true and a restart
    #[command(after_help = "Examples:\n  quorate limits enforce-quotas on\n\n\
        A server with enforceQuota=true enforces them regardless.")]
    EnforceQuotas {
        #[arg(id = "STATE", value_parser = ["on", "off"])]
        state: String,
    },
}

#[derive(clap::Args)]
#[group(id = "scope", required = true, multiple = false)]
struct Scope {
    /// Clients that authenticated as digest:NAME, sasl:NAME, x509:NAME or etcd:NAME, as 'quorate top' shows it
    #[arg(long, value_name = "SCHEME:NAME")]
    user: Option<String>,
    /// Clients at this IP address, or together in a network such as 10.1.0.0/16
    #[arg(long, value_name = "IP")]
    address: Option<String>,
    /// Requests for this znode and its descendants; a chroot in --server does not apply
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// Requests for the etcd keys that begin with PREFIX
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
}

#[derive(clap::Args)]
#[group(id = "values", required = true, multiple = true)]
struct Values {
    /// Requests per second; each operation of a transaction counts, and 0 rejects all
    #[arg(long, value_name = "N", value_parser = parse_value)]
    requests: Option<String>,
    /// Written bytes per second
    #[arg(long, value_name = "N", value_parser = parse_value)]
    write_bytes: Option<String>,
    /// Connected sessions and etcd connections of a user or an address
    #[arg(long, value_name = "N", value_parser = parse_value)]
    sessions: Option<String>,
    /// Watches of a user or an address
    #[arg(long, value_name = "N", value_parser = parse_value)]
    watches: Option<String>,
    /// Keys stored under a prefix
    #[arg(long, value_name = "N", value_parser = parse_value)]
    keys: Option<String>,
    /// Size of the current keys and values under a prefix
    #[arg(long, value_name = "N", value_parser = parse_value)]
    bytes: Option<String>,
}

#[derive(Deserialize)]
struct Listing {
    limits: Vec<Line>,
    enforce_quotas: bool,
}

#[derive(Serialize, Deserialize)]
struct Line {
    scope: String,
    name: String,
    resource: String,
    value: u64,
    soft: bool,
    stored: Option<u64>,
    exceeded: u64,
}

columns!(Line: |it|
    "SCOPE" => it.scope, "NAME" => it.name, "RESOURCE" => it.resource, "LIMIT" => it.value,
    "KIND" => if it.soft { "soft" } else { "hard" }, "STORED" => cell(&it.stored), "EXCEEDED" => it.exceeded);

fn parse_value(text: &str) -> Result<String, String> {
    match text.parse::<u64>() {
        Ok(number) => Ok(number.to_string()),
        Err(_) if text == "none" => Ok(text.to_owned()),
        Err(_) => Err("expected a whole number without a unit, or 'none'".to_owned()),
    }
}

/// Returns `command?name=value&…` with the values that are given.
fn with_query(command: &str, scope: &Scope, more: &[(&str, &Option<String>)]) -> String {
    let scope = [
        ("user", &scope.user),
        ("address", &scope.address),
        ("path", &scope.path),
        ("prefix", &scope.prefix),
    ];
    let given = scope.iter().chain(more);
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(given.filter_map(|(name, value)| Some((name, value.as_ref()?))));
    format!("{command}?{}", query.finish())
}

pub(crate) async fn run(cli: &Cli, given: &Limits) -> Result<(), Failure> {
    let Some(place) = &given.admin else {
        bail!(Usage: "limits are managed through a server's admin port: add --admin with its zoo.cfg or data directory \
            on that machine, or with http://HOST:8080");
    };
    let (method, command) = match &given.verb {
        None | Some(Verb::Ls) => ("GET", "limits".to_owned()),
        Some(Verb::Set {
            scope,
            values,
            soft,
        }) => {
            let values = [
                ("requests", &values.requests),
                ("write_bytes", &values.write_bytes),
                ("sessions", &values.sessions),
                ("watches", &values.watches),
                ("keys", &values.keys),
                ("bytes", &values.bytes),
                ("soft", &Some(soft.to_string())),
            ];
            ("POST", with_query("set_limits", scope, &values))
        }
        Some(Verb::Rm { scope }) => ("POST", with_query("remove_limits", scope, &[])),
        Some(Verb::EnforceQuotas { state }) => {
            ("POST", format!("enforce_quotas?enabled={}", state == "on"))
        }
    };
    let listing = ask(cli, place, method, command).await?;
    let listing: Listing = serde_json::from_value(listing).or_fail(Exit::Other)?;
    cli.output.rows(&listing.limits)?;
    if cli.output.format == Format::Table {
        if listing.enforce_quotas {
            say!(err: "hard quotas are enforced on all servers");
        } else if matches!(given.verb, Some(Verb::EnforceQuotas { .. })) {
            say!(err: "hard quotas are enforced only on servers with enforceQuota=true");
        } else if listing.limits.is_empty() {
            say!(err: "no limits are set");
        }
    }
    Ok(())
}
