//! One server of `quorate dev`: its configuration and its process.
//!
//! The server's standard input is a socket. The server writes one byte to it once all its ports are serving, and shuts
//! down when the socket is closed.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, PipeWriter};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::str::FromStr as _;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{ConnectString, FourLetterWords};
use quorate_server::admin::access::ACCESS_FILE;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Dev;
use super::directory::{Directory, failure};
use super::ports::Ports;
use crate::commands::serve::STOP_WITH_STDIN;
use crate::{Exit, Failure, platform};

/// The settings that differ between servers. Other variables in the environment apply to all of them.
const OWN_VARIABLES: [&str; 5] = [
    "QUORATE_DATA_DIR",
    "QUORATE_DATA_LOG_DIR",
    "QUORATE_CLIENT_ADDRESS",
    "QUORATE_CLIENT_PORT_NUMBER",
    "QUORATE_ADMIN_PORT_NUMBER",
];
/// A new server writes a whole log segment before it serves, which at the default size is most of its startup time.
const SMALL_SEGMENTS: (&str, &str) = ("QUORATE_LOG_SEGMENT_BYTES", "1048576");
/// For one query to a server, which may be paused.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Long enough to observe the ensemble without a server that has exited.
pub(super) const RESTART_DELAY: Duration = Duration::from_secs(3);

pub(super) struct Server {
    pub(super) id: u16,
    directory: PathBuf,
    ports: Ports,
    has_small_segments: bool,
    /// Becomes the standard output of each process, which never writes to it.
    directory_hold: Option<PipeWriter>,
    state: Mutex<State>,
    /// Whether the current process has reported that it is serving.
    is_ready: watch::Sender<bool>,
}

enum State {
    /// Not started yet, or killed on request.
    Down,
    Running(Process),
    /// Exited unexpectedly, and restarts at this time.
    Exited(Instant),
    /// `quorate dev` is exiting, so the server must not start again.
    Closed,
}

/// Dropping this kills the process and waits for it.
struct Process {
    child: Child,
    input: UnixStream,
    readiness: tokio::task::AbortHandle,
    is_ready: watch::Sender<bool>,
}

impl Drop for Process {
    fn drop(&mut self) {
        self.readiness.abort();
        self.is_ready.send_replace(false);
        // Both fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// What [`Server::restart_if_exited`] has found or done.
pub(super) enum Event {
    Exited(ExitStatus),
    Restarted,
}

impl Server {
    pub(super) fn new(
        id: u16,
        ports: Ports,
        directory: &Directory,
        given: &Dev,
    ) -> Result<Self, Failure> {
        let hold = directory.hold();
        let hold = hold.map_err(|error| failure!(Other: "cannot prepare server {id}: {error}"))?;
        Ok(Self {
            id,
            directory: directory.of_server(id),
            ports,
            has_small_segments: given.is_fixture() && std::env::var_os(SMALL_SEGMENTS.0).is_none(),
            directory_hold: hold,
            state: Mutex::new(State::Down),
            is_ready: watch::Sender::new(false),
        })
    }

    pub(super) fn client_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports.client).into()
    }

    pub(super) fn etcd_address(&self) -> Option<SocketAddr> {
        Some((Ipv4Addr::LOCALHOST, self.ports.etcd?).into())
    }

    pub(super) fn etcd_url(&self) -> Option<String> {
        Some(format!("http://{}", self.etcd_address()?))
    }

    pub(super) fn admin_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.admin)
    }

    /// Returns a link that logs in to the console, if the server is serving. It changes when the server restarts.
    pub(super) fn login_link(&self) -> Option<String> {
        let access = fs::read_to_string(self.data().join(ACCESS_FILE)).ok();
        let access = access.filter(|_| self.is_ready())?;
        let (_, key) = access.trim().split_once(' ')?;
        Some(quorate_console::login_link(&self.admin_url(), key))
    }

    pub(super) fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.directory.join("server.log")
    }

    pub(super) fn pid(&self) -> u32 {
        match &*self.state.lock() {
            State::Running(process) => process.child.id(),
            _ => 0,
        }
    }

    /// Writes `zoo.cfg` and `myid`, or checks that those of an earlier run have the same servers and ports.
    pub(super) fn configure(&self, all: &[Self], given: &Dev) -> Result<(), Failure> {
        let standalone = format!(
            "dataDir=data\nclientPortAddress=127.0.0.1\nclientPort={}\n\
             4lw.commands.whitelist=*\ninitLimit=10\nsyncLimit=5\n",
            self.ports.client
        );
        let (mut with_ports, mut without_ports) = (standalone.clone(), standalone.clone());
        for Self { id, ports, .. } in all {
            let line = format!("server.{id}=127.0.0.1:{}:{}", ports.peer, ports.election);
            // Writing to a string does not fail.
            let _ = writeln!(with_ports, "{line};127.0.0.1:{}", ports.client);
            let _ = writeln!(without_ports, "{line}");
        }
        let path = self.directory.join("zoo.cfg");
        match fs::read_to_string(&path) {
            Ok(known) if known == with_ports && given.control => {
                bail!(Usage: "{} was created without --control, so its membership has client addresses through which \
                    clients would bypass their links: use another --dir", path.display());
            }
            Ok(known) if known == with_ports || known == without_ports => return Ok(()),
            Ok(known) if known == standalone && all.len() == 1 => return Ok(()),
            Ok(_) => {
                bail!(Usage: "{} belongs to an ensemble with different servers or ports: pass the original --servers \
                    and --client-port, or use another --dir", path.display());
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failure("cannot be read", &path, &error)),
        }
        let text = if all.len() == 1 && given.is_fixture() {
            // An empty server with a `server.N` line first waits for former peers to object.
            standalone
        } else if given.control {
            // Curator would read the client addresses from `/zookeeper/config`, and connect to them instead of its link.
            without_ports
        } else {
            with_ports
        };
        let write = || -> io::Result<()> {
            fs::create_dir_all(self.data())?;
            fs::write(self.data().join("myid"), format!("{}\n", self.id))?;
            fs::write(&path, text)
        };
        write().map_err(|error| failure("cannot be written", &self.directory, &error))
    }

    /// Starts a new process, after killing the current one.
    pub(super) fn start(&self) -> Result<(), Failure> {
        let mut state = self.state.lock();
        if !matches!(*state, State::Closed) {
            *state = State::Down;
            let process = self.spawn();
            let process =
                process.map_err(|error| failure("cannot start the server", &self.log(), &error))?;
            *state = State::Running(process);
        }
        Ok(())
    }

    fn spawn(&self) -> io::Result<Process> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let (input, their_input) = UnixStream::pair()?;
        input.set_nonblocking(true)?;
        let mut reports = tokio::net::UnixStream::from_std(input.try_clone()?)?;
        let output: Stdio = match &self.directory_hold {
            Some(hold) => hold.try_clone()?.into(),
            None => log.try_clone()?.into(),
        };
        // The path gives the process its name, but a fixture may have deleted its copy of the binary.
        let path = std::env::current_exe().ok().filter(|path| path.exists());
        let mut command = Command::new(path.unwrap_or_else(platform::own_executable));
        for variable in OWN_VARIABLES {
            command.env_remove(variable);
        }
        command.args(["serve", "zoo.cfg", STOP_WITH_STDIN]);
        if let Some(port) = self.ports.etcd {
            command.args(["--etcd-port", &port.to_string()]);
        }
        let child = command
            .args(["--admin-port", &self.ports.admin.to_string()])
            .envs(self.has_small_segments.then_some(SMALL_SEGMENTS))
            .current_dir(&self.directory)
            .stdin(OwnedFd::from(their_input))
            .stdout(output)
            .stderr(log)
            .spawn()?;
        let is_ready = self.is_ready.clone();
        let readiness = tokio::spawn(async move {
            while reports.read_u8().await.is_ok() {
                is_ready.send_replace(true);
            }
            is_ready.send_replace(false);
        });
        Ok(Process {
            child,
            input,
            readiness: readiness.abort_handle(),
            is_ready: self.is_ready.clone(),
        })
    }

    pub(super) fn is_ready(&self) -> bool {
        *self.is_ready.borrow()
    }

    /// Resolves when all ports are serving and the server has its vote. Cancel safe.
    pub(super) async fn ready(&self) {
        // `self` holds the sender.
        let _ = self.is_ready.subscribe().wait_for(|it| *it).await;
    }

    /// Restarts the server [`RESTART_DELAY`] after an unexpected exit. Fails if the exit code shows that this cannot help.
    pub(super) fn restart_if_exited(&self) -> Result<Option<Event>, Failure> {
        let mut state = self.state.lock();
        match &mut *state {
            State::Running(process) => {
                let Ok(Some(status)) = process.child.try_wait() else {
                    return Ok(None);
                };
                *state = State::Exited(Instant::now() + RESTART_DELAY);
                let permanent = [Exit::Usage, Exit::DataDirectory, Exit::Bind]
                    .into_iter()
                    .find(|exit| status.code() == Some(i32::from(exit.code())));
                if let Some(exit) = permanent {
                    bail!((exit): "server {} exited: {}", self.id, self.last_log_line());
                }
                Ok(Some(Event::Exited(status)))
            }
            State::Exited(restart_at) if *restart_at <= Instant::now() => {
                drop(state);
                self.start().map(|()| Some(Event::Restarted))
            }
            _ => Ok(None),
        }
    }

    pub(super) fn last_log_line(&self) -> String {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let line = log.lines().last().unwrap_or("its log is empty");
        line.strip_prefix("quorate: ").unwrap_or(line).to_owned()
    }

    pub(super) fn is_running(&self) -> bool {
        match &mut *self.state.lock() {
            State::Running(process) => matches!(process.child.try_wait(), Ok(None)),
            _ => false,
        }
    }

    /// Returns true if the server stays down until it is started.
    pub(super) fn is_down(&self) -> bool {
        matches!(*self.state.lock(), State::Down | State::Closed)
    }

    pub(super) fn begin_shutdown(&self) {
        if let State::Running(process) = &*self.state.lock() {
            // Fails only if the process has already exited.
            let _ = process.input.shutdown(Shutdown::Write);
        }
    }

    /// Kills the process and waits for it. The server stays down. Returns false if it was not running.
    pub(super) fn kill(&self) -> bool {
        let mut state = self.state.lock();
        let was_running = matches!(*state, State::Running(_));
        if was_running {
            *state = State::Down;
        }
        was_running
    }

    /// Kills the process, and prevents any restart.
    pub(super) fn close(&self) {
        *self.state.lock() = State::Closed;
    }

    pub(super) async fn leads(&self) -> bool {
        let host = ConnectString::from_str(&self.client_address().to_string());
        let host = host.expect("an address is a valid connect string");
        let words = FourLetterWords::new();
        let asked = words.ask(&host.hosts()[0], &["srvr"], QUERY_TIMEOUT).await;
        let leads = |line: &str| matches!(line, "Mode: leader" | "Mode: standalone");
        asked.is_ok_and(|(_, responses)| responses[0].lines().any(leads))
    }
}
