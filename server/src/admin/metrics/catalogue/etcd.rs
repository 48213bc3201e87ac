//! The metrics that dashboards and alerts for etcd ask for, by its names. They are there once the store is open.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::super::family::Labels;
use super::own::in_seconds;
use super::{Number, Samples, Sheet};
use crate::peers::traffic::PeerTraffic;
use crate::raft::Role;
use crate::raft::leadership::Leadership;
use crate::serving::node::Node;
use crate::system::build::ETCD_VERSION;

const COMMON_METHODS: [&str; 5] = [
    "KV/Range",
    "KV/Put",
    "KV/Txn",
    "Watch/Watch",
    "Lease/LeaseKeepAlive",
];

pub(super) fn add(server: &Node, sheet: &mut Sheet) {
    let Some([bytes, keys, revision, compacted, leases]) = server.replica.inspect(|state| {
        let store = state.kv()?;
        let [revision, compacted] = [store.revision(), store.compacted()].map(i64::unsigned_abs);
        Some([
            server.kv_quota_used_bytes(store),
            store.key_count(),
            revision,
            compacted,
            store.leases().len() as u64,
        ])
    }) else {
        return;
    };
    let (metrics, leadership) = (&server.metrics, server.consensus.leadership());
    let alone = |value: u64| vec![(Labels::new(), Number::from(value))];
    for (name, help, value) in [
        (
            "etcd_server_has_leader",
            "1 if this server knows the current leader, otherwise 0.",
            (leadership != Leadership::Unknown).into(),
        ),
        (
            "etcd_server_is_leader",
            "1 if this server is the leader, otherwise 0.",
            matches!(leadership, Leadership::Mine { .. }).into(),
        ),
        (
            "etcd_server_quota_backend_bytes",
            "etcd.quotaBytes.",
            server.config.etcd.quota_bytes,
        ),
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "Size of all key versions and leases, in bytes.",
            bytes,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Equal to the total size: the store needs no defragmentation.",
            bytes,
        ),
        (
            "etcd_debugging_mvcc_keys_total",
            "Current number of keys.",
            keys,
        ),
        (
            "etcd_debugging_mvcc_current_revision",
            "Current revision of the store.",
            revision,
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            "Oldest revision that can still be read.",
            compacted,
        ),
        (
            "etcd_server_proposals_pending",
            "etcd client writes that this server has proposed and not applied yet.",
            server.replica.pending_kv_commands() as u64,
        ),
        (
            "etcd_server_is_learner",
            "1 if this server is an observer, otherwise 0.",
            (server.consensus.role() == Role::Observer).into(),
        ),
        ("quorate_etcd_leases", "Active leases.", leases),
    ] {
        sheet.add(name, help, Samples::Gauges(alone(value)));
    }
    let minor_version = ETCD_VERSION.rsplit_once('.').unwrap_or_default().0;
    for (name, help, label, version) in [
        (
            "etcd_server_version",
            "Always 1. The label is the etcd version that this server reports.",
            "server_version",
            ETCD_VERSION,
        ),
        (
            "etcd_cluster_version",
            "Always 1. The label is that version without its patch number.",
            "cluster_version",
            minor_version,
        ),
    ] {
        let sample = (vec![(label, version.to_owned())], Number::from(1_u64));
        sheet.add(name, help, Samples::Gauges(vec![sample]));
    }
    let [puts, deletes] = server.replica.kv_operation_counts();
    for (name, help, value) in [
        (
            "etcd_mvcc_put_total",
            "Put operations applied since startup.",
            puts,
        ),
        (
            "etcd_mvcc_delete_total",
            "DeleteRange operations applied since startup.",
            deletes,
        ),
        (
            "etcd_server_leader_changes_seen_total",
            "Leader changes seen by this server.",
            &metrics.leaders_seen,
        ),
        (
            "etcd_server_proposals_failed_total",
            "etcd client writes that timed out.",
            &metrics.kv_writes_failed,
        ),
        (
            "etcd_server_proposals_applied_total",
            "Log entries applied since startup.",
            &metrics.commits,
        ),
        (
            "etcd_network_client_grpc_received_bytes_total",
            "Bytes of the request messages of etcd clients.",
            &metrics.grpc.received_bytes,
        ),
        (
            "etcd_network_client_grpc_sent_bytes_total",
            "Bytes of the response messages to etcd clients.",
            &metrics.grpc.sent_bytes,
        ),
    ] {
        sheet.add(name, help, Samples::Counters(alone(value.load(Relaxed))));
    }
    let syncs = vec![(Labels::new(), in_seconds(&server.log.stats().syncs))];
    sheet.add(
        "etcd_disk_wal_fsync_duration_seconds",
        "As quorate_fsync_seconds.",
        Samples::Histograms(syncs),
    );
    let batches = vec![(Labels::new(), in_seconds(&metrics.applying.read()))];
    sheet.add(
        "etcd_disk_backend_commit_duration_seconds",
        "Time to apply a batch of log entries to the store, which is in memory.",
        Samples::Histograms(batches),
    );
    add_calls(server, sheet);
    add_peers(server, sheet);
}

fn method_labels(path: &str, is_unary: bool) -> Labels {
    let (service, method) = path
        .trim_start_matches('/')
        .split_once('/')
        .unwrap_or_default();
    let kind = if is_unary { "unary" } else { "bidi_stream" };
    let labels = [
        ("grpc_method", method),
        ("grpc_service", service),
        ("grpc_type", kind),
    ];
    labels.map(|(name, value)| (name, value.to_owned())).into()
}

fn add_calls(server: &Node, sheet: &mut Sheet) {
    let mut handled = server.metrics.grpc_calls.lock().clone();
    let methods = server.metrics.grpc.methods.lock().clone();
    let (mut started, mut handling) = (Vec::new(), Vec::new());
    for ((path, is_unary), method) in methods {
        let count = method.started.load(Relaxed);
        // Rates need a series from before the first call or failure, but most methods are never called.
        let is_common = COMMON_METHODS.iter().any(|name| path.ends_with(name));
        if count == 0 && !is_common {
            continue;
        }
        for code in ["OK", "Unavailable"] {
            handled.entry((path, is_unary, code)).or_default();
        }
        started.push((method_labels(path, is_unary), count.into()));
        if is_unary {
            handling.push((
                method_labels(path, true),
                in_seconds(&method.handling.read()),
            ));
        }
    }
    let handled = handled.into_iter().map(|((path, is_unary, code), count)| {
        let mut labels = method_labels(path, is_unary);
        labels.insert(0, ("grpc_code", code.to_owned()));
        (labels, count.into())
    });
    sheet.add(
        "grpc_server_started_total",
        "etcd client calls started.",
        Samples::Counters(started),
    );
    sheet.add(
        "grpc_server_handled_total",
        "etcd client calls completed.",
        Samples::Counters(handled.collect()),
    );
    sheet.add(
        "grpc_server_handling_seconds",
        "Time from the start of a unary etcd call until its response is ready.",
        Samples::Histograms(handling),
    );
}

fn add_peers(server: &Node, sheet: &mut Sheet) {
    type Counter = fn(&PeerTraffic) -> &AtomicU64;
    let peers = server.membership.traffic();
    // In hexadecimal, as etcdctl prints member IDs.
    let labels = |name, id: &u64| vec![(name, format!("{id:x}"))];
    let counters: [(_, _, _, Counter); 3] = [
        (
            "etcd_network_peer_sent_bytes_total",
            "Bytes sent to each peer.",
            "To",
            |peer| &peer.sent_bytes,
        ),
        (
            "etcd_network_peer_received_bytes_total",
            "Bytes received from each peer.",
            "From",
            |peer| &peer.received_bytes,
        ),
        (
            "etcd_network_peer_sent_failures_total",
            "Failed attempts to connect to each peer.",
            "To",
            |peer| &peer.failures,
        ),
    ];
    for (name, help, label, counter) in counters {
        let samples = peers.iter();
        let samples =
            samples.map(|(id, peer)| (labels(label, id), counter(peer).load(Relaxed).into()));
        sheet.add(name, help, Samples::Counters(samples.collect()));
    }
    let round_trips = peers.iter();
    let round_trips =
        round_trips.map(|(id, peer)| (labels("To", id), in_seconds(&peer.round_trips.read())));
    sheet.add(
        "etcd_network_peer_round_trip_time_seconds",
        "Round-trip time of the heartbeats that this server has sent to each peer as the leader.",
        Samples::Histograms(round_trips.collect()),
    );
}
