//! A client behind a proxy that counts its round trips, so that nothing is timed.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex as Shared;
use quorate_client::Client;
use quorate_testing::Server;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::setup::soon;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Count {
    pub(crate) round_trips: usize,
    pub(crate) requests: usize,
    pub(crate) bytes_received: usize,
    /// No response has reached the client since its last request.
    is_waiting: bool,
}

/// A client behind a proxy.
pub(crate) struct Counted {
    pub(crate) client: Client,
    count: Arc<Shared<Count>>,
}

impl Counted {
    pub(crate) async fn connect(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, to) = (listener.local_addr().unwrap().to_string(), server.address());
        let count = Arc::<Shared<Count>>::default();
        let (of_requests, of_responses) = (Arc::clone(&count), Arc::clone(&count));
        tokio::spawn(async move {
            let (from_client, to_client) = listener.accept().await.unwrap().0.into_split();
            let (from_server, to_server) = TcpStream::connect(to).await.unwrap().into_split();
            let on_request = |_| {
                let mut count = of_requests.lock();
                count.requests += 1;
                count.round_trips += usize::from(!std::mem::replace(&mut count.is_waiting, true));
            };
            let on_response = |bytes| {
                let mut count = of_responses.lock();
                count.is_waiting = false;
                count.bytes_received += bytes;
            };
            tokio::join!(
                relay(from_client, to_server, on_request),
                relay(from_server, to_client, on_response)
            );
        });
        let builder = Client::builder(&address).session_timeout(Duration::from_secs(600));
        let client = builder.connect().await.unwrap();
        Self { client, count }
    }

    /// Returns the result of `step`, and its round trips.
    pub(crate) async fn measure<T>(&self, step: impl IntoFuture<Output = T>) -> (T, usize) {
        let (result, count) = self.count(step).await;
        (result, count.round_trips)
    }

    pub(crate) async fn count<T>(&self, step: impl IntoFuture<Output = T>) -> (T, Count) {
        // The requests that earlier steps have left in the background.
        while std::mem::take(&mut *self.count.lock()).requests != 1 {
            self.client.sync("/").await.unwrap();
        }
        let result = soon("the step", step).await;
        (result, *self.count.lock())
    }
}

/// Calls `on_frame` with the length of each frame but pings and events, before it is passed on.
async fn relay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, on_frame: impl Fn(usize)) {
    let (mut bytes, mut parsed) = (Vec::new(), 0);
    let number =
        |bytes: &[u8], at: usize| Some(i32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
    while let Ok(read @ 1..) = from.read_buf(&mut bytes).await {
        while let Some((length, xid)) = number(&bytes, parsed).zip(number(&bytes, parsed + 4)) {
            let length = usize::try_from(length).unwrap();
            parsed += 4 + length;
            if xid > 0 {
                on_frame(length);
            }
        }
        if to.write_all(&bytes[bytes.len() - read..]).await.is_err() {
            return;
        }
        bytes.reserve(1 << 16);
    }
}
