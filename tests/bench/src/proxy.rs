//! A proxy for ZooKeeper's protocol, which counts the traffic and can delay it or cut it off.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep_until;

use crate::load::Shared;

/// What has crossed the proxy.
#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) requests: u64,
    pub(crate) bytes: u64,
    /// The longest chain of requests in which each followed the previous one's response. Without a
    /// delay, a fast response makes pipelined requests look like a chain.
    pub(crate) round_trips: u64,
    /// Of the first frame: a client that comes back waits for a while of its own before.
    pub(crate) begun: Option<Instant>,
}

pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    pub(crate) traffic: Shared<Traffic>,
    /// Sending `false` closes all connections, and new ones until `true` is sent.
    pub(crate) open: watch::Sender<bool>,
    task: JoinHandle<io::Result<()>>,
}

impl Proxy {
    /// Every response takes at least `round_trip`.
    pub(crate) async fn start(server: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, traffic) = (listener.local_addr()?, Arc::default());
        let (open, is_open) = watch::channel(true);
        let serve = serve(listener, server, round_trip, Arc::clone(&traffic), is_open);
        Ok(Self {
            address,
            traffic,
            open,
            task: tokio::spawn(serve),
        })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(
    listener: TcpListener,
    server: SocketAddr,
    round_trip: Duration,
    traffic: Shared<Traffic>,
    mut is_open: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await?;
        while connections.try_join_next().is_some() {}
        if !*is_open.borrow_and_update() {
            continue;
        }
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let mut is_open = is_open.clone();
        let connection = Connection {
            round_trip,
            traffic: Arc::clone(&traffic),
            pending: Mutex::default(),
        };
        connections.spawn(async move {
            let ((asked, told), (answered, sent)) = (client.split(), server.split());
            tokio::select! {
                _ = connection.pump(asked, sent, true) => {}
                _ = connection.pump(answered, told, false) => {}
                _ = is_open.changed() => {}
            }
        });
    }
}

struct Connection {
    round_trip: Duration,
    traffic: Shared<Traffic>,
    /// For each unanswered request: when its response is due, and the length of the chain that it ends.
    pending: Mutex<VecDeque<(Instant, u64)>>,
}

impl Connection {
    async fn pump(
        &self,
        from: impl io::AsyncRead + Unpin,
        to: impl io::AsyncWrite + Unpin,
        are_requests: bool,
    ) -> io::Result<()> {
        let mut from = BufReader::with_capacity(1 << 16, from);
        let mut to = BufWriter::with_capacity(1 << 16, to);
        loop {
            let (length, xid) = (from.read_u32().await?, from.read_i32().await?);
            let round_trips = {
                let mut traffic = self.traffic.lock();
                traffic.requests += u64::from(are_requests);
                traffic.bytes += 4 + u64::from(length);
                traffic.begun.get_or_insert_with(Instant::now);
                traffic.round_trips
            };
            // Pings and notifications have negative xids. All other responses arrive in order.
            match (xid >= 0, are_requests) {
                (true, true) => {
                    let due = Instant::now() + self.round_trip;
                    self.pending.lock().push_back((due, round_trips + 1));
                }
                (true, false) => self.finish_oldest().await,
                (false, _) => {}
            }
            to.write_u32(length).await?;
            to.write_i32(xid).await?;
            let rest = length.saturating_sub(4);
            io::copy_buf(&mut (&mut from).take(rest.into()), &mut to).await?;
        }
    }

    async fn finish_oldest(&self) {
        let Some((due, chain)) = self.pending.lock().pop_front() else {
            return;
        };
        if due > Instant::now() {
            sleep_until(due.into()).await;
        }
        let mut traffic = self.traffic.lock();
        traffic.round_trips = traffic.round_trips.max(chain);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pipelined_requests_are_one_round_trip_and_pings_are_none() {
        let echo = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::start(echo.local_addr().unwrap(), Duration::from_millis(5));
        let proxy = proxy.await.unwrap();
        tokio::spawn(async move {
            let (mut from, mut to) = echo.accept().await?.0.into_split();
            io::copy(&mut from, &mut to).await
        });
        let mut client = TcpStream::connect(proxy.address).await.unwrap();
        for (xids, expected) in [(&[1, 2, 3][..], 1), (&[-2], 1), (&[4], 2)] {
            let words = xids.iter().flat_map(|xid| [4, *xid]);
            let frames: Vec<u8> = words.flat_map(i32::to_be_bytes).collect();
            client.write_all(&frames).await.unwrap();
            let mut echoed = vec![0; frames.len()];
            client.read_exact(&mut echoed).await.unwrap();
            assert_eq!(echoed, frames);
            assert_eq!(proxy.traffic.lock().round_trips, expected);
        }
        assert_eq!(proxy.traffic.lock().requests, 5);
    }
}
