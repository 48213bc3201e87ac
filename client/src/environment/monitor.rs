//! Keeps time-critical tasks running on a multi-threaded Tokio runtime while some of its workers are blocked.
//!
//! One blocked worker can stall such a task in two ways. The worker may have been the one that polled for I/O and timers,
//! while all others sleep. Or the task may wait in the worker's LIFO slot, from which other workers do not steal.
//!
//! One thread for each runtime solves both by spawning a task at every tick. That wakes a free worker, which polls for I/O
//! and timers when it goes back to sleep, and which first respawns the tasks that have been ready for a whole tick.
//!
//! Each task states the tick that it needs, and the thread sleeps for the shortest. A session needs a long one, so the thread
//! rarely wakes while no lock is held.
//!
//! The thread itself never polls a task. So requests do not cross threads, and a runtime without a free worker stops
//! pinging and loses its sessions, as a deadlocked process should.

use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::task::coop::has_budget_remaining;

/// A stalled task resumes within two ticks.
pub(super) const TICK: Duration = Duration::from_millis(50);
/// The limit for wake-up tasks that a blocked runtime has not run yet. At the limit, ticks are skipped.
const WAKE_UPS_MAX: usize = 16;

/// The task waits for an event.
const IDLE: u8 = 0;
/// The task is ready to be polled.
const READY: u8 = 1;
/// The task was already ready at the last tick.
const LATE: u8 = 2;
/// The runner has ended. Old wakers may keep the slot alive.
const ENDED: u8 = 3;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

static RUNTIMES: Mutex<Vec<Monitored>> = Mutex::new(Vec::new());

/// A runtime that has a monitor thread.
struct Monitored {
    runtime: Id,
    slots: Vec<Weak<Slot>>,
    thread: Thread,
    /// The length of the current tick.
    tick: Duration,
}

/// Holds a task where another worker can take it. It is also the task's waker.
struct Slot {
    task: Mutex<Option<Task>>,
    state: AtomicU8,
    runner: OnceLock<Waker>,
    tick: Duration,
}

impl Wake for Slot {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.state.fetch_max(READY, SeqCst);
        if let Some(runner) = self.runner.get() {
            runner.wake_by_ref();
        }
    }
}

/// The Tokio task that polls a slot, until the slot's task ends or is taken.
struct Runner {
    slot: Arc<Slot>,
    waker: Waker,
}

impl Future for Runner {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let slot = &self.slot;
        slot.runner.get_or_init(|| context.waker().clone());
        let mut task = slot.task.lock();
        let Some(task) = task.as_mut() else {
            return Poll::Ready(());
        };
        slot.state.store(IDLE, SeqCst);
        let polled = task.as_mut().poll(&mut Context::from_waker(&self.waker));
        // Tokio defers the wake-up of a task that has used its budget, and the worker may block before delivering it.
        if !has_budget_remaining() {
            slot.state.fetch_max(READY, SeqCst);
        }
        polled
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.slot.state.store(ENDED, SeqCst);
        let task = self.slot.task.lock().take();
        drop(task);
    }
}

/// Spawns `task` on `runtime`, which must be multi-threaded.
pub(super) fn spawn(runtime: &Handle, task: Task, tick: Duration) {
    let slot = Arc::new(Slot {
        task: Mutex::new(Some(task)),
        state: AtomicU8::new(READY),
        runner: OnceLock::new(),
        tick,
    });
    register(runtime, &slot);
    let waker = Waker::from(Arc::clone(&slot));
    runtime.spawn(Runner { slot, waker });
}

fn register(runtime: &Handle, slot: &Arc<Slot>) {
    let mut runtimes = RUNTIMES.lock();
    if let Some(known) = runtimes.iter_mut().find(|it| it.runtime == runtime.id()) {
        if slot.tick < known.tick {
            known.tick = slot.tick;
            known.thread.unpark();
        }
        return known.slots.push(Arc::downgrade(slot));
    }
    let monitored = runtime.clone();
    let thread = std::thread::Builder::new().name("quorate-monitor".to_owned());
    match thread.spawn(move || monitor(&monitored)) {
        Ok(started) => runtimes.push(Monitored {
            runtime: runtime.id(),
            slots: vec![Arc::downgrade(slot)],
            thread: started.thread().clone(),
            tick: slot.tick,
        }),
        Err(error) => tracing::warn!(
            %error,
            "cannot start the monitor thread: one blocked Tokio worker can make the session expire"
        ),
    }
}

/// Returns when the runtime has no monitored task left.
fn monitor(runtime: &Handle) {
    let wake_ups = Arc::new(());
    loop {
        sleep_for_a_tick(runtime.id());
        let Some(late) = late_slots(runtime.id()) else {
            return;
        };
        if Arc::strong_count(&wake_ups) <= WAKE_UPS_MAX {
            let pending = Arc::clone(&wake_ups);
            runtime.spawn(async move {
                late.iter().for_each(|slot| respawn(slot));
                drop(pending);
            });
        }
    }
}

/// A task that is registered meanwhile can shorten the tick.
fn sleep_for_a_tick(runtime: Id) {
    let begun = Instant::now();
    let left = || {
        let runtimes = RUNTIMES.lock();
        let known = runtimes.iter().find(|it| it.runtime == runtime)?;
        known.tick.checked_sub(begun.elapsed())
    };
    while let Some(left) = left() {
        std::thread::park_timeout(left);
    }
}

/// Ages the runtime's slots by one tick and returns the late ones. Unregisters a runtime that has no slots.
fn late_slots(runtime: Id) -> Option<Vec<Arc<Slot>>> {
    let mut runtimes = RUNTIMES.lock();
    let at = runtimes.iter().position(|it| it.runtime == runtime)?;
    let known = &mut runtimes[at];
    let is_running = |slot: &Arc<Slot>| slot.state.load(SeqCst) != ENDED;
    known
        .slots
        .retain(|slot| slot.upgrade().as_ref().is_some_and(is_running));
    let mut slots = Vec::from_iter(known.slots.iter().filter_map(Weak::upgrade));
    let Some(shortest) = slots.iter().map(|slot| slot.tick).min() else {
        runtimes.swap_remove(at);
        return None;
    };
    let mut is_any_ready = false;
    slots.retain(|slot| {
        let aged = slot.state.compare_exchange(READY, LATE, SeqCst, SeqCst);
        is_any_ready |= aged.is_ok();
        aged == Err(LATE)
    });
    // A task that may be stalled is checked again soon.
    known.tick = if is_any_ready { TICK } else { shortest };
    Some(slots)
}

/// Moves a late task to a new runner on the calling worker.
fn respawn(slot: &Slot) {
    let is_late = slot.state.load(SeqCst) == LATE;
    let task = slot.task.try_lock().filter(|_| is_late);
    if let Some(task) = task.and_then(|mut task| task.take()) {
        // The old runner has to find its slot empty in order to end.
        slot.runner.get().into_iter().for_each(Waker::wake_by_ref);
        spawn(&Handle::current(), task, slot.tick);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::oneshot;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    fn runtime(workers: usize) -> Runtime {
        let mut builder = Builder::new_multi_thread();
        let builder = builder.worker_threads(workers).enable_all();
        builder.build().unwrap()
    }

    #[test]
    fn a_task_in_the_lifo_slot_of_a_blocked_worker_runs_and_its_timer_fires() {
        let runtime = runtime(2);
        // The thread has to wake from this task's long tick.
        spawn(
            runtime.handle(),
            Box::pin(std::future::pending()),
            LIMIT * 2,
        );
        let blocked = runtime.spawn(async {
            // The worker that this timer wakes was the one that polled for timers.
            tokio::time::sleep(TICK).await;
            let (done, is_done) = mpsc::channel();
            let task = async move {
                tokio::time::sleep(TICK).await;
                done.send(()).unwrap();
            };
            spawn(&Handle::current(), Box::pin(task), TICK);
            is_done.recv_timeout(LIMIT)
        });
        assert_eq!(runtime.block_on(blocked).unwrap(), Ok(()));
    }

    #[test]
    fn a_task_is_dropped_with_its_runtime_and_the_monitor_ends() {
        let runtime = runtime(1);
        let (id, (alive, mut is_alive)) = (runtime.handle().id(), oneshot::channel::<()>());
        let task = async move {
            let _alive = alive;
            tokio::time::sleep(LIMIT * 10).await;
        };
        spawn(runtime.handle(), Box::pin(task), TICK);
        drop(runtime);
        let closed = oneshot::error::TryRecvError::Closed;
        assert_eq!(is_alive.try_recv(), Err(closed));
        let began = Instant::now();
        while RUNTIMES.lock().iter().any(|it| it.runtime == id) {
            assert!(
                began.elapsed() < LIMIT,
                "the monitor thread is still running"
            );
            std::thread::sleep(TICK);
        }
    }
}
