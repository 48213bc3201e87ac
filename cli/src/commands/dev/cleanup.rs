//! A helper process that deletes the temporary directory if `quorate dev` is killed.
//!
//! `quorate dev` and its servers hold the write end of the helper's standard input, so that input ends when the last of
//! them has exited. The helper has its own process group, and therefore survives a signal to theirs.

use std::ffi::OsString;
use std::io::{self, PipeWriter};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::directory::PREFIX;
use crate::{Exit, Failure, platform};

/// The name under which this binary is the helper.
pub(crate) const PROGRAM: &str = "quorate-dev-cleanup";

/// Dropping this stops the helper, which then deletes nothing.
pub(super) struct Cleanup {
    process: Child,
    input: PipeWriter,
}

impl Cleanup {
    pub(super) fn start(directory: &Path) -> io::Result<Self> {
        let (reader, input) = io::pipe()?;
        let process = Command::new(platform::own_executable())
            .arg0(PROGRAM)
            .arg(directory)
            .process_group(0)
            .stdin(reader)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, input })
    }

    /// Returns a descriptor that delays the deletion for as long as it is open.
    pub(super) fn hold(&self) -> io::Result<PipeWriter> {
        self.input.try_clone()
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        // Both fail only if the helper has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(crate) fn run(directory: Option<OsString>) -> Result<Exit, Failure> {
    let directory = directory.unwrap_or_default();
    let name = Path::new(&directory).file_name().unwrap_or_default();
    if !name.to_string_lossy().starts_with(PREFIX) {
        bail!(Usage: "{PROGRAM} is internal to 'quorate dev'");
    }
    io::copy(&mut io::stdin().lock(), &mut io::sink())
        .and_then(|_| std::fs::remove_dir_all(&directory))
        .map_err(|error| failure!(Other: "cannot delete {}: {error}", directory.display()))?;
    Ok(Exit::Graceful)
}
