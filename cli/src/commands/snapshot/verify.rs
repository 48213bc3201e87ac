//! `quorate snapshot verify`

use std::path::PathBuf;

use quorate_server::repair::bootstrap::{Holdings, RecoveredData, StoreSummary};
use quorate_server::repair::offline::check::{Report, check};
use serde::Serialize;

use super::{Backup, Words};
use crate::shared::backups::open;
use crate::shared::files::{self, Form};
use crate::shared::{holdings, past};
use crate::{Exit, Failure, OrFail as _, print};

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
    /// Backup file, etcd snapshot, or archive directory
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    form: Form,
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

pub(super) fn run(given: &Verify) -> Result<Exit, Failure> {
    if past::is_only_archive(&given.file) {
        return verify_archive(given);
    }
    if quorate_etcd_files::is_snapshot(&given.file) {
        return verify_etcd_snapshot(given);
    }
    let archive = open(&given.file)?;
    let folders = archive.folders().map_err(files::unusable)?;
    let report = check(&folders).map_err(files::unusable)?;
    let recovered = report.is_sound().then(|| RecoveredData::read(&folders));
    let recovered = recovered.transpose().or_fail(Exit::DataDirectory)?;
    let found = recovered.as_ref().map(RecoveredData::holdings);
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
        super::super::check::print_problems(&report, out)
    })?;
    Ok(if report.is_sound() {
        Exit::Graceful
    } else {
        Exit::DataDirectory
    })
}

fn verify_etcd_snapshot(given: &Verify) -> Result<Exit, Failure> {
    let state = quorate_etcd_files::load_snapshot(&given.file).or_fail(Exit::DataDirectory)?;
    let store = state.kv().expect("an etcd snapshot has a store");
    let (keys, revision, leases) = (store.key_count(), store.revision(), store.leases().len());
    print::out(|out| {
        if given.form.is_json() {
            let store = StoreSummary {
                keys,
                revision,
                leases,
            };
            return files::print_json(
                out,
                &serde_json::json!({ "path": given.file, "sound": true, "found": { "store": store } }),
            );
        }
        say!(out: "{}: {keys} etcd keys at revision {revision}, leases: {leases}", given.file.display());
        writeln!(out, "the etcd snapshot is valid")
    })?;
    Ok(Exit::Graceful)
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
