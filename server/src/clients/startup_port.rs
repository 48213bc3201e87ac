//! The client port during startup: it responds to four-letter words but opens no sessions.
//!
//! Startup can be slow: the log may be long, or the peers of a new ensemble may not be running yet,
//! and their launch may wait for this server's `ruok`. Connections that have not sent a complete
//! request when the server becomes ready are transparently handed over with the sockets. A connect
//! request closes its connection, as in ZooKeeper, and the client retries here or elsewhere.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::frame::FrameCodec;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::greeting::{self, Greeting, HANDSHAKE_BYTES_MAX};
use super::settings::ConnectionSettings;
use super::socket::{ClientSockets, NewConnection, linger};
use crate::admin::four_letter;
use crate::config::{Config, FourLetterWords};
use crate::serving::node::TRACE_MASK_DEFAULT;
use crate::serving::slots::{ConnectionSlot, ConnectionSlots};
use crate::system::tasks::{self, on_this_host};

/// Buffer space to reserve for each read of a client's first message.
const READ_BYTES: usize = 256;

/// A handle to the responder task. Dropping it stops the task and closes the sockets.
pub(crate) struct StartupPort {
    task: Option<JoinHandle<Handover>>,
    stop: CancellationToken,
    _stop_with_us: DropGuard,
}

impl fmt::Debug for StartupPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartupPort").finish_non_exhaustive()
    }
}

/// The state that the regular client port takes over.
pub(crate) struct Handover {
    pub(super) sockets: ClientSockets,
    /// Connections that have not sent a complete first message yet.
    pub(super) undecided: Vec<NewConnection>,
    /// Responses that are still being sent.
    pub(super) answers: TaskTracker,
    pub(super) trace_mask: i64,
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handover").finish_non_exhaustive()
    }
}

/// The outcome of a new connection.
enum Decision {
    /// The server became ready before the first message arrived.
    Stays(NewConnection),
    Answered(NewConnection, String),
    /// The client disconnected, timed out, sent invalid data, or requested a session.
    Leaves,
}

impl StartupPort {
    /// Starts to answer four-letter words on `sockets`.
    pub(crate) fn new(sockets: ClientSockets, config: &Config) -> Self {
        let stop = CancellationToken::new();
        // No sessions are opened here, so no authentication settings are needed.
        let settings = ConnectionSettings::new(config, Arc::default());
        let responder = Responder {
            words: config.four_letter_words.clone(),
            trace_mask: AtomicI64::new(TRACE_MASK_DEFAULT),
            slots: Arc::new(ConnectionSlots::new(config)),
            codec: FrameCodec::new(HANDSHAKE_BYTES_MAX.min(settings.frame_bytes_max)),
            settings,
            stop: stop.clone(),
        };
        Self {
            task: Some(tasks::spawn(responder.serve(sockets))),
            _stop_with_us: stop.clone().drop_guard(),
            stop,
        }
    }

    /// Stops the task and resolves to its state, or to `None` if it was already handed over.
    /// Clients that connect in the meantime wait in the listen backlog.
    pub(crate) fn hand_over(&mut self) -> impl Future<Output = Option<Handover>> + Send + use<> {
        self.stop.cancel();
        let task = self.task.take();
        async move { task?.await.ok() }
    }

    /// Closes the port after a failed startup, so that the next attempt can bind it.
    pub(crate) async fn close(&mut self) {
        if let Some(handover) = self.hand_over().await {
            drop((handover.sockets, handover.undecided));
            handover.answers.close();
            handover.answers.wait().await;
        }
    }
}

struct Responder {
    words: FourLetterWords,
    trace_mask: AtomicI64,
    slots: Arc<ConnectionSlots>,
    codec: FrameCodec,
    settings: ConnectionSettings,
    stop: CancellationToken,
}

impl Responder {
    async fn serve(self, sockets: ClientSockets) -> Handover {
        let answers = TaskTracker::new();
        let mut undecided = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                Some((decision, slot)) = undecided.next() => {
                    if let Decision::Answered(connection, answer) = decision {
                        answers.spawn(on_this_host(send(connection, answer, slot)));
                    }
                }
                connection = sockets.accept() => {
                    if let Some(slot) = ConnectionSlots::take(&self.slots, connection.peer) {
                        let responder = &self;
                        undecided.push(async move { (responder.greet(connection).await, slot) });
                    }
                }
            }
        }
        let mut silent = Vec::new();
        while let Some((decision, slot)) = undecided.next().await {
            match decision {
                Decision::Stays(connection) => silent.push(connection),
                Decision::Answered(connection, answer) => {
                    answers.spawn(on_this_host(send(connection, answer, slot)));
                }
                Decision::Leaves => {}
            }
        }
        drop(undecided);
        Handover {
            sockets,
            undecided: silent,
            answers,
            trace_mask: self.trace_mask.load(Relaxed),
        }
    }

    async fn greet(&self, mut connection: NewConnection) -> Decision {
        let patience = tokio::time::sleep_until(Instant::now() + self.settings.handshake_timeout);
        tokio::pin!(patience);
        loop {
            if self.stop.is_cancelled() {
                return Decision::Stays(connection);
            }
            match greeting::next(&self.codec, &mut connection.input) {
                Ok(None) => {}
                Ok(Some(Greeting::Word(word, number))) => {
                    let answer =
                        four_letter::answer_early(&self.words, &self.trace_mask, word, number);
                    if let Some(answer) = answer {
                        return Decision::Answered(connection, answer);
                    }
                }
                Ok(Some(Greeting::Frame(_))) => {
                    tracing::debug!(peer = %connection.peer, "connection rejected: the server is still starting");
                    return Decision::Leaves;
                }
                Err(_) => return Decision::Leaves,
            }
            connection.input.reserve(READ_BYTES);
            tokio::select! {
                biased;
                read = connection.reader.read_buf(&mut connection.input) => match read {
                    Ok(0) | Err(_) => return Decision::Leaves,
                    Ok(_) => {}
                },
                () = self.stop.cancelled() => return Decision::Stays(connection),
                () = &mut patience => return Decision::Leaves,
            }
        }
    }
}

/// Sends a response, which fits in the socket buffer, and lingers so that the client receives it.
async fn send(connection: NewConnection, answer: String, _slot: ConnectionSlot) {
    let NewConnection {
        mut reader,
        mut writer,
        ..
    } = connection;
    if writer.write_all(answer.as_bytes()).await.is_ok() {
        linger(&mut reader, &mut writer).await;
    }
}

#[cfg(test)]
mod tests;
