//! Watches: notifications of changes.
//!
//! A one-shot watch ([`Watcher`]) is set by a read and fires on the first change after it. A
//! persistent watch ([`WatchStream`]) lasts until it is dropped. Both survive a lost connection.
//! After a reconnect, a stream fetches the missed events from the server's change history. If that
//! history is unavailable or too short, the stream yields a [`Gap`], so events are never lost
//! silently.

pub(crate) mod catch_up;
pub(crate) mod queue;
pub(crate) mod registry;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use quorate_protocol::{EventType, Zxid};
use tokio::sync::oneshot;

use self::catch_up::CatchUp;
use self::queue::Queue;
use self::registry::WatcherId;
use crate::chroot::Chroot;
use crate::session::request_queue::{RequestQueue, Work};

/// A change of a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of event.
    pub kind: EventType,
    /// The znode's path, relative to the client's chroot.
    pub path: String,
    /// The zxid of the write that caused the event. Reported by Quorate and by Apache ZooKeeper 3.9
    /// or later.
    pub zxid: Option<Zxid>,
}

/// A notice that events may have been missed, so the reader must re-read the watched znodes.
///
/// A gap follows a disconnect or a buffer overflow when the server cannot replay the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The zxid up to which no event is missing.
    pub since: Zxid,
}

/// An item of a [`WatchStream`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Item {
    /// A znode changed.
    Event(Event),
    /// Events may have been missed.
    Gap(Gap),
}

/// The reason why no more events will come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum End {
    /// The session has expired.
    #[error("the watch ended because the session has expired")]
    Expired,
    /// Authentication failed.
    #[error("the watch ended because authentication failed")]
    AuthFailed,
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

/// A one-shot watch: a future that resolves to the first event after the read.
///
/// Cancel safe. Dropping it removes the watch from the server, unless others share it.
#[derive(Debug)]
pub struct Watcher {
    receiver: oneshot::Receiver<Result<Event, End>>,
    registration: Registration,
}

impl Watcher {
    pub(crate) fn new(
        receiver: oneshot::Receiver<Result<Event, End>>,
        watcher: WatcherId,
        chroot: Chroot,
        requests: Arc<RequestQueue>,
    ) -> Self {
        Self {
            receiver,
            registration: Registration {
                watcher: Some(watcher),
                chroot,
                requests,
            },
        }
    }

    /// Waits for the event.
    ///
    /// # Errors
    ///
    /// [`End`] if the session ends before the watch fires.
    pub async fn changed(self) -> Result<Event, End> {
        self.await
    }
}

impl Future for Watcher {
    type Output = Result<Event, End>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let told = ready!(Pin::new(&mut self.receiver).poll(context));
        // The watch is finished, so there is nothing to remove from the server on drop.
        self.registration.watcher = None;
        Poll::Ready(match told {
            Ok(Ok(event)) => Ok(self.registration.seen(event)),
            Ok(Err(end)) => Err(end),
            Err(_) => Err(End::Closed),
        })
    }
}

/// A persistent watch, of one znode or of a znode and all below it.
///
/// Cancel safe. Dropping it removes the watch from the server, unless others share it.
#[derive(Debug)]
pub struct WatchStream {
    queue: Arc<Queue>,
    pub(crate) catch_up: CatchUp,
    registration: Registration,
}

impl WatchStream {
    pub(crate) fn new(
        queue: Arc<Queue>,
        catch_up: CatchUp,
        watcher: WatcherId,
        chroot: Chroot,
        requests: Arc<RequestQueue>,
    ) -> Self {
        Self {
            queue,
            catch_up,
            registration: Registration {
                watcher: Some(watcher),
                chroot,
                requests,
            },
        }
    }

    /// Waits for the next event or gap. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`End`] if the session has ended and no more events will arrive.
    pub async fn next(&mut self) -> Result<Item, End> {
        std::future::poll_fn(|context| self.poll_item(context)).await
    }

    /// Returns the next buffered item without waiting.
    ///
    /// `None` means that the stream has delivered every change reflected in the responses that this
    /// client has received. If the stream is still fetching missed events from the server, this
    /// method abandons the fetch and returns [`Item::Gap`]. To let the fetch continue, use
    /// [`WatchStream::next_at_hand`].
    pub fn try_next(&mut self) -> Option<Item> {
        self.next_at_hand()
            .or_else(|| self.catch_up.give_up().map(Item::Gap))
    }

    /// Like [`WatchStream::try_next`], but leaves events that are still being fetched for a later
    /// call instead of reporting a gap.
    pub fn next_at_hand(&mut self) -> Option<Item> {
        let mut context = Context::from_waker(std::task::Waker::noop());
        match self.poll_item(&mut context) {
            Poll::Ready(item) => item.ok(),
            Poll::Pending => None,
        }
    }

    fn poll_item(&mut self, context: &mut Context<'_>) -> Poll<Result<Item, End>> {
        let item = ready!(self.catch_up.poll(&self.queue, context));
        Poll::Ready(item.map(|item| match item {
            Item::Event(event) => Item::Event(self.registration.seen(event)),
            gap @ Item::Gap(_) => gap,
        }))
    }
}

/// Yields items until the session ends. [`WatchStream::next`] also reports why it ended.
impl Stream for WatchStream {
    type Item = Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item>> {
        self.poll_item(context).map(Result::ok)
    }
}

/// Removes the watch when it is dropped.
#[derive(Debug)]
struct Registration {
    watcher: Option<WatcherId>,
    chroot: Chroot,
    requests: Arc<RequestQueue>,
}

impl Registration {
    fn seen(&self, mut event: Event) -> Event {
        if let Some(seen) = self.chroot.seen(&event.path)
            && seen.len() != event.path.len()
        {
            event.path = seen.to_owned();
        }
        event
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(watcher) = self.watcher.take() {
            self.requests.add(Work::Unwatch(watcher));
        }
    }
}
