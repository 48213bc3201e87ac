//! Bulk loading through the etcd API. Values are random, so that no system gains by compressing them.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_etcd::wire::{Acknowledgement, TxnRequest};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{sleep, timeout};

use super::channel::Channel;
use super::{TXN, TXN_OPERATIONS_MAX, requests};
use crate::report_progress;
use crate::session::SILENCE_MAX;

/// Bytes of values in one transaction, unless a single value is larger.
const TXN_BYTES: usize = 256 << 10;
const TXNS_IN_FLIGHT: usize = 4;
/// An election fails the transactions in flight. Puts are idempotent, so they are retried.
const RETRIES_MAX: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) fn random_value(random: &mut SmallRng, bytes: usize) -> Bytes {
    let mut value = vec![0; bytes];
    random.fill(&mut value[..]);
    value.into()
}

/// Puts `key(number)` for all `numbers`, and returns the revision at which each key was written.
pub(crate) async fn fill(
    channel: &Channel,
    numbers: Range<usize>,
    key: fn(usize) -> Bytes,
    value_bytes: usize,
) -> Result<Vec<i64>> {
    let per_txn = (TXN_BYTES / value_bytes.max(1)).clamp(1, TXN_OPERATIONS_MAX);
    let end = numbers.end;
    let txns = numbers.step_by(per_txn).map(|first| async move {
        let mut random = SmallRng::seed_from_u64(first as u64);
        let put = |number| requests::put(key(number), random_value(&mut random, value_bytes), 0);
        let txn = requests::txn((first..end.min(first + per_txn)).map(put));
        let revision = commit(channel, &txn).await.context("loading keys")?;
        Ok(vec![revision; txn.success.len()])
    });
    stream::iter(txns)
        .buffered(TXNS_IN_FLIGHT)
        .try_concat()
        .await
}

/// Returns the revision of the transaction.
async fn commit(channel: &Channel, txn: &TxnRequest) -> Result<i64> {
    let mut retries = 0;
    loop {
        match timeout(SILENCE_MAX, channel.call::<Acknowledgement>(TXN, txn)).await? {
            Ok(reply) => return Ok(reply.header.unwrap_or_default().revision),
            Err(error) if retries == RETRIES_MAX => return Err(error),
            Err(error) => report_progress(&format!("loading keys: {error:#}; retrying")),
        }
        retries += 1;
        sleep(RETRY_PAUSE).await;
    }
}
