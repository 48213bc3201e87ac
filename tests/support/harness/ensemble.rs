//! An ensemble of Apache ZooKeeper or Quorate server processes.
//!
//! Each server has its own directory, address and process. All share one `zoo.cfg` template, although a
//! test can give a server different `server.N` lines or a different program. Tests kill, pause and stop
//! individual servers, and wait for their reported status (`srvr`), never for a fixed time. Processes are
//! killed by PID when the ensemble is dropped or the test process exits.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use quorate_ports::reserve_address;
use tempfile::TempDir;

use crate::environment::isolated;
use crate::faults::Network;
use crate::prerequisites::{Need, require};
use crate::process::{Finished, POLL, Process, Signal, die_with_this_process, run, succeed};
use crate::server::{Product, apache_zookeeper_command, four_letter_word_within, quorate_binary};

/// The timeout for anything that must eventually happen, generous enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(90);
/// The timeout for one four-letter word. A paused server accepts the connection but never responds.
const WORD_LIMIT: Duration = Duration::from_secs(2);
const VOTE_PATIENCE: Duration = Duration::from_secs(5);
const CLIENT_PORT: u16 = 2181;
const PEER_PORT: u16 = 2888;
const ELECTION_PORT: u16 = 3888;

/// The role that each server reports, or `None` if it is not serving or does not respond.
pub type Roles = BTreeMap<u64, Option<String>>;

/// An ensemble of servers with the IDs 1 to n.
#[derive(Debug)]
pub struct Ensemble {
    product: Product,
    /// Declared before `folder` so that they are dropped first: their logs are shown when a test fails.
    servers: BTreeMap<u64, Server>,
    /// The `zoo.cfg` settings that all servers share.
    settings: BTreeMap<String, String>,
    pub network: Option<Network>,
    folder: TempDir,
}

#[derive(Debug)]
struct Server {
    product: Product,
    ip: IpAddr,
    process: Option<Process>,
    is_frozen: bool,
    /// Omitted from its peers' configuration because it joins later.
    is_stranger: bool,
    is_observer: bool,
    /// Replaces the shared `server.N` lines in this server's file.
    lines: Option<Vec<String>>,
    /// Overrides the default data directory.
    data_dir: Option<PathBuf>,
    launch: Launch,
}

/// How a server's processes are launched.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// A Quorate binary to run instead of the one under test.
    pub program: Option<PathBuf>,
    /// Arguments that follow the configuration path.
    pub flags: Vec<String>,
    /// A program and arguments that prefix the server's command. The wrapper must `exec` the server.
    pub wrapper: Vec<String>,
    pub variables: Vec<(String, String)>,
}

impl Ensemble {
    /// Creates stopped servers with short ticks and all four-letter words enabled, in `network` or on
    /// loopback.
    pub fn new(product: Product, servers: u64, network: Option<Network>) -> io::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("quorate-ensemble-")
            .tempdir()?;
        let mut ensemble = Self {
            product,
            servers: BTreeMap::new(),
            settings: BTreeMap::new(),
            network,
            folder,
        };
        for (key, value) in [
            ("tickTime", "200"),
            // 20 seconds to join, which a busy machine needs, and 4 seconds to fall behind.
            ("initLimit", "100"),
            ("syncLimit", "20"),
            ("maxClientCnxns", "0"),
            // Small log segments, because a server reads all of them at startup and these restart often.
            ("preAllocSize", "8192"),
            ("minSessionTimeout", "400"),
            ("maxSessionTimeout", "60000"),
            ("4lw.commands.whitelist", "*"),
            ("admin.enableServer", "false"),
        ] {
            ensemble.set(key, value);
        }
        for id in 1..=servers {
            ensemble.add(id, false, false)?;
        }
        Ok(ensemble)
    }

    /// Adds a server that all members list as an observer, without starting it.
    pub fn add_observer(&mut self, id: u64) -> io::Result<()> {
        self.add(id, false, true)
    }

    /// Adds a server that its peers do not list, without starting it.
    pub fn add_stranger(&mut self, id: u64) -> io::Result<()> {
        self.add(id, true, false)
    }

    /// Sets whether peers omit `id` from their configuration at their next start, because it has left or
    /// not yet joined. `start` skips such a server.
    pub fn set_stranger(&mut self, id: u64, is_stranger: bool) {
        self.server_mut(id).is_stranger = is_stranger;
    }

    fn add(&mut self, id: u64, is_stranger: bool, is_observer: bool) -> io::Result<()> {
        let ip = match &self.network {
            Some(network) => network.address(id),
            None => reserve_address().into(),
        };
        let server = Server {
            product: self.product,
            ip,
            process: None,
            is_frozen: false,
            is_stranger,
            is_observer,
            lines: None,
            data_dir: None,
            launch: Launch::default(),
        };
        self.servers.insert(id, server);
        self.make_data_dir(id)
    }

    fn make_data_dir(&self, id: u64) -> io::Result<()> {
        fs::create_dir_all(self.data_dir(id))?;
        fs::write(self.data_dir(id).join("myid"), format!("{id}\n"))
    }

    /// Sets the data directory of `id`. Call this before its first start.
    pub fn set_data_dir(&mut self, id: u64, path: &Path) -> io::Result<()> {
        self.server_mut(id).data_dir = Some(path.to_owned());
        self.make_data_dir(id)
    }

    /// Deletes all data of a stopped server.
    pub fn lose_data(&mut self, id: u64) -> io::Result<()> {
        fs::remove_dir_all(self.data_dir(id))?;
        self.make_data_dir(id)
    }

    /// Replaces the shared `server.N` lines in the file of `id` from its next start. `None` restores them.
    pub fn set_lines(&mut self, id: u64, lines: Option<Vec<String>>) {
        self.server_mut(id).lines = lines;
    }

    /// Runs `id` as `product` from its next start, with the same `zoo.cfg` and data.
    pub fn set_product(&mut self, id: u64, product: Product) {
        self.server_mut(id).product = product;
    }

    /// The launch options for future processes of `id`.
    pub fn launch(&mut self, id: u64) -> &mut Launch {
        &mut self.server_mut(id).launch
    }

    /// Gives a stopped server a new loopback address. Servers that start later have it in their files.
    pub fn change_address(&mut self, id: u64) {
        assert!(self.server(id).process.is_none(), "server {id} runs");
        self.server_mut(id).ip = reserve_address().into();
    }

    /// Adds or replaces a setting in every `zoo.cfg`, effective from each server's next start.
    pub fn set(&mut self, key: &str, value: &str) {
        self.settings.insert(key.to_owned(), value.to_owned());
    }

    /// Removes a default setting from every `zoo.cfg`.
    pub fn unset(&mut self, key: &str) {
        self.settings.remove(key);
    }

    /// The builder form of [`Ensemble::set`].
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.set(key, value);
        self
    }

    /// The current value of a setting; see [`Ensemble::set`].
    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str)
    }

    pub fn product(&self) -> Product {
        self.product
    }

    pub fn ids(&self) -> Vec<u64> {
        self.servers.keys().copied().collect()
    }

    /// All server IDs except `than`.
    pub fn others(&self, than: u64) -> Vec<u64> {
        let ids = self.servers.keys().copied();
        ids.filter(|id| *id != than).collect()
    }

    /// Servers whose process runs and is not frozen.
    pub fn awake(&self) -> Vec<u64> {
        let servers = self.servers.iter();
        let awake = servers.filter(|(_, server)| server.process.is_some() && !server.is_frozen);
        awake.map(|(id, _)| *id).collect()
    }

    /// Whether `id` has a process, frozen or not.
    pub fn runs(&self, id: u64) -> bool {
        self.server(id).process.is_some()
    }

    /// The PID of `id`, if it is running.
    pub fn pid(&self, id: u64) -> Option<u32> {
        self.server(id).process.as_ref().map(Process::id)
    }

    /// The client address of `id`.
    pub fn address(&self, id: u64) -> SocketAddr {
        SocketAddr::new(self.server(id).ip, CLIENT_PORT)
    }

    /// The address of `id` for clients that a test will partition from it; see [`Network::client_address`].
    pub fn client_address(&self, id: u64) -> SocketAddr {
        match &self.network {
            Some(network) => SocketAddr::new(network.client_address(id), CLIENT_PORT),
            None => self.address(id),
        }
    }

    pub fn addresses(&self) -> Vec<(u64, SocketAddr)> {
        let ids = self.ids().into_iter();
        ids.map(|id| (id, self.address(id))).collect()
    }

    /// The connect string for all servers: `host:port,host:port`.
    pub fn connect_string(&self) -> String {
        let addresses = self.addresses().into_iter();
        let addresses: Vec<String> = addresses.map(|(_, address)| address.to_string()).collect();
        addresses.join(",")
    }

    /// The `server.N` line of `id`, in the format of `reconfig`.
    pub fn member_line(&self, id: u64) -> String {
        format!("server.{id}={}", self.member(id))
    }

    /// The `server.N` lines of these servers.
    pub fn member_lines(&self, ids: &[u64]) -> Vec<String> {
        ids.iter().map(|id| self.member_line(*id)).collect()
    }

    /// The client address of `id` as legacy `clientPortAddress` and `clientPort` lines.
    pub fn port_lines(&self, id: u64) -> Vec<String> {
        let ip = self.address(id).ip();
        let lines = format!("clientPortAddress={ip}\nclientPort={CLIENT_PORT}");
        lines.lines().map(str::to_owned).collect()
    }

    fn member(&self, id: u64) -> String {
        let server = self.server(id);
        let (ip, role) = match server.is_observer {
            true => (server.ip, "observer"),
            false => (server.ip, "participant"),
        };
        // In a test network, a server has a second address for clients.
        let clients = match &self.network {
            Some(_) => CLIENT_PORT.to_string(),
            None => format!("{ip}:{CLIENT_PORT}"),
        };
        format!("{ip}:{PEER_PORT}:{ELECTION_PORT}:{role};{clients}")
    }

    pub fn folder(&self, id: u64) -> PathBuf {
        self.folder.path().join(format!("server{id}"))
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        let set = self.servers.get(&id).and_then(|s| s.data_dir.clone());
        set.unwrap_or_else(|| self.folder(id).join("data"))
    }

    /// The combined output of all processes of `id`.
    pub fn log(&self, id: u64) -> String {
        let bytes = fs::read(self.folder(id).join("server.log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn server(&self, id: u64) -> &Server {
        &self.servers[&id]
    }

    fn server_mut(&mut self, id: u64) -> &mut Server {
        self.servers
            .get_mut(&id)
            .expect("a test names the servers it has made")
    }

    fn zoo_cfg(&self, id: u64) -> String {
        let mut text = format!("dataDir={}\n", self.data_dir(id).display());
        for (key, value) in &self.settings {
            let _ = writeln!(text, "{key}={value}");
        }
        if let Some(lines) = &self.server(id).lines {
            text.push_str(&lines.join("\n"));
            return text;
        }
        for (other, server) in &self.servers {
            if *other == id || !server.is_stranger {
                let _ = writeln!(text, "server.{other}={}", self.member(*other));
            }
        }
        text
    }

    /// Starts a server without waiting for it to serve.
    pub fn spawn(&mut self, id: u64) -> io::Result<()> {
        assert!(self.server(id).process.is_none(), "server {id} runs");
        let command = self.command(id, &self.write_config(id)?)?;
        let name = format!("server {id}");
        let process = Process::start(&name, command, &self.folder(id).join("server.log"))?;
        self.server_mut(id).process = Some(process);
        Ok(())
    }

    /// Runs `quorate bootstrap` for these empty servers, so that they do not wait for the other voters.
    pub fn bootstrap(&self, ids: &[u64]) -> io::Result<()> {
        for id in ids {
            let mut command = isolated(quorate_binary()?);
            succeed(command.arg("bootstrap").arg(self.write_config(*id)?))?;
        }
        Ok(())
    }

    /// Writes a server's `zoo.cfg` and returns its path.
    pub fn write_config(&self, id: u64) -> io::Result<PathBuf> {
        let config = self.folder(id).join("zoo.cfg");
        // Apache ZooKeeper rewrites its configuration and adds a file next to it, so write it only once.
        if self.product == Product::Quorate || !config.exists() {
            fs::write(&config, self.zoo_cfg(id))?;
        }
        Ok(config)
    }

    /// Builds the command that starts a server.
    pub fn command(&self, id: u64, config: &Path) -> io::Result<Command> {
        let (product, launch) = (self.server(id).product, &self.server(id).launch);
        let mut program = match (product, &launch.program) {
            (Product::ApacheZookeeper, _) => apache_zookeeper_command(),
            (Product::Quorate, Some(program)) => isolated(program),
            (Product::Quorate, None) => isolated(quorate_binary()?),
        };
        match product {
            Product::ApacheZookeeper => program.arg("zoo.cfg"),
            Product::Quorate => program.arg("serve").arg(config).args(&launch.flags),
        };
        let mut words = launch
            .wrapper
            .iter()
            .map(OsStr::new)
            .chain([program.get_program()]);
        let mut command = match &self.network {
            Some(network) => network.command(id),
            None => {
                let mut command = isolated(words.next().expect("there is a program"));
                die_with_this_process(&mut command);
                command
            }
        };
        // ZooKeeper reads these only as Java system properties; Quorate reads them from the file.
        let settings = self.settings.iter();
        let properties = settings.filter(|(key, _)| key.starts_with("java."));
        let properties = properties.map(|(key, value)| format!("-D{key}={value} "));
        command
            .args(words)
            .args(program.get_args())
            .env("JDK_JAVA_OPTIONS", properties.collect::<String>())
            .envs(launch.variables.iter().cloned())
            .current_dir(self.folder(id));
        Ok(command)
    }

    /// Starts all stopped members, waits until all serve and one leads, and returns the leader.
    pub fn start(&mut self) -> io::Result<u64> {
        let is_first = self.ids().into_iter().all(|id| self.log(id).is_empty());
        for id in self.ids() {
            if self.server(id).process.is_none() && !self.server(id).is_stranger {
                self.spawn(id)?;
            }
        }
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.wait_until_all_serve()?;
            if !is_first || self.all_vote(leader) {
                return Ok(leader);
            }
            if Instant::now() >= deadline {
                let logs = self.log_tails();
                return Err(io::Error::other(format!("in vain for all to vote\n{logs}")));
            }
            thread::sleep(POLL);
        }
    }

    /// Returns true once all participants vote. A server that has just missed the bootstrap serves before it votes, and
    /// until then the ensemble tolerates no failure. Always true for ZooKeeper.
    fn all_vote(&self, leader: u64) -> bool {
        let text = self.peers(leader);
        if !text.starts_with("server_id") && self.server(leader).launch.program.is_some() {
            // The oldest releases lack `peer`, but their learners report the role of an observer.
            return self.awake().into_iter().all(|id| {
                self.server(id).is_observer || self.role(id).is_some_and(|it| it != "observer")
            });
        }
        let members = text.lines().filter(|it| it.starts_with("server."));
        let heard = members.filter(|it| !it.contains("\tsilent\t"));
        // Equal zxids show that all members have the entry that grants the vote.
        let zxids: BTreeSet<_> = heard.map(|line| line.rsplit('\t').next()).collect();
        !text.starts_with("server_id") || (zxids.len() == 1 && !text.contains("\tjoins\t"))
    }

    /// The leader's `peer` output. Empty if that command is unsupported or no other server is awake.
    fn peers(&self, leader: u64) -> String {
        match self.server(leader).product == Product::Quorate && self.awake().len() > 1 {
            true => self.word(leader, "peer").unwrap_or_default(),
            false => String::new(),
        }
    }

    /// Waits until every awake server serves and one of them leads, and returns the leader.
    pub fn wait_until_all_serve(&mut self) -> io::Result<u64> {
        let awake = self.awake();
        let mut gives_up = None;
        loop {
            let leader = self.wait_for("all servers to serve", &awake, |roles| {
                let all = roles.values().all(Option::is_some);
                leader_of(roles).filter(|_| all)
            })?;
            // A server that has joined gets its vote shortly afterwards, unless the test prevents that.
            let gives_up = *gives_up.get_or_insert_with(|| Instant::now() + VOTE_PATIENCE);
            if !self.peers(leader).contains("\tjoins\t") || Instant::now() >= gives_up {
                return Ok(leader);
            }
            thread::sleep(POLL);
        }
    }

    /// Waits until every running server has confirmed contact with a quorum after `since`. A role alone does not show
    /// that: a server keeps its role, and can still drop its clients, until `syncLimit` has passed.
    pub fn wait_for_quorum_contact(&mut self, since: Instant) -> io::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        for id in self.awake() {
            while !self.has_quorum_contact(id, since) {
                self.check_running()?;
                if Instant::now() >= deadline {
                    let logs = self.log_tails();
                    return Err(io::Error::other(format!(
                        "server {id} has no quorum contact\n{logs}"
                    )));
                }
                thread::sleep(POLL);
            }
        }
        Ok(())
    }

    /// True also for ZooKeeper and for earlier releases, which do not report their contact.
    fn has_quorum_contact(&self, id: u64, since: Instant) -> bool {
        // Measured before the request, so that a slow response cannot make an old contact look recent.
        let elapsed_ms = since.elapsed().as_millis();
        let Ok(text) = self.word(id, "mntr") else {
            return false;
        };
        let mut lines = text.lines();
        match lines.find_map(|line| line.strip_prefix("zk_quorate_quorum_contact_age_ms\t")) {
            Some(age_ms) => age_ms.parse().is_ok_and(|age_ms: u128| age_ms < elapsed_ms),
            None => self.role(id).is_some() && !text.contains("not currently serving"),
        }
    }

    /// Waits until one of `among` leads, and returns it.
    pub fn wait_for_leader(&mut self, among: &[u64]) -> io::Result<u64> {
        self.wait_for("a leader", among, leader_of)
    }

    /// Polls the roles of `among` until `reached` returns a value.
    pub fn wait_for<T>(
        &mut self,
        what: &str,
        among: &[u64],
        reached: impl Fn(&Roles) -> Option<T>,
    ) -> io::Result<T> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let roles = self.roles(among);
            if let Some(found) = reached(&roles) {
                return Ok(found);
            }
            self.check_running()?;
            if Instant::now() >= deadline {
                let logs = self.log_tails();
                let what = format!("in vain for {what}; roles: {roles:?}\n{logs}");
                return Err(io::Error::other(what));
            }
            thread::sleep(POLL);
        }
    }

    /// Queries the current role of each server in `among`.
    pub fn roles(&self, among: &[u64]) -> Roles {
        thread::scope(|scope| {
            let ask = |id| (id, scope.spawn(move || self.role(id)));
            let asked: Vec<_> = among.iter().copied().map(ask).collect();
            let answer =
                |(id, asked): (u64, ScopedJoinHandle<_>)| (id, asked.join().unwrap_or(None));
            asked.into_iter().map(answer).collect()
        })
    }

    /// Waits until an awake server leads, and returns it.
    pub fn leader(&mut self) -> io::Result<u64> {
        let awake = self.awake();
        self.wait_for_leader(&awake)
    }

    /// A server that is awake and does not lead.
    pub fn follower(&mut self) -> io::Result<u64> {
        let leader = self.leader()?;
        let mut awake = self.awake().into_iter();
        let follower = awake.find(|id| *id != leader);
        follower.ok_or_else(|| io::Error::other("there is nobody but the leader"))
    }

    /// Returns an error if a server has exited unexpectedly.
    pub fn check_running(&mut self) -> io::Result<()> {
        for (id, server) in &mut self.servers {
            if let Some(process) = &mut server.process
                && let Some(status) = process.exit_status()
            {
                let tail = process.log_tail();
                let what = format!("server {id} has ended ({status}):\n{tail}");
                return Err(io::Error::other(what));
            }
        }
        Ok(())
    }

    fn log_tails(&self) -> String {
        let tail = |(id, server): (&u64, &Server)| {
            let tail = server.process.as_ref()?.log_tail();
            Some(format!("--- server {id}:\n{tail}\n"))
        };
        self.servers.iter().filter_map(tail).collect()
    }

    /// Returns the status of a server that has exited, and marks it as stopped. Returns `None` if it is
    /// still running or already marked as stopped.
    pub fn take_exit(&mut self, id: u64) -> Option<ExitStatus> {
        let server = self.server_mut(id);
        let status = server.process.as_mut()?.exit_status()?;
        server.process = None;
        server.is_frozen = false;
        Some(status)
    }

    /// The role that `id` reports, or `None` if it is not serving.
    pub fn role(&self, id: u64) -> Option<String> {
        let text = self.word(id, "srvr").ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix("Mode: "))?;
        Some(line.to_owned())
    }

    /// Kills a server with SIGKILL and waits for it to exit.
    pub fn kill(&mut self, id: u64) {
        let server = self.server_mut(id);
        server.is_frozen = false;
        if let Some(mut process) = server.process.take() {
            process.kill();
        }
    }

    /// Pauses a server with SIGSTOP. Its connections stay open.
    pub fn freeze(&mut self, id: u64) -> io::Result<()> {
        self.signal(id, Signal::STOP)?;
        self.server_mut(id).is_frozen = true;
        Ok(())
    }

    /// Resumes a server with SIGCONT.
    pub fn thaw(&mut self, id: u64) -> io::Result<()> {
        self.signal(id, Signal::CONT)?;
        self.server_mut(id).is_frozen = false;
        Ok(())
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(&mut self, id: u64) -> io::Result<ExitStatus> {
        self.signal(id, Signal::TERM)?;
        self.wait_exit(id)
    }

    /// Waits for a server to exit.
    pub fn wait_exit(&mut self, id: u64) -> io::Result<ExitStatus> {
        self.wait_exit_within(id, PATIENCE)
    }

    /// Like [`Ensemble::wait_exit`], with a custom timeout.
    pub fn wait_exit_within(&mut self, id: u64, limit: Duration) -> io::Result<ExitStatus> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.take_exit(id) {
                return Ok(status);
            }
            if !self.runs(id) || Instant::now() >= deadline {
                let logs = self.log_tails();
                let what = format!("server {id} has not ended within {limit:?}:\n{logs}");
                return Err(io::Error::other(what));
            }
            thread::sleep(POLL);
        }
    }

    pub fn signal(&self, id: u64, signal: Signal) -> io::Result<()> {
        let process = self.server(id).process.as_ref();
        let process = process.ok_or_else(|| io::Error::other("it does not run"));
        process?.signal(signal)
    }

    /// Injects the fault `how`, in strace syntax, into all syncs of `id` until the returned process is
    /// dropped. Returns `None` if strace cannot attach, for example because the server has exited.
    pub fn spoil_syncs(&self, id: u64, how: &str) -> Option<Process> {
        require(&[Need::Strace]);
        let pid = self.pid(id)?;
        let words = format!(
            "-f -qq -o /dev/null -e trace=fdatasync,fsync -e inject=fdatasync,fsync:{how} -p {pid}"
        );
        let mut strace = isolated("strace");
        strace.args(words.split(' '));
        let log = self.folder(id).join("strace.log");
        let mut tracer = Process::start("strace", strace, &log).ok()?;
        while tracer.exit_status().is_none() {
            if !has_free_threads(pid) {
                return Some(tracer);
            }
            thread::sleep(POLL);
        }
        None
    }

    /// Runs `quorate VERB zoo.cfg` for `id`, followed by the arguments in `more`.
    pub fn quorate(&self, id: u64, verb: &str, more: &[&str]) -> io::Result<Finished> {
        let mut command = isolated(quorate_binary()?);
        command.args([verb, "zoo.cfg"]).args(more);
        command.current_dir(self.folder(id));
        run(command, "", PATIENCE)
    }

    /// Sends a four-letter word to `id` and returns the response.
    pub fn word(&self, id: u64, word: &str) -> io::Result<String> {
        four_letter_word_within(self.address(id), word.as_bytes(), WORD_LIMIT)
    }
}

/// Whether a process has any untraced thread.
fn has_free_threads(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter();
    let mut threads = threads.flatten().flatten();
    threads.any(|thread| {
        // A thread that has since exited needs no tracer.
        let status = fs::read_to_string(thread.path().join("status"));
        status.is_ok_and(|status| status.contains("TracerPid:\t0\n"))
    })
}

/// The leader, if exactly one server claims that role. If two do, one has not yet noticed that it was
/// deposed.
fn leader_of(roles: &Roles) -> Option<u64> {
    let leads = |role: &Option<String>| matches!(role.as_deref(), Some("leader" | "standalone"));
    let mut leaders = roles.iter().filter(|(_, role)| leads(role));
    let (leader, _) = leaders.next()?;
    leaders.next().is_none().then_some(*leader)
}

/// Copies a stopped server's directory to `to`, replacing anything there.
pub fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    let parent = to.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::create_dir_all(parent)?;
    succeed(isolated("cp").arg("-r").arg(from).arg(to)).map(drop)
}
