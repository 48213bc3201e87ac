//! Messages of the server: answers in the order of the requests, and those that stand outside that
//! order.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_protocol::{ErrorCode, EventType, OpCode, ReplyHeader, WatcherEvent, Xid, Zxid, jute};

use super::{Broken, Core};
use crate::error::{Error, Reason, Target};
use crate::session::request_queue::{Answer, Over, Released};
use crate::watch::Event;
use crate::watch::registry::{Kind, parent};

/// The length of a reply header on the wire.
const HEADER_BYTES: usize = 16;

impl Core {
    pub(super) fn frame(
        &mut self,
        mut frame: Bytes,
        released: &mut Released,
    ) -> Result<(), Broken> {
        let header: ReplyHeader = frame
            .get(..HEADER_BYTES)
            .and_then(|header| jute::decode(header).ok())
            .ok_or_else(|| Broken::Protocol("a reply without a header".to_owned()))?;
        let body = frame.split_off(HEADER_BYTES);
        if header.err == ErrorCode::SessionClosedRequireSaslAuth.code() {
            while let Some(flight) = self.in_flight.pop_back() {
                self.waiting.push_front(flight.call);
            }
            return Err(Broken::NotLetIn);
        }
        match header.xid {
            Xid::NOTIFICATION => return self.notified(header, &body),
            Xid::PING => return self.ponged(header.zxid, &body),
            Xid::AUTH => return self.authenticated(header),
            Xid::SET_WATCHES => return self.watches_set(header),
            _ => {}
        }
        match self.in_flight.front() {
            Some(due) if due.xid == header.xid => {}
            Some(due) => {
                let what = format!(
                    "received a response with xid {}, expected xid {}",
                    header.xid.0, due.xid.0
                );
                return Err(Broken::Protocol(what));
            }
            None if self.close_xid == Some(header.xid) => return Err(Broken::Over(Over::Closed)),
            None => {
                let what = "received a response with no request in flight".to_owned();
                return Err(Broken::Protocol(what));
            }
        }
        self.last_zxid.fetch_max(header.zxid.0, Relaxed);
        if header.err == ErrorCode::SessionMoved.code() {
            // Not applied, and nothing else will be on this connection.
            let what = "the session has moved to another connection".to_owned();
            return Err(Broken::Protocol(what));
        }
        let Some(flight) = self.in_flight.pop_front() else {
            return Ok(());
        };
        released.add(&flight.call);
        if let Some(up) = &mut self.up {
            let took = up.last_heard.saturating_duration_since(flight.at);
            let cost = flight.call.cost();
            up.window.answered(cost, flight.number, up.requests, took);
            self.lease.answered(flight.sent, took);
        }
        if header.err == ErrorCode::SessionExpired.code() {
            flight.call.answer_over(Over::Expired);
            return Err(Broken::Over(Over::Expired));
        }
        let proves = match flight.call.op {
            OpCode::Sync => !self.confirms_by_writes(),
            OpCode::Multi | OpCode::Create2 => self.confirms_by_writes(),
            _ => false,
        };
        if proves && header.err == 0 {
            self.lease.prove_reached(flight.sent);
        }
        let mut call = flight.call;
        if let Some(mut interest) = call.interest.take() {
            let path = Arc::clone(&interest.watcher.path);
            let is_unwanted = interest.is_cancelled || call.is_abandoned();
            let is_absent = call.op == OpCode::Exists && header.err == ErrorCode::NoNode.code();
            if is_absent {
                interest.watcher.kind = Kind::Exist;
            }
            if header.err == 0 || is_absent {
                let watcher = interest.watcher.clone();
                self.registry.add(interest);
                if watcher.kind == Kind::Persistent {
                    // See `one_watch`: for a moment there may have been no recursive watch.
                    self.registry.note_gap_at(&path, self.last_zxid());
                }
                if is_unwanted {
                    self.unwatch(&watcher);
                }
            }
            self.unwatch_stale(&path);
        }
        if header.err == 0 {
            let (zxid, repeated) = (header.zxid, call.was_sent);
            call.answer(Ok(Answer {
                body,
                zxid,
                repeated,
            }));
            return Ok(());
        }
        let is_quorate = self.up.as_ref().is_some_and(|up| up.proves_pings);
        let reason = match Reason::from_code(header.err) {
            Reason::ServerFault if is_quorate && !call.target.is_write() => Reason::AnswerTooLarge,
            // Earlier releases say so of a multi with parts that they do not know.
            Reason::Unreadable if call.is_extension => Reason::Unimplemented,
            reason => reason,
        };
        call.answer_refused(reason);
        Ok(())
    }

    fn notified(&mut self, header: ReplyHeader, body: &[u8]) -> Result<(), Broken> {
        let event: WatcherEvent<'_> = jute::decode(body)
            .map_err(|error| Broken::Protocol(format!("invalid watch event ({error})")))?;
        // A later release may send other types.
        let Some(kind) = EventType::from_code(event.event_type) else {
            tracing::debug!(
                code = event.event_type,
                "ignoring a watch event of unknown type"
            );
            return Ok(());
        };
        let event = Event {
            kind,
            path: event.path.into_owned(),
            zxid: Some(header.zxid).filter(|zxid| *zxid > Zxid::ZERO),
        };
        self.registry.fire(&event, self.last_zxid());
        // Those that waited for one event may have been all that a lasting watch was kept for.
        self.unwatch_stale(&event.path);
        self.unwatch_stale(parent(&event.path));
        Ok(())
    }

    fn ponged(&mut self, zxid: Zxid, body: &[u8]) -> Result<(), Broken> {
        let Some(up) = &mut self.up else {
            return Ok(());
        };
        let Some(ping) = up.pings.pop_front() else {
            return Err(Broken::Protocol(
                "received a ping response with no ping in flight".to_owned(),
            ));
        };
        // Servers answer in order: a request that was passed over will never be answered.
        if self
            .in_flight
            .front()
            .is_some_and(|flight| flight.number <= ping.behind)
        {
            return Err(Broken::Protocol(
                "the server skipped the response to a request".to_owned(),
            ));
        }
        up.has_ponged = true;
        up.proves_pings |= !body.is_empty();
        if up.proves_pings {
            // All events up to it have come: a watch of which nothing is heard has not missed that much.
            self.last_zxid.fetch_max(zxid.0, Relaxed);
            self.lease.prove(ping.sent);
        } else {
            let took = up.last_heard.saturating_duration_since(ping.at);
            self.lease.answered(ping.sent, took);
        }
        Ok(())
    }

    fn authenticated(&mut self, header: ReplyHeader) -> Result<(), Broken> {
        let Some(up) = &mut self.up else {
            return Ok(());
        };
        let reply = up.auths.pop_front().flatten();
        if header.err == 0 {
            if let Some(reply) = reply {
                reply.send(Ok(())).ok();
            }
            return Ok(());
        }
        if let Some(reply) = reply {
            let target = Target::write("authenticate", "");
            reply
                .send(Err(Error::AuthFailed { target, sent: true }))
                .ok();
        }
        Err(Broken::Over(Over::AuthFailed))
    }

    fn watches_set(&mut self, header: ReplyHeader) -> Result<(), Broken> {
        let Some(up) = &mut self.up else {
            return Ok(());
        };
        if up.set_watches == 0 {
            return Err(Broken::Protocol(
                "received a setWatches response with no such request in flight".to_owned(),
            ));
        }
        up.set_watches -= 1;
        if header.err != 0 {
            let reason = Reason::from_code(header.err);
            return Err(Broken::Protocol(format!(
                "cannot restore watches after reconnecting ({reason})"
            )));
        }
        Ok(())
    }
}
