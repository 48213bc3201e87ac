//! `quorate log`: what is in the logs of servers.
//!
//! `dump` shows one log, entry by entry; `merge` finds out what several servers agree on. Both only
//! read. `merge` needs stopped servers, and keeps them out meanwhile.

mod json;
mod words;

use std::fmt::Display;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use quorate_server::repair::backup;
use quorate_server::repair::offline::merge::{MergeError, Merged, Source, merge};
use quorate_server::repair::offline::{Folders, ZxidBase};
use quorate_server::storage::StorageError;
use quorate_server::storage::log::inspect::{Batch, Item};
use quorate_server::storage::log::{EntryId, LogEntry, LogState, SavedVote};
use serde::Serialize;

use crate::shared::files::{self, Form, Place, Places};
use crate::shared::{backups, past};
use crate::{Exit, Failure, print};

/// Inspect write-ahead logs
#[derive(clap::Subcommand)]
#[command(disable_help_subcommand = true)]
pub(crate) enum Log {
    Dump(Dump),
    Merge(Merge),
}

/// Print the log of a server, a backup or an archive, one line per entry
#[derive(clap::Args)]
#[command(
    after_help = "Each line shows the index, zxid, Raft term, the leader's timestamp, the session and the request. \
        Znode data is included only with --format json.\n\n\
        --all continues past corruption and prints every intact record.\n\n\
        Exit codes:\n  \
        0  success\n  \
        2  invalid arguments or configuration\n  \
        3  the log is corrupt, or the archive has a damaged file or a gap"
)]
pub(crate) struct Dump {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    form: Form,
    /// First index to print
    #[arg(long, value_name = "INDEX")]
    from: Option<u64>,
    /// Last index to print
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// Print every record, including votes, truncations and discarded entries
    #[arg(long)]
    all: bool,
}

/// Compare the logs of several servers: print committed entries and contradictions
#[derive(clap::Args)]
#[command(
    after_help = "An entry is certainly committed if one of the servers recorded it as committed, or if a majority \
        holds it and no future leader can overwrite it. --format json prints the entries in the log format that \
        the history checker in Quorate's test suite reads.\n\n\
        Exit codes:\n  \
        0  the logs agree\n  \
        1  the logs contradict each other, which indicates a bug\n  \
        2  invalid arguments or configuration\n  \
        3  a log is corrupt, or a server is using its directory"
)]
pub(crate) struct Merge {
    /// Data directories or zoo.cfg files of servers in one ensemble
    #[arg(id = "DIR", required = true)]
    places: Vec<PathBuf>,
    #[command(flatten)]
    form: Form,
    /// Also print entries whose commit status is unknown
    #[arg(long)]
    all: bool,
}

pub(crate) fn run(given: &Log) -> Result<Exit, Failure> {
    match given {
        Log::Dump(given) => dump(given),
        Log::Merge(given) => run_merge(given),
    }
}

fn dump(given: &Dump) -> Result<Exit, Failure> {
    let range = given.from.unwrap_or(0)..=given.to.unwrap_or(u64::MAX);
    if past::is_only_archive(&given.place.dir) {
        let archive = past::open(&given.place.dir, None)?;
        let entries = archive.entries(*range.start());
        return print_entries(entries, Some(archive.zxids()), &range, &given.form);
    }
    let folders = readable(&given.place)?;
    if given.all {
        return dump_all(&folders, &range, given.form.is_json());
    }
    let log = folders.stored_log().map_err(files::unusable)?;
    let state = log.state();
    let zxids = folders.zxids(&state).map_err(files::unusable)?;
    if state.last == state.purged && past::is_backup(&given.place.dir) {
        say!(err: "quorate: this backup has no log entries: only one saved with --with-history has them");
    }
    print_entries(log.entries(*range.start()), zxids, &range, &given.form)
}

/// Reports damaged files and gaps within `range`, and continues after them.
fn print_entries(
    entries: impl Iterator<Item = Result<LogEntry, impl Display>>,
    zxids: Option<ZxidBase>,
    range: &RangeInclusive<u64>,
    form: &Form,
) -> Result<Exit, Failure> {
    let json_zxids = form.is_json().then(|| known(zxids)).transpose()?;
    let (mut exit, mut next) = (Exit::Graceful, None);
    print::out(|out| {
        json_zxids.map_or(Ok(()), |_| json::begin(out))?;
        for entry in entries {
            let entry = match entry {
                Ok(entry) => entry,
                Err(error) => {
                    say!(err: "quorate: {error}");
                    exit = Exit::DataDirectory;
                    continue;
                }
            };
            let index = entry.id.index;
            if let Some(first) = next.replace(index + 1).filter(|first| *first < index) {
                say!(err: "quorate: entries {first} to {} are missing", index - 1);
                exit = Exit::DataDirectory;
            }
            match json_zxids {
                _ if !range.contains(&index) => {}
                Some(zxids) => json::entry(&entry, zxids, out)?,
                None => writeln!(out, "{}", words::line(&entry, zxids))?,
            }
            if index >= *range.end() {
                break;
            }
        }
        Ok(())
    })?;
    Ok(exit)
}

/// A stopped server's files as they are, damaged or not; a running server's as far as they are complete.
fn readable(place: &Place) -> Result<Folders, Failure> {
    if past::is_backup(&place.dir) {
        return past::folders(&place.dir, None);
    }
    let places = place.find()?;
    places.check()?;
    match Folders::lock(&places.data, &places.log) {
        Err(StorageError::Locked { .. }) => {
            let source =
                backup::Source::open(&places.beside_a_server()?).map_err(backups::not_saved)?;
            source.folders().map_err(files::unusable)
        }
        locked => locked.map_err(files::unusable),
    }
}

/// JSON has zxids, not indexes.
fn known(zxids: Option<ZxidBase>) -> Result<ZxidBase, Failure> {
    zxids.ok_or_else(|| {
        failure!(DataDirectory: "cannot compute zxids, because the start of the log was purged and there is no \
            snapshot: use --format text, or add the snapshots")
    })
}

/// Everything but entries, as JSON has it.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    Batch {
        segment: PathBuf,
        offset: u64,
        number: u64,
        bytes: u64,
        seal: bool,
    },
    Vote {
        term: u64,
        server: u64,
        elected: bool,
    },
    Committed(Id),
    TruncatedAfter(Option<Id>),
    PurgedUpto(Id),
    Damaged {
        what: String,
    },
}

#[derive(Serialize)]
struct Id {
    term: u64,
    index: u64,
}

impl From<EntryId> for Id {
    fn from(EntryId { term, index }: EntryId) -> Self {
        Self { term, index }
    }
}

fn dump_all(
    folders: &Folders,
    range: &RangeInclusive<u64>,
    as_json: bool,
) -> Result<Exit, Failure> {
    // Where the log begins, a start would have to find out; so much is not asked for here.
    let purged = EntryId::default();
    let state = LogState {
        purged: Some(purged),
        ..LogState::default()
    };
    let zxids = match folders.outlook() {
        Ok(Some(outlook)) => folders.zxids(&outlook.state),
        _ => folders.zxids(&state),
    };
    let zxids = zxids.map_err(files::unusable)?;
    let mut scanned = Ok(Vec::new());
    print::out(|out| {
        let mut printed = Ok(());
        scanned = folders.scan(|batch| {
            if printed.is_ok() {
                printed = if as_json {
                    json_batch(batch, range, zxids, out)
                } else {
                    text_batch(batch, range, zxids, out)
                };
            }
        });
        printed
    })?;
    let scanned = scanned.map_err(files::unusable)?;
    let damage: Vec<&StorageError> = scanned.iter().flat_map(|segment| &segment.damage).collect();
    print::out(|out| {
        damage.iter().try_for_each(|error| {
            if as_json {
                let what = error.to_string();
                json::record(&Record::Damaged { what }, out)
            } else {
                writeln!(out, "DAMAGED: {error}")
            }
        })
    })?;
    Ok(if damage.is_empty() {
        Exit::Graceful
    } else {
        Exit::DataDirectory
    })
}

fn text_batch(
    batch: &Batch,
    range: &RangeInclusive<u64>,
    zxids: Option<ZxidBase>,
    out: &mut dyn Write,
) -> io::Result<()> {
    say!(out: "batch {} at byte {} of {}: {} bytes{}", batch.sequence, batch.offset, batch.path.display(),
        batch.length, if batch.is_seal { ", a seal" } else { "" });
    let id = |id: &EntryId| format!("entry {} (term {})", id.index, id.term);
    let known = |known: Option<EntryId>| known.map_or("nothing".to_owned(), |known| id(&known));
    for item in &batch.items {
        match item {
            Item::Entry(entry) if range.contains(&entry.id.index) => {
                say!(out: "{}", words::line(entry, zxids));
            }
            Item::Entry(_) => {}
            Item::Vote(vote) => say!(out: "          {}", vote_words(*vote)),
            Item::Committed(upto) => say!(out: "          committed up to {}", id(upto)),
            Item::Truncated(last) => {
                say!(out: "          truncated after {}", known(*last));
            }
            Item::Purged(upto) => say!(out: "          purged up to {}", id(upto)),
            Item::Repeated(state) => {
                say!(out: "          so far: purged up to {}, committed up to {}, last {}, {}",
                known(state.purged), known(state.committed), known(state.last),
                state.vote.map_or("no vote".to_owned(), vote_words));
            }
        }
    }
    Ok(())
}

fn vote_words(vote: SavedVote) -> String {
    let elected = if vote.committed { ", elected" } else { "" };
    format!(
        "vote for server {} in term {}{elected}",
        vote.server, vote.term
    )
}

fn json_batch(
    batch: &Batch,
    range: &RangeInclusive<u64>,
    zxids: Option<ZxidBase>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let record = Record::Batch {
        segment: batch.path.clone(),
        offset: batch.offset,
        number: batch.sequence,
        bytes: batch.length,
        seal: batch.is_seal,
    };
    json::record(&record, out)?;
    for item in &batch.items {
        let record = match item {
            Item::Entry(entry) => {
                if let Some(zxids) = zxids.filter(|_| range.contains(&entry.id.index)) {
                    json::entry(entry, zxids, out)?;
                }
                continue;
            }
            Item::Repeated(_) => continue,
            Item::Vote(vote) => Record::Vote {
                term: vote.term,
                server: vote.server,
                elected: vote.committed,
            },
            Item::Committed(upto) => Record::Committed((*upto).into()),
            Item::Truncated(last) => Record::TruncatedAfter(last.map(Id::from)),
            Item::Purged(upto) => Record::PurgedUpto((*upto).into()),
        };
        json::record(&record, out)?;
    }
    Ok(())
}

fn run_merge(given: &Merge) -> Result<Exit, Failure> {
    // One after the other: the locks are held until all have been read.
    let mut locked = Vec::new();
    let mut sources = Vec::new();
    for place in &given.places {
        let folders = Places::find(place, None)?.lock()?;
        sources.push(Source::read(&folders).map_err(cannot_merge)?);
        locked.push(folders);
    }
    let merged = merge(&sources).map_err(cannot_merge)?;
    let with_uncertain = given.all;
    if given.form.is_json() {
        print_json(&merged, with_uncertain)?;
    } else {
        print::out(|out| print_text(&sources, &merged, with_uncertain, out))?;
    }
    match merged.differences.first() {
        None => Ok(Exit::Graceful),
        Some(first) => {
            let more = match merged.differences.len() - 1 {
                0 => String::new(),
                more => format!(" (and {more} more)"),
            };
            Err(
                failure!(Other: "the logs contradict each other: {first}{more}: copy these directories before \
                    restarting the servers, and report this bug"),
            )
        }
    }
}

fn cannot_merge(error: MergeError) -> Failure {
    let exit = match &error {
        MergeError::Storage(_) => Exit::DataDirectory,
        MergeError::Nobodys { .. } | MergeError::Twice { .. } | MergeError::Foreign { .. } => {
            Exit::Usage
        }
    };
    Failure::new(exit, error)
}

fn print_json(merged: &Merged, with_uncertain: bool) -> Result<(), Failure> {
    let zxids = known(merged.zxids)?;
    print::out(|out| {
        json::begin(out)?;
        let entries = merged.entries.iter();
        entries
            .filter(|merged| merged.is_certain || with_uncertain)
            .try_for_each(|merged| json::entry(&merged.entry, zxids, out))
    })
}

fn print_text(
    sources: &[Source],
    merged: &Merged,
    with_uncertain: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    for merged_entry in &merged.entries {
        if merged_entry.is_certain {
            say!(out: "{}", words::line(&merged_entry.entry, merged.zxids));
        } else if with_uncertain {
            say!(out: "{}  ?", words::line(&merged_entry.entry, merged.zxids));
        }
    }
    for source in sources {
        let known = |id: Option<EntryId>| match id {
            Some(id) => format!("{} (term {})", id.index, id.term),
            None => "nothing".to_owned(),
        };
        say!(out: "server {}: last entry {}, last known committed {}", source.server, known(source.log.last),
            known(source.committed));
    }
    for (first, last) in &merged.missing {
        say!(out: "entries {first} to {last} are committed but no longer in any of these logs");
    }
    for (server, first, last) in &merged.overruled {
        say!(out: "server {server} holds entries {first} to {last} that were or will be overwritten");
    }
    let uncertain = merged
        .entries
        .iter()
        .filter(|entry| !entry.is_certain)
        .count();
    if uncertain > 0 {
        say!(out: "{uncertain} more entries may be committed");
    }
    for difference in &merged.differences {
        say!(out: "CONTRADICTION: {difference}");
    }
    match merged.certain_upto {
        Some(upto) => writeln!(out, "certainly committed up to entry {upto}"),
        None => writeln!(out, "no entry is certainly committed"),
    }
}
