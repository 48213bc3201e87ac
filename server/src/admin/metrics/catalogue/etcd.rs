//! The metrics that dashboards and alerts for etcd ask for, by its names. They are there once the store is open.

use std::sync::atomic::Ordering::Relaxed;

use super::super::family::Labels;
use super::own::in_seconds;
use super::{Number, Samples, Sheet};
use crate::consensus::leadership::Leadership;
use crate::serving::services::Services;

pub(super) fn add(server: &Services, sheet: &mut Sheet) {
    let Some([bytes, keys, revision, compacted, leases]) = server.replica.inspect(|state| {
        let store = state.kv()?;
        let [revision, compacted] = [store.revision(), store.compacted()].map(i64::unsigned_abs);
        Some([
            store.bytes(),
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
        ("quorate_etcd_leases", "Active leases.", leases),
    ] {
        sheet.add(name, help, Samples::Gauges(alone(value)));
    }
    for (name, help, value) in [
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
    ] {
        sheet.add(name, help, Samples::Counters(alone(value.load(Relaxed))));
    }
    let syncs = vec![(Labels::new(), in_seconds(&server.log.stats().syncs))];
    sheet.add(
        "etcd_disk_wal_fsync_duration_seconds",
        "As quorate_fsync_seconds.",
        Samples::Histograms(syncs),
    );
    let calls = metrics.grpc_calls.lock().clone();
    let calls = calls.into_iter().map(|((path, is_unary, code), count)| {
        let (service, method) = path
            .trim_start_matches('/')
            .split_once('/')
            .unwrap_or_default();
        let kind = if is_unary { "unary" } else { "bidi_stream" };
        let labels = [
            ("grpc_code", code),
            ("grpc_method", method),
            ("grpc_service", service),
            ("grpc_type", kind),
        ];
        (
            labels.map(|(name, value)| (name, value.to_owned())).into(),
            count.into(),
        )
    });
    sheet.add(
        "grpc_server_handled_total",
        "etcd client calls completed.",
        Samples::Counters(calls.collect()),
    );
}
