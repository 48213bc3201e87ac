//! Serves the requests of admitted peers.
//!
//! The requests of a lane are served in order, except on the control lane, where a slow request
//! must not delay a vote. Each peer has only one stream of forwarded writes: a new one first ends
//! the old one. Frame sizes and the responses in flight are bounded; at a bound, the server stops
//! reading from the peer.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesOrdered;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout, timeout_at};

use super::inbound::Inbound;
use super::{Ended, Reader, Writer};
use crate::peers::reports::{LaneId, REPORT_INTERVAL};
use crate::peers::wire::{
    self, Append, Frame, Hello, Kind, Lane, PeerIdentity, SnapshotBegin, SnapshotChunk,
    SnapshotTaken, Transfer, VoteAsked, WireError,
};
use crate::peers::{ExtraRequest, Forwarded, Incoming, Service, ServiceError};
use crate::system::tasks::on_this_host;

/// The maximum number of concurrent requests on a control lane. The dialler sends no more.
const ANSWERS_MAX: usize = 256;
/// The maximum number and total size of append requests that wait for the disk. Reading pauses at
/// either limit.
const APPENDS_MAX: usize = 64;
const APPENDS_BYTES_MAX: usize = 16 << 20;
/// How long a snapshot receiver's progress reports may stay unacknowledged by TCP. Their
/// acknowledgements queue behind the snapshot. The limit also frees the receiver for another
/// snapshot if the sender's machine has failed.
const SNAPSHOT_UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);
/// A snapshot is abandoned after this many report intervals (30 s) without a byte. A live sender
/// gives up sooner, but a frozen one, or a proxy, keeps the connection open.
const SNAPSHOT_SILENT_INTERVALS_MAX: u32 = 60;
/// How long a connection that has ended is still read.
const LINGER_MAX: Duration = Duration::from_secs(1);

pub(super) async fn serve<S: Service>(
    service: &Arc<S>,
    hello: &Hello,
    inbound: Inbound<'_>,
) -> Result<(), Ended> {
    let replaced = inbound.claimant.replaced.clone();
    let served = match hello.lane {
        Lane::Replication | Lane::Heartbeat => {
            let serving = serve_appends(service, hello, inbound);
            replaced.run_until_cancelled(serving).await
        }
        Lane::Control => {
            let serving = serve_control(service, hello.from, inbound);
            replaced.run_until_cancelled(serving).await
        }
        Lane::Snapshot => Some(serve_snapshots(service, inbound.reader, inbound.writer).await),
        Lane::Forward => Some(serve_forwards(service, hello, inbound).await),
    };
    served.unwrap_or(Ok(()))
}

async fn serve_forwards<S: Service>(
    service: &Arc<S>,
    hello: &Hello,
    mut inbound: Inbound<'_>,
) -> Result<(), Ended> {
    let Some(reason) = take_forwards(service, hello, &mut inbound).await? else {
        return Ok(());
    };
    let Inbound {
        mut reader,
        mut writer,
        ..
    } = inbound;
    writer.queue(Kind::ForwardEnded, 0, &reason)?;
    let ending = async {
        writer.flush().await?;
        // The follower must not send its next stream on this connection.
        drop(writer);
        linger(&mut reader).await;
        Ok(())
    };
    // The connection may no longer deliver anything.
    timeout(LINGER_MAX, ending).await.unwrap_or(Ok(()))
}

/// Returns the reason if this server ends the stream.
async fn take_forwards<S: Service>(
    service: &Arc<S>,
    hello: &Hello,
    inbound: &mut Inbound<'_>,
) -> Result<Option<String>, Ended> {
    let replaced = inbound.claimant.replaced.clone();
    let mut replaced = pin!(replaced.cancelled());
    let (mut turn, mut stream) = (None, None::<(u64, S::Forwarded)>);
    loop {
        let refused = stream.as_ref().map(|(_, forwarded)| forwarded.refused());
        let frame = tokio::select! {
            biased;
            () = &mut replaced => break,
            // The follower begins a new epoch on the same connection.
            Some(()) = OptionFuture::from(refused) => {
                inbound.writer.queue(Kind::ForwardEnded, 0, &"a write was refused")?;
                continue;
            }
            frame = inbound.next(false) => frame?,
        };
        let Some(frame) = frame else {
            return Ok(None);
        };
        if frame.kind != Kind::Forward {
            return Err(frame.unexpected().into());
        }
        if inbound.freshness.is_stale() {
            let reason = "a write was delayed by an outage";
            inbound.writer.queue(Kind::ForwardEnded, 0, &reason)?;
            continue;
        }
        // The old stream ends between two frames, so none of its writes can follow those of this one.
        if turn.is_none() {
            let waiting = inbound.claimant.claim(LaneId::Forward).lock_owned();
            turn = tokio::select! {
                biased;
                () = &mut replaced => break,
                turn = inbound.while_busy(waiting) => Some(turn?),
            };
        }
        // The connection serves the term of its handshake and all later ones.
        let term = frame.call.max(hello.term);
        stream.take_if(|(current, _)| *current < term);
        let open = || (term, service.open_forwarded(hello.from.server, term));
        let (_, forwarded) = stream.get_or_insert_with(open);
        let commands = wire::decode_forward(frame.body)?;
        if let Err(reason) = inbound.while_busy(forwarded.take(commands)).await? {
            return Ok(Some(reason));
        }
    }
    let reason = "replaced by a newer stream from the same server";
    Ok(Some(reason.to_owned()))
}

/// Drains incoming frames: closing earlier could discard the last response in transit.
async fn linger(reader: &mut Reader) {
    let read = async { while let Ok(Some(_)) = reader.next().await {} };
    timeout(LINGER_MAX, read).await.ok();
}

/// Queues a response.
fn reply<T: Serialize>(
    writer: &mut Writer,
    kind: Kind,
    call: u64,
    answer: Result<T, ServiceError>,
) -> Result<(), WireError> {
    match answer {
        Ok(answer) => writer.queue(kind, call, &answer),
        Err(ServiceError(reason)) => writer.queue(Kind::Failed, call, &reason),
    }
}

/// Serves entries and heartbeats, up to `APPENDS_MAX` concurrently, so that more entries are
/// accepted while the disk syncs earlier ones. Responses are sent in order.
async fn serve_appends<S: Service>(
    service: &Arc<S>,
    hello: &Hello,
    mut inbound: Inbound<'_>,
) -> Result<(), Ended> {
    let from = hello.from.server;
    let mut answers = FuturesOrdered::new();
    let mut unanswered_bytes = 0;
    loop {
        let bytes_max = APPENDS_BYTES_MAX.min(service.appended_bytes_max());
        let has_room = answers.len() < APPENDS_MAX && unanswered_bytes < bytes_max;
        tokio::select! {
            // Poll responses first, so that each request starts before the next one is read, and
            // the service sees them in order.
            biased;
            Some((call, bytes, answer)) = answers.next(), if !answers.is_empty() => {
                unanswered_bytes -= bytes;
                if let Some(call) = call {
                    reply(&mut inbound.writer, Kind::Appended, call, answer)?;
                }
            }
            frame = inbound.next(!has_room) => {
                let Some(frame) = frame? else {
                    return Ok(());
                };
                let call = match frame.kind {
                    Kind::Append => Some(frame.call),
                    Kind::Commit => None,
                    _ => return Err(frame.unexpected().into()),
                };
                let bytes = frame.body.len();
                let append = Append::decode(frame.body)?;
                unanswered_bytes += bytes;
                // Opt out of tokio's cooperative budget, which could reorder the requests.
                answers.push_back(unconstrained(async move {
                    (call, bytes, service.append(from, append).await)
                }));
            }
        }
    }
}

/// Receives snapshots sequentially, and periodically reports progress to the sender.
async fn serve_snapshots<S: Service>(
    service: &Arc<S>,
    mut reader: Reader,
    mut writer: Writer,
) -> Result<(), Ended> {
    while let Some(frame) = reader.next().await? {
        if frame.kind != Kind::SnapshotBegin {
            return Err(frame.unexpected().into());
        }
        let call = frame.call;
        let begin: SnapshotBegin = frame.decode()?;
        let begun = service.begin_snapshot(begin.leader, begin.last);
        let begun = while_busy(&mut writer, call, begun).await?;
        let taken = match begun {
            Ok(Ok(incoming)) => {
                take_snapshot(incoming, &begin, call, &mut reader, &mut writer).await?
            }
            Ok(Err(taken)) => Ok(taken),
            Err(error) => Err(error),
        };
        let failed = taken.is_err();
        reply(&mut writer, Kind::SnapshotTaken, call, taken)?;
        writer.flush().await?;
        if failed {
            // The rest of the file is of no use.
            linger(&mut reader).await;
            return Ok(());
        }
    }
    Ok(())
}

async fn take_snapshot<I: Incoming>(
    mut incoming: I,
    begin: &SnapshotBegin,
    call: u64,
    reader: &mut Reader,
    writer: &mut Writer,
) -> Result<Result<SnapshotTaken, ServiceError>, Ended> {
    writer.io().give_up_after(SNAPSHOT_UNACKNOWLEDGED_MAX)?;
    let mut missing = begin.length;
    let (mut report_at, mut reported) = (Instant::now() + REPORT_INTERVAL, (missing, 0));
    // Counts intervals, not time, so that a pause of this server is not mistaken for the sender's
    // silence.
    let mut silent_intervals = 0;
    loop {
        // The sender cannot see how its kernel's buffer drains into a slow link.
        if Instant::now() >= report_at {
            report_at = Instant::now() + REPORT_INTERVAL;
            let position = (missing, reader.buffered());
            if std::mem::replace(&mut reported, position) != position {
                silent_intervals = 0;
                writer.queue(Kind::Busy, call, &())?;
                writer.flush().await?;
            } else if silent_intervals == SNAPSHOT_SILENT_INTERVALS_MAX {
                return Ok(Err(ServiceError("the transfer has stalled".to_owned())));
            } else {
                silent_intervals += 1;
            }
        }
        let frame = tokio::select! {
            biased;
            () = incoming.replaced() => {
                return Ok(Err(ServiceError("a later leader has replaced the sender".to_owned())));
            }
            frame = timeout_at(report_at, reader.next()) => frame,
        };
        let Ok(frame) = frame else {
            continue;
        };
        let frame = frame?.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        match frame.kind {
            Kind::SnapshotChunk => {
                let chunk: SnapshotChunk = frame.decode()?;
                let length = chunk.0.len() as u64;
                let Some(left) = missing.checked_sub(length) else {
                    return Ok(Err(ServiceError(
                        "the file is longer than announced".to_owned(),
                    )));
                };
                missing = left;
                match while_busy(writer, call, incoming.write(chunk.0.into())).await? {
                    Ok(next) => incoming = next,
                    Err(error) => return Ok(Err(error)),
                }
            }
            Kind::SnapshotEnd if missing == 0 => {
                return while_busy(writer, call, incoming.finish()).await;
            }
            Kind::SnapshotEnd => {
                return Ok(Err(ServiceError(
                    "the file is shorter than announced".to_owned(),
                )));
            }
            _ => return Err(frame.unexpected().into()),
        }
    }
}

/// Awaits `work`, and periodically sends `Busy` frames in the meantime.
pub(super) async fn while_busy<T>(
    writer: &mut Writer,
    call: u64,
    work: impl Future<Output = T>,
) -> Result<T, Ended> {
    let mut work = pin!(work);
    loop {
        match timeout(REPORT_INTERVAL, work.as_mut()).await {
            Ok(done) => return Ok(done),
            Err(_) => {
                writer.queue(Kind::Busy, call, &())?;
                writer.flush().await?;
            }
        }
    }
}

/// Serves votes and other requests. Responses are sent as they are ready.
async fn serve_control<S: Service>(
    service: &Arc<S>,
    from: PeerIdentity,
    mut inbound: Inbound<'_>,
) -> Result<(), Ended> {
    // Dropped with the connection, because the peer can then no longer receive the responses.
    let mut answers: JoinSet<Result<Vec<u8>, WireError>> = JoinSet::new();
    loop {
        tokio::select! {
            frame = inbound.next(answers.len() >= ANSWERS_MAX) => match frame? {
                Some(frame) => {
                    let service = Arc::clone(service);
                    answers.spawn(on_this_host(async move {
                        answer_control(&*service, from, &frame).await
                    }));
                }
                None => return Ok(()),
            },
            Some(answer) = answers.join_next(), if !answers.is_empty() => {
                let frame = answer.map_err(io::Error::other)??;
                inbound.writer.queue_frame(&frame);
            }
        }
    }
}

/// Serves one request and encodes the response.
async fn answer_control<S: Service>(
    service: &S,
    from: PeerIdentity,
    frame: &Frame,
) -> Result<Vec<u8>, WireError> {
    let call = frame.call;
    match frame.kind {
        Kind::Vote => {
            let asked: VoteAsked = frame.decode()?;
            raw_reply(Kind::Voted, call, service.vote(asked).await)
        }
        Kind::PreVote => {
            let asked: VoteAsked = frame.decode()?;
            raw_reply(Kind::Voted, call, service.pre_vote(asked).await)
        }
        Kind::Transfer => {
            let transfer: Transfer = frame.decode()?;
            raw_reply(Kind::Transferred, call, service.transfer(transfer).await)
        }
        Kind::Request => {
            // An unknown request from a later release must not close the connection.
            let answer = match frame.decode() {
                Ok(request) => Ok(service.answer(from.server, request).await),
                Err(error) => match ExtraRequest::from_frame(frame) {
                    Some(request) => {
                        let response = service.answer_extra(from.server, request).await;
                        return raw_reply(Kind::Response, call, response.map(|it| it.0));
                    }
                    None => Err(ServiceError(error.to_string())),
                },
            };
            raw_reply(Kind::Response, call, answer)
        }
        _ => Err(frame.unexpected()),
    }
}

fn raw_reply<T: Serialize>(
    kind: Kind,
    call: u64,
    answer: Result<T, ServiceError>,
) -> Result<Vec<u8>, WireError> {
    let mut out = bytes::BytesMut::new();
    match answer {
        Ok(answer) => wire::encode(&mut out, kind, call, &answer)?,
        Err(ServiceError(reason)) => wire::encode(&mut out, Kind::Failed, call, &reason)?,
    }
    Ok(out.into())
}
