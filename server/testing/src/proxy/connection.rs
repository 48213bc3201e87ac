//! One proxied connection: the client's socket and the matching socket to the server.
//!
//! Each direction has a reader, which timestamps incoming bytes, and a deliverer, which forwards them when they are
//! due. The queue between the two is bounded, so delaying a client also applies backpressure to it.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use quorate_protocol::SessionId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::conversation::Conversation;
use super::faults::Armed;
use super::{Settings, Shared};

/// The maximum number of pieces queued in one direction.
const PIECES_MAX: usize = 64;
const PIECE_BYTES_MAX: usize = 64 << 10;

/// A guard that registers a session as served by this proxy until it is dropped.
struct Served<'a> {
    shared: &'a Shared,
    session: SessionId,
}

impl<'a> Served<'a> {
    fn new(shared: &'a Shared, session: SessionId) -> Self {
        shared
            .sessions
            .send_modify(|sessions| sessions.push(session));
        Self { shared, session }
    }
}

impl Drop for Served<'_> {
    fn drop(&mut self) {
        self.shared.sessions.send_modify(|sessions| {
            if let Some(at) = sessions.iter().position(|session| *session == self.session) {
                sessions.swap_remove(at);
            }
        });
    }
}

/// Received bytes and their arrival time. An empty piece marks the end of the stream.
type Piece = (Instant, BytesMut);

/// Serves a client that has just been accepted.
pub(super) fn serve(shared: Arc<Shared>, client: TcpStream) -> impl Future<Output = ()> + Send {
    let mut settings = shared.settings.subscribe();
    let cuts = settings.borrow().cuts;
    async move {
        tokio::select! {
            // A cut takes precedence over any pending traffic.
            biased;
            _ = settings.wait_for(|now| now.cuts != cuts) => {}
            _ = converse(&shared, client) => {}
        }
    }
}

/// Proxies one connection. Returns an error if it breaks before both sides have closed it.
async fn converse(shared: &Shared, client: TcpStream) -> io::Result<()> {
    let mut settings = shared.settings.subscribe();
    let now = settings.wait_for(|now| !now.hangs).await.map(|now| *now);
    let upstream = now.ok().and_then(|now| now.upstream).ok_or_else(cut)?;
    let server = TcpStream::connect(upstream).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, mut to_client) = client.into_split();
    let (from_server, mut to_server) = server.into_split();
    let conversation = Mutex::new(Conversation::default());
    let open = watch::Sender::new(0);
    let (sent, to_be_sent) = mpsc::channel(PIECES_MAX);
    let (answered, to_be_answered) = mpsc::channel(PIECES_MAX);
    let requests = async {
        let pass = |input: &mut BytesMut, output: &mut BytesMut| {
            let mut conversation = conversation.lock();
            let fault = conversation.requests(input, output, &shared.faults);
            open.send_replace(conversation.open_count());
            fault
        };
        let fault = deliver(shared, to_be_sent, &mut to_server, pass, || {}).await?;
        let Some(fault) = fault else { return Ok(()) };
        // Wait until all earlier requests are answered. This cannot fail, because the sender is local.
        open.subscribe().wait_for(|open| *open == 0).await.ok();
        fault.happened();
        Err(cut())
    };
    let replies = async {
        let mut served = None;
        let pass = |input: &mut BytesMut, output: &mut BytesMut| {
            let mut conversation = conversation.lock();
            let fault = conversation.replies(input, output);
            if served.is_none() {
                let session = conversation.session();
                served = session.map(|session| Served::new(shared, session));
            }
            fault
        };
        // Update the count only after the responses have been written to the client.
        let passed = || {
            open.send_replace(conversation.lock().open_count());
        };
        let fault = deliver(shared, to_be_answered, &mut to_client, pass, passed).await?;
        let Some(fault) = fault else { return Ok(()) };
        fault.happened();
        Err(cut())
    };
    let ended = tokio::try_join!(
        read(from_client, sent),
        requests,
        read(from_server, answered),
        replies
    );
    // A reset from one side must not reach the other while traffic is stalled. The write halves keep both sockets open.
    settings.wait_for(|now| !now.hangs).await.ok();
    ended.map(drop)
}

fn cut() -> io::Error {
    io::ErrorKind::ConnectionAborted.into()
}

async fn read(mut from: OwnedReadHalf, pieces: mpsc::Sender<Piece>) -> io::Result<()> {
    loop {
        let mut piece = BytesMut::with_capacity(PIECE_BYTES_MAX);
        let is_end = from.read_buf(&mut piece).await? == 0;
        // The receiver is dropped only when the connection ends.
        let taken = pieces.send((Instant::now(), piece)).await;
        if is_end || taken.is_err() {
            return Ok(());
        }
    }
}

/// Waits until bytes that arrived at `at` are due for delivery.
async fn hold(settings: &mut watch::Receiver<Settings>, at: Instant) {
    loop {
        let Ok(now) = settings.wait_for(|now| !now.hangs).await.map(|now| *now) else {
            return;
        };
        let due = at + now.delay;
        if due <= Instant::now() {
            return;
        }
        tokio::select! {
            () = sleep_until(due) => {}
            _ = settings.changed() => {}
        }
    }
}

/// Forwards each piece when it is due, transformed by `pass`, until the stream ends or a fault cuts the connection.
async fn deliver(
    shared: &Shared,
    mut pieces: mpsc::Receiver<Piece>,
    to: &mut OwnedWriteHalf,
    mut pass: impl FnMut(&mut BytesMut, &mut BytesMut) -> Option<Armed>,
    passed: impl Fn(),
) -> io::Result<Option<Armed>> {
    let mut settings = shared.settings.subscribe();
    let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
    while let Some((at, piece)) = pieces.recv().await {
        hold(&mut settings, at).await;
        if piece.is_empty() {
            break;
        }
        input.unsplit(piece);
        let fault = pass(&mut input, &mut output);
        to.write_all(&output.split()).await?;
        passed();
        if fault.is_some() {
            return Ok(fault);
        }
    }
    to.shutdown().await?;
    Ok(None)
}
