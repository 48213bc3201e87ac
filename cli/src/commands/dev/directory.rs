//! The directory that holds the configuration, data and log of every server.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, PipeWriter};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::Dev;
use super::cleanup::Cleanup;
use crate::Failure;

/// How the name of a temporary directory begins.
pub(super) const PREFIX: &str = "quorate-dev-";
const OWNER_ONLY: u32 = 0o700;

/// Dropping this deletes the directory if it is temporary.
pub(super) struct Directory {
    path: PathBuf,
    is_temporary: bool,
    cleanup: Option<Cleanup>,
}

impl Directory {
    pub(super) fn open(given: &Dev) -> Result<Self, Failure> {
        let is_temporary = given.dir.is_none();
        let name = format!("{PREFIX}{}", std::process::id());
        let mut path = match &given.dir {
            Some(path) => path.clone(),
            None => std::env::temp_dir().join(&name),
        };
        let mut created = DirBuilder::new()
            .mode(OWNER_ONLY)
            .recursive(!is_temporary)
            .create(&path);
        // Process IDs repeat, especially in containers that share a temporary directory.
        if is_temporary
            && (created.as_ref()).is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists)
        {
            created = tempfile::Builder::new()
                .prefix(&format!("{name}-"))
                .permissions(Permissions::from_mode(OWNER_ONLY))
                .tempdir()
                .map(|unique| path = unique.keep());
        }
        created.map_err(|error| failure("cannot be created", &path, &error))?;
        let path = path
            .canonicalize()
            .map_err(|error| failure("cannot be found", &path, &error))?;
        let mut directory = Self {
            path,
            is_temporary,
            cleanup: None,
        };
        if is_temporary && given.exit_with_parent.is_some() {
            let cleanup = Cleanup::start(&directory.path)
                .map_err(|error| failure!(Other: "cannot start the cleanup process: {error}"))?;
            directory.cleanup = Some(cleanup);
        }
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn is_temporary(&self) -> bool {
        self.is_temporary
    }

    pub(super) fn of_server(&self, id: u16) -> PathBuf {
        self.path.join(format!("server{id}"))
    }

    /// See [`Cleanup::hold`].
    pub(super) fn hold(&self) -> io::Result<Option<PipeWriter>> {
        self.cleanup.as_ref().map(Cleanup::hold).transpose()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.is_temporary {
            // Whatever remains is in the system's temporary directory.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

pub(super) fn failure(doing: &str, path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    failure!(DataDirectory: "{path}: {doing}: {error}: check the path and its permissions, or use another --dir")
}
