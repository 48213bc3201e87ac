//! One server under test: its configuration, process and directory.
//!
//! A [`Node`] outlives its processes: it can be killed, stopped and started again on the same data.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use quorate_checker::Tally;
use quorate_tests::client::Connection;
use quorate_tests::ensemble::{Ensemble, Launch};
use quorate_tests::process::Signal;
use quorate_tests::recording::Behaviour;
use quorate_tests::scene::{PURGE, Scene, keeps_log, play_with};
use quorate_tests::server::{Product, four_letter_word};
use quorate_tests::shim;
pub(crate) use quorate_tests::this_test::{say, seed};
use rustix::process::{Resource, getrlimit, setrlimit};

/// The timeout for startup and shutdown on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Exit codes that scripts rely on.
pub(crate) const EXIT_USAGE: i32 = 2;
pub(crate) const EXIT_DATA_DIRECTORY: i32 = 3;
pub(crate) const EXIT_BIND: i32 = 4;
pub(crate) const EXIT_STORAGE: i32 = 5;

/// Error codes that clients rely on.
pub(crate) const SYSTEM_ERROR: i32 = -1;
pub(crate) const MARSHALLING_ERROR: i32 = -5;
pub(crate) const UNIMPLEMENTED: i32 = -6;
pub(crate) const BAD_ARGUMENTS: i32 = -8;
pub(crate) const NO_NODE: i32 = -101;
pub(crate) const NODE_EXISTS: i32 = -110;
pub(crate) const INVALID_ACL: i32 = -114;
pub(crate) const AUTH_FAILED: i32 = -115;

/// The id of the only server.
pub(crate) const ID: u64 = 1;

/// An ensemble of one server, whose failures fail the test.
#[derive(Debug)]
pub(crate) struct Node(pub(crate) Ensemble);

impl Node {
    /// A server with short ticks and all four-letter words, not started yet.
    pub(crate) fn new() -> Self {
        raise_file_limit();
        let mut ensemble = Ensemble::new(Product::Quorate, 1, None).unwrap();
        ensemble.unset("preAllocSize");
        ensemble.set("minSessionTimeout", "200");
        ensemble.set_lines(ID, Some(ensemble.port_lines(ID)));
        // The server creates its data directory itself.
        fs::remove_dir_all(ensemble.data_dir(ID)).unwrap();
        Self(ensemble)
    }

    /// Adds or replaces a line of `zoo.cfg`.
    pub(crate) fn with(self, key: &str, value: &str) -> Self {
        Self(self.0.with(key, value))
    }

    /// Small segments and frequent snapshots, so that kills hit those, too.
    pub(crate) fn with_busy_storage(self) -> Self {
        self.with("quorate.logSegmentBytes", "1048576")
            .with("snapCount", "300")
    }

    pub(crate) fn launch(&mut self) -> &mut Launch {
        self.0.launch(ID)
    }

    pub(crate) fn set_data_dir(&mut self, data: &Path) {
        self.0.set_data_dir(ID, data).unwrap();
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.0.data_dir(ID)
    }

    /// Returns the directory with all of this server's files. Tests may add their own.
    pub(crate) fn folder(&self) -> PathBuf {
        self.0.folder(ID)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.address(ID)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.pid(ID).unwrap()
    }

    /// Returns the server's output so far.
    pub(crate) fn log(&self) -> String {
        self.0.log(ID)
    }

    /// Writes `zoo.cfg` and returns the command that starts the server.
    pub(crate) fn command(&self) -> Command {
        let config = self.0.write_config(ID).unwrap();
        self.command_with(&config)
    }

    pub(crate) fn command_with(&self, config: &Path) -> Command {
        self.0.command(ID, config).unwrap()
    }

    /// Starts the process and does not wait for anything.
    pub(crate) fn spawn(&mut self) {
        self.0.spawn(ID).unwrap();
    }

    /// Starts the process and waits until it serves. Returns how long that took.
    pub(crate) fn start(&mut self) -> Duration {
        let begun = Instant::now();
        self.0.start().unwrap();
        begun.elapsed()
    }

    pub(crate) fn started(mut self) -> Self {
        self.start();
        self
    }

    /// Starts the server and opens a session.
    pub(crate) fn connected(self) -> (Self, Connection) {
        let node = self.started();
        let client = node.connect();
        (node, client)
    }

    /// Starts the server and a client workload.
    pub(crate) fn begin(mut self) -> Scene {
        let clients = self.clients();
        Scene::begin(self.0, &clients)
    }

    /// Runs a client workload while `faults` happen, and checks the resulting history.
    pub(crate) fn play(mut self, faults: impl FnOnce(&mut Scene)) -> Tally {
        let clients = self.clients();
        play_with(self.0, &clients, faults)
    }

    /// Configures clients that write at full speed, or slowly enough for the checker if the log is
    /// purged.
    fn clients(&mut self) -> [Behaviour; 5] {
        if self.0.setting(PURGE).is_none() {
            self.0.set(PURGE, "0");
        }
        let (think_ms, window) = match keeps_log(&self.0) {
            true => (5, 64),
            false => (75, 8),
        };
        [1, 40, 40, 40, 3].map(|timeout_s| Behaviour {
            home: ID,
            timeout: Duration::from_secs(timeout_s),
            is_restless: timeout_s < 40,
            think: Duration::from_millis(think_ms),
            window,
        })
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self) {
        self.0.kill(ID);
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.0.signal(ID, signal).unwrap();
    }

    /// Stops the server with SIGTERM and asserts a clean exit.
    pub(crate) fn stop(&mut self, limit: Duration) {
        self.signal(Signal::TERM);
        assert_eq!(self.wait_exit(limit).code(), Some(0));
    }

    /// Waits for the process to exit.
    pub(crate) fn wait_exit(&mut self, limit: Duration) -> ExitStatus {
        self.0.wait_exit_within(ID, limit).unwrap()
    }

    /// Returns whether the process has exited on its own.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.0.check_running().is_err()
    }

    /// Opens a session with the maximum timeout, because a [`Connection`] sends no pings while a test does other work.
    pub(crate) fn connect(&self) -> Connection {
        self.connect_for(60_000)
    }

    pub(crate) fn connect_for(&self, timeout_ms: i32) -> Connection {
        Connection::open(self.address(), timeout_ms)
            .unwrap_or_else(|error| panic!("no session ({error}); output:\n{}", self.log()))
    }

    /// Resumes the session of `client`, or returns `None` if it has ended.
    pub(crate) fn resume(&self, client: &Connection) -> Option<Connection> {
        let address = self.address();
        Connection::resume(address, &client.session(), client.last_zxid).unwrap()
    }

    /// Returns the resident memory in MiB.
    pub(crate) fn resident_mib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let mut lines = status.lines();
        let line = lines.find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        let kib: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
        kib / 1024
    }

    /// Prints the growth of resident memory since `before`, and asserts that it is below
    /// `than_mib`.
    #[track_caller]
    pub(crate) fn has_grown_less(&self, than_mib: u64, before: u64, through: &str) {
        let grown = self.resident_mib().saturating_sub(before);
        say(&format!("{through}: {grown} MiB more"));
        assert!(grown < than_mib, "{grown} MiB more");
    }

    /// Builds the library that makes writes short and clocks jump.
    pub(crate) fn shim(&self) -> PathBuf {
        shim::build(&self.folder()).unwrap()
    }

    pub(crate) fn word(&self, word: &str) -> String {
        four_letter_word(self.address(), word.as_bytes()).unwrap()
    }
}

/// Reads all files below a data directory except the lock file, which holds only the id of the last
/// process that tried to lock it.
pub(crate) fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let path = entry.unwrap().path();
        found.extend(contents(&path));
        found.insert(path.clone(), fs::read(&path).unwrap_or_default());
    }
    found.remove(&folder.join("lock"));
    found
}

/// Raises this process's soft limit on open files. The usual 1,024 is too low for the connections of these tests.
fn raise_file_limit() {
    const WANTED: u64 = 16_384;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < WANTED) {
        limit.current = Some(limit.maximum.unwrap_or(WANTED).min(WANTED));
        setrlimit(Resource::Nofile, limit).unwrap();
    }
}

/// Converts the words to owned strings.
pub(crate) fn words<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(str::to_owned).into()
}
