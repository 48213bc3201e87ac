//! Reads a backup like a data directory, without unpacking it.
//!
//! An archive is a tar file: `identity`, the snapshot, the log segments and [`Manifest`], in this
//! order. The unused end of a segment is omitted, using tar's sparse file format. Every file is
//! therefore one contiguous range of the archive, followed by implicit zeros.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufReader};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::manifest::{self, FORMAT_VERSION, Manifest};
use super::reader::{PIECE, Progress, Reader, Unread, Watcher};
use crate::repair::offline::{Folders, Part};
use crate::storage::StorageError;
use crate::storage::data_dir::IDENTITY_FILE;
use crate::storage::file::{RealDisk, read_exact_at};

/// More files than any server keeps.
const FILES_MAX: usize = 1 << 20;
/// The longest log segment, of which most may be zeros that the archive leaves out.
const SPARSE_BYTES_MAX: u64 = 4 << 30;
/// Files begin at multiples of this size, and two blocks of zeros end an archive (POSIX, `pax`,
/// "ustar Interchange Format").
const BLOCK: u64 = 512;

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("cannot read {path} ({source})")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} is not a Quorate backup: {why}")]
    Foreign { path: PathBuf, why: String },
    #[error(
        "{path} is incomplete: it was truncated while being written or copied; use another backup"
    )]
    Incomplete { path: PathBuf },
    #[error("{path} is damaged: {what}; use another backup")]
    Damaged { path: PathBuf, what: String },
    #[error(
        "{path} has format version {found}, but this release reads up to {FORMAT_VERSION}: use the release that \
         wrote it, or a later one"
    )]
    NewerFormat { path: PathBuf, found: u64 },
    #[error("stopped")]
    Stopped,
}

/// An open backup.
#[derive(Clone, Debug)]
pub struct Archive {
    path: PathBuf,
    manifest: Manifest,
    parts: BTreeMap<String, Part>,
}

impl Archive {
    /// Opens a backup and reads its list of files. [`Archive::check`] verifies their contents.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`].
    pub fn open(path: &Path) -> Result<Self, ArchiveError> {
        let failed = |source| ArchiveError::Read {
            path: path.to_owned(),
            source,
        };
        let foreign = |why: &str| ArchiveError::Foreign {
            path: path.to_owned(),
            why: why.to_owned(),
        };
        let incomplete = || ArchiveError::Incomplete {
            path: path.to_owned(),
        };
        let file = fs::File::open(path).map_err(failed)?;
        let found = file.metadata().map_err(failed)?;
        if !found.is_file() {
            return Err(foreign("it is not a regular file"));
        }
        let mut begin = [0; IDENTITY_FILE.len()];
        let read = file.read_at(&mut begin, 0).map_err(failed)?;
        match read {
            0 => return Err(incomplete()),
            _ if begin.starts_with(&[0x1f, 0x8b]) => {
                return Err(foreign("it is compressed; decompress it with gunzip first"));
            }
            _ if begin.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) => {
                return Err(foreign(
                    "it is compressed; decompress it with zstd -d first",
                ));
            }
            _ => {}
        }
        // An archive consists of whole blocks, and ours begin with the identity file's name.
        let is_cut =
            found.len() % BLOCK > 0 && IDENTITY_FILE.as_bytes().starts_with(&begin[..read]);
        let mut found = parts(&file, found.len()).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => incomplete(),
            _ if is_cut => incomplete(),
            io::ErrorKind::InvalidData => ArchiveError::Damaged {
                path: path.to_owned(),
                what: error.to_string(),
            },
            _ => foreign(&error.to_string()),
        })?;
        let Some(last) = found.remove(manifest::NAME) else {
            return Err(match found.contains_key(IDENTITY_FILE) {
                true => incomplete(),
                false => foreign(&format!("{} is missing", manifest::NAME)),
            });
        };
        let manifest = read_manifest(path, &last)?;
        let is_listed = |name: &str| manifest.files.iter().any(|file| file.name == name);
        let is_whole = manifest.files.iter().all(|file| {
            let part = found.get(&file.name);
            part.is_some_and(|part| (part.stored, part.length) == (file.stored, file.bytes))
        });
        if !is_whole || !found.keys().all(|name| is_listed(name)) {
            return Err(ArchiveError::Damaged {
                path: path.to_owned(),
                what: "its files do not match the manifest".to_owned(),
            });
        }
        Ok(Self {
            path: path.to_owned(),
            manifest,
            parts: found,
        })
    }

    /// The description of the backup's contents.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The archive's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads all files and verifies their checksums. Periodically calls `watch`, which may cancel.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`].
    pub fn check(
        &self,
        watch: &mut dyn FnMut(Progress) -> ControlFlow<()>,
    ) -> Result<(), ArchiveError> {
        let total = self.manifest.files.iter().map(|file| file.stored).sum();
        self.read(&mut Watcher::new(total, watch))
    }

    pub(super) fn read(&self, watcher: &mut Watcher<'_>) -> Result<(), ArchiveError> {
        let path = || self.path.clone();
        for file in &self.manifest.files {
            let Some(part) = self.parts.get(&file.name) else {
                continue;
            };
            let mut reader = BufReader::with_capacity(PIECE, Reader::new(part, watcher));
            let read = io::copy(&mut reader, &mut io::sink());
            read.map_err(|error| match error.downcast::<Unread>() {
                Ok(Unread::Stopped) => ArchiveError::Stopped,
                Ok(Unread::Failed(source)) | Err(source) => ArchiveError::Read {
                    path: path(),
                    source,
                },
            })?;
            if reader.into_inner().crc32c != file.crc32c {
                return Err(ArchiveError::Damaged {
                    path: path(),
                    what: format!("checksum mismatch in {}", file.name),
                });
            }
        }
        Ok(())
    }

    /// Presents the contents as the directories of a stopped server.
    ///
    /// # Errors
    ///
    /// [`StorageError`]: the identity cannot be read.
    pub fn folders(&self) -> Result<Folders, StorageError> {
        Folders::of_parts(&self.path, self.parts.clone())
    }
}

/// Finds all files of an archive of `length` bytes. Also checks every byte outside the files,
/// because copying may truncate an archive or corrupt any part of it.
fn parts(file: &fs::File, length: u64) -> io::Result<BTreeMap<String, Part>> {
    let opened = RealDisk::opened(file.try_clone()?);
    let mut parts = BTreeMap::new();
    let mut end = 0;
    let mut archive = tar::Archive::new(file);
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        let part = Part {
            file: Arc::clone(&opened),
            start: entry.raw_file_position(),
            stored: entry.header().entry_size()?,
            length: entry.size(),
        };
        if part.start.saturating_add(part.stored) > length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let is_one_range = match entry.header().as_gnu() {
            Some(gnu) if entry.header().entry_type().is_gnu_sparse() => {
                let first = &gnu.sparse[0];
                !gnu.is_extended()
                    && first.offset()? == 0
                    && first.length()? == part.stored
                    && part.length <= SPARSE_BYTES_MAX
            }
            _ => entry.header().entry_type().is_file(),
        };
        // Other tar programs format the header checksum differently.
        let mut sealed = entry.header().clone();
        sealed.set_cksum();
        let is_ours = is_one_range && sealed.as_bytes() == entry.header().as_bytes();
        let before = (end, entry.raw_header_position());
        end = part.start + part.stored;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if !is_ours || parts.len() == FILES_MAX || parts.insert(name, part).is_some() {
            return Err(io::Error::other(
                "it was repacked by another program: extract it, and run `quorate recover` on the directory",
            ));
        }
        expect_zeros(file, before)?;
    }
    let whole = end.next_multiple_of(BLOCK) + 2 * BLOCK;
    expect_zeros(file, (end, length.max(whole)))?;
    Ok(parts)
}

fn expect_zeros(file: &fs::File, (mut from, to): (u64, u64)) -> io::Result<()> {
    let mut piece = [0; 4096];
    while from < to {
        let left = usize::try_from(to - from).unwrap_or(usize::MAX);
        let bytes = &mut piece[..left.min(4096)];
        file.read_exact_at(bytes, from)?;
        if bytes.iter().any(|byte| *byte != 0) {
            let what = format!("unexpected data between its files, after byte {from}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        from += bytes.len() as u64;
    }
    Ok(())
}

fn read_manifest(path: &Path, part: &Part) -> Result<Manifest, ArchiveError> {
    /// The field that all manifest versions share.
    #[derive(serde::Deserialize)]
    struct Version {
        quorate_backup: u64,
    }

    let damaged = |what: &str| ArchiveError::Damaged {
        path: path.to_owned(),
        what: format!("{} {what}", manifest::NAME),
    };
    if part.stored > manifest::BYTES_MAX {
        return Err(damaged("is too large"));
    }
    let mut text = vec![0; usize::try_from(part.stored).unwrap_or(0)];
    read_exact_at(part, &mut text, 0).map_err(|source| ArchiveError::Read {
        path: path.to_owned(),
        source,
    })?;
    let version: Version =
        serde_json::from_slice(&text).map_err(|_| damaged("cannot be parsed"))?;
    if version.quorate_backup > u64::from(FORMAT_VERSION) {
        return Err(ArchiveError::NewerFormat {
            path: path.to_owned(),
            found: version.quorate_backup,
        });
    }
    let manifest: Manifest =
        serde_json::from_slice(&text).map_err(|_| damaged("cannot be parsed"))?;
    match manifest.is_whole() && manifest.encode() == text {
        true => Ok(manifest),
        false => Err(damaged("has been modified")),
    }
}
