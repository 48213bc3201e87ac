//! Leader election.

use std::time::Duration;

use quorate_client::Client;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Error;
use crate::lock::acquire::Acquire;
use crate::lock::election::health::Health;
use crate::lock::election::leadership::Leadership;
use crate::lock::election::observe::{self, Leader, LeaderEvents};
use crate::lock::layout::mark::is_ours;
use crate::lock::layout::naming::{Naming, Role};
use crate::lock::layout::rank::Rank;
use crate::lock::layout::record::Record;
use crate::lock::layout::request;
use crate::lock::methods::lock_delay;
use crate::lock::options::{Options, options};
use crate::lock::wait_queue::revocation;
use crate::lock::wait_queue::view::Contender;
use crate::lock::wait_queue::wait_limit::WaitLimit;
use crate::shared::directory::Kind;

/// Attempts to write a preference while the directory is deleted each time.
const PREFER_ATTEMPTS_MAX: u32 = 8;

/// The libraries whose candidates take part in an election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Compat {
    /// Only candidates that use this crate. They still exclude Curator `LeaderLatch` candidates and
    /// are excluded by them, but observers do not see such a candidate as the leader.
    Native,
    /// Also candidates that use Curator's `LeaderLatch`.
    Latch,
    /// Also candidates that use Curator's `LeaderSelector`.
    Selector,
    /// Also candidates that use kazoo's `Election`.
    Kazoo,
    /// Also candidates that use `LeaderLatch`, `LeaderSelector`, kazoo's `Election` or go-zookeeper's lock. With a
    /// [rank](Election::rank), this is the same as [`Compat::Latch`].
    #[default]
    Universal,
}

/// Leader election: one of the candidates at a path leads for a term. Cheap to clone.
///
/// ```no_run
/// # use quorate_client::{Client, OnExpiry};
/// # use quorate_recipes::Election;
/// # struct Db;
/// # impl Db {
/// #     async fn open_fenced(_: u64) -> Result<Self, std::io::Error> { Ok(Self) }
/// #     async fn next_job(&mut self) -> u64 { 1 }
/// #     async fn apply(&mut self, _: u64) -> Result<(), std::io::Error> { Ok(()) }
/// # }
/// # async fn example(client: Client, pod_name: String) -> Result<(), Box<dyn std::error::Error>> {
/// let election = Election::new(&client, "/election/billing").identity(pod_name);
/// election
///     .run(|term| async move {
///         let mut db = Db::open_fenced(term.token().get()).await?;
///         while let Some(job) = term.idle(db.next_job()).await {
///             db.apply(job).await?;
///         }
///         Ok::<_, std::io::Error>(())
///     })
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// # Guarantees
///
/// Each term has the guarantees of a [`Mutex`](crate::Mutex):
/// - The closure starts after the term has been recorded, with a fencing token greater than that of
///   every earlier term.
/// - The closure is signalled to stop if the session is unconfirmed for two thirds of its timeout,
///   if a client requests a step-down, or if leadership is transferred. It is dropped before the
///   session can expire.
/// - Leadership is released only after the closure and its [`Term::spawn`](crate::Term::spawn) and
///   [`spawn_blocking`](crate::Lease::spawn_blocking) tasks have ended.
/// - [`Election::run`] campaigns again after each term, until the closure returns without having
///   been signalled to stop or the election is shut down. To continue after a session expiry, build
///   the client with [`OnExpiry::NewSession`](quorate_client::OnExpiry::NewSession).
#[doc(alias("LeaderSelector", "LeaderLatch", "LeaderElectionSupport"))]
#[derive(Clone, Debug)]
pub struct Election {
    pub(super) options: Options,
    pub(super) role: Role,
    /// Candidates of other libraries, which write no record, may lead.
    pub(super) is_mixed: bool,
    pub(super) value: Option<String>,
    pub(super) hold_off: Duration,
    pub(super) prefer_after: Duration,
    pub(super) shutdown: CancellationToken,
    pub(super) health: Health,
}

impl Election {
    /// Creates a handle for the election at `path`, which need not exist. No request is sent.
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            options: Options::new(client, path, Kind::Election),
            role: Role::Lead,
            is_mixed: true,
            value: None,
            hold_off: Duration::ZERO,
            prefer_after: Duration::from_secs(5),
            shutdown: CancellationToken::new(),
            health: Health::default(),
        }
    }
}

options!(Election);

impl Election {
    /// Restricts which other libraries' candidates take part in the election. Default: [`Compat::Universal`].
    #[must_use]
    pub fn compat(mut self, compat: Compat) -> Self {
        self.is_mixed = compat != Compat::Native;
        (self.options.naming, self.role) = match compat {
            Compat::Universal => (Naming::Universal, Role::Lead),
            Compat::Native | Compat::Latch => (Naming::Curator, Role::Lead),
            Compat::Selector => (Naming::Curator, Role::Exclusive),
            Compat::Kazoo => (Naming::Kazoo, Role::Exclusive),
        };
        self
    }

    /// Sets the value that [`Election::run`] publishes when elected, such as the leader's address.
    #[must_use]
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Sets how long [`Election::run`] waits before campaigning again after it was asked to step
    /// down. Default: zero, which requeues behind all current candidates.
    #[must_use]
    pub fn hold_off(mut self, hold_off: Duration) -> Self {
        self.hold_off = hold_off.min(crate::shared::waiting::FAR);
        self
    }

    /// Sets this candidate's priority or version. Default: none.
    ///
    /// A leader with a rank hands over to the highest-ranked candidate that outranks it and has been campaigning for
    /// [`Election::prefer_after`]. When there is no leader, the highest-ranked candidate leads first. A leader without a
    /// rank keeps leading, and a candidate without one leads in its turn. A [preferred](Election::prefer) candidate takes
    /// precedence over all ranks.
    ///
    /// After a term that ended with a [failure](crate::Cause::is_failure) or with a lost session, the candidate has the
    /// lowest rank for a minute. That time doubles with each further such term, up to an hour. The penalty is stored in the
    /// election, so it survives a restart; see [`Election::clear_penalties`].
    #[must_use]
    pub fn rank(mut self, rank: impl Into<Rank>) -> Self {
        self.options.rank = Some(rank.into());
        self
    }

    /// Sets how long a preferred or higher-ranked candidate must have been campaigning before the leader hands
    /// over to it. Default: five seconds.
    #[must_use]
    pub fn prefer_after(mut self, stable_for: Duration) -> Self {
        self.prefer_after = stable_for.min(crate::shared::waiting::FAR);
        self
    }

    lock_delay!();

    /// Sets a shutdown token. Cancelling it signals the closure to stop, and [`Election::run`]
    /// returns the closure's result.
    #[must_use]
    pub fn shutdown(mut self, shutdown: CancellationToken) -> Self {
        self.shutdown = shutdown;
        self
    }

    /// The health of this candidate, for a liveness probe.
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    /// Campaigns until elected, then publishes `value`. The returned leadership lasts until it is
    /// resigned, dropped or lost.
    ///
    /// Cancel safe: dropping the future withdraws the candidate.
    ///
    /// # Errors
    ///
    /// Same as [`Acquire`].
    pub async fn campaign(&self, value: impl Into<String>) -> Result<Leadership, Error> {
        let stood = self.stand(Some(value.into()), WaitLimit::Forever).await;
        stood.inspect_err(|_| self.health.on_failed())
    }

    /// Becomes the leader if there is no other candidate, without waiting. Prefer [`Election::campaign_for_holder`], which survives
    /// a server's restart.
    ///
    /// # Errors
    ///
    /// [`Error::WouldBlock`] if there is another candidate, or the errors of [`Acquire`].
    pub async fn try_campaign(&self, value: impl Into<String>) -> Result<Leadership, Error> {
        self.stand(Some(value.into()), WaitLimit::DoNotWait).await
    }

    /// Like [`Election::campaign`], with a timeout that also limits reconnecting. Prefer [`Election::campaign_for_holder`].
    ///
    /// # Errors
    ///
    /// [`Error::HeldByAnother`] on timeout, or the errors of [`Acquire`].
    pub async fn campaign_at_most(
        &self,
        limit: Duration,
        value: impl Into<String>,
    ) -> Result<Leadership, Error> {
        self.stand(Some(value.into()), WaitLimit::AtMost(limit))
            .await
    }

    /// Like [`Election::campaign`], but waits at most `limit` behind another leader, as [`Acquire::wait_for_holder`] does.
    ///
    /// # Errors
    ///
    /// [`Error::HeldByAnother`] if another candidate leads, or [`Error::WouldBlock`] if `limit` is zero;
    /// [`Error::Unavailable`] if the ensemble does not respond; the errors of [`Acquire`].
    pub async fn campaign_for_holder(
        &self,
        limit: Duration,
        value: impl Into<String>,
    ) -> Result<Leadership, Error> {
        self.stand(Some(value.into()), WaitLimit::ForHolder(limit))
            .await
    }

    pub(super) async fn stand(
        &self,
        value: Option<String>,
        wait_limit: WaitLimit,
    ) -> Result<Leadership, Error> {
        let standing = self.health.stands();
        let mut acquire = Acquire::new(&self.options, self.role);
        acquire.wait_limit = wait_limit;
        acquire.value = value;
        let began = Instant::now();
        let mut guard = None;
        if self.is_penalized(wait_limit).await {
            let mut penalized = acquire.clone();
            penalized.is_penalized = true;
            tokio::select! {
                biased;
                acquired = penalized => guard = Some(acquired?),
                () = self.penalty_ends() => {}
            }
        }
        if let WaitLimit::AtMost(limit) | WaitLimit::ForHolder(limit) = &mut acquire.wait_limit
            && !limit.is_zero()
            && self.options.rank.is_some()
        {
            *limit = limit
                .saturating_sub(began.elapsed())
                .max(Duration::from_nanos(1));
        }
        let guard = match guard {
            Some(guard) => guard,
            None => acquire.await?,
        };
        drop(standing);
        self.health.leads(guard.lease());
        Ok(Leadership::new(guard, &self.options, self.prefer_after))
    }

    /// Returns how long this candidate would be penalized if it joined now.
    fn penalty_in(&self, record: &Record) -> Option<Duration> {
        let client = self.options.client();
        let by_session = || Some(client.session()?.to_string());
        let identity = self.options.identity.clone().or_else(by_session)?;
        let whom = (self.options.rank?, identity.as_str());
        record.penalties.left_for(whom, None, client.clock().wall())
    }

    /// Leaders check penalties too, so a failed read counts as none and leaves the error to the campaign.
    async fn is_penalized(&self, wait_limit: WaitLimit) -> bool {
        let (line, client) = (&self.options.line, self.options.client());
        let limit = match wait_limit {
            _ if self.options.rank.is_none() => return false,
            WaitLimit::DoNotWait | WaitLimit::ForHolder(Duration::ZERO) => return false,
            WaitLimit::AtMost(limit) | WaitLimit::ForHolder(limit) => limit / 2,
            WaitLimit::Forever => client.session_timeout(),
        };
        let read = tokio::time::timeout(limit, line.read_record()).await;
        matches!(read, Ok(Ok(Some(seen))) if self.penalty_in(&seen.record).is_some())
    }

    /// Waits until this candidate's penalty has expired or was cleared, or the record cannot be read.
    async fn penalty_ends(&self) {
        let read = || self.options.client().get(&self.options.line.path).watch();
        while let Ok(((data, _), changed)) = read().await
            && let Some(left) = self.penalty_in(&Record::parse(Kind::Election, &data))
        {
            tokio::time::timeout(left, changed).await.ok();
        }
    }

    /// Lifts the [penalties](Election::rank) that name the candidate `identity`, or all of them, and resets their backoff.
    /// Returns how many were in force.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Contended`]; client errors.
    pub async fn clear_penalties(&self, identity: Option<&str>) -> Result<usize, Error> {
        let (line, now) = (&self.options.line, self.options.client().clock().wall());
        let Some(mut seen) = line.read_record().await? else {
            return Ok(0);
        };
        let before = seen.record.penalties.clone();
        let count = seen.record.penalties.clear(identity, now);
        if seen.record.penalties != before {
            let clear = |record: &mut Record| {
                record.penalties.clear(identity, now);
            };
            line.write_record(&line.path, |_| false, clear).await?;
        }
        Ok(count)
    }

    /// Reads the current leader. Returns `None` if there is none, including while the next
    /// candidate has not taken over yet.
    ///
    /// Leaders that use other libraries are visible too, except with [`Compat::Native`].
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; client errors.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        observe::leader(&self.options.line, self.is_mixed).await
    }

    /// Returns a stream of leadership changes, without campaigning.
    pub fn observe(&self) -> LeaderEvents {
        LeaderEvents::new(&self.options.line, self.is_mixed)
    }

    /// Reads the candidates, the leader first.
    ///
    /// # Errors
    ///
    /// Same as [`Election::leader`].
    #[doc(alias = "getParticipants")]
    pub async fn candidates(&self) -> Result<Vec<Contender>, Error> {
        self.options.line.view().await
    }

    /// Asks the leader to step down. Returns `false` if there is no leader.
    ///
    /// # Errors
    ///
    /// [`Error::NotRevocable`] if the leader uses another library; the errors of [`Election::leader`].
    #[doc(alias = "attemptRevoke")]
    pub async fn request_step_down(&self, reason: &str) -> Result<bool, Error> {
        self.request(|node| request::revoke(node, reason)).await
    }

    /// Asks the leader to transfer leadership to the candidate `to`. Returns `false` if there is no
    /// leader. Use [`Election::observe`] to see whether the transfer happens.
    ///
    /// # Errors
    ///
    /// Same as [`Election::request_step_down`].
    pub async fn request_transfer(&self, to: &str) -> Result<bool, Error> {
        self.request(|_| request::transfer(to)).await
    }

    async fn request(&self, data: impl FnOnce(&str) -> String) -> Result<bool, Error> {
        let line = &self.options.line;
        match line.holder().await? {
            Some(leader) if is_ours(&leader.node) => {
                revocation::request(&line.client, &line.child(&leader.node), data(&leader.node))
                    .await
            }
            Some(leader) => Err(Error::NotRevocable {
                znode: line.child(&leader.node),
            }),
            None => Ok(false),
        }
    }

    /// Sets or clears the preferred candidate. The leader hands over once that candidate has been
    /// campaigning for [`Election::prefer_after`].
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Contended`]; client errors.
    pub async fn prefer(&self, candidate: Option<&str>) -> Result<(), Error> {
        let line = &self.options.line;
        let wanted = candidate.map(str::to_owned);
        let is_done = |record: &Record| record.preferred_holder == wanted;
        let change = |record: &mut Record| record.preferred_holder.clone_from(&wanted);
        for _ in 0..PREFER_ATTEMPTS_MAX {
            line.claim().await?;
            // The write depends on the directory only.
            match line.write_record(&line.path, is_done, change).await {
                Ok(_) => return Ok(()),
                // It was deleted.
                Err(Error::Displaced { .. }) => line.disclaim(),
                Err(error) => return Err(error),
            }
        }
        Err(Error::Contended {
            path: line.path.clone(),
            attempts: PREFER_ATTEMPTS_MAX,
        })
    }
}
