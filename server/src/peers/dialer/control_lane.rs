//! The control lane, for votes and other requests whose responses come in any order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::link::{Link, Loan};
use crate::peers::PeerError;
use crate::peers::reports::LaneId;
use crate::peers::wire::{Frame, Kind, Refusal, RefusalCode};

/// Requests under way on one control lane. Beyond that callers wait.
pub(super) const REQUESTS_MAX: usize = 256;

type Answer = oneshot::Sender<Result<Frame, PeerError>>;

/// A request on the control lane.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) kind: Kind,
    pub(super) body: Bytes,
    /// The only data directory that may receive the request.
    pub(super) incarnation: Option<u64>,
    pub(super) answer: Answer,
}

/// Serves one peer's control lane until its senders are gone.
pub(super) async fn control_lane(
    link: Arc<Link>,
    id: LaneId,
    mut requests: mpsc::Receiver<PendingRequest>,
) {
    let (ticket, mut unsent) = (link.ticket(), None);
    loop {
        let first = match unsent.take() {
            Some(request) => Some(request),
            None => requests.recv().await,
        };
        let Some(first) = first else {
            return;
        };
        if first.answer.is_closed() {
            continue;
        }
        match Arc::clone(&link).borrow(id, ticket, None).await {
            Ok(loan) => {
                let mut in_flight = BTreeMap::new();
                unsent = Some(first);
                let Err(error) = serve(loan, &mut unsent, &mut requests, &mut in_flight).await
                else {
                    return;
                };
                for answer in in_flight.into_values() {
                    answer.send(Err(error.clone())).ok();
                }
            }
            Err(error) => {
                first.answer.send(Err(error.clone())).ok();
                // They have waited for the same attempt.
                while let Ok(request) = requests.try_recv() {
                    request.answer.send(Err(error.clone())).ok();
                }
            }
        }
    }
}

/// Sends requests and receives responses until the loan ends, or the senders are gone.
async fn serve(
    mut loan: Loan,
    unsent: &mut Option<PendingRequest>,
    requests: &mut mpsc::Receiver<PendingRequest>,
    in_flight: &mut BTreeMap<u64, Answer>,
) -> Result<(), PeerError> {
    loop {
        if unsent.is_some() {
            loan.ready().await?;
        }
        if let Some(request) = unsent.take() {
            match send(&mut loan, &request) {
                Ok(call) => drop(in_flight.insert(call, request.answer)),
                Err(error) => drop(request.answer.send(Err(error))),
            }
        }
        tokio::select! {
            request = requests.recv(), if in_flight.len() < REQUESTS_MAX => match request {
                Some(request) => *unsent = Some(request),
                None => return Ok(()),
            },
            frame = loan.next_frame() => {
                let frame = frame?;
                if let Some(answer) = in_flight.remove(&frame.call) {
                    answer.send(Ok(frame)).ok();
                }
            }
        }
    }
}

fn send(loan: &mut Loan, request: &PendingRequest) -> Result<u64, PeerError> {
    let (server, incarnation) = (loan.host.server, loan.host.incarnation);
    if request.incarnation.is_some_and(|it| it != incarnation) {
        let reason = format!(
            "server {server} has a different data directory from the one recorded in this server's log"
        );
        let refusal = Refusal::new(RefusalCode::ReusedId, reason);
        return Err(PeerError::Refused { server, refusal });
    }
    loan.call(|writer, call| writer.queue_encoded(request.kind, call, &request.body))
}
