//! What a server says of itself: `srvr`, `stat`, `cons`, `conf`, `dirs` and `envi`.
//!
//! Line by line as ZooKeeper prints them, because monitors parse them so.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_protocol::OpCode;

use super::metrics::Number;
use crate::config::Role as MemberRole;
use crate::raft::Role;
use crate::raft::leadership::Leadership;
use crate::replica::outbox::{Inner, Outbox};
use crate::serving::node::Node;
use crate::system::build;

/// What clients and exporters take this server for: they choose features by it.
const ZOOKEEPER_VERSION: &str = "3.9.5";

pub(super) fn version() -> String {
    build::behind(ZOOKEEPER_VERSION)
}

fn first_lines(server: &Node) -> String {
    let mode = match server.is_read_only() {
        true => "\nREAD-ONLY mode; serving only read-only clients",
        false => "",
    };
    format!("Zookeeper version: {}{mode}", version())
}

pub(super) fn mode(server: &Node) -> &'static str {
    if server.is_read_only() {
        return "read-only";
    }
    match server.consensus.role() {
        Role::Leader if !server.is_ensemble() => "standalone",
        Role::Leader => "leader",
        Role::Observer => "observer",
        Role::Follower | Role::Candidate | Role::Stopped => "follower",
    }
}

/// What `srvr` and `stat` share.
fn server_lines(server: &Node) -> String {
    let metrics = &server.metrics;
    let latency = metrics.latency();
    let (zxid, nodes) = server
        .replica
        .inspect(|state| (state.last_zxid(), state.node_count()));
    format!(
        "Latency min/avg/max: {}/{}/{}\n\
         Received: {}\n\
         Sent: {}\n\
         Connections: {}\n\
         Outstanding: {}\n\
         Zxid: {zxid}\n\
         Mode: {}\n\
         Node count: {nodes}\n\
         {}",
        latency.min() / 1000,
        Number::Real(latency.mean() / 1000.0),
        latency.max() / 1000,
        metrics.packets_received.load(Relaxed),
        latency.count,
        server.replica.connection_count(),
        server.proposal_budget.outstanding(),
        mode(server),
        proposal_sizes(server),
    )
}

/// A leader's line.
fn proposal_sizes(server: &Node) -> String {
    if mode(server) != "leader" {
        return String::new();
    }
    let sizes = server.metrics.commands.read();
    let [last, min, max] = match sizes {
        Some(sizes) => [sizes.last, sizes.min, sizes.max].map(Number::from),
        None => [Number::Whole(-1); 3],
    };
    format!("Proposal sizes last/min/max: {last}/{min}/{max}\n")
}

pub(super) fn stat(server: &Node) -> String {
    let mut text = format!("{}\nClients:\n", first_lines(server));
    for outbox in server.replica.connections().values() {
        let inner = outbox.lock();
        let _ = writeln!(text, " {}({})", address(outbox, &inner), counts(&inner));
    }
    text.push('\n');
    text.push_str(&server_lines(server));
    text
}

/// The bracketed number is Java's set of interest operations: 1, reading, or 0 before a session.
fn address(outbox: &Outbox, inner: &Inner) -> String {
    let interest = u8::from(inner.session().is_some());
    format!("/{}[{interest}]", outbox.peer())
}

fn counts(inner: &Inner) -> String {
    let stats = inner.stats();
    format!(
        "queued={},recved={},sent={}",
        inner.pending.count(),
        stats.received,
        stats.sent
    )
}

pub(super) fn cons(server: &Node) -> String {
    let mut text = String::new();
    let now_us = server.clock.monotonic_us();
    let now_ms = server.clock.wall_ms();
    for outbox in server.replica.connections().values() {
        let inner = outbox.lock();
        let _ = write!(text, " {}({}", address(outbox, &inner), counts(&inner));
        if let Some(session) = inner.session() {
            let stats = inner.stats();
            let since_ms = now_us.saturating_sub(stats.last_response_us) / 1000;
            let _ = write!(
                text,
                ",sid={},lop={},est={},to={},lcxid={:#x},lzxid={:#x},lresp={},llat={},minlat={},avglat={},maxlat={}",
                session.id,
                stats.last_op.map_or("NA", OpCode::short_name),
                outbox.established_ms(),
                session.timeout_ms,
                stats.last_xid,
                stats.last_zxid,
                now_ms.saturating_sub_unsigned(since_ms),
                stats.last_latency_us / 1000,
                stats.min_latency_us / 1000,
                stats.sum_latency_us / stats.answered.max(1) / 1000,
                stats.max_latency_us / 1000,
            );
        }
        text.push_str(")\n");
    }
    text.push('\n');
    text
}

pub(super) fn conf(server: &Node) -> String {
    let client_port = server.client_address.lock().port();
    let secure = server.secure_client_address;
    let secure_client_port = secure.map_or(-1, |address| i32::from(address.port()));
    let config = &server.config;
    let limit = |limit: Option<std::num::NonZeroU32>| limit.map_or(0, Into::<u32>::into);
    let backlog = config
        .client_listen_backlog
        .map_or_else(|| "-1".to_owned(), |backlog| backlog.to_string());
    let mut text = format!(
        "clientPort={}\n\
         secureClientPort={}\n\
         dataDir={}\n\
         dataDirSize={}\n\
         dataLogDir={}\n\
         dataLogSize={}\n\
         tickTime={}\n\
         maxClientCnxns={}\n\
         minSessionTimeout={}\n\
         maxSessionTimeout={}\n\
         clientPortListenBacklog={backlog}\n\
         serverId={}\n",
        client_port,
        secure_client_port,
        config.data_dir.display(),
        folder_bytes(&config.data_dir),
        config.log_dir.display(),
        folder_bytes(&config.log_dir),
        config.tick_ms,
        limit(config.connections_per_address_max),
        config.session_timeout_min_ms,
        config.session_timeout_max_ms,
        config.server_id,
    );
    if server.is_ensemble() {
        text.push_str(&ensemble_conf(server));
    }
    text
}

fn ensemble_conf(server: &Node) -> String {
    let config = &server.config;
    let own = config.this_member();
    let address = own.and_then(|member| member.addresses.first());
    let members = membership(server);
    format!(
        "initLimit={}\n\
         syncLimit={}\n\
         electionAlg=3\n\
         electionPort={}\n\
         quorumPort={}\n\
         peerType={}\n\
         membership: \n\
         {members}",
        config.init_limit_ticks,
        config.sync_limit_ticks,
        address.map_or(0, |address| address.election_port),
        address.map_or(0, |address| address.quorum_port),
        u8::from(own.is_some_and(|member| member.role == MemberRole::Observer)),
    )
}

/// With such syncs, resuming a session can take longer than a client with a 10 s timeout waits for a handshake.
const SLOW_SYNC: Duration = Duration::from_millis(500);

pub(super) fn srvr(server: &Node) -> String {
    // A server whose peers reject its connections keeps serving reads. This line lets lock holders move in time.
    let leader = match server.readiness.leadership() {
        Leadership::Unknown if server.is_ensemble() && !server.is_read_only() => {
            "Leader: unknown\n"
        }
        _ => "",
    };
    // Clients with one balanced address would otherwise take a slow commit for a hung server, and reconnect until they lose their locks.
    let writes = match write_delay(server) >= SLOW_SYNC {
        true => "Writes: slow\n",
        false => "",
    };
    let (first, own) = (first_lines(server), server_lines(server));
    format!("{first}\n{own}{leader}{writes}")
}

/// Returns the time within which a majority of the voters has recently synced its log, or that of this server's own disk if it is
/// longer. The write in progress counts, because clients decide before a disk that has just slowed down has finished two.
fn write_delay(server: &Node) -> Duration {
    let view = server.consensus.raft.view();
    let of = |voter: u64| match voter == view.server {
        true => server.log.sync_time(),
        false => server.consensus.peers.traffic_with(voter).sync_time(),
    };
    let mut times = Vec::from_iter(view.voters().into_iter().map(of));
    times.sort_unstable();
    let of_quorum = times.get(times.len() / 2).copied();
    let own = server
        .log
        .stats()
        .writing_for
        .max(Some(server.log.sync_time()));
    of_quorum.max(own).unwrap_or_default()
}

pub(super) fn dirs(server: &Node) -> String {
    format!(
        "datadir_size: {}\nlogdir_size: {}\n",
        folder_bytes(&server.config.data_dir),
        folder_bytes(&server.config.log_dir)
    )
}

/// Keys of the Java server, as far as they mean anything here: clients read the first.
pub(super) fn envi() -> String {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let directory = std::env::current_dir().unwrap_or_default();
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy();
    format!(
        "Environment:\n\
         zookeeper.version={}\n\
         host.name={}\n\
         os.name={}\n\
         os.arch={}\n\
         user.name={}\n\
         user.home={}\n\
         user.dir={}\n",
        version(),
        host,
        std::env::consts::OS,
        std::env::consts::ARCH,
        variable("USER"),
        variable("HOME"),
        directory.display(),
    )
}

/// Bytes of the files in a folder; it has no subfolders worth counting.
pub(super) fn folder_bytes(folder: &Path) -> u64 {
    std::fs::read_dir(folder).map_or(0, |entries| {
        entries
            .filter_map(|entry| entry.ok()?.metadata().ok())
            .filter(std::fs::Metadata::is_file)
            .map(|metadata| metadata.len())
            .sum()
    })
}

/// The `server.N` lines that the ensemble has agreed on.
pub(super) fn membership(server: &Node) -> String {
    server.replica.inspect(|state| {
        let text = state.configuration().map(|(text, _)| text);
        String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
    })
}
