//! Whether a server with default settings deletes idle locks, and what that does to other writes.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::sleep;

use super::recipes::order;
use super::{Figures, connect};
use crate::probe::Probe;

const WORKERS: usize = 64;
/// The default interval between checks for empty containers, and half as much again to delete them.
const WAIT: Duration = Duration::from_secs(90);

pub(super) async fn measure(server: SocketAddr, locks: usize) -> Result<Figures> {
    let client = connect(server).await?;
    client.create("/orders", b"").await?;
    let orders = stream::iter(0..locks).map(|number| order(&client, number));
    orders.buffer_unordered(WORKERS).try_collect::<()>().await?;
    let released = Instant::now();
    let probe = Probe::start(server, "idle-locks", Duration::from_millis(5)).await?;
    let left = loop {
        sleep(Duration::from_secs(1)).await;
        let left = client.count_descendants("/orders").await?;
        if left == 0 || released.elapsed() >= WAIT {
            break left;
        }
    };
    let answers = std::mem::take(&mut probe.seen.lock().answers);
    probe.stop()?;
    let longest = answers.iter().map(|(sent, at)| *at - *sent).max();
    let longest_ms = longest.map_or(f64::NAN, |it| it.as_secs_f64() * 1e3);
    Ok(vec![
        ("left", f64::from(left)),
        ("seconds waited", released.elapsed().as_secs_f64()),
        ("longest wait ms", longest_ms),
    ])
}
