//! Reads a lock, semaphore or election of any library through a client, for [`quorate_server::locks`] to interpret.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use quorate_client::operation::Sent;
use quorate_client::{SessionId, Stat};
use quorate_server::locks::{
    Contender, KAZOO_GATE_SUFFIX, Kind, Lock, Record, is_companion, lock_of,
};

use crate::online::below;
use crate::online::throttle::Wait;
use crate::online::verb::*;

/// Names that are shown of what is no lock.
const NAMES_SHOWN: usize = 5;
/// Contenders that are read concurrently.
const READS_MAX: usize = 64;
/// Locks that are read concurrently.
const LOCKS_MAX: usize = 512;

type Listing = Sent<(Vec<String>, Stat)>;

/// Reads the locks at `paths` concurrently, and returns the results in that order. Under a rate limit, it slows down. If the
/// servers stay unavailable, that failure is the last result.
pub(super) async fn read_all(client: &Client, paths: &[String]) -> Vec<Result<Lock, Failure>> {
    let is_unavailable =
        |read: &Result<Lock, Failure>| read.as_ref().is_err_and(|it| it.exit == Exit::Unavailable);
    let mut locks = Vec::with_capacity(paths.len());
    let mut reads = stream::iter(paths)
        .map(|path| read(client, path))
        .buffered(LOCKS_MAX);
    while let Some(lock) = reads.next().await.filter(|it| !is_unavailable(it)) {
        locks.push(lock);
    }
    drop(reads);
    let mut wait = Wait::default();
    while let Some(path) = paths.get(locks.len()) {
        let lock = read(client, path).await;
        if !is_unavailable(&lock) {
            wait = Wait::default();
            locks.push(lock);
        } else if !client.state().is_connected() || !wait.pause().await {
            locks.push(lock);
            break;
        }
    }
    locks
}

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
    let (data, stat, record, listing, gate) = loop {
        let read = client.get(&path).send();
        let listing = client.children(&path).send();
        let gate = client
            .children(&format!("{path}{KAZOO_GATE_SUFFIX}"))
            .send();
        let (data, stat) = match read.await {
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
            record => break (data, stat, record, listing, gate),
        }
    };
    if is_ephemeral(&stat) {
        return of_ephemeral(&path, (&data, &stat));
    }
    let names = match listing.await {
        // An idle lock's container may be deleted at any time.
        Err(error) if error.is(Reason::NoNode) => Vec::new(),
        listed => listed?.0,
    };
    let contenders = contenders(client, &path, &names, gate).await?;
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

/// `gate` is the listing of the second directory that a kazoo semaphore at `path` would have.
async fn contenders(
    client: &Client,
    path: &str,
    names: &[String],
    gate: Listing,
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
    let list = |directory: String| (client.children(&directory).send(), directory);
    let directories = match has_leases {
        true => vec![list(leases.clone()), list(below(path, "locks"))],
        false => vec![(gate, kazoo_gate.clone())],
    };
    for (listing, directory) in directories {
        let names = match listing.await {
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
