//! The servers of a simulated ensemble. Each is a host with a disk, clocks and a network address,
//! on which the production server is started, killed, frozen and restarted.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_protocol::Zxid;
use quorate_server::Server;
use quorate_server::config::FullConfig;
use quorate_server::raft::Role;
use quorate_state::State;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::clock::SimClock;
use crate::disk::SimDisk;
use crate::network::{SimNetwork, address_of};
use crate::plan::Settings;
use crate::program::{Program, configure};
use crate::trace::Trace;
use crate::witness::Witnesses;

/// The client port of every server.
pub const CLIENT_PORT: u16 = 2181;

/// The simulated servers, with ids starting at 1.
pub struct Ensemble {
    pub network: SimNetwork,
    pub witnesses: Witnesses,
    settings: Settings,
    trace: Trace,
    places: BTreeMap<u64, Place>,
    seeds: SmallRng,
    /// Further configuration keys, for servers that start from now on.
    pub keys: Vec<(&'static str, String)>,
    has_names: bool,
    /// The first error with which a server has exited, even if it was restarted since.
    pub first_failure: Option<String>,
}

/// The state of one host, which persists while its server is down.
struct Place {
    disk: SimDisk,
    clock: SimClock,
    running: Option<Program>,
    /// Start with `--rejoin`, because the disk was replaced.
    rejoins: bool,
    is_frozen: bool,
}

impl Ensemble {
    /// Creates an ensemble of stopped servers whose clocks start now.
    pub fn new(seed: u64, settings: Settings, network: SimNetwork, trace: Trace) -> Self {
        let begun = Instant::now();
        let mut seeds = SmallRng::seed_from_u64(seed);
        let mut place = || Place {
            disk: SimDisk::new(seeds.random(), settings.sync_ms),
            clock: SimClock::new(begun),
            running: None,
            rejoins: false,
            is_frozen: false,
        };
        Self {
            places: (1..=settings.servers).map(|id| (id, place())).collect(),
            witnesses: Witnesses::new(trace.clone()),
            network,
            settings,
            trace,
            seeds,
            keys: Vec::new(),
            has_names: false,
            first_failure: None,
        }
    }

    /// Makes the servers know each other by host name. Call it before the first start.
    pub fn use_names(&mut self) {
        self.has_names = true;
        for id in self.ids() {
            self.network.set_name(&host_name(id), node(id));
        }
    }

    /// Returns the ids of all servers.
    pub fn ids(&self) -> Vec<u64> {
        self.places.keys().copied().collect()
    }

    /// Returns the ids of the servers that are running or starting.
    pub fn running(&self) -> Vec<u64> {
        let running = self.places.iter().filter(|(_, it)| it.running.is_some());
        running.map(|(id, _)| *id).collect()
    }

    /// Returns a server's client address.
    pub fn client_address(id: u64) -> SocketAddr {
        SocketAddr::new(address_of(node(id)), CLIENT_PORT)
    }

    fn place(&mut self, id: u64) -> &mut Place {
        self.places.get_mut(&id).expect("ids are those of servers")
    }

    /// Starts a server if it is down, without waiting for it to find its peers.
    pub fn start(&mut self, id: u64) {
        if self.places[&id].running.is_some() {
            return;
        }
        self.trace.note(&format!("start {id}"));
        let (seed, config) = (self.seeds.random(), self.config(id));
        let (network, witness) = (self.network.of(node(id)), self.witnesses.of(id));
        let place = self.place(id);
        let running = Program::start(
            seed,
            config,
            &place.clock,
            network,
            &place.disk,
            Some(witness),
        );
        place.running = Some(running);
    }

    /// Kills a server's process. Its writes survive in the page cache, and its connections are
    /// reset.
    pub fn kill(&mut self, id: u64) {
        self.end(id, "kill", true);
    }

    /// Cuts a server's power. Unsynced data may be lost, and its peers and clients are not
    /// notified.
    pub fn cut_power(&mut self, id: u64) {
        self.end(id, "power cut", false);
        self.place(id).disk.cut_power();
    }

    fn end(&mut self, id: u64, how: &str, loud: bool) {
        if let Some(running) = self.place(id).running.take() {
            self.trace.note(&format!("{how} {id}"));
            self.place(id).is_frozen = false;
            self.network.take_down(node(id), loud);
            self.witnesses.on_end(id);
            if let Some(Err(exit)) = running.exited() {
                self.first_failure
                    .get_or_insert_with(|| format!("server {id} has exited: {}", exit.why));
            }
            running.kill();
        }
    }

    /// Requests a graceful shutdown of a server.
    pub fn stop(&mut self, id: u64) {
        self.trace.note(&format!("stop {id}"));
        if let Some(running) = &mut self.place(id).running {
            running.stop();
        }
    }

    /// Suspends all tasks of a server until it is thawed.
    pub fn freeze(&mut self, id: u64) {
        self.trace.note(&format!("freeze {id}"));
        let place = self.place(id);
        if let Some(running) = &place.running {
            running.host().freeze();
            place.is_frozen = true;
        }
    }

    pub fn thaw(&mut self, id: u64) {
        self.trace.note(&format!("thaw {id}"));
        let place = self.place(id);
        place.is_frozen = false;
        if let Some(running) = &place.running {
            running.host().thaw();
        }
    }

    /// Reaps the servers that have exited on their own, and returns their ids and exit results.
    pub fn bury(&mut self) -> Vec<(u64, Result<(), String>)> {
        let exit_of = |(id, place): (&u64, &Place)| {
            let exit = place.running.as_ref()?.exited()?;
            Some((*id, exit.map_err(|exit| exit.why)))
        };
        let exited: Vec<_> = self.places.iter().filter_map(exit_of).collect();
        for (id, why) in &exited {
            self.trace.note(&format!("server {id} has ended: {why:?}"));
            self.end(*id, "bury", true);
        }
        exited
    }

    pub fn is_frozen(&self, id: u64) -> bool {
        self.places[&id].is_frozen
    }

    pub fn disk(&self, id: u64) -> &SimDisk {
        &self.places[&id].disk
    }

    pub fn clock(&self, id: u64) -> &SimClock {
        &self.places[&id].clock
    }

    /// Gives a stopped server an empty disk and makes it rejoin at its next startup, as an operator
    /// would after a disk failure.
    pub fn replace_disk(&mut self, id: u64) {
        self.trace.note(&format!("new disk for {id}"));
        let disk = SimDisk::new(self.seeds.random(), self.settings.sync_ms);
        let place = self.place(id);
        place.disk = disk;
        place.rejoins = true;
    }

    /// The server, if it is up.
    pub fn server(&self, id: u64) -> Option<Arc<Server>> {
        self.places[&id].running.as_ref()?.server()
    }

    /// Returns whether a server has started, even if it does not serve yet.
    pub fn is_up(&self, id: u64) -> bool {
        self.server(id).is_some()
    }

    /// Whether all servers are up and know that all have a vote.
    pub fn is_whole(&self) -> bool {
        let ids = self.ids();
        ids.iter().all(|id| {
            let voters = self.server(*id).and_then(|server| server.voters());
            voters.is_some_and(|voters| voters.iter().eq(&ids))
        })
    }

    /// Returns the servers that consider themselves the leader.
    pub fn leaders(&self) -> Vec<u64> {
        let role = |id: &u64| self.server(*id).map(|server| server.role());
        let mut ids = self.ids();
        ids.retain(|id| role(id) == Some(Role::Leader));
        ids
    }

    /// The last zxid that each running server has applied.
    pub fn applied(&self) -> BTreeMap<u64, Zxid> {
        let last = |id| Some((id, self.server(id)?.inspect(State::last_zxid)));
        self.ids().into_iter().filter_map(last).collect()
    }

    fn config(&self, id: u64) -> FullConfig {
        let settings = &self.settings;
        let mut overrides: Vec<(&'static str, String)> = vec![
            ("quorate.serverId", id.to_string()),
            ("clientPortAddress", address_of(node(id)).to_string()),
            ("clientPort", CLIENT_PORT.to_string()),
            ("tickTime", settings.tick_ms.to_string()),
            ("snapCount", settings.snapshot_entries.to_string()),
        ];
        for other in self.places.keys() {
            let address = address_of(node(*other));
            let host = match self.has_names {
                true => host_name(*other),
                false => address.to_string(),
            };
            overrides.push((
                "quorate.server",
                format!("{other}={host}:2888:3888:participant;{address}:{CLIENT_PORT}"),
            ));
        }
        if settings.has_etcd {
            overrides.extend(crate::etcd::settings(CLIENT_PORT));
        }
        overrides.extend(
            settings
                .limits
                .iter()
                .map(|(key, value)| (*key, value.to_string())),
        );
        overrides.extend(self.keys.iter().cloned());
        let mut full = configure(overrides);
        let config = &mut full.config;
        // Smaller than a configuration file allows, so that segments are created and purged often.
        config.log_segment_bytes = settings.log_segment_bytes;
        config.snapshot_log_bytes = Some(settings.log_segment_bytes * 4);
        config.linearizable_reads = settings.linearizable_reads;
        config.heartbeat_ms = settings.heartbeat_ms;
        config.container_check_interval_ms = settings.tick_ms;
        config.rejoin = self.places[&id].rejoins;
        full
    }
}

fn host_name(id: u64) -> String {
    format!("server{id}.test")
}

/// Returns a server's node number in the simulated network.
pub fn node(id: u64) -> u32 {
    u32::try_from(id).unwrap_or(u32::MAX)
}
