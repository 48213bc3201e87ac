//! Operators among the faults: lives of small ensembles, whose servers are restarted with changed lines,
//! moved, wiped, copied, put back and recovered, in any order and while clients work.
//!
//! Whatever is done, this must hold: clients with one connect string are never served from two histories
//! at a time; what was acknowledged is there, unless a majority of the disks that held it was destroyed or
//! left behind; a server that does not serve says why; nobody connects to where no line points. And at the
//! end, with the same lines everywhere, all serve.
//!
//! [`run_plan`] is one life. As with all simulations, its seed decides everything.

pub mod acts;
pub mod books;
pub mod clients;
pub mod machine;
pub mod operator;
pub mod said;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_state::State;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

pub use self::acts::Act;
use self::machine::Habits;
use self::operator::Operator;
use self::said::Said;
use crate::etcd;
use crate::network::{SimNetwork, Weather};
use crate::plan::{has_etcd, one_of};
use crate::trace::Trace;
use crate::verdict::{Verdict, play};

/// How long servers may take to serve once all is well and all have the same lines.
const END: Duration = Duration::from_secs(90);
/// How long clients work undisturbed before the last look.
const LAST_WRITES: Duration = Duration::from_secs(5);
/// Within that each of them has to have written something.
const LAST_WRITES_MAX: Duration = Duration::from_secs(40);
/// How long the servers may take to have the same.
const AGREEMENT: Duration = Duration::from_secs(20);

quorate_checker::listed! {
    /// How an ensemble begins.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Beginning {
        /// One server, which may become several.
        One,
        /// Three blank ones together.
        Three,
        /// Three that each ran alone are given the same lines.
        ThreeAlone,
    }
}

/// A life, as its seed draws it.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub beginning: Beginning,
    /// How many acts.
    pub acts: usize,
    /// Of which kinds.
    pub kinds: Vec<Act>,
    pub habits: Habits,
    /// Mean time between other faults, in milliseconds; 0 for none.
    pub trouble_ms: u64,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed ^ 0x6a09_e667_f3bc_c908);
        let beginning = match random.random_range(0..10) {
            0..3 => Beginning::One,
            3 => Beginning::ThreeAlone,
            _ => Beginning::Three,
        };
        let reconfig_enabled = beginning == Beginning::Three && random.random_bool(0.15);
        let snapshot_entries = one_of(&mut random, &[20, 100, 1_000_000]);
        let trouble_ms = one_of(&mut random, &[0, 20_000, 40_000]);
        Self {
            seed,
            beginning,
            acts: random.random_range(2..=5),
            kinds: Act::ALL.to_vec(),
            habits: Habits {
                snapshot_entries,
                heartbeat_ms: 200,
                tick_ms: 2000,
                standalone_enabled: random.random_bool(0.8),
                reconfig_enabled,
                has_names: random.random_bool(0.5),
                has_etcd: has_etcd(seed),
            },
            trouble_ms,
        }
    }

    /// Lets it begin in another way.
    pub fn begin_with(&mut self, beginning: Beginning) {
        self.beginning = beginning;
        self.habits.reconfig_enabled &= beginning == Beginning::Three;
    }
}

/// What was seen in a life.
#[derive(Debug)]
pub struct Seen {
    /// All acts, line by line.
    pub story: Vec<String>,
    pub acts: BTreeMap<Act, u64>,
    pub acknowledged: u64,
    pub applied: u64,
    pub etcd: etcd::Counts,
}

/// Lives a life.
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
    let weather = Weather {
        latency_ms: (0, 2),
        loss: 0.0,
    };
    let network = SimNetwork::new(plan.seed, weather, trace.clone());
    let delivering = tokio::spawn(network.clone().run());
    let mut operator = Operator::new(&plan, network, trace, said);
    operator.note(&format!(
        "{:?}, {:?}, trouble every {} ms",
        plan.beginning, plan.habits, plan.trouble_ms
    ));
    operator.begin(plan.beginning).await;
    let (ledger, told) = (
        operator.books.ledger.clone(),
        operator.strings[0].subscribe(),
    );
    let count = etcd::CLIENTS * u32::from(plan.habits.has_etcd);
    let networks = (0..count).map(|_| operator.network_of_client());
    let _of_etcd = etcd::Clients::start(networks, &told, &ledger, plan.seed);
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
        story: operator.acts,
        acts,
        acknowledged,
        applied,
        etcd: ledger.judge(),
    }
}

impl Operator {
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
                // As without any line.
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

    /// Three servers have each been started alone, and written to. Then all files name all three. That is a
    /// mistake: whose data is to be kept? The operator decides.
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

    /// Makes the lines equal and everything well, and looks whether it is.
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

    /// Clients of this ensemble that have written nothing since.
    fn idle(&self, since_ms: u64) -> Vec<u32> {
        let busy = self.books.writers_since(since_ms);
        let employed = self.employed.iter();
        employed
            .filter(|(site, client)| *site == 0 && !busy.contains(client))
            .map(|(_, client)| *client)
            .collect()
    }

    /// From now on no client finds a server.
    fn stop_writing(&self) {
        for site in 0..self.strings.len() {
            self.tell(site, &BTreeMap::new());
        }
    }

    /// Whether the servers that serve are one ensemble, and have what was acknowledged.
    async fn compare(&mut self) {
        self.stop_writing();
        let owed = self.books.owed(&self.sites);
        self.until(AGREEMENT, |it| it.problem(&owed).is_none())
            .await;
        if let Some(what) = self.problem(&owed) {
            self.violation(what);
        }
    }

    /// The first disagreement that is left.
    fn problem(&self, owed: &[books::Acknowledged]) -> Option<String> {
        let to_vote = self.voters();
        let ids = to_vote.keys().map(|id| u64::from(*id));
        for machine in self.members.values() {
            let it = &self.machines[*machine];
            let Some(server) = it.server().filter(|_| it.serves()) else {
                continue;
            };
            let has = |state: &State, path: &str| state.node_acl(path).is_some();
            let missing: Vec<&books::Acknowledged> = server.inspect(|state| {
                let owed = owed.iter();
                owed.filter(|write| !has(state, &write.path)).collect()
            });
            if let (Some(first), Some(last)) = (missing.first(), missing.last()) {
                return Some(format!(
                    "{} lacks {} acknowledged writes, from {} (server {}, {} ms) to {} (server {}, {} ms)",
                    it.name,
                    missing.len(),
                    first.path,
                    first.server,
                    first.at_ms,
                    last.path,
                    last.server,
                    last.at_ms,
                ));
            }
            let voters = server.voters();
            if voters
                .as_ref()
                .is_none_or(|voters| !voters.iter().copied().eq(ids.clone()))
            {
                return Some(format!(
                    "{} says that {voters:?} vote, and its lines name {:?}",
                    it.name,
                    to_vote.keys()
                ));
            }
        }
        None
    }
}
