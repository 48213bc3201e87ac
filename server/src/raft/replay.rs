//! Replays the committed log entries at startup.
//!
//! The Raft library would replay them in small steps on one thread, which takes longer than the
//! rest of startup. Here one thread reads and decodes the next batch while another applies the
//! current one. The library then has nothing left to apply, and only decides whether the log's
//! uncertain tail is committed.

use std::io;
use std::sync::Arc;

use quorate_state::CommandDecoder;
use tokio::task::JoinHandle;

use super::applier::{Applier, Decoded};
use super::loading_limit::LoadingLimit;
use super::log_store::to_entry;
use crate::replica::defragmentation::Defragmenter;
use crate::storage::log::{Log, Selection};
use crate::system::memory::DoesNotFit;
use crate::system::tasks;

/// Bytes of log to read per batch. Two decoded batches are in memory at a time.
const PIECE: usize = 1 << 20;

/// Applies the entries after the last one that `applier` has, up to the last one that is known to be committed.
///
/// # Errors
///
/// An entry cannot be read or decoded, or the data does not fit into memory.
pub(super) async fn apply_committed(log: &Arc<Log>, applier: &mut Applier) -> io::Result<()> {
    let state = log.state();
    let mut next = applier.last_applied.map_or(0, |last| last.index + 1);
    let end = state.committed.map_or(0, |committed| committed.index + 1);
    if state.purged.is_some_and(|purged| purged.index >= next) {
        // The entries to replay have been purged. The Raft library reports that error.
        return Ok(());
    }
    let read_from = |next: u64| (next < end).then(|| read(log.find(next, end, PIECE)));
    let mut reading = read_from(next);
    let (limit, mut defragmenter) = (LoadingLimit::read(), Defragmenter::default());
    if reading.is_some() {
        limit.index_locks(&applier.replica);
    }
    while let Some(piece) = reading {
        let entries = piece.await.map_err(io::Error::other)???;
        let Some(last) = entries.last() else {
            break;
        };
        next = last.index() + 1;
        reading = read_from(next);
        let room = limit.make_room(&applier.replica, &mut defragmenter).await;
        room.map_err(|reason| {
            let advice = DoesNotFit::ADVICE;
            io::Error::other(format!("cannot replay the log ({reason}); {advice}"))
        })?;
        applier.apply_old(entries);
    }
    limit.limit_catching_up(&applier.replica);
    Ok(())
}

/// Starts reading and decoding entries on a blocking thread.
fn read(selection: Selection) -> JoinHandle<io::Result<io::Result<Vec<Decoded>>>> {
    tasks::spawn(tasks::blocking(move || {
        let entries = selection.read()?;
        let mut decoder = CommandDecoder::default();
        let decode = |entry| Decoded::of(to_entry(entry)?, &mut decoder);
        entries.into_iter().map(decode).collect()
    }))
}
