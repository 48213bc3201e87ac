//! Runs several rounds of a connection in one poll of its task.
//!
//! A call that sends a response wakes its own connection, which writes the response in the next round. tokio would put the
//! task at the end of its queue for that. When thousands of connections are ready, as after a change that all of them watch,
//! each response would wait for all other connections, and find the CPU's caches cold.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;

/// One round produces a response, the next writes it, and the third finds nothing left to do.
const ROUNDS_MAX: usize = 3;

pub(super) struct Rounds {
    state: Arc<Shared>,
    waker: Waker,
}

struct Shared(Mutex<State>);

enum State {
    Running,
    Woken,
    Waiting(Waker),
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let previous = std::mem::replace(&mut *self.0.lock(), State::Woken);
        if let State::Waiting(task) = previous {
            task.wake();
        }
    }
}

impl Rounds {
    pub(super) fn new() -> Self {
        let state = Arc::new(Shared(Mutex::new(State::Running)));
        let waker = Waker::from(Arc::clone(&state));
        Self { state, waker }
    }

    /// Repeats `round` as long as it is woken while it runs. Yields to other tasks after [`ROUNDS_MAX`] rounds.
    pub(super) fn poll<T>(
        &self,
        task: &Context<'_>,
        mut round: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        for _ in 0..ROUNDS_MAX {
            *self.state.0.lock() = State::Running;
            if let ready @ Poll::Ready(_) = round(&mut Context::from_waker(&self.waker)) {
                return ready;
            }
            let mut state = self.state.0.lock();
            if let State::Running = *state {
                *state = State::Waiting(task.waker().clone());
                return Poll::Pending;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    /// Polls once, with work that wakes itself in its first `busy` rounds. Returns the waker of each round.
    fn poll(task: &Arc<Task>, busy: usize) -> Vec<Waker> {
        let (waker, mut wakers) = (Waker::from(Arc::clone(task)), Vec::new());
        let polled = Rounds::new().poll(&Context::from_waker(&waker), |context| {
            if wakers.len() < busy {
                context.waker().wake_by_ref();
            }
            wakers.push(context.waker().clone());
            Poll::<()>::Pending
        });
        assert!(polled.is_pending());
        wakers
    }

    #[test]
    fn a_wake_during_a_round_repeats_it_and_a_later_wake_reaches_the_task() {
        let task = Arc::default();
        let wakers = poll(&task, 1);
        assert_eq!((wakers.len(), task.0.load(Relaxed)), (2, 0));
        wakers[0].wake_by_ref();
        assert_eq!(task.0.load(Relaxed), 1);
    }

    #[test]
    fn a_connection_that_stays_busy_yields_and_is_scheduled_again() {
        let task = Arc::default();
        let wakers = poll(&task, usize::MAX);
        assert_eq!((wakers.len(), task.0.load(Relaxed)), (ROUNDS_MAX, 1));
    }
}
