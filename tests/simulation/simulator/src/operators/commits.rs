//! Raft's safety properties, checked against the logs of the running servers: a committed entry is never
//! replaced, a term has one leader, and a leader holds every entry that was committed before its term.

use std::collections::BTreeMap;

use quorate_server::Server;
use quorate_server::raft::Role;
use quorate_server::storage::log::EntryId;

/// What has been observed of each ensemble, by its id.
#[derive(Default)]
pub struct Commits(BTreeMap<u64, Ensemble>);

#[derive(Default)]
struct Ensemble {
    /// Samples of the commit index. By the log matching property, each stands for all entries before it.
    committed: BTreeMap<u64, Committed>,
    /// The leader of each term.
    leaders: BTreeMap<u64, u8>,
}

#[derive(Clone, Copy)]
struct Committed {
    entry: EntryId,
    /// The entry was committed in this term or an earlier one.
    by_term: u64,
}

impl Commits {
    /// Records the commit index of server `id`, and compares its log with all earlier observations.
    ///
    /// # Errors
    ///
    /// The property that the server violates.
    pub fn observe(&mut self, id: u8, server: &Server) -> Result<(), String> {
        let (consensus, log) = (&server.node().consensus, &server.node().log);
        let ensemble = self.0.entry(consensus.ensemble_id()).or_default();
        let (state, term) = (log.state(), consensus.term());
        if let Some(entry) = state.committed {
            let by_term = state.vote.map_or(term, |vote| vote.term.max(term));
            let sample = Committed { entry, by_term };
            ensemble.committed.entry(entry.index).or_insert(sample);
            let earlier = ensemble.committed.range(..entry.index).next_back();
            for known in [
                earlier.map(|(_, it)| it),
                ensemble.committed.get(&entry.index),
            ] {
                if let Some(known) = known.map(|it| it.entry)
                    && let Some(own) = log.id_at(known.index).filter(|own| *own != known)
                {
                    return Err(format!(
                        "a committed entry was replaced: index {} has term {} on server {id}, and was \
                         committed with term {}",
                        known.index, own.term, known.term
                    ));
                }
            }
        }
        if server.role() != Role::Leader {
            return Ok(());
        }
        let first = *ensemble.leaders.entry(term).or_insert(id);
        if first != id {
            return Err(format!("servers {first} and {id} both lead in term {term}"));
        }
        let mut newest_first = ensemble.committed.values().rev();
        let owed = newest_first.find(|it| it.by_term < term).map(|it| it.entry);
        let is_purged = |entry: EntryId| state.purged.is_some_and(|it| it.index > entry.index);
        match owed.filter(|it| !is_purged(*it) && log.id_at(it.index) != Some(*it)) {
            Some(entry) => Err(format!(
                "server {id} leads in term {term} without the committed entry {} of term {}",
                entry.index, entry.term
            )),
            None => Ok(()),
        }
    }
}
