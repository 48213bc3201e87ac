//! How much there was to judge: a history in which nothing happened breaks no promise.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::history::{History, Outcome, SessionStep};

macro_rules! tally {
    ($($(#[$doc:meta])* $count:ident,)*) => {
        /// Counts of one history, or of many.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default)]
        pub struct Tally {
            $($(#[$doc])* pub $count: u64,)*
            /// By class.
            pub faults: BTreeMap<String, u64>,
            pub marks: BTreeMap<String, u64>,
        }

        impl Tally {
            /// Counts another one in.
            pub fn add(&mut self, other: &Self) {
                $(self.$count += other.$count;)*
                for (mine, theirs) in [(&mut self.faults, &other.faults), (&mut self.marks, &other.marks)] {
                    for (name, count) in theirs {
                        *mine.entry(name.clone()).or_default() += count;
                    }
                }
            }

            /// By name, but for faults and marks.
            pub(crate) fn counts(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($count), self.$count)),*]
            }
        }
    };
}

tally! {
    /// Requests that were sent.
    operations,
    done,
    refused,
    unknown,
    /// Requests that were sent while a fault was on, and those of them that were done.
    during_faults,
    done_during_faults,
    /// Reads whose answer was compared with the log's state.
    reads_checked,
    /// Operations of which a search found that there is an order for them.
    linearized,
    /// Operations left out of the search, because they cannot be put into it.
    not_searched,
    events,
    /// Events that were compared with the log.
    events_checked,
    sessions_opened,
    sessions_resumed,
    sessions_expired,
    sessions_closed,
    connections_lost,
    grants,
    digests_compared,
    trees_compared,
    log_entries,
    /// Terms in the log beyond the first.
    leader_changes,
    /// Of the runs' clocks, in nanoseconds.
    duration,
}

impl Tally {
    pub(crate) fn of(history: &History) -> Self {
        let mut tally = Self {
            events: history.events.len() as u64,
            grants: history.grants.len() as u64,
            marks: history.marks.clone(),
            duration: history.header.duration,
            ..Self::default()
        };
        let faults: Vec<(u64, u64)> = history
            .faults
            .iter()
            .map(|fault| (fault.from, fault.to.unwrap_or(u64::MAX)))
            .collect();
        for operation in &history.operations {
            let is_done = operation.outcome.is_done();
            match operation.outcome {
                Outcome::NotSent => continue,
                Outcome::Done { .. } => tally.done += 1,
                Outcome::Refused { .. } => tally.refused += 1,
                Outcome::Unknown => tally.unknown += 1,
            }
            tally.operations += 1;
            let is_disturbed = |(from, to): &(u64, u64)| (*from..=*to).contains(&operation.invoked);
            if faults.iter().any(is_disturbed) {
                tally.during_faults += 1;
                tally.done_during_faults += u64::from(is_done);
            }
        }
        for record in &history.sessions {
            let count = match record.step {
                SessionStep::Opened { .. } => &mut tally.sessions_opened,
                SessionStep::Resumed { .. } => &mut tally.sessions_resumed,
                SessionStep::Lost => &mut tally.connections_lost,
                _ => continue,
            };
            *count += 1;
        }
        for fault in &history.faults {
            *tally.faults.entry(fault.what.clone()).or_default() += 1;
        }
        if let Some(log) = &history.log {
            let terms: BTreeSet<u64> = log.entries.iter().map(|entry| entry.term).collect();
            tally.log_entries = log.entries.len() as u64;
            tally.leader_changes = (terms.len() as u64).saturating_sub(1);
        }
        tally
    }
}
