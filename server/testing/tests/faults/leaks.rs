//! Nothing is left of an ensemble that is dropped.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use quorate_testing::Ensemble;

/// The open descriptors of this process: sockets, files.
fn open_files() -> usize {
    let open = fs::read_dir("/proc/self/fd").expect("a list");
    open.count()
}

fn threads() -> usize {
    let threads = fs::read_dir("/proc/self/task").expect("a list");
    threads.count()
}

/// The folders of ensembles in which this process has files open.
fn folders() -> BTreeSet<PathBuf> {
    let open = fs::read_dir("/proc/self/fd").expect("a list");
    let files = open.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let is_ours = |folder: &PathBuf| {
        let name = folder.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with("quorate-testing-"))
    };
    files
        .filter_map(|file| file.ancestors().map(PathBuf::from).find(is_ours))
        .collect()
}

/// The counts are those of a whole process, so the test runs again in one of its own.
#[test]
fn nothing_is_left_of_an_ensemble_that_is_dropped() {
    const IS_ISOLATED: &str = "QUORATE_TEST_IS_ISOLATED";
    if std::env::var_os(IS_ISOLATED).is_none() {
        let output = Command::new(std::env::current_exe().expect("a path"))
            .arg("leaks::nothing_is_left_of_an_ensemble_that_is_dropped")
            .env(IS_ISOLATED, "1")
            .output()
            .expect("the test starts");
        let text = String::from_utf8_lossy(&output.stdout);
        let has_passed = output.status.success() && text.contains(" 1 passed");
        return assert!(has_passed, "{output:?}");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let (files_before, threads_before) = (open_files(), threads());
    let (addresses, folders) = runtime.block_on(async {
        let ensemble = Ensemble::start(3).await.expect("it starts");
        // One of each: up, down, about to be something else.
        ensemble.server(1).stop().await.expect("it runs");
        ensemble.server(2).kill().await.expect("it runs");
        ensemble.server(2).start().await.expect("it starts");
        ensemble.server(3).hang(true);
        let _client = TcpStream::connect(ensemble.server(3).address()).expect("it listens");
        assert!(threads() > threads_before && open_files() > files_before);
        let addresses: Vec<_> = ensemble.servers().map(|server| server.address()).collect();
        (addresses, folders())
    });
    assert_eq!(folders.len(), 1);
    for folder in folders {
        assert!(!folder.exists(), "{}", folder.display());
    }
    // The kernel lists a thread for a moment after it was joined.
    let begun = std::time::Instant::now();
    while threads() != threads_before && begun.elapsed().as_secs() < 60 {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    assert_eq!(threads(), threads_before);
    assert_eq!(open_files(), files_before);
    for address in addresses {
        TcpStream::connect(address).expect_err("nobody listens");
    }
}
