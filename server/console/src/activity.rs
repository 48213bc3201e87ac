//! The request rate of each session of the ensemble. Servers report totals, so a rate takes two samples, which all pages share.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_client::SessionId;
use quorate_server::health::reports::{self, REPORTED_MAX};
use quorate_server::serving::node::Node;
use tokio::sync::Mutex;

/// Each hundred sessions take a request to every server.
pub(crate) const SAMPLED_MAX: usize = 5000;
/// How long a sample is reused. It remains the baseline for the next one until it is `BASE_AGE_MAX` old.
const AGE_MAX: Duration = Duration::from_secs(1);
const BASE_AGE_MAX: Duration = Duration::from_secs(30);
const FIRST_INTERVAL: Duration = Duration::from_millis(300);

/// A connected session.
pub(crate) struct Load {
    pub(crate) address: Option<IpAddr>,
    /// `None` until it has been in two samples.
    pub(crate) per_second: Option<u64>,
    requests: u64,
    at: Instant,
}

/// By session ID.
pub(crate) type Loads = BTreeMap<i64, Load>;

#[derive(Default)]
pub(crate) struct Activity(Mutex<Option<(Instant, Arc<Loads>)>>);

impl Activity {
    /// Returns the recent load of the first [`SAMPLED_MAX`] of `all` sessions.
    pub(crate) async fn of(&self, server: &Node, all: &[SessionId]) -> Arc<Loads> {
        let mut last = self.0.lock().await;
        let base = match last.clone() {
            Some((at, loads)) if at.elapsed() < AGE_MAX => return loads,
            Some((at, loads)) if at.elapsed() < BASE_AGE_MAX => loads,
            _ => {
                let first = sample(server, all, &Loads::new()).await;
                tokio::time::sleep(FIRST_INTERVAL).await;
                Arc::new(first)
            }
        };
        let loads = Arc::new(sample(server, all, &base).await);
        *last = Some((Instant::now(), Arc::clone(&loads)));
        loads
    }
}

async fn sample(server: &Node, all: &[SessionId], base: &Loads) -> Loads {
    let batches = all[..all.len().min(SAMPLED_MAX)].chunks(REPORTED_MAX);
    // At once, because a server that is down delays each of them.
    let asked = Vec::from_iter(batches.map(|ids| reports::collect(&server.health, ids, None)));
    let reports = futures_util::future::join_all(asked).await.into_iter();
    let clients = reports
        .flat_map(BTreeMap::into_values)
        .flatten()
        .flat_map(|it| it.clients);
    let (mut loads, at) = (Loads::new(), Instant::now());
    for client in clients {
        let per_second = base.get(&client.session).and_then(|before| {
            // A new connection counts from 0 again.
            let requests = client
                .requests
                .checked_sub(before.requests)
                .unwrap_or(client.requests);
            let ms = at.duration_since(before.at).as_millis();
            u64::try_from((u128::from(requests) * 1000).checked_div(ms)?).ok()
        });
        let address = client.address.parse::<SocketAddr>().ok();
        let load = Load {
            address: address.map(|it| it.ip().to_canonical()),
            per_second,
            requests: client.requests,
            at,
        };
        loads.insert(client.session, load);
    }
    loads
}
