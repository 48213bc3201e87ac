//! Runs several versions of Apache ZooKeeper on data directories that outlive the process.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use quorate_ports::reserve_port;
use quorate_tests::ensemble::copy_folder;
use quorate_tests::environment::isolated;
use quorate_tests::prerequisites::{ZOOKEEPER, require};
use quorate_tests::process::{Process, Signal};
use quorate_tests::server::{class_path, four_letter_word};
use quorate_tests::this_test::until;
use tempfile::TempDir;

/// Long enough for a JVM on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(2);

/// Names colon-separated jar directories, one for each additional version.
const MORE_VERSIONS: &str = "QUORATE_ZOOKEEPER_JARS";

/// One release.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    class_path: String,
    /// The major and minor version: (3, 4) for 3.4.14.
    pub(crate) release: (u32, u32),
}

impl Version {
    /// Returns Debian's version and those that the environment names.
    pub(crate) fn all() -> Vec<Self> {
        require(&[ZOOKEEPER]);
        let jars = ["zookeeper", "slf4j-simple", "netty-codec", "netty-resolver"];
        let mut versions = vec![Self {
            class_path: class_path(&jars),
            release: (3, 8),
        }];
        let folders = std::env::var(MORE_VERSIONS).unwrap_or_default();
        let folders = folders.split(':').filter(|folder| !folder.is_empty());
        versions.extend(folders.map(|folder| Self::of(Path::new(folder))));
        versions
    }

    fn of(folder: &Path) -> Self {
        let jar = fs::read_dir(folder)
            .unwrap_or_else(|error| panic!("{MORE_VERSIONS}: {}: {error}", folder.display()))
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .find_map(|name| {
                let mut numbers = name.strip_prefix("zookeeper-")?.split('.');
                let mut number = || numbers.next()?.parse().ok();
                Some((number()?, number()?))
            });
        Self {
            class_path: format!("{}/*", folder.display()),
            release: jar.unwrap_or_else(|| panic!("no ZooKeeper in {}", folder.display())),
        }
    }
}

/// The timeout of the tests' sessions, which send no pings: it outlasts every test, also on a slow machine.
pub(crate) const SESSION_MS: i32 = 600_000;

/// A server's directories, and its process while it runs.
pub(crate) struct Apache {
    pub(crate) version: Version,
    folder: TempDir,
    settings: String,
    running: Option<(Process, SocketAddr)>,
}

impl Apache {
    /// Creates a stopped server. `settings` are additional lines of `zoo.cfg`.
    pub(crate) fn new(version: &Version, settings: &str) -> Self {
        Self {
            version: version.clone(),
            folder: tempfile::tempdir().unwrap(),
            settings: settings.to_owned(),
            running: None,
        }
    }

    /// Returns the server's `dataDir`.
    pub(crate) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.running.as_ref().expect("it runs").1
    }

    pub(crate) fn start(&mut self) {
        let port = reserve_port();
        let text = format!(
            "tickTime=2000\ndataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n\
             maxClientCnxns=0\nadmin.enableServer=false\n4lw.commands.whitelist=*\n\
             extendedTypesEnabled=true\npreAllocSize=1024\nmaxSessionTimeout={SESSION_MS}\n{}",
            self.data().display(),
            self.settings
        );
        fs::write(self.folder.path().join("zoo.cfg"), text).unwrap();
        let mut command = isolated("java");
        command
            .args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx512m"])
            // Keep the container reaper from deleting znodes during a test.
            .arg("-Dznode.container.checkIntervalMs=3600000")
            // Only Debian's own JDK looks here, where Debian's Snappy has its native library.
            .arg(format!(
                "-Djava.library.path=/usr/lib/{}-linux-gnu/jni",
                std::env::consts::ARCH
            ))
            .args(["-cp", &self.version.class_path])
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg("zoo.cfg")
            .current_dir(self.folder.path());
        let log = self.folder.path().join("server.log");
        let mut process = Process::start("Apache ZooKeeper", command, &log).unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        until(|| {
            let srvr = four_letter_word(address, b"srvr");
            let tail = process.log_tail();
            assert!(process.exit_status().is_none(), "it ends:\n{tail}");
            match srvr.is_ok_and(|text| text.contains("\nMode: ")) {
                true => Ok(()),
                false => Err(tail),
            }
        });
        self.running = Some((process, address));
    }

    /// Stops the server with SIGTERM.
    pub(crate) fn stop(&mut self) {
        let (mut process, _) = self.running.take().expect("it runs");
        process.signal(Signal::TERM).unwrap();
        until(|| process.exit_status().ok_or("it does not end"));
    }

    /// Kills the server as soon as it starts writing another snapshot.
    pub(crate) fn kill_during_a_snapshot(&mut self) {
        let (mut process, _) = self.running.take().expect("it runs");
        // Version 3.4 writes its first snapshot late, and cannot restart without one.
        let known = self.snapshots().unwrap().max(1);
        let deadline = Instant::now() + LIMIT;
        while self.snapshots().unwrap() <= known {
            assert!(Instant::now() < deadline, "it writes no snapshot");
            thread::sleep(POLL);
        }
        process.kill();
    }

    /// Deletes the empty logs that a kill may leave, which prevent ZooKeeper from starting
    /// (ZOOKEEPER-2332).
    pub(crate) fn delete_empty_logs(&self) {
        for file in fs::read_dir(self.data().join("version-2")).unwrap() {
            let file = file.unwrap();
            let is_log = file.file_name().to_string_lossy().starts_with("log.");
            if is_log && file.metadata().unwrap().len() == 0 {
                fs::remove_file(file.path()).unwrap();
            }
        }
    }

    /// Counts the non-empty snapshots.
    fn snapshots(&self) -> io::Result<usize> {
        let files = fs::read_dir(self.data().join("version-2"))?.flatten();
        let snapshots = files.filter(|file| {
            let is_snapshot = file.file_name().to_string_lossy().starts_with("snapshot.");
            is_snapshot && file.metadata().is_ok_and(|file| file.len() > 0)
        });
        Ok(snapshots.count())
    }

    /// Creates another server with a copy of this one's data.
    pub(crate) fn copy(&self) -> Self {
        let copy = Self::new(&self.version, &self.settings);
        let (from, to) = (self.data().join("version-2"), copy.data().join("version-2"));
        copy_folder(&from, &to).unwrap();
        copy
    }
}
