//! Metrics of namespaces, limits, fairness and the memory budget.

use std::sync::atomic::Ordering::Relaxed;

use super::super::family::{LIMIT_EXCEEDED, Labels};
use super::{Number, Samples, Sheet, Summary};
use crate::serving::node::Node;
use crate::traffic::namespaces::Totals;

pub(super) fn add(server: &Node, sheet: &mut Sheet) {
    let traffic = &server.traffic;
    let namespaces = traffic.namespaces.read(server.clock.monotonic_us());
    let by_namespace = |of: fn(&Totals) -> Summary| {
        let all = namespaces
            .iter()
            .map(|(name, _, totals)| (name.to_string(), of(totals)));
        Samples::ByKey(all.filter(|(_, summary)| summary.count > 0).collect())
    };
    sheet.add(
        "read_per_namespace",
        "Bytes that reads returned to this server's clients, by top-level znode or key directory.",
        by_namespace(|totals| totals.reads),
    );
    sheet.add(
        "write_per_namespace",
        "Bytes that this server's clients wrote, by top-level znode or key directory.",
        by_namespace(|totals| totals.writes),
    );
    let rules = traffic.limits.rules();
    let exceeded = rules.iter().map(|rule| {
        let labels = vec![
            ("scope", rule.scope.kind().to_owned()),
            ("name", rule.scope.name()),
            ("resource", rule.resource.name().to_owned()),
            ("soft", rule.is_soft.to_string()),
        ];
        (labels, rule.exceeded.load(Relaxed).into())
    });
    sheet.add(
        LIMIT_EXCEEDED,
        "Requests of this server's clients that were beyond a limit.",
        Samples::Counters(exceeded.collect()),
    );
    sheet.counter(
        "throttled_ops",
        "Requests of both ports that a rate limit rejected.",
        &traffic.limits.throttled,
    );
    sheet.counter(
        "request_throttle_wait_count",
        "Requests of both ports that waited for a rate limit.",
        &traffic.limits.delayed,
    );
    sheet.gauge(
        "quorate_limits_invalid",
        "1 if /zookeeper/limits cannot be decoded, otherwise 0.",
        u64::from(traffic.limits.is_stored_invalid()),
    );
    let fairness = &traffic.fairness;
    sheet.counter(
        "quorate_bulk_writes_deferred_total",
        "Writes of bulk writers that waited so that other clients' writes stay fast.",
        &fairness.deferred,
    );
    sheet.gauge(
        "quorate_bulk_window",
        "Small writes that bulk writers may have in flight together while other clients write.",
        fairness.window_units(),
    );
    memory(server, sheet);
}

fn memory(server: &Node, sheet: &mut Sheet) {
    let budget = server.memory_budget;
    let pool = |(name, bytes): (&str, u64)| -> (Labels, Number) {
        (vec![("pool", name.to_owned())], bytes.into())
    };
    sheet.add(
        "quorate_memory_budget_bytes",
        "The most memory that this server holds for clients, by pool.",
        Samples::Gauges(budget.pools().map(pool).into()),
    );
    sheet.gauge(
        "quorate_stored_bytes",
        "Size of all znodes, sessions, keys and leases, as the capacity counts it.",
        server.stored_bytes(),
    );
    if let Some(limit) = server.capacity_limit() {
        sheet.gauge(
            "quorate_stored_capacity_bytes",
            "The ensemble's capacity. When quorate_stored_bytes reaches it, writes that add data are rejected, unless an upgraded ensemble does not enforce it yet.",
            limit.capacity.bytes,
        );
    }
    let backstop = &server.backstop;
    if let Some(bytes) = backstop.data_headroom() {
        sheet.gauge(
            "quorate_memory_headroom_bytes",
            "Measured memory by which the data may still grow. At 0, writes that add data are rejected.",
            bytes.max(0).unsigned_abs(),
        );
    }
    sheet.counter(
        "quorate_memory_rejected_total",
        "Requests and sessions that were rejected at the capacity, or because the server was close to its memory limit.",
        &backstop.rejected,
    );
}
