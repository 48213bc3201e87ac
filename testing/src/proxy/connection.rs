//! One client's connection, and its other half to the server.
//!
//! Each way has a reader, which notes when bytes have come, and a deliverer, which passes them on when
//! they are due. Bounded: the pieces between the two, so that a client that is held back is not read
//! from either.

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

/// Pieces on their way in one direction.
const PIECES_MAX: usize = 64;
const PIECE_BYTES_MAX: usize = 64 << 10;

/// A session is served on a connection, as long as this is there.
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

/// Some bytes, and when they came; empty for the end.
type Piece = (Instant, BytesMut);

/// Serves a client that has just been accepted.
pub(super) fn serve(shared: Arc<Shared>, client: TcpStream) -> impl Future<Output = ()> + Send {
    let mut settings = shared.settings.subscribe();
    let cuts = settings.borrow().cuts;
    async move {
        tokio::select! {
            // Before anything else that has happened meanwhile.
            biased;
            _ = settings.wait_for(|now| now.cuts != cuts) => {}
            _ = converse(&shared, client) => {}
        }
    }
}

/// Ends with an error when the connection is over before both sides have closed it.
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
        // What came before it is answered first. The sender is ours.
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
        // Not before the client has its answers.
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
        // The other end goes only with the connection.
        let taken = pieces.send((Instant::now(), piece)).await;
        if is_end || taken.is_err() {
            return Ok(());
        }
    }
}

/// Waits until what came at `at` is due.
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

/// Passes on what comes, when it is due, in the form that `pass` gives it, until there is no more or a
/// fault is to cut the connection.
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
