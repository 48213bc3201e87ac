//! Helpers for commands that work on a server's files: directory arguments and JSON output.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_protocol::internal::shell_word;
use quorate_server::config::{Config, FullConfig, encoding};
use quorate_server::repair::bootstrap::zookeeper::TakeoverError;
use quorate_server::repair::bootstrap::{Terms, zookeeper};
use quorate_server::repair::offline::Folders;
use quorate_server::storage::log::LogOptions;
use quorate_server::storage::{DataDir, StorageError};
use quorate_server::system::clock::{Clock, SystemClock};
use quorate_server::system::random::Randomness;
use rustix::process::geteuid;
use serde::Serialize;
use serde_json::Value;

use super::spelling::nearest;
use super::users::name_of;
use crate::{Exit, Failure, OrFail as _};

/// Whose files a command is about.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Place {
    /// Data directory, or the zoo.cfg that names it
    #[arg(id = "DIR")]
    pub(crate) dir: PathBuf,
    /// Log directory, if separate from the data directory
    #[arg(long, value_name = "DIR")]
    pub(crate) log_dir: Option<PathBuf>,
}

impl Place {
    pub(crate) fn find(&self) -> Result<Places, Failure> {
        Places::find(&self.dir, self.log_dir.as_deref())
    }
}

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Form {
    /// Output format
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"], default_value = "text")]
    format: String,
}

impl Form {
    pub(crate) fn is_json(&self) -> bool {
        self.format == "json"
    }
}

/// A server's directories, and its configuration if a file was given.
pub(crate) struct Places {
    pub(crate) data: PathBuf,
    pub(crate) log: PathBuf,
    pub(crate) config: Option<Config>,
}

impl Places {
    /// `place` is the data directory, or a `zoo.cfg` that names it.
    pub(crate) fn find(place: &Path, log_dir: Option<&Path>) -> Result<Self, Failure> {
        let mut places = if place.is_file() {
            let (FullConfig { config, .. }, _) =
                FullConfig::load(Some(place), &[]).or_fail(Exit::Usage)?;
            Self {
                data: config.data_dir.clone(),
                log: config.log_dir.clone(),
                config: Some(config),
            }
        } else {
            Self {
                data: place.to_owned(),
                log: place.to_owned(),
                config: None,
            }
        };
        if let Some(log_dir) = log_dir {
            places.log = log_dir.to_owned();
        }
        Ok(places)
    }

    /// Returns the ID of the server that owns these directories, from the configuration or `myid`.
    pub(crate) fn server_id(&self) -> Option<u8> {
        match &self.config {
            Some(config) => Some(config.server_id),
            None => {
                let my_id = encoding::decode(&fs::read(self.data.join("myid")).ok()?).ok()?;
                my_id.lines().next()?.trim().parse().ok()
            }
        }
    }

    /// Returns the parameters for bootstrapping a new ensemble with only this server. Corrupt data
    /// is skipped.
    pub(crate) fn terms<'a>(
        &'a self,
        clock: &'a dyn Clock,
        randomness: &'a dyn Randomness,
        server: u8,
    ) -> Terms<'a> {
        let config = self.config.as_ref();
        Terms {
            clock,
            randomness,
            log: LogOptions {
                segment_bytes: config.map_or(LogOptions::default().segment_bytes, |config| {
                    config.log_segment_bytes
                }),
                ..LogOptions::default()
            },
            server: Some(server),
            member: config
                .filter(|config| config.is_ensemble())
                .and_then(|config| config.members.iter().find(|member| member.id == server)),
            past_damage: true,
        }
    }

    /// Locks the directories against servers. Other readers are still allowed.
    pub(crate) fn lock(&self) -> Result<Folders, Failure> {
        self.check()?;
        Folders::lock(&self.data, &self.log).map_err(unusable)
    }

    /// Opens the directories of a server that may be running: see [`Folders::beside_a_server`].
    pub(crate) fn beside_a_server(&self) -> Result<Folders, Failure> {
        self.check()?;
        Folders::beside_a_server(&self.data, &self.log).map_err(unusable)
    }

    /// Runs `work`, which begins a new ensemble in these directories. `command` names it for the operator.
    ///
    /// The directory is marked as unusable from before the input is read until everything is written, so a server never
    /// starts in it half-way. If `work` fails before it has written anything, the directories are left as they were.
    pub(crate) fn fill<T, E: From<Failure>>(
        &self,
        command: &str,
        work: impl FnOnce(&mut DataDir) -> Result<T, E>,
    ) -> Result<T, E> {
        const UNFINISHED: &str = "into it did not finish: run that command again";
        let folders = [&self.data, &self.log].into_iter();
        let paths = folders.flat_map(|folder| {
            folder
                .ancestors()
                .map(Path::to_owned)
                .chain([folder.join("lock")])
        });
        let mut created: Vec<PathBuf> = paths.filter(|path| !path.exists()).collect();
        let mut dir = self.open_to_fill()?;
        let mark = dir.why_unusable().map_err(unusable)?;
        if let Some(reason) = mark.as_ref().filter(|it| !it.ends_with(UNFINISHED)) {
            bail!(DataDirectory: "cannot use {}: {reason}", self.data.display());
        }
        let was_marked = mark.is_some();
        if was_marked {
            dir.set_aside(SystemClock::new().wall_ms())
                .map_err(unusable)?;
        } else if dir.identity().is_some() {
            // `work` rejects a directory that already belongs to an ensemble.
            return work(&mut dir);
        }
        let had_log = DataDir::has_log(&self.log);
        let reason = format!("`{command}` {UNFINISHED}");
        dir.mark_unusable(&reason).map_err(unusable)?;
        let done = work(&mut dir);
        if done.is_ok() {
            ignore_zookeeper(self)?;
            dir.mark_usable().map_err(unusable)?;
        } else if !was_marked && had_log == DataDir::has_log(&self.log) {
            dir.mark_usable().map_err(unusable)?;
            created.sort_by(|one, other| other.cmp(one));
            for path in created {
                fs::remove_file(&path)
                    .or_else(|_| fs::remove_dir(&path))
                    .ok();
            }
        }
        done
    }

    /// Opens the directories for bootstrapping a new ensemble, and creates them if necessary.
    fn open_to_fill(&self) -> Result<DataDir, Failure> {
        // Do not mistake a mistyped configuration path for a new directory: the server would look
        // in the configured directory and find no data.
        if self.config.is_none() && is_missing_file(&self.data) {
            let path = self.data.display();
            bail!(Usage: "{path} does not exist{}; to create a data directory with that name, write {path}/",
                meant(&self.data));
        }
        DataDir::open(&self.data, &self.log).map_err(unusable)
    }

    /// Fails if either directory does not exist.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        for folder in [&self.data, &self.log] {
            if !folder.exists() {
                bail!(DataDirectory: "cannot read {}: no such file or directory{}", folder.display(),
                    meant(folder));
            }
        }
        Ok(())
    }
}

/// Returns true if `path` probably means a configuration file that does not exist: its extension
/// resembles that of one, or a `.cfg` file beside it has a similar name. Any other suffix, such as
/// that of a host name, indicates a directory.
fn is_missing_file(path: &Path) -> bool {
    let is_folder = path.exists() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
    let endings = ["cfg", "conf", "properties"].map(str::to_owned);
    let ending = path.extension().unwrap_or_default().to_string_lossy();
    !is_folder && (nearest(&ending, endings).is_some() || !meant(path).is_empty())
}

/// Returns a "did you mean" hint if a `.cfg` file with a similar name exists.
fn meant(path: &Path) -> String {
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let configurations = names.filter(|name| name.ends_with(".cfg"));
    nearest(&name, configurations).map_or_else(String::new, |name| {
        format!("; did you mean {}?", path.with_file_name(name).display())
    })
}

/// Converts a storage error to a failure, and adds advice for permission errors.
pub(crate) fn unusable(error: StorageError) -> Failure {
    let advice = match &error {
        StorageError::Io { path, source, .. }
            if source.kind() == io::ErrorKind::PermissionDenied =>
        {
            as_owner(path)
        }
        _ => None,
    };
    match (error, advice) {
        (
            StorageError::Io {
                operation, path, ..
            },
            Some(advice),
        ) => {
            failure!(DataDirectory: "cannot {operation} {}: {advice}", path.display())
        }
        (error, _) => Failure::new(Exit::DataDirectory, error),
    }
}

/// Returns advice to run as the file's owner, if that is another user. In that case nothing is
/// wrong with the server.
fn as_owner(path: &Path) -> Option<String> {
    let found = path.ancestors().find_map(|path| fs::metadata(path).ok())?;
    let owner = found.uid();
    let name = match name_of(owner) {
        number if number == owner.to_string() => format!("#{number}"),
        name => name,
    };
    (owner != geteuid().as_raw()).then(|| {
        format!(
            "it is owned by user {name}: run this command as that user (sudo -u {} quorate ...)",
            shell_word(&name)
        )
    })
}

/// Prints a value as JSON. Many tools would round the numeric ensemble ID, so its hexadecimal form,
/// which all other output uses, is added as `ensemble`.
pub(crate) fn print_json(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    let mut value = serde_json::to_value(value)?;
    name_ensembles(&mut value);
    serde_json::to_writer_pretty(&mut *out, &value)?;
    writeln!(out)
}

fn name_ensembles(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.values_mut().for_each(name_ensembles);
            if let Some(cluster) = fields.get("cluster").and_then(Value::as_u64) {
                fields.insert("ensemble".to_owned(), format!("{cluster:016x}").into());
            }
        }
        Value::Array(values) => values.iter_mut().for_each(name_ensembles),
        _ => {}
    }
}

/// Fails if ZooKeeper has since written newer data, so that stale data is not exported as current.
/// `last` is the data's last zxid, if known.
pub(crate) fn refuse_old(places: &Places, last: Option<Zxid>) -> Result<(), Failure> {
    refuse_old_unless(places, last, "")
}

/// Like [`refuse_old`], but appends `unless` to the error to explain how to get the stale data
/// anyway.
pub(crate) fn refuse_old_unless(
    places: &Places,
    last: Option<Zxid>,
    unless: &str,
) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::new(Exit::DataDirectory, error);
    // A server with this configuration would also use this data.
    let config = places.config.as_ref();
    if config.is_some_and(|config| config.ignore_zookeeper_data) {
        return Ok(());
    }
    match zookeeper::gone_on(&places.data, &places.log, last.unwrap_or(Zxid(i64::MAX))) {
        Ok(None) => Ok(()),
        // Reading or saving this server's side loses nothing.
        Err(TakeoverError::BothWentOn { .. } | TakeoverError::Load(_)) if last.is_none() => Ok(()),
        Ok(Some(newest)) => Err(failed(&format!(
            "this data is stale, so nothing was written: ZooKeeper has since written up to at least {newest}. `quorate \
             serve` takes over ZooKeeper's newer data{unless}"
        ))),
        Err(error) => Err(failed(&error)),
    }
}

/// Records that an operator chose the data in these directories, so that files left by ZooKeeper
/// are ignored.
pub(crate) fn ignore_zookeeper(places: &Places) -> Result<(), Failure> {
    let ignored = zookeeper::ignore(&places.data, &places.log);
    ignored.or_fail(Exit::DataDirectory)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::chown;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_permission_error_suggests_running_as_the_owner() {
        let folder = tempfile::tempdir().expect("a folder");
        let theirs = match geteuid().is_root() {
            true => {
                chown(folder.path(), Some(54321), None).expect("it changes hands");
                folder.path().join("identity")
            }
            false => "/identity".into(),
        };
        let failure = unusable(StorageError::Io {
            operation: "open",
            path: theirs,
            source: Arc::new(io::ErrorKind::PermissionDenied.into()),
        });
        let message = failure.message;
        assert!(message.contains("sudo -u"), "{message}");
    }
}
