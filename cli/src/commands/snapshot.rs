//! `quorate snapshot`: backups of a server, made while it runs.
//!
//! `save` writes one, `verify` says whether it is good for anything, `restore` begins a new ensemble with
//! it. A running server makes the backup itself, which needs no memory for a second tree. Otherwise its files are read.

mod restore;
mod save;
mod verify;

use std::fmt;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use quorate_server::backup::{Archive, ArchiveError, Manifest, SaveError};
use serde::Serialize;

use super::files;
use super::holdings::When;
use super::progress::{Line, bar};
use crate::{Exit, Failure};

/// Back up a server's data, verify a backup, or restore one
#[derive(clap::Subcommand)]
#[command(disable_help_subcommand = true)]
pub(crate) enum Snapshot {
    Save(save::Save),
    Verify(verify::Verify),
    Restore(restore::Restore),
}

pub(crate) fn run(given: &Snapshot) -> Result<Exit, Failure> {
    Ok(match given {
        Snapshot::Save(given) => save::run(given)?.into(),
        Snapshot::Verify(given) => verify::run(given)?,
        Snapshot::Restore(given) => restore::run(given)?.into(),
    })
}

/// What is printed as JSON of a backup.
#[derive(Serialize)]
struct Backup<'a> {
    path: &'a PathBuf,
    #[serde(flatten)]
    manifest: &'a Manifest,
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
