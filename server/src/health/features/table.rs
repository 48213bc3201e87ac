//! The table of the command format versions that each member supports. Synchronous, without I/O or clocks.
//!
//! Every record comes from its member's own answer. Servers pass their records on, and the newer record wins. So a
//! confirmation outlasts the member's silence, and reaches servers that have never met that member.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use quorate_state::internal::version;
use serde::{Deserialize, Serialize};

/// A set of command format versions. Bit N stands for version N, on the wire and in the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Versions(u64);

impl Versions {
    pub(super) const BASE: Self = Self(1 << version::BASE);

    /// The versions of this release. `quorate.extendedWrites=false` withholds two of them.
    pub(crate) fn own(has_extended_writes: bool) -> Self {
        let is_withheld =
            |it| !has_extended_writes && matches!(it, version::EXTENDED | version::ADVANCE);
        let all = version::BASE..=version::MAX;
        all.fold(Self::BASE, |set, it| set.with(it, !is_withheld(it)))
    }

    pub(super) fn with(self, version: u8, is_supported: bool) -> Self {
        Self(self.0 | u64::from(is_supported) << version)
    }

    pub(super) fn contains(self, version: u8) -> bool {
        self.0
            .checked_shr(version.into())
            .is_some_and(|bits| bits & 1 == 1)
    }

    fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

/// What is known of one member. It is encoded as a pair, because a status should fit into one packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(Versions, u32)", into = "(Versions, u32)")]
pub(crate) struct Record {
    pub(super) versions: Versions,
    /// Rises with each answer that differs from the record, and never falls. 0 means that the versions are hearsay
    /// from a server of an earlier release, which passes on only some of them.
    pub(super) generation: u32,
}

impl From<(Versions, u32)> for Record {
    fn from((versions, generation): (Versions, u32)) -> Self {
        Self {
            versions,
            generation,
        }
    }
}

impl From<Record> for (Versions, u32) {
    fn from(record: Record) -> Self {
        (record.versions, record.generation)
    }
}

/// By server ID.
pub(crate) type Records = BTreeMap<u64, Record>;

/// Why a command must not enter the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconfirmed {
    #[error(
        "server {0} runs a release without this feature, or has disabled it: upgrade that server"
    )]
    Unsupported(u64),
    #[error(
        "server {0} is not responding, and every member must confirm support for this feature once: start that server, or \
         remove it"
    )]
    Silent(u64),
}

#[derive(Debug)]
pub(super) struct Table {
    server: u64,
    pub(super) own: Versions,
    /// Never has `server`.
    pub(super) records: Records,
    /// The members that answered the last request. No hearsay overrides their versions.
    answering: BTreeSet<u64>,
}

impl Table {
    pub(super) fn new(server: u64, own: Versions) -> Self {
        Self {
            server,
            own,
            records: Records::new(),
            answering: BTreeSet::new(),
        }
    }

    pub(super) fn on_answer(&mut self, server: u64, versions: Versions) {
        self.answering.insert(server);
        let record = self.records.entry(server).or_default();
        if record.generation == 0 || record.versions != versions {
            *record = Record {
                versions,
                generation: record.generation.saturating_add(1),
            };
        }
    }

    pub(super) fn on_silence(&mut self, server: u64) {
        self.answering.remove(&server);
    }

    /// Merges the records of a peer, or of this server's last run. Two records of one generation leave what both confirm.
    pub(super) fn on_hearsay(&mut self, records: Records) {
        for (server, heard) in records {
            if server == self.server {
                continue;
            }
            let record = self.records.entry(server).or_insert(heard);
            let answered = record.versions;
            match heard.generation.cmp(&record.generation) {
                Ordering::Greater => *record = heard,
                Ordering::Equal => record.versions = record.versions.intersection(heard.versions),
                Ordering::Less => {}
            }
            if self.answering.contains(&server) {
                self.on_answer(server, answered);
            }
        }
    }

    /// Forgets former members. It must not be given an old membership.
    pub(super) fn retain(&mut self, others: &BTreeSet<u64>) {
        self.records.retain(|server, _| others.contains(server));
        self.answering.retain(|server| others.contains(server));
    }

    /// Checks that this server and all `others` support `version`. A member that has answered without it is reported first.
    pub(super) fn check(&self, version: u8, others: &BTreeSet<u64>) -> Result<(), Unconfirmed> {
        if !self.own.contains(version) {
            return Err(Unconfirmed::Unsupported(self.server));
        }
        let mut result = Ok(());
        for &server in others {
            match self.record(server) {
                record if record.versions.contains(version) => {}
                Record { generation: 0, .. } => {
                    result = result.and(Err(Unconfirmed::Silent(server)))
                }
                _ => return Err(Unconfirmed::Unsupported(server)),
            }
        }
        result
    }

    fn record(&self, server: u64) -> Record {
        self.records.get(&server).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::Unconfirmed::{Silent, Unsupported};
    use super::*;

    fn new() -> Versions {
        Versions::own(true)
    }

    /// The table of one of servers 1 to 3, to which the other one of servers 1 and 2 has confirmed everything.
    fn table(server: u64) -> Table {
        let mut table = Table::new(server, new());
        table.on_answer(3 - server, new());
        table
    }

    fn check(table: &Table) -> Result<(), Unconfirmed> {
        table.check(version::ADVANCE, &[3 - table.server, 3].into())
    }

    fn exchange(one: &mut Table, other: &mut Table) {
        one.on_hearsay(other.records.clone());
        other.on_hearsay(one.records.clone());
    }

    #[test]
    fn only_an_answer_revokes_a_confirmation() {
        let mut table = table(1);
        assert_eq!(check(&table), Err(Silent(3)));
        table.on_answer(3, new());
        table.on_silence(3);
        assert_eq!(check(&table), Ok(()));
        table.on_answer(3, Versions::own(false));
        table.on_silence(3);
        assert_eq!(check(&table), Err(Unsupported(3)));
        assert_eq!(table.check(version::KV_EXTENDED, &[2, 3].into()), Ok(()));
    }

    #[test]
    fn a_server_that_has_missed_an_upgrade_or_a_rollback_learns_it_from_a_peer() {
        for (before, after, expected) in [
            (Versions::BASE, new(), Ok(())),
            (new(), Versions::BASE, Err(Unsupported(3))),
        ] {
            let (mut stale, mut current) = (table(1), table(2));
            for table in [&mut stale, &mut current] {
                table.on_answer(3, before);
                table.on_silence(3);
            }
            current.on_answer(3, after);
            current.on_silence(3);
            exchange(&mut stale, &mut current);
            assert_eq!([check(&stale), check(&current)], [expected; 2]);
        }
    }

    #[test]
    fn hearsay_never_overrides_a_member_that_is_answering() {
        let (mut stale, mut current) = (table(1), table(2));
        for versions in [new(), Versions::BASE, new()] {
            stale.on_answer(3, versions);
        }
        stale.on_silence(3);
        current.on_answer(3, Versions::BASE);
        exchange(&mut current, &mut stale);
        assert_eq!([check(&stale), check(&current)], [Err(Unsupported(3)); 2]);
    }

    #[test]
    fn records_whose_order_is_unknown_leave_what_both_confirm() {
        let (mut one, mut other) = (table(1), table(2));
        for (table, versions) in [(&mut one, new()), (&mut other, Versions::BASE)] {
            table.on_answer(3, versions);
            table.on_silence(3);
        }
        exchange(&mut one, &mut other);
        assert_eq!([check(&one), check(&other)], [Err(Unsupported(3)); 2]);
    }

    #[test]
    fn a_member_that_is_added_again_has_to_confirm_again() {
        let mut table = table(1);
        table.on_answer(3, new());
        table.retain(&[2].into());
        assert_eq!(check(&table), Err(Silent(3)));
    }

    #[test]
    fn a_version_beyond_the_set_is_unsupported() {
        assert_eq!(table(1).check(u8::MAX, &[2].into()), Err(Unsupported(1)));
    }
}
