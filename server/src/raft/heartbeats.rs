//! A leader's heartbeats to one follower, several of which may be in flight.
//!
//! The Raft library sends a heartbeat only when it has the response to the one before. A follower more than a lease away
//! would then lose its leader between two heartbeats, and the leader its majority. So the library is given the newest
//! response that has arrived within one interval, which may be that to an earlier heartbeat. It uses this only to decide
//! whether to accept writes and refuse votes. Reads and sessions rely on [`QuorumContact`], which counts each response for
//! its own heartbeat.
//!
//! While it waits for a response, the leader repeats the heartbeat for each read that needs a [confirmation](super::confirmations).

use std::collections::VecDeque;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::confirmations::{OVERLAPPING_MAX, overlap_interval};
use super::quorum_contact::QuorumContact;
use super::timings::{LEASE_HEARTBEATS, RESPONSE_TIMEOUT};
use super::translate;
use super::types::{LogId, TypeConfig};
use crate::peers::wire::{Appended, Kind};
use crate::peers::{PeerError, RpcLane};

/// At this limit, no further heartbeat is sent until one is answered.
const IN_FLIGHT_MAX: usize = 1024;

#[derive(Debug)]
struct Sent {
    call: u64,
    at: Instant,
    term: u64,
    round: u64,
    previous: Option<LogId>,
}

#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    in_flight: VecDeque<Sent>,
}

impl Heartbeats {
    /// Sends a heartbeat, and waits for its response for about one `interval`.
    pub(super) async fn exchange(
        &mut self,
        lane: &mut RpcLane,
        contact: &QuorumContact,
        request: AppendEntriesRequest<TypeConfig>,
        interval: Duration,
    ) -> Result<Appended, PeerError> {
        let exchanged = self.try_exchange(lane, contact, request, interval).await;
        if !matches!(exchanged, Ok(_) | Err(PeerError::Late { .. })) {
            // What is still in flight is answered on this connection or never.
            self.in_flight.clear();
            if !matches!(exchanged, Err(PeerError::Failed { .. })) {
                contact.on_closed(lane.server());
            }
        }
        exchanged
    }

    async fn try_exchange(
        &mut self,
        lane: &mut RpcLane,
        contact: &QuorumContact,
        request: AppendEntriesRequest<TypeConfig>,
        interval: Duration,
    ) -> Result<Appended, PeerError> {
        let (server, lease) = (lane.server(), interval * LEASE_HEARTBEATS);
        let previous = request.prev_log_id;
        let mut rounds = contact.confirmations.rounds();
        if self.in_flight.len() < IN_FLIGHT_MAX {
            let round = *rounds.borrow();
            self.send(lane, request.clone(), round).await?;
        }
        let deadline = Instant::now() + interval;
        let mut newest = None;
        while let Some(last) = self.in_flight.back() {
            let repeat_at = last.at + overlap_interval(lane.traffic().round_trip());
            let next_round = async {
                rounds.wait_for(|round| *round > last.round).await.ok();
                sleep_until(repeat_at).await;
                *rounds.borrow()
            };
            let response = lane.response(Kind::Appended, RESPONSE_TIMEOUT.max(lease));
            let response = tokio::select! {
                biased;
                response = timeout_at(deadline, response) => response,
                round = next_round, if self.in_flight.len() < OVERLAPPING_MAX => {
                    self.send(lane, request.clone(), round).await?;
                    continue;
                }
            };
            let Ok(response) = response else {
                break;
            };
            // The lane gives up everything in flight when it fails.
            let (call, appended): (u64, Appended) =
                response.inspect_err(|_| self.in_flight.clear())?;
            self.in_flight.retain(|sent| sent.call >= call);
            let Some(sent) = self.in_flight.pop_front_if(|sent| sent.call == call) else {
                continue;
            };
            lane.traffic().round_trips.record_span(sent.at.elapsed());
            lane.traffic().on_round_trip(sent.at.elapsed());
            if matches!(appended, Appended::Outvoted(_)) {
                return Ok(appended);
            }
            contact.on_answer(server, sent.term, sent.at, lane.traffic().round_trip());
            contact
                .confirmations
                .on_response(server, sent.term, sent.round);
            // The library takes a conflict for one with the entry that this heartbeat names.
            if appended == Appended::All || sent.previous == previous {
                newest = Some(appended);
            }
        }
        newest.ok_or(PeerError::Late {
            server,
            patience: interval,
        })
    }

    async fn send(
        &mut self,
        lane: &mut RpcLane,
        request: AppendEntriesRequest<TypeConfig>,
        round: u64,
    ) -> Result<(), PeerError> {
        let (term, previous) = (request.vote.leader_id.term, request.prev_log_id);
        let append = translate::append(request).map_err(|error| PeerError::Failed {
            server: lane.server(),
            reason: error.to_string(),
        })?;
        // This only queues it, so it is not sent before `at`.
        let call = lane.send(Kind::Append, &append).await?;
        self.in_flight.push_back(Sent {
            call,
            at: Instant::now(),
            term,
            round,
            previous,
        });
        Ok(())
    }
}
