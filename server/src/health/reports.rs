//! What only each member knows, for whoever asks any of them: see `members.rs` for why.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_protocol::{Id, SessionId};
use quorate_state::WatcherType;

use super::Health;
use crate::peers::wire::{ClientReport, ServerReport};
use crate::peers::{PeerRequest, PeerResponse};
use crate::raft::leadership::Leadership;
use crate::replica::outbox::Outbox;
use crate::system::build;

/// Of sessions in one report, and of watchers: it has to fit a frame.
pub const REPORTED_MAX: usize = 100;
const IDENTITIES_CHARS_MAX: usize = 100;
/// Somebody is looking at a page.
const PATIENCE: Duration = Duration::from_millis(500);

/// Of each member. `None` if it does not answer, or is of a release that does not tell.
pub async fn collect(
    health: &Health,
    sessions: &[SessionId],
    path: Option<&str>,
) -> BTreeMap<u64, Option<ServerReport>> {
    let sessions: Vec<i64> = sessions
        .iter()
        .take(REPORTED_MAX)
        .map(|id| id.get())
        .collect();
    let asked = health.raft.view().others().into_iter().map(|server| {
        let (sessions, path) = (sessions.clone(), path.map(str::to_owned));
        async move {
            match health
                .peers
                .ask(server, PeerRequest::Report { sessions, path }, PATIENCE)
                .await
            {
                Ok(PeerResponse::Report(report)) => (server, Some(*report)),
                _ => (server, None),
            }
        }
    });
    let asked: Vec<_> = asked.collect();
    let mut reports: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
    reports.insert(health.server, Some(report(health, &sessions, path)));
    reports
}

pub(crate) fn report(health: &Health, sessions: &[i64], path: Option<&str>) -> ServerReport {
    let (log, writes, now_ms) = (
        health.log.stats(),
        health.metrics.answers.updates(),
        health.clock.monotonic_ms(),
    );
    let counted = [("writes", writes.buckets), ("syncs", log.syncs.buckets)];
    let recent = health.recent.of(&counted.into(), now_ms);
    let whole = |us: f64| u64::try_from(Duration::from_secs_f64(us / 1e6).as_micros()).ok();
    let sessions: Vec<_> = sessions
        .iter()
        .take(REPORTED_MAX)
        .filter_map(|id| SessionId::new(*id))
        .collect();
    let leads = matches!(health.readiness.leadership(), Leadership::Mine { .. });
    let left = |id: &SessionId| {
        Some((
            id.get(),
            health
                .readiness
                .reads
                .leader
                .sessions
                .deadline_ms(*id)?
                .saturating_sub(now_ms),
        ))
    };
    let mut report = ServerReport {
        version: format!("{} {}", build::VERSION, build::commit().unwrap_or_default()),
        role: format!("{:?}", health.readiness.role()).to_lowercase(),
        term: health.raft.view().term(),
        applied: health.replica.last_zxid().0,
        write_us: writes.quantile_us(&recent["writes"], 0.99).and_then(whole),
        sync_us: log
            .syncs
            .quantile_us(&recent["syncs"], 0.99)
            .and_then(whole),
        disk_free: log.disk_free,
        connections: health.replica.connection_count() as u64,
        left_ms: sessions.iter().filter(|_| leads).filter_map(left).collect(),
        ..ServerReport::default()
    };
    if sessions.is_empty() && path.is_none() {
        return report;
    }
    for (number, outbox) in health.replica.connections() {
        let Some(session) = health.replica.session_of(&outbox) else {
            continue;
        };
        if sessions.contains(&session) {
            report.clients.push(client_report(health, session, &outbox));
        }
        if let Some(path) = path.filter(|_| report.watchers.len() < REPORTED_MAX) {
            health.replica.inspect_watches(|watches| {
                let has = |code: &i32| {
                    WatcherType::from_code(*code)
                        .is_some_and(|it| watches.contains(number, path, it))
                };
                report.watchers.extend(
                    [1, 2, 4, 5]
                        .into_iter()
                        .filter(has)
                        .map(|code| (session.get(), code)),
                );
            });
        }
    }
    report
}

fn client_report(health: &Health, session: SessionId, outbox: &Outbox) -> ClientReport {
    let watches = health
        .replica
        .inspect_watches(|watches| watches.count_of(outbox.number()));
    let inner = outbox.lock();
    let user = |id: &Id| match id.scheme.as_str() {
        "digest" => format!("digest:{}", id.id.split(':').next().unwrap_or_default()),
        scheme => format!("{scheme}:{}", id.id),
    };
    let users: Vec<_> = inner
        .identities()
        .iter()
        .filter(|id| id.scheme != "ip")
        .map(user)
        .collect();
    let stats = inner.stats();
    let silent_ms = health
        .clock
        .monotonic_us()
        .saturating_sub(stats.last_response_us)
        / 1000;
    ClientReport {
        session: session.get(),
        address: outbox.peer().to_string(),
        identities: users
            .join(", ")
            .chars()
            .take(IDENTITIES_CHARS_MAX)
            .collect(),
        connected_ms: outbox.established_ms(),
        silent_ms: (stats.answered > 0).then_some(silent_ms),
        requests: stats.received,
        watches: watches as u64,
    }
}
