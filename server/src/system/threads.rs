//! The threads that serve, and short waits for the disk on one of them.
//!
//! To hand a write to the log's thread and back takes a third as long as a fast disk does. So while nothing else is under
//! way, one of several serving threads syncs by itself: `block_briefly`. The others sleep then, and tokio has none of
//! them mind sockets and timers. Should the sync take long after all, a standby wakes one after a few milliseconds, and
//! all goes on but for a task that has yielded on the blocking thread just before.
//!
//! On any other runtime, such as that of a simulation or of a process that embeds a server, nothing ever blocks.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Builder;

/// How often the standby looks. A wait that it finds twice is too long.
const LOOK: Duration = Duration::from_millis(2);

/// For so long after a client has read, which it may do again, no serving thread blocks.
const READER_MS: u64 = 20;

thread_local! {
    /// Set on the threads that may block.
    static SERVING: OnceCell<Arc<Shared>> = const { OnceCell::new() };
    /// Set on all threads of a runtime from [`builder`].
    static IS_OWN: Cell<bool> = const { Cell::new(false) };
}

struct Shared {
    waits: Mutex<Waits>,
    since: Instant,
    /// Milliseconds after `since` before which nobody blocks.
    not_before_ms: AtomicU64,
}

#[derive(Default)]
struct Waits {
    /// How many jobs were accepted, and how many have ended. There is one at a time.
    accepted: u64,
    ended: u64,
    has_standby: bool,
}

/// A runtime in which so many threads serve.
pub fn builder(count: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(count).enable_all();
    let shared = (count > 1).then(|| {
        Arc::new(Shared {
            waits: Mutex::default(),
            since: Instant::now(),
            not_before_ms: AtomicU64::new(0),
        })
    });
    builder.on_thread_start(move || {
        IS_OWN.set(true);
        if let Some(shared) = &shared {
            SERVING.with(|serving| drop(serving.set(Arc::clone(shared))));
        }
    });
    builder
}

/// Has a serving thread do `job`, which is expected to block for less than a millisecond, once the tasks that are ready
/// have had their turn. Returns `false`, and drops it, if that would be in somebody's way.
pub(crate) fn block_briefly(job: impl FnOnce() + Send + 'static) -> bool {
    SERVING.with(|serving| serving.get().is_some_and(|shared| shared.accept(job)))
}

/// Runs `wait`, which may block for long, after another thread has taken over this worker's tasks. Not every runtime allows
/// that, so on one that is not from [`builder`] the worker itself waits.
pub(crate) fn block_without_worker<T>(wait: impl FnOnce() -> T) -> T {
    match IS_OWN.get() {
        true => tokio::task::block_in_place(wait),
        false => wait(),
    }
}

/// A client that does not write has read, or is about to. It has no reason to wait for a disk.
pub(crate) fn on_reader() {
    SERVING.with(|serving| {
        if let Some(shared) = serving.get() {
            let until_ms = shared.now_ms() + READER_MS;
            // All threads share it, so it is written once in a millisecond.
            if shared.not_before_ms.load(Relaxed) < until_ms {
                shared.not_before_ms.store(until_ms, Relaxed);
            }
        }
    });
}

impl Shared {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn accept(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) -> bool {
        let mut waits = self.waits.lock();
        if waits.accepted > waits.ended || self.now_ms() < self.not_before_ms.load(Relaxed) {
            return false;
        }
        waits.accepted += 1;
        let had_standby = std::mem::replace(&mut waits.has_standby, true);
        drop(waits);
        if !had_standby {
            let shared = Arc::clone(self);
            tokio::task::spawn_blocking(move || shared.stand_by());
        }
        let ends = Ends(Arc::clone(self));
        tokio::spawn(async move {
            let _ends = ends;
            tokio::task::yield_now().await;
            job();
        });
        true
    }

    /// Until no job has come between two looks.
    fn stand_by(&self) {
        let mut seen = self.waits.lock().accepted;
        loop {
            std::thread::sleep(LOOK);
            let mut waits = self.waits.lock();
            if std::mem::replace(&mut seen, waits.accepted) < waits.accepted {
                continue;
            }
            if waits.ended == waits.accepted {
                waits.has_standby = false;
                return;
            }
            drop(waits);
            // The thread that is woken for this takes the tasks of the one that blocks, too.
            tokio::spawn(async {});
        }
    }
}

/// Counts a job as ended, also if its runtime ends before it has begun.
struct Ends(Arc<Shared>);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.waits.lock().ended += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{OnceLock, mpsc};
    use std::thread;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Runs `main` with two threads, and with more. Fails rather than hangs.
    fn with_any_threads<F>(main: fn() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        for count in [2, 4] {
            let (done, ended) = mpsc::channel();
            thread::spawn(move || {
                let runtime = builder(count).build().unwrap();
                runtime.block_on(runtime.spawn(main())).unwrap();
                done.send(()).unwrap();
            });
            let ended = ended.recv_timeout(Duration::from_secs(60));
            assert_eq!(ended, Ok(()), "with {count} threads");
        }
    }

    #[test]
    fn sockets_and_timers_go_on_while_a_job_blocks_again_and_again() {
        with_any_threads(|| async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            for _ in 0..20 {
                // Not a barrier: this task must not wait for a job that is still queued on its own thread.
                let disk = Arc::new(OnceLock::<()>::new());
                let hangs = Arc::clone(&disk);
                let job = move || {
                    hangs.wait();
                };
                // Nothing but a timer wakes this task.
                while !block_briefly(job.clone()) {
                    tokio::task::yield_now().await;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
                assert!(!block_briefly(|| {}), "one job at a time");
                let client = TcpStream::connect(listener.local_addr().unwrap());
                client.await.unwrap().write_u8(7).await.unwrap();
                let (mut accepted, _) = listener.accept().await.unwrap();
                assert_eq!(accepted.read_u8().await.unwrap(), 7);
                disk.set(()).unwrap();
            }
        });
    }

    #[test]
    fn nobody_blocks_while_a_client_reads() {
        with_any_threads(|| async {
            loop {
                let before = Instant::now();
                on_reader();
                let blocks = block_briefly(|| {});
                // Otherwise this thread has stood still.
                if before.elapsed() < Duration::from_millis(READER_MS / 2) {
                    assert!(!blocks);
                    break;
                }
            }
            while !block_briefly(|| {}) {
                tokio::task::yield_now().await;
            }
        });
    }

    #[test]
    fn the_only_thread_of_a_server_never_blocks() {
        let runtime = builder(1).build().unwrap();
        let blocks = runtime.spawn(async { block_briefly(|| {}) });
        assert!(!runtime.block_on(blocks).unwrap());
    }
}
