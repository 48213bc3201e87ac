//! In a process of its own, because it measures the memory of the whole process.
#![cfg(target_os = "linux")]

use std::sync::mpsc;
use std::thread;

use quorate_allocator::{MiMalloc, anonymous_kib, configure, release_free_pages};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

#[test]
fn a_thread_that_has_become_idle_keeps_few_of_the_pages_that_another_empties() {
    configure();
    let before = anonymous_kib().unwrap();
    for size in [1_000, 7_000, 30_000, 120_000] {
        let (sender, survivors) = mpsc::channel();
        let (wake, idle) = mpsc::channel::<()>();
        let owner = thread::spawn(move || {
            let blocks = Vec::from_iter((0..(64 << 20) / size).map(|_| vec![1_u8; size]));
            sender
                .send(Vec::from_iter(blocks.into_iter().step_by(4)))
                .unwrap();
            idle.recv().ok();
        });
        let mut survivors = survivors.recv().unwrap();
        // The last ones keep a few pages in use.
        survivors.drain(..survivors.len() - 2);
        release_free_pages();
        let left_kib = anonymous_kib().unwrap().saturating_sub(before);
        assert!(left_kib < 8 << 10, "{left_kib} KiB with blocks of {size}");
        drop(wake);
        owner.join().unwrap();
    }
}
