//! Lets concurrent linearizable reads share read indexes.
//!
//! A read needs an index that was requested after the read began. Reads that arrive while a request is in flight share the
//! next one, which begins when that request ends or has taken a while. They are woken together, so that a connection can
//! send their responses in one write.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::consensus::confirmations::OVERLAPPING_MAX;

#[derive(Debug, Default)]
pub(super) struct ReadIndexes {
    progress: Mutex<Progress>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Progress {
    /// The number of requests so far.
    requested: u64,
    in_flight: BTreeSet<u64>,
    /// The number of the last request that the next one may overlap.
    may_overlap: u64,
    /// The number and the result of the newest successful request.
    confirmed: Option<(u64, Zxid)>,
}

impl Progress {
    fn allow_overlap(&mut self, number: u64) {
        self.may_overlap = self.may_overlap.max(number);
    }

    /// Begins a request, unless one after `too_early` is in flight or it is too soon for another.
    fn begin(&mut self, too_early: u64) -> Option<u64> {
        let newest = self.in_flight.last().copied().unwrap_or(0);
        if newest > too_early.min(self.may_overlap) || self.in_flight.len() >= OVERLAPPING_MAX {
            return None;
        }
        self.requested += 1;
        self.in_flight.insert(self.requested);
        Some(self.requested)
    }
}

/// Ends a request, also if its read is cancelled, so that another read makes the next one.
struct InFlight<'a>(&'a ReadIndexes, u64);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.progress.lock().in_flight.remove(&self.1);
        self.0.changed.notify_waiters();
    }
}

impl ReadIndexes {
    /// Returns the result of a `request` that began after this call, here or in a concurrent call. Another request may begin
    /// once one has been in flight for `overlap_interval`. Cancel safe.
    pub(super) async fn next<F: Future<Output = Option<Zxid>>>(
        &self,
        request: impl Fn() -> F,
        overlap_interval: impl Fn() -> Duration,
    ) -> Zxid {
        let too_early = self.progress.lock().requested;
        loop {
            let changed = pin!(self.changed.notified());
            let number = {
                let mut progress = self.progress.lock();
                if let Some((_, zxid)) = progress.confirmed.filter(|it| it.0 > too_early) {
                    return zxid;
                }
                progress.begin(too_early)
            };
            match number {
                // Boxed, because most reads never make a request, and its future is large.
                Some(number) => Box::pin(self.run(number, request(), overlap_interval())).await,
                None => changed.await,
            }
        }
    }

    async fn run(
        &self,
        number: u64,
        request: impl Future<Output = Option<Zxid>>,
        overlap_interval: Duration,
    ) {
        let _in_flight = InFlight(self, number);
        let mut request = pin!(request);
        let result = match timeout(overlap_interval, &mut request).await {
            Ok(result) => result,
            Err(_) => {
                self.progress.lock().allow_overlap(number);
                self.changed.notify_waiters();
                request.await
            }
        };
        let mut progress = self.progress.lock();
        progress.confirmed = progress.confirmed.max(result.map(|zxid| (number, zxid)));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(10);

    #[tokio::test(start_paused = true)]
    async fn a_read_does_not_wait_for_a_slow_request_that_began_before_it() {
        let (indexes, begun) = (ReadIndexes::default(), tokio::time::Instant::now());
        let read = async |after: u32| {
            tokio::time::sleep(INTERVAL * after).await;
            let request = || tokio::time::sleep(INTERVAL * 16).map(|()| Some(Zxid(after.into())));
            (indexes.next(request, || INTERVAL).await, begun.elapsed())
        };
        let (first, second) = tokio::join!(read(0), read(2));
        assert_eq!(first, (Zxid(0), INTERVAL * 16));
        assert_eq!(second, (Zxid(2), INTERVAL * 18));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_share_the_first_successful_request_that_began_after_them() {
        let (indexes, requests) = (ReadIndexes::default(), Mutex::new(Vec::new()));
        let request = || {
            let (sender, result) = oneshot::channel();
            requests.lock().push(sender);
            result.map(Result::ok)
        };
        let take_only_request = || {
            let [only] = std::mem::take(&mut *requests.lock()).try_into().unwrap();
            only
        };
        let mut reads = [(); 4].map(|()| Box::pin(indexes.next(request, || INTERVAL)));
        assert!(reads.iter_mut().all(|read| read.now_or_never().is_none()));
        let [mut first, mut cancelled, mut third, mut fourth] = reads;
        take_only_request().send(Zxid(1)).unwrap();
        assert_eq!(first.as_mut().now_or_never(), Some(Zxid(1)));

        assert_eq!(cancelled.as_mut().now_or_never(), None);
        assert_eq!(third.as_mut().now_or_never(), None);
        let _unanswered = take_only_request();
        drop(cancelled);
        assert_eq!(third.as_mut().now_or_never(), None);
        drop(take_only_request());
        assert_eq!(third.as_mut().now_or_never(), None);
        take_only_request().send(Zxid(2)).unwrap();
        assert_eq!(third.now_or_never(), Some(Zxid(2)));
        assert_eq!(fourth.as_mut().now_or_never(), Some(Zxid(2)));
    }
}
