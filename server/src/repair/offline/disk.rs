//! Read-only disks, which guarantee that a server's files are not modified.
//!
//! Temporary files are hidden, because startup would remove them and ignore their contents.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::storage::file::{Disk, File, RealDisk};

/// The suffix of unfinished files.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// A read-only disk.
#[derive(Clone, Debug)]
pub(crate) enum ReadOnly {
    /// The operating system's files, opened for reading only, as there may be no permission to
    /// write.
    Real,
    /// A read-only view of another disk.
    Of(Arc<dyn Disk>),
    /// A single virtual directory of file ranges, keyed by name: the data that a running server has written so far, or
    /// the contents of a backup.
    Parts(PathBuf, BTreeMap<String, Part>),
}

/// A range of an open file, padded with zeros and presented as a whole file.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) file: Arc<dyn File>,
    pub(crate) start: u64,
    /// The length of the range.
    pub(crate) stored: u64,
    /// The length including the padding.
    pub(crate) length: u64,
}

impl Part {
    fn whole(file: Arc<dyn File>) -> io::Result<Self> {
        let length = file.length()?;
        Ok(Self {
            file,
            start: 0,
            stored: length,
            length,
        })
    }
}

fn refused<T>() -> io::Result<T> {
    let text = "the data directory is open read-only";
    Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
}

impl Disk for ReadOnly {
    /// Succeeds if the directory exists.
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        self.list(path).map(|_| ())
    }

    fn create(&self, _path: &Path) -> io::Result<Arc<dyn File>> {
        refused()
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(match self {
            Self::Real => Part::whole(RealDisk::open_to_read(path)?)?,
            Self::Of(disk) => Part::whole(disk.open(path)?)?,
            Self::Parts(folder, parts) => {
                let name = path.strip_prefix(folder).ok().and_then(Path::to_str);
                let part = name.and_then(|name| parts.get(name));
                part.ok_or(io::ErrorKind::NotFound)?.clone()
            }
        }))
    }

    fn rename(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _path: &Path) -> io::Result<()> {
        refused()
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names = match self {
            Self::Real => RealDisk.list(folder)?,
            Self::Of(disk) => disk.list(folder)?,
            Self::Parts(own, parts) if own == folder => parts.keys().cloned().collect(),
            Self::Parts(..) => return Err(io::ErrorKind::NotFound.into()),
        };
        names.retain(|name| !name.ends_with(TEMPORARY_SUFFIX));
        Ok(names)
    }

    /// Succeeds, as nothing was changed.
    fn sync_folder(&self, _folder: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl File for Part {
    fn write_some_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<usize> {
        refused()
    }

    fn read_some_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let is_stored = offset < self.stored;
        let end = if is_stored { self.stored } else { self.length };
        let left = usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX);
        let wanted = left.min(bytes.len());
        if is_stored {
            let bytes = &mut bytes[..wanted];
            return self.file.read_some_at(bytes, self.start + offset);
        }
        bytes[..wanted].fill(0);
        Ok(wanted)
    }

    fn sync_data(&self) -> io::Result<()> {
        refused()
    }

    fn sync_all(&self) -> io::Result<()> {
        refused()
    }

    fn allocate(&self, _length: u64) -> io::Result<()> {
        refused()
    }

    fn set_length(&self, _length: u64) -> io::Result<()> {
        refused()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }

    fn forget_cached(&self) -> io::Result<()> {
        Ok(())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }
}
