//! The time bounds of a run, and the difference between a late recovery and an outage.
//!
//! A wait that misses its bound is recorded and continues, so that the rest of the run is still checked. It is an outage if it
//! lasts for [`OUTAGE`] or if a session is lost.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use quorate_checker::history::LogCommand;
use tokio::time::{Instant, timeout, timeout_at};

use super::client::SESSION_TIMEOUT;
use crate::trace::Trace;
use crate::witness::Witnesses;

/// Just under two thirds of the session timeout. After that, a client abandons a silent server, which would end the wait
/// without any recovery, and its session may expire.
pub(super) const OUTAGE: Duration = Duration::from_secs(25);

pub(super) struct Bounds {
    trace: Trace,
    witnesses: Witnesses,
    /// The current fault and the plan, for messages.
    pub(super) context: String,
    /// The sessions that were opened for the current fault. All others are abandoned after one write.
    pub(super) sessions_in_use: RefCell<Vec<i64>>,
}

impl Bounds {
    pub(super) fn new(trace: Trace, witnesses: Witnesses) -> Self {
        Self {
            trace,
            witnesses,
            context: "startup".to_owned(),
            sessions_in_use: RefCell::default(),
        }
    }

    /// Waits for `work`, and records a missed bound if that takes longer than `limit`. Returns an error for an outage.
    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        what: &str,
        work: impl Future<Output = T>,
    ) -> Result<T, String> {
        let (begun, mut work) = (Instant::now(), pin!(work));
        if let Ok(done) = timeout(limit, &mut work).await {
            return Ok(done);
        }
        let missed = format!("{what} takes more than {limit:?}");
        self.finish_late(begun, &missed, work).await
    }

    /// Records a missed bound, and waits for the rest of `work`, which started at `begun`.
    pub(super) async fn finish_late<T>(
        &self,
        begun: Instant,
        missed: &str,
        work: impl Future<Output = T>,
    ) -> Result<T, String> {
        self.trace
            .missed_bound(format!("{missed}; {}", self.context));
        match timeout_at(begun + OUTAGE, work).await {
            Ok(done) if begun.elapsed() <= OUTAGE => {
                self.trace
                    .note(&format!("recovered after {:?}", begun.elapsed()));
                self.check_sessions().map(|()| done)
            }
            _ => Err(format!(
                "{missed}, and the outage lasts for at least {:?}",
                begun.elapsed()
            )),
        }
    }

    /// Fails if a session has expired while it is in use, or within its timeout of being opened.
    pub(super) fn check_sessions(&self) -> Result<(), String> {
        let mut opened_ms = BTreeMap::new();
        for entry in self.witnesses.log().entries {
            match entry.command {
                LogCommand::Open { session, .. } => {
                    opened_ms.insert(session, entry.time_ms);
                }
                LogCommand::Expire { session, .. } => {
                    let age_ms = opened_ms
                        .get(&session)
                        .map_or(0, |opened| entry.time_ms.abs_diff(*opened));
                    let is_early = Duration::from_millis(age_ms) < SESSION_TIMEOUT;
                    if is_early || self.sessions_in_use.borrow().contains(&session) {
                        return Err(format!("session {session:#x} was lost"));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
