//! Damages a sample data directory: flips every bit, truncates every file at every length and
//! zeroes every sector, one at a time.
//!
//! Startup must then either fail and name the file, or recover exactly the undamaged state. It must
//! not panic or be slow. The log format documents one exception: if the log was not sealed and a
//! whole sector of the last batch is zeroed, as if never written, exactly that batch may be
//! missing.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_server::repair::offline::Folders;
use quorate_server::storage::log::LogState;
use quorate_server::storage::{Identity, StorageError};

use crate::crash_disk::{Image, SECTOR, place};
use crate::oracle::{Window, link};
use crate::recording::RecordingDisk;
use crate::start::{folder, judge, replay_committed, start};
use crate::workload::{Violation, go_on, live};

/// The startup timeout. Startup on so small a directory takes under a millisecond; the margin is
/// for a busy machine.
const PATIENCE: Duration = Duration::from_secs(5);
/// Files up to this length are truncated at every byte, longer ones at every sector.
const SHORT: usize = 4096;

/// The counts and violations of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// All flips, cuts and lost sectors of the sample, including those that this run has skipped.
    pub cases: usize,
    /// The cases that this run has tried.
    pub tried: usize,
    pub files: u64,
    pub bytes: u64,
    pub flips: u64,
    pub cuts: u64,
    pub lost_sectors: u64,
    /// Startups that failed and named the damaged file.
    pub refused: u64,
    /// Startups that recovered the undamaged state.
    pub harmless: u64,
    /// Startups that lacked the last batch after one of its sectors was lost.
    pub without_last_batch: u64,
    pub violations: Vec<Violation>,
}

/// The parameters of a run. One in `one_in` bits is tried.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub seed: u64,
    pub operations: u64,
    pub one_in: usize,
    /// The run stops after this many violations.
    pub violations_max: usize,
}

/// The recovered state, which damage must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Found {
    log: LogState,
    entries: u64,
    /// The state digest after applying all entries known to be committed.
    digest: u64,
    identity: Option<Identity>,
}

/// Tries all cases. Must run on a simulated host.
pub async fn run(sample: Sample) -> Outcome {
    run_part(sample, |_| true).await
}

/// Tries the cases that `is_wanted` selects by their number, in ascending order. Must run on a simulated host.
pub async fn run_part(sample: Sample, is_wanted: impl Fn(usize) -> bool + Sync) -> Outcome {
    let mut outcome = Outcome::default();
    let images = match leave(sample).await {
        Ok(images) => images,
        Err(what) => {
            outcome.violations.push(what);
            return outcome;
        }
    };
    for (what, image) in images {
        match (find(&image), last_batch(&image)) {
            (Ok(Ok(expected)), Ok(last)) => {
                let mut flipper = Flipper {
                    what,
                    image: &image,
                    expected,
                    last,
                    violations_max: sample.violations_max,
                    is_wanted: &is_wanted,
                    outcome: &mut outcome,
                };
                flipper.run(sample.one_in).await;
            }
            failed => {
                let violation = format!("{what}, unchanged: {failed:?}");
                outcome.violations.push(violation);
            }
        }
    }
    outcome
}

/// Runs the workload and appends an entry of mostly zeros, which must not be mistaken for free
/// space. Returns the disk images after a kill and after a clean shutdown.
async fn leave(sample: Sample) -> Result<[(&'static str, Image); 2], Violation> {
    let life = live(sample.seed, sample.operations, None).await?;
    let disk = RecordingDisk::new(&life.image, life.window, false);
    let mut started = start(Arc::new(disk.clone())).map_err(|error| error.to_string())?;
    let found = judge(&life.oracle, &life.window, &mut started)?;
    let (_, killed) = go_on(&disk, &life.oracle, started, found, &[3 * SECTOR]).await?;
    Ok([("killed", killed), ("closed", disk.image())])
}

struct Flipper<'a> {
    what: &'static str,
    image: &'a Image,
    expected: Found,
    last: LastBatch,
    violations_max: usize,
    is_wanted: &'a (dyn Fn(usize) -> bool + Sync),
    outcome: &'a mut Outcome,
}

impl Flipper<'_> {
    async fn run(&mut self, one_in: usize) {
        for (path, contents) in self.image {
            self.outcome.files += 1;
            self.outcome.bytes += contents.len() as u64;
            for place in (0..contents.len() * 8).step_by(one_in) {
                if !self.takes_next_case() {
                    continue;
                }
                let mut changed = contents.to_vec();
                changed[place / 8] ^= 1 << (place % 8);
                self.outcome.flips += 1;
                let what = || format!("bit {} of byte {}", place % 8, place / 8);
                self.try_start(path, changed, what, false).await;
            }
            let step = if contents.len() <= SHORT { 1 } else { SECTOR };
            for length in (0..contents.len()).step_by(step).step_by(one_in.min(7)) {
                if !self.takes_next_case() {
                    continue;
                }
                self.outcome.cuts += 1;
                let what = || format!("cut at byte {length}");
                self.try_start(path, contents[..length].to_vec(), what, false)
                    .await;
            }
            for sector in (0..contents.len() / SECTOR).step_by(one_in.min(7)) {
                let (start, end) = (sector * SECTOR, (sector + 1) * SECTOR);
                if contents[start..end].iter().all(|byte| *byte == 0) || !self.takes_next_case() {
                    continue;
                }
                let mut changed = contents.to_vec();
                changed[start..end].fill(0);
                self.outcome.lost_sectors += 1;
                let last = &self.last;
                let is_of_last = last.path == *path && (last.start..last.end).contains(&start);
                let what = || format!("sector {sector} lost");
                self.try_start(path, changed, what, is_of_last).await;
            }
        }
    }

    /// Counts a case, and returns whether this run tries it.
    fn takes_next_case(&mut self) -> bool {
        let is_taken = self.outcome.violations.len() < self.violations_max
            && (self.is_wanted)(self.outcome.cases);
        self.outcome.cases += 1;
        self.outcome.tried += usize::from(is_taken);
        is_taken
    }

    async fn try_start(
        &mut self,
        path: &Path,
        changed: Vec<u8>,
        what: impl Fn() -> String,
        may_lose_last: bool,
    ) {
        let mut damaged = self.image.clone();
        damaged.insert(path.to_owned(), Arc::new(changed));
        match find(&damaged) {
            Ok(Ok(found)) if found == self.expected => self.outcome.harmless += 1,
            Ok(Ok(found)) if may_lose_last && self.is_without_last(&found) => {
                self.outcome.without_last_batch += 1;
            }
            Ok(Err(StorageError::Damaged { path: named, .. })) if named == path => {
                self.outcome.refused += 1;
            }
            found => self.outcome.violations.push(format!(
                "{}, {}: {}: {found:?} instead of {:?}",
                self.what,
                path.display(),
                what(),
                self.expected
            )),
        }
        // Let the log's workers exit.
        tokio::task::yield_now().await;
    }

    /// Returns whether `found` equals the state recovered without the last batch.
    fn is_without_last(&self, found: &Found) -> bool {
        let mut without = self.image.clone();
        if let Some(contents) = without.get_mut(&self.last.path) {
            Arc::make_mut(contents)[self.last.start..self.last.end].fill(0);
        }
        matches!(find(&without), Ok(Ok(expected)) if expected == *found)
    }
}

/// Starts from `image` and replays the committed entries after the snapshot. The inner error is a
/// refusal to start, which is allowed.
///
/// # Errors
///
/// [`Violation`]: startup panicked, took too long or could not replay the log.
fn find(image: &Image) -> Result<Result<Found, StorageError>, Violation> {
    let disk = Arc::new(RecordingDisk::new(image, Window::default(), false));
    let began = Instant::now();
    let started = catch_unwind(AssertUnwindSafe(|| start(disk)));
    let took = began.elapsed();
    let mut started = match started {
        Err(_) => return Err("the start panicked".to_owned()),
        Ok(_) if took > PATIENCE => return Err(format!("the start took {took:?}")),
        Ok(Err(refused)) => return Ok(Err(refused)),
        Ok(Ok(started)) => started,
    };
    replay_committed(&mut started)?;
    Ok(Ok(Found {
        log: started.found,
        entries: started.entries.iter().fold(0, link),
        digest: started.state.digest(),
        identity: started.folders.identity(),
    }))
}

/// The location of the last batch written.
#[derive(Debug, Default)]
struct LastBatch {
    path: PathBuf,
    start: usize,
    end: usize,
}

fn last_batch(image: &Image) -> Result<LastBatch, StorageError> {
    let disk = RecordingDisk::new(image, Window::default(), false);
    let mut last = LastBatch::default();
    Folders::on(Arc::new(disk), folder(), folder())?.scan(|batch| {
        let start = place(batch.offset);
        last = LastBatch {
            path: batch.path.clone(),
            start,
            end: start + place(batch.length),
        };
    })?;
    Ok(last)
}
