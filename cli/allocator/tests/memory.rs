//! Freed memory returns to the system. Each test runs in a process of its own, because it measures the whole process.
#![cfg(target_os = "linux")]

use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

#[global_allocator]
static ALLOCATOR: quorate_allocator::MiMalloc = quorate_allocator::MiMalloc;

const MIB: u64 = 1024;

fn anonymous_kib() -> u64 {
    quorate_allocator::anonymous_kib().expect("Linux tells")
}

/// Runs the named test again in a new process, and fails unless it passes there. In that process, returns false.
fn has_run_in_own_process(test: &str) -> bool {
    const IS_ISOLATED: &str = "QUORATE_TEST_IS_ISOLATED";
    if std::env::var_os(IS_ISOLATED).is_some() {
        return false;
    }
    let output = Command::new(std::env::current_exe().expect("a path"))
        .arg(test)
        .env(IS_ISOLATED, "1")
        .output()
        .expect("the test starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let has_passed = output.status.success() && text.contains(" 1 passed");
    assert!(has_passed, "{output:?}");
    true
}

#[test]
fn what_another_thread_has_freed_goes_back_to_the_system() {
    if has_run_in_own_process("what_another_thread_has_freed") {
        return;
    }
    let before = anonymous_kib();
    let blocks: Vec<Vec<u8>> = (0..64 * MIB).map(|_| vec![1; 1024]).collect();
    assert!(
        anonymous_kib() > before + 48 * MIB,
        "memory that is touched counts"
    );
    thread::spawn(move || drop(blocks)).join().expect("it ends");
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        quorate_allocator::take_back();
        let left = anonymous_kib().saturating_sub(before);
        if left < 16 * MIB {
            return;
        }
        assert!(Instant::now() < deadline, "{left} KiB are left");
        thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_thread_that_has_become_idle_keeps_few_of_the_pages_that_another_empties() {
    if has_run_in_own_process("a_thread_that_has_become_idle") {
        return;
    }
    quorate_allocator::configure();
    let before = anonymous_kib();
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
        quorate_allocator::release_free_pages();
        let left_kib = anonymous_kib().saturating_sub(before);
        assert!(left_kib < 8 << 10, "{left_kib} KiB with blocks of {size}");
        drop(wake);
        owner.join().unwrap();
    }
}
