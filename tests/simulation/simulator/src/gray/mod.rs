//! Gray failures: disks and links that stay slow for a whole run, with the default settings.
//!
//! A seed draws the delays, and a few [faults](Fault) that happen one after another, the last of them a [cell](Cell) of the matrix of latent faults. Each fault has a limit for the time
//! until clients are served again, as a multiple of the delays. No server may exit, replicas must agree entry by entry, and
//! every acknowledged value must be read back unchanged.

mod bounds;
mod client;
mod faults;
mod latent;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_workload::Raw;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use self::bounds::Bounds;
use self::client::Writes;
pub use self::client::{overwrite, session_at};
pub use self::faults::Fault;
pub use self::latent::{Cell, Latent, Scope, Trigger};
use crate::calm::{self, next_leader};
use crate::ensemble::{Ensemble, node};
use crate::network::{SimNetwork, Way, Weather, ways_between};
use crate::verdict::{Verdict, play};

const SYNC_MS_MAX: u32 = 2_000;
const ROUND_TRIP_MS_MAX: u32 = 500;
const FAULTS_PER_RUN: usize = 3;
/// Entries before the first fault, so that a search in the log takes several steps.
const FIRST_ENTRIES: usize = 500;

/// A sync time or a round trip.
#[derive(Clone, Copy, Debug)]
pub struct Delay {
    /// Zero stands for less than a millisecond, the resolution of virtual time.
    pub ms: u32,
    /// The only server that has this delay; `None` if all have it.
    pub server: Option<u64>,
}

impl Delay {
    /// Half of the draws are uniform, and the others make every order of magnitude equally likely.
    fn draw(random: &mut SmallRng, max_ms: u32, servers: u64) -> Self {
        let halvings = match random.random_bool(0.5) {
            true => 0,
            false => random.random_range(0..=max_ms.ilog2()),
        };
        Self {
            ms: random.random_range(0..=max_ms >> halvings),
            server: random
                .random_bool(0.3)
                .then(|| random.random_range(1..=servers)),
        }
    }

    fn time(self) -> Duration {
        Duration::from_millis(self.ms.into())
    }
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub servers: u64,
    pub sync: Delay,
    pub round_trip: Delay,
    pub faults: Vec<Fault>,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let servers = if random.random_bool(0.25) { 5 } else { 3 };
        let mut faults = Fault::ALL.to_vec();
        faults.shuffle(&mut random);
        faults.truncate(FAULTS_PER_RUN);
        faults.push(Fault::Latent(Cell::numbered(seed)));
        Self {
            seed,
            servers,
            sync: Delay::draw(&mut random, SYNC_MS_MAX, servers),
            round_trip: Delay::draw(&mut random, ROUND_TRIP_MS_MAX, servers),
            faults,
        }
    }

    /// The limit for replacing a leader, opening a session and writing: two elections and three commits.
    fn recovery_limit(&self) -> Duration {
        Duration::from_secs(3) + 14 * self.sync.time() + 30 * self.round_trip.time()
    }

    /// The limit for a write that waits at a follower, from the moment at which a majority has confirmed a new leader.
    fn takeover_limit(&self) -> Duration {
        Duration::from_millis(500) + 6 * self.sync.time() + 5 * self.round_trip.time()
    }

    /// The limit for a follower to serve a request or to disconnect its client.
    fn stall_limit(&self) -> Duration {
        Duration::from_secs(2) + 4 * self.sync.time() + 12 * self.round_trip.time()
    }
}

/// A run in progress.
struct Run {
    plan: Plan,
    ensemble: Ensemble,
    writes: Writes,
    bounds: Bounds,
}

/// Runs a plan. The verdict has the number of acknowledged writes.
pub fn run_plan(plan: Plan) -> Verdict<usize> {
    run_with(plan, Run::live)
}

/// Runs `life`, and then the final checks.
fn run_with(plan: Plan, life: impl AsyncFnOnce(&mut Run) -> Result<(), String>) -> Verdict<usize> {
    play(plan.seed, false, async move |trace| {
        let weather = Weather {
            latency_ms: (0, 1),
            loss: 0.0,
        };
        let network = SimNetwork::new(plan.seed, weather, trace.clone());
        let delivering = tokio::spawn(network.clone().run());
        let mut settings = calm::settings(plan.servers);
        if plan
            .faults
            .iter()
            .any(|it| matches!(it, Fault::Latent(cell) if cell.trigger == Trigger::Snapshot))
        {
            settings.snapshot_entries = latent::SNAPSHOT_ENTRIES as u64;
            settings.limits.push(("autopurge.purgeInterval", 1));
        }
        let ensemble = Ensemble::new(plan.seed, settings, network.clone(), trace.clone());
        let mut run = Run {
            bounds: Bounds::new(trace.clone(), ensemble.witnesses.clone()),
            ensemble,
            writes: Writes::new(network),
            plan,
        };
        let checked = async {
            life(&mut run).await?;
            let leader = run.heal().await?;
            run.writes.verify(leader).await?;
            if trace.missed_bounds().is_empty() {
                return Ok(());
            }
            // A late run has to show that it has neither lost a session nor been delayed by a crash.
            run.bounds.check_sessions()?;
            run.ensemble.bury();
            run.ensemble.first_failure.take().map_or(Ok(()), Err)
        };
        if let Err(what) = checked.await {
            trace.violation(format!("{what}; {:?}", run.plan));
        }
        delivering.abort();
        run.writes.acknowledged()
    })
}

impl Run {
    /// Starts all servers, and returns the leader.
    async fn start(&mut self) -> Result<u64, String> {
        self.ensemble.use_names();
        for id in self.ensemble.ids() {
            self.ensemble.start(id);
        }
        self.heal().await
    }

    async fn live(&mut self) -> Result<(), String> {
        let leader = self.start().await?;
        let mut raw = session_at(&self.ensemble.network, leader).await;
        if !overwrite(&mut raw, FIRST_ENTRIES).await {
            return Err("a write fails before the first fault".to_owned());
        }
        self.slow_down();
        // To the servers, a sudden distance looks like a partition at first.
        sleep(30 * self.plan.round_trip.time()).await;
        for fault in self.plan.faults.clone() {
            self.bounds.context = format!("{fault:?} in {:?}", self.plan);
            let result = async {
                let leader = self.heal().await?;
                self.inject(fault, leader).await
            };
            result.await.map_err(|what| format!("{fault:?}: {what}"))?;
        }
        Ok(())
    }

    /// Opens a session that is in use until the current fault is healed.
    async fn session(&self, server: u64) -> Result<Raw, String> {
        let opened = session_at(&self.ensemble.network, server);
        let raw = self
            .bounds
            .within(self.plan.recovery_limit(), "a session", opened)
            .await?;
        self.bounds
            .sessions_in_use
            .borrow_mut()
            .extend(raw.session());
        Ok(raw)
    }

    fn slow_down(&self) {
        let Plan {
            sync, round_trip, ..
        } = self.plan;
        for id in self.ensemble.ids() {
            if sync.server.is_none_or(|only| only == id) {
                self.ensemble.disk(id).set_sync_ms(sync.ms.into());
            }
            if round_trip.server.is_none_or(|only| only == id) {
                self.ensemble
                    .network
                    .slow_down(&self.ways_of(id), Some(round_trip.time() / 2));
            }
        }
    }

    fn ways_of(&self, id: u64) -> Vec<Way> {
        ways_between(node(id), self.ensemble.ids().into_iter().map(node))
    }

    /// Waits until every server accepts a write, and returns the leader. The delays stay.
    async fn heal(&mut self) -> Result<u64, String> {
        self.bounds.sessions_in_use.get_mut().clear();
        // A start syncs about a dozen times.
        let limit = 3 * self.plan.recovery_limit();
        for id in self.ensemble.ids() {
            let (what, write) = (
                format!("a write at server {id}"),
                self.writes.write_at(id, 100),
            );
            let written = self.bounds.within(limit, &what, write).await;
            if let Some((id, exit)) = self.ensemble.bury().pop() {
                return Err(format!("server {id} has exited: {exit:?}"));
            }
            written?;
        }
        let leader = next_leader(&self.ensemble, None, limit).await;
        leader.ok_or_else(|| format!("no leader for {limit:?}"))
    }
}
