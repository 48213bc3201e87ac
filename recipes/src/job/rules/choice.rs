//! Chooses among a call's own period and earlier ones that are unfinished, and checks that the choice may begin.

use super::decide::{Call, Decision, Delay, EARLY_MS, Refusal};
use super::history::{Entry, History, Notice, NoticeKind, State};
use super::name::compare;
use super::record::Runner;
use super::schedule::Period;
use super::zone::Offsets;

/// A period may begin this long before the servers' time reaches it.
const SKEW_MS: i64 = 5 * 60 * 1000;
/// A clock that is set to the wrong zone is off by less than this. Beyond it the date is wrong, and a call does not wait.
const WRONG_DATE_MS: i64 = 15 * 60 * 60 * 1000;
/// The pause after a period's second lost attempt, and the limit up to which it doubles.
const PAUSE_FIRST_MS: i64 = 30 * 1000;
const PAUSE_MAX_MS: i64 = 60 * 60 * 1000;
/// After this many failures, a call stops catching up and only runs its own period.
const FAILURES_MAX: usize = 10;

pub(super) struct Choice<'a> {
    pub(super) history: History,
    pub(super) call: &'a Call,
    pub(super) zone: &'a Offsets,
    pub(super) own: Period,
    pub(super) now_ms: i64,
    pub(super) notices: Vec<Notice>,
}

impl Choice<'_> {
    /// Returns the period to run, or else the decision.
    pub(super) fn choose(&mut self, runner: Option<&Runner>) -> Result<Period, Decision> {
        let (call, zone) = (self.call, self.zone);
        if let Some(begun) = runner.and_then(|it| self.history.attempt(it.token)) {
            return Ok(begun.first());
        }
        let is_recorded = self.history.find(&self.own, zone).is_some();
        let is_open = self.is_open(&self.own_entry());
        let Some(runner) = runner else {
            let early_ms = self
                .own
                .span(zone)
                .map_or(0, |it| 1000 * it.start - self.now_ms);
            let is_early = call.name.is_none() && (1..=EARLY_MS).contains(&early_ms);
            return Err(match is_open {
                true if is_early => Decision::Wait {
                    ms: early_ms,
                    why: Delay::Early,
                },
                false if self.earlier().is_empty() => Decision::Done,
                _ => Decision::NeedsLock,
            });
        };
        if is_open {
            self.check(is_recorded, runner.servers_ms)?;
            if !is_recorded {
                let gap = self.history.record_gap(&self.own, zone, self.now_ms);
                self.notices.extend(gap);
            }
        }
        // Recording the gap may have given the period an entry.
        let own = self.own_entry();
        let mut earlier = self.earlier();
        earlier.retain(|it| self.clock_wait_ms(&it.first(), runner.servers_ms) <= 0);
        // A period that keeps failing goes after the call's own. So does one that keeps crashing or being stopped, when catching up.
        let has_priority = |it: &Entry| {
            it.attempt < call.attempts && !(call.catch_up && it.lost.max(it.stopped) >= 2)
        };
        let (mut queue, mut rest): (Vec<_>, Vec<_>) = earlier.into_iter().partition(has_priority);
        rest.sort_by_key(|it| u64::from(it.attempt) + u64::from(it.stopped));
        if is_open && (call.catch_up || queue.is_empty()) {
            queue.push(own.clone());
        }
        if call.catch_up || queue.is_empty() {
            queue.append(&mut rest);
        }
        if let Some(next) = queue.iter().find(|it| self.pause_ms(it, runner) == 0) {
            if *next == own && own.began_ms == 0 {
                let abandoned = self.started().filter(|_| !call.catch_up);
                let abandoned = abandoned.map(|it| it.notice(NoticeKind::Abandoned));
                self.notices.extend(abandoned);
                self.notices
                    .extend(self.history.served_before(&self.own, zone));
            }
            return Ok(next.first());
        }
        let shortest = queue.iter().map(|it| self.pause_ms(it, runner)).min();
        if let Some(ms) = shortest.filter(|_| call.is_loop || is_open) {
            return Err(Decision::Wait {
                ms,
                why: Delay::Pause,
            });
        }
        self.notices
            .extend(queue.iter().map(|it| it.notice(NoticeKind::Postponed)));
        Err(Decision::Done)
    }

    /// Returns the entry that the call's own period has, or would get.
    fn own_entry(&self) -> Entry {
        let found = self.history.find(&self.own, self.zone);
        let Some((at, period)) = found else {
            return Entry::new(&self.own, 0, self.zone);
        };
        Entry {
            period: period.name,
            index: period.index,
            more: 0,
            ..self.history.entries[at].clone()
        }
    }

    /// Returns true if the call still has to run its own period.
    fn is_open(&self, own: &Entry) -> bool {
        let start_ms = self
            .own
            .span(self.zone)
            .map_or(self.now_ms, |it| 1000 * it.start);
        let is_late = self
            .call
            .start_within_ms
            .is_some_and(|it| self.now_ms - start_ms > it);
        match own.state {
            State::Done => false,
            State::Missed if is_late => false,
            _ => !self.call.failed.contains(&own.period),
        }
    }

    /// Checks that the call's own period may begin.
    fn check(&self, is_recorded: bool, servers_ms: i64) -> Result<(), Decision> {
        let Self {
            history,
            call,
            own,
            zone,
            ..
        } = self;
        let refuse = |why| Err(Decision::Refuse { why });
        let span = own.span(zone).unwrap_or_default();
        let is_later =
            |it: &Entry| it.has_length_of(own.every) && compare(&it.period, &own.name).is_gt();
        let has_later = history.entries.iter().any(is_later);
        // What was forgotten under another schedule does not concern this schedule's newest period.
        let is_comparable = call.name.is_some()
            || has_later
            || own
                .every
                .is_some_and(|it| it.named(&history.forgotten).is_some());
        let is_forgotten = is_comparable && compare(&own.name, &history.forgotten).is_le();
        if !is_recorded && is_forgotten && !call.force {
            return refuse(Refusal::UnknownPeriod);
        }
        let is_over = has_later && servers_ms > 1000 * span.end + SKEW_MS;
        if is_over && call.name.is_none() && !(call.catch_up && is_recorded) {
            return refuse(Refusal::Behind);
        }
        match self.clock_wait_ms(own, servers_ms) {
            ..=0 => Ok(()),
            _ if call.at_ms.max(1000 * span.start) - servers_ms > WRONG_DATE_MS => {
                refuse(Refusal::Ahead)
            }
            ms => Err(Decision::Wait {
                ms,
                why: Delay::Clock,
            }),
        }
    }

    /// Returns how long `period` must wait for the servers' time.
    fn clock_wait_ms(&self, period: &Period, servers_ms: i64) -> i64 {
        period
            .span(self.zone)
            .map_or(0, |it| 1000 * it.start - SKEW_MS - servers_ms)
    }

    /// Returns the latest period that was started, if it is unfinished and earlier than the call's own.
    fn started(&self) -> Option<&Entry> {
        let last = self
            .history
            .entries
            .iter()
            .rfind(|it| it.state != State::Missed && self.is_known(it));
        last.filter(|it| self.is_earlier(it, &self.own_entry()))
    }

    /// Returns the earlier entries that the call should finish, oldest first.
    fn earlier(&self) -> Vec<Entry> {
        let (call, own) = (self.call, self.own_entry());
        if !call.catch_up {
            return Vec::from_iter(self.started().filter(|_| call.is_loop).cloned());
        }
        let is_due = |it: &&Entry| {
            call.failed.len() < FAILURES_MAX
                && self.is_earlier(it, &own)
                && !call.failed.contains(&it.period)
        };
        self.history
            .entries
            .iter()
            .filter(is_due)
            .cloned()
            .collect()
    }

    /// The work of a scheduled call does not expect the names of another calendar.
    fn is_known(&self, entry: &Entry) -> bool {
        entry.every.is_some() || self.call.every.is_none()
    }

    /// After a change of zone, a period of another schedule that is done may have come to serve `entry`.
    fn is_earlier(&self, entry: &Entry, own: &Entry) -> bool {
        let is_done = |(at, _): (usize, Period)| self.history.entries[at].state == State::Done;
        entry.state != State::Done
            && self.is_known(entry)
            && compare(&entry.period, &own.period).is_lt()
            && !self
                .history
                .find(&entry.first(), self.zone)
                .is_some_and(is_done)
    }

    /// Returns the time until the entry's next attempt may begin.
    fn pause_ms(&self, entry: &Entry, runner: &Runner) -> i64 {
        let delay_ms = self.call.retry_after_ms;
        let pause_ms = match entry.state {
            // The host that has failed gives the others a head start.
            State::Failed if entry.identity == runner.identity => delay_ms + delay_ms.min(1000),
            State::Failed => delay_ms,
            State::Lost if entry.lost >= 2 => {
                let span = entry.first().span(self.zone);
                let half_ms = span.map_or(PAUSE_MAX_MS, |it| 500 * (it.end - it.start));
                (PAUSE_FIRST_MS << (entry.lost - 2).min(7))
                    .min(half_ms)
                    .min(PAUSE_MAX_MS)
            }
            _ => 0,
        };
        // A pause that seems to begin in the future was stamped by a wrong clock.
        let elapsed_ms = runner.servers_ms - entry.ended_ms;
        if elapsed_ms < -SKEW_MS {
            return 0;
        }
        (pause_ms - elapsed_ms).clamp(0, pause_ms.max(0))
    }
}
