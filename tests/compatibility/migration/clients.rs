//! Drives the client programs that hold locks, set watches and write. `java/Holders.java` documents
//! their commands and output.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use quorate_tests::program::{Input, Program, java_program, python_program};
use quorate_tests::tree::{Tree, Znode};

use crate::migration::JARS;

/// Far more than any step takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(90);

/// All clients of one language.
pub(crate) struct Clients {
    pub(crate) program: Program,
    language: &'static str,
    state: (Input, Receiver<String>),
    watches: Receiver<String>,
    /// Watch output that has been received but not yet taken.
    watched: Vec<String>,
    writes: (Input, Receiver<String>),
    written: Written,
}

/// The write outcomes that a writer has reported since it started.
#[derive(Default)]
struct Written {
    /// The path of each marker.
    created: BTreeMap<u64, String>,
    counted: BTreeSet<u64>,
    /// Writes with an unknown outcome.
    perhaps_created: BTreeSet<u64>,
    perhaps_counted: BTreeSet<u64>,
}

impl Clients {
    /// Starts the clients that use Curator and ZooKeeper's own library.
    pub(crate) fn java(servers: &str, folder: &Path) -> Self {
        let command = java_program("migration", JARS, "Holders");
        Self::start("java", command, servers, folder)
    }

    pub(crate) fn kazoo(servers: &str, folder: &Path) -> Self {
        let command = python_program("migration", "holders.py");
        Self::start("kazoo", command, servers, folder)
    }

    fn start(language: &'static str, command: Command, servers: &str, folder: &Path) -> Self {
        let program = Program::start(command, servers, &folder.join(language));
        let channel = |name| (program.input(name), program.listen(name));
        Self {
            language,
            state: channel("state"),
            watches: program.listen("watch"),
            watched: Vec::new(),
            writes: channel("write"),
            written: Written::default(),
            program,
        }
    }

    /// Waits until all clients have acquired their locks and watches.
    pub(crate) fn ready(&self) {
        assert_eq!(self.next(&self.state.1), "ready");
    }

    fn next(&self, from: &Receiver<String>) -> String {
        let line = from.recv_timeout(LIMIT);
        line.unwrap_or_else(|error| panic!("{}: {error}", self.language))
    }

    /// Returns the sessions and what they hold, once all are connected.
    pub(crate) fn state(&self) -> Vec<String> {
        self.state.0.tell("show");
        let lines = std::iter::from_fn(|| Some(self.next(&self.state.1)));
        lines
            .take_while(|line| line != ".")
            .inspect(|line| assert!(!line.starts_with("failed"), "{}: {line}", self.language))
            .collect()
    }

    /// Makes the holders release their locks, so that the waiters acquire them.
    pub(crate) fn release(&self) {
        self.state.0.tell("release");
        assert_eq!(self.next(&self.state.1), "released", "{}", self.language);
    }

    /// Waits until a watch has reported `line`.
    pub(crate) fn wait_for_watch(&mut self, line: &str) {
        let begun = Instant::now();
        while !self.watched.iter().any(|said| said == line) {
            let left = LIMIT.saturating_sub(begun.elapsed());
            match self.watches.recv_timeout(left) {
                Ok(said) => self.watched.push(said),
                Err(error) => panic!("{error}, and no {line:?} in {:?}", self.watched),
            }
        }
    }

    /// Removes and returns the lines received from `watcher` since the last call.
    pub(crate) fn take_watched(&mut self, watcher: &str) -> Vec<String> {
        let said = |line: &mut String| line.split(' ').next() == Some(watcher);
        self.watched.extract_if(.., said).collect()
    }

    /// Starts the writer and waits until some writes are acknowledged.
    pub(crate) fn begin_writes(&mut self) {
        const SOME: usize = 20;
        self.writes.0.tell("begin");
        let known = self.written.counted.len();
        while self.written.counted.len() < known + SOME {
            let line = self.next(&self.writes.1);
            self.written.note(&line);
        }
    }

    /// Stops the writer and returns its longest wait for a response.
    pub(crate) fn end_writes(&mut self) -> Duration {
        self.writes.0.tell("end");
        loop {
            let line = self.next(&self.writes.1);
            if let Some(ms) = line.strip_prefix("ended ") {
                return Duration::from_millis(ms.parse().unwrap());
            }
            self.written.note(&line);
        }
    }

    /// Asserts that `tree` matches the writer's acknowledged writes. Returns how many writes had an
    /// unknown outcome, and how many of those were applied.
    pub(crate) fn judge_writes(&self, tree: &Tree) -> (usize, usize) {
        let (language, written) = (self.language, &self.written);
        let root = format!("/writes/{language}");
        let below = format!("{root}/");
        let number = |znode: &Znode| {
            let data = znode.data.as_deref().unwrap_or_default();
            String::from_utf8_lossy(data).parse::<u64>().unwrap()
        };
        let mut done = 0;
        let mut missing = written.created.clone();
        let mut found = BTreeSet::new();
        for (path, znode) in tree.iter().filter(|(path, _)| path.starts_with(&below)) {
            let marker = number(znode);
            let is_new = found.insert(marker);
            assert!(is_new, "{path}: create {marker} was done twice");
            match missing.remove(&marker) {
                Some(told) => assert_eq!(&told, path, "create {marker}"),
                None if written.perhaps_created.contains(&marker) => done += 1,
                None => panic!("{path}: nobody has asked for it"),
            }
        }
        assert!(missing.is_empty(), "{language}: lost {missing:?}");

        let znode = &tree[&root];
        let value = number(znode);
        let version = u64::try_from(znode.stat.version).unwrap();
        assert_eq!(version, value, "{root}");
        for step in (1..=value).filter(|step| !written.counted.contains(step)) {
            let is_known = written.perhaps_counted.contains(&step);
            assert!(is_known, "{root}: who has set {step}?");
            done += 1;
        }
        let lost = written.counted.range(value + 1..).next();
        assert_eq!(lost, None, "{root} is {value}");
        let unknown = written.perhaps_created.len() + written.perhaps_counted.len();
        (unknown, done)
    }
}

impl Written {
    fn note(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |word: &str| word.parse::<u64>().unwrap();
        let is_new = match words[..] {
            ["created", marker, path] => {
                let before = self.created.insert(number(marker), path.to_owned());
                before.is_none()
            }
            ["set", value] => self.counted.insert(number(value)),
            ["unknown", "create", marker] => self.perhaps_created.insert(number(marker)),
            // The writer may retry the same value.
            ["unknown", "set", value] => {
                self.perhaps_counted.insert(number(value));
                true
            }
            _ => false,
        };
        assert!(is_new, "a writer says {line:?}");
    }
}
