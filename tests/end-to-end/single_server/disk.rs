//! Disk failures at run time. The server exits with the storage exit code, or rejects writes while
//! the disk is full, and never loses an acknowledged write.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use quorate_protocol::Request;
use quorate_tests::client::{Connection, EPHEMERAL, create, get_data, set_data};
use quorate_tests::disk::{SmallDisk, damage};
use quorate_tests::ensemble::Launch;
use quorate_tests::environment::isolated;
use quorate_tests::loop_disk::{FileSystem, LoopDisk};
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::scene::Scene;
use quorate_tests::shim;
use quorate_tests::this_test::{assert_has, until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::single_server::harness::{EXIT_STORAGE, ID, Node, PATIENCE, SYSTEM_ERROR, say};

/// Small segments, so that faults also hit segment creation; no snapshots.
const SEGMENT: (&str, &str) = ("quorate.logSegmentBytes", "1048576");

/// Kills the server under load, and restarts it with the given wrapper or environment.
fn start_again_with(scene: &mut Scene, launch: Launch) {
    scene.kill(&[ID]);
    *scene.ensemble.launch(ID) = launch;
    scene.ensemble.spawn(ID).unwrap();
}

/// Runs clients until an injected error makes the server exit, and checks that a restart on a
/// healthy disk loses nothing. `when` uses strace's syntax.
fn fails_and_loses_nothing(call: &str, when: &str, what: &str) {
    require(&[Need::Strace]);
    Node::new().with(SEGMENT.0, SEGMENT.1).play(|scene| {
        scene.writes(200);
        // With `-D` the tracer is a grandchild, so the server keeps its pid and dies with the test.
        let strace = format!(
            "strace -D -f -qq -o strace.log -e trace={call} -e inject={call}:error=EIO:when={when}"
        );
        let wrapper = strace.split(' ').map(str::to_owned).collect();
        let launch = Launch {
            wrapper,
            ..Launch::default()
        };
        start_again_with(scene, launch);
        let status = scene.ensemble.wait_exit(ID).unwrap();
        let log = scene.ensemble.log(ID);
        assert_eq!(status.code(), Some(EXIT_STORAGE), "{status}\n{log}");
        let line = log.lines().rfind(|line| line.starts_with("quorate: "));
        let line = line.unwrap_or_else(|| panic!("{log}"));
        assert_has(line, what);
        assert_has(line, "os error 5");
        *scene.ensemble.launch(ID) = Launch::default();
        scene.recover();
    });
}

/// One failure is enough: after a failed fsync, the kernel may report the next one as successful
/// although the data is lost (Rebello et al., ATC 2020).
#[test]
#[ignore = "CI tier: needs strace"]
fn one_failed_fsync_ends_the_server_and_loses_nothing() {
    fails_and_loses_nothing("fdatasync", "40", "sync");
}

#[test]
#[ignore = "CI tier: needs strace"]
fn a_disk_that_fails_every_fsync_ends_the_server_and_loses_nothing() {
    fails_and_loses_nothing("fdatasync", "25+", "sync");
}

#[test]
#[ignore = "CI tier: needs strace"]
fn a_failed_write_ends_the_server_and_loses_nothing() {
    fails_and_loses_nothing("pwrite64", "50", "write");
}

/// A sync hangs for several session timeouts. No session expires, and only writes wait.
#[test]
#[ignore = "CI tier: needs strace"]
fn a_slow_disk_delays_writes_and_nothing_else() {
    require(&[Need::Strace]);
    let node = Node::new().with(SEGMENT.0, SEGMENT.1).started();
    node.connect().ask(&create("/slow", b"", 0));
    let mut writer = node.connect_for(60_000);
    let mut idle = node.connect_for(1_600);
    let hang = node.0.spoil_syncs(ID, "delay_enter=600000000").unwrap();
    writer.send(&set_data("/slow", b"x", -1)).unwrap();
    // A read that waited for the disk would hang too.
    for _ in 0..100 {
        assert_eq!(idle.ask(&Request::Ping).code(), 0);
        let read = idle.ask(&get_data("/slow", false));
        assert_eq!(read.stat().unwrap().version, 0, "the disk was not slow");
        thread::sleep(Duration::from_millis(50));
    }
    drop(hang);
    assert_eq!(writer.reply().code(), 0);
    assert_eq!(idle.ask(&set_data("/slow", b"y", 1)).code(), 0);
}

#[test]
fn short_and_interrupted_writes_are_continued() {
    let mut node = Node::new().with_busy_storage();
    let shim = node.shim();
    node.launch().variables = shim::variables(&shim, "SHIM_SHORT", "1");
    node.play(|scene| {
        for _ in 0..2 {
            scene.writes(1_500);
            scene.kill(&[ID]);
            scene.recover();
        }
    });
}

/// The server dies in the middle of a write, with only some of its sectors written.
#[test]
fn torn_write_is_truncated_without_data_loss() {
    let node = Node::new().with_busy_storage();
    let shim = node.shim();
    let tally = node.play(|scene| {
        for _ in 0..8 {
            // Startup and session resumption also write, and more so on a slow machine, where the
            // log goes idle in between.
            let writes = scene.rng.random_range(60..250).to_string();
            let variables = shim::variables(&shim, "SHIM_TORN", &writes);
            let launch = Launch {
                variables,
                ..Launch::default()
            };
            start_again_with(scene, launch);
            let status = scene.ensemble.wait_exit(ID).unwrap();
            assert_eq!(status.signal(), Some(9), "{status}");
            *scene.ensemble.launch(ID) = Launch::default();
            scene.recover();
        }
        let torn = scene.ensemble.log(ID).matches("incomplete write").count();
        say(&format!("{torn} of 8 were torn in the log"));
        assert!(torn > 0, "nothing was torn");
    });
    assert!(tally.unknown > 0, "nothing was under way: {tally:?}");
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_full_disk_refuses_writes_serves_the_rest_and_recovers_when_space_returns() {
    fills_up(Node::new().with(SEGMENT.0, SEGMENT.1));
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_full_disk_at_the_time_of_a_snapshot_does_no_more_harm() {
    fills_up(Node::new().with_busy_storage().with("snapCount", "60"));
}

/// Lets the data fill a disk, as the files of another program would.
const UNLIMITED: (&str, &str) = ("quorate.capacityBytes", "1099511627776");

fn fills_up(node: Node) {
    let mut node = node.with(UNLIMITED.0, UNLIMITED.1);
    let disk = SmallDisk::mount(16);
    disk.take(6).unwrap();
    node.set_data_dir(&disk.folder().join("data"));
    node.start();
    let mut client = node.connect_for(3_000);
    let mut idle = node.connect_for(3_000);
    client.ask(&create("/d", b"", 0));
    idle.ask(&create("/idle", b"", EPHEMERAL));

    // A znode for each write, so that snapshots grow as well as the log.
    let mut written = Written::default();
    while written.create_next(&mut client) == 0 {
        assert!(written.outcomes.len() < 2_000, "the disk does not fill up");
        idle.ask(&Request::Ping);
    }
    say(&format!("full after {} writes", written.outcomes.len()));

    // For longer than the session timeout, reads and pings are served and no session expires. A
    // snapshot may free log space, so an occasional write may succeed.
    let begun = Instant::now();
    let mut refused = 0;
    while begun.elapsed() < Duration::from_millis(4_500) {
        let reply = client.ask(&get_data("/d/n0", false));
        assert_eq!(reply.data(), Some(&value(0)[..]));
        if written.create_next(&mut client) == SYSTEM_ERROR {
            refused += 1;
        }
        idle.ask(&Request::Ping);
        assert_eq!(idle.ask(&get_data("/idle", false)).code(), 0);
        thread::sleep(Duration::from_millis(50));
    }
    assert!(refused > 0, "the disk was not full");
    assert!(!node.has_ended(), "{}", node.log());

    disk.free().unwrap();
    until(|| {
        idle.ask(&Request::Ping);
        match written.create_next(&mut client) {
            0 => Ok(()),
            _ => Err(node.log()),
        }
    });
    let alive = idle.ask(&get_data("/idle", false));
    assert_eq!(alive.code(), 0, "the session is alive");
    node.kill();
    node.start();
    let mut client = node.resume(&client).expect("the session is alive");
    written.check(&mut client);
    // The disk is dropped first, so stop the server now.
    node.kill();
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_server_with_a_full_disk_stops_in_order_and_starts_again() {
    let mut node = Node::new()
        .with(SEGMENT.0, SEGMENT.1)
        .with(UNLIMITED.0, UNLIMITED.1);
    let disk = SmallDisk::mount(8);
    node.set_data_dir(&disk.folder().join("data"));
    node.start();
    let mut client = node.connect();
    client.ask(&create("/d", b"", 0));
    let mut written = Written::default();
    while written.create_next(&mut client) == 0 {}
    disk.fill().unwrap();
    for killed in [false, true, false] {
        let session = client.session();
        match killed {
            true => node.kill(),
            false => node.stop(PATIENCE),
        }
        node.start();
        // Resuming needs a log entry, for which there may be no space.
        if let Ok(Some(resumed)) = Connection::resume(node.address(), &session, 0) {
            client = resumed;
        }
        assert_has(&node.word("srvr"), "Mode: ");
    }
    disk.free().unwrap();
    node.kill();
    // Add space for one more segment, which the server must claim on its own.
    drop(client);
    disk.resize(16).unwrap();
    node.start();
    let mut client = until(|| Connection::open(node.address(), 5_000));
    until(|| match written.create_next(&mut client) {
        0 => Ok(()),
        _ => Err(node.log()),
    });
    written.check(&mut client);
    // The disk is dropped first, so stop the server now.
    node.kill();
}

/// Three snapshots and their logs never fit, but one does, with its log and its successor.
#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn incompressible_data_that_does_not_grow_never_fills_a_disk_of_five_times_its_size() {
    const ZNODES: usize = 500;
    let mut node = Node::new()
        .with(SEGMENT.0, SEGMENT.1)
        .with(UNLIMITED.0, UNLIMITED.1);
    let disk = SmallDisk::mount(50);
    node.set_data_dir(&disk.folder().join("data"));
    node.start();
    let mut client = node.connect_for(60_000);
    for number in 0..ZNODES * 10 {
        let (path, value) = (format!("/n{}", number % ZNODES), value(number));
        let request = match number < ZNODES {
            true => create(&path, &value, 0),
            false => set_data(&path, &value, -1),
        };
        // At full speed, the log can outrun the snapshot that replaces it.
        until(|| match client.ask(&request).code() {
            0 => Ok(()),
            _ => Err(node.log()),
        });
    }
    assert_has(&node.word("peer"), "autopurge.snapRetainCount");
    node.kill();
    node.start();
    let last = node.connect().ask(&get_data("/n0", false));
    assert_eq!(last.data(), Some(&value(ZNODES * 9)[..]));
    // The disk is dropped first, so stop the server now.
    node.kill();
}

/// The snapshots in a directory, the oldest first.
fn snapshots(data: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(data).unwrap().map(|it| it.unwrap().path());
    let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|it| it == "snap");
    let mut snapshots: Vec<_> = files.filter(is_snapshot).collect();
    snapshots.sort();
    snapshots
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn older_snapshots_are_not_given_up_for_one_that_was_damaged_after_it_was_written() {
    let mut node = Node::new().with(SEGMENT.0, SEGMENT.1);
    node = node.with("snapCount", "100");
    let disk = SmallDisk::mount(64);
    let data = disk.folder().join("data");
    node.set_data_dir(&data);
    node.start();
    let mut client = node.connect_for(60_000);
    client.ask(&create("/x", b"", 0));
    // The server requires space for their full size, although they compress well in a snapshot.
    for number in 0..8 {
        client.ask(&create(&format!("/n{number}"), &vec![7; 1_000_000], 0));
    }
    for number in 0..350 {
        assert_eq!(client.ask(&set_data("/x", &value(number), -1)).code(), 0);
    }
    // A restart verifies the newest snapshot, and leaves none in progress.
    node.kill();
    node.start();
    let newest = snapshots(&data).pop().unwrap();
    damage(&newest).unwrap();
    let free = rustix::fs::statvfs(&data).unwrap();
    let free_mib = usize::try_from((free.f_bavail * free.f_frsize) >> 20).unwrap();
    disk.take(free_mib - 1).unwrap();
    // The damaged snapshot is either replaced or the only one left.
    until(|| match &snapshots(&data)[..] {
        [_, .., last] if *last == newest => Err(node.log()),
        _ => Ok(()),
    });
    node.kill();
    node.start();
    let last = node.connect().ask(&get_data("/x", false));
    assert_eq!(last.data(), Some(&value(349)[..]));
    // The disk is dropped first, so stop the server now.
    node.kill();
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_damaged_snapshot_whose_replacement_does_not_fit_beside_it_does_not_stop_writes() {
    let mut node = Node::new().with(SEGMENT.0, SEGMENT.1);
    node = node.with("snapCount", "100");
    let disk = SmallDisk::mount(64);
    let data = disk.folder().join("data");
    node.set_data_dir(&data);
    node.start();
    let mut client = node.connect_for(60_000);
    for number in 0..200 {
        let created = client.ask(&create(&format!("/n{number}"), &value(number), 0));
        assert_eq!(created.code(), 0);
    }
    let mut overwrite = |number| client.ask(&set_data("/n0", &value(number), -1)).code();
    for number in 0..350 {
        assert_eq!(overwrite(number), 0);
    }
    // A restart verifies the newest snapshot, and leaves none in progress.
    node.kill();
    node.start();
    let mut client = node.connect_for(60_000);
    damage(&snapshots(&data).pop().unwrap()).unwrap();
    let free = rustix::fs::statvfs(&data).unwrap();
    let free_mib = usize::try_from((free.f_bavail * free.f_frsize) >> 20).unwrap();
    disk.take(free_mib - 1).unwrap();
    // Several times the free space.
    for number in 0..300 {
        until(
            || match client.ask(&set_data("/n0", &value(number), -1)).code() {
                0 => Ok(()),
                _ => Err(node.log()),
            },
        );
    }
    node.kill();
    node.start();
    let last = node.connect().ask(&get_data("/n0", false));
    assert_eq!(last.data(), Some(&value(299)[..]));
    // The disk is dropped first, so stop the server now.
    node.kill();
}

/// Otherwise the log is purged before the archive has it.
#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn an_archive_on_another_disk_does_not_wait_for_its_interval_while_the_data_disk_is_nearly_full() {
    let mut node = Node::new().with(SEGMENT.0, SEGMENT.1);
    let archive = node.folder().join("archive");
    fs::create_dir(&archive).unwrap();
    node = node.with("quorate.archiveDir", archive.to_str().unwrap());
    node = node.with("quorate.archiveIntervalMs", "3600000");
    let disk = SmallDisk::mount(9);
    node.set_data_dir(&disk.folder().join("data"));
    node.start();
    let mut client = node.connect_for(60_000);
    client.ask(&create("/x", b"", 0));
    let first = until(|| newest_chunk(&archive).ok_or("nothing is archived"));
    until(|| {
        assert_eq!(client.ask(&set_data("/x", &value(0), -1)).code(), 0);
        match newest_chunk(&archive).as_ref() > Some(&first) {
            true => Ok(()),
            false => Err(node.log()),
        }
    });
    // The disk is dropped first, so stop the server now.
    node.kill();
}

fn newest_chunk(archive: &Path) -> Option<PathBuf> {
    let list = |directory: &Path| {
        fs::read_dir(directory)
            .unwrap()
            .map(|it| it.unwrap().path())
    };
    let files = list(archive).flat_map(|ensemble| list(&ensemble));
    files
        .filter(|path| path.extension().is_some_and(|it| it == "chunk"))
        .max()
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn history_and_an_archive_on_the_data_disk_shrink_oldest_first_and_no_write_fails() {
    for key in ["quorate.historyHours", "quorate.archiveDir"] {
        let disk = SmallDisk::mount(48);
        let (data, archive) = (disk.folder().join("data"), disk.folder().join("archive"));
        fs::create_dir(&archive).unwrap();
        let node = Node::new().with(SEGMENT.0, SEGMENT.1);
        let node = node.with("quorate.snapshotLogBytes", "1000000");
        let (mut node, source) = match key {
            "quorate.historyHours" => (node.with(key, "24"), &data),
            _ => {
                let node = node.with("quorate.archiveIntervalMs", "100");
                (node.with(key, archive.to_str().unwrap()), &archive)
            }
        };
        node.set_data_dir(&data);
        node.start();
        let mut client = node.connect_for(60_000);
        client.ask(&create("/x", b"", 0));
        let (mut random, mut bytes) = (StdRng::seed_from_u64(1), vec![0; 50_000]);
        let mut write = |_| {
            random.fill(&mut bytes[..]);
            let reply = client.ask(&set_data("/x", &bytes, -1));
            assert_eq!(reply.code(), 0, "{}", node.log());
            reply.stat().unwrap().mzxid.0
        };
        // 75 MB, of which the last 10 must be left.
        let mut zxids: Vec<i64> = (0..1_200).map(&mut write).collect();
        // At full speed, the server can purge its log before the archiver has read it.
        while zxids.len() < 1_500 {
            let before = newest_chunk(&archive);
            zxids.extend((0..10).map(&mut write));
            until(
                || match *source != archive || newest_chunk(&archive) > before {
                    true => Ok(()),
                    false => Err(node.log()),
                },
            );
        }
        let export = |zxid: i64| {
            let mut export = isolated(node.command().get_program());
            export.arg("export").arg(source);
            export.args(["--format", "jsonl", "--before", &zxid.to_string()]);
            export.output().unwrap().status.code()
        };
        until(|| match (export(zxids[0]), export(zxids[1_300])) {
            (Some(6), Some(0)) => Ok(()),
            codes => Err(format!("{key}: {codes:?}\n{}", node.log())),
        });
        assert_has(&node.word("peer"), "warning\t");
        node.kill();
    }
}

/// On such a file system a zeroed segment reserves no space, because every write takes new blocks.
#[test]
#[ignore = "CI tier: needs root, loop devices and btrfs"]
fn a_full_disk_that_copies_on_write_does_not_end_the_server() {
    let mut node = Node::new().with(SEGMENT.0, SEGMENT.1);
    let folder = node.folder().join("disk");
    let disk = LoopDisk::mount(FileSystem::Btrfs, 160, &folder, Path::new("")).unwrap();
    node.set_data_dir(&disk.folder().join("data"));
    node.start();
    let mut client = node.connect();
    client.ask(&create("/d", b"", 0));
    let kept_back = disk.folder().join("data/snapshot-reserve.snap.tmp");
    until(|| match fs::metadata(&kept_back) {
        Ok(found) if found.len() == 1 << 20 => Ok(()),
        found => Err(format!("{found:?}")),
    });
    disk.fill().unwrap();
    let mut written = Written::default();
    while written.create_next(&mut client) == 0 {}
    assert!(!kept_back.exists());
    // Enough of the released reserve is left for a clean shutdown and a restart.
    node.stop(PATIENCE);
    node.start();

    disk.free().unwrap();
    let mut client = until(|| Connection::open(node.address(), 5_000));
    until(|| match written.create_next(&mut client) {
        0 => Ok(()),
        _ => Err(node.log()),
    });
    written.check(&mut client);
    // The disk is dropped first, so stop the server now.
    node.kill();
}

/// The result code of each write, by number.
#[derive(Debug, Default)]
struct Written {
    outcomes: Vec<i32>,
}

impl Written {
    fn create_next(&mut self, client: &mut Connection) -> i32 {
        let number = self.outcomes.len();
        let request = create(&format!("/d/n{number}"), &value(number), 0);
        let code = client.ask(&request).code();
        assert!(code == 0 || code == SYSTEM_ERROR, "write {number}: {code}");
        self.outcomes.push(code);
        code
    }

    /// Asserts that every acknowledged write exists, and that no rejected one does.
    fn check(&self, client: &mut Connection) {
        for (number, code) in self.outcomes.iter().enumerate() {
            let reply = client.ask(&get_data(&format!("/d/n{number}"), false));
            assert_eq!(reply.code() == 0, *code == 0, "write {number}");
            if *code == 0 {
                assert_eq!(reply.data(), Some(&value(number)[..]), "write {number}");
            }
        }
    }
}

/// 20 KiB that do not compress and differ from write to write.
fn value(number: usize) -> Vec<u8> {
    let mut bytes = vec![0; 20 << 10];
    StdRng::seed_from_u64(number as u64).fill(&mut bytes[..]);
    bytes
}
