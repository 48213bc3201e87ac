//! Moves a server's files aside, and optionally moves new ones into their place. After a crash at
//! any point, the next startup has either all the old files or the completed move.
//!
//! Files are renamed into a new subdirectory and never deleted. The identity file is moved first,
//! to `leaving.<folder>`, whose name records the destination of the rest. `finish` checks for it
//! at each startup and moves the remaining files. New files are staged in the directory `NEXT`
//! until they are complete. Once all old files are moved, the name becomes `arriving.<folder>`, and
//! the new files are moved in, their identity last.
//!
//! An older release that is started in between finds files without an identity, and refuses to
//! start.

use std::io;
use std::path::{Path, PathBuf};

use super::StorageError;
use super::data_dir::{DataDir, IDENTITY_FILE, IDENTITY_FILE_TEMPORARY};
use super::file::Disk;
use super::joining::JOINING_FILE;
use super::{log, snapshots};

/// Prefix of the directories for old files. Date and time follow.
pub(crate) const ASIDE: &str = "set-aside-";
/// Staging directory for new files until they are complete.
const NEXT: &str = "next.tmp";
/// Prefix of the old identity while the old files are moved out.
const LEAVING: &str = "leaving.";
/// Prefix of the old identity while the new files are moved in.
const ARRIVING: &str = "arriving.";

/// The directories that the old files were moved to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    /// Identity and snapshots.
    pub data: PathBuf,
    /// The log.
    pub log: PathBuf,
}

/// The two directories of a server, which may be the same.
#[derive(Clone, Copy)]
struct Folders<'a> {
    disk: &'a dyn Disk,
    data: &'a Path,
    log: &'a Path,
}

/// Moves all files of the server into new directories named after the time. `myid`, the lock and
/// unrelated files stay. Returns `None` if there is nothing to move.
pub(super) fn set_aside(
    disk: &dyn Disk,
    (data, log): (&Path, &Path),
    wall_ms: i64,
) -> Result<Option<SetAside>, StorageError> {
    let folders = Folders { disk, data, log };
    folders.forget_next()?;
    if folders.has(data, IDENTITY_FILE)? {
        return folders.leave_as(&folders.free_name(wall_ms)?).map(Some);
    }
    if folders.files(data)?.is_empty() && folders.files(log)?.is_empty() {
        return Ok(None);
    }
    // Without their identity the files are useless to a server, complete or not.
    let aside = folders.make_aside(&folders.free_name(wall_ms)?)?;
    folders.move_all((data, log), (&aside.data, &aside.log))?;
    Ok(Some(aside))
}

/// Like [`set_aside`], and then moves in the files that `make` creates in the given directories.
/// Nothing changes until `make` has succeeded.
pub(super) fn replace(
    disk: &dyn Disk,
    (data, log): (&Path, &Path),
    wall_ms: i64,
    make: impl FnOnce(&Path, &Path) -> Result<(), StorageError>,
) -> Result<SetAside, StorageError> {
    let folders = Folders { disk, data, log };
    folders.forget_next()?;
    let replaced = make(&data.join(NEXT), &log.join(NEXT)).and_then(|()| {
        let name = folders.free_name(wall_ms)?;
        folders.leave_as(&name)
    });
    // Once the move has begun, the new files are needed.
    if !folders.is_moving()? {
        folders.forget_next()?;
    }
    replaced
}

/// Completes a move that a crash interrupted.
pub(super) fn finish(disk: &dyn Disk, data: &Path, log: &Path) -> Result<(), StorageError> {
    let folders = Folders { disk, data, log };
    folders.finish()?;
    folders.forget_next()
}

/// Whether [`finish`] has files to move.
pub(super) fn is_unfinished(disk: &dyn Disk, data: &Path) -> Result<bool, StorageError> {
    let log = data;
    Folders { disk, data, log }.is_moving()
}

/// Returns true for an entry of a data or log directory that storage owns, including those of an unfinished move.
pub fn is_stored_file(name: &str) -> bool {
    follows_identity(name)
        || [IDENTITY_FILE, NEXT].contains(&name)
        || [LEAVING, ARRIVING].iter().any(|it| name.starts_with(it))
}

fn follows_identity(name: &str) -> bool {
    log::is_file_of_log(name)
        || snapshots::is_file_of_snapshots(name)
        || name == IDENTITY_FILE_TEMPORARY
        || name == JOINING_FILE
}

impl Folders<'_> {
    /// Moves the server's files out, and new ones in if there are any.
    fn leave_as(&self, name: &str) -> Result<SetAside, StorageError> {
        let aside = self.make_aside(name)?;
        let leaving = self.data.join(format!("{LEAVING}{name}"));
        self.rename(&self.data.join(IDENTITY_FILE), &leaving)?;
        self.sync(self.data)?;
        self.finish()?;
        Ok(aside)
    }

    fn make_aside(&self, name: &str) -> Result<SetAside, StorageError> {
        let aside = self.aside(name);
        for folder in [&aside.data, &aside.log] {
            let created = self.disk.create_folder(folder);
            created.map_err(StorageError::during("create", folder))?;
        }
        Ok(aside)
    }

    fn finish(&self) -> Result<(), StorageError> {
        let names = self.list(self.data)?;
        let marked = |mark: &str| names.iter().find_map(|name| name.strip_prefix(mark));
        // An identity exists if the new files are in place, or if an older release was started in
        // between and created its own.
        let is_taken = names.iter().any(|name| name == IDENTITY_FILE);
        if let Some(name) = marked(LEAVING) {
            let aside = self.aside(name);
            if !is_taken {
                self.move_all((self.data, self.log), (&aside.data, &aside.log))?;
            }
            if is_taken || !self.has(&self.data.join(NEXT), IDENTITY_FILE)? {
                return self.put_away(LEAVING, name);
            }
            let [leaving, arriving] =
                [LEAVING, ARRIVING].map(|mark| self.data.join(format!("{mark}{name}")));
            self.rename(&leaving, &arriving)?;
            self.sync(self.data)?;
            self.arrive(name)
        } else if let Some(name) = marked(ARRIVING) {
            if is_taken {
                return self.put_away(ARRIVING, name);
            }
            self.arrive(name)
        } else {
            Ok(())
        }
    }

    /// Moves the new files in.
    fn arrive(&self, name: &str) -> Result<(), StorageError> {
        let next = self.data.join(NEXT);
        self.move_all((&next, &self.log.join(NEXT)), (self.data, self.log))?;
        self.rename(&next.join(IDENTITY_FILE), &self.data.join(IDENTITY_FILE))?;
        self.sync(self.data)?;
        self.put_away(ARRIVING, name)
    }

    /// Moves the old identity after its files, which completes the move.
    fn put_away(&self, mark: &str, name: &str) -> Result<(), StorageError> {
        let aside = self.aside(name).data;
        let marked = self.data.join(format!("{mark}{name}"));
        self.rename(&marked, &aside.join(IDENTITY_FILE))?;
        self.sync(&aside)?;
        self.sync(self.data)
    }

    /// Moves a server's files from two directories to two others, without the identity.
    fn move_all(&self, from: (&Path, &Path), to: (&Path, &Path)) -> Result<(), StorageError> {
        for (from, to) in [(from.0, to.0), (from.1, to.1)] {
            for name in self.files(from)? {
                self.rename(&from.join(&name), &to.join(&name))?;
            }
            // New names first: a file may have two names for a moment, but never none.
            self.sync(to)?;
            self.sync(from)?;
        }
        Ok(())
    }

    /// Removes new files that are no longer needed.
    fn forget_next(&self) -> Result<(), StorageError> {
        for folder in [self.data, self.log] {
            let next = folder.join(NEXT);
            if !self.exists(&next)? {
                continue;
            }
            let mut names = self.files(&next)?;
            if self.has(&next, IDENTITY_FILE)? {
                names.push(IDENTITY_FILE.to_owned());
            }
            for name in &names {
                log::remove_if_there(self.disk, &next.join(name))?;
            }
            if !names.is_empty() {
                // They must not reappear after a later move has begun.
                self.sync(&next)?;
            }
            if let Err(error) = self.disk.remove_folder(&next) {
                tracing::debug!(%error, folder = %next.display(), "cannot remove an empty directory");
            }
        }
        Ok(())
    }

    fn is_moving(&self) -> Result<bool, StorageError> {
        let names = self.list(self.data)?;
        let mut names = names.iter();
        Ok(names.any(|name| name.starts_with(LEAVING) || name.starts_with(ARRIVING)))
    }

    fn aside(&self, name: &str) -> SetAside {
        SetAside {
            data: self.data.join(name),
            log: self.log.join(name),
        }
    }

    /// Finds a name that is unused in both directories. Two moves may happen within a second.
    fn free_name(&self, wall_ms: i64) -> Result<String, StorageError> {
        let first = format!("{ASIDE}{}", utc(wall_ms));
        let mut name = first.clone();
        let mut number = 1_u64;
        while self.exists(&self.data.join(&name))? || self.exists(&self.log.join(&name))? {
            number += 1;
            name = format!("{first}-{number}");
        }
        Ok(name)
    }

    fn exists(&self, folder: &Path) -> Result<bool, StorageError> {
        match self.disk.list(folder) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(StorageError::io("list", folder, error)),
        }
    }

    fn has(&self, folder: &Path, name: &str) -> Result<bool, StorageError> {
        Ok(self.exists(folder)? && self.list(folder)?.iter().any(|found| found == name))
    }

    /// The server's files in a directory, without the identity.
    fn files(&self, folder: &Path) -> Result<Vec<String>, StorageError> {
        let mut names = self.list(folder)?;
        names.retain(|name| follows_identity(name));
        Ok(names)
    }

    fn list(&self, folder: &Path) -> Result<Vec<String>, StorageError> {
        let names = self.disk.list(folder);
        names.map_err(StorageError::during("list", folder))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        let renamed = self.disk.rename(from, to);
        renamed.map_err(StorageError::during("move", from))
    }

    fn sync(&self, folder: &Path) -> Result<(), StorageError> {
        let synced = self.disk.sync_folder(folder);
        synced.map_err(StorageError::during("sync", folder))
    }
}

impl DataDir {
    /// Moves all files of this server into new subdirectories named after the time, which are never
    /// removed automatically. `myid`, the lock and unrelated files stay. Afterwards the directories
    /// count as new. Returns `None` if they already did.
    ///
    /// # Errors
    ///
    /// [`StorageError`]. Either nothing was moved, or the next start completes the move.
    pub fn set_aside(&mut self, wall_ms: i64) -> Result<Option<SetAside>, StorageError> {
        let (disk, data, log) = self.places();
        let aside = set_aside(&**disk, (data, log), wall_ms)?;
        self.read_again()?;
        Ok(aside)
    }

    /// Like [`DataDir::set_aside`], and then moves in the files that `make` creates. Nothing
    /// changes until `make` has succeeded. Once the move has begun, the next startup has the new
    /// files even after a crash.
    pub(crate) fn replace(
        &mut self,
        wall_ms: i64,
        make: impl FnOnce(&mut DataDir) -> Result<(), StorageError>,
    ) -> Result<SetAside, StorageError> {
        self.known_identity()?;
        let (disk, data, log) = self.places();
        let aside = replace(&**disk, (data, log), wall_ms, |data, log| {
            make(&mut DataDir::open_on(disk.clone(), data, log)?)
        })?;
        self.read_again()?;
        Ok(aside)
    }
}

/// Date and time for a file name: `20261220T100838Z`.
pub(crate) fn utc(wall_ms: i64) -> String {
    const DAY: i64 = 24 * 3600;
    /// The last second of the year 9999.
    const LAST: i64 = 253_402_300_799;
    let seconds = wall_ms.div_euclid(1000).clamp(0, LAST);
    let (mut days, time) = (seconds / DAY, seconds % DAY);
    let is_leap = |year: i64| year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let mut year = 1970;
    while days >= 365 + i64::from(is_leap(year)) {
        days -= 365 + i64::from(is_leap(year));
        year += 1;
    }
    let february = 28 + i64::from(is_leap(year));
    let mut month = 1;
    for length in [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
        if days < length {
            break;
        }
        days -= length;
        month += 1;
    }
    let (hour, minute, second) = (time / 3600, time / 60 % 60, time % 60);
    format!(
        "{year:04}{month:02}{:02}T{hour:02}{minute:02}{second:02}Z",
        days + 1
    )
}

#[cfg(test)]
mod tests;
