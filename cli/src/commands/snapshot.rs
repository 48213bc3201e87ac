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

/// Save a server's data while it runs, and restore them
#[derive(clap::Subcommand)]
#[command(disable_help_subcommand = true)]
pub(crate) enum Snapshot {
    Save(Save),
    Verify(Verify),
    Restore(Restore),
}

/// Write a backup of a server, which may be running
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate snapshot save /etc/quorate/zoo.cfg /backups\n  \
    quorate snapshot save /var/lib/quorate before-upgrade.tar\n  \
    kubectl exec zk-0 -- quorate snapshot save zoo.cfg - > backup.tar\n\n\
    One server's backup has the whole tree. It has what that server has written by now; one that lags behind the \
    others lacks their last writes. The file is read back before it gets its name, so one that has it was complete. \
    What goes to standard output nobody has read back: verify it where it arrives.\n\n\
    Exit codes:\n  \
    0  saved\n  \
    1  the backup cannot be written\n  \
    2  bad arguments or configuration, or the file exists\n  \
    3  the server's files are damaged, or there are none")]
pub(crate) struct Save {
    #[command(flatten)]
    place: Place,
    /// Where to write it: a new file; a folder, where it gets a name; or - for standard output
    #[arg(id = "FILE")]
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    form: Form,
}

/// Check a backup as a restore would find it
#[derive(clap::Args)]
#[command(
    after_help = "It compares every checksum, loads the snapshot, and applies the log to it.\n\n\
    Exit codes:\n  \
    0  all is sound\n  \
    2  bad arguments\n  \
    3  it is damaged, incomplete, or no backup"
)]
pub(crate) struct Verify {
    /// The backup
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    form: Form,
}

/// Begin a new ensemble with a backup, in an empty data directory
#[derive(clap::Args)]
#[command(mut_arg("DIR", |dir| dir.help("The data directory to fill, or the zoo.cfg that names it")), after_help = "Examples:\n  \
    quorate snapshot restore /backups/quorate-210cebda1f211be5-1-20261220T113417Z.tar zoo.cfg\n  \
    quorate snapshot restore backup.tar /srv/copy\n\n\
    The ensemble has a new id, this server as its only member, and zxids above all that clients have \
    seen. Sessions end, with their ephemerals, as their clients have gone on since the backup: they \
    are told that their session has expired, and begin anew.\n\n\
    Stop all servers of the old ensemble first. Then start this one with its own server.N line alone, \
    look whether all is there, and let the others join it with empty data directories.\n\n\
    Exit codes:\n  \
    0  restored\n  \
    2  bad arguments or configuration, or a clock that is behind: nothing was changed\n  \
    3  the backup is damaged, or the folder has data: nothing was changed")]
pub(crate) struct Restore {
    /// The backup
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    place: Place,
    /// Which server it is to be [default: what myid or zoo.cfg says, or whose backup it is]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// Have sessions go on: only if nothing was written after the backup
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
            bail!(Usage: "a backup is nothing for a terminal: name a file, or send it on");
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
            return writeln!(out, "all is sound");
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
        say!(out: "those sessions have ended, with their ephemerals");
    }
    if sessions == Sessions::End && found.store.is_some_and(|store| store.leases > 0) {
        say!(out: "those leases have ended, with their keys");
    }
    holdings::print_begun(restored.identity, restored.first_zxid, out)?;
    holdings::print_next(restored.identity, places, out)
}
