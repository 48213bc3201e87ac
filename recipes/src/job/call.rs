//! One call of a job: applies the [rules](super::rules) to the stored record, with this host's clock and time zones.
//!
//! [`PeriodicJob`] and `quorate lock --every` repeat the same pass: [`JobCall::peek`], and if that needs the lock,
//! [`JobCall::begin`] under it.

use std::cmp::Ordering;
use std::time::{Duration, SystemTime};

use quorate_client::Client;

use crate::job::rules::decide::{Call, Decision, Delay, Refusal, Verdict};
use crate::job::rules::history::{Entry, Notice, NoticeKind, State};
use crate::job::rules::name::compare;
use crate::job::rules::record::{Record, Runner, clamp_ms, system_time, unix_ms};
use crate::job::rules::schedule::{Period, Schedule};
use crate::job::rules::zone::{Offsets, look_up};
use crate::job::run::JobRun;
use crate::job::store::Store;
use crate::job::zone::HostZones;
use crate::lock::acquire::Acquire;
use crate::lock::layout::naming::Role;
use crate::lock::layout::stop_reason::StopReason;
use crate::shared::waiting;
use crate::{Error, Every, JobStatus, Lease, PeriodicJob};

/// Shorter periods keep the client's own session, because a longer one would delay the retry of a crashed run too much.
pub const LONG_LEASE_FROM: Duration = Duration::from_secs(60);
const NAME_CHARS_MAX: usize = 256;

/// What a program asks of a job.
#[derive(Debug)]
pub struct JobCall {
    job: PeriodicJob,
    pub(super) call: Call,
    /// Replaces a schedule of months, for a job that release 0.6 has counted in average months.
    average_months: Option<Schedule>,
}

/// The result of one pass.
#[derive(Debug)]
pub struct Turn {
    /// What the caller does next.
    pub step: Step,
    /// The name of the call's own period.
    pub period: String,
    /// The time until that period ends; zero for a named one.
    pub left: Duration,
    /// Messages about periods that are not done, which the caller logs.
    pub warnings: Vec<String>,
    /// When the last attempt at that period began, if the period is counted in UTC.
    pub began_in_utc: Option<SystemTime>,
}

/// What the caller does next.
#[derive(Debug)]
pub enum Step {
    /// The call has nothing more to do.
    Done,
    /// Acquire the lock, and call [`JobCall::begin`].
    NeedsLock,
    /// Do the work, and finish the run.
    Run(JobRun),
    /// Release the lock, and peek again after this time, which is the pause between attempts.
    Pause(Duration),
    /// Like `Pause`, until the period begins. With an error, it is the servers' clock that has not reached the period.
    Early(Duration, Option<Error>),
    /// The period cannot run.
    Refused(Error),
}

impl JobCall {
    /// Creates a call for the period with `name`, or else for the period of `every` that contains the present.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`].
    pub fn new(job: &PeriodicJob, every: Option<Every>, name: Option<&str>) -> Result<Self, Error> {
        if name.is_some_and(|it| !(1..=NAME_CHARS_MAX).contains(&it.chars().count())) {
            let what = format!(
                "a period's name must have 1 to {NAME_CHARS_MAX} characters, such as 2026-12-22"
            );
            return Err(Error::InvalidArgument(what));
        }
        let call = Call {
            every: every
                .map(|it| it.schedule(job.zone.is_some()))
                .transpose()?,
            at_ms: unix_ms(job.options.client().clock().wall()),
            name: name.map(str::to_owned),
            zone: job.zone.clone(),
            catch_up: job.catch_up,
            attempts: job.attempts,
            ..Call::default()
        };
        let (job, average_months) = (job.clone(), None);
        Ok(Self {
            job,
            call,
            average_months,
        })
    }

    /// Checks a schedule and the name of its zone, without a server.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`].
    pub fn check(every: Every, zone: Option<&str>) -> Result<(), Error> {
        every.schedule(zone.is_some())?;
        match zone.filter(|it| it.is_empty() || look_up(&HostZones(0), it).is_none()) {
            Some(name) => Err(unknown_zone(name)),
            None => Ok(()),
        }
    }

    /// Sets when the call was made, which decides its period.
    pub fn made_at(&mut self, time: SystemTime) {
        self.call.at_ms = unix_ms(time);
    }

    /// Counts the periods in UTC whatever the job's zone is. This is for `--offset 0s`, which has always meant UTC.
    pub fn count_in_utc(&mut self) {
        self.call.every = self.call.every.map(|it| Schedule { zoned: false, ..it });
    }

    /// Runs the named period even if its outcome is unknown.
    pub fn force(&mut self) {
        self.call.force = true;
    }

    /// Keeps to `every` if the job's latest period is one of that schedule.
    pub fn or_average_months(&mut self, every: Every) {
        self.average_months = every
            .schedule(false)
            .ok()
            .filter(|_| self.call.zone.is_none());
    }

    /// Returns true if the job has turned out to be counted in average months.
    pub fn has_average_months(&self) -> bool {
        self.average_months.is_some() && self.call.every == self.average_months
    }

    /// Keeps the call from trying `period` again.
    pub fn skip(&mut self, period: &str) {
        self.call.failed.push(period.to_owned());
    }

    /// Returns the client for the job's lock.
    pub(super) fn client(&self, may_open: bool) -> Client {
        let client = self.job.options.client();
        let is_short =
            |it: Schedule| it.months == 0 && duration(1000 * it.seconds) < LONG_LEASE_FROM;
        match self.call.every.is_some_and(is_short) {
            true => client.clone(),
            false => client.for_jobs(may_open),
        }
    }

    fn store(&self, client: Client) -> Store {
        let (path, acl) = (self.job.path.clone(), self.job.options.line.acl.clone());
        Store { client, path, acl }
    }

    /// Requests the job's lock.
    pub fn acquire(&self) -> Acquire {
        Acquire::new(
            &self.job.options.with_client(self.client(true)),
            Role::Exclusive,
        )
    }

    /// Decides without the lock. A period that is done costs one read.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Foreign`]; client errors other than an outage.
    pub async fn peek(&mut self) -> Result<Turn, Error> {
        let store = self.store(self.client(false));
        let mut stored = store.read_history().await?;
        if stored.record.history.is_some() {
            self.follow_average_months(&stored.record);
            let verdict = self.decide(&mut stored.record, None);
            if verdict.decision == Decision::Done {
                return self.turn(verdict, &stored.record, None);
            }
        }
        store.read_latest(&mut stored).await?;
        self.follow_average_months(&stored.record);
        let mut record = stored.record.clone();
        let mut verdict = self.decide(&mut record, None);
        // Adopting an old host's run only saves later reads, and the next runner does it anyway.
        if record != stored.record && store.write(&stored, record.clone(), None).await.is_err() {
            verdict.notices.clear();
        }
        let turn = self.turn(verdict, &record, None)?;
        if !matches!(turn.step, Step::Done) {
            store.claim().await?;
        }
        Ok(turn)
    }

    /// Decides under the job's lock, and records the attempt if one begins.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`], and the errors of [`JobCall::peek`].
    pub async fn begin(&self, lease: &Lease) -> Result<Turn, Error> {
        let (client, own) = (lease.client(), self.job.options.client());
        let store = self.store(client.clone());
        let holder = async { Ok(waiting::read(client, || client.exists(lease.node())).await?) };
        // The work may read through the program's own session, whose server can lag behind the last holder's writes.
        let synced = async {
            if own.session() != client.session() {
                waiting::read(own, || own.sync(&store.path)).await.ok();
            }
            Ok(())
        };
        let (holder, mut stored, ()) = tokio::try_join!(holder, store.read(), synced)?;
        let created_ms = holder
            .ok_or_else(|| lease.lost_error(StopReason::NodeDeleted))?
            .ctime;
        let runner = runner(lease, created_ms);
        let mut notices = Vec::new();
        let decide = |record: &mut Record| {
            let verdict = self.decide(record, Some(&runner));
            // After a lost response, the repeated decision has nothing new to report.
            if !verdict.notices.is_empty() {
                notices.clone_from(&verdict.notices);
            }
            verdict
        };
        let verdict = store.update(&mut stored, Some(lease), decide).await?;
        let decision = verdict.decision.clone();
        let mut turn = self.turn(
            Verdict { notices, ..verdict },
            &stored.record,
            Some(&runner),
        )?;
        if let Decision::Run { period, attempt } = decision {
            turn.step = Step::Run(JobRun::new(
                lease,
                store,
                stored,
                (period, attempt),
                created_ms,
            ));
        }
        Ok(turn)
    }

    fn now_ms(&self) -> i64 {
        unix_ms(self.job.options.client().clock().wall())
    }

    fn decide(&self, record: &mut Record, runner: Option<&Runner>) -> Verdict {
        let now_ms = self.now_ms();
        let at_ms = if self.call.is_loop {
            now_ms
        } else {
            self.call.at_ms
        };
        let call = Call {
            at_ms,
            ..self.call.clone()
        };
        record.decide(&call, now_ms, runner, &HostZones(now_ms / 1000))
    }

    fn follow_average_months(&mut self, record: &Record) {
        let seen = record.history.as_ref().and_then(|it| it.seen.as_ref());
        let latest = record.latest.as_ref().map(|it| &it.period);
        let name = latest.or(seen.map(|it| &it.period));
        let average = self
            .average_months
            .filter(|it| name.is_some_and(|name| it.named(name).is_some()));
        self.call.every = average.or(self.call.every);
    }

    /// Translates a verdict. The caller replaces the step of one that begins a run.
    fn turn(
        &self,
        verdict: Verdict,
        record: &Record,
        runner: Option<&Runner>,
    ) -> Result<Turn, Error> {
        let Verdict {
            decision,
            period,
            left_ms,
            notices,
        } = verdict;
        let entries = record.history.as_ref().map_or(&[][..], |it| &it.entries);
        self.check_name(record)?;
        self.report_last_done(entries);
        let path = self.job.path.clone();
        let skew = || Error::ClockSkew {
            path: path.clone(),
            period: period.clone(),
            host: system_time(self.now_ms()),
            servers: system_time(runner.map_or(0, |it| it.servers_ms)),
        };
        let step = match decision {
            Decision::Done => Step::Done,
            Decision::NeedsLock | Decision::Run { .. } => Step::NeedsLock,
            Decision::Wait {
                ms,
                why: Delay::Pause,
            } => Step::Pause(duration(ms)),
            Decision::Wait { ms, why } => {
                Step::Early(duration(ms), (why == Delay::Clock).then(skew))
            }
            Decision::Refuse {
                why: Refusal::Ahead | Refusal::Behind,
            } => Step::Refused(skew()),
            Decision::Refuse {
                why: Refusal::UnknownPeriod,
            } => Step::Refused(Error::UnknownPeriod {
                path: path.clone(),
                period: period.clone(),
            }),
            Decision::Refuse {
                why: Refusal::UnknownZone,
            } => {
                let stored = record.history.as_ref().map(|it| &it.zone);
                let stored = stored.or(record.latest.as_ref().and_then(|it| it.zone.as_ref()));
                return Err(unknown_zone(
                    self.call.zone.as_ref().or(stored).map_or("", |it| it),
                ));
            }
        };
        let has_zone = record
            .history
            .iter()
            .flat_map(|it| &it.offsets)
            .any(|it| *it != Offsets::default());
        let is_utc = |it: &&Entry| !(has_zone && it.every.is_some_and(|it| it.zoned));
        let own = entries
            .iter()
            .rfind(|it| it.period == period && it.began_ms != 0);
        Ok(Turn {
            step,
            left: duration(left_ms),
            warnings: notices.iter().map(warning).collect(),
            began_in_utc: own.filter(is_utc).map(|it| system_time(it.began_ms)),
            period,
        })
    }

    /// Rejects a name that belongs neither to the call's schedule nor to the history, and is probably misspelt.
    fn check_name(&self, record: &Record) -> Result<(), Error> {
        let (Some(every), Some(name)) = (self.call.every, &self.call.name) else {
            return Ok(());
        };
        let utc = Offsets::default();
        let has_entry = record
            .history
            .iter()
            .any(|it| it.find(&Period::named(name), &utc).is_some());
        // A name of the program's own calendar is only known to be earlier than the latest run.
        let is_latest = |it: &JobStatus| match compare(name, &it.period) {
            Ordering::Less => self.call.force,
            order => order.is_eq(),
        };
        let is_latest = record.latest.iter().any(is_latest);
        if has_entry || is_latest || every.named(name).is_some() {
            return Ok(());
        }
        let (path, example) = (
            &self.job.path,
            every
                .period(every.index_at(self.now_ms() / 1000, &utc))
                .name,
        );
        let what = format!(
            "{path} has no period {name:?}: with this schedule, use a name such as {example}"
        );
        Err(Error::InvalidArgument(what))
    }

    fn report_last_done(&self, entries: &[Entry]) {
        let done = entries
            .iter()
            .rfind(|it| it.state == State::Done && it.began_ms != 0);
        if let (Some(metrics), Some(done)) = (&self.job.options.metrics, done) {
            let at = system_time(done.began_ms.saturating_add(done.took_ms));
            metrics.on_period_done(&self.job.path, &done.period, at);
        }
    }
}

/// Returns the holder of `lease`, whose znode was created at the servers' time `created_ms`.
pub(super) fn runner(lease: &Lease, created_ms: i64) -> Runner {
    Runner {
        identity: lease.identity().to_owned(),
        token: lease.token().get(),
        servers_ms: clamp_ms(created_ms.saturating_add(millis(lease.age()))),
    }
}

pub(super) fn millis(duration: Duration) -> i64 {
    clamp_ms(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

fn duration(ms: i64) -> Duration {
    Duration::from_millis(ms.max(0).unsigned_abs())
}

fn unknown_zone(name: &str) -> Error {
    let what = format!(
        "the time zone {name:?} is unknown: use a name such as Europe/Helsinki, or update this host's tzdata"
    );
    Error::InvalidArgument(what)
}

fn warning(Notice { kind, first, last }: &Notice) -> String {
    let periods = match first == last {
        true => format!("the period {first}"),
        false => format!("the periods {first} to {last}"),
    };
    match kind {
        NoticeKind::Missed => format!(
            "no host started {periods} in time; a period runs late by its name, or by catching up"
        ),
        NoticeKind::Abandoned => format!(
            "{periods} is unfinished, and a later one is due; it runs again by its name, or by catching up"
        ),
        NoticeKind::Postponed => format!(
            "not catching up on {periods} yet, because the pause between attempts is not over"
        ),
        NoticeKind::Served => format!(
            "{periods} did not run under that name, because a run on the earlier schedule covered most of it"
        ),
        NoticeKind::Forgotten => {
            format!("the record no longer tells whether {periods} ran: check your own records")
        }
    }
}
