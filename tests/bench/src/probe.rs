//! A client that sends requests continuously and records when each was sent and answered. It runs
//! on its own thread so that the load generator's other work does not distort its measurements.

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

/// The delay between connection attempts.
const RETRY: Duration = Duration::from_millis(10);
const DATA: [u8; 100] = [7; 100];

pub(crate) struct Probe {
    pub(crate) server: SocketAddr,
    pub(crate) seen: Shared<Seen>,
    /// Dropping this sender stops the probe.
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<()>>,
}

/// The observations of a probe.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// The send and response times of successful requests, in order.
    pub(crate) answers: Vec<(Instant, Instant)>,
    /// The number of requests that were rejected or got no response.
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
    /// Starts a probe that writes to its own znode and sleeps for `pause` after each response. If
    /// `pause` is not zero, writes alternate with pings.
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

    /// Starts a read-only probe.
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

    /// Stops the probe. Returns the last error if any of its requests failed.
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

/// Sends `requests` in a loop, reconnecting as soon as possible after a connection loss.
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
