//! The table of the command format versions that each member supports. Synchronous, without I/O or clocks.
//!
//! Every record comes from its member's own answer. Servers pass their records on, and the newer record wins. So a
//! confirmation outlasts the member's silence, and reaches servers that have never met that member.
//!
//! The exception is a founder or an added member that has never answered. It is presumed to support what the ensemble is using,
//! because it has to apply those commands anyway. Any answer replaces that record.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use quorate_state::version;
use serde::{Deserialize, Serialize};

const FORMER_MEMBERS_MAX: usize = 16;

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
#[serde(from = "(Versions, u64)", into = "(Versions, u64)")]
pub(crate) struct Record {
    pub(super) versions: Versions,
    /// Orders the records of one member, and never falls: the wall clock of the server that got the answer, but later than the
    /// record that it replaced. 0 is a presumption, or hearsay from a server of an earlier release, which passes on only some of the versions.
    pub(super) answered_ms: u64,
}

impl From<(Versions, u64)> for Record {
    fn from((versions, answered_ms): (Versions, u64)) -> Self {
        Self {
            versions,
            answered_ms,
        }
    }
}

impl From<Record> for (Versions, u64) {
    fn from(record: Record) -> Self {
        (record.versions, record.answered_ms)
    }
}

/// By server ID.
pub(crate) type Records = BTreeMap<u64, Record>;

/// Why a command must not enter the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconfirmed {
    #[error(
        "server {0} runs a release without this feature, or has disabled it with quorate.extendedWrites=false: upgrade that server, or change the setting"
    )]
    Unsupported(u64),
    #[error(
        "server {0} is not responding, and every member must confirm support for this feature once: start that server, or \
         remove it"
    )]
    Silent(u64),
}

/// How far a command has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Requested,
    /// Its proposer has had a confirmation from every member. One of an earlier release cannot pass all of them on, so its
    /// partial hearsay about a silent member suffices.
    Proposed,
}

#[derive(Debug)]
pub(super) struct Table {
    server: u64,
    pub(super) own: Versions,
    /// Never has `server`.
    pub(super) records: Records,
    /// The members that answered the last request. No hearsay overrides their versions.
    answering: BTreeSet<u64>,
    /// The other members when they were last known for certain.
    others: Option<BTreeSet<u64>>,
}

impl Table {
    pub(super) fn new(server: u64, own: Versions) -> Self {
        Self {
            server,
            own,
            records: Records::new(),
            answering: BTreeSet::new(),
            others: None,
        }
    }

    /// Notes the current members. Those that were added since the last call inherit what all earlier members support.
    pub(super) fn on_members(&mut self, others: &BTreeSet<u64>) {
        if self.others.as_ref() == Some(others) {
            return;
        }
        let Some(before) = self.others.replace(others.clone()) else {
            return;
        };
        let records = before.iter().map(|server| self.record(*server).versions);
        let versions = records.fold(self.own, Versions::intersection);
        if versions == Versions::default() {
            return;
        }
        for added in others.difference(&before) {
            let answered_ms = 0;
            self.records.entry(*added).or_insert(Record {
                versions,
                answered_ms,
            });
        }
    }

    /// A member that keeps giving the same answer does not change its record.
    pub(super) fn on_answer(&mut self, server: u64, versions: Versions, now_ms: u64) {
        let was_silent = self.answering.insert(server);
        let record = self.records.entry(server).or_default();
        if was_silent || record.versions != versions {
            let answered_ms = now_ms.max(record.answered_ms.saturating_add(1));
            *record = Record {
                versions,
                answered_ms,
            };
        }
    }

    pub(super) fn on_silence(&mut self, server: u64) {
        self.answering.remove(&server);
    }

    /// Merges the records of a peer, or of this server's last run. Two records of the same time leave what both confirm.
    pub(super) fn on_hearsay(&mut self, records: Records) {
        for (server, heard) in records {
            if server == self.server {
                continue;
            }
            let record = self.records.entry(server).or_insert(heard);
            let answered = record.versions;
            match heard.answered_ms.cmp(&record.answered_ms) {
                Ordering::Greater => *record = heard,
                Ordering::Equal => record.versions = record.versions.intersection(heard.versions),
                Ordering::Less => {}
            }
            if self.answering.contains(&server) {
                self.on_answer(server, answered, 0);
            }
        }
    }

    /// Limits the records of former members. They are kept, because a server that rejoins is removed and added again.
    pub(super) fn trim(&mut self, others: &BTreeSet<u64>) {
        self.answering.retain(|server| others.contains(server));
        if self.records.len() > others.len() + FORMER_MEMBERS_MAX {
            self.records.retain(|server, _| others.contains(server));
        }
    }

    /// Checks that this server and all `others` support `version`. A member that has answered without it is reported first.
    pub(super) fn check(
        &self,
        version: u8,
        others: &BTreeSet<u64>,
        stage: Stage,
    ) -> Result<(), Unconfirmed> {
        if !self.own.contains(version) {
            return Err(Unconfirmed::Unsupported(self.server));
        }
        let mut result = Ok(());
        for &server in others {
            match self.record(server) {
                record if record.versions.contains(version) => {}
                Record {
                    answered_ms: 1.., ..
                } => return Err(Unconfirmed::Unsupported(server)),
                hearsay
                    if stage == Stage::Proposed && hearsay.versions.contains(version::EXTENDED) => {
                }
                _ => result = result.and(Err(Unconfirmed::Silent(server))),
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
        table.on_answer(3 - server, new(), 1);
        table
    }

    /// Server 3 answers once, and falls silent.
    fn hear(table: &mut Table, versions: Versions, now_ms: u64) {
        table.on_answer(3, versions, now_ms);
        table.on_silence(3);
    }

    fn check(table: &Table) -> Result<(), Unconfirmed> {
        table.check(
            version::ADVANCE,
            &[3 - table.server, 3].into(),
            Stage::Requested,
        )
    }

    fn exchange(one: &mut Table, other: &mut Table) -> [Result<(), Unconfirmed>; 2] {
        one.on_hearsay(other.records.clone());
        other.on_hearsay(one.records.clone());
        [check(one), check(other)]
    }

    #[test]
    fn only_an_answer_revokes_a_confirmation() {
        let mut table = table(1);
        assert_eq!(check(&table), Err(Silent(3)));
        hear(&mut table, new(), 10);
        table.trim(&[2].into());
        assert_eq!(check(&table), Ok(()), "a rejoin");
        hear(&mut table, Versions::own(false), 20);
        assert_eq!(check(&table), Err(Unsupported(3)));
        assert_eq!(
            table.check(version::KV_EXTENDED, &[3].into(), Stage::Requested),
            Ok(())
        );
    }

    #[test]
    fn a_server_that_has_missed_an_upgrade_or_a_rollback_learns_it_from_a_peer() {
        for (before, after, expected) in [
            (Versions::BASE, new(), Ok(())),
            (new(), Versions::BASE, Err(Unsupported(3))),
        ] {
            let (mut stale, mut current) = (table(1), table(2));
            hear(&mut stale, before, 10);
            hear(&mut current, after, 20);
            assert_eq!(exchange(&mut stale, &mut current), [expected; 2]);
        }
    }

    #[test]
    fn a_repeated_answer_outdates_what_a_peer_has_heard_in_between() {
        let (mut stale, mut current) = (table(1), table(2));
        hear(&mut current, Versions::BASE, 10);
        hear(&mut stale, new(), 20);
        hear(&mut current, Versions::BASE, 30);
        assert_eq!(exchange(&mut current, &mut stale), [Err(Unsupported(3)); 2]);
    }

    #[test]
    fn a_record_from_a_clock_that_is_ahead_never_overrides_a_member_that_is_answering() {
        let (mut stale, mut current) = (table(1), table(2));
        hear(&mut stale, new(), 1_000_000);
        current.on_answer(3, Versions::BASE, 20);
        assert_eq!(exchange(&mut current, &mut stale), [Err(Unsupported(3)); 2]);
    }

    #[test]
    fn records_whose_order_is_unknown_leave_what_both_confirm() {
        let (mut one, mut other) = (table(1), table(2));
        hear(&mut one, new(), 10);
        hear(&mut other, Versions::BASE, 10);
        assert_eq!(exchange(&mut one, &mut other), [Err(Unsupported(3)); 2]);
    }

    #[test]
    fn a_proposer_of_an_earlier_release_is_trusted_about_a_silent_member_that_it_has_heard() {
        let mut table = table(1);
        let proposed =
            |table: &Table| table.check(version::ADVANCE, &[2, 3].into(), Stage::Proposed);
        assert_eq!(proposed(&table), Err(Silent(3)));
        let versions = Versions::BASE.with(version::EXTENDED, true);
        table.on_hearsay([(3, (versions, 0).into())].into());
        assert_eq!((check(&table), proposed(&table)), (Err(Silent(3)), Ok(())));
        hear(&mut table, versions, 10);
        assert_eq!(proposed(&table), Err(Unsupported(3)));
    }

    #[test]
    fn an_added_member_inherits_what_all_have_confirmed_until_it_answers() {
        let (mut adding, mut absent) = (table(1), table(2));
        adding.on_members(&[2].into());
        adding.on_members(&[2, 3].into());
        assert_eq!(exchange(&mut adding, &mut absent), [Ok(()); 2]);
        hear(&mut absent, Versions::BASE, 1);
        assert_eq!(exchange(&mut adding, &mut absent), [Err(Unsupported(3)); 2]);
    }

    #[test]
    fn no_other_silent_member_is_presumed_to_support_anything() {
        let mut upgraded = table(1);
        upgraded.on_members(&[2, 3].into());
        assert_eq!(check(&upgraded), Err(Silent(3)));
        upgraded.on_members(&[2, 3, 4].into());
        assert!(!upgraded.records.contains_key(&4));

        let mut withheld = table(1);
        withheld.on_answer(2, Versions::own(false), 2);
        withheld.on_members(&[2].into());
        withheld.on_members(&[2, 3].into());
        withheld.on_answer(2, new(), 3);
        assert_eq!(check(&withheld), Err(Silent(3)));
    }

    #[test]
    fn the_records_of_former_members_are_limited() {
        let mut table = table(1);
        for server in 3..100 {
            table.on_answer(server, new(), 10);
            table.trim(&[2, server].into());
            assert!(table.records.len() <= 2 + FORMER_MEMBERS_MAX);
            assert!(table.records.contains_key(&2) && table.records.contains_key(&server));
        }
    }

    #[test]
    fn a_version_beyond_the_set_is_unsupported() {
        assert_eq!(
            table(1).check(u8::MAX, &[2].into(), Stage::Requested),
            Err(Unsupported(1))
        );
    }
}
