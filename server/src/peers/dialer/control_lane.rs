//! The control lane, for votes and other requests whose responses come in any order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::connection::{Connection, Target, dial, lost};
use super::{RETRY_PAUSE, SILENCE_MAX};
use crate::peers::wire::{Frame, Kind, Lane, Refusal, RefusalCode};
use crate::peers::{PeerError, PeerPolicy};

/// Requests under way on one control lane. Beyond that callers wait.
pub(super) const REQUESTS_MAX: usize = 256;

/// A request on the control lane.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) kind: Kind,
    pub(super) body: Bytes,
    /// The only data directory that may receive the request.
    pub(super) incarnation: Option<u64>,
    pub(super) answer: oneshot::Sender<Result<Frame, PeerError>>,
}

/// Serves one peer's control lane until its senders are gone.
pub(super) async fn control_lane(
    policy: Arc<dyn PeerPolicy>,
    target: Arc<Target>,
    mut requests: mpsc::Receiver<PendingRequest>,
) {
    let mut retry_at = Instant::now();
    while let Some(first) = requests.recv().await {
        if first.answer.is_closed() {
            continue;
        }
        sleep_until(retry_at).await;
        match dial(&policy, &target, Lane::Control, 0, None).await {
            Ok(connection) => {
                let mut open = BTreeMap::new();
                let reason =
                    control_connection(&target, connection, first, &mut requests, &mut open).await;
                tracing::debug!(server = target.server, reason, "a control lane was closed");
                for (_, answer) in open {
                    answer.send(Err(lost(target.server, &reason))).ok();
                }
            }
            Err(error) => {
                retry_at = Instant::now() + RETRY_PAUSE;
                first.answer.send(Err(error.clone())).ok();
                // They have waited for the same attempt.
                while let Ok(ask) = requests.try_recv() {
                    ask.answer.send(Err(error.clone())).ok();
                }
            }
        }
    }
}

/// Sends requests and receives responses on one connection. Returns why it has ended.
async fn control_connection(
    target: &Target,
    connection: Connection,
    first: PendingRequest,
    requests: &mut mpsc::Receiver<PendingRequest>,
    open: &mut BTreeMap<u64, oneshot::Sender<Result<Frame, PeerError>>>,
) -> String {
    let Connection {
        mut reader,
        mut writer,
        host,
        ..
    } = connection;
    let (server, incarnation) = (target.server, host.map(|host| host.incarnation));
    let mut calls = 0;
    let mut next = Some(first);
    let mut last_sign = Instant::now();
    let mut check = interval(SILENCE_MAX / 4);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_for_another =
            |ask: &mut PendingRequest| ask.incarnation.is_some_and(|it| Some(it) != incarnation);
        if let Some(ask) = next.take_if(is_for_another) {
            let reason = format!(
                "server {server} has a different data directory from the one recorded in this \
                     server's log"
            );
            let refusal = Refusal::new(RefusalCode::ReusedId, reason);
            ask.answer
                .send(Err(PeerError::Refused { server, refusal }))
                .ok();
        }
        if let Some(ask) = next.take() {
            calls += 1;
            target.prolong(&writer);
            if open.is_empty() {
                last_sign = Instant::now();
            }
            match writer.queue_encoded(ask.kind, calls, &ask.body) {
                Ok(()) => drop(open.insert(calls, ask.answer)),
                Err(error) => return error.to_string(),
            }
        }
        tokio::select! {
            ask = requests.recv(), if open.len() < REQUESTS_MAX => match ask {
                Some(ask) => next = Some(ask),
                None => return "the lane is no longer in use".to_owned(),
            },
            frame = reader.next() => match frame {
                Ok(Some(frame)) => {
                    last_sign = Instant::now();
                    if frame.kind != Kind::Busy
                        && let Some(answer) = open.remove(&frame.call)
                    {
                        answer.send(Ok(frame)).ok();
                    }
                }
                Ok(None) => return "the connection was closed".to_owned(),
                Err(error) => return error.to_string(),
            },
            written = writer.write_some(), if !writer.is_empty() => if let Err(error) = written {
                return error.to_string();
            },
            // Requests whose callers have given up count as well.
            _ = check.tick(), if !open.is_empty() => {
                if last_sign.elapsed() > target.silence_max(SILENCE_MAX) {
                    return "the connection timed out".to_owned();
                }
            }
        }
    }
}
