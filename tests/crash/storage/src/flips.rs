//! Every bit of a sample data directory flipped, one at a time; every file cut at every length; every
//! sector lost.
//!
//! A start must then do one of two things: refuse and name the file, or find exactly what it would have
//! found. It must not panic, nor take its time. There is one exception, which the log's format has and
//! names: a whole sector of the very last batch that turns to zeros, as if it had never been written,
//! where the log had no time to seal itself; then exactly that batch may be missing.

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

/// A start of so small a directory takes a fraction of a millisecond; this is for a machine that has
/// other things to do.
const PATIENCE: Duration = Duration::from_secs(5);
/// Files up to this length are cut at every byte, longer ones at every sector.
const SHORT: usize = 4096;

/// The outcome.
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
    /// Starts that were refused, with the name of the file.
    pub refused: u64,
    /// Starts that found what was there before.
    pub harmless: u64,
    /// Starts without the last batch, after a lost sector of it.
    pub without_last_batch: u64,
    pub violations: Vec<Violation>,
}

/// Which bits and places are tried: one in so many of each.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub seed: u64,
    pub operations: u64,
    pub one_in: usize,
    /// So many violations are told before it gives up.
    pub violations_max: usize,
}

/// Everything that must be the same.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Found {
    log: LogState,
    entries: u64,
    /// After all that is known to be committed.
    digest: u64,
    identity: Option<Identity>,
}

/// Must run on a simulated host.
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

/// Lives, and adds an entry that is mostly zeros, which must not pass for free space. Returns what is left of a
/// server that is killed after that, and of one that is stopped in order.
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
        // The log's workers end.
        tokio::task::yield_now().await;
    }

    /// Whether that was found which there is without the last batch.
    fn is_without_last(&self, found: &Found) -> bool {
        let mut without = self.image.clone();
        if let Some(contents) = without.get_mut(&self.last.path) {
            Arc::make_mut(contents)[self.last.start..self.last.end].fill(0);
        }
        matches!(find(&without), Ok(Ok(expected)) if expected == *found)
    }
}

/// Starts, and applies what is known to be committed, from wherever the snapshot ends. A start may be refused.
///
/// # Errors
///
/// [`Violation`]: it does what no start may do.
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

/// Where the batch is that was written last.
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
