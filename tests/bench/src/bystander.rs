//! A well-behaved client: one small write at a time. It has its own thread, so that it measures only the servers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use bytes::Bytes;
use quorate_etcd::wire::Acknowledgement;
use quorate_protocol::Request;

use crate::etcd::channel::Channel;
use crate::etcd::{PUT, grant_lease, requests};
use crate::session::Session;
use crate::workload::{create, set_data};

const PAUSE: Duration = Duration::from_millis(5);
const DATA: &[u8] = &[7; 100];
/// The lease is not renewed, so it must outlast any measurement.
const LEASE_SECONDS: i64 = 86_400;

/// When each write was sent, and how long it took.
type Writes = Vec<(Instant, Duration)>;

pub(crate) struct Bystander {
    /// It writes while this exists.
    running: Arc<()>,
    thread: JoinHandle<Result<Writes>>,
}

impl Bystander {
    pub(crate) fn start(server: SocketAddr, speaks_etcd: bool) -> Self {
        let running = Arc::new(());
        let weak = Arc::downgrade(&running);
        let is_running = move || weak.strong_count() > 0;
        let name = format!("/bystander-{}", server.port());
        let thread = thread::spawn(move || {
            crate::block_on(async {
                if speaks_etcd {
                    let channel = Channel::connect(server).await?;
                    let lease = grant_lease(&channel, LEASE_SECONDS).await?;
                    let put = requests::put(name.into(), Bytes::from_static(DATA), lease);
                    let write = async || channel.call::<Acknowledgement>(PUT, &put).await.map(drop);
                    return repeat(is_running, write).await;
                }
                let mut session = Session::open(server).await?;
                session
                    .ask(&Request::Create(create(name.clone(), DATA)))
                    .await?;
                let set = Request::SetData(set_data(name, DATA));
                repeat(is_running, async || session.ask(&set).await.map(drop)).await
            })
        });
        Self { running, thread }
    }

    /// Waits for the write in flight. Fails if any write has failed, or if the session or the lease was lost.
    pub(crate) fn stop(self) -> Result<Writes> {
        drop(self.running);
        let writes = self
            .thread
            .join()
            .map_err(|_| anyhow!("a thread has panicked"))?;
        writes.context("a bystander's write")
    }
}

async fn repeat(
    is_running: impl Fn() -> bool,
    mut write: impl AsyncFnMut() -> Result<()>,
) -> Result<Writes> {
    let mut writes = Vec::new();
    while is_running() {
        let sent = Instant::now();
        tokio::time::timeout(crate::session::SILENCE_MAX, write()).await??;
        writes.push((sent, sent.elapsed()));
        tokio::time::sleep(PAUSE).await;
    }
    Ok(writes)
}
