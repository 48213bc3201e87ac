//! Fills the gaps of a persistent watch from the server's history, so that each event is told once, in its order.
//!
//! A gap is in the queue from when the watch is set again, or was never away. So the answer to a request that is made
//! after it reaches up to a write from which on events come by themselves; of those, the earlier ones are dropped.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use quorate_protocol::extension::{Changed, Changes, ExtendedRead, GetChanges};
use quorate_protocol::{EventType, Request, Zxid, jute};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::queue::Queue;
use super::registry::{Kind, WatcherId};
use super::{End, Event, Gap, Item};
use crate::error::{Error, Target};
use crate::session::request_queue::{Answer, Call, Parked, RequestQueue};

#[derive(Debug)]
pub(crate) struct CatchUp {
    watcher: WatcherId,
    /// Not a client, which would keep the session open.
    requests: Arc<RequestQueue>,
    wait_limit: Duration,
    /// Nothing up to this write is wanted.
    pub(crate) floor: Zxid,
    /// All events up to this write have come from the history.
    replayed: Zxid,
    /// Whether the last gap was filled. What one-shot watches have missed comes without a zxid, and was told then.
    has_filled: bool,
    /// The write of the last event, and how many of its events were told.
    last: (Zxid, usize),
    ready: VecDeque<Event>,
    asking: Option<Asking>,
}

#[derive(Debug)]
struct Asking {
    since: Zxid,
    answer: oneshot::Receiver<Result<Answer, Error>>,
    parked: Option<Arc<Parked>>,
}

impl CatchUp {
    pub(crate) fn new(
        watcher: WatcherId,
        requests: Arc<RequestQueue>,
        wait_limit: Duration,
    ) -> Self {
        Self {
            watcher,
            requests,
            wait_limit,
            floor: Zxid::ZERO,
            replayed: Zxid::ZERO,
            has_filled: false,
            last: (Zxid::ZERO, 0),
            ready: VecDeque::new(),
            asking: None,
        }
    }

    /// The next item; a gap only if it cannot be filled.
    pub(super) fn poll(
        &mut self,
        queue: &Queue,
        context: &mut Context<'_>,
    ) -> Poll<Result<Item, End>> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Poll::Ready(Ok(Item::Event(event)));
            }
            if let Some(asking) = &mut self.asking {
                let answer = ready!(Pin::new(&mut asking.answer).poll(context));
                let since = asking.since;
                self.asking = None;
                let changes = answer.ok().and_then(Result::ok);
                let changes = changes.and_then(|answer| jute::decode::<Changes>(&answer.body).ok());
                match changes.filter(|changes| changes.oldest <= since) {
                    Some(changes) => self.take(changes),
                    None => return Poll::Ready(Ok(Item::Gap(Gap { since }))),
                }
                continue;
            }
            match ready!(queue.poll(context))? {
                Item::Event(event)
                    if event
                        .zxid
                        .map_or(self.has_filled, |zxid| zxid <= self.replayed) => {}
                Item::Event(event) => {
                    self.last = match event.zxid {
                        Some(zxid) if zxid == self.last.0 => (zxid, self.last.1 + 1),
                        zxid => (zxid.unwrap_or_default(), 1),
                    };
                    return Poll::Ready(Ok(Item::Event(event)));
                }
                // The next session may be one of another history, such as a backup that was restored.
                gap @ Item::Gap(_) if queue.take_lost_session() => {
                    (self.floor, self.replayed, self.last) = Default::default();
                    self.has_filled = false;
                    return Poll::Ready(Ok(gap));
                }
                Item::Gap(gap) => {
                    let before_last = Zxid(self.last.0.0 - 1);
                    self.ask(
                        gap.since
                            .max(self.floor)
                            .max(self.replayed)
                            .max(before_last),
                    );
                }
            }
        }
    }

    /// The gap that is being filled, if there is one, and then no longer is.
    pub(super) fn give_up(&mut self) -> Option<Gap> {
        let Asking { since, parked, .. } = self.asking.take()?;
        if let Some(parked) = parked {
            self.requests.forget(&parked);
        }
        Some(Gap { since })
    }

    fn ask(&mut self, since: Zxid) {
        self.has_filled = false;
        let request = Request::ExtendedRead(ExtendedRead::GetChanges(GetChanges {
            path: self.watcher.path.to_string(),
            since,
            recursive: self.watcher.kind == Kind::Recursive,
            with_data: false,
        }));
        let mut body = BytesMut::new();
        // The path has fitted the request for the watch.
        request.encode(&mut body).ok();
        let (reply, answer) = oneshot::channel();
        let parked = self.requests.join(Call {
            target: Target::read("changes of", &self.watcher.path),
            op: request.op(),
            body: body.freeze(),
            wait_limit: Some(self.wait_limit),
            send_by: Some(Instant::now() + self.wait_limit),
            was_sent: false,
            may_repeat: true,
            is_extension: true,
            interest: None,
            reply: Some(reply),
        });
        self.asking = Some(Asking {
            since,
            answer,
            parked,
        });
    }

    fn take(&mut self, answer: Changes) {
        let (last, told) = self.last;
        let changes = answer.changes.into_iter().enumerate();
        let changes = changes.filter(|(at, change)| change.zxid != last || *at >= told);
        let events: Vec<Event> = changes
            .filter_map(|(_, change)| self.event_of(change))
            .collect();
        self.ready.extend(events);
        (self.replayed, self.has_filled) = (answer.up_to, true);
        if answer.more {
            self.ask(answer.up_to);
        }
    }

    fn event_of(&self, change: Changed) -> Option<Event> {
        let WatcherId { kind, path, .. } = &self.watcher;
        let (kind, path) = match *kind == Kind::Recursive || *change.path == **path {
            true => (EventType::from_code(change.event_type)?, change.path),
            false => (EventType::NodeChildrenChanged, path.to_string()),
        };
        let zxid = Some(change.zxid);
        Some(Event { kind, path, zxid })
    }
}

impl Drop for CatchUp {
    fn drop(&mut self) {
        self.give_up();
    }
}
