//! Injects and heals a plan's faults on a running ensemble, two or three at a time, and tracks
//! which servers are disturbed.
//!
//! A server counts as disturbed from just before a fault hits it until it is known to serve again.
//! If the remaining servers are not a majority, all count as disturbed. A fault's [`Undo`] is kept
//! by server, so that some servers can be healed while others are not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use quorate_checker::history::{Fault, Moment};
use quorate_protocol::Request;
use quorate_tests::client::{Connection, hello};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::faults::{CLIENTS, Trouble, Weather};
use quorate_tests::loop_disk::LoopDisk;
use quorate_tests::process::{Process, Signal, send_signal};
use quorate_tests::recording::Clients;
use quorate_tests::shim::WallClock;
use quorate_workload::{Disturbed, Recorder};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::holders::Holder;
use crate::plan::{Act, DESCRIPTORS, Plan, Planned, Shape, Target};

/// The delay before restarting a server that exited, unless a fault keeps it down.
const RESTART: Duration = Duration::from_millis(300);
/// The interval for polling whether a server serves.
const LOOK: Duration = Duration::from_millis(50);
/// The session timeout of a probe, and how long opening its session may take.
const PROBE_MS: i32 = 1_000;
const OPENS_WITHIN: Duration = Duration::from_millis(300);
/// The length of a burst of connection resets, and the unit of the pause between bursts.
const RESETS: Duration = Duration::from_millis(60);
/// The exit codes for a storage failure at startup and at run time.
const EXIT_STORAGE: [i32; 2] = [3, 5];
/// Far longer than it takes a server to notice that a sync failed.
const SYNC_FAILS_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Conductor<'a> {
    pub(crate) ensemble: Ensemble,
    pub(crate) disks: BTreeMap<u64, LoopDisk>,
    pub(crate) clocks: BTreeMap<u64, WallClock>,
    pub(crate) holders: Vec<Holder>,
    /// The injected faults, for the history.
    pub(crate) faults: Vec<Fault>,
    /// Unexpected server exits and other problems that no injected fault explains.
    pub(crate) wrong: Vec<String>,
    /// How often each kind of fault actually occurred.
    pub(crate) happened: BTreeMap<&'static str, u64>,
    recorder: Recorder,
    clients_know: Disturbed,
    plan: &'a Plan,
    rng: StdRng,
    pending: VecDeque<Planned>,
    active: Vec<Active>,
    disturbed: BTreeSet<u64>,
    /// Servers that were sent SIGTERM.
    ending: BTreeSet<u64>,
    /// When to restart each server that exited on its own.
    restarts: BTreeMap<u64, Instant>,
    /// Servers whose sync may have failed, with the time until which their exit is expected.
    may_fail: BTreeMap<u64, Instant>,
    looked: Instant,
}

/// An active fault.
struct Active {
    act: Act,
    name: &'static str,
    /// The servers that the fault is applied to.
    servers: BTreeSet<u64>,
    /// The servers whose clients may notice it.
    hit: BTreeSet<u64>,
    until: Instant,
    undo: Undo,
}

/// The effects of a fault that must be undone, by server.
#[derive(Default)]
struct Undo {
    down: BTreeSet<u64>,
    frozen: BTreeMap<u64, Option<u32>>,
    /// Processes that hold locks.
    frozen_holders: Vec<u32>,
    weather: Weather,
    full: BTreeSet<u64>,
    tracers: BTreeMap<u64, Process>,
    connections: BTreeMap<u64, Vec<TcpStream>>,
    /// The clock offset in ms, the drift in ms per second, and when the drift began.
    clocks: BTreeMap<u64, (i64, i64, Instant)>,
    /// The servers that a rolling restart has yet to restart.
    to_restart: VecDeque<u64>,
    /// The time of the next toggle (a start, a kill or a link reset), and how many remain.
    toggles: Option<(Instant, u32)>,
    /// The server whose next sync fails, and whether its power is cut afterwards.
    failing: Option<(u64, bool)>,
}

impl<'a> Conductor<'a> {
    pub(crate) fn new(
        ensemble: Ensemble,
        disks: BTreeMap<u64, LoopDisk>,
        clocks: BTreeMap<u64, WallClock>,
        clients: &Clients,
        plan: &'a Plan,
    ) -> Self {
        Self {
            ensemble,
            disks,
            clocks,
            holders: Vec::new(),
            faults: Vec::new(),
            wrong: Vec::new(),
            happened: BTreeMap::new(),
            recorder: clients.recorder.clone(),
            clients_know: clients.disturbed.clone(),
            plan,
            rng: StdRng::seed_from_u64(plan.seed ^ 0x5eed),
            pending: plan.acts.iter().copied().collect(),
            active: Vec::new(),
            disturbed: BTreeSet::new(),
            ending: BTreeSet::new(),
            restarts: BTreeMap::new(),
            may_fail: BTreeMap::new(),
            looked: Instant::now(),
        }
    }

    /// Runs the plan for its full duration; faults may still be active afterwards. An error is a
    /// failure of the harness, not of the servers.
    pub(crate) fn play(&mut self) -> io::Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < self.plan.faults_last {
            while let Some(next) = self.pending.front().copied()
                && begun.elapsed() >= next.at
            {
                self.pending.pop_front();
                self.begin(next)?;
            }
            self.step()?;
        }
        Ok(())
    }

    /// Heals these servers, and the links between them, and leaves the rest as it is.
    pub(crate) fn heal(&mut self, servers: &BTreeSet<u64>) -> io::Result<()> {
        let all: BTreeSet<u64> = self.ensemble.ids().into_iter().collect();
        // Faults on the remaining servers no longer end on their own.
        let is_whole = *servers == all;
        let mut active = std::mem::take(&mut self.active);
        for fault in &mut active {
            self.undo(fault, servers)?;
            fault.hit.retain(|id| !servers.contains(id));
            fault.until += Duration::from_secs(3_600);
            fault.undo.to_restart.clear();
            fault.undo.toggles = None;
        }
        if !is_whole {
            self.active = active;
        }
        self.set_weather()
    }

    /// Advances all faults and polls the servers once.
    pub(crate) fn step(&mut self) -> io::Result<()> {
        let now = Instant::now();
        let mut active = std::mem::take(&mut self.active);
        for fault in &mut active {
            self.advance(fault, now)?;
        }
        let (over, going_on): (Vec<_>, Vec<_>) =
            active.into_iter().partition(|fault| now >= fault.until);
        self.active = going_on;
        for mut fault in over {
            let servers = fault.servers.clone();
            self.undo(&mut fault, &servers)?;
        }
        self.set_weather()?;
        self.watch_exits()?;
        self.settle();
        std::thread::sleep(Duration::from_millis(5));
        Ok(())
    }

    /// Returns whether no fault is active and no server is disturbed.
    pub(crate) fn is_settled(&self) -> bool {
        self.disturbed.is_empty() && self.active.is_empty()
    }

    fn begin(&mut self, planned: Planned) -> io::Result<()> {
        let (act, name) = (planned.act, planned.act.name());
        let Some(servers) = self.choose(act, planned.target) else {
            return Ok(());
        };
        let hit = match act {
            // Clients must not notice these faults.
            Act::Resets
            | Act::Destroyed
            | Act::ClockJump(_)
            | Act::ClockDrift(_)
            | Act::PauseHolder => BTreeSet::new(),
            _ => servers.clone(),
        };
        let from = self.recorder.now();
        self.disturb(&hit);
        // The checker applies a fault that names no server to all of them.
        if !hit.is_empty() {
            self.note(name, &hit, from);
        }
        let mut fault = Active {
            act,
            name,
            servers: servers.clone(),
            hit,
            until: Instant::now() + planned.lasts,
            undo: Undo::default(),
        };
        self.make(&mut fault, &servers)?;
        self.active.push(fault);
        *self.happened.entry(name).or_default() += 1;
        Ok(())
    }

    /// Records the start of a fault on these servers.
    fn note(&mut self, what: &str, servers: &BTreeSet<u64>, from: Moment) {
        self.faults.push(Fault {
            what: what.to_owned(),
            servers: servers.iter().copied().collect(),
            from,
            to: None,
        });
    }

    /// Chooses the servers that a fault hits, or returns `None` if none is available.
    fn choose(&mut self, act: Act, target: Target) -> Option<BTreeSet<u64>> {
        let free = self.free(act);
        let all = self.ensemble.ids();
        if matches!(act, Act::RollingRestart) && free.len() < all.len() {
            return None;
        }
        let minority = (all.len() - 1) / 2;
        let mut order: Vec<u64> = free.iter().copied().collect();
        order.shuffle(&mut self.rng);
        let leader = self.leader().filter(|leader| free.contains(leader));
        let chosen: BTreeSet<u64> = match target {
            Target::Leader => leader.or(order.first().copied()).into_iter().collect(),
            Target::Follower => {
                order.retain(|id| Some(*id) != leader);
                order.first().copied().into_iter().collect()
            }
            Target::Minority => order.into_iter().take(minority).collect(),
            Target::Majority => order.into_iter().take(all.len() - minority).collect(),
            Target::All => free,
        };
        Some(chosen).filter(|chosen| !chosen.is_empty())
    }

    /// Returns the servers that a fault can hit without conflicting with an active one.
    fn free(&self, act: Act) -> BTreeSet<u64> {
        let takes_process = |act: Act| {
            matches!(
                act,
                Act::Kill
                    | Act::KillLoop(_)
                    | Act::PowerCut
                    | Act::Pause
                    | Act::RollingRestart
                    | Act::FailingSync { .. }
            )
        };
        let traces = |act: Act| matches!(act, Act::FailingSync { .. } | Act::SlowSyncs(_));
        let changes_clock = |act: Act| matches!(act, Act::ClockJump(_) | Act::ClockDrift(_));
        let same = |one: Act, other: Act| {
            takes_process(one) && takes_process(other)
                || traces(one) && traces(other)
                || changes_clock(one) && changes_clock(other)
                || std::mem::discriminant(&one) == std::mem::discriminant(&other)
        };
        let of_links = matches!(
            act,
            Act::Partition(_)
                | Act::Resets
                | Act::Destroyed
                | Act::Loss(_)
                | Act::ClientsCut
                | Act::ClientsLoss(_)
                | Act::PauseHolder
        );
        if of_links {
            return self.ensemble.ids().into_iter().collect();
        }
        let mut free: BTreeSet<u64> = self.ensemble.awake().into_iter().collect();
        for fault in self.active.iter().filter(|fault| same(fault.act, act)) {
            free.retain(|id| !fault.servers.contains(id));
        }
        free
    }

    /// Returns a server that reports being the leader; the first, if several do.
    fn leader(&self) -> Option<u64> {
        let roles = self.ensemble.roles(&self.ensemble.awake());
        let mut roles = roles.into_iter();
        let leader = roles.find(|(_, role)| role.as_deref() == Some("leader"))?;
        Some(leader.0)
    }

    /// Picks a random directed link.
    fn link(&mut self) -> (u64, u64) {
        let all = self.ensemble.ids();
        let mut pair = all.sample(&mut self.rng, 2).copied();
        pair.next().zip(pair.next()).expect("there are two servers")
    }

    /// Resets the connections of one link for a moment, in both directions.
    fn reset_link(&mut self) -> io::Result<()> {
        let (one, other) = self.link();
        let Some(network) = &self.ensemble.network else {
            return Ok(());
        };
        std::thread::scope(|scope| {
            let back = scope.spawn(|| network.reset_for(other, one, RESETS));
            network.reset_for(one, other, RESETS)?;
            back.join().expect("nft is run without a panic")
        })
    }

    fn make(&mut self, fault: &mut Active, servers: &BTreeSet<u64>) -> io::Result<()> {
        let all: Vec<u64> = self.ensemble.ids();
        let now = Instant::now();
        let undo = &mut fault.undo;
        match fault.act {
            Act::Kill | Act::KillLoop(_) => {
                for id in servers {
                    self.ensemble.kill(*id);
                }
                undo.down = servers.clone();
                if let Act::KillLoop(kills) = fault.act {
                    undo.toggles = Some((now, 2 * kills));
                }
            }
            Act::PowerCut => {
                self.cut_power(servers)?;
                undo.down = servers.clone();
            }
            Act::Pause => {
                for id in servers {
                    self.ensemble.freeze(*id)?;
                    undo.frozen.insert(*id, self.ensemble.pid(*id));
                }
            }
            Act::RollingRestart => {
                undo.to_restart = servers.iter().copied().collect();
                undo.to_restart.make_contiguous().shuffle(&mut self.rng);
            }
            Act::Partition(shape) => undo.weather = self.cuts(shape, servers),
            Act::Resets => {
                self.reset_link()?;
                undo.toggles = Some((Instant::now() + 2 * RESETS, u32::MAX));
            }
            Act::Destroyed => {
                for _ in 0..3 {
                    let (server, other) = self.link();
                    if let Some(network) = &self.ensemble.network {
                        network.destroy_connections(server, other)?;
                    }
                }
            }
            Act::Loss(percent) => {
                let loss = Trouble::Loss(percent);
                undo.weather = links(&all).map(|(from, to)| (from, to, loss)).collect();
            }
            Act::ClientsCut => {
                let cut = Trouble::Cut;
                undo.weather = servers.iter().map(|id| (CLIENTS, *id, cut)).collect();
            }
            Act::ClientsLoss(percent) => {
                let loss = Trouble::Loss(percent);
                undo.weather = servers.iter().map(|id| (CLIENTS, *id, loss)).collect();
            }
            Act::FullDisk => {
                for id in servers {
                    self.disks[id].fill()?;
                }
                undo.full = servers.clone();
            }
            Act::FailingSync { cuts_power } => {
                for id in servers {
                    let tracer = self.ensemble.spoil_syncs(*id, "error=EIO:when=1");
                    undo.tracers.extend(tracer.map(|tracer| (*id, tracer)));
                    undo.failing = Some((*id, cuts_power));
                }
                fault.until = now + SYNC_FAILS_WITHIN;
            }
            Act::SlowSyncs(delay_ms) => {
                let how = format!("delay_enter={}", delay_ms * 1_000);
                for id in servers {
                    let tracer = self.ensemble.spoil_syncs(*id, &how);
                    undo.tracers.extend(tracer.map(|tracer| (*id, tracer)));
                }
            }
            Act::ClockJump(ahead_ms) => {
                undo.clocks = servers.iter().map(|id| (*id, (ahead_ms, 0, now))).collect();
            }
            Act::ClockDrift(ms_per_s) => {
                undo.clocks = servers.iter().map(|id| (*id, (0, ms_per_s, now))).collect();
            }
            Act::PauseHolder => {
                let holder = self.holders.choose(&mut self.rng);
                if let Some(id) = holder.map(Holder::id) {
                    send_signal(id, Signal::STOP)?;
                    undo.frozen_holders.push(id);
                }
            }
            Act::Descriptors => {
                for id in servers {
                    let address = self.ensemble.client_address(*id);
                    let limit = Duration::from_millis(200);
                    // Some connections are no longer accepted, which is the intent.
                    let streams = (0..2 * DESCRIPTORS)
                        .map_while(|_| TcpStream::connect_timeout(&address, limit).ok())
                        .collect();
                    undo.connections.insert(*id, streams);
                }
            }
        }
        Ok(())
    }

    /// Performs the periodic work of an active fault.
    fn advance(&mut self, fault: &mut Active, now: Instant) -> io::Result<()> {
        for (id, (ahead_ms, ms_per_s, since)) in &fault.undo.clocks {
            let gone_ms = i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX);
            let clock = &self.clocks[id];
            clock.set_ahead_ms(ahead_ms + gone_ms * ms_per_s / 1_000)?;
        }
        for id in &fault.undo.full {
            // A snapshot may free log space. Filling fails while the power is cut.
            let _ = self.disks[id].fill();
        }
        if let Some((at, left)) = fault.undo.toggles
            && now >= at
            && left > 0
        {
            let next = self.toggle(fault)?;
            fault.undo.toggles = Some((Instant::now() + next, left - 1));
        }
        if let Some(id) = fault.undo.to_restart.front().copied() {
            self.restart_in_turn(fault, id)?;
        }
        if let Some((id, cuts_power)) = fault.undo.failing
            && !self.ensemble.runs(id)
        {
            fault.undo.failing = None;
            fault.undo.tracers.clear();
            if cuts_power {
                self.cut_power(&[id].into())?;
            }
            fault.until = now;
        }
        Ok(())
    }

    /// Starts or kills the server in a kill loop, or resets another link. Returns the time until the next toggle.
    fn toggle(&mut self, fault: &mut Active) -> io::Result<Duration> {
        if fault.act == Act::Resets {
            self.reset_link()?;
            return Ok(2 * RESETS);
        }
        for id in fault.undo.down.clone() {
            match self.ensemble.runs(id) {
                true => self.ensemble.kill(id),
                false => self.spawn(id)?,
            }
        }
        Ok(Duration::from_millis(self.rng.random_range(0..600)))
    }

    fn restart_in_turn(&mut self, fault: &mut Active, id: u64) -> io::Result<()> {
        match fault.undo.down.contains(&id) {
            // The server has exited or is starting. For a moment its process is still the launcher,
            // which SIGTERM would kill.
            false if !self.ensemble.runs(id) || self.ensemble.role(id).is_none() => {}
            false => {
                self.ensemble.signal(id, Signal::TERM)?;
                self.ending.insert(id);
                fault.undo.down.insert(id);
            }
            true if !self.ending.contains(&id) && !self.ensemble.runs(id) => self.spawn(id)?,
            true if !self.ending.contains(&id) && self.ensemble.role(id).is_some() => {
                fault.undo.down.remove(&id);
                fault.undo.to_restart.pop_front();
            }
            true => {}
        }
        if fault.undo.to_restart.is_empty() {
            fault.until = Instant::now();
        }
        Ok(())
    }

    fn undo(&mut self, fault: &mut Active, servers: &BTreeSet<u64>) -> io::Result<()> {
        let undo = &mut fault.undo;
        undo.tracers.retain(|id, _| !servers.contains(id));
        if let Some((id, _)) = undo.failing.take_if(|(id, _)| servers.contains(id)) {
            // The server never synced during the fault, or did so only just now.
            self.may_fail.insert(id, Instant::now() + SYNC_FAILS_WITHIN);
            if let Some(count) = self.happened.get_mut(fault.name) {
                *count -= 1;
            }
        }
        for (id, pid) in undo.frozen.extract_if(.., |id, _| servers.contains(id)) {
            // A restarted server is a new process, which was never frozen.
            if self.ensemble.pid(id) == pid {
                self.ensemble.thaw(id)?;
            }
        }
        for id in undo.frozen_holders.drain(..) {
            send_signal(id, Signal::CONT)?;
        }
        undo.connections.retain(|id, _| !servers.contains(id));
        for (id, _) in undo.clocks.extract_if(.., |id, _| servers.contains(id)) {
            self.clocks[&id].set_ahead_ms(0)?;
        }
        for id in undo.full.extract_if(.., |id| servers.contains(id)) {
            self.disks[&id].free()?;
        }
        // Heal the links between these servers, and those from clients to them.
        let is_healed = |id: &u64| *id == CLIENTS || servers.contains(id);
        undo.weather
            .retain(|(from, to, _)| !is_healed(from) || !is_healed(to));
        for id in undo.down.extract_if(.., |id| servers.contains(id)) {
            if !self.ending.contains(&id) && !self.ensemble.runs(id) {
                self.spawn(id)?;
            }
        }
        Ok(())
    }

    fn spawn(&mut self, id: u64) -> io::Result<()> {
        self.restarts.remove(&id);
        self.ensemble.spawn(id)
    }

    /// Cuts the power of all these servers together. Power returns immediately, but the servers
    /// stay down.
    fn cut_power(&mut self, servers: &BTreeSet<u64>) -> io::Result<()> {
        for id in servers {
            self.disks[id].cut_power()?;
        }
        for id in servers {
            self.ensemble.kill(*id);
        }
        for id in servers {
            self.disks[id].restore_power()?;
        }
        Ok(())
    }

    fn cuts(&mut self, shape: Shape, servers: &BTreeSet<u64>) -> Weather {
        let all = self.ensemble.ids();
        let mut order = all.clone();
        order.shuffle(&mut self.rng);
        let position = |id: u64| order.iter().position(|other| *other == id).unwrap_or(0);
        let count = order.len();
        let random = links(&all).filter(|_| self.rng.random());
        let random: BTreeSet<(u64, u64)> = random.collect();
        let is_cut = |from: u64, to: u64| match shape {
            Shape::Apart => servers.contains(&from) != servers.contains(&to),
            Shape::Deaf => servers.contains(&to),
            Shape::Mute => servers.contains(&from),
            // The middle server reaches all others; the two halves cannot reach each other.
            Shape::Bridge => {
                let (from, to) = (position(from), position(to));
                let middle = count / 2;
                from != middle && to != middle && (from < middle) != (to < middle)
            }
            Shape::Ring => {
                let apart = position(from).abs_diff(position(to));
                // With three servers all are neighbours, so cut one direction of the ring.
                match count {
                    ..=3 => (position(to) + 1) % count == position(from),
                    _ => apart != 1 && apart != count - 1,
                }
            }
            Shape::Random => random.contains(&(from, to)),
        };
        let cut = links(&all).filter(|(from, to)| is_cut(*from, *to));
        cut.map(|(from, to)| (from, to, Trouble::Cut)).collect()
    }

    /// Applies the link faults of all active faults to the network.
    fn set_weather(&mut self) -> io::Result<()> {
        let troubles = self.active.iter().flat_map(|fault| &fault.undo.weather);
        let weather = troubles.copied().collect();
        match &mut self.ensemble.network {
            Some(network) => network.set_weather(&weather),
            None => Ok(()),
        }
    }

    fn disturb(&mut self, servers: &BTreeSet<u64>) {
        let before = self.disturbed.len();
        self.disturbed.extend(servers);
        let all = self.ensemble.ids();
        let well = all.len() - self.disturbed.len();
        if well <= all.len() / 2 && self.disturbed.len() > before && well > 0 {
            let rest: BTreeSet<u64> = all.iter().copied().collect();
            let rest = &rest - &self.disturbed;
            self.disturbed.extend(&rest);
            self.note("no_majority", &rest, self.recorder.now());
        }
        self.clients_know.set(&self.disturbed);
    }

    /// Marks servers as recovered once no fault affects them and they serve again.
    fn settle(&mut self) {
        if self.disturbed.is_empty() || self.looked.elapsed() < LOOK {
            return;
        }
        self.looked = Instant::now();
        let hit = self.active.iter().flat_map(|fault| &fault.hit);
        let hit: BTreeSet<u64> = hit.copied().collect();
        let all = self.ensemble.ids();
        if all.len() - hit.len() <= all.len() / 2 {
            return;
        }
        let before = self.disturbed.len();
        let candidates: Vec<u64> = self.disturbed.difference(&hit).copied().collect();
        for id in candidates {
            if self.ensemble.role(id).is_some() && serves(self.ensemble.address(id)) {
                self.disturbed.remove(&id);
            }
        }
        if self.disturbed.len() < before {
            let now = self.recorder.now();
            for fault in self.faults.iter_mut().filter(|fault| fault.to.is_none()) {
                let mut servers = fault.servers.iter();
                if !servers.any(|id| self.disturbed.contains(id)) {
                    fault.to = Some(now);
                }
            }
            self.clients_know.set(&self.disturbed);
        }
    }

    /// Restarts servers that have exited, and checks whether each exit was expected.
    fn watch_exits(&mut self) -> io::Result<()> {
        for id in self.ensemble.ids() {
            if let Some(status) = self.ensemble.take_exit(id) {
                self.on_exit(id, status);
            }
            let mut active = self.active.iter();
            let is_held = active.any(|fault| fault.undo.down.contains(&id));
            if self.ensemble.runs(id) || is_held {
                continue;
            }
            let soon = Instant::now() + RESTART;
            if Instant::now() >= *self.restarts.entry(id).or_insert(soon) {
                self.spawn(id)?;
            }
        }
        Ok(())
    }

    fn on_exit(&mut self, id: u64, status: ExitStatus) {
        if self.ending.remove(&id) {
            if !status.success() {
                let what = format!("server {id} was asked to stop and ended with {status}");
                self.wrong.push(what);
            }
            return;
        }
        let fails = |fault: &Active| fault.undo.failing.is_some_and(|(one, _)| one == id);
        let late = self.may_fail.remove(&id);
        let is_failing =
            self.active.iter().any(fails) || late.is_some_and(|until| Instant::now() < until);
        let failed = EXIT_STORAGE.map(Some).contains(&status.code());
        self.disturb(&[id].into());
        if !is_failing || !failed {
            self.note("ended", &[id].into(), self.recorder.now());
            let faults: Vec<_> = self.active.iter().map(|fault| fault.act).collect();
            let what = format!("server {id} ended by itself with {status} during {faults:?}");
            self.wrong.push(what);
        }
    }
}

/// Returns whether a session can be opened, which requires a quorum. After its links heal, a server
/// hears nothing until its peers retransmit, and may drop its clients in the meantime.
fn serves(address: SocketAddr) -> bool {
    let open = || {
        let mut connection = Connection::dial_within(address, OPENS_WITHIN)?;
        let opened = connection.handshake(&hello(PROBE_MS))?;
        connection.send(&Request::CloseSession)?;
        Ok::<_, io::Error>(opened.is_some_and(|welcome| welcome.session_id.is_some()))
    };
    open().unwrap_or(false)
}

/// Returns all directed links.
fn links(all: &[u64]) -> impl Iterator<Item = (u64, u64)> {
    let each = all
        .iter()
        .flat_map(|from| all.iter().map(|to| (*from, *to)));
    each.filter(|(from, to)| from != to)
}
