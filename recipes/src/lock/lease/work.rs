//! Runs work under one or more leases, reports it to their [trackers](crate::lock::rules::tracker), and waits for it to end.
//!
//! A future ends only when its owner polls or drops it, and the owner may be the very task that waits for the release. A
//! release then continues in the background. Closing the client must finish, so a future that is not polled after its lease
//! has ended is *abandoned*: it counts as dropped, and its work is never polled again.

use std::pin::pin;
use std::task::Poll;
use std::thread;

use quorate_client::internal::{Dependent, poll_siblings};
use tokio::task::JoinHandle;
use tracing::Instrument;

use crate::lock::lease::handle::Lease;
use crate::lock::lease::nesting;
use crate::lock::rules::tracker::{Ending, Kind, PartId, Poller, Running};
use crate::shared::waiting::first_of;

/// One part of the work. It keeps its locks taken until it is dropped.
struct Part {
    entries: Vec<(Lease, PartId)>,
    ending: Option<Ending>,
}

impl Part {
    fn new(leases: &[Lease], kind: Kind) -> Self {
        let add = |lease: &Lease| (lease.clone(), lease.tracker().add(kind));
        Self {
            entries: leases.iter().map(add).collect(),
            ending: None,
        }
    }

    fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.entries.iter().map(|(lease, _)| lease)
    }

    /// Marks the part as executing, and returns true if its work may run.
    fn enter(&self) -> bool {
        let (poller, thread) = (current_poller(), thread::current().id());
        let mut may_run = true;
        for (lease, id) in &self.entries {
            let since = lease.client().clock().lease_now();
            let is_tracked = lease
                .tracker()
                .enter(*id, poller, Running { thread, since });
            may_run &= is_tracked && lease.is_held();
        }
        may_run
    }

    fn leave(&self) {
        for (lease, id) in &self.entries {
            lease.tracker().leave(*id);
        }
    }

    fn end<T>(mut self, done: Option<T>) -> Option<T> {
        self.ending = Some(match done {
            Some(_) => Ending::Returned,
            None => Ending::Interrupted,
        });
        done
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let ending = self.ending.unwrap_or(match thread::panicking() {
            true => Ending::Panicked,
            false => Ending::Dropped,
        });
        for (lease, id) in &self.entries {
            lease.end_parts(ending, |_| vec![*id]);
        }
    }
}

/// Marks a part as executing while the destructors of its work run. Declare it after the work, so that it is dropped first.
struct CleanUp<'a>(&'a Part);

impl Drop for CleanUp<'_> {
    fn drop(&mut self) {
        self.0.enter();
    }
}

fn current_poller() -> Poller {
    tokio::task::try_id().map_or_else(|| Poller::Thread(thread::current().id()), Poller::Task)
}

/// Polls `work` until `end` resolves or a lease ends. The lease clock is checked before each poll, so that nothing runs
/// after the end even if this process was paused. The part ends after the destructors of the work.
async fn drive<F: Future>(part: Part, work: F, end: impl Future) -> Option<F::Output> {
    let done = {
        // A task that closes the client must find this future woken. See `poll_siblings`.
        let mut closing = pin!(first_of(part.leases().map(|it| it.client().closing())));
        let (mut end, mut work) = (pin!(end), pin!(work));
        let _clean_up = CleanUp(&part);
        std::future::poll_fn(|context| {
            if !part.enter()
                || end.as_mut().poll(context).is_ready()
                || closing.as_mut().poll(context).is_ready()
            {
                return Poll::Ready(None);
            }
            let polled = nesting::enclose(part.leases(), || work.as_mut().poll(context));
            part.leases().for_each(Lease::report_if_ended);
            if polled.is_pending() {
                part.leave();
            }
            polled.map(Some)
        })
        .await
    };
    part.end(done)
}

/// Waits for a future that leaves nothing running when it is dropped.
pub(crate) async fn wait<F: Future>(
    leases: &[Lease],
    wait: F,
    end: impl Future,
) -> Option<F::Output> {
    drive(Part::new(leases, Kind::Wait), wait, end).await
}

/// Runs a part of the work. Even a future that was never polled counts as cancelled: a `JoinHandle` is already running.
pub(crate) async fn step<F: Future>(
    leases: &[Lease],
    step: F,
    end: impl Future,
) -> Option<F::Output> {
    drive(Part::new(leases, Kind::Step), step, end).await
}

/// Runs the closure of a `run` method, unless a lease has already ended.
pub(crate) async fn run<F: Future>(
    leases: &[Lease],
    work: impl FnOnce() -> F,
    end: impl Future,
) -> Option<F::Output> {
    leases.iter().for_each(Lease::pass_guard_to_recipe);
    if !leases.iter().all(Lease::is_held) {
        return None;
    }
    drive(Part::new(leases, Kind::Task), async { work().await }, end).await
}

/// Spawns a task that is dropped when `end` resolves. `leases` must not be empty.
pub(crate) fn spawn<F>(
    leases: &[Lease],
    work: F,
    end: impl Future<Output: Send> + Send + 'static,
) -> JoinHandle<Option<F::Output>>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    // If the task is aborted before its first poll, the work is dropped before the part.
    let unstarted = (work, Part::new(leases, Kind::Task));
    let task = async move {
        let unstarted = unstarted;
        drive(unstarted.1, unstarted.0, end).await
    };
    leases[0].client().process().spawn(task.in_current_span())
}

/// Runs `work` on the blocking pool of the client's runtime. `leases` must not be empty.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    leases: &[Lease],
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<Option<T>> {
    // If the task is aborted before it starts, the work is dropped before the part.
    let unstarted = (work, Part::new(leases, Kind::Thread));
    let span = tracing::Span::current();
    leases[0].client().runtime().spawn_blocking(move || {
        let (work, part) = { unstarted };
        let done = part.enter().then(|| {
            let done = nesting::enclose(part.leases(), || span.in_scope(work));
            part.leases().for_each(Lease::report_if_ended);
            done
        });
        part.end(done)
    })
}

impl Lease {
    /// Returns the parts of the work that cannot end while the caller waits: those that it is executing, and the suspended
    /// futures of its task. The work must have been signalled to stop.
    pub(crate) async fn callers_parts(&self) -> Vec<PartId> {
        if !self.has_work() {
            return Vec::new();
        }
        poll_siblings().await;
        let (is_over, tracker) = (self.is_over(), self.tracker());
        let mut own = tracker.running_on(thread::current().id());
        own.extend(tracker.due(is_over, Some(current_poller())));
        own
    }

    /// Waits until all of the work has ended, except the [caller's parts](Self::callers_parts). This needs no Tokio runtime.
    pub(crate) async fn join(&self) {
        let own = self.callers_parts().await;
        self.ended_except(&own).await;
    }

    /// Waits until all of the work has ended, including what is spawned meanwhile. The work must have been signalled to stop.
    pub(crate) async fn drain(&self) {
        tokio::select! {
            biased;
            () = self.ended_except(&[]) => {}
            () = self.abandon_unpolled_futures() => {}
        }
    }

    async fn ended_except(&self, own: &[PartId]) {
        loop {
            let part_ended = self.part_ended();
            if !self.tracker().has_parts_except(own) {
                return;
            }
            part_ended.await;
        }
    }

    /// Abandons the futures that are still suspended a grace period after the end of the lease. Never returns.
    async fn abandon_unpolled_futures(&self) {
        self.lost().await;
        loop {
            tokio::time::sleep(self.schedule().grace).await;
            self.abandon(None);
        }
    }

    fn abandon(&self, poller: Option<Poller>) {
        let is_over = self.is_over();
        if self.end_parts(Ending::Interrupted, |it| it.due(is_over, poller)) > 0 {
            tracing::warn!(
                path = self.path(),
                "not waiting for a future that its owner has stopped polling; drop pinned `run`, `until_stopping` and \
                 `idle` futures before closing the client"
            );
        }
    }
}

impl Dependent for Lease {
    fn encloses_caller(&self) -> bool {
        !self.tracker().running_on(thread::current().id()).is_empty()
    }

    fn abandon_callers_futures(&self) {
        if self.is_stopping() {
            self.abandon(Some(current_poller()));
        }
    }
}
