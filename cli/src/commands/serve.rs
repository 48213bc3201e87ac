//! `quorate serve`: runs one server until it is stopped.

mod settings;
mod signals;

use std::convert::Infallible;
use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use quorate_etcd::EtcdPort;
use quorate_server::admin::port::AdminPort;
use quorate_server::config::{ConfigWarning, FullConfig};
use quorate_server::environment::Environment;
use quorate_server::peers::Links;
use quorate_server::storage::DataDir;
use quorate_server::system::network::SystemNetwork;
use quorate_server::system::{build, threads};
use quorate_server::{Server, StartError};
use rustix::net::SendFlags;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

pub(crate) use self::settings::Serve;
pub(super) use self::settings::{overrides, server_lines};
pub(crate) use self::signals::Signals;
use super::{bootstrap, descriptors};
use crate::online::console::CommandLine;
use crate::{Exit, Failure, OrFail as _, allocator, logging, profile, supervisor};

/// The server stops when its standard input ends. If that is a socket, the server also reports its readiness there.
pub(crate) const STOP_WITH_STDIN: &str = "--stop-with-stdin";

pub(crate) fn run(given: &Serve) -> Result<Exit, Failure> {
    let _flush = logging::start(&given.log)?;
    let loaded =
        FullConfig::load(given.zoo_cfg.as_deref(), &overrides(given)?).or_fail(Exit::Usage)?;
    // The link has the superuser's rights, so it must not reach a log.
    let prints_link = std::io::stdout().is_terminal();
    run_server(given, loaded, prints_link)
}

/// Like [`run`], but with an already loaded configuration. Logging must already be set up.
pub(super) fn run_with(
    given: &Serve,
    loaded: (FullConfig, Vec<ConfigWarning>),
) -> Result<Exit, Failure> {
    // Do not print the login link: a container's terminal output is recorded as its log.
    run_server(given, loaded, false)
}

fn run_server(
    given: &Serve,
    (full, warnings): (FullConfig, Vec<ConfigWarning>),
    prints_link: bool,
) -> Result<Exit, Failure> {
    // `zkServer.sh` does not call this earlier, because the processes that it starts would inherit
    // the setting.
    allocator::begin_small();
    // Log the version first, because it is needed to interpret the rest of the log.
    let commit = build::commit().unwrap_or("unknown");
    tracing::info!(version = build::VERSION, commit, "quorate is starting");
    if let Some(warning) = profile::warning() {
        tracing::warn!("{warning}");
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    descriptors::take(&full.config);
    let runtime = runtime(threads(given, full.config.is_ensemble()))
        .map_err(|error| failure!(Other: "cannot start worker threads: {error}"))?;
    let ended = runtime.block_on(async {
        tokio::select! {
            ended = serve(full, given, prints_link) => ended,
            never = allocator::grow() => match never {},
        }
    });
    // An interrupted startup may still be reading a long log or waiting for peers. Leak the runtime
    // so that it ends with the process: its timers would panic in a runtime that has shut down.
    std::mem::forget(runtime);
    supervisor::flush();
    ended
}

fn runtime(thread_count: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = threads::builder(thread_count);
    // By default a woken task runs next, so each connection's writes pass through Raft as a batch of their own. In FIFO
    // order, all ready connections add theirs first. With several threads, FIFO order would wake another thread at each step.
    #[cfg(tokio_unstable)]
    if thread_count == 1 {
        builder.disable_lifo_slot();
    }
    builder.on_thread_park(allocator::on_idle).build()
}

/// Returns the number of worker threads.
fn threads(given: &Serve, is_ensemble: bool) -> usize {
    let processors = || std::thread::available_parallelism().map_or(1, usize::from);
    given
        .threads
        .map_or_else(|| threads_for(processors(), is_ensemble), usize::from)
}

/// Returns the default number of worker threads: half the processors. The other half is left for
/// the log's threads and the kernel's network stack, and a request that wakes fewer threads has
/// lower latency. A standalone server gets at least two if possible: one applies writes while the
/// other receives the next ones, which raises write throughput by half.
fn threads_for(processors: usize, is_ensemble: bool) -> usize {
    let at_least = if is_ensemble { 1 } else { 2 };
    processors.div_ceil(2).max(at_least.min(processors))
}

/// Runs the server until a signal or a failure.
async fn serve(full: FullConfig, given: &Serve, prints_link: bool) -> Result<Exit, Failure> {
    let config = full.config.clone();
    // Install the handlers first, so that a signal cannot kill the process halfway through
    // recovery.
    let mut stop = Signals::new(given.stop_with_stdin)?.surviving_hangups()?;
    let patience =
        Duration::from_millis(u64::from(config.tick_ms) * u64::from(config.init_limit_ticks));
    let waits_for_others = config.is_ensemble() && !DataDir::is_used(&config.data_dir);
    let etcd = EtcdPort::open(&SystemNetwork, &config).map_err(|(address, error)| {
        if address.port() == 0 {
            return failure!(Bind: "cannot listen for etcd clients ({error}): check the address, and that no other process uses it");
        }
        failure!(Bind: "cannot bind the etcd port {address} ({error}): stop the process that is using it, or choose \
            another port with etcdPort or --etcd-port")
    })?;
    let admin = AdminPort::open(&config, |handle| {
        let bootstrap = bootstrap::endpoint::routes(&config, given.bootstrap_token_file.clone());
        quorate_console::pages(handle, &config, CommandLine).merge(bootstrap)
    });
    let start = on_its_own_thread(Server::start_with(
        Environment::system(),
        full,
        Links::default(),
    ));
    let started = tokio::select! {
        started = start => started,
        never = supervisor::starting(waits_for_others.then_some(patience), given.is_etcd) => match never {},
        // Nothing has been acknowledged yet, so there is nothing to flush.
        signal = stop.next() => {
            tracing::info!(signal, "stopped while starting");
            return Ok(Exit::Graceful);
        }
    };
    let mut server = started.or_fail(Exit::Other)?.map_err(refuse_to_start)?;
    admin.serves(server.node());
    etcd.serves(Some(server.node()));
    loop {
        let ports = (config.admin.address.and(Some(&admin)), &etcd);
        let end = tokio::select! {
            end = attend((&server, &etcd), &mut stop, patience, given.is_etcd) => end?,
            never = report_ready_on_stdin(&server, ports), if given.stop_with_stdin => match never {},
            never = print_login_link(&admin), if prints_link && quorate_console::is_enabled(&config) => match never {},
        };
        if !matches!(end, End::GivesWay) {
            break;
        }
        admin.starts_again();
        etcd.serves(None);
        let restart = on_its_own_thread(server.begin_anew());
        let restarted = tokio::select! {
            restarted = restart => restarted,
            never = supervisor::starting(Some(patience), given.is_etcd) => match never {},
            signal = stop.next() => {
                tracing::info!(signal, "stopped while restarting");
                return Ok(Exit::Graceful);
            }
        };
        server = restarted.or_fail(Exit::Other)?.map_err(refuse_to_start)?;
        admin.serves(server.node());
        etcd.serves(Some(server.node()));
    }
    admin.stops();
    etcd.close().await;
    let ended = end(server, &mut stop).await;
    admin.close().await;
    ended
}

/// Prints a link that logs in to the console, once the admin port is open.
async fn print_login_link(admin: &AdminPort) -> Infallible {
    const BIND_POLL: Duration = Duration::from_millis(100);
    while admin.address().is_none() {
        tokio::time::sleep(BIND_POLL).await;
    }
    if let Some((url, key)) = admin.url_and_key() {
        say!(std: "console: {}", quorate_console::login_link(&url, key));
    }
    std::future::pending().await
}

/// Notifies `quorate dev` once every port is serving and the ensemble can count on this server's vote.
async fn report_ready_on_stdin(
    server: &Server,
    (admin, etcd): (Option<&AdminPort>, &EtcdPort),
) -> Infallible {
    const BIND_POLL: Duration = Duration::from_millis(10);
    server.voting().await;
    etcd.ready().await;
    while admin.is_some_and(|admin| admin.address().is_none()) {
        tokio::time::sleep(BIND_POLL).await;
    }
    // If `quorate dev` is gone, the end of the input stops the server.
    let _ = rustix::net::send(std::io::stdin(), b"\n", SendFlags::empty());
    std::future::pending().await
}

/// Runs a server's startup on a blocking thread. Startup reads all data from disk without yielding,
/// and signals must be handled meanwhile.
fn on_its_own_thread<T: Send + 'static>(
    start: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let runtime = Handle::current();
    tokio::task::spawn_blocking(move || runtime.block_on(start))
}

/// The reason for stopping a healthy server.
enum End {
    Signal,
    /// The server was removed from the cluster while running as `quorate etcd`.
    Removed,
    /// The server's data is to be replaced with another server's.
    GivesWay,
}

/// Supervises a running server until it has to stop.
async fn attend(
    (server, etcd): (&Server, &EtcdPort),
    stop: &mut Signals,
    patience: Duration,
    is_etcd: bool,
) -> Result<End, Failure> {
    let mut is_ready = false;
    loop {
        tokio::select! {
            () = ready(server, etcd, patience, is_etcd), if !is_ready => {
                if server.node().config.zookeeper_port_enabled {
                    tracing::info!(address = %server.client_address(), "serving clients");
                } else {
                    tracing::info!("serving clients on the etcd port only");
                }
                if is_etcd {
                    // Programs that launch etcd wait for this exact message.
                    tracing::info!("ready to serve client requests");
                }
                supervisor::ready("serving clients");
                is_ready = true;
            }
            never = supervisor::watch(server) => match never {},
            // Watch for this even before the server is ready: the disk may fail at the first vote,
            // and the server would then never join its peers. An orderly shutdown is not reliable
            // after a storage failure, but all acknowledged writes are already on disk.
            failure = server.failed() => return Err(Failure::new(Exit::Storage, failure)),
            signal = stop.next_but_for_hangups(|| reload(server)) => {
                match is_ready {
                    true => tracing::info!(signal, "stopping"),
                    false => tracing::info!(signal, "stopped while waiting for the ensemble"),
                }
                return Ok(End::Signal);
            }
            () = server.gives_way() => return Ok(End::GivesWay),
            () = server.removed(), if is_etcd => {
                tracing::warn!(
                    "this member was removed from its cluster, and exits; to add it again, empty its data directory and run \
                     `etcdctl member add`"
                );
                return Ok(End::Removed);
            }
        }
    }
}

/// Reloads the certificates and keys of a running server.
fn reload(server: &Server) {
    match server.reload_certificates() {
        Ok(true) => {
            tracing::info!("SIGHUP: reloaded certificates and keys; they apply to new connections");
        }
        Ok(false) => tracing::info!(
            "SIGHUP: certificates and keys are unchanged; configuration changes require a restart"
        ),
        Err(error) => {
            tracing::warn!("SIGHUP: {error}; the previous certificates and keys remain in use");
        }
    }
}

/// Resolves once clients are served. Logs a warning and notifies the supervisor if that takes
/// longer than `patience`.
async fn ready(server: &Server, etcd: &EtcdPort, patience: Duration, is_etcd: bool) {
    let mut serves = std::pin::pin!(async {
        server.ready().await;
        // ZooKeeper's clients do not wait for the etcd API, which a rolling restart opens only at its end.
        if is_etcd || !server.node().config.zookeeper_port_enabled {
            etcd.ready().await;
        }
    });
    if tokio::time::timeout(patience, &mut serves).await.is_err() {
        tracing::warn!(
            "not serving after {} ms (initLimit × tickTime), still trying: check that a majority of the servers are \
             running and can reach each other",
            patience.as_millis()
        );
        supervisor::waiting(is_etcd);
        serves.await;
    }
}

/// Shuts down gracefully, or immediately on another signal.
async fn end(server: Server, stop: &mut Signals) -> Result<Exit, Failure> {
    supervisor::stopping();
    tokio::select! {
        closed = server.shutdown() => {
            closed.or_fail(Exit::Storage)?;
            tracing::info!("stopped");
        }
        signal = stop.next() => tracing::warn!(signal, "stopped immediately, without closing the log"),
    }
    Ok(Exit::Graceful)
}

pub(super) fn refuse_to_start(error: StartError) -> Failure {
    let exit = match &error {
        StartError::Bind { .. } | StartError::BindPeers { .. } => Exit::Bind,
        // The configuration names files that cannot be used.
        StartError::Tls(_) | StartError::Audit(_) => Exit::Usage,
        StartError::FirstStart(_)
        | StartError::Storage(_)
        | StartError::Takeover(_)
        | StartError::Formation(_)
        | StartError::Renew(_) => Exit::DataDirectory,
        StartError::Consensus(_) => Exit::Storage,
    };
    Failure::new(exit, error)
}

#[cfg(test)]
mod tests {
    use super::threads_for;

    #[test]
    fn threads_default_to_half_the_processors_and_at_least_two_when_standalone() {
        let alone = [1, 2, 3, 4, 7, 64].map(|processors| threads_for(processors, false));
        assert_eq!(alone, [1, 2, 2, 2, 4, 32]);
        let member = [1, 2, 3, 4, 7, 64].map(|processors| threads_for(processors, true));
        assert_eq!(member, [1, 1, 2, 2, 4, 32]);
    }
}
