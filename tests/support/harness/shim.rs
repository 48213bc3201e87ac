//! Faults inside a server's process: a library it loads first, built from C for one test.
//!
//! What it can do stands in `shim.c`; each fault is off unless its variable is set.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::environment::inheriting;
use crate::process::succeed;

/// Builds the library that makes writes short and clocks jump.
pub fn build(folder: &Path) -> io::Result<PathBuf> {
    let library = folder.join("shim.so");
    compile("shim.c", &["-shared", "-fPIC", "-ldl"], &library)?;
    Ok(library)
}

/// Compiles a source of this folder.
pub(crate) fn compile(source: &str, flags: &[&str], to: &Path) -> io::Result<()> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("support/harness")
        .join(source);
    let mut cc = inheriting("cc");
    // C23, under the name that the compilers of the hosted workflows also accept.
    cc.args(["-std=gnu2x", "-O1"]);
    succeed(cc.arg(source).args(flags).arg("-o").arg(to))
        .map(drop)
        .map_err(|error| {
            io::Error::other(format!("the C compiler (cc) is missing or failed: {error}"))
        })
}

/// Environment variables that have a process load the library with one of its faults.
pub fn variables(library: &Path, fault: &str, value: &str) -> Vec<(String, String)> {
    let library = library.to_string_lossy().into_owned();
    vec![
        ("LD_PRELOAD".to_owned(), library),
        (fault.to_owned(), value.to_owned()),
    ]
}

/// How far the wall clock of a server is ahead of the machine's: `SHIM_CLOCK`.
#[derive(Debug)]
pub struct WallClock {
    path: PathBuf,
}

impl WallClock {
    /// A clock that is right as yet.
    pub fn new(path: &Path) -> io::Result<Self> {
        fs::write(path, 0_i64.to_ne_bytes())?;
        Ok(Self {
            path: path.to_owned(),
        })
    }

    /// What a process that is to go by it has in its environment.
    pub fn variables(&self, library: &Path) -> Vec<(String, String)> {
        variables(library, "SHIM_CLOCK", &self.path.to_string_lossy())
    }

    /// From now on it is so far ahead, or behind.
    pub fn set_ahead_ms(&self, ms: i64) -> io::Result<()> {
        // In place: the server has the file mapped.
        let file = File::options().write(true).open(&self.path)?;
        file.write_all_at(&ms.to_ne_bytes(), 0)
    }
}
