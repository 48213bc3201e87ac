//! `quorate snapshot`: backups of a server, made while it runs.
//!
//! `save` writes one, `verify` says whether it is good for anything, `restore` begins a new ensemble with
//! it. A running server makes the backup itself, which needs no memory for a second tree. Otherwise its files are read.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::value_parser;
use quorate_server::backup::{
    Archive, ArchiveError, Continuation, Manifest, RestoreError, Restored, SaveError, SaveOptions,
    Sessions, Source, receive, restore, restore_at, save, stream,
};
use quorate_server::clock::{Clock, SystemClock};
use quorate_server::founding::{Holdings, Legacy, Terms};
use quorate_server::offline::Folders;
use quorate_server::offline::check::{Report, check};
use quorate_server::random::SystemRandomness;
use quorate_server::repair::history::{Past, Timeline};
use quorate_server::storage::StorageError;
use serde::Serialize;

use super::admin_port::AdminPort;
use super::files::{self, Form, Place, Places};
use super::holdings::{self, When};
use super::past;
use super::progress::{Line, bar};
use crate::online::Auth;
use crate::print;
use crate::{Exit, Failure, OrFail as _};

/// A local server that does not respond within this time is backed up from its files.
const PROBE_LIMIT: Duration = Duration::from_secs(2);
/// For a server to write its snapshot.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(600);

/// Back up a server's data, verify a backup, or restore one
#[derive(clap::Subcommand)]
#[command(disable_help_subcommand = true)]
pub(crate) enum Snapshot {
    Save(Save),
    Verify(Verify),
    Restore(Restore),
}

/// Back up a running or stopped server
#[derive(clap::Args)]
// A changed argument moves to the end, so FILE has to follow it.
#[command(mut_arg("DIR", |dir| dir.help("Data directory, the zoo.cfg that names it, or a server's admin port as \
    http://HOST:8080")), mut_arg("FILE", |file| file), after_help = "Examples:\n  \
    quorate snapshot save /etc/quorate/zoo.cfg /backups\n  \
    quorate snapshot save /var/lib/quorate before-upgrade.tar\n  \
    quorate snapshot save http://zk1:8080 /backups --auth digest:super:password\n  \
    kubectl exec zk-0 -- quorate snapshot save zoo.cfg - > backup.tar\n\n\
    A backup contains the current znodes and keys, as far as that server has them, and no log unless you pass \
    --with-history; a lagging server lacks the \
    most recent writes. The file is read back before it gets its final name, so a file with that name is complete. A \
    backup written to standard output is not read back: run 'quorate snapshot verify' at the destination.\n\n\
    Exit codes:\n  \
    0  success\n  \
    1  the backup cannot be written\n  \
    2  invalid arguments or configuration, or the file already exists\n  \
    3  the server's files are corrupt or missing")]
pub(crate) struct Save {
    #[command(flatten)]
    place: Place,
    /// Destination: a new file, a directory (the file name is generated), or - for standard output
    #[arg(id = "FILE")]
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Include the log, and so past moments, with data that has since been overwritten or deleted
    #[arg(long)]
    with_history: bool,
    #[command(flatten)]
    auth: Auth,
    #[command(flatten)]
    form: Form,
}

/// Check that a backup can be restored, or that an archive is complete
#[derive(clap::Args)]
#[command(
    after_help = "Verifies every checksum, loads the snapshot, and replays the log. For an archive, it also reports gaps.\n\n\
        Exit codes:\n  \
        0  the backup is valid\n  \
        2  invalid arguments\n  \
        3  the file is corrupt, incomplete, or not a backup; or the archive has a gap"
)]
pub(crate) struct Verify {
    /// Backup file, or archive directory
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    form: Form,
}

/// Restore a backup into an empty data directory, as a new ensemble
#[derive(clap::Args)]
#[command(mut_arg("DIR", |dir| dir.help("Empty data directory to restore into, or the zoo.cfg that names it")), after_help = "Examples:\n  \
    quorate snapshot restore /backups/quorate-210cebda1f211be5-1-20261220T113417Z.tar zoo.cfg\n  \
    quorate snapshot restore backup.tar /srv/copy\n  \
    quorate snapshot restore /archive /srv/copy --at 2026-12-20T14:02:00Z\n\n\
    The restored ensemble has a new ID, this server as its only member, and zxids higher than any that clients have \
    seen. Sessions are expired and their ephemeral znodes deleted, because clients may have seen state that is newer \
    than the backup. Clients are notified of the expiry and must open new sessions. Leases of the etcd API are kept, except \
    those that have no keys or a lock's key.\n\n\
    Stop all servers of the old ensemble first. After the restore, start this server with only its own server.N line \
    and verify the data. Then add the other servers with empty data directories.\n\n\
    Exit codes:\n  \
    0  success\n  \
    2  invalid arguments or configuration, or the system clock is behind; nothing was changed\n  \
    3  the backup is corrupt, or the directory is not empty; nothing was changed\n  \
    6  the moment is not retained; nothing was changed")]
pub(crate) struct Restore {
    /// Backup file or archive directory; with --at or --before, also a server's data directory
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    place: Place,
    /// Server ID to assign [default: from myid or zoo.cfg, otherwise from the backup]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// Keep sessions open; safe only if nothing was written after the backup
    #[arg(long, conflicts_with_all = ["at", "before"])]
    keep_sessions: bool,
    #[command(flatten)]
    when: past::When,
    /// Revoke all etcd leases, and not only those that have no keys or a lock's key
    #[arg(long, conflicts_with = "keep_sessions")]
    end_leases: bool,
    /// Continue the etcd API above this revision, if clients have seen one that the backup's age does not explain
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(i64).range(1..))]
    min_revision: Option<i64>,
    #[command(flatten)]
    form: Form,
}

pub(crate) fn run(given: &Snapshot) -> Result<Exit, Failure> {
    Ok(match given {
        Snapshot::Save(given) => run_save(given)?.into(),
        Snapshot::Verify(given) => run_verify(given)?,
        Snapshot::Restore(given) => run_restore(given)?.into(),
    })
}

/// What is printed as JSON of a backup.
#[derive(Serialize)]
struct Backup<'a> {
    path: &'a PathBuf,
    #[serde(flatten)]
    manifest: &'a Manifest,
}

/// Asks a server for a backup: one at a URL, or a local one that responds.
fn download(given: &Save) -> Result<Option<impl io::Read>, Failure> {
    let place = &given.place.dir;
    let command = format!("backup?history={}", given.with_history);
    let port = AdminPort::find(place, || given.auth.identities());
    if place.to_string_lossy().contains("://") && !place.exists() {
        return port?.download(&command, SNAPSHOT_LIMIT).map(Some);
    }
    // A copy of a running server's directory has the original's key.
    let places = given.place.find()?;
    let is_running = matches!(
        Folders::lock(&places.data, &places.log),
        Err(StorageError::Locked { .. })
    );
    let port = port.ok().filter(|port| {
        is_running && !given.with_history && port.ask("GET", "ruok", PROBE_LIMIT).is_ok()
    });
    Ok(port.and_then(|port| port.download(&command, SNAPSHOT_LIMIT).ok()))
}

fn source(given: &Save) -> Result<Source, Failure> {
    let places = given.place.find()?;
    let folders = places.beside_a_server()?;
    files::refuse_old(&places, None)?;
    match given.with_history {
        true => Source::with_history(&folders),
        false => Source::open(&folders).and_then(Source::without_history),
    }
    .map_err(not_saved)
}

fn run_save(given: &Save) -> Result<(), Failure> {
    let time_ms = SystemClock::new().wall_ms();
    if given.file.as_os_str() == "-" {
        if io::stdout().is_terminal() {
            bail!(Usage: "refusing to write a backup to a terminal: give a file name, or redirect standard output");
        }
        let mut out = io::stdout().lock();
        return match download(given)? {
            Some(input) => copy_whole(input, &mut out)
                .map_err(|error| failure!(Other: "the backup is incomplete: {error}")),
            None => stream(&source(given)?, out, time_ms, &mut |_| {
                ControlFlow::Continue(())
            })
            .map(drop)
            .map_err(not_saved),
        };
    }
    let options = SaveOptions {
        time_ms,
        force: given.force,
    };
    let mut line = Line::new();
    let saved = match download(given)? {
        Some(input) => receive(input, &given.place.find()?.data, &given.file, given.force),
        None => save(&source(given)?, &given.file, options, &mut |progress| {
            line.show(|| bar("saving", progress));
            ControlFlow::Continue(())
        }),
    };
    drop(line);
    let (path, manifest) = saved.map_err(not_saved)?;
    print::out(|out| match given.form.is_json() {
        true => {
            let backup = Backup {
                path: &path,
                manifest: &manifest,
            };
            files::print_json(out, &backup)
        }
        false => writeln!(out, "{}: {}", path.display(), Words(&manifest)),
    })
}

/// Copies a backup, and fails if it stops before its end: the manifest, and two blocks of zeros.
fn copy_whole(mut input: impl io::Read, out: &mut impl Write) -> io::Result<()> {
    const END_BYTES: usize = 1024;
    let (mut piece, mut tail) = (vec![0; 256 << 10], Vec::new());
    loop {
        let read = input.read(&mut piece)?;
        if read == 0 {
            break;
        }
        out.write_all(&piece[..read])?;
        tail.extend_from_slice(&piece[..read]);
        tail.drain(..tail.len().saturating_sub(2 * END_BYTES));
    }
    let zeros = tail.iter().rev().take_while(|byte| **byte == 0).count();
    match zeros >= END_BYTES && tail[..tail.len() - zeros].ends_with(b"\n}\n") {
        true => out.flush(),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

pub(crate) fn not_saved(error: SaveError) -> Failure {
    if let SaveError::Storage(error) = error {
        return files::unusable(error);
    }
    let exit = match &error {
        SaveError::Exists { .. } => Exit::Usage,
        SaveError::Nobodys { .. } | SaveError::Joining { .. } | SaveError::Storage(_) => {
            Exit::DataDirectory
        }
        SaveError::Busy { .. }
        | SaveError::NoRoom { .. }
        | SaveError::Write { .. }
        | SaveError::ReadBack(_)
        | SaveError::Stopped => Exit::Other,
    };
    Failure::new(exit, error)
}

/// A backup in one line.
struct Words<'a>(&'a Manifest);

impl fmt::Display for Words<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Manifest {
            ensemble,
            server,
            zxid,
            time_ms,
            files,
            ..
        } = self.0;
        write!(
            f,
            "server {server} of ensemble {ensemble} up to zxid {zxid:#x}, saved {}, {} bytes",
            When(Some(*time_ms)),
            files.iter().map(|file| file.stored).sum::<u64>()
        )
    }
}

/// What is printed as JSON by `verify`.
#[derive(Serialize)]
struct Verified<'a> {
    #[serde(flatten)]
    backup: Backup<'a>,
    sound: bool,
    found: Option<&'a Holdings>,
    report: &'a Report,
}

fn run_verify(given: &Verify) -> Result<Exit, Failure> {
    if past::is_only_archive(&given.file) {
        return verify_archive(given);
    }
    let archive = open(&given.file)?;
    let folders = archive.folders().map_err(files::unusable)?;
    let report = check(&folders).map_err(files::unusable)?;
    let legacy = report.is_sound().then(|| Legacy::read(&folders));
    let legacy = legacy.transpose().or_fail(Exit::DataDirectory)?;
    let found = legacy.as_ref().map(Legacy::holdings);
    let backup = Backup {
        path: &given.file,
        manifest: archive.manifest(),
    };
    print::out(|out| {
        if given.form.is_json() {
            let verified = Verified {
                backup,
                sound: report.is_sound(),
                found,
                report: &report,
            };
            return files::print_json(out, &verified);
        }
        say!(out: "{}: {}", backup.path.display(), Words(backup.manifest));
        if let Some(found) = found {
            holdings::print_contents(found, out)?;
            return writeln!(out, "the backup is valid");
        }
        super::check::print_problems(&report, out)
    })?;
    Ok(if report.is_sound() {
        Exit::Graceful
    } else {
        Exit::DataDirectory
    })
}

fn verify_archive(given: &Verify) -> Result<Exit, Failure> {
    let chain = past::open(&given.file, None)?
        .verify()
        .map_err(past::failure)?;
    let is_sound = chain.problems.is_empty();
    print::out(|out| {
        if given.form.is_json() {
            return files::print_json(
                out,
                &serde_json::json!({ "path": given.file, "sound": is_sound, "chain": chain }),
            );
        }
        say!(out: "{}: snapshots: {}, entries: {}", given.file.display(), chain.snapshots, chain.entries);
        if let Some((oldest, newest)) = chain.oldest.zip(chain.newest) {
            say!(out: "from {} to {}", past::stamp_text(oldest), past::stamp_text(newest));
        }
        chain
            .problems
            .iter()
            .try_for_each(|problem| writeln!(out, "{problem}"))?;
        writeln!(
            out,
            "the archive is {}",
            if is_sound { "complete" } else { "incomplete" }
        )
    })?;
    Ok(if is_sound {
        Exit::Graceful
    } else {
        Exit::DataDirectory
    })
}

/// Opens a backup and compares its checksums.
pub(crate) fn open(path: &Path) -> Result<Archive, Failure> {
    let unusable = |error: ArchiveError| Failure::new(Exit::DataDirectory, error);
    let archive = Archive::open(path).map_err(unusable)?;
    let mut line = Line::new();
    let checked = archive.check(&mut |progress| {
        line.show(|| bar("checking", progress));
        ControlFlow::Continue(())
    });
    checked.map_err(unusable)?;
    Ok(archive)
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
}

fn run_restore(given: &Restore) -> Result<(), Failure> {
    let (moment, is_archive) = (given.when.moment(), past::is_only_archive(&given.file));
    let archive = (moment.is_none() && !is_archive)
        .then(|| open(&given.file))
        .transpose()?;
    let origin = match archive {
        Some(archive) if given.min_revision.is_none() && !given.end_leases => {
            Origin::Backup(archive)
        }
        archive => {
            let timeline = past::open(&given.file, None)?;
            let past = past::read(&timeline, moment)?;
            if given.min_revision.is_some() && past.state.kv().is_none() {
                bail!(Usage: "--min-revision cannot be applied, because the etcd API was not enabled at that moment: restore \
                    without it, and restart all etcd clients");
            }
            // Without any known time, the new zxids and revisions allow for a day of writes.
            let copied_ms = archive.map(|it| it.manifest().time_ms).or(past.time_ms);
            let copied_ms = copied_ms.unwrap_or_else(|| SystemClock::new().wall_ms() - 86_400_000);
            Origin::Moment(Box::new((timeline, past)), copied_ms)
        }
    };
    let places = given.place.find()?;
    let was = match &origin {
        Origin::Backup(archive) => archive.manifest().server,
        Origin::Moment(read, _) => read.0.identity().server,
    };
    let was = u8::try_from(was).unwrap_or_default();
    let server = given.server_id.or(places.server_id()).unwrap_or(was);
    let mut data_dir = places.open_to_fill()?;
    let (clock, randomness) = (SystemClock::new(), SystemRandomness);
    let terms = Terms {
        past_damage: false,
        ..places.terms(&clock, &randomness, server)
    };
    let sessions = match given.keep_sessions {
        true => Sessions::GoOn,
        false => Sessions::End,
    };
    let restored = match origin {
        Origin::Backup(archive) => restore(&archive, &mut data_dir, sessions, &terms),
        Origin::Moment(read, copied_ms) => {
            let ((timeline, past), mut continuation) = (*read, Continuation::default());
            continuation.copied_ms = copied_ms;
            continuation.revision_min = given.min_revision.unwrap_or(0);
            continuation.ends_all_leases = given.end_leases;
            restore_at(
                (&timeline, past),
                continuation,
                &mut data_dir,
                sessions,
                &terms,
            )
        }
    };
    let restored = restored.map_err(|error| {
        let exit = match &error {
            RestoreError::Clock { .. } => Exit::Usage,
            _ => Exit::DataDirectory,
        };
        Failure::new(exit, error)
    })?;
    files::ignore_zookeeper(&places)?;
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
        false => print_restored(&restored, given, &places, out),
    })
}

fn print_restored(
    restored: &Restored,
    given: &Restore,
    places: &Places,
    out: &mut dyn Write,
) -> io::Result<()> {
    let found = &restored.found;
    holdings::print_contents(found, out)?;
    if !given.keep_sessions && found.sessions > 0 {
        say!(out: "these sessions were expired and their ephemeral znodes deleted");
    }
    if !given.keep_sessions && found.store.is_some_and(|store| store.leases > 0) {
        say!(out: "{}", match given.end_leases {
            true => "these leases were revoked and their keys deleted",
            false => "leases without keys or with a lock's key were revoked; the others are kept, so restart clients that take \
                locks with a lease that has other keys too",
        });
    }
    holdings::print_begun(restored.identity, restored.first_zxid, out)?;
    holdings::print_next(restored.identity, places, out)
}
