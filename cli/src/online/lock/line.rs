//! Reads a lock, semaphore or election of any library through a client, for [`quorate_server::locks`] to interpret.

use std::collections::BTreeSet;

use quorate_client::{SessionId, Stat};
use quorate_server::locks::{
    Contender, KAZOO_GATE_SUFFIX, Kind, Lock, Record, is_companion, lock_of,
};

use crate::online::below;
use crate::online::verb::*;

/// Names that are shown of what is no lock.
const NAMES_SHOWN: usize = 5;
/// Contenders that are read concurrently.
const READS_MAX: usize = 64;

/// # Errors
///
/// There is no such znode, or it is no lock: then the message says what it is.
pub(super) async fn read(client: &Client, path: &str) -> Result<Lock, Failure> {
    let mut path = path.to_owned();
    // Not all of a Curator semaphore's leases are granted, which only its second directory shows.
    if let Some(semaphore) = path.strip_suffix("/leases").filter(|it| !it.is_empty())
        && matches!(client.exists(&below(semaphore, "locks")).await, Ok(Some(_)))
    {
        path.truncate(semaphore.len());
    }
    let mut is_job = false;
    let (data, stat, record) = loop {
        let (data, stat) = match client.get(&path).await {
            Err(error) if error.is(Reason::NoNode) && is_job => {
                return Ok(Lock::new(&path, None, Vec::new()));
            }
            Err(error) if error.is(Reason::NoNode) => {
                bail!(NotFound: "{} is not held: no such znode", escaped(&path));
            }
            read => read?,
        };
        match Record::parse(&data, &stat) {
            // Whoever runs the job holds the lock below it.
            Some(record) if record.recipe == "periodic-job" => {
                (path, is_job) = (below(&path, "lock"), true);
            }
            Some(record) if record.kind().is_none() => {
                bail!(Conflict: "{} belongs to a {} recipe, not to a lock", escaped(&path), escaped(&record.recipe));
            }
            record => break (data, stat, record),
        }
    };
    if is_ephemeral(&stat) {
        return of_ephemeral(&path, (&data, &stat));
    }
    let names = match client.children(&path).await {
        // An idle lock's container may be deleted at any time.
        Err(error) if error.is(Reason::NoNode) => Vec::new(),
        listed => listed?.0,
    };
    let contenders = contenders(client, &path, &names).await?;
    let has = |kind| {
        contenders
            .iter()
            .any(|it| Lock::new(&path, None, vec![it.clone()]).kind == kind)
    };
    if has(Kind::Election) && has(Kind::ReadWriteLock) {
        bail!(Conflict: "{} is used both as an election and as a read-write lock, whose clients do not exclude each other",
            escaped(&path));
    }
    // Other libraries leave their directories without a record.
    let is_semaphore =
        names.iter().any(|name| name == "leases") && names.iter().any(|name| name == "locks");
    if contenders.is_empty()
        && record.is_none()
        && !is_semaphore
        && !(data.is_empty() && names.is_empty())
    {
        return Err(no_lock(&path, data.len(), &names));
    }
    Ok(Lock::new(&path, record, contenders))
}

fn is_ephemeral(stat: &Stat) -> bool {
    SessionId::new(stat.ephemeral_owner).is_some()
}

/// An ephemeral znode outside a queue is itself the lock.
fn of_ephemeral(path: &str, read: (&[u8], &Stat)) -> Result<Lock, Failure> {
    let holder = match Contender::of_znode(path, read, |_| false) {
        Some((lock, _)) if lock != path => {
            bail!(NotFound: "{} is not a lock but a contender for {}", escaped(path), escaped(lock));
        }
        Some((_, holder)) => holder,
        None => Contender::of_unknown_znode(path, read),
    };
    Ok(Lock::new(path, None, vec![holder]))
}

async fn contenders(
    client: &Client,
    path: &str,
    names: &[String],
) -> Result<Vec<Contender>, Failure> {
    let (leases, kazoo_gate) = (below(path, "leases"), format!("{path}{KAZOO_GATE_SUFFIX}"));
    let has_leases = names.iter().any(|name| name == "leases");
    let children = names.iter().map(|name| below(path, name));
    let (companions, children): (BTreeSet<String>, _) = children.partition(|it| is_companion(it));
    let exists = |other: &str| {
        other == kazoo_gate || has_leases && other == leases || companions.contains(other)
    };
    let is_named = |child: &str| lock_of(child, exists) == Some(path);
    // The recipes also wait for a numbered ephemeral znode of an unknown library.
    let is_numbered = |child: &str| child.ends_with(|last: char| last.is_ascii_digit());
    let mut paths: Vec<String> = children.into_iter().collect();
    paths.retain(|child| is_named(child) || is_numbered(child));
    let directories = match has_leases {
        true => vec![leases.clone(), below(path, "locks")],
        false => vec![kazoo_gate.clone()],
    };
    for directory in directories {
        let names = match client.children(&directory).await {
            Err(error) if error.is(Reason::NoNode) => continue,
            listed => listed?.0,
        };
        let children = names.iter().map(|name| below(&directory, name));
        paths.extend(children.filter(|child| is_named(child)));
    }
    let mut found = Vec::new();
    for batch in paths.chunks(READS_MAX) {
        let reads: Vec<_> = batch.iter().map(|child| client.get(child).send()).collect();
        for (child, read) in batch.iter().zip(reads) {
            let (data, stat) = match read.await {
                Err(error) if error.is(Reason::NoNode) => continue,
                read => read?,
            };
            let read = (&data[..], &stat);
            let known = Contender::of_znode(child, read, exists).map(|(_, known)| known);
            // A persistent znode with a contender's name blocks the queue, too.
            let known = known.filter(|known| known.is_numbered() || is_ephemeral(&stat));
            let unknown = || Some(Contender::of_unknown_znode(child, read));
            found.extend(
                known.or_else(|| unknown().filter(|it| it.is_numbered() && is_ephemeral(&stat))),
            );
        }
    }
    Ok(found)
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
