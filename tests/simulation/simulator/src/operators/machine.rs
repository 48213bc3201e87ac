//! A machine on which an operator runs a server: its disk, its configuration file, its place on the
//! network. Each of them can be changed while the others stay.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quorate_server::Server;
use quorate_server::admin::four_letter::{Word, answer};
use quorate_server::config::FullConfig;
use quorate_server::founding::{self, Terms};
use quorate_server::storage::DataDir;
use quorate_server::storage::file::Disk;
use quorate_server::storage::log::LogOptions;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use super::books::{Books, DiskId};
use crate::clock::SimClock;
use crate::disk::SimDisk;
use crate::network::{Node, SimNetwork, address_of};
use crate::program::{DATA_DIR, LOG_DIR, Program, SeededRandomness, configure};

/// Smaller than a file may ask for: a disk is in memory.
const SEGMENT_BYTES: u64 = 32 << 10;

/// Settings that all servers of a life share.
#[derive(Clone, Copy, Debug)]
pub struct Habits {
    pub snapshot_entries: u64,
    pub heartbeat_ms: u32,
    pub tick_ms: u32,
    /// `standaloneEnabled`.
    pub standalone_enabled: bool,
    /// `reconfigEnabled`: the members are changed by a client's request, not by the lines.
    pub reconfig_enabled: bool,
    /// The lines have names rather than addresses.
    pub has_names: bool,
    /// The servers have etcd's API.
    pub has_etcd: bool,
}

impl Habits {
    /// Whether snapshots replace the beginning of the log within a life.
    pub fn compacts_log(&self) -> bool {
        self.snapshot_entries < 10_000
    }
}

/// Where a server is, as a `server.N` line says it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub host: String,
    pub peer_port: u16,
    pub client_port: u16,
    /// It follows without a vote.
    pub observes: bool,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (peer, client) = (self.peer_port, self.client_port);
        let role = match self.observes {
            true => "observer",
            false => "participant",
        };
        write!(f, "{}:{peer}:{}:{role};{client}", self.host, peer + 1000)
    }
}

quorate_checker::listed! {
    /// How a server is called in its own line, on its own machine.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum OwnLine {
        /// As in all the others' files.
        Same,
        /// 0.0.0.0
        Everywhere,
        Localhost,
        /// A name that only this machine knows it by, or that differs from the others'.
        ShortName,
    }
}

/// The part of a configuration file that differs between servers, and over time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    pub id: u8,
    /// Empty for a server that was told of no ensemble.
    pub lines: BTreeMap<u8, Line>,
}

/// How a server was found when it was last asked.
#[derive(Clone, Copy, Debug)]
pub struct Health {
    pub serves: bool,
    /// Since when it is as it is.
    pub since: Instant,
}

impl Health {
    /// As it is from now on.
    pub fn new(serves: bool) -> Self {
        let since = Instant::now();
        Self { serves, since }
    }
}

pub struct Machine {
    pub name: String,
    pub node: Node,
    pub peer_port: u16,
    pub client_port: u16,
    pub own_line: OwnLine,
    pub file: File,
    /// The file as the program has read it.
    pub read: File,
    pub disk: SimDisk,
    pub disk_id: DiskId,
    pub program: Option<Program>,
    /// Of the program's host.
    pub seed: u64,
    /// It is to run: started again when it ends by itself.
    pub is_wanted: bool,
    pub starts_at: Instant,
    /// Its silence was reported.
    pub is_reported: bool,
    /// A violation in its log was reported.
    pub is_unsafe: bool,
    pub health: Health,
    clock: SimClock,
}

impl Machine {
    /// `begun` is when its clock began, as all others did.
    pub fn new(number: usize, node: Node, disk: SimDisk, disk_id: DiskId, begun: Instant) -> Self {
        let (id, lines) = (1, BTreeMap::new());
        let file = File { id, lines };
        Self {
            name: format!("m{number}"),
            node,
            peer_port: 2888,
            client_port: 2181,
            own_line: OwnLine::Same,
            read: file.clone(),
            file,
            disk,
            disk_id,
            program: None,
            seed: 0,
            is_wanted: false,
            starts_at: begun,
            is_reported: false,
            is_unsafe: false,
            health: Health::new(false),
            clock: SimClock::new(begun),
        }
    }

    /// Where clients find it.
    pub fn client_address(&self) -> SocketAddr {
        SocketAddr::new(address_of(self.node), self.client_port)
    }

    /// How the others find it.
    pub fn line(&self, habits: &Habits) -> Line {
        Line {
            host: match habits.has_names {
                true => self.name.clone(),
                false => address_of(self.node).to_string(),
            },
            peer_port: self.peer_port,
            client_port: self.client_port,
            observes: false,
        }
    }

    pub fn serves(&self) -> bool {
        self.program.is_some() && self.health.serves
    }

    /// Asks its server for its status, as an operator does.
    pub fn probe(&mut self) {
        let status = |server: Arc<Server>| answer(server.services(), Word::Srvr, None);
        let said = self.server().and_then(status);
        let serves = said.is_some_and(|said| said.contains("Mode: "));
        if serves != self.health.serves {
            self.health = Health::new(serves);
        }
    }

    /// Its server, once that is up.
    pub fn server(&self) -> Option<Arc<Server>> {
        self.program.as_ref()?.server()
    }

    /// The id of the ensemble that its server belongs to.
    pub fn ensemble(&self) -> Option<u64> {
        Some(self.server()?.services().consensus.ensemble_id())
    }

    /// Whether its disk holds a snapshot file that is still being written.
    pub fn has_partial_snapshot(&self) -> bool {
        // The file that reserves space has the same suffix, and no number.
        let is_partial = |name: &String| {
            let number = name
                .strip_prefix("snapshot-")
                .and_then(|it| it.strip_suffix(".snap.tmp"));
            number.is_some_and(|it| it.parse::<u64>().is_ok())
        };
        let names = self.disk.list(Path::new(DATA_DIR));
        names.is_ok_and(|names| names.iter().any(is_partial))
    }

    /// Writes the file, with the server's own line as it is called here.
    pub fn write_file(&mut self, id: u8, lines: &BTreeMap<u8, Line>) {
        let mut lines = lines.clone();
        if let Some(own) = lines.get_mut(&id) {
            match self.own_line {
                OwnLine::Same => {}
                OwnLine::Everywhere => "0.0.0.0".clone_into(&mut own.host),
                OwnLine::Localhost => "localhost".clone_into(&mut own.host),
                OwnLine::ShortName => own.host = format!("{}-short", self.name),
            }
        }
        self.file = File { id, lines };
    }

    /// Makes a new ensemble of what is on the disk, as `quorate recover` does.
    ///
    /// # Errors
    ///
    /// Why that was not done.
    pub fn recover(&mut self, random: &mut SmallRng) -> Result<(), String> {
        let disk = Arc::new(self.disk.clone());
        let mut dir = DataDir::open_on(disk, Path::new(DATA_DIR), Path::new(LOG_DIR))
            .map_err(|error| error.to_string())?;
        let terms = Terms {
            clock: &self.clock.for_new_program(),
            randomness: &SeededRandomness::new(random.random()),
            log: LogOptions {
                segment_bytes: SEGMENT_BYTES,
                ..LogOptions::default()
            },
            server: None,
            member: None,
            past_damage: false,
        };
        let renewed = founding::renew(&mut dir, &terms);
        renewed.map(drop).map_err(|error| error.to_string())
    }

    /// Starts the server with the file and the disk as they are.
    pub fn start(
        &mut self,
        habits: &Habits,
        network: &SimNetwork,
        books: &Books,
        random: &mut SmallRng,
    ) {
        if self.program.is_some() {
            return;
        }
        network.set_name(&self.name, self.node);
        network.set_name(&format!("{}-short", self.name), self.node);
        self.read = self.file.clone();
        self.seed = random.random();
        self.is_reported = false;
        self.health = Health::new(false);
        self.starts_at = self.health.since;
        self.program = Some(Program::start(
            self.seed,
            self.config(habits),
            &self.clock,
            network.of(self.node),
            &self.disk,
            books.witness(self.file.id.into(), self.disk_id),
        ));
    }

    fn config(&self, habits: &Habits) -> FullConfig {
        let mut overrides: Vec<(&'static str, String)> = vec![
            ("quorate.serverId", self.file.id.to_string()),
            ("clientPortAddress", "0.0.0.0".to_owned()),
            ("clientPort", self.client_port.to_string()),
            ("tickTime", habits.tick_ms.to_string()),
            ("snapCount", habits.snapshot_entries.to_string()),
            ("standaloneEnabled", habits.standalone_enabled.to_string()),
            ("reconfigEnabled", habits.reconfig_enabled.to_string()),
            ("skipACL", "yes".to_owned()),
        ];
        let lines = self.file.lines.iter();
        overrides.extend(lines.map(|(id, line)| ("quorate.server", format!("{id}={line}"))));
        if habits.has_etcd {
            overrides.extend(crate::etcd::settings(self.client_port));
        }
        let mut full = configure(overrides);
        let config = &mut full.config;
        config.log_segment_bytes = SEGMENT_BYTES;
        config.snapshot_log_bytes = None;
        config.heartbeat_ms = habits.heartbeat_ms;
        full
    }
}
