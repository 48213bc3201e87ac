//! `quorate who`

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_client::SessionId;
use quorate_protocol::ZnodePath;
use quorate_server::locks::{Contender, ETCD_PREFIX, HistoryQuery, Kind, Lock};
use quorate_server::system::clock::{Clock as _, SystemClock};
use serde::Deserialize;

use super::super::cluster::{admin, clients, hexadecimal};
use super::scan::scan;
use super::{escaped, history, line};
use crate::online::contexts::unless_empty;
use crate::online::etcd;
use crate::online::verb::*;

/// Show the holders and waiters of locks, semaphores and elections, or their history
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate who                      all locks and elections\n  \
    quorate who /jobs/backup\n  \
    quorate who etcd:/jobs/backup    a lock or election of etcdctl, Go's concurrency package or Node's etcd3\n  \
    quorate who /leader/billing --history --since '2h ago'\n  \
    quorate who --history --admin /etc/quorate/zoo.cfg\n  \
    quorate who /jobs/backup -o json | jq -r '.[] | select(.state == \"holds\") | .identity'\n\n\
    Columns:\n  \
    STATE     holds, waits, or watches: a session that watches a leader's znode, as standbys do (requires --admin)\n  \
    IDENTITY  the name that the client chose; Curator uses its address\n  \
    TOKEN     fencing token, which increases with every holder; other libraries have none\n  \
    LEASE     the holder's session timeout\n  \
    ADDRESS   the client's address; requires cons in 4lw.commands.whitelist\n\n\
    For etcd:NAME, IDENTITY is the key's value, TOKEN its create revision, and SESSION its lease.\n\n\
    Without PATH, the command walks the whole tree. With --admin, it reads the server's index instead, which also has \
    etcd's locks and Kubernetes' Leases. Paths in the index and in the history include any chroot.\n\n\
    Exit codes:\n  \
    0  PATH is a lock, semaphore or election, whether held or not; or the list is complete\n  \
    6  PATH does not exist, or is not recognized as one of these\n  \
    9  an ACL hides PATH, or a part of the tree, so that the list may be incomplete")]
pub(crate) struct Who {
    /// Lock, semaphore or election of any common library or system; or etcd:NAME [default: all]
    #[arg(id = "PATH")]
    path: Option<String>,
    /// Show who held the lock at PATH, when, and why that ended; with --admin, all locks at or below PATH
    #[arg(long)]
    history: bool,
    /// Omit tenures that ended before TIME: 2026-12-20T14:03:00Z, '2026-12-20 15:03 +01:00' or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = parse_moment, requires = "history")]
    since: Option<i64>,
    /// Omit tenures that began after TIME
    #[arg(long, value_name = "TIME", value_parser = parse_moment, requires = "history")]
    until: Option<i64>,
    /// Use a Quorate server's admin port: give a local data directory or zoo.cfg, or http://HOST:8080
    #[arg(long, value_name = "WHERE", env = unless_empty("QUORATE_ADMIN"), hide_env_values = true)]
    admin: Option<PathBuf>,
    /// For etcd:NAME, the etcd API endpoints of Quorate or etcd [default: the hosts of --server, port 2379]
    #[arg(long, value_name = "URL,..", env = unless_empty("QUORATE_ENDPOINT"), hide_env_values = true)]
    endpoint: Option<String>,
}

fn parse_moment(text: &str) -> Result<i64, String> {
    crate::shared::time::parse_time(text, SystemTime::now())
}

pub(crate) async fn run(cli: &Cli, given: &Who) -> Result<(), Failure> {
    let place = given.admin.as_deref();
    if given.history {
        let path = given.path.as_deref().unwrap_or_default();
        if !path.is_empty() && !path.starts_with(ETCD_PREFIX) && path != "/" {
            ZnodePath::check(path.trim_end_matches('/')).map_err(
                |error| failure!(Usage: "{} is not a valid path: {error}", escaped(path)),
            )?;
        }
        return history::run(
            cli,
            place,
            HistoryQuery::new(path, given.since, given.until),
        )
        .await;
    }
    let Some(path) = &given.path else {
        return list_all(cli, place).await;
    };
    let shown = match path.strip_prefix(ETCD_PREFIX) {
        Some(name) => {
            let shown = of_keys(cli, given.endpoint.as_deref(), name).await?;
            // For a lock that is a single key, the index also knows since when it is held.
            let is_single = |rows: &Vec<Shown>| rows.iter().all(|row| row.znode == *path);
            let indexed = match place.filter(|_| shown.as_ref().is_none_or(is_single)) {
                Some(place) => supplement(cli, place, path).await,
                None => Vec::new(),
            };
            let shown = Some(indexed).filter(|rows| !rows.is_empty()).or(shown);
            shown.ok_or_else(|| {
                failure!(NotFound: "{} is not recognized: its keys are not in the layout of a known lock or election, so it \
                    may be held; list them with 'quorate kv get --prefix'", escaped(path))
            })?
        }
        None => of_znodes(cli, path, place).await?,
    };
    if shown.is_empty() {
        say(&format!("{} is not held", escaped(path)));
    }
    cli.output.rows(&shown)
}

async fn list_all(cli: &Cli, place: Option<&Path>) -> Result<(), Failure> {
    let (mut listed, denied) = match place {
        Some(place) => (of_index(cli, place, "").await?, 0),
        None => of_tree(cli).await?,
    };
    add_clients(cli, listed.iter_mut().map(|it| &mut it.shown).collect()).await;
    if listed.is_empty() && denied == 0 {
        say("no locks are held and no elections have a leader");
    }
    cli.output.rows(&listed)?;
    if denied > 0 {
        bail!(Denied: "the ACLs of {denied} znodes hide them, so locks may be missing: authenticate with --auth, or use --admin");
    }
    Ok(())
}

/// Also returns the number of znodes that the client may not read.
async fn of_tree(cli: &Cli) -> Result<(Vec<Listed>, usize), Failure> {
    let client = cli.client().await?;
    let found = scan(client, "/", usize::MAX, |_| {}).await?;
    let (mut listed, mut denied) = (Vec::new(), found.denied);
    for read in line::read_all(client, &Vec::from_iter(found.locks)).await {
        let lock = match read {
            Ok(lock) => lock,
            // It was released meanwhile, or is a part of another recipe.
            Err(failure) if matches!(failure.exit, Exit::NotFound | Exit::Conflict) => continue,
            Err(failure) if failure.exit == Exit::Denied => {
                denied += 1;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        listed.extend(rows_of(&lock).into_iter().map(|shown| Listed {
            path: lock.path.clone(),
            kind: lock.kind,
            shown,
        }));
    }
    Ok((listed, denied))
}

/// A page of the admin command `locks`.
#[derive(Deserialize)]
struct Page {
    locks: Vec<Indexed>,
    next_after: Option<String>,
}

#[derive(Deserialize)]
struct Indexed {
    path: String,
    kind: Kind,
    has_conflict: bool,
    holders: Vec<IndexedContender>,
    waiting: Vec<IndexedContender>,
    watchers: Vec<String>,
}

#[derive(Default, Deserialize)]
struct IndexedContender {
    znode: String,
    identity: String,
    session: Option<String>,
    since_ms: Option<i64>,
    token: Option<u64>,
}

/// Reads the lock at `path` from a server's index, or all locks if `path` is empty.
async fn of_index(cli: &Cli, place: &Path, path: &str) -> Result<Vec<Listed>, Failure> {
    let (mut listed, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let command = admin::with_query("locks", &[("path", path), ("after", &after)]);
        let page: Page = serde_json::from_value(admin::ask(cli, place, "GET", command).await?)
            .map_err(|error| failure!(Other: "cannot parse the server's list of locks: {error}"))?;
        next = page.next_after;
        for lock in page.locks {
            if lock.has_conflict && path.is_empty() {
                warn_of_conflict(&lock.path);
            }
            let watcher = |session| IndexedContender {
                znode: lock.path.clone(),
                session: Some(session),
                ..IndexedContender::default()
            };
            let watchers = lock.watchers.into_iter().map(watcher).collect();
            for (state, contenders) in [
                (HOLDS, lock.holders),
                (WAITS, lock.waiting),
                (WATCHES, watchers),
            ] {
                listed.extend(contenders.into_iter().map(|it| Listed {
                    path: lock.path.clone(),
                    kind: lock.kind,
                    shown: Shown {
                        state,
                        identity: it.identity,
                        token: it.token,
                        since: it.since_ms.map(time_text),
                        lease_seconds: None,
                        address: None,
                        session: it.session,
                        znode: it.znode,
                    },
                }));
            }
        }
    }
    Ok(listed)
}

/// Reads rows that only the index has. The command has an answer without them, so a failure is a warning.
async fn supplement(cli: &Cli, place: &Path, path: &str) -> Vec<Shown> {
    let listed = of_index(cli, place, path).await.unwrap_or_else(|failure| {
        say(&format!(
            "cannot read the server's lock index, so rows may be missing: {}",
            failure.message
        ));
        Vec::new()
    });
    listed.into_iter().map(|it| it.shown).collect()
}

async fn of_keys(
    cli: &Cli,
    endpoint: Option<&str>,
    name: &str,
) -> Result<Option<Vec<Shown>>, Failure> {
    let Some(line) = etcd::line(&cli.options, endpoint, name).await? else {
        return Ok(None);
    };
    let shown = line.iter().enumerate().map(|(place, (kv, ttl))| Shown {
        state: if place == 0 { HOLDS } else { WAITS },
        identity: String::from_utf8_lossy(&kv.value).into_owned(),
        // The key of a Kubernetes Lease has no lease, and outlives its holders.
        token: (place == 0 && kv.lease != 0).then_some(kv.create_revision.unsigned_abs()),
        since: None,
        lease_seconds: ttl.map(|ttl| Duration::from_secs(ttl.unsigned_abs()).as_secs_f64()),
        address: None,
        session: (kv.lease != 0).then(|| format!("{:x}", kv.lease)),
        znode: format!("{ETCD_PREFIX}{}", String::from_utf8_lossy(&kv.key)),
    });
    Ok(Some(shown.collect()))
}

async fn of_znodes(cli: &Cli, path: &str, place: Option<&Path>) -> Result<Vec<Shown>, Failure> {
    let client = cli.client().await?;
    let lock = line::read(client, path).await?;
    let now_ms = SystemClock::new().wall_ms();
    for penalty in lock.record.iter().flat_map(|it| it.penalties(now_ms)) {
        say(&escaped(&format!(
            "{} is penalized until {} for failing as leader: see 'quorate clear-penalties'",
            penalty.subject(),
            time_text(penalty.until_ms)
        )));
    }
    let mut shown = rows_of(&lock);
    if let Some(place) = place.filter(|_| lock.is_single()) {
        let indexed = supplement(cli, place, &client.chroot().absolute(path)).await;
        shown.extend(indexed.into_iter().filter(|it| it.state == WATCHES));
    }
    add_clients(cli, shown.iter_mut().collect()).await;
    Ok(shown)
}

fn rows_of(lock: &Lock) -> Vec<Shown> {
    if lock.has_conflict() {
        warn_of_conflict(&lock.path);
    }
    let row = |state, contender: &Contender| {
        let record = lock
            .record
            .as_ref()
            .filter(|record| record.names(contender));
        let lease = record.and_then(|record| record.lease_duration_seconds);
        Shown {
            state,
            identity: contender.identity.clone(),
            token: contender.token,
            since: Some(time_text(contender.since_ms)),
            lease_seconds: lease.map(|seconds| Duration::from_secs(seconds).as_secs_f64()),
            address: None,
            session: SessionId::new(contender.session).map(|session| session.to_string()),
            znode: contender.path.clone(),
        }
    };
    let holders = lock.holders.iter().map(|it| row(HOLDS, it));
    holders
        .chain(lock.waiting.iter().map(|it| row(WAITS, it)))
        .collect()
}

fn warn_of_conflict(path: &str) {
    say(&format!("{path} has several holders: {}", Lock::CONFLICT));
}

/// Adds the address and the timeout of each session, as far as the servers tell.
async fn add_clients(cli: &Cli, mut rows: Vec<&mut Shown>) {
    rows.retain(|row| !row.znode.starts_with(ETCD_PREFIX));
    if rows.is_empty() {
        return;
    }
    let clients = clients(cli).await;
    for row in rows {
        let session = row.session.as_deref().and_then(hexadecimal);
        if let Some(client) = session.and_then(|session| clients.get(&session)) {
            row.address = Some(client.address.clone());
            let timeout = client.timeout.map(|timeout| timeout.as_secs_f64());
            row.lease_seconds = timeout.or(row.lease_seconds);
        }
    }
}

pub(super) fn time(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

const HOLDS: &str = "holds";
const WAITS: &str = "waits";
const WATCHES: &str = "watches";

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

columns!(Shown: |it|
    "STATE" => it.state,
    "IDENTITY" => cell(&Some(&it.identity).filter(|identity| !identity.is_empty())),
    "TOKEN" => cell(&it.token),
    "SINCE" => cell(&it.since),
    "LEASE" => cell(&it.lease_seconds.map(|seconds| format!("{seconds}s"))),
    "ADDRESS" => cell(&it.address),
    "SESSION" => cell(&it.session));

/// A row in the list of all locks.
#[derive(Serialize)]
struct Listed {
    path: String,
    kind: Kind,
    #[serde(flatten)]
    shown: Shown,
}

columns!(Listed: |it|
    "PATH" => &it.path,
    "TYPE" => it.kind,
    "STATE" => it.shown.state,
    "IDENTITY" => cell(&Some(&it.shown.identity).filter(|identity| !identity.is_empty())),
    "TOKEN" => cell(&it.shown.token),
    "SINCE" => cell(&it.shown.since),
    "ADDRESS" => cell(&it.shown.address),
    "SESSION" => cell(&it.shown.session));
