//! `quorate who`

use std::time::{Duration, SystemTime};

use super::super::cluster::clients;
use super::escaped;
use super::line::{Line, Seat};
use crate::online::contexts::unless_empty;
use crate::online::etcd;
use crate::online::verb::*;

/// Show the holders and waiters of a lock, semaphore or election
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate who /jobs/backup\n  \
    quorate who etcd:/jobs/backup    a lock or election of etcdctl or Go's concurrency package\n  \
    quorate who /jobs/backup -o json | jq -r '.[] | select(.state == \"holds\") | .identity'\n\n\
    Columns:\n  \
    IDENTITY  the name that the client chose; Curator uses its address\n  \
    TOKEN     fencing token, which increases with every holder; other libraries have none\n  \
    LEASE     the holder's session timeout\n  \
    ADDRESS   the client's address; requires cons in 4lw.commands.whitelist\n\n\
    For etcd:NAME, IDENTITY is the key's value, TOKEN its create revision, and SESSION its lease.\n\n\
    Exit codes:\n  \
    0  PATH is a lock, semaphore or election, whether held or not\n  \
    6  PATH does not exist or is none of these")]
pub(crate) struct Who {
    /// Lock, semaphore or election of Quorate, Curator, kazoo, go-zookeeper or ZooKeeper's recipes; or etcd:NAME
    #[arg(id = "PATH")]
    path: String,
    /// For etcd:NAME, the etcd API endpoints of Quorate or etcd [default: the hosts of --server, port 2379]
    #[arg(long, value_name = "URL,..", env = unless_empty("QUORATE_ENDPOINT"), hide_env_values = true)]
    endpoint: Option<String>,
}

pub(crate) async fn run(cli: &Cli, given: &Who) -> Result<(), Failure> {
    let shown = match given.path.strip_prefix("etcd:") {
        Some(name) => of_keys(cli, given.endpoint.as_deref(), name).await?,
        None => of_znodes(cli, &given.path).await?,
    };
    if shown.is_empty() {
        say(&format!("{} is not held", escaped(&given.path)));
    }
    cli.output.rows(&shown)
}

async fn of_keys(cli: &Cli, endpoint: Option<&str>, name: &str) -> Result<Vec<Shown>, Failure> {
    let line = etcd::line(&cli.options, endpoint, name).await?;
    let shown = line.iter().enumerate().map(|(place, (kv, ttl))| Shown {
        state: if place == 0 { "holds" } else { "waits" },
        identity: String::from_utf8_lossy(&kv.value).into_owned(),
        token: (place == 0).then_some(kv.create_revision.unsigned_abs()),
        since: None,
        lease_seconds: ttl.map(|ttl| Duration::from_secs(ttl.unsigned_abs()).as_secs_f64()),
        address: None,
        session: (kv.lease != 0).then(|| format!("{:x}", kv.lease)),
        znode: format!("etcd:{}", String::from_utf8_lossy(&kv.key)),
    });
    Ok(shown.collect())
}

async fn of_znodes(cli: &Cli, path: &str) -> Result<Vec<Shown>, Failure> {
    let line = Line::read(cli.client().await?, path).await?;
    let holders = line.holders.iter().map(|seat| Shown::of("holds", seat));
    let waiting = line.waiting.iter().map(|seat| Shown::of("waits", seat));
    let mut shown: Vec<_> = holders.chain(waiting).collect();
    if !shown.is_empty() {
        let clients = clients(cli).await;
        for (shown, seat) in shown
            .iter_mut()
            .zip(line.holders.iter().chain(&line.waiting))
        {
            let client = seat.session.and_then(|session| clients.get(&session.get()));
            if let Some(client) = client {
                shown.address = Some(client.address.clone());
                let timeout = client.timeout.map(|timeout| timeout.as_secs_f64());
                shown.lease_seconds = timeout.or(shown.lease_seconds);
            }
        }
    }
    Ok(shown)
}

pub(super) fn time(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

#[derive(Serialize)]
struct Shown {
    state: &'static str,
    identity: String,
    token: Option<u64>,
    since: Option<String>,
    /// The timeout of its session.
    lease_seconds: Option<f64>,
    /// Where its client is connected from, if servers tell.
    address: Option<String>,
    session: Option<String>,
    /// The path of its znode, or `etcd:` and its key.
    znode: String,
}

impl Shown {
    fn of(state: &'static str, seat: &Seat) -> Self {
        Self {
            state,
            identity: seat.identity.clone(),
            token: seat.token,
            since: Some(time(seat.since)),
            lease_seconds: seat.lease.map(|lease| lease.as_secs_f64()),
            address: None,
            session: seat.session.map(|session| session.to_string()),
            znode: seat.znode.clone(),
        }
    }
}

columns!(Shown: |it|
    "STATE" => it.state,
    "IDENTITY" => cell(&Some(&it.identity).filter(|identity| !identity.is_empty())),
    "TOKEN" => cell(&it.token),
    "SINCE" => cell(&it.since),
    "LEASE" => cell(&it.lease_seconds.map(|seconds| format!("{seconds}s"))),
    "ADDRESS" => cell(&it.address),
    "SESSION" => cell(&it.session));
