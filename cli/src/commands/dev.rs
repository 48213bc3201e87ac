//! `quorate dev`: an ensemble on this machine, for trying things out and for tests.
//!
//! Every server is a process of its own, this same binary: so one of them can be killed or stopped
//! as it would happen, and it is seen what the others do. One that ends is started again. They all
//! end with this process, however it ends: a server stops when its standard input does, and only we
//! hold the other end. What was asked for goes to standard output: where to connect, and who leads.

use std::fmt::Write as _;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process, ExitStatus, Stdio};
use std::str::FromStr as _;
use std::time::Duration;

use clap::value_parser;
use quorate_client::{ConnectString, FourLetterWords};
use tokio::time::{Instant, sleep};

use crate::commands::serve::{STOP_WITH_STDIN, Signals};
use crate::{Exit, Failure};

/// With ZooKeeper's usual 2181, 2888 and 3888 come of these.
const PEER_PORT_OFFSET: u16 = 707;
const ELECTION_PORT_OFFSET: u16 = 1_707;
/// With 2181 it comes to 8080. If that port is taken or out of range, any free one will do.
const ADMIN_PORT_OFFSET: u16 = 5_899;
/// So that all ports are ports.
const CLIENT_PORT_MAX: i64 = 63_000;

/// What each server has of its own; other settings in the environment are for all of them.
const OWN_VARIABLES: [&str; 5] = [
    "QUORATE_DATA_DIR",
    "QUORATE_DATA_LOG_DIR",
    "QUORATE_CLIENT_ADDRESS",
    "QUORATE_CLIENT_PORT_NUMBER",
    "QUORATE_ADMIN_PORT_NUMBER",
];

/// Between two looks at the servers.
const LOOK: Duration = Duration::from_millis(200);
/// For one question to one server, which may be stopped (SIGSTOP).
const ANSWER_LIMIT: Duration = Duration::from_millis(500);
/// A server that ended is started again after this, so that the others are seen without it.
const RESTART_AFTER: Duration = Duration::from_secs(3);
const STOP_LIMIT: Duration = Duration::from_secs(10);
const STOP_LOOK: Duration = Duration::from_millis(10);

/// Run a local ensemble for development
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate dev                     run three servers until Ctrl-C, then delete their data\n  \
    quorate dev --etcd-port 2379    also serve the etcd API\n  \
    quorate dev --dir ./ensemble --servers 5\n\n\
    The command prints the connect string and the URL of the web console. All servers listen on 127.0.0.1. A server \
    that is killed restarts after 3 seconds.")]
pub(crate) struct Dev {
    /// Number of servers
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=7), default_value = "3")]
    servers: u16,
    /// Keep the data in this directory for later runs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Client port of the first server; the other servers use the following ports
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..=CLIENT_PORT_MAX), default_value = "2181")]
    client_port: u16,
    /// Serve the etcd API on this port of the first server; the other servers use the following ports [default:
    /// disabled]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..=CLIENT_PORT_MAX))]
    etcd_port: Option<u16>,
}

pub(crate) fn run(given: &Dev) -> Result<Exit, Failure> {
    let folder = Folder::open(given.dir.clone())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| failure!(Other: "cannot start the async runtime: {error}"))?;
    runtime.block_on(watch(&folder, given))
}

/// Starts the servers, tells who leads, and stops them at a signal.
async fn watch(folder: &Folder, given: &Dev) -> Result<Exit, Failure> {
    let mut stop = Signals::new(false)?;
    let mut servers: Vec<Server> = (1..=given.servers)
        .map(|id| Server::new(&folder.path, id, given))
        .collect();
    // All ports are held together, so that one that is needed twice is noticed too.
    let mut reserved = Vec::new();
    for server in &servers {
        server.reserve_ports(&mut reserved)?;
    }
    for server in &mut servers {
        server.choose_admin_port(&mut reserved)?;
    }
    drop(reserved);
    for server in &servers {
        server.configure(&servers)?;
    }
    let mut ensemble = Ensemble {
        servers,
        leader: None,
    };
    let started = ensemble.start(folder);
    let ended = match started {
        Ok(()) => loop {
            tokio::select! {
                looked = ensemble.look() => if let Err(failure) = looked {
                    break Err(failure);
                },
                _ = stop.next() => break Ok(Exit::Graceful),
            }
        },
        Err(failure) => Err(failure),
    };
    say!(std: "stopping");
    ensemble.stop(&mut stop).await;
    ended
}

fn failure(doing: &str, path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    failure!(DataDirectory: "{path}: {doing}: {error}: check the path and its permissions, or use another --dir")
}

/// Where everything is kept; removed in the end, if it is ours alone.
struct Folder {
    path: PathBuf,
    is_temporary: bool,
}

impl Folder {
    fn open(given: Option<PathBuf>) -> Result<Self, Failure> {
        let is_temporary = given.is_none();
        let path = given.unwrap_or_else(|| {
            std::env::temp_dir().join(format!("quorate-dev-{}", std::process::id()))
        });
        // For this user's eyes only. A temporary folder that is there already is somebody else's.
        let made = DirBuilder::new()
            .mode(0o700)
            .recursive(!is_temporary)
            .create(&path);
        made.map_err(|error| failure("cannot be created", &path, &error))?;
        let path = path
            .canonicalize()
            .map_err(|error| failure("cannot be found", &path, &error))?;
        Ok(Self { path, is_temporary })
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_temporary {
            // What cannot be removed is in the system's folder for such things.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

struct Ensemble {
    servers: Vec<Server>,
    /// As it was last said.
    leader: Option<u16>,
}

impl Ensemble {
    fn start(&mut self, folder: &Folder) -> Result<(), Failure> {
        for server in &mut self.servers {
            server.start()?;
        }
        let fate = match folder.is_temporary {
            true => "deleted on exit",
            false => "kept",
        };
        say!(std: "data: {} ({fate})", folder.path.display());
        for server in &self.servers {
            say!(std: "server {}: {}, process {}, log {}", server.id, server.client_address(), server.pid(),
                server.log().display());
        }
        let addresses = self.servers.iter().map(|s| s.client_address().to_string());
        let addresses: Vec<String> = addresses.collect();
        say!(std: "connect string: {}", addresses.join(","));
        let etcd_ports = self.servers.iter().filter_map(|server| server.etcd_port);
        let endpoints: Vec<String> = etcd_ports
            .map(|port| format!("http://127.0.0.1:{port}"))
            .collect();
        if !endpoints.is_empty() {
            say!(std: "etcd endpoints: {}", endpoints.join(","));
        }
        let consoles: Vec<String> = self.servers.iter().map(Server::console).collect();
        say!(std: "console: {}", consoles.join(" "));
        say!(std: "press Ctrl-C to stop all servers");
        Ok(())
    }

    /// Starts again what has ended, and tells of a new leader. Can be dropped at any time.
    async fn look(&mut self) -> Result<(), Failure> {
        sleep(LOOK).await;
        for server in &mut self.servers {
            server.look_after()?;
        }
        let mut leader = None;
        for server in &self.servers {
            if server.leads().await {
                leader = Some(server.id);
            }
        }
        if leader != self.leader {
            match leader {
                Some(id) => say!(std: "leader: server {id}"),
                None => say!(std: "leader: none"),
            }
            self.leader = leader;
        }
        Ok(())
    }

    /// Asks all to stop, and waits; kills them at a second signal, or when they take too long.
    async fn stop(&mut self, signals: &mut Signals) {
        for server in &mut self.servers {
            server.ask_to_stop();
        }
        let deadline = Instant::now() + STOP_LIMIT;
        while self.servers.iter_mut().any(Server::is_running) && Instant::now() < deadline {
            tokio::select! {
                () = sleep(STOP_LOOK) => {}
                _ = signals.next() => break,
            }
        }
        for server in &mut self.servers {
            server.kill();
        }
    }
}

/// One server: its folder, its ports, its process.
struct Server {
    id: u16,
    folder: PathBuf,
    client_port: u16,
    etcd_port: Option<u16>,
    /// Set by [`Self::choose_admin_port`].
    admin_port: u16,
    process: Option<Child>,
    /// It has ended, and is started again at this time.
    restart_at: Option<Instant>,
}

impl Server {
    fn new(folder: &Path, id: u16, given: &Dev) -> Self {
        Self {
            id,
            folder: folder.join(format!("server{id}")),
            // Both are bounded: see CLIENT_PORT_MAX.
            client_port: given.client_port + (id - 1),
            etcd_port: given.etcd_port.map(|first| first + (id - 1)),
            admin_port: 0,
            process: None,
            restart_at: None,
        }
    }

    fn client_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.client_port).into()
    }

    fn peer_ports(&self) -> [u16; 2] {
        [PEER_PORT_OFFSET, ELECTION_PORT_OFFSET].map(|offset| self.client_port + offset)
    }

    fn console(&self) -> String {
        format!("http://127.0.0.1:{}/console/", self.admin_port)
    }

    fn log(&self) -> PathBuf {
        self.folder.join("server.log")
    }

    fn pid(&self) -> u32 {
        self.process.as_ref().map_or(0, Child::id)
    }

    /// Before anything is started: three servers that fail to start, one by one, explain less.
    fn reserve_ports(&self, reserved: &mut Vec<TcpListener>) -> Result<(), Failure> {
        let [peer, election] = self.peer_ports();
        let ports = [self.client_port, peer, election].map(|port| (port, "--client-port"));
        let etcd_port = self.etcd_port.map(|port| (port, "--etcd-port"));
        for (port, flag) in ports.into_iter().chain(etcd_port) {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
                failure!(Bind: "server {} needs 127.0.0.1:{port}: {error}: choose other ports with {flag}",
                    self.id)
            })?;
            reserved.push(listener);
        }
        Ok(())
    }

    /// Another program often has 8080, and the console's printed URL must not lead there.
    fn choose_admin_port(&mut self, reserved: &mut Vec<TcpListener>) -> Result<(), Failure> {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let failed =
            |error| failure!(Bind: "server {} cannot bind an admin port: {error}", self.id);
        let usual = self.client_port.checked_add(ADMIN_PORT_OFFSET).unwrap_or(0);
        let listener = bind(usual).or_else(|_| bind(0)).map_err(failed)?;
        self.admin_port = listener.local_addr().map_err(failed)?.port();
        reserved.push(listener);
        Ok(())
    }

    /// Writes what the server is started with. Data of other servers or ports would not fit it.
    fn configure(&self, all: &[Self]) -> Result<(), Failure> {
        let mut text = format!(
            "dataDir=data\nclientPortAddress=127.0.0.1\nclientPort={}\n\
             4lw.commands.whitelist=*\ninitLimit=10\nsyncLimit=5\n",
            self.client_port
        );
        // As a folder of an earlier version has it, which goes on.
        let mut without_client_ports = text.clone();
        for server in all {
            let [peer, election] = server.peer_ports();
            let line = format!("server.{}=127.0.0.1:{peer}:{election}", server.id);
            // Writing to a string does not fail.
            let _ = writeln!(text, "{line};127.0.0.1:{}", server.client_port);
            let _ = writeln!(without_client_ports, "{line}");
        }
        let path = self.folder.join("zoo.cfg");
        match fs::read_to_string(&path) {
            Ok(known) if known == text || known == without_client_ports => return Ok(()),
            Ok(_) => {
                bail!(Usage: "{} belongs to an ensemble with different servers or ports: pass the original --servers \
                    and --client-port, or use another --dir", path.display());
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failure("cannot be read", &path, &error)),
        }
        let data = self.folder.join("data");
        let write = || -> io::Result<()> {
            fs::create_dir_all(&data)?;
            fs::write(data.join("myid"), format!("{}\n", self.id))?;
            fs::write(&path, text)
        };
        write().map_err(|error| failure("cannot be written", &self.folder, &error))
    }

    fn start(&mut self) -> Result<(), Failure> {
        let log = self.log();
        let spawn = || -> io::Result<Child> {
            let output = File::options().create(true).append(true).open(&log)?;
            let mut command = Process::new(std::env::current_exe()?);
            for variable in OWN_VARIABLES {
                command.env_remove(variable);
            }
            command.args(["serve", "zoo.cfg", STOP_WITH_STDIN]);
            if let Some(port) = self.etcd_port {
                command.args(["--etcd-port", &port.to_string()]);
            }
            command
                .args(["--admin-port", &self.admin_port.to_string()])
                .current_dir(&self.folder)
                .stdin(Stdio::piped())
                .stdout(output.try_clone()?)
                .stderr(output)
                .spawn()
        };
        let process = spawn().map_err(|error| failure("cannot start the server", &log, &error))?;
        self.process = Some(process);
        self.restart_at = None;
        Ok(())
    }

    /// Starts it again if it has ended, a little later; unless that would not help.
    fn look_after(&mut self) -> Result<(), Failure> {
        if let Some(status) = self.ended() {
            self.process = None;
            let hopeless = [Exit::Usage, Exit::DataDirectory, Exit::Bind]
                .into_iter()
                .find(|exit| status.code() == Some(i32::from(exit.code())));
            if let Some(exit) = hopeless {
                bail!((exit): "server {} exited: {}", self.id, self.last_words());
            }
            say!(std: "server {}: exited ({status}), restarting in {} s", self.id, RESTART_AFTER.as_secs());
            self.restart_at = Some(Instant::now() + RESTART_AFTER);
        }
        if self.restart_at.is_some_and(|at| at <= Instant::now()) {
            self.start()?;
            say!(std: "server {}: process {}", self.id, self.pid());
        }
        Ok(())
    }

    fn ended(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.try_wait().ok().flatten()
    }

    fn is_running(&mut self) -> bool {
        self.process.is_some() && self.ended().is_none()
    }

    fn last_words(&self) -> String {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let line = log.lines().last().unwrap_or("its log is empty");
        line.strip_prefix("quorate: ").unwrap_or(line).to_owned()
    }

    fn ask_to_stop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.stdin.take());
        }
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Fails only if it has ended, which is what we want.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    async fn leads(&self) -> bool {
        let host = ConnectString::from_str(&self.client_address().to_string());
        let host = host.expect("an address is a connect string");
        let words = FourLetterWords::new();
        let asked = words.ask(&host.hosts()[0], &["srvr"], ANSWER_LIMIT).await;
        let leads = |line: &str| matches!(line, "Mode: leader" | "Mode: standalone");
        asked.is_ok_and(|(_, answers)| answers[0].lines().any(leads))
    }
}
