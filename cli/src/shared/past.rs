//! What the commands that read a past moment share: `--at` and `--before`, and the places that have a history.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::SystemTime;

use quorate_protocol::Zxid;
use quorate_server::repair::history::{
    Candidate, HistoryError, Moment, Past, Stamp, Timeline, is_archive,
};
use quorate_server::repair::offline::Folders;
use quorate_state::State;

use super::files::{self, Places};
use super::time::parse_time;
use super::{backups, lines};
use crate::{Exit, Failure};

/// Where a tar file says that it is one, and how.
const TAR: (u64, &[u8]) = (257, b"ustar");

#[derive(Clone, Copy, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct When {
    /// Use the state at this time: 2026-12-20T14:03:00Z, '2026-12-20 15:03 +01:00', '10m ago', epoch seconds or the output of date
    #[arg(long, value_name = "TIME", value_parser = |text: &str| parse_time(text, SystemTime::now()))]
    at: Option<i64>,
    /// Use the state just before the write with this zxid
    #[arg(long, value_name = "ZXID", value_parser = parse_zxid, conflicts_with = "at")]
    before: Option<i64>,
}

impl When {
    pub(crate) fn moment(self) -> Option<Moment> {
        self.at
            .map(Moment::At)
            .or(self.before.map(|zxid| Moment::Before(Zxid(zxid))))
    }
}

fn parse_zxid(text: &str) -> Result<i64, String> {
    let parsed = match text.trim().to_ascii_lowercase().strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16),
        None => text.trim().parse(),
    };
    parsed.map_err(|_| "expected a zxid, such as 0x1cfd894926019".to_owned())
}

pub(crate) fn is_backup(place: &Path) -> bool {
    let mut begin = Vec::new();
    let read = File::open(place)
        .map(|file| file.take(TAR.0 + TAR.1.len() as u64))
        .and_then(|mut file| file.read_to_end(&mut begin));
    read.is_ok() && begin.ends_with(TAR.1)
}

/// Returns true if `place` is an archive and not also a data directory.
pub(crate) fn is_only_archive(place: &Path) -> bool {
    is_archive(place) && !quorate_server::storage::DataDir::is_used(place)
}

/// The files of a backup, or of a server that may be running.
pub(crate) fn folders(place: &Path, log_dir: Option<&Path>) -> Result<Folders, Failure> {
    if is_backup(place) {
        return backups::open(place)?.folders().map_err(files::unusable);
    }
    let places = Places::find(place, log_dir)?;
    files::refuse_old(&places, None)?;
    places.beside_a_server()
}

/// `place` is a data directory, the `zoo.cfg` that names it, a backup or an archive.
pub(crate) fn open(place: &Path, log_dir: Option<&Path>) -> Result<Timeline, Failure> {
    match is_only_archive(place) {
        true => Timeline::of_archive(place),
        false => Timeline::of_server(&folders(place, log_dir)?),
    }
    .map_err(failure)
}

/// Reads a moment, or the newest state.
pub(crate) fn read(timeline: &Timeline, moment: Option<Moment>) -> Result<Past, Failure> {
    timeline
        .read(moment.unwrap_or(Moment::Newest))
        .map_err(failure)
}

fn candidate_text(candidate: &Candidate) -> String {
    let kept = candidate.last_kept.map(stamp_text);
    let kept = kept.unwrap_or_else(|| "the beginning of the history".to_owned());
    match candidate.first_undone {
        Some(next) => format!(
            "\n  --before {:#x}  after {kept}, before {}",
            next.zxid,
            time_text(next.time_ms)
        ),
        None => format!("\n  the newest state, after {kept}"),
    }
}

/// Reads only the subtree or `etcd:PREFIX` at `top`, at a moment or in the newest state.
pub(crate) fn read_below(
    (place, log_dir): (&Path, Option<&Path>),
    moment: Option<Moment>,
    top: &str,
) -> Result<State, Failure> {
    let read = open(place, log_dir)?.read_below(moment.unwrap_or(Moment::Newest), top);
    read.map_err(failure)
}

pub(crate) fn time_text(ms: i64) -> String {
    let time = lines::time(ms).map(humantime::format_rfc3339_millis);
    time.map_or_else(|| format!("{ms} ms"), |time| time.to_string())
}

pub(crate) fn stamp_text(stamp: Stamp) -> String {
    format!("{} (zxid {:#x})", time_text(stamp.time_ms), stamp.zxid)
}

pub(crate) fn failure(error: HistoryError) -> Failure {
    match error {
        HistoryError::TooOld {
            oldest: Some(oldest),
        } => {
            failure!(NotFound: "{error}, which begins at {}: use an archive, or an older backup", stamp_text(oldest))
        }
        HistoryError::TooNew {
            newest: Some(newest),
        } => {
            failure!(NotFound: "{error}, which is from {}: either nothing was written since, or this copy is out of date",
                stamp_text(newest))
        }
        HistoryError::TooOld { .. } | HistoryError::TooNew { .. } => {
            failure!(NotFound: "there is no history here, only one state: a backup has a history only if it was saved with \
                --with-history")
        }
        HistoryError::Ambiguous { ref candidates, .. } => {
            let candidates: String = candidates.iter().map(candidate_text).collect();
            failure!(Usage: "{error}: replace --at with one of these moments{candidates}")
        }
        HistoryError::Gap { .. } => Failure::new(Exit::NotFound, error),
        HistoryError::SeveralEnsembles { .. } => Failure::new(Exit::Usage, error),
        HistoryError::Transfer { .. } => Failure::new(Exit::Unavailable, error),
        HistoryError::Source(error) => backups::not_saved(error),
        HistoryError::Storage(error) => files::unusable(error),
        error => Failure::new(Exit::DataDirectory, error),
    }
}
