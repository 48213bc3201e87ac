//! A lane whose requests are answered in order, for entries and heartbeats.
//!
//! [`RpcLane::call`] waits for each response; with [`RpcLane::send`] and [`RpcLane::response`]
//! several requests are under way.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::connection::{Connection, Target, dial, lost, read_answer};
use super::{HostCheck, RETRY_PAUSE, SILENCE_MAX};
use crate::peers::traffic::PeerTraffic;
use crate::peers::wire::{Frame, FrameReader, FrameWriter, Kind, Lane};
use crate::peers::{PeerError, PeerPolicy};
use crate::system::network::{ReadHalf, WriteHalf};

/// See the module's header.
///
/// A call may be dropped at any time. Its request stays sent, and the response is skipped.
#[derive(Debug)]
pub struct RpcLane {
    policy: Arc<dyn PeerPolicy>,
    target: Arc<Target>,
    lane: Lane,
    check: Option<Arc<dyn HostCheck>>,
    state: LaneState,
    next_call: u64,
}

#[derive(Debug)]
enum LaneState {
    Closed {
        retry_at: Option<Instant>,
    },
    /// Dropping it ends the attempt.
    Dialling(AbortOnDropHandle<Result<Connection, PeerError>>),
    Open(Box<OpenLane>),
}

#[derive(Debug)]
struct OpenLane {
    connection: Connection,
    /// Since when a response has been due, with nothing sent or received since.
    waiting_since: Option<Instant>,
    last_sent: u64,
    last_answered: Option<u64>,
}

impl RpcLane {
    pub(super) fn new(policy: Arc<dyn PeerPolicy>, target: Arc<Target>, lane: Lane) -> Self {
        Self {
            policy,
            target,
            lane,
            check: None,
            state: LaneState::Closed { retry_at: None },
            next_call: 0,
        }
    }

    /// Makes every connection of this lane pass `check` first.
    #[must_use]
    pub(crate) fn checked_by(self, check: Arc<dyn HostCheck>) -> Self {
        Self {
            check: Some(check),
            ..self
        }
    }

    /// Sends a request and waits for its response: at most `patience` for the bytes to be accepted,
    /// and as long again for the response. The connection is closed only if no call at all was
    /// answered for so long.
    ///
    /// # Errors
    ///
    /// [`PeerError`].
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &mut self,
        kind: Kind,
        message: &Q,
        expected: Kind,
        patience: Duration,
    ) -> Result<A, PeerError> {
        let server = self.target.server;
        self.give_up_when_silent(patience);
        self.open().await?;
        self.next_call += 1;
        let call = self.next_call;
        let LaneState::Open(open) = &mut self.state else {
            return Err(lost(server, "the connection was closed"));
        };
        let answered = open.call(kind, call, message, patience).await;
        match answered {
            Ok(Some(frame)) => read_answer(server, &frame, expected),
            Ok(None) => {
                self.give_up_when_silent(patience);
                Err(PeerError::Late { server, patience })
            }
            Err(error) => Err(self.lose(&error)),
        }
    }

    /// Queues a request, which [`Self::response`] sends. Returns the number of its call.
    ///
    /// # Errors
    ///
    /// [`PeerError`].
    pub async fn send<Q: Serialize>(&mut self, kind: Kind, message: &Q) -> Result<u64, PeerError> {
        self.open().await?;
        self.next_call += 1;
        let call = self.next_call;
        let queued = match &mut self.state {
            LaneState::Open(open) => open.queue(kind, call, message),
            _ => Err(io::ErrorKind::NotConnected.into()),
        };
        queued.map_err(|error| self.lose(&error))?;
        Ok(call)
    }

    /// The next response, and the number of its call: it may be one that was given up. Sends what
    /// is queued in the meantime. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`PeerError`], also when nothing was sent or received for `patience` plus the measured
    /// round trip, or for longer if the connection cannot be replaced. Then the connection is closed.
    pub async fn response<A: DeserializeOwned>(
        &mut self,
        expected: Kind,
        patience: Duration,
    ) -> Result<(u64, A), PeerError> {
        let server = self.target.server;
        let patience = patience + self.target.traffic.round_trip();
        loop {
            let LaneState::Open(open) = &mut self.state else {
                return Err(lost(server, "the connection was closed"));
            };
            let since = *open.waiting_since.get_or_insert_with(Instant::now);
            let deadline = || since + self.target.prolonged(patience);
            let check_at = deadline().min(Instant::now() + patience);
            match timeout_at(check_at, open.next_frame()).await {
                Ok(Ok(frame)) => return Ok((frame.call, read_answer(server, &frame, expected)?)),
                Ok(Err(error)) => return Err(self.lose(&error)),
                Err(_) if open.waiting_since == Some(since) && Instant::now() >= deadline() => {
                    let patience = deadline() - since;
                    self.close();
                    return Err(PeerError::Late { server, patience });
                }
                Err(_) => {}
            }
        }
    }

    fn lose(&mut self, error: &io::Error) -> PeerError {
        self.close();
        lost(self.target.server, error)
    }

    /// Makes sure that there is a connection. Cancel safe: the attempt goes on.
    pub(crate) async fn open(&mut self) -> Result<(), PeerError> {
        if let LaneState::Closed { retry_at } = &self.state {
            if let Some(retry_at) = retry_at
                && *retry_at > Instant::now()
            {
                sleep_until(*retry_at).await;
            }
            let (policy, target) = (Arc::clone(&self.policy), Arc::clone(&self.target));
            let (lane, check) = (self.lane, self.check.clone());
            let dialling = crate::system::tasks::spawn(async move {
                dial(&policy, &target, lane, 0, check.as_deref()).await
            });
            self.state = LaneState::Dialling(AbortOnDropHandle::new(dialling));
        }
        if let LaneState::Dialling(dialling) = &mut self.state {
            let dialled = dialling
                .await
                .unwrap_or_else(|error| Err(lost(self.target.server, error)));
            match dialled {
                Ok(connection) => {
                    self.state = LaneState::Open(Box::new(OpenLane {
                        connection,
                        waiting_since: None,
                        last_sent: 0,
                        last_answered: None,
                    }));
                }
                Err(error) => {
                    self.state = LaneState::Closed {
                        retry_at: Some(Instant::now() + RETRY_PAUSE),
                    };
                    return Err(error);
                }
            }
        }
        if let LaneState::Open(open) = &self.state {
            self.target.prolong(&open.connection.writer);
        }
        Ok(())
    }

    /// Closes the connection. The next call opens another one at once.
    pub(crate) fn close(&mut self) {
        self.state = LaneState::Closed { retry_at: None };
    }

    fn give_up_when_silent(&mut self, patience: Duration) {
        if let LaneState::Open(open) = &self.state
            && let Some(since) = open.waiting_since
            && since.elapsed() >= self.target.prolonged(patience.max(SILENCE_MAX / 2))
        {
            self.close();
        }
    }

    /// The connection itself, for messages that are not calls.
    pub(crate) fn halves(
        &mut self,
    ) -> Option<(&mut FrameReader<ReadHalf>, &mut FrameWriter<WriteHalf>)> {
        match &mut self.state {
            LaneState::Open(open) => {
                let connection = &mut open.connection;
                Some((&mut connection.reader, &mut connection.writer))
            }
            _ => None,
        }
    }

    pub(crate) fn traffic(&self) -> &PeerTraffic {
        &self.target.traffic
    }

    /// Closes the connection if a response has been due for too long, counted from `since`. Returns whether it did.
    pub(crate) fn close_if_silent(&mut self, since: Instant, timeout: Duration) -> bool {
        let limit = self.target.silence_max(timeout.max(SILENCE_MAX / 2));
        let is_silent = since.elapsed() >= limit;
        if is_silent {
            self.close();
        }
        is_silent
    }

    pub(crate) fn server(&self) -> u64 {
        self.target.server
    }
}

impl OpenLane {
    fn queue<Q: Serialize>(&mut self, kind: Kind, call: u64, message: &Q) -> io::Result<()> {
        self.connection.writer.queue(kind, call, message)?;
        self.last_sent = call;
        self.waiting_since.get_or_insert_with(Instant::now);
        Ok(())
    }

    /// `None` after `patience`.
    async fn call<Q: Serialize>(
        &mut self,
        kind: Kind,
        call: u64,
        message: &Q,
        patience: Duration,
    ) -> io::Result<Option<Frame>> {
        self.queue(kind, call, message)?;
        // Any progress counts, as a long batch takes time on a slow network.
        while !self.connection.writer.is_empty() {
            match timeout(patience, self.connection.writer.write_some()).await {
                Ok(written) => written?,
                Err(_) => return Ok(None),
            }
        }
        let deadline = Instant::now() + patience;
        loop {
            let Ok(frame) = timeout_at(deadline, self.next_frame()).await else {
                return Ok(None);
            };
            let frame = frame?;
            if frame.call == call {
                return Ok(Some(frame));
            }
        }
    }

    /// The next response to any call, while what is queued is sent. Cancel safe.
    async fn next_frame(&mut self) -> io::Result<Frame> {
        let Connection { reader, writer, .. } = &mut self.connection;
        let frame = loop {
            tokio::select! {
                biased;
                frame = reader.next() => break frame?.ok_or(io::ErrorKind::UnexpectedEof)?,
                written = writer.write_some(), if !writer.is_empty() => {
                    written?;
                    self.waiting_since = Some(Instant::now());
                }
            }
        };
        if frame.call > self.last_sent || Some(frame.call) <= self.last_answered {
            let text = "received a response to a request that was never sent";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        self.last_answered = Some(frame.call);
        // The late response to an abandoned call shows that the peer is alive.
        self.waiting_since = (frame.call < self.last_sent).then(Instant::now);
        Ok(frame)
    }
}
