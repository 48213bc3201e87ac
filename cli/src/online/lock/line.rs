//! Who holds a lock or the like, and who waits for it: whatever kind it is, and whichever library has made it.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::SessionId;
use quorate_recipes::election::Compat;
use quorate_recipes::{
    Contender, Election, Error, Holder, Kind, Mutex, ReadWriteLock, Semaphore, revoke_holder,
};
use serde::Deserialize;

use super::{escaped, failure};
use crate::online::verb::*;

/// Names that are shown of what is no lock.
const NAMES_SHOWN: usize = 5;

/// The part of a recipe's record that is of interest here.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Record {
    recipe: Option<Kind>,
    node: String,
    acquire_time: Option<String>,
    lease_duration_seconds: Option<u64>,
    limit: Option<u32>,
}

/// Who holds it and who waits, in their order.
pub(crate) struct Line {
    pub(crate) recipe: Recipe,
    pub(crate) holders: Vec<Seat>,
    pub(crate) waiting: Vec<Seat>,
}

pub(crate) enum Recipe {
    Lock,
    ReadWriteLock,
    Semaphore,
    Election(Box<Election>),
    /// Holders without a line, as those of kazoo's `Semaphore`.
    Other,
}

/// A client that holds it or waits for it.
#[derive(Clone, Debug)]
pub(crate) struct Seat {
    /// Its path.
    pub(crate) znode: String,
    pub(crate) identity: String,
    pub(crate) session: Option<SessionId>,
    /// When it was granted, or, if that is not known, when the client stood in line.
    pub(crate) since: SystemTime,
    pub(crate) token: Option<u64>,
    /// The timeout of its session.
    pub(crate) lease: Option<Duration>,
}

impl Line {
    /// # Errors
    ///
    /// There is no such znode, or it is no lock: then the message says what it is.
    pub(crate) async fn read(client: &Client, path: &str) -> Result<Self, Failure> {
        let mut path = path.to_owned();
        let (data, record) = loop {
            let (data, _) = match client.get(&path).await {
                Err(error) if error.is(Reason::NoNode) => {
                    bail!(NotFound: "{} is not held: no such znode", escaped(&path));
                }
                read => read?,
            };
            let record: Record = serde_json::from_slice(&data).unwrap_or_default();
            if record.recipe != Some(Kind::PeriodicJob) {
                break (data, record);
            }
            // Whoever runs the job holds the lock below it.
            path = format!("{}/lock", path.trim_end_matches('/'));
        };
        let path = &*path;
        let (names, _) = client.children(path).await?;
        let has_leases = names.iter().any(|name| name == "leases");
        let mut kind = match record.recipe {
            Some(kind) => kind,
            None if has_leases => Kind::Semaphore,
            None => Kind::Lock,
        };
        let mut tried = Vec::new();
        loop {
            tried.push(kind);
            let read = read_as(client, path, kind, &record).await;
            let line = match read {
                Err(Error::OtherRecipe { found, .. })
                    if !tried.contains(&found) && record.recipe.is_none() =>
                {
                    kind = found;
                    continue;
                }
                Err(Error::Foreign { .. }) => without_line(client, path, &names).await?,
                read => read.map_err(failure)?,
            };
            let is_empty = line.holders.is_empty() && line.waiting.is_empty();
            // Other libraries leave their directories without a mark.
            if is_empty && record.recipe.is_none() && !(data.is_empty() && names.is_empty()) {
                return Err(no_lock(path, data.len(), &names));
            }
            return Ok(line);
        }
    }

    /// Asks a holder to give it back, or a leader to step down.
    pub(crate) async fn ask(
        &self,
        client: &Client,
        holder: &Seat,
        reason: &str,
    ) -> Result<(), Failure> {
        if let Recipe::Other = self.recipe {
            bail!(Conflict: "the holder's library does not support revocation requests: use --force to break the lock");
        }
        let asked = revoke_holder(client, &holder.znode, reason).await;
        asked.map(drop).map_err(failure)
    }
}

impl Seat {
    /// Others have the lock at once, whatever its holder does.
    pub(crate) async fn take_away(&self, client: &Client) -> Result<(), Failure> {
        match client.delete(&self.znode).await {
            Err(error) if !error.is(Reason::NoNode) => Err(error.into()),
            _ => Ok(()),
        }
    }
}

fn no_lock(path: &str, bytes: usize, names: &[String]) -> Failure {
    let mut shown: Vec<_> = names.iter().take(NAMES_SHOWN).map(String::as_str).collect();
    shown.sort_unstable();
    let children = match names.len() {
        0 => "no children".to_owned(),
        count if count > NAMES_SHOWN => format!("{count} children: {}, ..", shown.join(", ")),
        _ => format!("children: {}", shown.join(", ")),
    };
    let message = format!("{path} is not a lock: it has {bytes} bytes of data and {children}");
    Failure::new(Exit::NotFound, escaped(&message))
}

async fn read_as(client: &Client, path: &str, kind: Kind, record: &Record) -> Result<Line, Error> {
    let (recipe, contenders, holders) = match kind {
        Kind::Lock => {
            let lock = Mutex::new(client, path);
            let (contenders, holder) = (lock.contenders().await?, lock.holder().await);
            (Recipe::Lock, contenders, holder.map(tokens))
        }
        Kind::ReadWriteLock => {
            let lock = ReadWriteLock::new(client, path);
            let (contenders, holders) = (lock.contenders().await?, lock.holders().await);
            (Recipe::ReadWriteLock, contenders, holders.map(tokens))
        }
        Kind::Semaphore => {
            // Curator's does not say how many there are.
            let semaphore = Semaphore::new(client, path, record.limit.unwrap_or(u32::MAX));
            let (contenders, holders) = (semaphore.contenders().await?, semaphore.holders().await?);
            (Recipe::Semaphore, contenders, Ok(tokens(holders)))
        }
        Kind::Election => {
            let election = Election::new(client, path).compat(Compat::Latch);
            let contenders = election.candidates().await?;
            let leader = election.leader().await;
            let leader = leader.map(|it| {
                it.into_iter()
                    .map(|it| (it.node, it.token.map(u64::from)))
                    .collect()
            });
            (Recipe::Election(election.into()), contenders, leader)
        }
        found => {
            return Err(Error::OtherRecipe {
                path: path.to_owned(),
                wanted: Kind::Lock,
                found,
            });
        }
    };
    let holders = match (holders, contenders.first()) {
        // Other libraries do not mind data in the directory.
        (Err(Error::Foreign { .. }), Some(first)) => Tokens::from([(first.node.clone(), None)]),
        (holders, _) => holders?,
    };
    Ok(line_of(path, recipe, contenders, &holders, record))
}

/// Of holders, by the names of their znodes.
type Tokens = HashMap<String, Option<u64>>;

fn tokens(holders: impl IntoIterator<Item = Holder>) -> Tokens {
    holders
        .into_iter()
        .map(|it| (it.node, it.token.map(u64::from)))
        .collect()
}

fn line_of(
    path: &str,
    recipe: Recipe,
    contenders: Vec<Contender>,
    tokens: &Tokens,
    record: &Record,
) -> Line {
    let below = match recipe {
        Recipe::Semaphore => "leases/",
        _ => "",
    };
    let seat = |contender: Contender| {
        let is_recorded = contender.node == record.node;
        let granted = record.acquire_time.as_deref().filter(|_| is_recorded);
        let granted = granted.and_then(|time| humantime::parse_rfc3339(time).ok());
        Seat {
            znode: format!("{}/{below}{}", path.trim_end_matches('/'), contender.node),
            identity: contender.identity,
            session: contender.session,
            since: granted.unwrap_or(contender.since),
            token: tokens.get(&contender.node).copied().flatten(),
            lease: record
                .lease_duration_seconds
                .filter(|_| is_recorded)
                .map(Duration::from_secs),
        }
    };
    let seats = contenders.into_iter().map(seat);
    let (holders, waiting) = seats.partition(|seat| tokens.contains_key(name(&seat.znode)));
    Line {
        recipe,
        holders,
        waiting,
    }
}

/// All that is ephemeral holds it.
async fn without_line(client: &Client, path: &str, names: &[String]) -> Result<Line, Failure> {
    let mut holders = Vec::new();
    for name in names {
        let znode = format!("{}/{name}", path.trim_end_matches('/'));
        let (data, stat) = match client.get(&znode).await {
            Err(error) if error.is(Reason::NoNode) => continue,
            read => read?,
        };
        if let Some(session) = SessionId::new(stat.ephemeral_owner) {
            holders.push(Seat {
                znode,
                identity: String::from_utf8_lossy(&data).into_owned(),
                session: Some(session),
                since: UNIX_EPOCH + Duration::from_millis(stat.ctime.unsigned_abs()),
                token: None,
                lease: None,
            });
        }
    }
    Ok(Line {
        recipe: Recipe::Other,
        holders,
        waiting: Vec::new(),
    })
}

pub(crate) fn name(znode: &str) -> &str {
    znode.rsplit('/').next().unwrap_or_default()
}
