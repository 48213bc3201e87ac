//! The operator's primitives: starting, stopping, wiping and moving machines, and monitoring them as time
//! passes. The scenarios built from them are in [`super::acts`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_server::raft::Role;
use quorate_server::system::network::Network;
use quorate_workload::{Dice, Recorder, Servers};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Plan;
use super::books::{Books, DiskId, Held};
use super::clients::Client;
use super::commits::Commits;
use super::founding::Watch;
use super::machine::{Habits, Health, Line, Machine, OwnLine};
use super::said::Said;
use super::sources::write_file;
use super::strangers::{Met, Neighbours};
use super::triggers::{Fault, Moment, POLL, Trigger};
use crate::disk::SimDisk;
use crate::network::{FIRST_CLIENT, Node, SimNetwork, Way, address_of, ways_between};
use crate::trace::Trace;

/// How often the operator checks the machines.
const LOOK: Duration = Duration::from_millis(250);
/// How often each server's status is probed.
const PROBE: Duration = Duration::from_secs(2);
/// How long a server may be out of service without logging a reason.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// Log lines from this long before an outage also count as its reason.
const LAST_WORDS: Duration = Duration::from_secs(4);
/// How long the supervisor waits before restarting a server that has exited.
const SUPERVISOR: Duration = Duration::from_secs(2);
/// How long a server may take to stop before it is killed.
const GRACE: Duration = Duration::from_secs(10);

pub struct Operator {
    pub random: SmallRng,
    pub habits: Habits,
    pub machines: Vec<Machine>,
    /// The desired membership: machine index by server ID.
    pub members: BTreeMap<u8, usize>,
    /// The members that are observers.
    pub observers: BTreeSet<u8>,
    /// Members that the operator leaves down, or with an outdated file, during a change.
    pub(super) absent: BTreeSet<usize>,
    /// Former members whose data and files are intact.
    pub(super) retired: Vec<usize>,
    pub(super) trigger: Option<Trigger>,
    /// Set while an ensemble bootstraps.
    pub(super) watch: Option<Watch>,
    /// Holds the real directories that the disks overlay, in a run that begins at an entry point.
    pub(super) scratch: Option<TempDir>,
    /// How many faults have fired at each moment.
    pub(super) fired: BTreeMap<Moment, u64>,
    /// Links that are slow in order to stretch a catch-up.
    pub(super) slow_ways: Vec<Way>,
    pub(super) neighbours: Option<Neighbours>,
    pub(super) strangers_met: Met,
    commits: Commits,
    /// Connect strings by site. The first is this ensemble's.
    pub strings: Vec<watch::Sender<Servers>>,
    /// The sites whose acknowledged writes this ensemble must have.
    pub sites: Vec<usize>,
    pub books: Books,
    /// A human-readable log of all acts.
    pub acts: Vec<String>,
    /// Mean time between two faults, in milliseconds; 0 for none.
    pub trouble_ms: u64,
    /// The running clients, as pairs of site and client number.
    pub employed: Vec<(usize, u32)>,
    /// Current and former peer addresses of this ensemble's members.
    places: BTreeSet<SocketAddr>,
    /// Connection attempts to addresses that the node should not know.
    strays: BTreeSet<(Node, SocketAddr)>,
    pub(super) network: SimNetwork,
    trace: Trace,
    said: Said,
    recorder: Recorder,
    /// The origin of all clocks.
    begun: Instant,
    next_node: Node,
    next_disk: DiskId,
    next_client: u32,
    next_probe: Instant,
    next_trouble: Instant,
    /// The end time of the current network fault, and the ways that it slows or blocks.
    trouble: Option<(Instant, Vec<Way>)>,
    restarts: Vec<(Instant, usize)>,
}

impl Operator {
    pub fn new(plan: &Plan, network: SimNetwork, trace: Trace, said: Said) -> Self {
        let now = Instant::now();
        Self {
            random: SmallRng::seed_from_u64(plan.seed),
            habits: plan.beginning.adjust(plan.habits),
            machines: Vec::new(),
            members: BTreeMap::new(),
            observers: BTreeSet::new(),
            absent: BTreeSet::new(),
            retired: Vec::new(),
            trigger: None,
            watch: None,
            scratch: (plan.beginning.is_entry_point())
                .then(|| TempDir::new().expect("a temporary directory")),
            fired: BTreeMap::new(),
            slow_ways: Vec::new(),
            neighbours: None,
            strangers_met: Met::default(),
            commits: Commits::default(),
            strings: vec![watch::Sender::default()],
            sites: vec![0],
            books: Books::new(trace.clone()),
            acts: Vec::new(),
            trouble_ms: plan.trouble_ms,
            employed: Vec::new(),
            places: BTreeSet::new(),
            strays: BTreeSet::new(),
            network,
            recorder: trace.recorder(),
            trace,
            said,
            begun: now,
            next_node: 1,
            next_disk: 0,
            next_client: 0,
            next_probe: now,
            next_trouble: now + Duration::from_secs(15),
            trouble: None,
            restarts: Vec::new(),
        }
    }

    /// Records the next step in the trace and the log of acts.
    pub fn note(&mut self, what: &str) {
        // The name of the temporary directory is not drawn from the seed.
        let what = match &self.scratch {
            Some(scratch) => what.replace(&*scratch.path().to_string_lossy(), ""),
            None => what.to_owned(),
        };
        self.trace.note(&what);
        let at = self.now_ms();
        self.acts
            .push(format!("{:>4}.{:03} s  {what}", at / 1000, at % 1000));
    }

    pub fn now_ms(&self) -> u64 {
        self.trace.now_us() / 1000
    }

    pub fn violation(&mut self, what: String) {
        self.note(&format!("VIOLATION: {what}"));
        self.trace.violation(what);
    }

    /// Creates a machine with an empty disk.
    pub fn new_machine(&mut self) -> usize {
        let number = self.machines.len();
        let (node, (disk, disk_id)) = (self.new_node(), self.new_disk());
        let machine = Machine::new(number, node, disk, disk_id, self.begun);
        self.machines.push(machine);
        number
    }

    /// Creates a machine and adds it to the desired members under a new ID.
    pub fn new_member(&mut self) -> usize {
        let machine = self.new_machine();
        let id = self.new_id();
        // An id is used again only after its former server has been decommissioned.
        self.retired.retain(|it| self.machines[*it].file.id != id);
        self.members.insert(id, machine);
        machine
    }

    pub fn new_id(&self) -> u8 {
        let last = self.members.keys().next_back();
        last.map_or(1, |last| last + 1)
    }

    /// Allocates an address that has never been used.
    fn new_node(&mut self) -> Node {
        let node = self.next_node;
        self.next_node += 1;
        assert!(node < FIRST_CLIENT, "a life has fewer addresses");
        node
    }

    fn new_disk(&mut self) -> (SimDisk, DiskId) {
        self.next_disk += 1;
        let mut disk = SimDisk::new(self.random.random(), (0, 0));
        if let Some(scratch) = &self.scratch {
            disk = disk.over(scratch.path().join(format!("disk-{}", self.next_disk)));
        }
        (disk, self.next_disk)
    }

    /// Allocates a node for the next client and returns its network interface.
    pub fn network_of_client(&mut self) -> Arc<dyn Network> {
        self.next_client += 1;
        self.network.of(FIRST_CLIENT + self.next_client)
    }

    /// Starts `count` clients with a site's connect string.
    pub fn employ(&mut self, site: usize, count: u32) {
        for _ in 0..count {
            let network = self.network_of_client();
            self.employed.push((site, self.next_client));
            let client = Client {
                number: self.next_client,
                site,
                network,
                told: self.strings[site].subscribe(),
                books: self.books.clone(),
                recorder: self.recorder.clone(),
                dice: Dice::new(self.random.random()),
            };
            tokio::spawn(client.run());
        }
    }

    /// The `server.N` lines of the desired membership.
    pub fn lines(&self) -> BTreeMap<u8, Line> {
        self.lines_of(&self.members)
    }

    pub fn lines_of(&self, members: &BTreeMap<u8, usize>) -> BTreeMap<u8, Line> {
        let line = |(id, machine): (&u8, &usize)| {
            let mut line = self.machines[*machine].line(&self.habits);
            line.observes = self.observers.contains(id);
            (*id, line)
        };
        members.iter().map(line).collect()
    }

    /// Gives the clients the connect string of the desired membership.
    pub fn tell_clients(&mut self) {
        self.tell(0, &self.members);
    }

    /// Creates a site: a connect string for `members`, and one client that uses it.
    pub fn new_site(&mut self, members: &BTreeMap<u8, usize>) -> usize {
        let site = self.new_connect_string(members);
        self.employ(site, 1);
        site
    }

    /// Creates a site without clients.
    fn new_connect_string(&mut self, members: &BTreeMap<u8, usize>) -> usize {
        let site = self.strings.len();
        self.strings.push(watch::Sender::default());
        self.tell(site, members);
        site
    }

    /// Drops a machine from the desired members. Its data stay, and it may be started again later.
    pub(super) fn retire(&mut self, machine: usize) {
        let id = self.id_of(machine).unwrap_or_default();
        self.note(&format!("server {id} is to be removed"));
        self.members.remove(&id);
        self.observers.remove(&id);
        self.retired.push(machine);
        self.tell_clients();
    }

    /// Machines that have missed a membership change.
    pub(super) fn stale(&self) -> impl Iterator<Item = usize> {
        self.absent.iter().chain(&self.retired).copied()
    }

    /// Starts the stale machines with the data and the files that they have.
    pub(super) fn start_stale(&mut self) {
        for machine in self.stale().collect::<Vec<_>>() {
            self.start(machine);
        }
    }

    pub(super) fn leads(&self, machine: usize) -> bool {
        let server = self.machines[machine].server();
        server.is_some_and(|server| server.role() == Role::Leader)
    }

    /// A member that is currently a leader, if any.
    pub(super) fn leader(&self) -> Option<usize> {
        self.members.values().copied().find(|it| self.leads(*it))
    }

    pub fn tell(&self, site: usize, members: &BTreeMap<u8, usize>) {
        let servers = members.iter();
        let servers = servers.map(|(id, it)| (u64::from(*id), self.machines[*it].client_address()));
        self.strings[site].send_replace(servers.collect());
    }

    /// A machine's server ID in the desired membership.
    pub fn id_of(&self, machine: usize) -> Option<u8> {
        let mut members = self.members.iter();
        members.find(|(_, it)| **it == machine).map(|(id, _)| *id)
    }

    /// Writes the desired configuration to a member's file.
    pub fn write_file(&mut self, machine: usize) {
        let lines = self.lines();
        if let Some(id) = self.id_of(machine) {
            self.machines[machine].write_file(id, &lines);
        }
    }

    pub fn start(&mut self, machine: usize) {
        self.restarts.retain(|(_, it)| *it != machine);
        // Check earlier connection attempts against the file that was in effect for them.
        self.judge_dialled();
        self.reclaim_address(machine);
        let it = &mut self.machines[machine];
        if it.program.is_some() {
            return;
        }
        it.is_wanted = true;
        it.disk.power_on();
        it.start(&self.habits, &self.network, &self.books, &mut self.random);
        let lines = it.file.lines.iter();
        let lines = lines.map(|(id, line)| format!("{id}={}:{}", line.host, line.peer_port));
        let lines = lines.collect::<Vec<_>>().join(" ");
        let (name, node, id) = (&it.name, it.node, it.file.id);
        let what = format!("start {name} (node {node}) as server {id} of [{lines}]");
        self.note(&what);
    }

    /// Records connection attempts to addresses that a server should not know.
    ///
    /// A server may connect to any address in its file. A server that belongs to the ensemble, by its
    /// address or by its lines, may also connect to the agreed members, because its file may lack some of
    /// them during a rolling change.
    fn judge_dialled(&mut self) {
        let members = self.members.values().map(|it| &self.machines[*it]);
        let places = members.map(|it| SocketAddr::new(address_of(it.node), it.peer_port));
        self.places.extend(places);
        let dialled = self.network.take_dialled();
        if self.habits.reconfig_enabled {
            return;
        }
        for (node, address) in dialled {
            let own = address_of(node);
            let dialler = self.machines.iter().find(|it| it.node == node);
            let Some(it) = dialler.filter(|_| address.ip() != own) else {
                continue;
            };
            let names = |address: &SocketAddr| {
                let mut lines = it.read.lines.values();
                lines.any(|line| {
                    let ports = [line.peer_port, line.client_port];
                    ports.contains(&address.port())
                        && self.network.has_meant(&line.host, address.ip())
                })
            };
            let is_member = self.places.contains(&SocketAddr::new(own, it.peer_port))
                || self.places.iter().any(names);
            let is_known = names(&address) || is_member && self.places.contains(&address);
            if !is_known {
                self.strays.insert((node, address));
            }
        }
    }

    /// Kills a server immediately.
    pub fn kill(&mut self, machine: usize) {
        let it = &mut self.machines[machine];
        if let Some(program) = it.program.take() {
            self.trace.note(&format!("end {}", it.name));
            self.network.take_down(it.node, true);
            program.kill();
        }
        it.health = Health::new(false);
    }

    /// Cuts a machine's power. Unsynced data may be lost.
    pub(super) fn cut_power(&mut self, machine: usize) {
        self.note(&format!(
            "the power of {} fails",
            self.machines[machine].name
        ));
        self.kill(machine);
        self.machines[machine].disk.cut_power();
    }

    /// Kills a server, and keeps its supervisor from starting it again.
    pub(super) fn keep_down(&mut self, machine: usize) {
        self.note(&format!("{} stays down", self.machines[machine].name));
        self.restarts.retain(|(_, it)| *it != machine);
        self.machines[machine].is_wanted = false;
        self.kill(machine);
    }

    /// Stops a server until it is explicitly restarted: gracefully, by a kill or by a power cut.
    pub async fn stop(&mut self, machine: usize) {
        self.restarts.retain(|(_, it)| *it != machine);
        let it = &mut self.machines[machine];
        it.is_wanted = false;
        let Some(program) = &mut it.program else {
            return;
        };
        if self.random.random_bool(0.7) {
            program.stop();
            self.note(&format!("stop {}", self.machines[machine].name));
            self.until(GRACE, |it| it.machines[machine].program.is_none())
                .await;
        } else if self.random.random_bool(0.7) {
            self.note(&format!("kill {}", self.machines[machine].name));
        } else {
            self.cut_power(machine);
        }
        self.kill(machine);
    }

    pub async fn stop_these(&mut self, machines: &[usize]) {
        for machine in machines {
            self.stop(*machine).await;
        }
    }

    /// Gives a stopped machine an empty disk.
    pub fn wipe(&mut self, machine: usize) {
        let disk = self.new_disk();
        let it = &mut self.machines[machine];
        (it.disk, it.disk_id) = disk;
        let what = format!("{} has an empty disk", it.name);
        self.note(&what);
    }

    /// Gives a stopped machine a new disk with the files of `copy`.
    pub fn put_back(&mut self, machine: usize, copy: &Copy) {
        self.wipe(machine);
        let it = &self.machines[machine];
        let root = it.disk.root().unwrap_or(Path::new("/"));
        for (path, contents) in &copy.files {
            it.disk.memory().plant(&root.join(path), contents);
        }
        for (path, contents) in &copy.real_files {
            write_file(&root.join(path), contents).expect("the temporary directory is writable");
        }
        self.books.copy(copy.held, it.disk_id);
        self.note(&format!(
            "{} has files of {}",
            self.machines[machine].name, copy.of
        ));
    }

    /// Copies all files of a machine, whether its server runs or not.
    pub fn copy(&self, machine: usize) -> Copy {
        let it = &self.machines[machine];
        let relative = |(path, contents): (PathBuf, Vec<u8>)| {
            let path = path.strip_prefix(it.disk.root().unwrap_or(Path::new("/")));
            (path.expect("a file is on its disk").to_owned(), contents)
        };
        let real_files = it.disk.root().map_or(Ok(Vec::new()), files_below);
        let real_files = real_files.expect("the temporary directory is readable");
        Copy {
            of: it.name.clone(),
            files: it.disk.memory().image().into_iter().map(relative).collect(),
            real_files: real_files.into_iter().map(relative).collect(),
            held: self.books.held(it.disk_id),
        }
    }

    /// Gives a stopped machine a new address or new ports.
    pub fn move_machine(&mut self, machine: usize) {
        self.judge_dialled();
        let changes_port = self.random.random_bool(0.2);
        let node = self.new_node();
        let it = &mut self.machines[machine];
        if changes_port {
            it.peer_port += 10;
            it.client_port += 10;
        } else {
            it.node = node;
        }
        self.network.set_name(&it.name, it.node);
        let what = format!("{} is at node {}:{}", it.name, it.node, it.peer_port);
        self.note(&what);
    }

    /// Picks a random form of host name for the machine's own `server.N` line.
    pub fn rename_own_line(&mut self, machine: usize) {
        let form = OwnLine::ALL.choose(&mut self.random).copied();
        self.machines[machine].own_line = form.unwrap_or(OwnLine::Same);
    }

    /// The voters' machines by server ID.
    pub fn voters(&self) -> BTreeMap<u8, usize> {
        let mut voters = self.members.clone();
        voters.retain(|id, _| !self.observers.contains(id));
        voters
    }

    /// The members that are not absent.
    pub(super) fn present(&self) -> impl Iterator<Item = &usize> {
        self.members.values().filter(|it| !self.absent.contains(it))
    }

    /// The members that are not absent, in random order.
    pub fn shuffled(&mut self) -> Vec<usize> {
        let mut order: Vec<usize> = self.present().copied().collect();
        order.shuffle(&mut self.random);
        order
    }

    /// Whether all of `machines` are serving.
    pub fn serve<'a>(&self, machines: impl IntoIterator<Item = &'a usize>) -> bool {
        let mut machines = machines.into_iter();
        machines.all(|it| self.machines[*it].serves())
    }

    pub fn is_well(&self) -> bool {
        self.trouble.is_none() && self.serve(self.present())
    }

    /// Waits up to `within` for all members to serve, and returns whether they do.
    pub async fn until_well(&mut self, within: Duration) -> bool {
        self.until(within, Self::is_well).await
    }

    /// Waits up to `within` for `is_so` to hold, and returns whether it does.
    pub async fn until(&mut self, within: Duration, is_so: impl Fn(&Self) -> bool) -> bool {
        let until = Instant::now() + within;
        while !is_so(self) {
            if Instant::now() >= until {
                return false;
            }
            self.wait(LOOK).await;
        }
        true
    }

    /// Waits for a random time of up to `seconds`.
    pub async fn pause(&mut self, seconds: u64) {
        let ms = self.random.random_range(0..=seconds * 1000);
        self.wait(Duration::from_millis(ms)).await;
    }

    /// Waits for `span` while monitoring the machines.
    pub async fn wait(&mut self, span: Duration) {
        let until = Instant::now() + span;
        loop {
            self.look();
            let now = Instant::now();
            if now >= until {
                return;
            }
            self.sleep_until(until.min(now + LOOK)).await;
        }
    }

    /// Sleeps, and fires the armed fault if its moment comes meanwhile.
    async fn sleep_until(&mut self, until: Instant) {
        let is_armed =
            |it: &Self| it.trigger.is_some() || it.watch.as_ref().is_some_and(Watch::is_armed);
        while is_armed(self) && Instant::now() < until {
            let next = until.min(Instant::now() + POLL);
            tokio::time::timeout_at(next, self.books.joint_applied())
                .await
                .ok();
            self.pull_trigger();
            self.watch_founding();
        }
        tokio::time::sleep_until(until).await;
    }

    /// Checks the log of a machine against what its ensemble has committed. Copies are exempt: they diverge.
    fn check_commits(&mut self, machine: usize) {
        let it = &mut self.machines[machine];
        if let Some(server) = it.server()
            && !it.is_unsafe
            && !self.books.is_trial(it.disk_id)
            && let Err(what) = self.commits.observe(it.read.id, &server)
        {
            it.is_unsafe = true;
            self.violation(what);
        }
    }

    fn look(&mut self) {
        let now = Instant::now();
        self.judge_dialled();
        self.watch_founding();
        for machine in 0..self.machines.len() {
            let it = &self.machines[machine];
            if it.program.is_some() && !it.disk.has_power() {
                self.fire(Moment::DiskWrite, Fault::PowerCutOfSubject, machine);
            }
            self.check_commits(machine);
            self.bury(machine);
        }
        let due = self.restarts.extract_if(.., |(at, _)| *at <= now);
        for (_, machine) in due.collect::<Vec<_>>() {
            self.start(machine);
        }
        if now >= self.next_probe {
            self.next_probe = now + PROBE;
            self.machines.iter_mut().for_each(Machine::probe);
        }
        for machine in 0..self.machines.len() {
            self.expect_a_reason(machine);
        }
        self.make_trouble(now);
        self.move_neighbours(now);
    }

    /// Handles a server's exit, and schedules a restart if it should be running.
    fn bury(&mut self, machine: usize) {
        let it = &self.machines[machine];
        let Some(exit) = it.program.as_ref().and_then(|program| program.exited()) else {
            return;
        };
        let (name, is_wanted) = (it.name.clone(), it.is_wanted);
        let mut pause = SUPERVISOR;
        if let Err(exit) = exit {
            self.note(&format!("{name} has ended: {}", exit.why));
            pause *= 4;
            // The message must state what went wrong and what to do.
            let is_advice = exit.why.contains(": ") || exit.why.contains("; ");
            if !exit.is_refusal || !is_advice {
                self.violation(format!("{name} has ended without a reason: {}", exit.why));
            }
        }
        self.kill(machine);
        if is_wanted {
            self.restarts.push((Instant::now() + pause, machine));
        }
    }

    /// Checks that a running server that does not serve has logged why.
    fn expect_a_reason(&mut self, machine: usize) {
        let it = &mut self.machines[machine];
        let health = it.health;
        let is_silent = !health.serves && health.since.elapsed() > SILENCE_MAX;
        if it.program.is_none() || it.is_reported || !is_silent {
            return;
        }
        it.is_reported = true;
        let since = (health.since - LAST_WORDS).max(it.starts_at);
        let said = self.said.since(it.seed, since);
        let name = it.name.clone();
        match said.iter().rev().find(|line| line.may_tell_why()) {
            Some(line) => self.note(&format!("{name} does not serve: {}", line.text)),
            None => {
                let last = said.last().map_or("nothing", |line| line.text.as_str());
                self.violation(format!(
                    "{name} does not serve and does not say why; it said: {last}"
                ));
            }
        }
    }

    /// Whether a server has logged a line containing `text` since it started.
    pub fn has_said(&self, machine: usize, text: &str) -> bool {
        let it = &self.machines[machine];
        let said = self.said.since(it.seed, it.starts_at);
        said.iter().any(|line| line.text.contains(text))
    }

    fn make_trouble(&mut self, now: Instant) {
        if self
            .trouble
            .as_ref()
            .is_some_and(|(until, _)| *until <= now)
        {
            self.end_trouble();
        }
        if self.trouble_ms == 0 || now < self.next_trouble {
            return;
        }
        let pause = self.trouble_ms / 2..=self.trouble_ms * 2;
        self.next_trouble = now + Duration::from_millis(self.random.random_range(pause));
        let members: Vec<usize> = self.members.values().copied().collect();
        let runs = |machine: &usize| self.machines[*machine].program.is_some();
        let running: Vec<usize> = members.iter().copied().filter(runs).collect();
        let victim = members.choose(&mut self.random).copied();
        let Some(victim) = victim.filter(|it| running.contains(it) && self.trouble.is_none())
        else {
            return;
        };
        let name = self.machines[victim].name.clone();
        let ways = self.ways(victim);
        let until = now + Duration::from_millis(self.random.random_range(500..8_000));
        match self.random.random_range(0..6) {
            0 | 1 => {
                self.note(&format!("trouble: {name} is killed"));
                self.kill(victim);
                self.start_later(victim);
            }
            2 => {
                self.note(&format!("trouble: {name} is cut off from the others"));
                self.network.block(&ways);
                self.trouble = Some((until, ways));
            }
            3 => {
                self.note(&format!("trouble: {name} is slow"));
                let by = Duration::from_millis(self.random.random_range(20..400));
                self.network.slow_down(&ways, Some(by));
                self.trouble = Some((until, ways));
            }
            who => {
                for machine in if who == 4 { vec![victim] } else { running } {
                    self.cut_power(machine);
                    self.start_later(machine);
                }
            }
        }
    }

    /// Schedules a restart as a supervisor would, if the server should be running.
    pub(super) fn start_later(&mut self, machine: usize) {
        if self.machines[machine].is_wanted {
            let at = Instant::now() + SUPERVISOR;
            self.restarts.push((at, machine));
        }
    }

    /// Partitions a machine from all others until [`Operator::end_trouble`].
    pub fn cut_off(&mut self, machine: usize) {
        self.partition(&[machine], Duration::from_secs(3600));
    }

    /// Partitions the machines of `side` from all others. Clients still reach both sides.
    pub(super) fn partition(&mut self, side: &[usize], span: Duration) {
        self.end_trouble();
        let nodes: Vec<Node> = side.iter().map(|it| self.machines[*it].node).collect();
        let mut ways: Vec<Way> = side.iter().flat_map(|it| self.ways(*it)).collect();
        ways.retain(|(from, to)| !nodes.contains(from) || !nodes.contains(to));
        self.network.block(&ways);
        let names: Vec<&String> = side.iter().map(|it| &self.machines[*it].name).collect();
        self.note(&format!("{names:?} are partitioned from the others"));
        self.trouble = Some((Instant::now() + span, ways));
    }

    /// The ways between a machine and all others, in both directions.
    fn ways(&self, machine: usize) -> Vec<Way> {
        let all = self.machines.iter().map(|it| it.node);
        ways_between(self.machines[machine].node, all)
    }

    /// Ends the current network fault.
    pub fn end_trouble(&mut self) {
        if let Some((_, ways)) = self.trouble.take() {
            self.network.unblock(|way| ways.contains(way));
            self.network.slow_down(&ways, None);
        }
    }

    /// Runs the final checks and records their violations.
    pub fn judge(&mut self) {
        for (node, address) in std::mem::take(&mut self.strays) {
            self.violation(format!(
                "the server at node {node} has dialled {address}, which no line names"
            ));
        }
        self.books.judge(self.strings.len());
        let complaints = self.recorder.complaints().into_iter();
        complaints.for_each(|what| self.trace.violation(what));
    }
}

fn files_below(directory: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        match path.is_dir() {
            true => files.extend(files_below(&path)?),
            // The fence against ZooKeeper, which may also be a plain file.
            false if path.is_symlink() => files.push((path, Vec::new())),
            false => files.push((path.clone(), fs::read(path)?)),
        }
    }
    Ok(files)
}

/// The files of a machine at some moment.
pub struct Copy {
    of: String,
    /// File contents by path relative to the disk's root.
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The files in the real directory that the disk overlays.
    real_files: BTreeMap<PathBuf, Vec<u8>>,
    /// The old contents of the disk.
    pub held: Held,
}
