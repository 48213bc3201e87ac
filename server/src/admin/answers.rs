//! Responses of the admin HTTP port, with ZooKeeper's keys in ZooKeeper's order.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_protocol::OpCode;

use super::json::Json;
use super::visitor::Visitor;
use super::{listings, monitor, status};
use crate::config::{Member, PeerAddress, Role as MemberRole};
use crate::raft::Role;
use crate::raft::leadership::Leadership;
use crate::replica::outbox::Outbox;
use crate::serving::node::Node;

/// The ordered key-value pairs of a response.
pub(super) type Data = Vec<(String, Json)>;

fn data<const N: usize>(entries: [(&str, Json); N]) -> Data {
    let entries = entries.into_iter();
    entries
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

/// The fields of a JSON object.
pub(super) fn fields(object: serde_json::Value) -> Data {
    match Json::from(object) {
        Json::Object(data) => data,
        _ => Data::new(),
    }
}

pub(super) fn configuration(server: &Node) -> Data {
    // Maps the keys of the `conf` four-letter word to their JSON names.
    const NAMES: [(&str, &str); 15] = [
        ("clientPort", "client_port"),
        ("dataDir", "data_dir"),
        ("dataLogDir", "data_log_dir"),
        ("tickTime", "tick_time"),
        ("maxClientCnxns", "max_client_cnxns"),
        ("minSessionTimeout", "min_session_timeout"),
        ("maxSessionTimeout", "max_session_timeout"),
        ("serverId", "server_id"),
        ("clientPortListenBacklog", "client_port_listen_backlog"),
        ("initLimit", "init_limit"),
        ("syncLimit", "sync_limit"),
        ("electionAlg", "election_alg"),
        ("electionPort", "election_port"),
        ("quorumPort", "quorum_port"),
        ("peerType", "peer_type"),
    ];
    let text = status::conf(server);
    let settings: BTreeMap<&str, &str> = text
        .lines()
        .filter_map(|line| line.split_once('='))
        .collect();
    let known = NAMES.iter().filter_map(|(key, name)| {
        let value = settings.get(key)?;
        let value = match key.ends_with("Dir") {
            true => Json::from(*value),
            false => Json::of_figure(value),
        };
        Some(((*name).to_owned(), value))
    });
    known.collect()
}

pub(super) fn connections(server: &Node, _: &Visitor) -> Data {
    data([
        ("connections", connection_list(server, false)),
        ("secure_connections", Json::List(Vec::new())),
    ])
}

fn connection_list(server: &Node, is_brief: bool) -> Json {
    let connections = server.replica.connections();
    let list = connections
        .values()
        .map(|outbox| connection(server, outbox, is_brief));
    Json::List(list.collect())
}

fn connection(server: &Node, outbox: &Outbox, is_brief: bool) -> Json {
    let inner = outbox.lock();
    let (session, stats) = (inner.session(), inner.stats());
    let mut entries = data([
        ("remote_socket_address", outbox.peer().to_string().into()),
        ("interest_ops", i32::from(session.is_some()).into()),
        ("outstanding_requests", inner.pending.count().into()),
        ("packets_received", stats.received.into()),
        ("packets_sent", stats.sent.into()),
    ]);
    if !is_brief {
        let since_ms = server
            .clock
            .monotonic_us()
            .saturating_sub(stats.last_response_us)
            / 1000;
        let responded_ms = match stats.answered {
            0 => 0,
            _ => server.clock.wall_ms().saturating_sub_unsigned(since_ms),
        };
        let operation = stats.last_op.map_or("NA", OpCode::short_name);
        entries.extend(data([
            (
                "session_id",
                session.map_or(0, |session| session.id.get()).into(),
            ),
            ("last_operation", operation.into()),
            ("established", outbox.established_ms().into()),
            (
                "session_timeout",
                session.map_or(0, |session| session.timeout_ms).into(),
            ),
            ("last_cxid", stats.last_xid.into()),
            ("last_zxid", stats.last_zxid.into()),
            ("last_response_time", responded_ms.into()),
            ("last_latency", (stats.last_latency_us / 1000).into()),
            ("min_latency", (stats.min_latency_us / 1000).into()),
            (
                "avg_latency",
                (stats.sum_latency_us / stats.answered.max(1) / 1000).into(),
            ),
            ("max_latency", (stats.max_latency_us / 1000).into()),
        ]));
    }
    Json::Object(entries)
}

pub(super) fn dirs(server: &Node) -> Data {
    data([
        (
            "datadir_size",
            status::folder_bytes(&server.config.data_dir).into(),
        ),
        (
            "logdir_size",
            status::folder_bytes(&server.config.log_dir).into(),
        ),
    ])
}

pub(super) fn dump(server: &Node, visitor: &Visitor) -> Data {
    // Only the leader knows when sessions expire.
    let expiries = match server.consensus.role() {
        Role::Leader => listings::expiries_by_time(server),
        _ => BTreeMap::new(),
    };
    let expiries = expiries.into_iter().map(|(at_ms, sessions)| {
        let sessions = sessions.into_iter().map(quorate_protocol::SessionId::get);
        (at_ms.to_string(), Json::list(sessions))
    });
    let owners = listings::ephemerals(server, visitor).into_iter();
    let owners = owners.map(|(id, paths)| (id.get().to_string(), Json::list(paths)));
    data([
        ("expiry_time_to_session_ids", Json::object(expiries)),
        ("session_id_to_ephemeral_paths", Json::object(owners)),
    ])
}

pub(super) fn environment() -> Data {
    let text = status::envi();
    let lines = text.lines().filter_map(|line| line.split_once('='));
    lines
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect()
}

/// Returns the subset of Java's system properties that applies to this server.
pub(super) fn system_properties() -> Data {
    let mut properties = environment();
    properties.retain(|(key, _)| key.starts_with("os.") || key.starts_with("user."));
    properties.sort_by(|(a, _), (b, _)| a.cmp(b));
    properties
}

pub(super) fn digests(server: &Node) -> Data {
    let digests = server.replica.digests().into_iter().map(|(zxid, digest)| {
        Json::Object(data([
            ("zxid", zxid.0.into()),
            // Java has no unsigned integers.
            ("digest", digest.cast_signed().into()),
            ("digest_version", 2.into()),
        ]))
    });
    data([("digests", Json::List(digests.collect()))])
}

pub(super) fn trace_mask(mask: i64) -> Data {
    data([("tracemask", mask.into())])
}

/// Returns the effective settings instead of the configuration file, which may contain secrets.
pub(super) fn initial_configuration(server: &Node) -> Data {
    data([("initial_configuration", status::conf(server).into())])
}

pub(super) fn is_read_only(server: &Node) -> Data {
    data([("read_only", server.is_read_only().into())])
}

pub(super) fn last_snapshot(server: &Node) -> Data {
    let newest = crate::raft::snapshot_io::newest_zxid_and_time(&server.consensus.snapshots);
    let (zxid, seconds) = newest.map_or((-1, -1), |(zxid, seconds)| (zxid.0, seconds));
    data([
        ("zxid", format!("{zxid:x}").into()),
        ("timestamp", seconds.into()),
    ])
}

/// Describes the current leader. Returns `None` on a standalone server.
pub(super) fn leader(server: &Node) -> Option<Data> {
    if !server.is_ensemble() {
        return None;
    }
    let leader = match server.consensus.leadership() {
        Leadership::Mine { .. } => Some(u64::from(server.config.server_id)),
        Leadership::Other { leader, .. } => Some(leader),
        Leadership::Unknown => None,
    };
    let host = leader.and_then(|leader| {
        let members = members(server);
        let member = members
            .iter()
            .find(|member| u64::from(member.id) == leader)?;
        Some(member.addresses.first()?.host.clone())
    });
    let is_leader = server.consensus.role() == Role::Leader;
    Some(data([
        ("is_leader", is_leader.into()),
        ("leader_id", leader.map_or(Json::from(-1), Json::from)),
        ("leader_ip", host.unwrap_or_default().into()),
    ]))
}

/// Returns the ensemble's committed membership.
fn members(server: &Node) -> Vec<Member> {
    let text = status::membership(server);
    let lines = text.lines().filter_map(|line| {
        let (id, line) = line.strip_prefix("server.")?.split_once('=')?;
        Member::parse(id.parse().ok()?, line).ok()
    });
    lines.collect()
}

/// Returns the values of `mntr`, without the `zk_` prefix.
pub(super) fn monitor(server: &Node, visitor: &Visitor) -> Data {
    let text = monitor::mntr(server, visitor);
    let lines = text.lines().filter_map(|line| line.split_once('\t'));
    let figures = lines.map(|(name, value)| {
        let name = name.strip_prefix("zk_").unwrap_or(name);
        (name.to_owned(), Json::of_figure(value))
    });
    figures.collect()
}

/// Reports the number of synced observers. The list is always empty: the leader treats observers
/// like other followers and keeps no per-observer traffic counters.
pub(super) fn observers(server: &Node) -> Data {
    let followers = server.leadership.followers();
    let synced = followers.map_or(0, |followers| followers.synced_observers);
    data([
        ("synced_observers", synced.into()),
        ("observers", Json::List(Vec::new())),
    ])
}

pub(super) fn server_stats(server: &Node) -> Data {
    let figures = BTreeMap::from_iter(monitor(server, &Visitor::default()));
    let figure = |name: &str| figures.get(name).cloned().unwrap_or_else(|| 0.into());
    let sizes = |of: &str| {
        Json::Object(data([
            ("last_buffer_size", figure(&format!("last_{of}_size"))),
            ("min_buffer_size", figure(&format!("min_{of}_size"))),
            ("max_buffer_size", figure(&format!("max_{of}_size"))),
        ]))
    };
    let bytes = |folder: &Path| Json::from(status::folder_bytes(folder));
    let stats = data([
        ("packets_sent", figure("packets_sent")),
        ("packets_received", figure("packets_received")),
        (
            "fsync_threshold_exceed_count",
            figure("fsync_threshold_exceed_count"),
        ),
        ("client_response_stats", sizes("client_response")),
        ("provider_null", false.into()),
        ("data_dir_size", bytes(&server.config.data_dir)),
        ("log_dir_size", bytes(&server.config.log_dir)),
        ("last_processed_zxid", server.replica.last_zxid().0.into()),
        ("outstanding_requests", figure("outstanding_requests")),
        ("server_state", figure("server_state")),
        ("avg_latency", figure("avg_latency")),
        ("max_latency", figure("max_latency")),
        ("min_latency", figure("min_latency")),
        (
            "num_alive_client_connections",
            figure("num_alive_connections"),
        ),
        ("auth_failed_count", figure("auth_failed_count")),
        (
            "non_mtlsremote_conn_count",
            figure("non_mtls_remote_conn_count"),
        ),
        (
            "non_mtlslocal_conn_count",
            figure("non_mtls_local_conn_count"),
        ),
        ("uptime", figure("uptime")),
    ]);
    let mut all = data([
        ("version", status::version().into()),
        ("read_only", server.is_read_only().into()),
        ("server_stats", Json::Object(stats)),
        ("client_response", sizes("client_response")),
    ]);
    if status::mode(server) == "leader" {
        all.extend(data([("proposal_stats", sizes("proposal"))]));
    }
    all.extend(data([("node_count", figure("znode_count"))]));
    all
}

pub(super) fn stats(server: &Node, _: &Visitor) -> Data {
    let mut all = server_stats(server);
    all.extend(data([
        ("connections", connection_list(server, true)),
        ("secure_connections", Json::List(Vec::new())),
    ]));
    all
}

pub(super) fn voting_view(server: &Node) -> Data {
    let members = match server.is_ensemble() {
        true => members(server),
        false => Vec::new(),
    };
    let voters = members
        .into_iter()
        .filter(|member| member.role == MemberRole::Participant);
    let view = voters.map(|member| {
        let addresses = |port: fn(&PeerAddress) -> u16| {
            let addresses = member.addresses.iter();
            Json::list(addresses.map(|address| format!("{}:{}", address.host, port(address))))
        };
        let client = member.client.as_ref().map(|client| {
            let host = client.host.as_deref().unwrap_or("0.0.0.0");
            format!("{host}:{}", client.port)
        });
        let view = data([
            ("server_addresses", addresses(|address| address.quorum_port)),
            (
                "election_addresses",
                addresses(|address| address.election_port),
            ),
            ("client_address", client.unwrap_or_default().into()),
            ("learner_type", "participant".into()),
        ]);
        (member.id.to_string(), Json::Object(view))
    });
    data([("current_config", Json::object(view))])
}

pub(super) fn watches(server: &Node, visitor: &Visitor) -> Data {
    let rows = listings::watches_by_session(server, visitor).into_iter();
    let rows = rows.map(|(session, paths)| (session.to_string(), Json::list(paths)));
    data([("session_id_to_watched_paths", Json::object(rows))])
}

pub(super) fn watches_by_path(server: &Node, visitor: &Visitor) -> Data {
    let rows = listings::watches_by_path(server, visitor).into_iter();
    let rows = rows.map(|(path, sessions)| (path, Json::list(sessions)));
    data([("path_to_session_ids", Json::object(rows))])
}

pub(super) fn watch_summary(server: &Node) -> Data {
    let summary = server
        .replica
        .inspect_watches(quorate_state::WatchTable::data_watch_summary);
    data([
        ("num_connections", summary.connections.into()),
        ("num_paths", summary.paths.into()),
        ("num_total_watches", summary.total.into()),
    ])
}

/// Renders the addresses of one port with all the fields that ZooKeeper's responses have.
fn peer_addresses<'a>(addresses: impl Iterator<Item = (&'a str, u16)>) -> Json {
    let addresses: Vec<(&str, u16)> = addresses.collect();
    let texts = || {
        addresses
            .iter()
            .map(|(host, port)| format!("{host}:{port}"))
    };
    let first = || Json::from(texts().next().unwrap_or_default());
    let everywhere = addresses.iter().map(|(_, port)| format!("0.0.0.0:{port}"));
    Json::Object(data([
        ("empty", addresses.is_empty().into()),
        ("all_addresses", Json::list(texts())),
        ("wildcard_addresses", Json::list(everywhere)),
        (
            "all_ports",
            Json::list(addresses.iter().map(|(_, port)| *port)),
        ),
        (
            "all_host_strings",
            Json::list(addresses.iter().map(|(host, _)| *host)),
        ),
        ("reachable_address", first()),
        ("all_reachable_addresses", Json::list(texts())),
        ("all_reachable_addresses_or_all", Json::list(texts())),
        ("reachable_or_one", first()),
        ("one", first()),
    ]))
}

/// Reports the equivalent ZAB state. Raft has no phases between election and broadcast.
pub(super) fn zab_state(server: &Node) -> Data {
    if !server.is_ensemble() {
        return data([("voting", false.into()), ("zabstate", "".into())]);
    }
    let own = u64::from(server.config.server_id);
    let members = members(server);
    let member = members.iter().find(|member| u64::from(member.id) == own);
    let at = |port: fn(&PeerAddress) -> u16| {
        let all = member.map_or(&[][..], |member| &member.addresses);
        peer_addresses(
            all.iter()
                .map(|address| (address.host.as_str(), port(address))),
        )
    };
    let zxid = server.replica.last_zxid().0;
    let state = match server.consensus.leadership() {
        Leadership::Unknown => "election",
        _ => "broadcast",
    };
    let votes = member.is_some_and(|member| member.role == MemberRole::Participant);
    data([
        ("myid", own.into()),
        (
            "is_leader",
            (server.consensus.role() == Role::Leader).into(),
        ),
        ("quorum_address", at(|address| address.quorum_port)),
        ("election_address", at(|address| address.election_port)),
        (
            "client_address",
            server.client_address.lock().to_string().into(),
        ),
        ("voting", votes.into()),
        ("last_zxid", format!("0x{zxid:x}").into()),
        ("zab_epoch", (zxid >> 32).into()),
        ("zab_counter", (zxid & 0xffff_ffff).into()),
        ("zabstate", state.into()),
    ])
}
