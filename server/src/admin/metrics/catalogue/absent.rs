//! ZooKeeper's metrics of parts that this server does not have.
//!
//! Dashboards show nearly all of them, so they are there, and say what is true: nothing of the kind has ever
//! happened. `docs/monitoring/README.md` has the same list, and says what to look at instead.

use super::{Number, Samples, Sheet};
use crate::system::summary::Summary;

#[derive(Clone, Copy)]
enum Kind {
    Counter,
    Gauge,
    /// With quantiles.
    Times,
    Numbers,
}

/// Why there is nothing to count.
const QUEUES: &str = "Always 0: Quorate has no such request stage; see quorate_write_seconds.";
const FOLLOWING: &str = "Always 0: a returning server catches up through ordinary log replication.";
const WATCHES: &str = "Always 0: watches are removed when their connection closes.";
const CACHE: &str = "Always 0: Quorate has no response cache.";
const THROTTLE: &str = "Always 0: Quorate does not reject or defer requests in this way.";
const UNCOUNTED: &str = "Always 0: Quorate does not count connections in this category.";
const UNMEASURED: &str = "Always 0: Quorate does not measure this.";
const ELSE: &str = "Always 0: this condition cannot occur in Quorate.";

const ABSENT: &[(&str, Kind, &[&str])] = &[
    (
        QUEUES,
        Kind::Counter,
        &[
            "outstanding_changes_queued",
            "outstanding_changes_removed",
            "prep_processor_request_queued",
            "request_commit_queued",
            "requests_not_forwarded_to_commit_processor",
            "skip_learner_request_to_next_processor_count",
        ],
    ),
    (
        QUEUES,
        Kind::Times,
        &[
            "close_session_prep_time",
            "commit_propagation_latency",
            "local_write_committed_time_ms",
            "om_commit_process_time_ms",
            "om_proposal_process_time_ms",
            "prep_processor_queue_time_ms",
            "proposal_ack_creation_latency",
            "proposal_latency",
            "read_commitproc_time_ms",
            "read_final_proc_time_ms",
            "server_write_committed_time_ms",
            "sync_processor_queue_and_flush_time_ms",
            "sync_processor_queue_time_ms",
            "write_commitproc_time_ms",
            "write_final_proc_time_ms",
        ],
    ),
    (
        QUEUES,
        Kind::Numbers,
        &[
            "commit_commit_proc_req_queued",
            "commit_process_time",
            "concurrent_request_processing_in_commit_processor",
            "learner_request_processor_queue_size",
            "pending_session_queue_size",
            "prep_process_time",
            "prep_processor_queue_size",
            "proposal_process_time",
            "read_commit_proc_issued",
            "read_commit_proc_req_queued",
            "reads_after_write_in_session_queue",
            "reads_issued_from_session_queue",
            "requests_in_session_queue",
            "session_queues_drained",
            "sync_process_time",
            "sync_processor_queue_size",
            "time_waiting_empty_pool_in_commit_processor_read_ms",
            "write_batch_time_in_commit_processor",
            "write_commit_proc_issued",
            "write_commit_proc_req_queued",
        ],
    ),
    (
        FOLLOWING,
        Kind::Counter,
        &["diff_count", "revalidate_count"],
    ),
    (
        FOLLOWING,
        Kind::Numbers,
        &[
            "follower_sync_time",
            "inflight_diff_count",
            "inflight_snap_count",
            "observer_sync_time",
        ],
    ),
    (
        WATCHES,
        Kind::Counter,
        &[
            "add_dead_watcher_stall_time",
            "dead_watchers_cleared",
            "dead_watchers_queued",
        ],
    ),
    (WATCHES, Kind::Times, &["dead_watchers_cleaner_latency"]),
    (
        CACHE,
        Kind::Counter,
        &[
            "response_packet_cache_hits",
            "response_packet_cache_misses",
            "response_packet_get_children_cache_hits",
            "response_packet_get_children_cache_misses",
        ],
    ),
    (
        THROTTLE,
        Kind::Counter,
        &[
            "large_requests_rejected",
            "restore_rate_limited_count",
            "stale_replies",
            "stale_requests",
            "stale_requests_dropped",
        ],
    ),
    (THROTTLE, Kind::Numbers, &["netty_queued_buffer_capacity"]),
    (UNMEASURED, Kind::Times, &["request_throttle_queue_time_ms"]),
    (
        UNMEASURED,
        Kind::Numbers,
        &["connection_token_deficit", "socket_closing_time"],
    ),
    (
        UNCOUNTED,
        Kind::Gauge,
        &[
            "non_mtls_local_conn_count",
            "non_mtls_remote_conn_count",
            "outstanding_tls_handshake",
        ],
    ),
    (
        UNCOUNTED,
        Kind::Counter,
        &[
            "cnxn_closed_without_zk_server_running",
            "ensemble_auth_skip",
            "ensemble_auth_success",
            "insecure_admin_count",
            "tls_handshake_exceeded",
        ],
    ),
    (
        ELSE,
        Kind::Counter,
        &[
            "quit_leading_due_to_disloyal_voter",
            "restore_error_count",
            "unrecoverable_error_count",
        ],
    ),
    (ELSE, Kind::Numbers, &["restore_time"]),
];

pub(super) fn add(sheet: &mut Sheet) {
    for (why, kind, names) in ABSENT {
        for name in *names {
            let samples = match kind {
                Kind::Counter => Samples::Counter(0),
                Kind::Gauge => Samples::Gauge(Number::Whole(0)),
                Kind::Times => Samples::Times(Box::default()),
                Kind::Numbers => Samples::Numbers(Summary::NONE),
            };
            sheet.add(name, why, samples);
        }
    }
}
