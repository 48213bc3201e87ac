//! Configures, starts and stops server processes, and finds their leader.
//!
//! A system is one standalone server or an ensemble of three. All servers listen on loopback, and
//! each has its own directory on the measured disk. Performance-related settings keep their
//! defaults, so every server persists a write before acknowledging it.

use std::env;
use std::fmt::{self, Display, Write as _};
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{self, Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, ValueEnum};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::etcd;
use crate::machine::{self, Memory};
use crate::session::Session;
use crate::workload::unwatched;

const START_PATIENCE: Duration = Duration::from_secs(180);
const STOP_PATIENCE: Duration = Duration::from_secs(30);
const QUESTION_PATIENCE: Duration = Duration::from_secs(10);
/// The interval between readiness probes, and therefore the resolution of measured startup times.
const RETRY: Duration = Duration::from_millis(10);
/// The timeout of one readiness probe. Some servers accept connections before they are ready and
/// never respond on them, so probes overlap instead of waiting for each other.
const ATTEMPT: Duration = Duration::from_secs(10);
const ATTEMPTS_AT_ONCE: usize = 100;
/// How much of the end of a failed server's output is shown.
const OUTPUT_SHOWN_BYTES: usize = 2_000;
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
const SETPRIV: &str = "/usr/bin/setpriv";
/// etcd keeps every version of every key until it is compacted, and rejects writes at its default
/// quota of 2 GiB. This value is the largest that its manual suggests.
const ETCD_QUOTA_BYTES: u64 = 8 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum System {
    Zookeeper,
    Etcd,
    /// The build of Quorate that `--before` names
    Before,
    Quorate,
    Floor,
}

impl System {
    /// Parses the name of a system that serves the etcd API.
    pub(crate) fn parse_with_etcd_api(text: &str) -> Result<Self, String> {
        match Self::from_str(text, false) {
            Ok(system @ (Self::Etcd | Self::Before | Self::Quorate)) => Ok(system),
            _ => Err("expected etcd, quorate or before".to_owned()),
        }
    }
}

impl Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Zookeeper => "ZooKeeper",
            Self::Etcd => "etcd",
            Self::Before => "before",
            Self::Quorate => "Quorate",
            Self::Floor => "floor",
        })
    }
}

/// Returns the default of `--quorate`. A `dist` build of this tool measures the `dist` build of the server.
fn default_binary() -> &'static str {
    let own = env::current_exe().unwrap_or_default();
    match own
        .parent()
        .is_some_and(|directory| directory.ends_with("dist"))
    {
        true => "target/dist/quorate",
        false => "target/release/quorate",
    }
}

/// What is needed to start them, and where.
#[derive(Args, Clone, Debug)]
pub(crate) struct Programs {
    /// Parent of the servers' data directories, on the disk to measure. An interrupted run leaves its data there
    #[arg(long, default_value = "target/bench-data")]
    pub(crate) dir: PathBuf,
    /// The Quorate binary to measure
    #[arg(long, default_value = default_binary())]
    pub(crate) quorate: PathBuf,
    /// An earlier Quorate binary to compare with. Required by guard; also used by compare, compare-ensemble, failover,
    /// kubernetes and zones
    #[arg(long, value_parser = parse_existing_file)]
    before: Option<PathBuf>,
    /// The Java binary that runs ZooKeeper
    #[arg(long, default_value = "/usr/bin/java")]
    pub(crate) java: PathBuf,
    /// Class path of Apache ZooKeeper, such as 'apache-zookeeper-3.9.6-bin/lib/*'; the default is Debian's package
    #[arg(
        long,
        default_value = "/etc/zookeeper/conf:/usr/share/java/zookeeper.jar"
    )]
    zookeeper_classpath: String,
    /// The etcd server binary; the default is Debian's package
    #[arg(long, default_value = "/usr/bin/etcd")]
    pub(crate) etcd: PathBuf,
    /// Use Quorate's etcd API instead of its ZooKeeper protocol
    #[arg(long)]
    pub(crate) etcd_api: bool,
    /// The address on which servers listen for their peers.
    #[arg(skip = Ipv4Addr::LOCALHOST)]
    pub(crate) peer_host: Ipv4Addr,
}

fn parse_existing_file(text: &str) -> Result<PathBuf, String> {
    match fs::metadata(text) {
        Ok(metadata) if metadata.is_file() => Ok(text.into()),
        Ok(_) => Err("not a file".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

impl Programs {
    /// Returns `selected`, or by default etcd, the earlier build if one was given, and Quorate.
    pub(crate) fn etcd_api_systems(&self, selected: &[System]) -> Vec<System> {
        match selected {
            [] if self.has(System::Before) => vec![System::Etcd, System::Before, System::Quorate],
            [] => vec![System::Etcd, System::Quorate],
            _ => selected.to_vec(),
        }
    }

    /// Returns true if `system` is installed.
    pub(crate) fn has(&self, system: System) -> bool {
        // In a Java class path, `lib/*` means all jars in that directory.
        let exists = |part: PathBuf| match part.ends_with("*") {
            true => part.with_file_name(".").exists(),
            false => part.exists(),
        };
        let has_classes = || env::split_paths(&self.zookeeper_classpath).all(exists);
        match system {
            System::Zookeeper => self.java.is_file() && has_classes(),
            System::Etcd => self.etcd.is_file(),
            System::Before => self.before.is_some(),
            System::Quorate => self.quorate.is_file(),
            System::Floor => true,
        }
    }

    /// Returns the same programs, with Quorate serving the etcd API or the ZooKeeper protocol.
    pub(crate) fn with_etcd_api(&self, etcd_api: bool) -> Self {
        Self {
            etcd_api,
            ..self.clone()
        }
    }

    /// Fails unless all of `systems` are installed, so that a long run does not fail halfway.
    pub(crate) fn require(&self, systems: &[System]) -> Result<()> {
        for system in systems {
            let problem = match system {
                System::Zookeeper => {
                    "ZooKeeper was not found: check --java and --zookeeper-classpath".to_owned()
                }
                System::Etcd => format!(
                    "{} is not a file: set --etcd to the etcd binary",
                    self.etcd.display()
                ),
                System::Before => "no earlier build was given: add --before BINARY".to_owned(),
                System::Quorate | System::Floor => {
                    format!(
                        "{} is not a file: set --quorate to the Quorate binary",
                        self.quorate.display()
                    )
                }
            };
            ensure!(self.has(*system), problem);
        }
        Ok(())
    }

    /// Builds the command that runs server `index` (zero-based) in `dir`, after the shell commands
    /// in `first`.
    fn command(
        &self,
        system: System,
        dir: &Path,
        index: usize,
        ports: &[Ports],
        first: &str,
    ) -> Result<Command> {
        let client_port = ports[index].client;
        let serve = match self.etcd_api {
            true => format!("serve zoo.cfg --client-port=0 --etcd-port={client_port}"),
            false => "serve zoo.cfg".to_owned(),
        };
        let (program, arguments) = match system {
            // Matches Debian's start scripts: the default heap size (a quarter of the memory), JMX
            // enabled, and INFO logging to a file. The admin server is off because its port is
            // fixed.
            System::Zookeeper => (
                self.java.clone(),
                "-Dzookeeper.log.dir=. -Dzookeeper.root.logger=INFO,ROLLINGFILE \
                 -Dzookeeper.admin.enableServer=false -Dcom.sun.management.jmxremote \
                 -Dcom.sun.management.jmxremote.local.only=true \
                 org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg"
                    .to_owned(),
            ),
            System::Before => (self.before.clone().unwrap_or_default(), serve),
            System::Quorate => (self.quorate.clone(), serve),
            System::Floor => (
                env::current_exe()?,
                format!("floor-server --dir data --port {client_port}"),
            ),
            System::Etcd => {
                let url = |port| format!("http://{}:{port}", self.peer_host);
                let client = format!("http://127.0.0.1:{client_port}");
                let own = url(ports[index].peer);
                let peers = ports.iter().enumerate();
                let peers = peers.map(|(index, ports)| format!("{index}={}", url(ports.peer)));
                let peers = peers.collect::<Vec<_>>().join(",");
                let arguments = format!(
                    "--name={index} --data-dir=data \
                     --listen-client-urls={client} --advertise-client-urls={client} \
                     --listen-peer-urls={own} --initial-advertise-peer-urls={own} \
                     --initial-cluster={peers} --quota-backend-bytes={ETCD_QUOTA_BYTES}"
                );
                (self.etcd.clone(), arguments)
            }
        };
        // Kill the servers when this process exits, even if it crashes.
        let guard = match Path::new(SETPRIV).exists() {
            true => format!("{SETPRIV} --pdeathsig KILL --"),
            false => String::new(),
        };
        let classes = env::split_paths(&self.zookeeper_classpath).map(path::absolute);
        let classes = classes.collect::<Result<Vec<_>, _>>()?;
        let mut command = Command::new("/bin/sh");
        command
            .args(["-ec", &format!("{first}\nexec {guard} \"$@\""), "sh"])
            .arg(path::absolute(program)?)
            .args(arguments.split(' '))
            .env("CLASSPATH", env::join_paths(classes)?)
            .current_dir(dir)
            .stdin(Stdio::null());
        Ok(command)
    }
}

/// The ports of one server. `peer` and `election` are for traffic between servers.
#[derive(Debug)]
struct Ports {
    client: u16,
    metrics: u16,
    peer: u16,
    election: u16,
}

/// A set of server processes and their temporary directory. Dropping it kills the processes and
/// deletes the directory, even after a failure, because a comparison writes gigabytes.
#[derive(Debug)]
pub(crate) struct Servers {
    pub(crate) system: System,
    pub(crate) speaks_etcd: bool,
    pub(crate) addresses: Vec<SocketAddr>,
    /// The addresses of Quorate's Prometheus endpoints.
    pub(crate) metrics: Vec<SocketAddr>,
    /// The time from spawning the processes until each had served its first read.
    pub(crate) ready_after: Duration,
    /// How many runs were repeated because the servers were unavailable.
    pub(crate) outages: usize,
    /// A new subdirectory of `--dir`, so that the user's other files there are left alone.
    dir: TempDir,
    commands: Vec<Command>,
    /// `None` for a server that was killed.
    processes: Vec<Option<Child>>,
}

impl Servers {
    /// Starts `count` servers without data, and waits until all of them serve reads.
    pub(crate) async fn start(programs: &Programs, system: System, count: usize) -> Result<Self> {
        Self::start_with(programs, system, count, "", "").await
    }

    /// Like [`Self::start`], but appends `more` to the configuration, and runs the shell commands
    /// in `first` in each server's process before it execs the server.
    pub(crate) async fn start_with(
        programs: &Programs,
        system: System,
        count: usize,
        more: &str,
        first: &str,
    ) -> Result<Self> {
        ensure!(programs.has(system), "{system} is not installed");
        let ports = free_ports(count, programs.peer_host)?;
        fs::create_dir_all(&programs.dir)?;
        let dir = tempfile::Builder::new()
            .prefix(&format!("bench-{system}-"))
            .tempdir_in(path::absolute(&programs.dir)?)?;
        let mut servers = Self {
            system,
            speaks_etcd: system == System::Etcd || programs.etcd_api,
            addresses: Vec::new(),
            metrics: Vec::new(),
            ready_after: Duration::ZERO,
            outages: 0,
            dir,
            commands: Vec::new(),
            processes: Vec::new(),
        };
        for (index, own) in ports.iter().enumerate() {
            let dir = servers.dir_of(index);
            configure(&dir, system, index, programs.peer_host, &ports, more)
                .with_context(|| format!("writing a configuration to {}", dir.display()))?;
            let command = programs.command(system, &dir, index, &ports, first)?;
            servers.commands.push(command);
            servers.addresses.push(([127, 0, 0, 1], own.client).into());
            servers.metrics.push(([127, 0, 0, 1], own.metrics).into());
            servers.processes.push(None);
        }
        servers.start_all().await?;
        Ok(servers)
    }

    async fn start_all(&mut self) -> Result<()> {
        let since = Instant::now();
        for index in 0..self.commands.len() {
            self.start_one(index)?;
        }
        self.wait_until_ready().await?;
        self.ready_after = since.elapsed();
        Ok(())
    }

    fn dir_of(&self, index: usize) -> PathBuf {
        self.dir.path().join((index + 1).to_string())
    }

    pub(crate) fn data_dir(&self, index: usize) -> PathBuf {
        self.dir_of(index).join("data")
    }

    /// Kills a member of an ensemble and deletes its data, except for `myid`.
    pub(crate) fn wipe(&mut self, index: usize) -> Result<()> {
        self.kill(index);
        let dir = self.data_dir(index);
        let id = fs::read(dir.join("myid"))?;
        fs::remove_dir_all(&dir)?;
        fs::create_dir(&dir)?;
        Ok(fs::write(dir.join("myid"), id)?)
    }

    /// Starts one server on its existing data. Its output goes to a file in its directory.
    pub(crate) fn start_one(&mut self, index: usize) -> Result<()> {
        let output = File::create(self.dir_of(index).join("output"))?;
        let command = &mut self.commands[index];
        let process = command.stdout(output.try_clone()?).stderr(output).spawn();
        self.processes[index] = Some(process.context("starting a server")?);
        Ok(())
    }

    /// Waits until every server serves reads.
    pub(crate) async fn wait_until_ready(&mut self) -> Result<()> {
        let since = Instant::now();
        for (index, address) in self.addresses.clone().into_iter().enumerate() {
            let is_etcd = self.speaks_etcd;
            let check = || self.check_running();
            let ready = wait(address, is_etcd, since, START_PATIENCE, check).await;
            ready.with_context(|| {
                let (name, output) = (self.system, self.output_end(index));
                format!("{name} does not serve; the end of its output: {output}")
            })?;
        }
        Ok(())
    }

    /// Fails if a server has exited unexpectedly.
    pub(crate) fn check_running(&mut self) -> Result<()> {
        for index in 0..self.processes.len() {
            if let Some(process) = &mut self.processes[index]
                && let Some(status) = process.try_wait()?
            {
                let (name, output) = (self.system, self.output_end(index));
                bail!("{name} ended early ({status}); the end of its output: {output}");
            }
        }
        Ok(())
    }

    fn output_end(&self, index: usize) -> String {
        let output = fs::read(self.dir_of(index).join("output")).unwrap_or_default();
        let from = output.len().saturating_sub(OUTPUT_SHOWN_BYTES);
        String::from_utf8_lossy(&output[from..]).into_owned()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().flatten().map(Child::id).collect()
    }

    /// Returns the memory usage of the first running server.
    pub(crate) fn memory(&self) -> Result<Memory> {
        machine::memory(self.pids()[0])
    }

    /// Returns the index of the leader. Queries the servers on every call, because the leader may
    /// change.
    pub(crate) async fn leader(&self) -> Result<usize> {
        for (index, address) in self.addresses.iter().enumerate() {
            let leads = match self.speaks_etcd {
                true => etcd::leads(*address).await?,
                // ZooKeeper allows `srvr` by default.
                false => ask(*address, "srvr")
                    .await
                    .is_ok_and(|answer| answer.lines().any(|line| line == "Mode: leader")),
            };
            if leads {
                return Ok(index);
            }
        }
        bail!("no server reports itself as the leader")
    }

    /// Kills one server with SIGKILL.
    pub(crate) fn kill(&mut self, index: usize) {
        if let Some(mut process) = self.processes[index].take() {
            // Fails only if the process has already exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Stops all servers gracefully and deletes their data.
    pub(crate) async fn stop(mut self) -> Result<()> {
        self.end().await
    }

    /// Stops all servers gracefully and starts them again on their data.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        self.end().await?;
        self.start_all().await
    }

    async fn end(&mut self) -> Result<()> {
        self.check_running()?;
        for index in 0..self.processes.len() {
            let since = Instant::now();
            if let Some(process) = &mut self.processes[index] {
                kill_process(Pid::from_child(process), Signal::TERM)?;
                while process.try_wait()?.is_none() && since.elapsed() < STOP_PATIENCE {
                    sleep(Duration::from_millis(5)).await;
                }
            }
            self.kill(index);
        }
        Ok(())
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for index in 0..self.processes.len() {
            self.kill(index);
        }
    }
}

/// Writes `zoo.cfg` and `myid`, which ZooKeeper and Quorate both read.
fn configure(
    dir: &Path,
    system: System,
    index: usize,
    peer_host: Ipv4Addr,
    ports: &[Ports],
    more: &str,
) -> Result<()> {
    fs::create_dir_all(dir.join("data"))?;
    let own = &ports[index];
    let mut config = format!(
        "tickTime=2000\ndataDir=./data\nclientPort={}\nclientPortAddress=127.0.0.1\n\
         maxClientCnxns=0\n{more}",
        own.client
    );
    if matches!(system, System::Before | System::Quorate) {
        writeln!(config, "metricsProvider.className={PROMETHEUS}")?;
        if !more.contains("etcd.quotaBytes=") {
            writeln!(config, "etcd.quotaBytes={ETCD_QUOTA_BYTES}")?;
        }
        writeln!(config, "metricsProvider.httpHost=127.0.0.1")?;
        writeln!(config, "metricsProvider.httpPort={}", own.metrics)?;
    }
    if ports.len() > 1 {
        config.push_str("initLimit=10\nsyncLimit=5\n");
        for (Ports { peer, election, .. }, id) in ports.iter().zip(1..) {
            writeln!(config, "server.{id}={peer_host}:{peer}:{election}")?;
        }
        fs::write(dir.join("data/myid"), format!("{}\n", index + 1))?;
    }
    Ok(fs::write(dir.join("zoo.cfg"), config)?)
}

/// Returns distinct unused ports. They are below the ephemeral range, so that no outgoing
/// connection takes a server's port while the server is down.
fn free_ports(servers: usize, peer_host: Ipv4Addr) -> Result<Vec<Ports>> {
    let first = 10_000 + u16::try_from(std::process::id() % 10_000)?;
    let hosts = [Ipv4Addr::LOCALHOST, peer_host];
    let free = |port: &u16| {
        hosts
            .iter()
            .all(|host| TcpListener::bind((*host, *port)).is_ok())
    };
    let mut ports = (first..first + 10_000).filter(free);
    let mut next = || ports.next().context("there are not enough free ports");
    let servers = (0..servers).map(|_| {
        Ok(Ports {
            client: next()?,
            metrics: next()?,
            peer: next()?,
            election: next()?,
        })
    });
    servers.collect()
}

/// Sends `question` on a new connection, and reads until the server closes it.
pub(crate) async fn ask(server: SocketAddr, question: &str) -> Result<String> {
    let ask = async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(question.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    Ok(timeout(QUESTION_PATIENCE, ask).await??)
}

/// Waits until `server` serves a read, and returns the time elapsed from `since`. Calls
/// `check_server` between attempts, so that the caller can detect that the server has exited.
pub(crate) async fn wait(
    server: SocketAddr,
    is_etcd: bool,
    since: Instant,
    patience: Duration,
    mut check_server: impl FnMut() -> Result<()>,
) -> Result<Duration> {
    let mut attempts = JoinSet::new();
    while since.elapsed() <= patience {
        if attempts.len() < ATTEMPTS_AT_ONCE {
            attempts.spawn(timeout(ATTEMPT, async move {
                match is_etcd {
                    true => etcd::read(server).await,
                    false => read(server).await,
                }
            }));
        }
        let next_attempt = Instant::now() + RETRY;
        while let Ok(Some(ended)) =
            tokio::time::timeout_at(next_attempt.into(), attempts.join_next()).await
        {
            if let Ok(Ok(Ok(()))) = ended {
                return Ok(since.elapsed());
            }
        }
        sleep(next_attempt.saturating_duration_since(Instant::now())).await;
        check_server()?;
    }
    bail!("no answer within {} s", patience.as_secs())
}

async fn read(server: SocketAddr) -> Result<()> {
    let mut session = Session::open(server).await?;
    let exists = quorate_protocol::Request::Exists(unwatched("/".to_owned()));
    session.ask(&exists).await?;
    session.close().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_path_may_have_wildcards() {
        use clap::FromArgMatches as _;
        let has_zookeeper = |classpath| {
            let words = ["", "--java", "/bin/sh", "--zookeeper-classpath", classpath];
            let matches = Programs::augment_args(clap::Command::new("")).get_matches_from(words);
            Programs::from_arg_matches(&matches)
                .unwrap()
                .has(System::Zookeeper)
        };
        assert!(has_zookeeper("src/*:Cargo.toml") && has_zookeeper("*"));
        assert!(!has_zookeeper("missing/*") && !has_zookeeper("src/*:missing.jar"));
    }

    #[test]
    fn an_earlier_build_must_exist_and_is_measured_by_default() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            programs: Programs,
        }
        let parse = |path| <Line as clap::Parser>::try_parse_from(["bench", "--before", path]);
        assert!(parse("/missing").is_err() && parse("/").is_err());
        let programs = parse("/bin/false").unwrap().programs;
        assert!(programs.etcd_api_systems(&[]).contains(&System::Before));
        assert_eq!(programs.etcd_api_systems(&[System::Etcd]), [System::Etcd]);
    }

    #[test]
    fn a_directory_is_not_a_server_binary() {
        for (flag, system) in [("--etcd", System::Etcd), ("--quorate", System::Quorate)] {
            let require = |path| {
                let command = Programs::augment_args(clap::Command::new("bench"));
                let matches = command.get_matches_from(["bench", flag, path]);
                let programs = <Programs as clap::FromArgMatches>::from_arg_matches(&matches);
                programs.unwrap().require(&[system])
            };
            assert!(
                require("/bin/false").is_ok() && require("/bin").is_err(),
                "{flag}"
            );
        }
    }

    #[tokio::test]
    async fn cleanup_keeps_unrelated_files_in_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["Quorate", "etcd"] {
            fs::create_dir(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name).join("data"), "precious").unwrap();
        }
        let programs = Programs {
            dir: dir.path().to_owned(),
            quorate: "/bin/false".into(),
            before: None,
            java: "/usr/bin/java".into(),
            zookeeper_classpath: "/none".to_owned(),
            etcd: "/bin/false".into(),
            etcd_api: false,
            peer_host: Ipv4Addr::LOCALHOST,
        };
        for system in [System::Quorate, System::Etcd] {
            let started = Servers::start(&programs, system, 1).await;
            let error = started.expect_err("it ends at once").to_string();
            assert!(error.contains("does not serve"), "{error}");
            let theirs = dir.path().join(system.to_string()).join("data");
            assert_eq!(fs::read(theirs).unwrap(), b"precious");
        }
        let left = fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(left, 2, "its own folders are gone");
    }
}
