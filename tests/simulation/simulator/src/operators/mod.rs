//! Simulates operator actions as faults. The servers of a small ensemble are restarted with changed
//! `server.N` lines, moved, wiped, copied, restored and recovered, in any order and under client load. One
//! such run is called a life.
//!
//! These invariants must always hold:
//!
//! - Clients with the same connect string are never served from two histories concurrently.
//! - An acknowledged write survives unless a majority of the disks that held it was destroyed or abandoned.
//! - A server that does not serve logs why.
//! - No server connects to an address that no line lists.
//!
//! At the end all files have the same lines. All servers must then serve, and the voters and
//! `/zookeeper/config` must match the desired members and stay unchanged. [`commits`] checks the logs
//! throughout, and [`triggers`] times faults against protocol events. Many runs [begin](Beginning) with a
//! migration, a restore or another entry point, whose bootstrap ([`founding`]) has its own faults and
//! checks.
//!
//! [`run_plan`] executes one run. As in all simulations, the seed determines everything.

pub mod acts;
mod beginnings;
pub mod books;
mod changes;
pub mod clients;
pub mod commits;
pub mod founding;
mod launcher;
pub mod machine;
mod member_calls;
pub mod operator;
mod past;
pub mod said;
mod sources;
mod strangers;
pub mod triggers;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_server::Server;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub use self::acts::Act;
pub use self::beginnings::Beginning;
use self::books::Change;
use self::founding::Founding;
use self::machine::Habits;
use self::operator::Operator;
use self::said::Said;
pub use self::strangers::{Kin, Met};
pub use self::triggers::Moment;
use self::triggers::members_of;
use crate::etcd;
use crate::network::{SimNetwork, Weather};
use crate::plan::{has_etcd, one_of};
use crate::trace::Trace;
use crate::verdict::{Verdict, play};

/// How long servers may take to serve once faults have ended and all files have the same lines.
const END: Duration = Duration::from_secs(90);
/// How long clients run without faults before the final checks.
const LAST_WRITES: Duration = Duration::from_secs(5);
/// The additional time within which every client must complete a write.
const LAST_WRITES_MAX: Duration = Duration::from_secs(40);
/// How long the servers may take to converge.
const AGREEMENT: Duration = Duration::from_secs(20);
/// How long the final membership must stay unchanged. It exceeds the leader's longest polling interval.
const STABLE: Duration = Duration::from_secs(12);
/// The size of a ballast znode. Three fill one append request, or a connection's window.
const BALLAST_BYTES: usize = 100 << 10;

/// The kinds of neighbouring ensemble, repeated by weight. Only unrelated ones run during the beginning.
const NEIGHBOURS: [Kin; 5] = [
    Kin::Unrelated,
    Kin::Unrelated,
    Kin::Restored,
    Kin::Restored,
    Kin::Recovered,
];

/// The parameters of a run, drawn from its seed.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub beginning: Beginning,
    /// Applies if the beginning is an [entry point](Beginning::ENTRY_POINTS).
    pub founding: Founding,
    /// The number of acts.
    pub acts: usize,
    /// The acts to choose from.
    pub kinds: Vec<Act>,
    /// Server settings. The beginning overrides some of them.
    pub habits: Habits,
    /// Mean time between other faults, in milliseconds; 0 for none.
    pub trouble_ms: u64,
    /// Large znodes that are created first, so that a catch-up takes several round trips.
    pub ballast: usize,
    /// Another ensemble that accepts and opens connections at the members' addresses at random moments. If
    /// it is a copy, it is made after the beginning.
    pub neighbours: Option<Kin>,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed ^ 0x6a09_e667_f3bc_c908);
        let beginning = match random.random_range(0..10) {
            0..3 => Beginning::One,
            3 => Beginning::ThreeAlone,
            _ => Beginning::Three,
        };
        let reconfig_enabled = beginning == Beginning::Three && random.random_bool(0.25);
        let snapshot_entries = one_of(&mut random, &[20, 100, 1_000_000, 1_000_000]);
        let trouble_ms = one_of(&mut random, &[0, 20_000, 40_000]);
        let kinds = match random.random_bool(0.4) {
            true => Act::MEMBERSHIP.to_vec(),
            false => Act::ALL.to_vec(),
        };
        // Every snapshot contains the ballast, so frequent snapshots get none.
        let ballast = match snapshot_entries {
            20 => 0,
            100 => one_of(&mut random, &[0, 4]),
            _ => one_of(&mut random, &[0, 8, 8, 8]),
        };
        let mut of_founding = SmallRng::seed_from_u64(seed ^ 0xbb67_ae85_84ca_a73b);
        let entry_point = one_of(&mut of_founding, Beginning::ENTRY_POINTS);
        Self {
            seed,
            beginning: one_of(&mut of_founding, &[beginning, entry_point]),
            founding: Founding::draw(&mut of_founding),
            acts: random.random_range(2..=5),
            kinds,
            ballast,
            habits: Habits {
                snapshot_entries,
                heartbeat_ms: 200,
                tick_ms: 2000,
                standalone_enabled: random.random_bool(0.8),
                reconfig_enabled,
                has_names: random.random_bool(0.5),
                has_etcd: has_etcd(seed),
                has_etcd_flags: false,
                autocreate: of_founding.random_bool(0.5),
            },
            trouble_ms,
            neighbours: (of_founding.random_bool(0.25))
                .then(|| one_of(&mut of_founding, &NEIGHBOURS)),
        }
    }

    /// Turns the plan into a short run that begins at an entry point. Consecutive seeds cycle through the
    /// entry points.
    pub fn focus_on_founding(&mut self) {
        let entry_points = Beginning::ENTRY_POINTS;
        let turn = usize::try_from(self.seed % entry_points.len() as u64).unwrap_or_default();
        (self.beginning, self.acts, self.ballast) = (entry_points[turn], 1, 0);
    }

    /// Overrides how the run begins.
    pub fn begin_with(&mut self, beginning: Beginning) {
        self.beginning = beginning;
    }
}

/// The observations from one run.
#[derive(Debug)]
pub struct Seen {
    pub beginning: Beginning,
    /// All acts, line by line.
    pub story: Vec<String>,
    pub acts: BTreeMap<Act, u64>,
    /// How many faults fired at each moment.
    pub fired: BTreeMap<Moment, u64>,
    pub strangers: Met,
    pub acknowledged: u64,
    pub applied: u64,
    pub etcd: etcd::Counts,
}

/// Executes one run and returns its verdict.
pub fn run_plan(plan: Plan) -> Verdict<Seen> {
    let said = Said::default();
    let hears = said.clone();
    said.listen(|| {
        play(plan.seed, false, async move |trace| {
            live(plan, trace, hears).await
        })
    })
}

async fn live(plan: Plan, trace: Trace, said: Said) -> Seen {
    trace.note(&format!("{plan:?}"));
    if plan.beginning.is_from_etcd() {
        // The reader of etcd's files draws the store's token secret from the operating system.
        trace.ignore_payloads();
    }
    let weather = Weather {
        latency_ms: (0, 2),
        loss: 0.0,
    };
    let network = SimNetwork::new(plan.seed, weather, trace.clone());
    let delivering = tokio::spawn(network.clone().run());
    let mut operator = Operator::new(&plan, network, trace, said);
    operator.note(&format!(
        "{:?}, {:?}, trouble every {} ms",
        plan.beginning, operator.habits, plan.trouble_ms
    ));
    let ledger = operator.books.ledger.clone();
    let neighbours = match plan.beginning.is_entry_point() {
        true => plan.founding.servers.max(3),
        false => 3,
    };
    if plan.neighbours == Some(Kin::Unrelated) {
        operator.start_neighbours(Kin::Unrelated, neighbours).await;
    }
    let mut etcd_clients = None;
    if plan.beginning.is_entry_point() {
        etcd_clients = Some(operator.employ_etcd_clients(plan.seed));
        operator.enter(plan.beginning, &plan.founding).await;
    } else {
        operator.begin(plan.beginning).await;
    }
    for number in 0..plan.ballast {
        let path = format!("/ballast-{number}");
        operator
            .write_once(0, Change::Create, &path, BALLAST_BYTES)
            .await;
    }
    let _etcd_clients = etcd_clients.unwrap_or_else(|| operator.employ_etcd_clients(plan.seed));
    if let Some(kin) = plan.neighbours.filter(|it| *it != Kin::Unrelated) {
        let trouble_ms = operator.trouble_ms;
        if operator.is_safe().await {
            operator.start_neighbours(kin, neighbours).await;
        }
        operator.trouble_ms = trouble_ms;
    }
    let mut acts = BTreeMap::new();
    for _ in 0..plan.acts {
        if let Some(act) = operator.act(&plan.kinds).await {
            *acts.entry(act).or_default() += 1;
        }
        operator.pause(8).await;
    }
    operator.end().await;
    delivering.abort();
    operator.judge();
    let (acknowledged, applied) = operator.books.counts();
    Seen {
        beginning: plan.beginning,
        story: operator.acts,
        acts,
        fired: operator.fired,
        strangers: operator.strangers_met,
        acknowledged,
        applied,
        etcd: ledger.judge(),
    }
}

impl Operator {
    /// Starts clients of the etcd API, if the servers have it.
    fn employ_etcd_clients(&mut self, seed: u64) -> etcd::Clients {
        let (ledger, told) = (self.books.ledger.clone(), self.strings[0].subscribe());
        let count = etcd::CLIENTS * u32::from(self.habits.has_etcd);
        let networks = (0..count).map(|_| self.network_of_client());
        etcd::Clients::start(networks, &told, &ledger, seed)
    }

    async fn begin(&mut self, beginning: Beginning) {
        if beginning == Beginning::ThreeAlone {
            return self.begin_with_three_alone().await;
        }
        let count = if beginning == Beginning::One { 1 } else { 3 };
        for _ in 0..count {
            self.new_member();
        }
        self.tell_clients();
        self.employ(0, 4);
        for machine in self.shuffled() {
            self.write_file(machine);
            if count == 1 && self.habits.standalone_enabled && self.random.random_bool(0.5) {
                // A standalone server needs no `server.N` line.
                self.machines[machine].file.lines.clear();
            }
            self.start(machine);
            self.pause(3).await;
        }
        if !self.until_well(END).await {
            self.violation("a new ensemble does not serve".to_owned());
        }
        self.pause(10).await;
    }

    /// Starts three standalone servers, writes to each, then lists all three in every file. This is an
    /// operator error, which the operator resolves by choosing whose data to keep.
    async fn begin_with_three_alone(&mut self) {
        for _ in 0..3 {
            let id = self.new_id();
            let machine = self.new_member();
            let alone = BTreeMap::from([(id, machine)]);
            let lines = self.lines_of(&alone);
            self.machines[machine].write_file(id, &lines);
            let site = self.new_site(&alone);
            self.sites.push(site);
            self.start(machine);
        }
        self.until_well(END).await;
        self.pause(20).await;
        self.stop_writing();
        let order = self.shuffled();
        self.stop_these(&order).await;
        self.tell_clients();
        self.employ(0, 4);
        self.note("-- three that ran alone get the same lines");
        for machine in self.shuffled() {
            self.write_file(machine);
            self.start(machine);
            self.pause(5).await;
        }
        self.wait(Duration::from_secs(30)).await;
        let order = self.shuffled();
        let chosen = order[0];
        let name = &self.machines[chosen].name;
        self.note(&format!("-- the data of {name} is kept"));
        self.stop_these(&order).await;
        self.books.go_on_from(self.machines[chosen].disk_id);
        for machine in &order[1..] {
            self.wipe(*machine);
        }
        // Two of them may have become an ensemble, and clients may have seen later zxids.
        self.recover(chosen);
        for machine in self.shuffled() {
            self.start(machine);
            self.pause(3).await;
        }
        self.until_well(END).await;
    }

    /// Ends all faults, gives every member the same lines, and checks that the ensemble recovers.
    async fn end(&mut self) {
        self.note("-- the end: the same lines everywhere");
        self.trouble_ms = 0;
        self.end_trouble();
        for machine in self.shuffled() {
            self.write_file(machine);
            let it = &self.machines[machine];
            if it.program.is_none() || it.read != it.file {
                self.stop(machine).await;
                self.start(machine);
                self.wait(Duration::from_secs(1)).await;
            }
        }
        self.tell_clients();
        if !self.until_well(END).await {
            let members = self.members.values().map(|it| &self.machines[*it]);
            let down = members.filter(|it| !it.serves()).map(|it| &it.name);
            let down: Vec<&String> = down.collect();
            let what = format!("all have the same lines, and {down:?} do not serve");
            self.violation(what);
        }
        let begun_ms = self.now_ms();
        self.wait(LAST_WRITES).await;
        let is_over = |it: &Self| !it.is_well() || it.idle(begun_ms).is_empty();
        self.until(LAST_WRITES_MAX, is_over).await;
        let idle = self.idle(begun_ms);
        if self.is_well() && !idle.is_empty() {
            self.violation(format!("all servers serve, but not the clients {idle:?}"));
        }
        self.compare().await;
    }

    /// The clients of this ensemble that have completed no write since `since_ms`.
    fn idle(&self, since_ms: u64) -> Vec<u32> {
        let busy = self.books.writers_since(since_ms);
        let employed = self.employed.iter();
        employed
            .filter(|(site, client)| *site == 0 && !busy.contains(client))
            .map(|(_, client)| *client)
            .collect()
    }

    /// Empties all connect strings, so that no client can find a server.
    fn stop_writing(&self) {
        for site in 0..self.strings.len() {
            self.tell(site, &BTreeMap::new());
        }
    }

    /// Checks that the serving members form one ensemble and have all acknowledged writes.
    async fn compare(&mut self) {
        self.stop_writing();
        let owed = self.books.owed(&self.sites);
        self.until(AGREEMENT, |it| it.problem(&owed).is_none())
            .await;
        if let Some(what) = self.problem(&owed) {
            return self.violation(what);
        }
        let choice = self.now_ms();
        let wrong = self
            .present()
            .find_map(|it| past::check(&self.machines[*it], &self.books, choice).err());
        if let Some(what) = wrong {
            return self.violation(what);
        }
        let is_stable =
            |it: &Self| Duration::from_millis(it.now_ms() - it.books.reconfigured_ms()) >= STABLE;
        if !self.until(STABLE * 3, is_stable).await {
            self.violation("the leader keeps rewriting the membership".to_owned());
        } else if let Some(what) = self.problem(&owed) {
            self.violation(format!("the members had converged, and now {what}"));
        }
    }

    /// Whether the members that are not absent serve, and all of them have the desired membership.
    fn has_converged(&self) -> bool {
        let agrees = |it: &usize| {
            let server = self.machines[*it].server();
            server.is_some_and(|server| self.difference(&server).is_none())
        };
        self.is_well() && self.present().all(agrees)
    }

    /// How a server's membership or its `/zookeeper/config` differs from the desired members.
    fn difference(&self, server: &Server) -> Option<String> {
        let members = self.members.keys();
        let desired: Vec<(u64, bool)> = members
            .map(|id| (u64::from(*id), !self.observers.contains(id)))
            .collect();
        let (voters, actual) = (server.voters(), members_of(server));
        if voters.is_none() || actual != desired {
            return Some(format!(
                "has the members {actual:?} and the committed voters {voters:?} instead of {desired:?}"
            ));
        }
        let text = server.inspect(|state| Some(state.configuration()?.0.to_vec()));
        let text = String::from_utf8(text.unwrap_or_default()).unwrap_or_default();
        let lines = text.lines().filter_map(|line| {
            let (id, address) = line.strip_prefix("server.")?.split_once('=')?;
            Some((id.parse().ok()?, !address.contains(":observer")))
        });
        let listed: Vec<(u64, bool)> = lines.collect();
        // As in ZooKeeper, a standalone server lists no members.
        let is_standalone = listed.is_empty() && desired.len() == 1;
        (listed != desired && !is_standalone)
            .then(|| format!("lists {listed:?} in /zookeeper/config instead of {desired:?}"))
    }

    /// Describes the first missing write or membership difference, if any.
    fn problem(&self, owed: &[books::Acknowledged]) -> Option<String> {
        for machine in self.members.values() {
            let it = &self.machines[*machine];
            let Some(server) = it.server().filter(|_| it.serves()) else {
                continue;
            };
            let missing: Vec<&books::Acknowledged> = server.inspect(|state| {
                let owed = owed.iter().filter(|write| !self.books.is_superseded(write));
                owed.filter(|write| !write.is_in(state)).collect()
            });
            if let (Some(first), Some(last)) = (missing.first(), missing.last()) {
                return Some(format!(
                    "{} lacks {} acknowledged writes, from {:?} {} (server {}, {} ms) to {:?} {} (server {}, {} ms)",
                    it.name,
                    missing.len(),
                    first.change,
                    first.path,
                    first.server,
                    first.at_ms,
                    last.change,
                    last.path,
                    last.server,
                    last.at_ms,
                ));
            }
            if let Some(difference) = self.difference(&server) {
                return Some(format!("{} {difference}", it.name));
            }
        }
        None
    }
}
