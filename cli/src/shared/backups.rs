//! Opens backups, and maps the errors of saving one to exit codes.

use std::ops::ControlFlow;
use std::path::Path;

use quorate_server::repair::backup::{Archive, ArchiveError, SaveError};

use super::files;
use super::http::INTERRUPTED;
use super::progress::{Line, bar};
use crate::{Exit, Failure};

/// The temporary copy, in the data directory, of a backup that is restored from standard input.
pub(crate) const RECEIVED: &str = "standard-input.tmp";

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

pub(crate) fn not_saved(error: SaveError) -> Failure {
    if let SaveError::Storage(error) = error {
        return files::unusable(error);
    }
    if let SaveError::Write { source, .. } = &error
        && source.kind() == INTERRUPTED
    {
        return failure!(Other: "the backup is incomplete, so it was not saved ({source}): check the server and the network, \
            and try again");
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
