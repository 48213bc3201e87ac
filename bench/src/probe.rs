//! A client that writes all the time, and notes when it sent each request and when the answer came. It has
//! a thread of its own, so that it measures the server and not what else this program does.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use bytes::BytesMut;
use quorate_protocol::Request;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::error::code_name;
use crate::load::Shared;
use crate::session::Session;
use crate::workload::{create, set_data, unwatched};

/// Between two attempts to connect.
const RETRY: Duration = Duration::from_millis(10);
const DATA: [u8; 100] = [7; 100];

pub(crate) struct Probe {
    pub(crate) server: SocketAddr,
    pub(crate) seen: Shared<Seen>,
    /// The probe ends when this is dropped.
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<()>>,
}

/// What a probe has noticed.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// When requests were sent and answered, in order.
    pub(crate) answers: Vec<(Instant, Instant)>,
    /// Requests that were refused or not answered, and why the last of them was not.
    pub(crate) errors: usize,
    pub(crate) lost: usize,
    last_error: Option<anyhow::Error>,
}

impl Seen {
    fn note(&mut self, sent: Instant, answer: Result<(i32, BytesMut)>) {
        self.lost += usize::from(answer.is_err());
        let error = match answer {
            Ok((0, _)) => return self.answers.push((sent, Instant::now())),
            Ok((code, _)) => anyhow!("refused: {}", code_name(code)),
            Err(error) => error,
        };
        self.errors += 1;
        self.last_error = Some(error);
    }
}

impl Probe {
    /// Writes to a znode of its own, and pauses for so long after each answer. With a pause, it pings in
    /// turn with the writes.
    pub(crate) async fn start(server: SocketAddr, name: &str, pause: Duration) -> Result<Self> {
        let path = format!("/probe-{}-{name}", server.port());
        let mut session = Session::open(server).await?;
        let znode = Request::Create(create(path.clone(), &DATA));
        session.ask(&znode).await?;
        session.close().await?;
        let mut requests = vec![Request::SetData(set_data(path, &DATA))];
        requests.extend((!pause.is_zero()).then_some(Request::Ping));
        Ok(Self::asking(server, requests, pause))
    }

    /// One that only reads.
    pub(crate) fn reading(server: SocketAddr, pause: Duration) -> Self {
        let read = Request::GetData(unwatched("/".to_owned()));
        Self::asking(server, vec![read], pause)
    }

    fn asking(server: SocketAddr, requests: Vec<Request>, pause: Duration) -> Self {
        let (stop, stopped) = oneshot::channel();
        let seen: Shared<Seen> = Shared::default();
        let noted = seen.clone();
        let thread = thread::spawn(move || {
            crate::block_on(async {
                tokio::select! {
                    _ = stopped => Ok(()),
                    () = keep_asking(server, &requests, pause, &noted) => Ok(()),
                }
            })
        });
        Self {
            server,
            seen,
            stop,
            thread,
        }
    }

    /// Ends it; what went wrong for it on the way is an error.
    pub(crate) fn stop(self) -> Result<()> {
        drop(self.stop);
        let ended = self.thread.join();
        ended.map_err(|_| anyhow!("a probe has ended early"))??;
        match self.seen.lock().last_error.take() {
            Some(error) => Err(error).context("the probe client failed"),
            None => Ok(()),
        }
    }
}

/// A connection that ends is followed by another, as soon as the server lets it.
async fn keep_asking(
    server: SocketAddr,
    requests: &[Request],
    pause: Duration,
    seen: &Shared<Seen>,
) {
    loop {
        let Ok(mut session) = Session::open(server).await else {
            sleep(RETRY).await;
            continue;
        };
        for request in requests.iter().cycle() {
            let sent = Instant::now();
            let answer = session.call(request).await;
            let is_lost = answer.is_err();
            seen.lock().note(sent, answer);
            if is_lost {
                break;
            }
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }
}
