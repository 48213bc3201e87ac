//! The log lines of a lock, and of the work under it, are in the span of the caller.

use std::io;
use std::sync::{Arc, Mutex as Cell};

use quorate_recipes::Mutex;
use quorate_tests::client_scene::against_both;
use tracing::Instrument;

/// What was written.
#[derive(Clone, Default)]
struct Log(Arc<Cell<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn what_is_logged_under_a_lock_is_in_the_span_of_the_caller() {
    let log = Log::default();
    let writer = log.clone();
    // For all threads, as the tasks run on any. Other tests have no use for it.
    let subscriber = tracing_subscriber::fmt().with_ansi(false);
    subscriber.with_writer(move || writer.clone()).init();
    against_both(|scene| async move {
        let lock = Mutex::new(&scene.client().await, "/in-a-span");
        let request = async {
            let guard = lock.acquire().await.unwrap();
            let part = guard.lease().spawn(async {
                tracing::info!("a part of /in-a-span");
            });
            part.await.unwrap();
            guard.release().await.unwrap();
        };
        request
            .instrument(tracing::info_span!("request", id = 17))
            .await;
    });
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let lines: Vec<_> = log
        .lines()
        .filter(|line| line.contains("/in-a-span"))
        .collect();
    for what in ["granted", "a part of", "released"] {
        let count = lines.iter().filter(|line| line.contains(what)).count();
        assert!(count > 0, "{what}: {lines:?}");
    }
    for line in lines {
        assert!(line.contains("request{id=17}"), "{line}");
    }
}
