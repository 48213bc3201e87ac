//! A fault test: an ensemble, its clients and the injected faults, from startup to the verdict.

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
use rand::{RngExt, SeedableRng};

use crate::ensemble::{Ensemble, PATIENCE};
use crate::faults::Weather;
use crate::recording::{Behaviour, Clients, Clock};
use crate::server::Product;
use crate::this_test::{self, say};

/// The session timeout of clients that keep their sessions. It outlasts any fault.
const STEADY: Duration = Duration::from_secs(40);
/// The session timeout of clients that move and abandon sessions. It is short because the test waits for
/// their expiry.
pub const RESTLESS: Duration = Duration::from_secs(3);
/// How many clients move between servers.
const RESTLESS_CLIENTS: usize = 2;
/// The number of writes acknowledged between two faults, so that there is data to lose.
const WRITES: u64 = 100;
/// The pause between a client's turns. It is longer without the log, because more orders must then be
/// searched.
const THINK: Duration = Duration::from_millis(25);
const THINK_WITHOUT_LOG: Duration = Duration::from_millis(75);
/// The most requests that a client has in flight.
const WINDOW: usize = 8;
/// The purge setting. With 0, servers keep their whole log, and the checker uses it as its oracle.
pub const PURGE: &str = "autopurge.purgeInterval";
/// The setting for tests in which servers must purge their logs. The checker then works without the log.
pub const CUTS_LOG: (&str, &str) = (PURGE, "1");

/// The context in which a test injects faults. Its methods fail the test on any error.
pub struct Scene {
    pub ensemble: Ensemble,
    pub rng: StdRng,
    clients: Clients,
    faults: Vec<Fault>,
    begun: Instant,
}

impl Scene {
    /// Starts the ensemble and its clients.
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

    /// Stops the clients and servers, and fails the test on any violation.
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

    /// Waits until `more` further writes are acknowledged.
    pub fn writes(&mut self, more: u64) {
        if !self.clients.recorder.wait_for_writes(more, PATIENCE) {
            let roles = self.ensemble.roles(&self.ensemble.ids());
            let running = self.ensemble.check_running();
            panic!("{more} writes in {PATIENCE:?}; roles: {roles:?}, running: {running:?}");
        }
    }

    /// Waits for some writes and then for a random delay, so that the next fault is not aligned with a
    /// write.
    pub fn load(&mut self) {
        let more = self.rng.random_range(1..2 * WRITES);
        self.writes(more);
        thread::sleep(Duration::from_micros(self.rng.random_range(0..20_000)));
    }

    /// Records the start of a fault on these servers, which their clients may notice.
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

    /// Records that all faults have ended.
    fn settle(&mut self) {
        let now = self.clients.recorder.now();
        for fault in &mut self.faults {
            fault.to.get_or_insert(now);
        }
        self.clients.disturbed.set(&BTreeSet::new());
    }

    /// Kills these servers with SIGKILL.
    pub fn kill(&mut self, servers: &[u64]) {
        self.disturb(servers);
        for server in servers {
            self.ensemble.kill(*server);
        }
    }

    pub fn leader(&mut self) -> u64 {
        self.ensemble.leader().unwrap()
    }

    /// A random awake server other than the leader.
    pub fn follower(&mut self) -> u64 {
        let leader = self.leader();
        let mut others = self.ensemble.awake();
        others.retain(|id| *id != leader);
        *others.choose(&mut self.rng).unwrap()
    }

    /// Picks `count` random servers, which may include the leader.
    pub fn some(&mut self, count: usize) -> Vec<u64> {
        let ids = self.ensemble.ids();
        ids.sample(&mut self.rng, count).copied().collect()
    }

    /// Heals all links and servers, and waits until clients are served.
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

/// Whether the checker can use the log as its oracle.
pub fn keeps_log(ensemble: &Ensemble) -> bool {
    ensemble.product() == Product::Quorate && ensemble.setting(PURGE) == Some("0")
}

/// Starts the ensemble, runs clients while `faults` executes, and checks their history.
pub fn play(ensemble: Ensemble, faults: impl FnOnce(&mut Scene)) -> Tally {
    let behaviours = behaviours(&ensemble);
    play_with(ensemble, &behaviours, faults)
}

/// Like [`play`], with the given clients.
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

/// One steady client for each server, plus some restless ones.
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

/// Fails the test on any violation, or if too little happened for the result to be meaningful.
fn judge(history: &History, ensemble: &Ensemble, mut violations: Vec<String>) -> Tally {
    let verdict = check(history);
    violations.extend(verdict.violations.iter().map(ToString::to_string));
    // The other checks still apply where the search gives up. The thresholds below require enough decided
    // operations.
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

/// Saves the history and the server logs. `just faults --judge FILE` checks the history again.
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
