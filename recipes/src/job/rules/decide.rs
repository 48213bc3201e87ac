//! Decides what a call does next: nothing, wait, run a period, or fail. Times are Unix milliseconds, within `clamp_ms`.

use serde::Serialize;

use super::choice::Choice;
use super::history::{Entry, History, Notice, NoticeKind, State, VERSION};
use super::is_default;
use super::latest::JobState;
use super::record::{Record, Runner};
use super::schedule::{DAY, Period, Schedule};
use super::zone::{Offsets, UTC_NAMES, Zones, look_up};

/// A call this close to the end of a period, and within its last fifth, is an early call for the next one.
pub(super) const EARLY_MS: i64 = 2000;

/// What a program asks for.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Call {
    /// Selects the period that contains `at_ms`, unless there is a `name`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) every: Option<Schedule>,
    /// When the call was made. A loop passes the present.
    pub(crate) at_ms: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) name: Option<String>,
    /// The zone that the program names.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) zone: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_loop: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) catch_up: bool,
    /// After this many attempts, an earlier period no longer precedes the call's own.
    pub(crate) attempts: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) retry_after_ms: i64,
    /// The periods that have failed in this call, which it does not try again.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failed: Vec<String>,
    /// Runs the named period even if its outcome is unknown. Only the CLI has this option.
    #[serde(skip)]
    pub(crate) force: bool,
    /// How late a period may be started. Only Rust has this option.
    #[serde(skip)]
    pub(crate) start_within_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Verdict {
    pub(crate) decision: Decision,
    /// The name of the call's own period, and the time until it ends. A named period has no time left.
    pub(crate) period: String,
    pub(crate) left_ms: i64,
    /// The caller logs these, once it has stored any change to the record.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) notices: Vec<Notice>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub(crate) enum Decision {
    /// The call has nothing more to do.
    Done,
    /// Only the holder of the job's lock can decide.
    NeedsLock,
    /// The record has a new attempt at this period, which may be earlier than the call's own.
    Run {
        period: String,
        attempt: u32,
    },
    /// The call releases the lock, and asks again after this time.
    Wait {
        ms: i64,
        why: Delay,
    },
    Refuse {
        why: Refusal,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Delay {
    /// The scheduler has fired just before the period.
    Early,
    /// The last attempt has failed or was lost.
    Pause,
    /// The servers' time has not reached the period.
    Clock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Refusal {
    /// The record cannot tell whether the period is done.
    UnknownPeriod,
    /// Neither the record nor this host has the table of the job's zone.
    UnknownZone,
    /// The period is far in the servers' future.
    Ahead,
    /// The period is over by the servers' time, and a later one has begun.
    Behind,
}

impl Record {
    /// Decides the next step of `call`, and changes the record accordingly. The caller stores a change before it acts.
    ///
    /// `runner` is `None` without the lock. The only change is then to adopt a run that an old host has ended.
    pub(crate) fn decide(
        &mut self,
        call: &Call,
        now_ms: i64,
        runner: Option<&Runner>,
        zones: &dyn Zones,
    ) -> Verdict {
        let mut verdict = Verdict {
            decision: Decision::Refuse {
                why: Refusal::UnknownZone,
            },
            period: String::new(),
            left_ms: 0,
            notices: Vec::new(),
        };
        let Some(mut history) = self.history_for(call, runner, zones) else {
            return verdict;
        };
        let zone = history.offsets.clone().unwrap_or_default();
        let mut notices = Vec::new();
        if let Some(every) = call.every {
            history.schedule_names(every, &zone);
        }
        let mut has_news = self.latest.as_ref().is_some_and(|latest| {
            history.adopt(
                (latest, self.version),
                call.every,
                (&zone, now_ms),
                &mut notices,
            ) && (runner.is_some() || latest.state != JobState::Running)
        });
        if let Some(runner) = runner {
            has_news |= mark_lost(&mut history, runner);
        }
        let own = own_period(&history, call, &zone);
        let span = own.span(&zone).filter(|_| call.name.is_none());
        verdict.period.clone_from(&own.name);
        verdict.left_ms = span.map_or(0, |it| (1000 * it.end - now_ms).max(0));
        let mut choice = Choice {
            history,
            call,
            zone: &zone,
            own,
            now_ms,
            notices,
        };
        let chosen = choice.choose(runner);
        let Choice {
            mut history,
            mut notices,
            ..
        } = choice;
        let is_kept = match &chosen {
            Ok(_)
            | Err(Decision::Wait {
                why: Delay::Pause, ..
            }) => true,
            Err(decision) => *decision == Decision::Done && has_news,
        };
        if is_kept {
            if chosen.is_ok() && call.every.is_some_and(|it| it.zoned) {
                renew(&mut history, call, now_ms, zones);
            }
            self.history = Some(history);
        } else {
            notices.retain(|it| it.kind == NoticeKind::Postponed);
        }
        verdict.decision = match (chosen, runner) {
            (Ok(period), Some(runner)) => self.run(&period, &zone, runner, now_ms),
            (Ok(_), None) => Decision::NeedsLock,
            (Err(Decision::Wait { ms, why }), _) if call.is_loop => {
                let ms = ms.min(verdict.left_ms.max(1));
                Decision::Wait { ms, why }
            }
            (Err(decision), _) => decision,
        };
        if let Some(history) = self.history.as_mut().filter(|_| is_kept) {
            notices.extend(history.compact(&zone));
        }
        Verdict { notices, ..verdict }
    }

    /// Returns the history with the zone that applies to `call`, or `None` if the call needs a table that it cannot get.
    fn history_for(
        &self,
        call: &Call,
        runner: Option<&Runner>,
        zones: &dyn Zones,
    ) -> Option<History> {
        let mut history = self.history.clone().unwrap_or_else(|| {
            let mut history = History {
                version: VERSION,
                ..History::default()
            };
            if let Some(latest) = &self.latest {
                history.zone = latest.zone.clone().unwrap_or_default();
                return history;
            }
            history.since_ms = runner.map_or(0, |it| it.servers_ms);
            if call
                .every
                .is_some_and(|it| it.offset != 0 || !it.zoned && it.seconds % DAY == 0)
            {
                UTC_NAMES[0].clone_into(&mut history.zone);
            } else if call.zone.is_none() {
                let (name, offsets) = zones.own();
                (history.zone, history.offsets) = (name, Some(offsets));
            }
            history
        });
        if let Some(named) = call.zone.as_ref().filter(|it| **it != history.zone) {
            (history.zone, history.offsets) = (named.clone(), Some(look_up(zones, named)?));
        }
        if history.offsets.is_none() && call.every.is_some_and(|it| it.zoned) {
            history.offsets = Some(look_up(zones, &history.zone)?);
        }
        Some(history)
    }

    /// Begins an attempt, unless the runner has begun it already and the response was lost.
    fn run(&mut self, period: &Period, zone: &Offsets, runner: &Runner, now_ms: i64) -> Decision {
        let attempt = |record: &Self| Some(record.history.as_ref()?.attempt(runner.token)?.attempt);
        if attempt(self).is_none() {
            self.begin(period, zone, runner, now_ms);
        }
        Decision::Run {
            period: period.name.clone(),
            attempt: attempt(self).unwrap_or(1),
        }
    }
}

/// The lock's holder knows that any other attempt has lost the lock. Returns true if there was one.
fn mark_lost(history: &mut History, runner: &Runner) -> bool {
    let mut has_found = false;
    for entry in &mut history.entries {
        if entry.state == State::Running && entry.token != runner.token {
            (entry.state, entry.lost) = (State::Lost, entry.lost.saturating_add(1));
            (entry.ended_ms, has_found) = (runner.servers_ms, true);
        }
    }
    has_found
}

/// Replaces the zone's table with this host's. A table that disagrees about the present is not trusted, unless the program
/// names the zone.
fn renew(history: &mut History, call: &Call, now_ms: i64, zones: &dyn Zones) {
    let present = history.offsets.as_ref().map(|it| it.at(now_ms / 1000));
    let is_trusted = |it: &Offsets| call.zone.is_some() || present == Some(it.at(now_ms / 1000));
    if let Some(offsets) = look_up(zones, &history.zone).filter(is_trusted) {
        history.offsets = Some(offsets);
    }
}

/// Returns the period that the call asks for.
fn own_period(history: &History, call: &Call, zone: &Offsets) -> Period {
    let (Some(every), None) = (call.every, &call.name) else {
        let name = call.name.as_deref().unwrap_or_default();
        let named = Period::named(name);
        return (call.every.and_then(|it| it.named(name)))
            .or_else(|| history.find(&named, zone).map(|it| it.1))
            .or_else(|| history.frontier(None, zone)?.every?.named(name))
            .unwrap_or(named);
    };
    let index = every.index_at(call.at_ms / 1000, zone);
    let (start, end) = (every.start(index, zone), every.start(index + 1, zone));
    let early_ms = EARLY_MS.min(200 * (end - start));
    // A job whose last run began at the very end of its period is scheduled for that time, such as 23:59:59. A run that
    // began long after its period shows nothing.
    let lateness = |it: &Entry| Some(it.began_ms - 1000 * it.first().span(zone)?.end);
    let runs = history.entries.iter().rev().filter(|it| it.began_ms != 0);
    let last = runs.filter_map(lateness).find(|it| *it < 60_000);
    let runs_late = last.is_some_and(|it| it >= -early_ms);
    let is_early = !call.is_loop && !runs_late && 1000 * end - call.at_ms <= early_ms;
    every.period(index + i64::from(is_early))
}
