//! `quorate snapshot restore`

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use clap::value_parser;
use quorate_server::repair::backup::{
    Archive, Continuation, RestoreError, Restored, Sessions, migrate_etcd_snapshot, restore,
    restore_at, restore_etcd_snapshot,
};
use quorate_server::repair::bootstrap::{Holdings, Terms};
use quorate_server::repair::history::{Past, Timeline};
use quorate_server::storage::DataDir;
use quorate_server::system::clock::{Clock, SystemClock};
use quorate_server::system::random::SystemRandomness;
use quorate_state::State;
use serde::Serialize;
use tempfile::NamedTempFile;

use crate::shared::backups::{RECEIVED, open};
use crate::shared::files::{self, Form, Place, Places};
use crate::shared::{holdings, past};
use crate::{Exit, Failure, OrFail as _, print};

/// Without any known time, the new zxids and revisions allow for a day of writes.
const ASSUMED_AGE_MS: i64 = 86_400_000;

/// Restore a backup into an empty data directory, as a new ensemble
#[derive(clap::Args)]
#[command(mut_arg("DIR", |dir| dir.help("Empty data directory to restore into, or the zoo.cfg that names it")), after_help = "Examples:\n  \
    quorate snapshot restore /backups/quorate-210cebda1f211be5-1-20261220T113417Z.tar zoo.cfg\n  \
    quorate snapshot restore backup.tar /srv/copy\n  \
    quorate snapshot restore /archive /srv/copy --at 2026-12-20T14:02:00Z\n  \
    quorate snapshot restore etcd-snapshot.db zoo.cfg --keep-revisions\n\n\
    The restored ensemble has a new ID, the members that its first start lists, and zxids higher than any that clients have \
    seen. Sessions are expired and their ephemeral znodes deleted, because clients may have seen state that is newer \
    than the backup. Clients are notified of the expiry and must open new sessions. Leases of the etcd API cannot be renewed, \
    and keep their keys until their TTL has passed.\n\n\
    FILE can also be a snapshot from `etcdctl snapshot save`. Its revisions jump ahead and its history is compacted, as for \
    any backup, unless you pass --keep-revisions.\n\n\
    Stop all servers of the old ensemble first. Restore the same backup on every server, or on one and empty the others, and \
    start them all with their usual server.N lines or --initial-cluster. To verify the data first, start one restored \
    server with only its own line, and add the others with empty data directories. No server starts in a directory \
    whose restore was interrupted; run the command again.\n\n\
    Exit codes:\n  \
    0  success\n  \
    2  invalid arguments or configuration, or the system clock is behind; nothing was changed\n  \
    3  the backup is corrupt, or the directory is not empty; nothing was changed\n  \
    6  the moment is not retained; nothing was changed")]
pub(crate) struct Restore {
    /// Backup file, etcd snapshot, - for either on standard input, or archive directory; with --at or --before, also a server's data directory
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    place: Place,
    /// Server ID to assign [default: from myid or zoo.cfg, otherwise from the backup]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// Keep sessions open and etcd leases renewable; safe only if nothing was written after the backup
    #[arg(long, conflicts_with_all = ["at", "before"])]
    keep_sessions: bool,
    #[command(flatten)]
    when: past::When,
    /// Revoke all etcd leases immediately, instead of letting them expire
    #[arg(long, conflicts_with = "keep_sessions")]
    end_leases: bool,
    /// Continue the etcd API above this revision, if clients have seen one that the backup's age does not explain
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(i64).range(1..))]
    min_revision: Option<i64>,
    /// Continue above this zxid or fencing token (decimal or 0x...); needed on a new disk, for a backup from before a
    /// rollback to ZooKeeper
    #[arg(long, value_name = "ZXID", value_parser = holdings::parse_min_zxid)]
    min_zxid: Option<i64>,
    /// Keep an etcd snapshot's revisions, history and leases; safe only if nothing was written after the snapshot
    #[arg(long, conflicts_with_all = ["at", "before", "end_leases", "min_revision", "min_zxid"])]
    keep_revisions: bool,
    #[command(flatten)]
    form: Form,
}

/// What is printed as JSON by `restore`.
#[derive(Serialize)]
struct Outcome<'a> {
    found: &'a Holdings,
    cluster: u64,
    server: u64,
    first_zxid: i64,
}

/// What is restored.
enum Origin {
    Backup(Archive),
    /// With a time until which the state has all writes.
    Moment(Box<(Timeline, Past)>, i64),
    EtcdSnapshot(Box<State>),
}

fn read(given: &Restore) -> Result<Origin, Failure> {
    let (moment, is_archive) = (given.when.moment(), past::is_only_archive(&given.file));
    if quorate_etcd_files::is_snapshot(&given.file) {
        if moment.is_some() {
            bail!(Usage: "--at and --before cannot be applied, because {} is an etcd snapshot, which has no log: restore \
                without them", given.file.display());
        }
        let state = quorate_etcd_files::load_snapshot(&given.file).or_fail(Exit::DataDirectory)?;
        return Ok(Origin::EtcdSnapshot(Box::new(state)));
    }
    let archive = (moment.is_none() && !is_archive)
        .then(|| open(&given.file))
        .transpose()?;
    if given.keep_revisions {
        bail!(Usage: "--keep-revisions cannot be applied, because {} is not an etcd snapshot: restore without it, or use a \
            file from `etcdctl snapshot save`", given.file.display());
    }
    Ok(match archive {
        Some(archive) if given.min_revision.or(given.min_zxid).is_none() && !given.end_leases => {
            Origin::Backup(archive)
        }
        archive => {
            let timeline = past::open(&given.file, None)?;
            let past = past::read(&timeline, moment)?;
            if given.min_revision.is_some() && past.state.kv().is_none() {
                bail!(Usage: "--min-revision cannot be applied, because the etcd API was not enabled at that moment: restore \
                    without it, and restart all etcd clients");
            }
            let copied_ms = archive.map(|it| it.manifest().time_ms).or(past.time_ms);
            let copied_ms =
                copied_ms.unwrap_or_else(|| SystemClock::new().wall_ms() - ASSUMED_AGE_MS);
            Origin::Moment(Box::new((timeline, past)), copied_ms)
        }
    })
}

/// An etcd snapshot does not record its time, and a copy of the file can look newer than it is.
fn saved_ms(file: &Path, wall_ms: i64) -> i64 {
    let modified = file.metadata().and_then(|it| it.modified()).ok();
    let modified = modified.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let modified_ms = modified.and_then(|since| i64::try_from(since.as_millis()).ok());
    modified_ms.unwrap_or(wall_ms).min(wall_ms - ASSUMED_AGE_MS)
}

/// Copies standard input to a temporary file, because a backup is read more than once. It goes into the data directory, which in
/// a container may be the only writable place.
fn receive(places: &Places) -> io::Result<NamedTempFile> {
    let mut file = match places.data.is_dir() {
        true => {
            // An interrupted run leaves its copy behind.
            let _ = std::fs::remove_file(places.data.join(RECEIVED));
            let mut named = tempfile::Builder::new();
            named
                .prefix(RECEIVED)
                .rand_bytes(0)
                .tempfile_in(&places.data)?
        }
        false => NamedTempFile::new()?,
    };
    io::copy(&mut io::stdin().lock(), &mut file)?;
    Ok(file)
}

pub(super) fn run(mut given: Restore) -> Result<(), Failure> {
    let places = given.place.find()?;
    let (restored, is_from_etcd) = places.fill("quorate snapshot restore", |data_dir| {
        // The directory is locked and marked by now, so neither a second run nor an interruption can go unnoticed.
        let received = (given.file.as_os_str() == "-").then(|| receive(&places));
        let received = received
            .transpose()
            .map_err(|error| failure!(DataDirectory: "cannot store standard input: {error}"))?;
        if let Some(file) = &received {
            given.file = file.path().to_owned();
        }
        let origin = read(&given).map_err(|mut failure| {
            if received.is_some() {
                let copy = given.file.display().to_string();
                failure.message = failure.message.replace(&copy, "standard input");
            }
            failure
        })?;
        let is_from_etcd = matches!(origin, Origin::EtcdSnapshot(_));
        Ok::<_, Failure>((write(&given, origin, &places, data_dir)?, is_from_etcd))
    })?;
    let given = &given;
    print::out(|out| match given.form.is_json() {
        true => {
            let outcome = Outcome {
                found: &restored.found,
                cluster: restored.identity.cluster,
                server: restored.identity.server,
                first_zxid: restored.first_zxid.0,
            };
            files::print_json(out, &outcome)
        }
        false => print_restored(&restored, given, is_from_etcd, &places, out),
    })
}

fn write(
    given: &Restore,
    origin: Origin,
    places: &Places,
    data_dir: &mut DataDir,
) -> Result<Restored, Failure> {
    let was = match &origin {
        Origin::Backup(archive) => archive.manifest().server,
        Origin::Moment(read, _) => read.0.identity().server,
        Origin::EtcdSnapshot(_) => 1,
    };
    let was = u8::try_from(was).unwrap_or_default();
    let server = given.server_id.or(places.server_id()).unwrap_or(was);
    let (clock, randomness) = (SystemClock::new(), SystemRandomness);
    let terms = Terms {
        past_damage: false,
        ..places.terms(&clock, &randomness, server)
    };
    let sessions = match given.keep_sessions {
        true => Sessions::GoOn,
        false => Sessions::End,
    };
    let continuation = |copied_ms| {
        let mut continuation = Continuation::default();
        continuation.copied_ms = copied_ms;
        continuation.revision_min = given.min_revision.unwrap_or(0);
        continuation.zxid_min = given.min_zxid.unwrap_or(0);
        continuation.ends_all_leases = given.end_leases;
        continuation
    };
    let restored = match origin {
        Origin::Backup(archive) => restore(&archive, data_dir, sessions, &terms),
        Origin::Moment(read, copied_ms) => {
            let (timeline, past) = *read;
            restore_at(
                (&timeline, past),
                continuation(copied_ms),
                data_dir,
                sessions,
                &terms,
            )
        }
        Origin::EtcdSnapshot(state) if given.keep_revisions => {
            migrate_etcd_snapshot((&given.file, *state), data_dir, &terms)
        }
        Origin::EtcdSnapshot(state) => restore_etcd_snapshot(
            (&given.file, *state),
            continuation(saved_ms(&given.file, clock.wall_ms())),
            data_dir,
            sessions,
            &terms,
        ),
    };
    restored.map_err(|error| {
        let exit = match &error {
            RestoreError::Clock { .. } => Exit::Usage,
            _ => Exit::DataDirectory,
        };
        Failure::new(exit, error)
    })
}

fn print_restored(
    restored: &Restored,
    given: &Restore,
    is_from_etcd: bool,
    places: &Places,
    out: &mut dyn Write,
) -> io::Result<()> {
    let found = &restored.found;
    match found.store.filter(|_| is_from_etcd) {
        Some(store) => {
            say!(out: "{} etcd keys at revision {}, leases: {}", store.keys, store.revision, store.leases);
            say!(out: "{}", match given.keep_revisions {
                true => "revisions, history and leases are kept",
                false => "revisions jump ahead and the history is compacted, so clients list their keys again",
            });
        }
        None => holdings::print_contents(found, out)?,
    }
    if !given.keep_sessions && !given.keep_revisions {
        holdings::print_ended(found, given.end_leases, out)?;
    }
    holdings::print_begun(restored.identity, restored.first_zxid, out)?;
    if is_from_etcd {
        say!(out: "next: set etcdPort in zoo.cfg, unless it is already set");
    }
    holdings::print_next(restored.identity, places, out)
}
