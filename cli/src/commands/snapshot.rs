//! `quorate snapshot`: backups of a server, made while it runs.
//!
//! `save` writes one, `verify` says whether it is good for anything, `restore` begins a new ensemble with
//! it. A running server makes the backup itself, which needs no memory for a second tree. Otherwise its files are read.

mod list;
mod restore;
mod save;
mod verify;

use std::fmt;
use std::path::PathBuf;

use quorate_server::repair::backup::Manifest;
use serde::Serialize;

use crate::shared::holdings::When;
use crate::{Exit, Failure};

/// Back up a server's data, or list, verify or restore backups
#[derive(clap::Subcommand)]
#[command(disable_help_subcommand = true)]
pub(crate) enum Snapshot {
    Save(save::Save),
    List(list::List),
    Verify(verify::Verify),
    Restore(restore::Restore),
}

pub(crate) fn run(given: Snapshot) -> Result<Exit, Failure> {
    Ok(match given {
        Snapshot::Save(given) => save::run(&given)?.into(),
        Snapshot::List(given) => list::run(&given)?.into(),
        Snapshot::Verify(given) => verify::run(&given)?,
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
