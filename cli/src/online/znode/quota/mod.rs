//! `quorate quota`: limits on subtrees, stored in ZooKeeper's format.

mod limits;

use std::collections::BTreeMap;

use self::limits::{Limits, NONE};
use super::records;
use crate::online::cluster::unenforced_quotas;
use crate::online::is_system;
use crate::online::throttle::unthrottled;
use crate::online::verb::*;

/// The path of each znode with a quota is mirrored below this znode, with the children `LIMITS` and `USED`.
const TOP: &str = "/zookeeper/quota";
const LIMITS: &str = "zookeeper_limits";
/// The child that holds the current usage, which the servers maintain.
const USED: &str = "zookeeper_stats";

/// Show or set quotas on subtrees
#[derive(clap::Subcommand)]
#[command(
    disable_help_subcommand = true,
    after_help = "Servers enforce hard limits only with enforceQuota=true, or after 'quorate limits enforce-quotas \
        on'. If a Quorate server does not, 'set' stores a hard limit but exits with 1. These are the same quotas that zkCli's listquota shows.\n\n\
        Examples:\n  \
        quorate quota set /app --count 1000 --hard-bytes 10000000\n  \
        quorate quota get /app\n  \
        quorate quota get -o json"
)]
pub(crate) enum Verb {
    /// Show usage and limits
    Get {
        /// Root of the subtree [default: all subtrees with a quota]
        #[arg(id = "PATH")]
        path: Option<String>,
    },
    /// Set the given limits and keep the others; the value 'none' removes a limit
    Set {
        /// Root of the subtree
        #[arg(id = "PATH")]
        path: String,
        #[command(flatten)]
        changes: Changes,
    },
    /// Remove a quota, or only some of its limits
    Rm {
        /// Root of the subtree
        #[arg(id = "PATH")]
        path: String,
        #[command(flatten)]
        gone: Gone,
    },
}

/// As zkCli has them: what is bounded, and whether servers refuse what goes beyond.
#[derive(clap::Args)]
#[group(id = "limits", required = true, multiple = true)]
pub(crate) struct Changes {
    /// Soft limit on znodes, including PATH; servers log a warning when it is exceeded
    #[arg(long, value_name = "N", value_parser = limits::parse_limit)]
    count: Option<i64>,
    /// Soft limit on data bytes; servers log a warning when it is exceeded
    #[arg(long, value_name = "N", value_parser = limits::parse_limit)]
    bytes: Option<i64>,
    /// Hard limit on znodes; servers that enforce quotas reject writes that exceed it
    #[arg(long, value_name = "N", value_parser = limits::parse_limit)]
    hard_count: Option<i64>,
    /// Hard limit on data bytes; servers that enforce quotas reject writes that exceed it
    #[arg(long, value_name = "N", value_parser = limits::parse_limit)]
    hard_bytes: Option<i64>,
}

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Gone {
    /// Remove the soft limit on znodes
    #[arg(long)]
    count: bool,
    /// Remove the soft limit on bytes
    #[arg(long)]
    bytes: bool,
    /// Remove the hard limit on znodes
    #[arg(long)]
    hard_count: bool,
    /// Remove the hard limit on bytes
    #[arg(long)]
    hard_bytes: bool,
}

pub(crate) async fn run(cli: &Cli, given: &Verb) -> Result<(), Failure> {
    // Quotas are stored outside any chroot in the connect string.
    let client = &cli.client().await?.at_root();
    let has_hard_limit = match given {
        Verb::Get { path: None } => list(cli, client).await?.iter().any(Quota::is_hard),
        Verb::Get { path: Some(path) } => get(cli, client, path).await?.is_hard(),
        Verb::Set { path, changes: it } => {
            let changes = [it.count, it.bytes, it.hard_count, it.hard_bytes];
            set(client, &quota_path(cli, path).await?, path, changes).await?;
            [it.hard_count, it.hard_bytes]
                .into_iter()
                .flatten()
                .any(|limit| limit != NONE)
        }
        Verb::Rm { path, gone: it } => {
            let gone = [it.count, it.bytes, it.hard_count, it.hard_bytes];
            let gone = gone.map(|is_gone| is_gone.then_some(NONE));
            remove(client, &quota_path(cli, path).await?, path, gone).await?;
            false
        }
    };
    if has_hard_limit && let Some(problem) = unenforced_quotas(cli).await {
        if matches!(given, Verb::Set { .. }) {
            bail!(Other: "the quota is stored, but {problem}");
        }
        say!(err: "warning: {problem}");
    }
    Ok(())
}

#[derive(Serialize)]
struct Quota {
    path: String,
    count: Usage,
    bytes: Usage,
}

impl Quota {
    fn is_hard(&self) -> bool {
        self.count.hard_limit.or(self.bytes.hard_limit).is_some()
    }
}

#[derive(Serialize)]
struct Usage {
    used: i64,
    limit: Option<i64>,
    hard_limit: Option<i64>,
}

#[derive(Serialize)]
struct Line<'a> {
    path: &'a str,
    of: &'static str,
    usage: &'a Usage,
}

columns!(Line<'_>: |it| "PATH" => it.path, "OF" => it.of, "USED" => it.usage.used, "LIMIT" => cell(&it.usage.limit),
    "HARD LIMIT" => cell(&it.usage.hard_limit));

/// Returns the path where a znode's quota is stored. Fails for the root and system znodes, whose quotas have never had
/// any effect.
async fn quota_path(cli: &Cli, path: &str) -> Result<String, Failure> {
    let client = cli.client().await?;
    let absolute = client.chroot().absolute(path);
    if absolute == "/" || is_system(client, path) {
        bail!(Usage: "{}: the root and system znodes cannot have a quota: choose another subtree", escaped(path));
    }
    Ok(format!("{TOP}{absolute}"))
}

async fn read(client: &Client, top: &str, path: &str) -> Result<Option<Quota>, Error> {
    let limits = client.get(&format!("{top}/{LIMITS}")).send();
    let used = client.get(&format!("{top}/{USED}")).send();
    let limits = match limits.await {
        Err(error) if error.is(Reason::NoNode) => return Ok(None),
        limits => Limits::parse(&limits?.0),
    };
    let used = match used.await {
        Err(error) if error.is(Reason::NoNode) => Limits::default(),
        used => Limits::parse(&used?.0),
    };
    let usage = |used: i64, limit: i64, hard_limit: i64| Usage {
        used: used.max(0),
        limit: Some(limit).filter(|limit| *limit != NONE),
        hard_limit: Some(hard_limit).filter(|limit| *limit != NONE),
    };
    Ok(Some(Quota {
        path: path.to_owned(),
        count: usage(used.count, limits.count, limits.hard_count),
        bytes: usage(used.bytes, limits.bytes, limits.hard_bytes),
    }))
}

/// Returns, for each absolute path with a quota, how many more znodes and bytes its hard limits allow. `client` has no chroot.
/// Quotas that it may not read are left out.
pub(in crate::online) async fn hard_limits(
    client: &Client,
) -> Result<BTreeMap<String, [u64; 2]>, Error> {
    let mut found = BTreeMap::new();
    let left = |it: &Usage| {
        it.hard_limit.map_or(u64::MAX, |limit| {
            u64::try_from(limit - it.used).unwrap_or(0)
        })
    };
    let tops = match unthrottled(|| tops_below(client, TOP)).await {
        Err(error) if error.is(Reason::NoAuth) => Vec::new(),
        tops => tops?,
    };
    for top in tops {
        match unthrottled(|| read(client, &top, &top[TOP.len()..])).await {
            Ok(quota) => found.extend(quota.map(|it| (it.path, [&it.count, &it.bytes].map(left)))),
            Err(error) if error.is(Reason::NoAuth) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

fn show(cli: &Cli, quotas: &[Quota]) -> Result<(), Failure> {
    if let Format::Json | Format::Yaml = cli.output.format {
        return cli.output.value(&quotas);
    }
    let lines = quotas.iter().flat_map(|quota| {
        [("znodes", &quota.count), ("bytes", &quota.bytes)].map(|(of, usage)| Line {
            path: &quota.path,
            of,
            usage,
        })
    });
    cli.output.rows(&lines.collect::<Vec<_>>())
}

async fn get(cli: &Cli, client: &Client, path: &str) -> Result<Quota, Failure> {
    let top = quota_path(cli, path).await?;
    if let Some(quota) = read(client, &top, path).await? {
        let one = std::slice::from_ref(&quota);
        match cli.output.format {
            Format::Json | Format::Yaml => records(cli, one)?,
            _ => show(cli, one)?,
        }
        return Ok(quota);
    }
    if cli.client().await?.exists(path).await?.is_none() {
        return Err(super::missing(cli.client().await?, "quota get", path).await);
    }
    let above = with_quota_above(client, &top).await?;
    let counted = above.map_or_else(String::new, |above| {
        format!(": it counts towards the quota of {}", escaped(&above))
    });
    Err(failure!(NotFound: "quota get {}: no quota is set on this znode{counted}", escaped(path)))
}

/// Shows and returns all quotas within the chroot.
async fn list(cli: &Cli, client: &Client) -> Result<Vec<Quota>, Failure> {
    let mut quotas = Vec::new();
    for top in tops_below(client, TOP).await? {
        let absolute = &top[TOP.len()..];
        let seen = cli.client().await?.chroot().seen(absolute);
        if let Some(path) = seen {
            quotas.extend(read(client, &top, path).await?);
        }
    }
    quotas.sort_by(|a, b| a.path.cmp(&b.path));
    show(cli, &quotas)?;
    Ok(quotas)
}

/// Returns the quota znodes at or below `top` that have limits.
async fn tops_below(client: &Client, top: &str) -> Result<Vec<String>, Error> {
    let all = match client.list_recursive(top).await {
        Err(error) if error.is(Reason::NoNode) => return Ok(Vec::new()),
        all => all?,
    };
    let tops = all
        .iter()
        .filter_map(|path| path.strip_suffix(LIMITS)?.strip_suffix('/'));
    Ok(tops.map(str::to_owned).collect())
}

/// Returns the nearest ancestor that has a quota, given the quota path `top`.
async fn with_quota_above(client: &Client, top: &str) -> Result<Option<String>, Error> {
    let mut above = top;
    while let Some((parent, _)) = above.rsplit_once('/')
        && parent != TOP
    {
        if client
            .exists(&format!("{parent}/{LIMITS}"))
            .await?
            .is_some()
        {
            return Ok(Some(parent[TOP.len()..].to_owned()));
        }
        above = parent;
    }
    Ok(None)
}

async fn set(
    client: &Client,
    top: &str,
    path: &str,
    changes: [Option<i64>; 4],
) -> Result<(), Failure> {
    if client.exists(&top[TOP.len()..]).await?.is_none() {
        return Err(super::missing(client, "quota set", &top[TOP.len()..]).await);
    }
    let limits_path = format!("{top}/{LIMITS}");
    // The servers count usage only towards the nearest quota, so nested quotas are rejected, as in zkCli.
    let below = tops_below(client, top)
        .await?
        .into_iter()
        .find(|other| other != top);
    let below = below.map(|other| other[TOP.len()..].to_owned());
    if let Some(other) = below.or(with_quota_above(client, top).await?) {
        bail!(Conflict: "quota set {}: {} already has a quota, and quotas cannot be nested: remove that one first",
            escaped(path), escaped(&other));
    }
    loop {
        match client.get(&limits_path).await {
            Ok((data, stat)) => {
                let limits = Limits::parse(&data).with(changes).to_string();
                match client
                    .set(&limits_path, limits)
                    .if_version(stat.version)
                    .await
                {
                    Err(error) if error.is(Reason::BadVersion) || error.is(Reason::NoNode) => {}
                    done => return done.map(drop).map_err(Failure::from),
                }
            }
            Err(error) if error.is(Reason::NoNode) => {
                client.ensure_path(top).await?;
                let limits = Limits::default().with(changes).to_string();
                // The servers start counting once both znodes exist.
                let create = client
                    .transaction()
                    .create(&limits_path, limits)
                    .create(&format!("{top}/{USED}"), "count=0,bytes=0");
                match create.await {
                    Err(error) if error.is(Reason::NodeExists) && is_limits(&error) => {}
                    done => return done.map(drop).map_err(Failure::from),
                }
            }
            Err(error) => return Err(explained(client, error).await),
        }
    }
}

/// Returns true if the operation that failed created the limits znode: another client created it first, so a retry can
/// succeed. A leftover usage znode would fail every retry.
fn is_limits(error: &Error) -> bool {
    error.target().index() == Some(0)
}

async fn remove(
    client: &Client,
    top: &str,
    path: &str,
    gone: [Option<i64>; 4],
) -> Result<(), Failure> {
    let limits_path = format!("{top}/{LIMITS}");
    let (data, stat) = match client.get(&limits_path).await {
        Err(error) if error.is(Reason::NoNode) => {
            bail!(NotFound: "quota rm {}: no quota is set on this znode", escaped(path));
        }
        found => found?,
    };
    let left = Limits::parse(&data).with(gone);
    let all = gone.iter().all(Option::is_none);
    if !all && left != Limits::default() {
        let set = client.set(&limits_path, left.to_string());
        set.if_version(stat.version).await?;
        return Ok(());
    }
    for name in [LIMITS, USED] {
        match client.delete(&format!("{top}/{name}")).await {
            Err(error) if error.is(Reason::NoNode) => {}
            done => done?,
        }
    }
    // Delete the quota znode and the ancestors that existed only for it.
    let mut empty = top;
    while empty != TOP {
        match client.delete(empty).await {
            Err(error) if error.is(Reason::NotEmpty) => break,
            Err(error) if error.is(Reason::NoNode) => {}
            done => done?,
        }
        empty = empty.rsplit_once('/').map_or(TOP, |(parent, _)| parent);
    }
    Ok(())
}

/// Returns true if `text` sets a limit. The limits must survive a round trip.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(text: &str) -> bool {
    let limits = Limits::parse(text.as_bytes());
    assert_eq!(Limits::parse(limits.to_string().as_bytes()), limits);
    limits != Limits::default()
}
