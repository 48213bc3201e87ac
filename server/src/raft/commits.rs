//! Decides when a follower is notified of a commit.
//!
//! The Raft library announces each commit in a separate request. That request is urgent only if a write from the follower's
//! clients waits for it. Otherwise the leader first responds to its own clients, and if more entries are expected soon, the commit
//! is piggybacked on them.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::types::TypeConfig;

/// How long a commit notification waits for entries to piggyback on.
const COMMIT_WAIT: Duration = Duration::from_millis(1);
/// A follower that has forwarded a write within this time is notified of commits immediately.
const FORWARDING: Duration = Duration::from_millis(100);
/// Commits wait for entries only after entries have closely followed this many commits in a row.
/// Under any workload, fewer than 1% of commits therefore wait in vain.
const STREAK: u32 = 128;
/// At this streak length, a single gap counts as a scheduling hiccup and only lowers the streak to
/// `STREAK`.
const STREAK_MAX: u32 = STREAK + 16;

/// When each follower last forwarded a write to this server. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Forwarders(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl Forwarders {
    pub(crate) fn on_write(&self, server: u64) {
        self.0.lock().insert(server, Instant::now());
    }

    fn has(&self, server: u64, now: Instant) -> bool {
        let last = self.0.lock().get(&server).copied();
        last.is_some_and(|last| now < last + FORWARDING)
    }
}

/// Whether entries have been following commits closely.
#[derive(Debug, Default)]
struct Pace {
    streak: u32,
    /// When the first commit since the last entries occurred.
    commit_at: Option<Instant>,
}

impl Pace {
    fn on_entries(&mut self, now: Instant) {
        if let Some(commit_at) = self.commit_at.take() {
            self.streak = match self.streak {
                streak if now < commit_at + COMMIT_WAIT => STREAK_MAX.min(streak + 1),
                STREAK_MAX => STREAK,
                _ => 0,
            };
        }
    }

    /// Records a commit, and returns the deadline until which it should wait for entries, if any.
    fn on_commit(&mut self, now: Instant) -> Option<Instant> {
        let until = *self.commit_at.get_or_insert(now) + COMMIT_WAIT;
        (self.streak >= STREAK && now < until).then_some(until)
    }
}

/// The Raft library's requests, without the commit notifications that were piggybacked on entries.
pub(super) struct Requests<S> {
    stream: stream::Fuse<S>,
    forwarders: Forwarders,
    server: u64,
    pace: Pace,
    /// A held-back request without entries, and the deadline for entries to replace it. Without a deadline, it waits only for
    /// the tasks that are ready.
    commit: Option<(AppendEntriesRequest<TypeConfig>, Option<Instant>)>,
}

impl<S> Requests<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    pub(super) fn new(stream: S, forwarders: Forwarders, server: u64) -> Self {
        Self {
            stream: stream.fuse(),
            forwarders,
            server,
            pace: Pace::default(),
            commit: None,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.stream.is_done()
    }

    /// Returns the next request to send. A skipped request needs no response, because the next one
    /// supersedes it. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        loop {
            let next = match self.commit {
                Some((_, Some(until))) => {
                    timeout_at(until, self.stream.next()).await.ok().flatten()
                }
                Some((_, None)) => {
                    requeue().await;
                    None
                }
                None => self.stream.next().await,
            };
            let waiting = self.commit.take();
            let Some(request) = next else {
                return waiting.map(|(request, _)| request);
            };
            let now = Instant::now();
            if !request.entries.is_empty() {
                self.pace.on_entries(now);
                return Some(request);
            }
            let until = self.pace.on_commit(now);
            if self.forwarders.has(self.server, now) {
                return Some(request);
            }
            self.commit = Some((request, until));
        }
    }
}

/// Moves this task to the end of the run queue. After tokio's `yield_now`, no other thread could take the task over if this
/// one blocks on the disk.
async fn requeue() {
    let mut is_requeued = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_requeued, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use futures_util::stream::BoxStream;
    use openraft::EntryPayload;
    use tokio::sync::mpsc;
    use tokio::task::coop::unconstrained;
    use tokio::time::sleep;

    use super::*;
    use crate::raft::log_store::to_log_id;
    use crate::raft::types::{Entry, Vote};
    use crate::storage::log::EntryId;

    type Request = AppendEntriesRequest<TypeConfig>;
    const FOLLOWER: u64 = 2;

    struct Leader {
        asks: mpsc::UnboundedSender<Request>,
        requests: Requests<BoxStream<'static, Request>>,
    }

    impl Leader {
        /// Returns a leader whose last `commits` commits were each closely followed by entries.
        fn after(commits: u32) -> Self {
            let (asks, mut asked) = mpsc::unbounded_channel();
            let stream = stream::poll_fn(move |context| asked.poll_recv(context));
            let requests = Requests::new(stream.boxed(), Forwarders::default(), FOLLOWER);
            let mut leader = Self { asks, requests };
            for _ in 0..commits {
                leader.sends_at_once(0);
                assert!(leader.sends_at_once(1));
            }
            leader
        }

        /// Submits a request with `entries` entries, and returns true if it is sent next and
        /// without waiting for a timer.
        fn sends_at_once(&mut self, entries: usize) -> bool {
            self.submit(entries);
            let mut next = pin!(unconstrained(self.requests.next()));
            let sent = (0..2).find_map(|_| next.as_mut().now_or_never());
            sent.flatten()
                .is_some_and(|sent| sent.entries.len() == entries)
        }

        fn submit(&self, entries: usize) {
            let log_id = to_log_id(EntryId { term: 1, index: 1 });
            let payload = EntryPayload::Blank;
            let request = Request {
                vote: Vote::new_committed(1, 1),
                prev_log_id: None,
                leader_commit: None,
                entries: vec![Entry { log_id, payload }; entries],
            };
            self.asks.send(request).unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_piggybacked_on_entries_after_a_streak() {
        assert!(Leader::after(STREAK - 1).sends_at_once(0));
        let mut leader = Leader::after(STREAK);
        assert!(!leader.sends_at_once(0));
        assert!(leader.sends_at_once(1));
        sleep(COMMIT_WAIT * 2).await;
        assert!(
            leader.requests.next().now_or_never().is_none(),
            "it is not sent as well"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn commit_without_entries_is_sent_after_the_wait_and_resets_the_streak() {
        let mut leader = Leader::after(STREAK);
        let begun = Instant::now();
        assert!(!leader.sends_at_once(0));
        assert!(leader.requests.next().await.unwrap().entries.is_empty());
        assert_eq!(begun.elapsed(), COMMIT_WAIT);
        assert!(leader.sends_at_once(1) && leader.sends_at_once(0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_that_waits_is_sent_when_the_requests_end() {
        let mut leader = Leader::after(STREAK);
        assert!(!leader.sends_at_once(0));
        drop(leader.asks);
        assert!(leader.requests.next().now_or_never().flatten().is_some());
        assert!(leader.requests.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn follower_that_forwards_writes_is_notified_of_commits_immediately() {
        let mut leader = Leader::after(STREAK);
        leader.requests.forwarders.on_write(FOLLOWER + 1);
        assert!(!leader.sends_at_once(0) && leader.sends_at_once(1));
        leader.requests.forwarders.on_write(FOLLOWER);
        assert!(leader.sends_at_once(0));
    }

    #[tokio::test]
    async fn commit_follows_the_tasks_that_are_ready_unless_the_follower_forwards_writes() {
        for forwards in [false, true] {
            let mut leader = Leader::after(0);
            if forwards {
                leader.requests.forwarders.on_write(FOLLOWER);
            }
            leader.submit(0);
            let replicate = tokio::spawn(async move {
                let response = tokio::spawn(async {});
                leader.requests.next().await.unwrap();
                response.is_finished()
            });
            assert_eq!(replicate.await.unwrap(), !forwards);
        }
    }
}
