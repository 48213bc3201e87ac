//! Reading Kerberos files, and the big-endian records that keytabs and credential caches consist of.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// A larger file is rejected. A credential cache with hundreds of large tickets fits.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A keytab, credential cache or `krb5.conf` cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {}: {reason}", path.display())]
pub struct FileError {
    path: PathBuf,
    reason: String,
}

impl FileError {
    pub(crate) fn new(path: &Path, reason: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }
}

/// `advice` is what to do if the file cannot be read.
pub(crate) fn read(path: &Path, advice: &str) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Err(error) => Err(FileError::new(path, format!("{error}: {advice}"))),
        Ok(length) if length as u64 > FILE_BYTES_MAX => {
            Err(FileError::new(path, "it exceeds 16 MiB: check the path"))
        }
        Ok(_) => Ok(bytes),
    }
}

/// Removes the prefix by which Kerberos tools name a file.
pub(crate) fn without_prefix(name: &Path) -> &Path {
    let path = name.to_str().and_then(|name| name.strip_prefix("FILE:"));
    path.map_or(name, Path::new)
}

/// The unread part of a file. Each method returns `None` if too little is left.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.take(2)?.try_into().ok().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    /// Bytes after a 16-bit length.
    pub(crate) fn short(&mut self) -> Option<&'a [u8]> {
        let bytes = self.u16()?;
        self.take(bytes.into())
    }

    /// Bytes after a 32-bit length.
    pub(crate) fn long(&mut self) -> Option<&'a [u8]> {
        let bytes = self.u32()?;
        self.take(bytes.try_into().ok()?)
    }
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
