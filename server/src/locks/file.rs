//! Saves the lock history in the data directory, so that it outlives the log.
//!
//! The file is a diagnostic aid and not part of the replicated state. It is never synced, and a server starts without it if it
//! is damaged. The tenures that it lacks after a crash come from the log or from peers.
//!
//! The file is one JSON document with a tenure on each line, and is changed in place, so that the bytes written are
//! proportional to the changes. New and changed tenures are appended; a reader merges the versions of a tenure, and evicts
//! old tenures as the writer did. Once the file has doubled, it is replaced atomically.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::history::Tenure;
use super::tracker::Locks;
use crate::storage::file::{Disk, File, read_exact_at, write_all_at};
use crate::system::tasks;

const NAME: &str = "lock-history.json";
const VERSION: u32 = 1;
/// What follows the last tenure.
const END: &[u8] = b"\n]}";
/// The file may grow by this much however small the history is.
const GROWTH_BYTES_MIN: u64 = 64 << 10;
/// More than the limits of the history allow.
const BYTES_MAX: u64 = 256 << 20;

/// How soon a routine change is saved, and how soon any other.
const ROUTINE_INTERVAL: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct Contents {
    version: u32,
    tenures: Vec<Tenure>,
}

/// What the file holds.
pub(super) struct Saved {
    file: Arc<dyn File>,
    /// Where each tenure is, with the comma before it.
    places: HashMap<Arc<Tenure>, Range<u64>>,
    /// Where the first tenure begins, which has no comma.
    start: u64,
    /// Where [`END`] begins.
    end: u64,
    end_max: u64,
}

impl Saved {
    fn append(&mut self, tenures: Vec<Arc<Tenure>>) -> io::Result<()> {
        let (offset, mut bytes) = (self.end, Vec::new());
        for tenure in tenures {
            let start = self.end;
            bytes.extend(if start == self.start { "\n" } else { "\n," }.bytes());
            serde_json::to_writer(&mut bytes, &*tenure)?;
            self.end = offset + bytes.len() as u64;
            self.places.insert(tenure, start..self.end);
        }
        bytes.extend(END);
        write_all_at(&*self.file, &bytes, offset)
    }

    /// Changes the file in place. Returns false if it has to be rewritten instead.
    fn update(&mut self, tenures: &[Arc<Tenure>]) -> io::Result<bool> {
        let (mut gone, mut added) = (std::mem::take(&mut self.places), Vec::new());
        for tenure in tenures.iter().cloned() {
            match gone.remove(&tenure) {
                Some(place) => drop(self.places.insert(tenure, place)),
                None => added.push(tenure),
            }
        }
        // A reader would list these with an unknown end, if their last version has been evicted.
        let open = gone.into_iter().filter(|(it, _)| it.cause.is_none());
        let mut erased: Vec<_> = open.map(|(_, place)| place).collect();
        erased.sort_unstable_by_key(|place| place.start);
        if self.end > self.end_max || erased.first().is_some_and(|it| it.start == self.start) {
            return Ok(false);
        }
        self.append(added)?;
        for place in erased {
            let mut blank: Vec<u8> = place.clone().map(|_| b' ').collect();
            blank[0] = b'\n';
            write_all_at(&*self.file, &blank, place.start)?;
        }
        Ok(true)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct HistoryFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl HistoryFile {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        let path = data_dir.join(NAME);
        Self { disk, path }
    }

    /// Loads the file into `locks`, and then keeps it up to date until `stop`.
    pub(crate) async fn keep(self, locks: Arc<Locks>, stop: CancellationToken) {
        if let Err(error) = self.run(&locks, Self::load).await {
            tracing::warn!(file = %self.path.display(), %error, "cannot read the lock history; starting a new one");
        }
        let (mut seen, mut saved_at, mut is_failing) = ([0; 2], Instant::now(), false);
        let mut saved: Option<Saved> = None;
        loop {
            let is_last = stop.run_until_cancelled(sleep(INTERVAL)).await.is_none();
            let changes = locks.changes();
            let is_due = is_last || changes[1] != seen[1] || saved_at.elapsed() >= ROUTINE_INTERVAL;
            if changes != seen && is_due {
                let before = saved.take();
                let save = move |file: &Self, locks: &Locks| file.save(locks, before);
                match self.run(&locks, save).await {
                    Ok(now) => (saved, seen, saved_at) = (Some(now), changes, Instant::now()),
                    Err(_) if is_failing => {}
                    Err(error) => tracing::warn!(
                        file = %self.path.display(),
                        %error,
                        "cannot save the lock history, retrying; clients are unaffected"
                    ),
                }
                is_failing = saved.is_none();
            }
            if is_last {
                return;
            }
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        locks: &Arc<Locks>,
        job: impl FnOnce(&Self, &Locks) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (file, locks) = (self.clone(), Arc::clone(locks));
        tasks::blocking(move || job(&file, &locks)).await?
    }

    pub(super) fn load(&self, locks: &Locks) -> io::Result<()> {
        let file = match self.disk.open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let length = usize::try_from(file.length()?.min(BYTES_MAX)).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        read_exact_at(&*file, &mut bytes, 0)?;
        let tenures = match serde_json::from_slice(&bytes) {
            Ok(Contents {
                version: VERSION,
                tenures,
            }) => tenures,
            Ok(Contents { version, .. }) => {
                return Err(io::Error::other(format!(
                    "its version {version} is not supported"
                )));
            }
            // A crash or a full disk has torn a change, which affects only its own lines.
            Err(_) if bytes.starts_with(format!("{}\n", head()).as_bytes()) => {
                let lines = bytes.split(|byte| *byte == b'\n');
                let lines = lines.map(|line| line.strip_prefix(b",").unwrap_or(line));
                lines.flat_map(serde_json::from_slice::<Tenure>).collect()
            }
            Err(error) => return Err(error.into()),
        };
        drop(bytes);
        locks.restore(tenures);
        Ok(())
    }

    /// Writes what has changed since `before`, or the whole history.
    pub(super) fn save(&self, locks: &Locks, before: Option<Saved>) -> io::Result<Saved> {
        let tenures = locks.tenures(|_| true);
        if let Some(mut saved) = before
            && saved.update(&tenures)?
        {
            return Ok(saved);
        }
        let unfinished = self.path.with_extension("new");
        // It exists only after a crash or a failure.
        self.disk.remove(&unfinished).ok();
        let saved = self.rewrite(&unfinished, tenures);
        saved.inspect_err(|_| drop(self.disk.remove(&unfinished)))
    }

    fn rewrite(&self, unfinished: &Path, tenures: Vec<Arc<Tenure>>) -> io::Result<Saved> {
        let (file, head) = (self.disk.create(unfinished)?, head());
        write_all_at(&*file, head.as_bytes(), 0)?;
        let start = head.len() as u64;
        let mut saved = Saved {
            file,
            places: HashMap::new(),
            start,
            end: start,
            end_max: 0,
        };
        saved.append(tenures)?;
        saved.end_max = saved.end + saved.end.max(GROWTH_BYTES_MIN);
        self.disk.rename(unfinished, &self.path)?;
        Ok(saved)
    }
}

/// What precedes the first tenure.
fn head() -> String {
    format!(r#"{{"version":{VERSION},"tenures":["#)
}
