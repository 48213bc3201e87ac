//! The order of replies and events, and the bounds on them.

use std::sync::Arc;

use bytes::BytesMut;
use quorate_protocol::{ErrorCode, EventType, OpCode, Response, Xid, Zxid};
use quorate_state::Query;

use super::{Disconnect, End, LocalReply, LocalRequest, Outbox, PendingReply};
use crate::replica::budget::SendBudget;

const BYTES_MAX: usize = 1000;

fn outbox() -> Outbox {
    outbox_among(&Arc::new(SendBudget::new(usize::MAX)))
}

fn outbox_among(all: &Arc<SendBudget>) -> Outbox {
    let peer = ([127, 0, 0, 1], 4000).into();
    Outbox::new(1, peer, BYTES_MAX, Arc::clone(all), 0)
}

fn local(outbox: &Outbox, xid: i32) -> PendingReply {
    PendingReply::Local(LocalReply {
        xid: Xid(xid),
        op: Some(OpCode::Ping),
        since_us: 0,
        bytes: 100,
        is_heavy: false,
        identities: outbox.lock().identities().clone(),
        request: LocalRequest::Known(Response::Empty),
    })
}

#[test]
fn what_follows_a_write_waits_for_it() {
    let outbox = outbox();
    let mut inner = outbox.inner.lock();
    inner.pending.push(PendingReply::Write {
        xid: Xid(1),
        op: OpCode::Create,
        since_us: 0,
    });
    drop(inner);
    let behind = local(&outbox, 2);
    let mut inner = outbox.lock();
    inner.pending.push(behind);
    assert!(inner.pending.pop_ready().is_none(), "the write comes first");
    assert!(matches!(
        inner.pending.pop(),
        Some(PendingReply::Write { xid: Xid(1), .. })
    ));
    assert_eq!(
        inner.pending.pop_ready().map(|local| local.xid),
        Some(Xid(2))
    );
    assert!(inner.pending.pop_ready().is_none());
}

#[test]
fn an_answer_that_is_found_out_later_takes_its_turn_behind_the_writes_before_it() {
    let outbox = outbox();
    let write = |xid| PendingReply::Write {
        xid: Xid(xid),
        op: OpCode::Create,
        since_us: 0,
    };
    let PendingReply::Local(asked) = local(&outbox, 2) else {
        unreachable!("it is one");
    };
    let mut inner = outbox.lock();
    inner.pending.push(write(1));
    let ticket = inner.pending.defer(asked);
    inner.pending.push(write(3));
    assert!(inner.pending.has_writes_before(ticket));
    inner.pending.pop();
    assert!(
        !inner.pending.has_writes_before(ticket),
        "the one behind it does not count"
    );
    inner.pending.replace(ticket, LocalRequest::Configuration);
    assert!(inner.pending.pop_ready().is_none(), "it is not confirmed");
    inner.pending.confirm(ticket);
    let given = inner.pending.pop_ready().expect("it is confirmed");
    assert!(matches!(given.request, LocalRequest::Configuration));
    assert_eq!(given.xid, Xid(2));
}

#[test]
fn a_heavy_answer_waits_for_the_connections_task_and_holds_the_writes_behind_it() {
    let outbox = outbox();
    let PendingReply::Local(mut heavy) = local(&outbox, 2) else {
        unreachable!("it is one");
    };
    heavy.request = LocalRequest::Read {
        query: Query::GetEphemerals { prefix: None },
        watch: false,
    };
    heavy.is_heavy = heavy.request.is_heavy();
    let behind = local(&outbox, 3);
    let mut inner = outbox.lock();
    inner.pending.push(PendingReply::Write {
        xid: Xid(1),
        op: OpCode::Create,
        since_us: 0,
    });
    assert!(!inner.pending.holds_writes());
    inner.pending.push(PendingReply::Local(heavy));
    inner.pending.push(behind);
    assert_eq!(inner.pending.bytes(), 200);
    assert!(inner.pending.holds_writes(), "what it shows is not changed");
    inner.pending.pop();
    assert!(inner.pop_ready_or_park().is_none(), "not while applying");
    assert!(inner.has_ready_reply());
    assert_eq!(
        inner.pending.pop_ready().map(|local| local.xid),
        Some(Xid(2))
    );
    assert_eq!(
        inner.pop_ready_or_park().map(|local| local.xid),
        Some(Xid(3))
    );
    assert!(!inner.pending.holds_writes());
    assert_eq!(inner.pending.bytes(), 0);
}

#[test]
fn a_large_answer_waits_for_others_to_read_theirs_and_a_small_one_does_not() {
    let all = Arc::new(SendBudget::new(500));
    let (slow, other) = (outbox_among(&all), outbox_among(&all));
    let event = "/p".repeat(200);
    let send = |outbox: &Outbox| {
        let mut inner = outbox.lock();
        inner.push_event(Zxid(1), EventType::NodeCreated, &event);
    };
    send(&slow);
    assert!(!all.is_short());
    send(&slow);
    assert!(all.is_short());
    let PendingReply::Local(large) = local(&other, 2) else {
        unreachable!("it is one");
    };
    let mut inner = other.lock();
    inner.pending.put_back(large);
    assert!(inner.pending.was_put_back() && !inner.has_ready_reply());
    assert!(inner.pending.holds_writes());
    slow.lock().on_sent(400);
    assert!(inner.has_ready_reply());
    assert!(inner.pending.pop_ready().is_some());
    drop(inner);
    send(&slow);
    assert!(all.is_short());
    drop(slow);
    assert!(
        !all.is_short(),
        "what a connection leaves unsent is given back"
    );
}

#[test]
fn a_client_that_does_not_read_is_cut_off_at_the_bound() {
    let outbox = outbox();
    let mut inner = outbox.lock();
    let event = "/p".repeat(200);
    inner.push_event(Zxid(1), EventType::NodeCreated, &event);
    inner.push_event(Zxid(1), EventType::NodeCreated, &event);
    inner.push_event(Zxid(1), EventType::NodeCreated, &event);
    assert!(
        !inner.is_ending(),
        "the frame that crosses the bound is still sent"
    );
    inner.push_event(Zxid(1), EventType::NodeCreated, &event);
    assert!(inner.is_ending());
    let sent = inner.frames.len();
    inner.push_event(Zxid(1), EventType::NodeCreated, &event);
    assert_eq!(inner.frames.len(), sent, "nothing is added after the end");
    drop(inner);
    let end = outbox.take(&mut BytesMut::new());
    assert_eq!(end, Some(End::AtOnce(Disconnect::SlowReader)));
}

#[test]
fn one_answer_larger_than_the_bound_is_sent() {
    let outbox = outbox();
    let mut inner = outbox.lock();
    let data = vec![7; 2 * BYTES_MAX];
    let response = Response::Data {
        data: Some(data.into()),
        stat: quorate_protocol::Stat::default(),
    };
    let bytes = inner.push_reply(Xid(1), Zxid(1), Ok(&response));
    assert!(bytes > 2 * BYTES_MAX);
    assert!(!inner.is_ending());
}

#[test]
fn a_refusal_has_no_body() {
    let outbox = outbox();
    let bytes = outbox
        .lock()
        .push_reply(Xid(5), Zxid(9), Err(ErrorCode::NoNode));
    assert_eq!(bytes, 4 + 16);
    let mut sent = BytesMut::new();
    outbox.take(&mut sent);
    let expected = [
        0, 0, 0, 16, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 9, 0xff, 0xff, 0xff, 0x9b,
    ];
    assert_eq!(&sent[..], expected);
}

#[test]
fn an_orderly_end_does_not_undo_an_abrupt_one() {
    let outbox = outbox();
    let mut inner = outbox.lock();
    inner.end_with(End::AfterFlush(Disconnect::SessionClosed));
    inner.end_with(End::AtOnce(Disconnect::SlowReader));
    inner.end_with(End::AfterFlush(Disconnect::SessionRefused));
    assert_eq!(inner.end, Some(End::AtOnce(Disconnect::SlowReader)));
}

#[test]
fn a_client_that_is_sent_away_still_gets_the_answers_to_what_it_has_asked() {
    let outbox = outbox();
    outbox.lock().leave(Disconnect::Draining);
    let bytes = outbox
        .lock()
        .push_reply(Xid(1), Zxid(7), Ok(&Response::Empty));
    let mut sent = BytesMut::new();
    let end = outbox.take(&mut sent);
    assert_eq!(end, Some(End::AfterAnswers(Disconnect::Draining)));
    assert_eq!((bytes, sent.len()), (20, 20));
}

#[test]
fn the_buffer_of_a_large_response_is_freed_once_it_is_sent() {
    let (outbox, mut out) = (outbox(), BytesMut::new());
    let response = Response::Data {
        data: Some(vec![7; 1_000_000].into()),
        stat: quorate_protocol::Stat::default(),
    };
    let bytes = outbox.lock().push_reply(Xid(1), Zxid(1), Ok(&response));
    outbox.take(&mut out);
    bytes::Buf::advance(&mut out, bytes);
    outbox.take(&mut out);
    assert!(!out.try_reclaim(bytes) && !outbox.lock().frames.try_reclaim(bytes));
    assert_eq!(outbox.send_budget().overflow(), 0);
}
