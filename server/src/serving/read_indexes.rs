//! Lets concurrent linearizable reads share read indexes.
//!
//! A read needs an index that was requested after the read began. One read at a time requests an index, and all that arrive
//! meanwhile share the next. They are woken together, so that a connection can send their responses in one write.

use std::pin::pin;

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct ReadIndexes {
    progress: Mutex<Progress>,
    request_ended: Notify,
}

#[derive(Debug, Default)]
struct Progress {
    /// The number of requests so far.
    requested: u64,
    is_requesting: bool,
    /// The number and the result of the last successful request.
    confirmed: Option<(u64, Zxid)>,
}

/// Lets another read make the next request, also if this one is cancelled.
struct Turn<'a>(&'a ReadIndexes);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.progress.lock().is_requesting = false;
        self.0.request_ended.notify_waiters();
    }
}

impl ReadIndexes {
    /// Returns the result of a `request` that began after this call, here or in a concurrent call. Cancel safe.
    pub(super) async fn next<F: Future<Output = Option<Zxid>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Zxid {
        let too_early = self.progress.lock().requested;
        loop {
            let request_ended = pin!(self.request_ended.notified());
            let number = {
                let mut progress = self.progress.lock();
                if let Some((_, zxid)) = progress.confirmed.filter(|it| it.0 > too_early) {
                    return zxid;
                }
                (!std::mem::replace(&mut progress.is_requesting, true)).then(|| {
                    progress.requested += 1;
                    progress.requested
                })
            };
            let Some(number) = number else {
                request_ended.await;
                continue;
            };
            let _turn = Turn(self);
            // Boxed, because most reads never make a request, and its future is large.
            if let Some(zxid) = Box::pin(request()).await {
                self.progress.lock().confirmed = Some((number, zxid));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn reads_share_the_first_successful_request_that_began_after_them() {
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
        let mut reads = [(); 4].map(|()| Box::pin(indexes.next(request)));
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
