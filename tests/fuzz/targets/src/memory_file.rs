//! Files in memory, for parsers that take a path.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use rustix::fs::{MemfdFlags, memfd_create};

/// A file that exists until this is dropped.
pub(crate) struct MemoryFile {
    pub(crate) file: File,
    pub(crate) path: PathBuf,
}

impl MemoryFile {
    pub(crate) fn new(contents: &[u8]) -> Self {
        let file = memfd_create("input", MemfdFlags::CLOEXEC).expect("there is memory");
        let mut file = File::from(file);
        file.write_all(contents).expect("it can be written");
        let path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
        Self { file, path }
    }
}
