//! `quorate snapshot`: backups of a server, made while it runs.
//!
//! `save` writes one, `verify` says whether it is good for anything, `restore` begins a new ensemble with
//! it. The server is not asked: whoever can read its files can save them.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use clap::value_parser;
use quorate_server::backup::{
    Archive, ArchiveError, Manifest, RestoreError, Restored, SaveError, SaveOptions, Sessions,
    Source, restore, save, stream,
};
use quorate_server::clock::{Clock, SystemClock};
use quorate_server::founding::{Holdings, Legacy, Terms};
use quorate_server::offline::check::{Report, check};
use quorate_server::random::SystemRandomness;
use serde::Serialize;

use super::files::{self, Form, Place, Places};
use super::holdings::{self, When};
use super::progress::{Line, bar};
use crate::print;
use crate::{Exit, Failure, OrFail as _};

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
#[command(after_help = "Examples:\n  \
    quorate snapshot save /etc/quorate/zoo.cfg /backups\n  \
    quorate snapshot save /var/lib/quorate before-upgrade.tar\n  \
    kubectl exec zk-0 -- quorate snapshot save zoo.cfg - > backup.tar\n\n\
    A backup of one server contains the whole tree, as far as that server has written it; a lagging server lacks the \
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
    #[command(flatten)]
    form: Form,
}

/// Check that a backup can be restored
#[derive(clap::Args)]
#[command(
    after_help = "Verifies every checksum, loads the snapshot, and replays the log.\n\n\
        Exit codes:\n  \
        0  the backup is valid\n  \
        2  invalid arguments\n  \
        3  the file is corrupt, incomplete, or not a backup"
)]
pub(crate) struct Verify {
    /// Backup file
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    form: Form,
}

/// Restore a backup into an empty data directory, as a new ensemble
#[derive(clap::Args)]
#[command(mut_arg("DIR", |dir| dir.help("Empty data directory to restore into, or the zoo.cfg that names it")), after_help = "Examples:\n  \
    quorate snapshot restore /backups/quorate-210cebda1f211be5-1-20261220T113417Z.tar zoo.cfg\n  \
    quorate snapshot restore backup.tar /srv/copy\n\n\
    The restored ensemble has a new ID, this server as its only member, and zxids higher than any that clients have \
    seen. Sessions are expired and their ephemeral znodes deleted, because clients may have seen state that is newer \
    than the backup. Clients are notified of the expiry and must open new sessions.\n\n\
    Stop all servers of the old ensemble first. After the restore, start this server with only its own server.N line \
    and verify the data. Then add the other servers with empty data directories.\n\n\
    Exit codes:\n  \
    0  success\n  \
    2  invalid arguments or configuration, or the system clock is behind; nothing was changed\n  \
    3  the backup is corrupt, or the directory is not empty; nothing was changed")]
pub(crate) struct Restore {
    /// Backup file
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    place: Place,
    /// Server ID to assign [default: from myid or zoo.cfg, otherwise from the backup]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// Keep sessions open; safe only if nothing was written after the backup
    #[arg(long)]
    keep_sessions: bool,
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

fn run_save(given: &Save) -> Result<(), Failure> {
    let places = given.place.find()?;
    let folders = places.beside_a_server()?;
    files::refuse_old(&places, None)?;
    let source = Source::open(&folders).map_err(not_saved)?;
    let time_ms = SystemClock::new().wall_ms();
    if given.file.as_os_str() == "-" {
        if io::stdout().is_terminal() {
            bail!(Usage: "refusing to write a backup to a terminal: give a file name, or redirect standard output");
        }
        let go_on = &mut |_| ControlFlow::Continue(());
        stream(&source, io::stdout().lock(), time_ms, go_on).map_err(not_saved)?;
        return Ok(());
    }
    let options = SaveOptions {
        time_ms,
        force: given.force,
    };
    let mut line = Line::new();
    let saved = save(&source, &given.file, options, &mut |progress| {
        line.show(|| bar("saving", progress));
        ControlFlow::Continue(())
    });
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

fn run_restore(given: &Restore) -> Result<(), Failure> {
    let archive = open(&given.file)?;
    let places = given.place.find()?;
    let was = u8::try_from(archive.manifest().server).unwrap_or_default();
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
    let restored = restore(&archive, &mut data_dir, sessions, &terms).map_err(|error| {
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
        false => print_restored(&restored, sessions, &places, out),
    })
}

fn print_restored(
    restored: &Restored,
    sessions: Sessions,
    places: &Places,
    out: &mut dyn Write,
) -> io::Result<()> {
    let found = &restored.found;
    holdings::print_contents(found, out)?;
    if sessions == Sessions::End && found.sessions > 0 {
        say!(out: "these sessions were expired and their ephemeral znodes deleted");
    }
    if sessions == Sessions::End && found.store.is_some_and(|store| store.leases > 0) {
        say!(out: "these leases were revoked and their keys deleted");
    }
    holdings::print_begun(restored.identity, restored.first_zxid, out)?;
    holdings::print_next(restored.identity, places, out)
}
