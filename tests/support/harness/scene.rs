//! One ensemble, its clients and what is done to them, from the first start to the verdict.
#![expect(
    clippy::unwrap_used,
    reason = "a test fails where a server does not do what it is told"
)]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use quorate_checker::history::Fault;
use quorate_checker::{History, Tally, Thresholds, check};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::ensemble::{Ensemble, PATIENCE};
use crate::faults::Weather;
use crate::recording::{Behaviour, Clients, Clock};
use crate::server::Product;
use crate::this_test::{self, say};

/// Of clients that stay with what they have; longer than any fault lasts.
const STEADY: Duration = Duration::from_secs(40);
/// Of clients that move, and leave sessions to expire: what they leave has to be waited for.
pub const RESTLESS: Duration = Duration::from_secs(3);
/// How many clients move.
const RESTLESS_CLIENTS: usize = 2;
/// Writes acknowledged between two faults, to have something at stake.
const WRITES: u64 = 100;
/// Between two turns of a client; without the log, more orders have to be searched through.
const THINK: Duration = Duration::from_millis(25);
const THINK_WITHOUT_LOG: Duration = Duration::from_millis(75);
/// Requests that a client has under way at once.
const WINDOW: usize = 8;
/// A setting: 0 has servers keep their whole log, which then is what the verdict rests on.
pub const PURGE: &str = "autopurge.purgeInterval";
/// For tests in which servers have to cut their logs: the verdict does without.
pub const CUTS_LOG: (&str, &str) = (PURGE, "1");

/// What the one who makes the faults has at hand. A test fails where it cannot do what it is told.
pub struct Scene {
    pub ensemble: Ensemble,
    pub rng: StdRng,
    clients: Clients,
    faults: Vec<Fault>,
    begun: Instant,
}

impl Scene {
    /// Starts the ensemble, and has clients work on it.
    pub fn begin(mut ensemble: Ensemble, behaviours: &[Behaviour]) -> Self {
        let begun = Instant::now();
        let seed = this_test::seed();
        ensemble.start().unwrap();
        let (product, servers) = (ensemble.product(), ensemble.addresses());
        let clients = Clients::start(product, servers, behaviours, seed, Clock::start());
        let mut scene = Self {
            ensemble,
            rng: StdRng::seed_from_u64(seed),
            clients: clients.unwrap(),
            faults: Vec::new(),
            begun,
        };
        scene.writes(WRITES);
        scene
    }

    /// Ends all, and fails the test if anything was violated.
    pub fn judge(mut self) -> Tally {
        let keeps_log = keeps_log(&self.ensemble);
        let (mut history, violations) =
            self.clients
                .finish(&mut self.ensemble, self.faults, keeps_log);
        history.header.name = this_test::name();
        let tally = judge(&history, &self.ensemble, violations);
        let (faults, took) = (history.faults.len(), self.begun.elapsed());
        say(&format!("{faults} faults, {took:.1?}, {tally:?}"));
        tally
    }

    /// Waits until so many more writes are acknowledged.
    pub fn writes(&mut self, more: u64) {
        if !self.clients.recorder.wait_for_writes(more, PATIENCE) {
            let roles = self.ensemble.roles(&self.ensemble.ids());
            let running = self.ensemble.check_running();
            panic!("{more} writes in {PATIENCE:?}; roles: {roles:?}, running: {running:?}");
        }
    }

    /// Some writes, and then a moment that has nothing to do with them.
    pub fn load(&mut self) {
        let more = self.rng.random_range(1..2 * WRITES);
        self.writes(more);
        thread::sleep(Duration::from_micros(self.rng.random_range(0..20_000)));
    }

    /// Something is about to happen to these servers: their clients may notice.
    pub fn disturb(&mut self, servers: &[u64]) {
        self.faults.push(Fault {
            what: "disturbance".to_owned(),
            servers: servers.to_vec(),
            from: self.clients.recorder.now(),
            to: None,
        });
        let open = self.faults.iter().filter(|fault| fault.to.is_none());
        let disturbed: BTreeSet<u64> = open.flat_map(|fault| &fault.servers).copied().collect();
        self.clients.disturbed.set(&disturbed);
    }

    /// Nothing is in the way of any server any more.
    fn settle(&mut self) {
        let now = self.clients.recorder.now();
        for fault in &mut self.faults {
            fault.to.get_or_insert(now);
        }
        self.clients.disturbed.set(&BTreeSet::new());
    }

    /// SIGKILL.
    pub fn kill(&mut self, servers: &[u64]) {
        self.disturb(servers);
        for server in servers {
            self.ensemble.kill(*server);
        }
    }

    pub fn leader(&mut self) -> u64 {
        self.ensemble.leader().unwrap()
    }

    /// A server that does not lead, any of them.
    pub fn follower(&mut self) -> u64 {
        let leader = self.leader();
        let mut others = self.ensemble.awake();
        others.retain(|id| *id != leader);
        *others.choose(&mut self.rng).unwrap()
    }

    /// So many servers, the leader among them or not.
    pub fn some(&mut self, count: usize) -> Vec<u64> {
        let ids = self.ensemble.ids();
        ids.choose_multiple(&mut self.rng, count).copied().collect()
    }

    /// All links and all servers are well again, and clients are served.
    pub fn recover(&mut self) {
        if let Some(network) = &mut self.ensemble.network {
            network.set_weather(&Weather::new()).unwrap();
        }
        for id in self.ensemble.ids() {
            if !self.ensemble.awake().contains(&id) && self.ensemble.runs(id) {
                self.ensemble.thaw(id).unwrap();
            }
        }
        let healed = Instant::now();
        self.ensemble.start().unwrap();
        self.ensemble.wait_for_quorum_contact(healed).unwrap();
        self.writes(WRITES / 3);
        self.settle();
    }
}

/// Whether the verdict can rest on the log.
pub fn keeps_log(ensemble: &Ensemble) -> bool {
    ensemble.product() == Product::Quorate && ensemble.setting(PURGE) == Some("0")
}

/// Starts the ensemble, has clients work on it while `faults` happen, and judges what they saw.
pub fn play(ensemble: Ensemble, faults: impl FnOnce(&mut Scene)) -> Tally {
    let behaviours = behaviours(&ensemble);
    play_with(ensemble, &behaviours, faults)
}

/// As [`play`], with these clients.
pub fn play_with(
    ensemble: Ensemble,
    behaviours: &[Behaviour],
    faults: impl FnOnce(&mut Scene),
) -> Tally {
    let mut scene = Scene::begin(ensemble, behaviours);
    faults(&mut scene);
    scene.recover();
    scene.load();
    scene.clients.settle(&scene.ensemble, PATIENCE).unwrap();
    scene.judge()
}

/// A steady client for each server, and some that are not.
fn behaviours(ensemble: &Ensemble) -> Vec<Behaviour> {
    let ids = ensemble.ids();
    let steady = ids.iter().map(|id| (*id, STEADY, false));
    let restless = ids.iter().cycle().take(RESTLESS_CLIENTS);
    let restless = restless.map(|id| (*id, RESTLESS, true));
    let think = match keeps_log(ensemble) {
        true => THINK,
        false => THINK_WITHOUT_LOG,
    };
    let all = steady.chain(restless);
    let behaviour = |(home, timeout, is_restless)| Behaviour {
        home,
        timeout,
        is_restless,
        think,
        window: WINDOW,
    };
    all.map(behaviour).collect()
}

/// Fails the test if anything was violated, or if too little happened to say so.
fn judge(history: &History, ensemble: &Ensemble, mut violations: Vec<String>) -> Tally {
    let verdict = check(history);
    violations.extend(verdict.violations.iter().map(ToString::to_string));
    // Where the search gives up, all else still has its say; there has to be enough that it decided.
    for what in &verdict.undecided {
        say(&format!("undecided: {what}"));
    }
    if !violations.is_empty() {
        let kept = keep(history, ensemble);
        violations.truncate(20);
        let seed = history.header.seed;
        panic!(
            "QUORATE_SEED={seed:?}, {kept:?}:\n{}",
            violations.join("\n")
        );
    }
    let least = Tally {
        operations: 500,
        linearized: 200,
        events_checked: 20,
        reads_checked: if history.log.is_some() { 100 } else { 0 },
        trees_compared: u64::from(ensemble.ids().len() > 1),
        ..Tally::default()
    };
    let wanted = Thresholds {
        least,
        ..Thresholds::default()
    };
    let shortfalls = wanted.shortfalls(&verdict.tally);
    assert!(shortfalls.is_empty(), "too little happened: {shortfalls:?}");
    verdict.tally
}

/// Writes a history down, to be judged again: `just faults --judge FILE`; and what the servers have said.
fn keep(history: &History, ensemble: &Ensemble) -> io::Result<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/ensemble");
    fs::create_dir_all(&folder)?;
    let name = &history.header.name;
    let path = folder.join(format!("{name}.jsonl"));
    history.write_to(BufWriter::new(File::create(&path)?))?;
    for id in ensemble.ids() {
        let log = folder.join(format!("{name}.server{id}.log"));
        fs::write(log, ensemble.log(id))?;
    }
    Ok(path)
}
