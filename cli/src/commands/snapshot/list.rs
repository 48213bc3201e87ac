//! `quorate snapshot list`

use std::fs;
use std::path::PathBuf;

use quorate_server::repair::backup::Archive;

use super::{Backup, Words};
use crate::shared::files::{self, Form};
use crate::{Failure, print};

/// List the backups in a directory, oldest first
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate snapshot list /backups\n\n\
    The command reads only the manifest of each .tar file: check a backup with 'quorate snapshot verify'.\n\n\
    Exit codes:\n  \
    0  success; files that are not backups cause a warning\n  \
    2  invalid arguments\n  \
    3  the directory cannot be read")]
pub(crate) struct List {
    /// Directory of backups
    #[arg(id = "DIR")]
    dir: PathBuf,
    #[command(flatten)]
    form: Form,
}

pub(super) fn run(given: &List) -> Result<(), Failure> {
    let unreadable =
        |error| failure!(DataDirectory: "cannot read {}: {error}", given.dir.display());
    let mut backups = Vec::new();
    for entry in fs::read_dir(&given.dir).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.extension().is_some_and(|it| it == "tar") {
            match Archive::open(&path) {
                Ok(archive) => backups.push((archive.manifest().clone(), path)),
                Err(error) => say!(err: "warning: {error}"),
            }
        }
    }
    backups.sort_by_key(|(manifest, _)| (manifest.time_ms, manifest.zxid));
    if backups.is_empty() {
        say!(err: "{} has no backups", given.dir.display());
    }
    let mut backups = backups
        .iter()
        .map(|(manifest, path)| Backup { path, manifest });
    print::out(|out| match given.form.is_json() {
        true => files::print_json(out, &Vec::from_iter(backups)),
        false => backups
            .try_for_each(|it| writeln!(out, "{}: {}", it.path.display(), Words(it.manifest))),
    })
}
