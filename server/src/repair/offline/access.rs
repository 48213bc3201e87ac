//! Checks that this process's user can write wherever a server does, without writing.
//!
//! Startup does not depend on this check, so it cannot prevent a restart.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Access, access};

use super::Folders;
use crate::config::Config;
use crate::repair::bootstrap::ledger;
use crate::repair::history::archive::folder_of;
use crate::security::audit::DEFAULT_FILE;
use crate::security::audit::files::OVERFLOW_SUFFIX;
use crate::storage::data_dir::LOCK;
use crate::storage::set_aside::is_stored_file;

/// A file or directory that a server could not use.
#[derive(Debug, thiserror::Error)]
#[error("cannot read and write {} for {key} ({source})", path.display())]
#[non_exhaustive]
pub struct AccessError {
    /// The setting that leads to `path`.
    pub key: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

/// Checks the data, log, audit, backup and archive directories.
pub fn check(config: &Config) -> Result<(), AccessError> {
    let data = &config.data_dir;
    check_data_access(data, &config.log_dir)?;
    if let Some(audit) = &config.authentication.audit {
        let default = || data.join(PathBuf::from_iter(DEFAULT_FILE));
        check_audit_log(audit.file.clone().unwrap_or_else(default))?;
    }
    // A missing one only causes a warning, because its disk may be mounted later.
    if let Some(backups) = &config.backup_dir {
        check_if_present("quorate.backupDir", backups)?;
    }
    if let Some(archive) = &config.archive_dir {
        let folders = Folders::beside_a_server(data, &config.log_dir).ok();
        let own = folders.and_then(|it| it.identity());
        let own = own.map(|it| folder_of(archive, it.cluster));
        let own = own.filter(|it| it.exists());
        check_if_present("quorate.archiveDir", own.as_ref().unwrap_or(archive))?;
    }
    Ok(())
}

fn check_audit_log(mut file: PathBuf) -> Result<(), AccessError> {
    const KEY: &str = "quorate.auditLog";
    if file.is_dir() {
        return Err(denied(KEY, &file)(io::ErrorKind::IsADirectory.into()));
    }
    check_or_parent(KEY, &file)?;
    file.as_mut_os_string().push(OVERFLOW_SUFFIX);
    check_if_present(KEY, &file)
}

/// Checks the data and log directories, and the server's own files in them.
///
/// # Errors
///
/// The first path that cannot be used.
pub fn check_data_access(data: &Path, log: &Path) -> Result<(), AccessError> {
    for (key, directory) in [("dataDir", data), ("dataLogDir", log)] {
        check_or_parent(key, directory)?;
        check_entries(key, directory, |name| {
            is_stored_file(name) || [LOCK, ledger::DIRECTORY].contains(&name)
        })?;
    }
    check_entries("dataDir", &data.join(ledger::DIRECTORY), |_| true)?;
    // A migration from etcd marks these.
    if quorate_etcd_files::is_data_dir(data) && !crate::storage::DataDir::is_used(data) {
        for name in ["member", "member/snap"] {
            check_if_present("dataDir", &data.join(name))?;
        }
    }
    Ok(())
}

fn check_entries(
    key: &'static str,
    directory: &Path,
    is_used: fn(&str) -> bool,
) -> Result<(), AccessError> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|it| is_used(&it.file_name().to_string_lossy()))
        .try_for_each(|it| check_if_present(key, &it.path()))
}

fn check_if_present(key: &'static str, path: &Path) -> Result<(), AccessError> {
    match probe(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        probed => probed.map_err(denied(key, path)),
    }
}

/// For a path that the server creates, with its parents.
fn check_or_parent(key: &'static str, path: &Path) -> Result<(), AccessError> {
    // A link without a target counts, because nothing can be created in its place.
    let existing = path.ancestors().find(|it| it.symlink_metadata().is_ok());
    probe(existing.unwrap_or(Path::new("."))).map_err(denied(key, path))
}

fn probe(path: &Path) -> io::Result<()> {
    let mut needed = Access::READ_OK | Access::WRITE_OK;
    needed.set(Access::EXEC_OK, path.is_dir());
    Ok(access(path, needed)?)
}

fn denied(key: &'static str, path: &Path) -> impl FnOnce(io::Error) -> AccessError {
    let path = path.to_owned();
    move |source| AccessError { key, path, source }
}
