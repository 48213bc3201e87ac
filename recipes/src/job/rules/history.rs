//! The outcomes of a job's periods, as the znode `PATH/periods` stores them.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::is_default;
use super::name::compare;
use super::schedule::{DAY, LAST_SECOND, Period, Schedule};
use super::zone::Offsets;

/// The version of the stored format. Other versions are refused.
pub(crate) const VERSION: u32 = 1;
/// The newest entries keep their details. Older ones that are done are merged.
const DETAILED: usize = 32;
pub(crate) const ENTRIES_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct History {
    pub(crate) version: u32,
    /// The name of the job's zone. It is empty if an earlier release has created the job in UTC.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) zone: String,
    /// The zone's table, once a host that knows the zone has run the job.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) offsets: Option<Offsets>,
    /// The servers' time at the job's first run. No earlier period is missed.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) since_ms: i64,
    /// The outcome of a period without an entry is unknown, unless its name sorts after this one.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) forgotten: String,
    /// The latest run that the entries include. Another one was written by a host of release 0.6.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) seen: Option<Seen>,
    /// Ordered by name.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) entries: Vec<Entry>,
    /// The fields of later releases.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    pub(crate) period: String,
    pub(crate) token: u64,
    /// The version of the job's znode.
    pub(crate) version: i32,
}

/// The outcome of one period, or of a stretch of consecutive periods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    /// The name of the first period.
    pub(crate) period: String,
    pub(crate) state: State,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) every: Option<Schedule>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) index: i64,
    /// The number of periods after the first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) more: i64,
    /// The stretch in Unix seconds, for readers without a calendar. No decision uses these two.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) start: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) end: i64,
    /// The number of attempts, except those that were stopped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) attempt: u32,
    /// The number of attempts that were lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) lost: u32,
    /// The number of attempts that were stopped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) stopped: u32,
    /// The servers' time at which the last attempt ended, or was found to be lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) ended_ms: i64,
    /// When the last attempt began, by its runner's clock.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) began_ms: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) took_ms: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) identity: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) token: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) error: String,
    /// The checkpoint of Rust's `JobRun::save`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) progress: Option<Value>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    #[default]
    Missed,
    Running,
    Stopped,
    Failed,
    /// The runner crashed or lost its lock. It may still record its result, until the next attempt begins.
    Lost,
    Done,
}

/// Periods that are not done, which the runner logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Notice {
    pub(crate) kind: NoticeKind,
    pub(crate) first: String,
    pub(crate) last: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NoticeKind {
    /// No host has started these periods.
    Missed,
    /// A later period begins while this one is unfinished.
    Abandoned,
    /// A later call catches up on this period, because it is pausing between attempts.
    Postponed,
    /// These periods were unfinished, and their outcome is now unknown.
    Forgotten,
    /// This period has not run under its own name, because one of another schedule has served it.
    Served,
}

impl Entry {
    /// Returns an entry without attempts, for `first` and `more` further periods.
    pub(crate) fn new(first: &Period, more: i64, zone: &Offsets) -> Self {
        let start = |index| first.every.map_or(0, |it| it.start(index, zone));
        Self {
            period: first.name.clone(),
            every: first.every,
            index: first.index,
            more,
            start: start(first.index),
            end: start(first.index + more + 1),
            ..Self::default()
        }
    }

    pub(crate) fn first(&self) -> Period {
        Period {
            name: self.period.clone(),
            every: self.every,
            index: self.index,
        }
    }

    pub(crate) fn last(&self) -> Period {
        let last = self.every.map(|it| it.period(self.index + self.more));
        last.unwrap_or_else(|| self.first())
    }

    pub(crate) fn notice(&self, kind: NoticeKind) -> Notice {
        let (first, last) = (self.period.clone(), self.last().name);
        Notice { kind, first, last }
    }

    /// Returns this entry's period that is the same as `wanted`.
    fn find(&self, wanted: &Period, zone: &Offsets) -> Option<Period> {
        let Some(every) = self.every else {
            return Some(self.first()).filter(|it| it.is_same(wanted, zone));
        };
        let contains = |index: &i64| (self.index..=self.index + self.more).contains(index);
        if wanted.every == self.every {
            return contains(&wanted.index).then(|| wanted.clone());
        }
        let mut indices = Vec::from_iter(every.named(&wanted.name).map(|it| it.index));
        if let Some(span) = wanted.span(zone) {
            let middle = (span.start + span.end) / 2;
            indices.extend([middle, middle - 1].map(|it| every.index_at(it, zone)));
        }
        let mut periods = indices
            .into_iter()
            .filter(contains)
            .map(|it| every.period(it));
        periods.find(|it| it.is_same(wanted, zone))
    }

    /// Returns a stretch with this entry's outcome and counts, but without the details of an attempt.
    fn stretch(&self, first: &Period, more: i64, zone: &Offsets) -> Self {
        let is_done = self.state == State::Done;
        let stretch = Self {
            state: self.state,
            ..Self::new(first, more, zone)
        };
        if is_done {
            return stretch;
        }
        Self {
            attempt: self.attempt,
            lost: self.lost,
            ended_ms: self.ended_ms,
            ..stretch
        }
    }

    fn continues(&self, earlier: &Self) -> bool {
        self.every.is_some()
            && self.every == earlier.every
            && self.index == earlier.index + earlier.more + 1
    }

    /// Returns true if both have periods of one length, or both have named periods.
    pub(crate) fn has_length_of(&self, every: Option<Schedule>) -> bool {
        match (self.every, every) {
            (Some(one), Some(other)) => one.has_length_of(other),
            (one, other) => one == other,
        }
    }

    fn is_valid(&self) -> bool {
        let index_max = match self.every {
            Some(every) if !every.is_valid() => return false,
            every => every.map_or(0, Schedule::index_max),
        };
        let is_time = |ms: &i64| (0..=1000 * LAST_SECOND).contains(ms);
        !self.period.is_empty()
            && (0..=index_max).contains(&self.index)
            && (0..=index_max - self.index).contains(&self.more)
            && [self.began_ms, self.ended_ms].iter().all(is_time)
    }
}

impl History {
    /// Decodes the znode's data. Returns `None` if it is not a history of this version.
    pub(crate) fn parse(data: &[u8]) -> Option<Self> {
        serde_json::from_slice(data).ok().filter(|it: &Self| {
            it.version == VERSION
                && it.offsets.iter().all(Offsets::is_valid)
                && it.entries.iter().all(Entry::is_valid)
        })
    }

    /// Returns the position of the entry that serves `wanted`, and the period as that entry names it. Of several, one that
    /// is done is preferred, and then one with the same name.
    pub(crate) fn find(&self, wanted: &Period, zone: &Offsets) -> Option<(usize, Period)> {
        let entries = self.entries.iter().enumerate();
        let found = entries.filter_map(|(at, entry)| Some((at, entry.find(wanted, zone)?)));
        let is_open = |at: usize| self.entries[at].state != State::Done;
        found.min_by_key(|(at, period)| (is_open(*at), period.name != wanted.name))
    }

    /// Returns the entry of `wanted` alone. It is split from its stretch, or added without attempts.
    pub(crate) fn entry(&mut self, wanted: &Period, zone: &Offsets) -> &mut Entry {
        let at = match self.find(wanted, zone) {
            None => self.insert(Entry::new(wanted, 0, zone)),
            Some((at, _)) if self.entries[at].more == 0 => at,
            Some((at, period)) => {
                let whole = self.entries.remove(at);
                let before = period.index - whole.index;
                if before > 0 {
                    self.insert(whole.stretch(&whole.first(), before - 1, zone));
                }
                if let Some(every) = whole.every.filter(|_| before < whole.more) {
                    let next = every.period(period.index + 1);
                    self.insert(whole.stretch(&next, whole.more - before - 1, zone));
                }
                self.insert(whole.stretch(&period, 0, zone))
            }
        };
        &mut self.entries[at]
    }

    fn insert(&mut self, entry: Entry) -> usize {
        let is_later = |it: &Entry| compare(&it.period, &entry.period).is_gt();
        let at = self.entries.iter().position(is_later);
        let at = at.unwrap_or(self.entries.len());
        self.entries.insert(at, entry);
        at
    }

    /// Gives `every` to the named periods that belong to it, so that gaps are counted from them and never cover them.
    pub(crate) fn schedule_names(&mut self, every: Schedule, zone: &Offsets) {
        for entry in self.entries.iter_mut().filter(|it| it.every.is_none()) {
            if let Some(period) = every.named(&entry.period) {
                let Entry { start, end, .. } = Entry::new(&period, 0, zone);
                (entry.every, entry.index, entry.start, entry.end) =
                    (period.every, period.index, start, end);
            }
        }
    }

    /// Returns the scheduled period up to which the job has come: the one that starts last, if it has the length of `every`,
    /// and otherwise the one that ends last. Of several, that of the last entry is returned.
    pub(crate) fn frontier(&self, every: Option<Schedule>, zone: &Offsets) -> Option<Period> {
        let last_by = |boundary: i64| {
            let time = |it: &&Entry| Some(it.every?.start(it.index + it.more + boundary, zone));
            self.entries
                .iter()
                .filter(|it| it.every.is_some())
                .max_by_key(time)
        };
        let same_length = last_by(0).filter(|it| it.has_length_of(every));
        same_length.or_else(|| last_by(1)).map(Entry::last)
    }

    /// Records the periods between the frontier and `next` as missed. They belong to the frontier's schedule, so a new
    /// schedule misses nothing before its first call.
    pub(crate) fn record_gap(
        &mut self,
        next: &Period,
        zone: &Offsets,
        now_ms: i64,
    ) -> Option<Notice> {
        let (span, frontier) = (next.span(zone)?, self.frontier(next.every, zone)?);
        let every = frontier.every?;
        let mut first = frontier.index + 1;
        // If the servers' clock was ahead at the first run, its time says nothing.
        if self.since_ms <= now_ms {
            first = first.max(every.index_at(self.since_ms / 1000, zone));
        }
        let last = every.period(every.index_at(span.start - 1, zone));
        let reach = last.span(zone)?;
        let shorter = (reach.end - reach.start).min(span.end - span.start);
        let is_served = 2 * (reach.end - span.start) > shorter || last.is_same(next, zone);
        let more = last.index - i64::from(is_served) - first;
        if more < 0 {
            return None;
        }
        let at = self.insert(Entry::new(&every.period(first), more, zone));
        Some(self.entries[at].notice(NoticeKind::Missed))
    }

    /// Reports a date before `next` that a changed schedule has left out. Work that goes by the name would lose it.
    pub(crate) fn served_before(&self, next: &Period, zone: &Offsets) -> Option<Notice> {
        let every = next
            .every
            .filter(|it| it.seconds % DAY == 0 && next.index > 0)?;
        let previous = every.period(next.index - 1);
        let is_left_out = self.find(&previous, zone).is_some()
            && self.find(&Period::named(&previous.name), zone).is_none();
        is_left_out.then(|| Entry::new(&previous, 0, zone).notice(NoticeKind::Served))
    }

    /// Makes the outcome of `name` and all earlier periods unknown, unless they have an entry.
    pub(crate) fn forget_up_to(&mut self, name: &str) {
        if compare(name, &self.forgotten).is_gt() {
            name.clone_into(&mut self.forgotten);
        }
    }

    /// Keeps the history bounded. It gives up details first, then old periods that are done, and unfinished ones last.
    pub(crate) fn compact(&mut self, zone: &Offsets) -> Vec<Notice> {
        let is_done = |it: &Entry| it.state == State::Done;
        let is_idle = |it: &Entry| !matches!(it.state, State::Done | State::Running);
        let mut notices = Vec::new();
        while self.merge(is_done, zone) {}
        while self.entries.len() > ENTRIES_MAX {
            if self.merge(is_idle, zone) {
                continue;
            }
            // The newest entry of each length stays, because its period may be current.
            let rank = |at: &usize| {
                let (entry, later) = (&self.entries[*at], &self.entries[at + 1..]);
                let is_newest = !later.iter().any(|it| it.has_length_of(entry.every));
                (entry.state == State::Running, is_newest, !is_done(entry))
            };
            let at = (0..self.entries.len() - DETAILED).min_by_key(rank);
            let dropped = self.entries.remove(at.unwrap_or(0));
            self.forget_up_to(&dropped.last().name);
            notices.extend((!is_done(&dropped)).then(|| dropped.notice(NoticeKind::Forgotten)));
        }
        notices
    }

    /// Merges the oldest two consecutive entries of a kind, apart from the detailed ones. Returns false if there are none.
    fn merge(&mut self, is_kind: impl Fn(&Entry) -> bool, zone: &Offsets) -> bool {
        let old = &self.entries[..self.entries.len().saturating_sub(DETAILED)];
        let earlier = |at: usize| {
            let mut candidates = old[..at].iter();
            let found = candidates.position(|it| is_kind(it) && old[at].continues(it));
            found.map(|it| (it, at))
        };
        let mut positions = (0..old.len()).filter(|at| is_kind(&old[*at]));
        let Some((first, second)) = positions.find_map(earlier) else {
            return false;
        };
        let (two, one) = (self.entries.remove(second), &mut self.entries[first]);
        if one.state != two.state {
            one.state = State::Failed;
        }
        one.attempt = one.attempt.max(two.attempt);
        one.lost = one.lost.max(two.lost);
        one.ended_ms = one.ended_ms.max(two.ended_ms);
        *one = one.stretch(&one.first(), one.more + two.more + 1, zone);
        true
    }
}
