//! A machine on which the operator runs a server. Its disk, configuration file and network address can be
//! changed independently.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::fs;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use quorate_server::Server;
use quorate_server::admin::four_letter::{Word, respond};
use quorate_server::admin::visitor::Visitor;
use quorate_server::config::FullConfig;
use quorate_server::repair::backup::{Archive, Sessions};
use quorate_server::repair::bootstrap::Terms;
use quorate_server::repair::offline::Folders;
use quorate_server::repair::{backup, bootstrap as founding};
use quorate_server::storage::file::Disk;
use quorate_server::storage::log::LogOptions;
use quorate_server::storage::{DataDir, StorageError};
use quorate_server::system::clock::Clock;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use super::books::{Books, DiskId};
use super::launcher;
use crate::clock::SimClock;
use crate::disk::SimDisk;
use crate::network::{Node, SimNetwork, address_of};
use crate::program::{Program, SeededRandomness, configure};

/// Below the configurable minimum, because the disks are held in memory.
const SEGMENT_BYTES: u64 = 32 << 10;

/// The outcome of a command that works on a server's files.
pub(super) type CommandResult = Result<(), Box<dyn Error>>;

/// Settings that all servers of a run share.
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
    /// The servers are started by `quorate etcd`.
    pub has_etcd_flags: bool,
    /// `db.autocreate`, for servers of `quorate serve`.
    pub autocreate: bool,
}

impl Habits {
    /// Whether snapshots truncate the log within a run.
    pub fn compacts_log(&self) -> bool {
        self.snapshot_entries < 10_000
    }
}

/// A server's address and role, as given in a `server.N` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub host: String,
    pub peer_port: u16,
    pub client_port: u16,
    /// Whether the server is an observer.
    pub observes: bool,
}

impl Line {
    pub(super) fn role(&self) -> &'static str {
        match self.observes {
            true => "observer",
            false => "participant",
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (peer, client, role) = (self.peer_port, self.client_port, self.role());
        write!(f, "{}:{peer}:{}:{role};{client}", self.host, peer + 1000)
    }
}

quorate_checker::listed! {
    /// The host that a server uses in its own `server.N` line.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum OwnLine {
        /// The same host as in its peers' files.
        Same,
        /// 0.0.0.0
        Everywhere,
        Localhost,
        /// A host name that differs from the one in its peers' files.
        ShortName,
    }
}

/// The part of a configuration file that differs between servers, and over time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    pub id: u8,
    /// Empty for a server that is configured without an ensemble.
    pub lines: BTreeMap<u8, Line>,
}

/// The result of a server's latest status probe.
#[derive(Clone, Copy, Debug)]
pub struct Health {
    pub serves: bool,
    /// When `serves` last changed.
    pub since: Instant,
}

impl Health {
    /// Creates a status that begins now.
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
    /// The file as the server read it at startup.
    pub read: File,
    /// The file at the machine's first start.
    pub first_file: Option<File>,
    /// Whether the machine belongs to another ensemble, whose entries are not checked.
    pub is_stranger: bool,
    pub disk: SimDisk,
    pub disk_id: DiskId,
    pub program: Option<Program>,
    /// The seed of the program's host.
    pub seed: u64,
    /// Whether the server should be running, and is restarted if it exits.
    pub is_wanted: bool,
    /// Whether the server was added by `member add` and has `--initial-cluster-state=existing`.
    pub is_added: bool,
    pub starts_at: Instant,
    /// Whether the current process has been checked for an unexplained outage.
    pub is_reported: bool,
    /// A violation in its log was reported.
    pub is_unsafe: bool,
    pub health: Health,
    clock: SimClock,
}

impl Machine {
    /// Creates a stopped machine. `begun` is the common origin of all clocks.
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
            first_file: None,
            is_stranger: false,
            disk,
            disk_id,
            program: None,
            seed: 0,
            is_wanted: false,
            is_added: false,
            starts_at: begun,
            is_reported: false,
            is_unsafe: false,
            health: Health::new(false),
            clock: SimClock::new(begun),
        }
    }

    /// The address that clients connect to.
    pub fn client_address(&self) -> SocketAddr {
        SocketAddr::new(address_of(self.node), self.client_port)
    }

    /// The machine's line in its peers' files.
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

    /// Updates `health` with the `srvr` command, as an operator would.
    pub fn probe(&mut self) {
        let status =
            |server: Arc<Server>| respond(server.node(), &Visitor::default(), Word::Srvr, None);
        let said = self.server().and_then(status);
        let serves = said.is_some_and(|said| said.contains("Mode: "));
        if serves != self.health.serves {
            self.health = Health::new(serves);
        }
    }

    /// The server, once it has started.
    pub fn server(&self) -> Option<Arc<Server>> {
        self.program.as_ref()?.server()
    }

    /// The id of the ensemble that its server belongs to.
    pub fn ensemble(&self) -> Option<u64> {
        Some(self.server()?.node().consensus.ensemble_id())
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
        let names = self.disk.memory().list(&self.disk.data_dir());
        names.is_ok_and(|names| names.iter().any(is_partial))
    }

    /// Writes the configuration file, applying `own_line` to the server's own line.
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

    /// The contents of the identity file, which a directory has once it belongs to an ensemble.
    pub(super) fn identity_file(&self) -> Option<Vec<u8>> {
        let path = self.disk.data_dir().join("identity");
        self.disk.memory().contents(&path)
    }

    /// Opens the server's files for reading.
    pub(super) fn folders(&self) -> Result<Folders, StorageError> {
        let disk = Arc::new(self.disk.memory().clone());
        Folders::on(disk, &self.disk.data_dir(), &self.disk.log_dir())
    }

    /// `quorate bootstrap`.
    pub(super) fn write_marker(&self, habits: &Habits) -> CommandResult {
        founding::write_bootstrap_marker(&self.config(habits).config)?;
        Ok(())
    }

    /// `quorate snapshot save`, from the files.
    pub(super) fn back_up(&self, file: &Path) -> CommandResult {
        let (source, out) = (
            backup::Source::open(&self.folders()?)?,
            fs::File::create(file)?,
        );
        let watch = &mut |_| ControlFlow::Continue(());
        backup::stream(&source, out, self.clock.wall_ms(), watch)?;
        Ok(())
    }

    /// `quorate snapshot restore`, which may not know the server's ID.
    pub(super) fn restore(&self, file: &Path, random: &mut SmallRng) -> CommandResult {
        let (archive, server) = (Archive::open(file)?, random.random_bool(0.5));
        let server = if server { self.file.id } else { 1 };
        self.run_command(Some(server), random, |dir, terms| {
            backup::restore(&archive, dir, Sessions::End, terms)
        })
    }

    /// `quorate recover`.
    pub(super) fn recover(&self, random: &mut SmallRng) -> CommandResult {
        self.run_command(None, random, founding::renew)
    }

    /// What `quorate etcd --force-new-cluster` does before it starts the server.
    pub(super) fn force_new_cluster(&self, random: &mut SmallRng) -> CommandResult {
        self.run_command(Some(self.file.id), random, founding::force_new_ensemble)
    }

    fn run_command<T, E: Error + 'static>(
        &self,
        server: Option<u8>,
        random: &mut SmallRng,
        command: impl FnOnce(&mut DataDir, &Terms<'_>) -> Result<T, E>,
    ) -> CommandResult {
        let disk = Arc::new(self.disk.clone());
        let mut dir = DataDir::open_on(disk, &self.disk.data_dir(), &self.disk.log_dir())?;
        let terms = Terms {
            clock: &self.clock.for_new_program(),
            randomness: &SeededRandomness::new(random.random()),
            log: LogOptions {
                segment_bytes: SEGMENT_BYTES,
                ..LogOptions::default()
            },
            server,
            member: None,
            past_damage: false,
        };
        command(&mut dir, &terms)?;
        Ok(())
    }

    /// Starts the server with the current file and disk.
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
        self.first_file.get_or_insert_with(|| self.file.clone());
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
            (!self.is_stranger).then(|| books.witness(self.file.id.into(), self.disk_id)),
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
            ("db.autocreate", habits.autocreate.to_string()),
            ("skipACL", "yes".to_owned()),
        ];
        let mut file = None;
        if habits.has_etcd_flags {
            let (settings, saved) = launcher::launch(self);
            overrides.extend(settings);
            file = Some(saved);
        } else {
            let lines = self.file.lines.iter();
            overrides.extend(lines.map(|(id, line)| ("quorate.server", format!("{id}={line}"))));
        }
        if habits.has_etcd {
            overrides.extend(crate::etcd::settings(self.client_port));
        }
        let mut full = configure(overrides);
        full.file = file;
        let config = &mut full.config;
        (config.data_dir, config.log_dir) = (self.disk.data_dir(), self.disk.log_dir());
        config.log_segment_bytes = SEGMENT_BYTES;
        config.snapshot_log_bytes = None;
        config.heartbeat_ms = habits.heartbeat_ms;
        full
    }
}
