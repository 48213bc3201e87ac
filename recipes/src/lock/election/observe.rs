//! Observers of an election, which follow its leaders without campaigning.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use futures_core::Stream;
use quorate_client::watch::Watcher;
use quorate_client::{Reason, SessionState};
use tokio::sync::mpsc;
use tokio_util::sync::DropGuard;

use crate::Error;
use crate::lock::layout::mark::is_ours;
use crate::lock::layout::naming::{Parsed, Role};
use crate::lock::layout::record::Record;
use crate::lock::layout::token::FencingToken;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::view::Holder;
use crate::shared::directory::refuse_strangers;

/// The capacity of the event buffer. When it is full, the observer stops reading from the server
/// until the reader catches up, and then reports the current leader.
const EVENTS_MAX: usize = 16;
/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(200);

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The leader's identity.
    pub identity: String,
    /// The value that the leader has published.
    pub value: Option<String>,
    /// The term's fencing token; `None` if the leader uses another library.
    pub token: Option<FencingToken>,
    /// When the term began, by the leader's wall clock.
    pub since: Option<SystemTime>,
    /// How many times leadership has changed from one identity to another; 0 for the first leader.
    pub transitions: u64,
    /// The name of the leader's znode.
    pub node: String,
}

/// A change of leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaderEvent {
    /// A new term has begun with this leader.
    Elected(Leader),
    /// The same leader published a new value.
    Proclaimed(Leader),
    /// There is no leader.
    Vacant,
    /// The observer is disconnected, so the last known leader may no longer lead.
    Unknown,
}

/// A stream of leadership events: the current state first, then every change.
///
/// Changes may be coalesced while the reader is busy, but the latest is never missed. The stream
/// ends when the client is closed, or when its session expires and it does not start a new one.
#[derive(Debug)]
pub struct LeaderEvents {
    events: mpsc::Receiver<Result<LeaderEvent, Error>>,
    _task: DropGuard,
}

impl LeaderEvents {
    pub(super) fn new(line: &Contenders, is_mixed: bool) -> Self {
        let (tell, events) = mpsc::channel(EVENTS_MAX);
        let ended = tokio_util::sync::CancellationToken::new();
        let observer = Observer {
            line: line.clone(),
            is_mixed,
            tell,
            last: None,
        };
        let is_ended = ended.clone();
        line.client.process().spawn(async move {
            tokio::select! {
                () = is_ended.cancelled() => {}
                () = observer.run() => {}
            }
        });
        Self {
            events,
            _task: ended.drop_guard(),
        }
    }

    /// Waits for the next event, or returns `None` when the stream has ended. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], or a rejection by the server. An error ends the stream.
    pub async fn next(&mut self) -> Option<Result<LeaderEvent, Error>> {
        self.events.recv().await
    }
}

impl Stream for LeaderEvents {
    type Item = Result<LeaderEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.events.poll_recv(context)
    }
}

struct Observer {
    line: Contenders,
    is_mixed: bool,
    tell: mpsc::Sender<Result<LeaderEvent, Error>>,
    last: Option<LeaderEvent>,
}

/// The current leader, and the watches that fire when it may have changed.
struct Seen {
    leader: Option<Leader>,
    changes: Vec<Watcher>,
}

impl Observer {
    async fn run(mut self) {
        let mut states = self.line.client.states();
        let mut state = states.current();
        loop {
            if state.is_connected() {
                let seen = tokio::select! {
                    seen = self.look() => seen,
                    next = states.next() => match next {
                        Some(next) => {
                            state = next;
                            continue;
                        }
                        None => return,
                    },
                };
                match seen {
                    Ok(seen) => {
                        self.say(seen.leader).await;
                        tokio::select! {
                            () = any(seen.changes) => {}
                            next = states.next() => match next {
                                Some(next) => state = next,
                                None => return,
                            },
                        }
                    }
                    // The directory may vanish between two reads.
                    Err(Error::Client(error))
                        if error.is_retryable()
                            || error.needs_new_session()
                            || error.is(Reason::NoNode) =>
                    {
                        tokio::time::sleep(PAUSE).await;
                        state = states.current();
                        if state.is_over() {
                            match states.next().await {
                                Some(next) => state = next,
                                None => return,
                            }
                        }
                    }
                    Err(error) => {
                        self.tell.send(Err(error)).await.ok();
                        return;
                    }
                }
            } else {
                if self.last != Some(LeaderEvent::Unknown) && state != SessionState::Connecting {
                    self.send(LeaderEvent::Unknown).await;
                }
                match states.next().await {
                    Some(next) => state = next,
                    None => return,
                }
            }
        }
    }

    async fn say(&mut self, leader: Option<Leader>) {
        let event = match (leader, &self.last) {
            (None, Some(LeaderEvent::Vacant)) => return,
            (None, _) => LeaderEvent::Vacant,
            (Some(leader), Some(LeaderEvent::Elected(known) | LeaderEvent::Proclaimed(known)))
                if known.node == leader.node && known.token == leader.token =>
            {
                if known.value == leader.value {
                    return;
                }
                LeaderEvent::Proclaimed(leader)
            }
            (Some(leader), _) => LeaderEvent::Elected(leader),
        };
        self.send(event).await;
    }

    async fn send(&mut self, event: LeaderEvent) {
        self.last = Some(event.clone());
        self.tell.send(Ok(event)).await.ok();
    }

    /// Reads the leader. Only the record and the leader's znode are watched, so that other
    /// candidates do not wake the observer. In a mixed election, where a leader may write no
    /// record, the list of candidates is watched too unless a live leader is recorded.
    async fn look(&self) -> Result<Seen, Error> {
        let client = &self.line.client;
        let path = &self.line.path;
        let ((data, stat), changed) = loop {
            match client.get(path).watch().await {
                Err(error) if error.is(Reason::NoNode) => {}
                read => break read?,
            }
            // The directory does not exist, so watch for its creation.
            let (exists, created) = client.exists(path).watch().await?;
            if exists.is_none() {
                return Ok(Seen {
                    leader: None,
                    changes: vec![created],
                });
            }
        };
        let mut changes = vec![changed];
        refuse_strangers(path, &data, self.line.kind)?;
        let record = Record::parse(self.line.kind, &data);
        if record.is_taken() {
            let (found, gone) = client
                .exists(&self.line.child(&record.node))
                .watch()
                .await?;
            if found.is_some() {
                changes.push(gone);
                let token = record.token(stat.mzxid);
                return Ok(Seen {
                    leader: Some(recorded(record, token)),
                    changes,
                });
            }
        }
        if self.is_mixed {
            let (_, joined) = client.children(path).watch().await?;
            changes.push(joined);
            return Ok(Seen {
                leader: unrecorded(&self.line, &record).await?,
                changes,
            });
        }
        Ok(Seen {
            leader: None,
            changes,
        })
    }
}

fn recorded(record: Record, token: FencingToken) -> Leader {
    let since = record.acquire_time.as_deref();
    Leader {
        identity: record.holder_identity,
        value: record.value,
        token: Some(token),
        since: since.and_then(|since| humantime::parse_rfc3339(since).ok()),
        transitions: record.leader_transitions,
        node: record.node,
    }
}

/// Returns the first queued candidate if it uses another library. This crate's leaders write a
/// record instead.
async fn unrecorded(line: &Contenders, record: &Record) -> Result<Option<Leader>, Error> {
    let holder = line.holder().await?;
    // go-zookeeper marks its names as this crate does, but stores no identity.
    let is_go = |it: &Holder| {
        it.identity.is_empty() && Parsed::of(&it.node).is_some_and(|it| it.role == Role::Exclusive)
    };
    let holder = holder.filter(|holder| !is_ours(&holder.node) || is_go(holder));
    Ok(holder.map(|holder| Leader {
        identity: holder.identity,
        value: None,
        token: holder.token,
        since: None,
        transitions: record.leader_transitions,
        node: holder.node,
    }))
}

/// See [`crate::Election::leader`].
pub(super) async fn leader(line: &Contenders, is_mixed: bool) -> Result<Option<Leader>, Error> {
    let Some(seen) = line.read_record().await? else {
        return Ok(None);
    };
    let names = line.read().await?;
    if seen.record.is_taken() && names.iter().any(|other| other.name == seen.record.node) {
        let token = seen.token();
        return Ok(Some(recorded(seen.record, token)));
    }
    match is_mixed {
        true => unrecorded(line, &seen.record).await,
        false => Ok(None),
    }
}

/// Resolves when any of the watches fires.
async fn any(mut watchers: Vec<Watcher>) {
    std::future::poll_fn(|context| {
        let mut polled = watchers
            .iter_mut()
            .map(|watcher| Pin::new(watcher).poll(context));
        match polled.any(|polled| polled.is_ready()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}
