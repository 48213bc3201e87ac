//! A replacement for Apache ZooKeeper's `zkServer.sh`, so that existing scripts keep working.
//!
//! Arguments, variables, files, exit codes and the messages that scripts match are the same as in
//! the original. Output about the JVM and JMX is omitted. This code runs when the binary is invoked
//! as `zkServer.sh`, as in the container image, or as `quorate zkserver`. The packages'
//! `zkServer.sh` script calls the latter after reading `java.env`.

mod pid_file;

use std::env;
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command as Process, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, FromArgMatches};
use quorate_server::config::{Config, Secret, Store, TlsPortSettings};
use quorate_server::security::tls;
use rustix::process::{Pid, Signal, geteuid, kill_process};

use self::pid_file::{Owner, lock_holder};
use super::container;
use super::serve::Serve;
use crate::{Exit, Failure, OrFail as _, jvm_flags, logging, print};

/// How long `start` checks that the server stays up. The original script waits equally long.
const START_LOOK: Duration = Duration::from_secs(1);
/// How long `start` waits for a concurrent `start`, which takes about a second.
const START_LOCK_LIMIT: Duration = Duration::from_secs(10);
/// Enough time to close the log, unless a disk hangs.
const STOP_LIMIT: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(50);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Far larger than any `srvr` response.
const ANSWER_BYTES_MAX: u64 = 1 << 16;

/// The name of ZooKeeper's script.
pub(crate) const SCRIPT: &str = "zkServer.sh";
/// The program name in the command line of a server that `start` has launched.
const SERVER_NAME: &str = "quorate";

/// Start, stop or query a server like ZooKeeper's zkServer.sh
#[derive(clap::Args)]
#[command(hide = true)]
pub(crate) struct Zkserver {
    #[arg(
        id = "words",
        value_name = "words",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    pub(crate) words: Vec<OsString>,
}

/// Runs the `zkServer.sh` command given by `words`.
pub(crate) fn answer(mut words: Vec<OsString>) -> Result<Exit, Failure> {
    let mut folder = env::var_os("ZOOCFGDIR").map(PathBuf::from);
    if words.len() > 1 && words[0] == "--config" {
        folder = Some(words.remove(1).into());
        words.remove(0);
    }
    let mut words = words.into_iter();
    let verb = words.next().unwrap_or_default();
    let place = Place::find(folder, words.next());
    match verb.to_str().unwrap_or_default() {
        "start" => place.start(),
        "start-foreground" => place.start_here(),
        "stop" => place.stop(),
        "restart" => {
            place.stop()?;
            place.start()
        }
        "status" => place.status(),
        "version" => {
            say!(std: "Quorate version: {}", env!("CARGO_PKG_VERSION"));
            Ok(Exit::Graceful)
        }
        "print-cmd" => {
            say!(std: "{:?}", place.process(&output_file()?)?);
            Ok(Exit::Graceful)
        }
        _ => {
            print::error(
                "Usage: zkServer.sh [--config <conf-dir>] {start|start-foreground|stop|version|restart|status|\
                 print-cmd} [zoo.cfg]"
                    .to_owned(),
            );
            // The original script also exits with 0 here.
            Ok(Exit::Graceful)
        }
    }
}

fn print(text: &str) {
    let mut output = io::stdout();
    let _ = write!(output, "{text}").and_then(|()| output.flush());
}

/// Identifies the server to act on.
struct Place {
    /// `None` in a container without a `zoo.cfg`, where environment variables apply.
    zoo_cfg: Option<PathBuf>,
}

impl Place {
    /// Locates the configuration file. A bare file name is relative to `ZOOCFGDIR`, which the
    /// packages' script always sets and the container image never does.
    fn find(folder: Option<PathBuf>, file: Option<OsString>) -> Self {
        let is_container = folder.is_none();
        let folder = folder.unwrap_or_else(|| "/conf".into());
        let file = file.or_else(|| nonempty_variable("ZOOCFG"));
        let path = folder.join(file.clone().unwrap_or_else(|| "zoo.cfg".into()));
        let path = match &file {
            // A path with a directory is used as given, relative to the working directory.
            Some(file) if Path::new(file).components().count() > 1 => file.into(),
            _ => path,
        };
        if file.is_none() && is_container && !path.exists() {
            return Self { zoo_cfg: None };
        }
        say!(err: "Using config: {}", path.display());
        Self {
            zoo_cfg: Some(path),
        }
    }

    /// Returns the `quorate` arguments that run the server.
    fn arguments(&self) -> Vec<OsString> {
        let mut arguments = vec!["container".into()];
        arguments.extend(self.zoo_cfg.as_ref().map(OsString::from));
        arguments
    }

    fn given(&self) -> Result<Serve, Failure> {
        let command = Serve::augment_args(clap::Command::new("container"));
        let matches = command.try_get_matches_from(self.arguments());
        let given = matches.and_then(|matches| Serve::from_arg_matches(&matches));
        given.map_err(|error| Failure::new(Exit::Usage, crate::one_line("zkserver", &error)))
    }

    fn config(&self) -> Result<Config, Failure> {
        Ok(container::load(&self.given()?)?.0.config)
    }

    /// Returns the server that the PID file names, if any.
    fn running(&self, config: &Config) -> Option<(Pid, Owner)> {
        let (file, zoo_cfg) = (pid_file(config), self.zoo_cfg.as_deref());
        let process = pid_file::Process::find(&file, zoo_cfg)?;
        Some((process.pid, process.owner(&file, &config.data_dir, zoo_cfg)))
    }

    fn start_here(&self) -> Result<Exit, Failure> {
        container::run(&self.given()?)
    }

    fn start(&self) -> Result<Exit, Failure> {
        let config = self.config()?;
        let pid_file = pid_file(&config);
        refuse_as_root(&config)?;
        print("Starting zookeeper ... ");
        let _lock = lock_out_other_starts();
        let recognized = self
            .running(&config)
            .filter(|(_, owner)| *owner != Owner::Other);
        let recognized = recognized.map(|(pid, _)| pid.as_raw_pid());
        if let Some(pid) = recognized.or_else(|| lock_holder(&pid_file, &config.data_dir)) {
            say!(std: "already running as process {pid}.");
            return Ok(Exit::Other);
        }
        let output = output_file()?;
        container::make_data_dir(&config.data_dir).map_err(|error| {
            let folder = config.data_dir.display();
            failure!(DataDirectory: "{folder}: {error}")
        })?;
        if let Some(directory) = pid_file.parent() {
            fs::create_dir_all(directory).map_err(|error| {
                say!(std: "FAILED TO WRITE PID");
                let directory = directory.display();
                failure!(Other: "cannot create {directory}: {error}: create it, or set ZOOPIDFILE to another path")
            })?;
        }
        let mut server = self.process(&output)?;
        let mut server = server
            .spawn()
            .map_err(|error| failure!(Other: "cannot start the server: {error}"))?;
        if let Err(error) = fs::write(&pid_file, server.id().to_string()) {
            say!(std: "FAILED TO WRITE PID");
            // Without a PID file, `stop` could not find the server.
            let _ = server.kill();
            let _ = server.wait();
            let pid_file = pid_file.display();
            bail!(Other: "{pid_file}: {error}");
        }
        let looked = Instant::now();
        while looked.elapsed() < START_LOOK {
            if let Ok(Some(_)) = server.try_wait() {
                say!(std: "FAILED TO START");
                let _ = fs::remove_file(&pid_file);
                let why = last_words(&output).unwrap_or_else(|| output.display().to_string());
                print::error(why);
                return Ok(Exit::Other);
            }
            sleep(LOOK);
        }
        say!(std: "STARTED");
        Ok(Exit::Graceful)
    }

    /// Builds the command for a server that outlives this process and its terminal.
    fn process(&self, output: &Path) -> Result<Process, Failure> {
        let fail = |error: io::Error| {
            let output = output.display();
            failure!(Other: "{output}: {error}: set ZOO_LOG_DIR")
        };
        let program = env::current_exe().or_fail(Exit::Other)?;
        let open = || OpenOptions::new().append(true).create(true).open(output);
        let mut process = Process::new(&program);
        process
            // The file may have any name, such as `quorate-0.3.1`, but `stop` must recognize the process.
            .arg0(program.with_file_name(SERVER_NAME))
            .args(self.arguments())
            .stdin(Stdio::null())
            .stdout(open().map_err(fail)?)
            .stderr(open().map_err(fail)?)
            .process_group(0);
        if env::var_os(logging::FILE_VARIABLE).is_none() {
            process.env(logging::FILE_VARIABLE, output);
        }
        Ok(process)
    }

    fn stop(&self) -> Result<Exit, Failure> {
        let config = self.config()?;
        let pid_file = pid_file(&config);
        print("Stopping zookeeper ... ");
        let running = self.running(&config);
        if let Some((pid, Owner::Unclear)) = running {
            say!(std: "FAILED TO STOP");
            let (pid, directory) = (pid.as_raw_pid(), config.data_dir.display());
            bail!(Other: "process {pid} was started with this configuration file, but does not use {directory}: if it is this \
                server, run `kill {pid}`; otherwise delete {}", pid_file.display());
        }
        let Some((pid, Owner::This)) = running else {
            if let Some(pid) = lock_holder(&pid_file, &config.data_dir) {
                say!(std: "FAILED TO STOP");
                let directory = config.data_dir.display();
                bail!(Other: "process {pid} still uses {directory}, but its program is not named {SERVER_NAME}: \
                    check that it is the server, and run `kill {pid}`");
            }
            match pid_file.exists() {
                true => say!(std: "no zookeeper to stop: the process has already exited"),
                false => {
                    say!(std: "no zookeeper to stop (could not find file {})", pid_file.display());
                }
            }
            let _ = fs::remove_file(&pid_file);
            return Ok(Exit::Graceful);
        };
        kill_process(pid, Signal::TERM)
            .map_err(|error| failure!(Other: "process {pid:?}: {error}"))?;
        let asked = Instant::now();
        // The server releases its directory before it exits.
        while pid_file::Process::find(&pid_file, self.zoo_cfg.as_deref()).is_some() {
            if asked.elapsed() > STOP_LIMIT {
                say!(std: "STILL STOPPING");
                return Ok(Exit::Other);
            }
            sleep(LOOK);
        }
        let _ = fs::remove_file(&pid_file);
        say!(std: "STOPPED");
        Ok(Exit::Graceful)
    }

    fn status(&self) -> Result<Exit, Failure> {
        let config = self.config()?;
        let address = reachable(config.client_address);
        let needs_tls = config.tls.secure_clients_only;
        say!(std: "Client port found: {}. Client address: {}. Client SSL: {needs_tls}.", address.port(),
            address.ip());
        let answer = match needs_tls {
            true => ask_by_tls(&config, address),
            false => ask(address, "srvr"),
        };
        let (answer, fault) = match answer {
            Ok(answer) => (answer, None),
            // Skip OS errors such as a refused connection: the default message below covers them.
            Err(error) => (String::new(), error.get_ref().map(ToString::to_string)),
        };
        if let Some(mode) = answer.lines().find(|line| line.starts_with("Mode: ")) {
            say!(std: "{mode}");
            return Ok(Exit::Graceful);
        }
        match (answer.lines().last(), fault) {
            (Some(why), _) => {
                say!(std: "Error contacting service. It is not serving clients: {why}");
            }
            (None, Some(fault)) => say!(std: "Error contacting service: {fault}"),
            (None, None) => say!(std: "Error contacting service. It is probably not running."),
        }
        Ok(Exit::Other)
    }
}

/// Replaces a wildcard address with loopback.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

/// Queries the status of a server that accepts only TLS clients. Tries the admin port first,
/// because the client port requires a certificate.
fn ask_by_tls(config: &Config, address: SocketAddr) -> io::Result<String> {
    let answer = ask_as_administrator(config);
    match &config.tls.client {
        Some(own) => answer.or_else(|_| {
            let client = as_client(own.clone());
            tls::probe::ask(own, &client, address, "srvr", ANSWER_LIMIT)
        }),
        None => answer,
    }
}

/// Returns the client's TLS settings: the stores that `CLIENT_JVMFLAGS` names for ZooKeeper's
/// client, or else the server's own.
fn as_client(mut settings: TlsPortSettings) -> TlsPortSettings {
    let flags = jvm_flags::properties("CLIENT_JVMFLAGS");
    let store = |name: &str| {
        let flag = |key: &str| {
            let key = format!("zookeeper.ssl.{name}.{key}");
            let mut flags = flags.iter().rev();
            flags.find(|(set, _)| *set == key).map(|(_, value)| value)
        };
        Some(Store {
            path: flag("location")?.into(),
            password: flag("password").cloned().map(Secret::new),
            password_path: flag("passwordPath").map(PathBuf::from),
        })
    };
    if let Some(key_store) = store("client.keyStore").or_else(|| store("keyStore")) {
        settings.key_store = key_store;
    }
    settings.trust_store = store("trustStore").or(settings.trust_store);
    settings
}

/// Queries the server's mode on the admin port.
fn ask_as_administrator(config: &Config) -> io::Result<String> {
    let Some(address) = config.admin.address else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    let request = format!("GET {}/srvr HTTP/1.0\r\n\r\n", config.admin.command_url);
    let answer = ask(reachable(address), &request)?;
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let answer: serde_json::Value = serde_json::from_str(body)?;
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    Ok(match text(&answer["server_stats"]["server_state"]) {
        mode if mode.is_empty() => text(&answer["error"]),
        mode => format!("Mode: {mode}"),
    })
}

/// Sends `question` and reads until the server closes the connection.
fn ask(address: SocketAddr, question: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, ANSWER_LIMIT)?;
    stream.set_read_timeout(Some(ANSWER_LIMIT))?;
    stream.write_all(question.as_bytes())?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer)?;
    Ok(answer)
}

/// ZooKeeper's script treats an empty variable as unset.
fn nonempty_variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

fn pid_file(config: &Config) -> PathBuf {
    let named = nonempty_variable("ZOOPIDFILE").map(PathBuf::from);
    named.unwrap_or_else(|| config.data_dir.join("zookeeper_server.pid"))
}

/// Fails if root starts a server in another user's directory. That user's server could not open the
/// files that root would create.
fn refuse_as_root(config: &Config) -> Result<(), Failure> {
    let owner = fs::metadata(&config.data_dir).map_or(0, |found| found.uid());
    if geteuid().is_root() && owner != 0 {
        let folder = config.data_dir.display();
        bail!(Usage: "{folder} belongs to user {owner}, not to root: start the server as that user");
    }
    Ok(())
}

/// Returns the file that receives the server's log and fatal errors.
fn output_file() -> Result<PathBuf, Failure> {
    let folder = env::var_os("ZOO_LOG_DIR").map_or_else(|| "/logs".into(), PathBuf::from);
    fs::create_dir_all(&folder).map_err(|error| {
        let folder = folder.display();
        failure!(Other: "{folder}: {error}: set ZOO_LOG_DIR")
    })?;
    let user = env::var("USER").unwrap_or_default();
    let host = crate::platform::host_name();
    Ok(folder.join(format!("zookeeper-{user}-server-{host}.out")))
}

/// Waits for another `start` with the same output file, which would replace or remove the PID file. After an error or
/// [`START_LOCK_LIMIT`], the start continues without the lock.
fn lock_out_other_starts() -> Option<fs::File> {
    let path = output_file().ok()?;
    let file = OpenOptions::new().append(true).create(true).open(path);
    let (file, begun) = (file.ok()?, Instant::now());
    while matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock))
        && begun.elapsed() < START_LOCK_LIMIT
    {
        sleep(LOOK);
    }
    Some(file)
}

/// Returns the last fatal error in the server's output.
fn last_words(output: &Path) -> Option<String> {
    let text = fs::read(output).ok()?;
    let text = String::from_utf8_lossy(&text);
    let said = text
        .lines()
        .rev()
        .find(|line| line.starts_with("quorate: "))?;
    Some(said.to_owned())
}
