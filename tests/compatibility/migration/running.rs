//! Checks that running clients keep their state while their servers are replaced.

use std::net::SocketAddr;

use quorate_tests::client::{
    Connection, EPHEMERAL, Session, create, delete, exists, get_data, set_data,
};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::process::Signal;
use quorate_tests::server::Product;
use quorate_tests::this_test::{number, say};
use quorate_tests::tree::{Tree, of_server};
use tempfile::TempDir;

use crate::migration::clients::Clients;
use crate::migration::require_zookeeper_and_clients;
use crate::migration::servers::{SESSION_MS, end_all, have, start_all, zookeeper};

/// The znodes that the client programs require.
const ZNODES: [&str; 10] = [
    "/cached",
    "/cached/znode",
    "/followed",
    "/followed/deleted",
    "/followed/set",
    "/held",
    "/locks",
    "/persistent",
    "/recursive",
    "/writes",
];

/// Persistent watches, each on the znode of the same name, and the events that they report when a
/// child is created and deleted and the data is then set.
const WATCHERS: [(&str, [&str; 3]); 2] = [
    (
        "persistent",
        [
            "NodeChildrenChanged /persistent",
            "NodeChildrenChanged /persistent",
            "NodeDataChanged /persistent",
        ],
    ),
    (
        "recursive",
        [
            "NodeCreated /recursive/child",
            "NodeDeleted /recursive/child",
            "NodeDataChanged /recursive",
        ],
    ),
];

/// The product that takes over in each turn, and the signal that stops its predecessor. Data
/// written in between carries over.
const TURNS: [(Product, Signal); 4] = [
    (Product::Quorate, Signal::TERM),
    (Product::ApacheZookeeper, Signal::TERM),
    (Product::Quorate, Signal::KILL),
    (Product::ApacheZookeeper, Signal::KILL),
];

#[test]
fn clients_keep_sessions_locks_and_watches_across_migration_and_rollback() {
    require_zookeeper_and_clients();
    let mut stage = Stage::new();
    let holds = stage.state();
    stage.changes_are_seen();
    let turns = number("QUORATE_SWITCHES").unwrap_or(5);
    let mut before = Product::ApacheZookeeper;
    for (product, end) in TURNS.into_iter().cycle().take(turns) {
        stage.replace((before, product), end);
        assert_eq!(stage.state(), holds, "{product:?} instead of {before:?}");
        stage.changes_are_seen();
        before = product;
    }
    stage.java.release();
    stage.kazoo.release();
}

pub(crate) struct Stage {
    // Declared first, so that the clients are dropped before the servers.
    pub(crate) java: Clients,
    pub(crate) kazoo: Clients,
    /// Disconnected sessions, with the last zxid that each client saw. Each owns a znode.
    absent: Vec<(Session, i64)>,
    pub(crate) ensemble: Ensemble,
    _folder: TempDir,
    /// The version of `/followed/set`.
    version: i32,
}

impl Stage {
    pub(crate) fn new() -> Self {
        let ensemble = zookeeper();
        let mut client = Connection::open(ensemble.address(1), SESSION_MS).unwrap();
        for path in ZNODES {
            assert_eq!(client.ask(&create(path, b"0", 0)).code(), 0, "{path}");
        }
        let folder = tempfile::tempdir().unwrap();
        let servers = ensemble.connect_string();
        let stage = Self {
            java: Clients::java(&servers, folder.path()),
            kazoo: Clients::kazoo(&servers, folder.path()),
            absent: Vec::new(),
            ensemble,
            _folder: folder,
            version: 0,
        };
        stage.java.ready();
        stage.kazoo.ready();
        stage
    }

    fn state(&self) -> Vec<String> {
        [self.java.state(), self.kazoo.state()].concat()
    }

    /// Checks that persistent watches report each change once and in order.
    fn changes_are_seen(&mut self) {
        let mut client = Connection::open(self.ensemble.address(2), SESSION_MS).unwrap();
        for (watcher, expected) in WATCHERS {
            let (path, child) = (format!("/{watcher}"), format!("/{watcher}/child"));
            let changes = [
                create(&child, b"", 0),
                delete(&child, -1),
                set_data(&path, b"1", -1),
            ];
            let done = client.ask_all(&changes);
            assert!(done.iter().all(|reply| reply.code() == 0));
            let expected = expected.map(|event| format!("{watcher} {event}"));
            self.java.wait_for_watch(&expected[2]);
            assert_eq!(self.java.take_watched(watcher), expected);
        }
    }

    /// Replaces the servers with `product` on the same data, while all clients write.
    fn replace(&mut self, (before, product): (Product, Product), end: Signal) {
        self.open_absent();
        self.java.begin_writes();
        self.kazoo.begin_writes();
        let mut tree = of_server(self.ensemble.address(3));
        self.set_followed(self.ensemble.address(1), &mut tree);
        end_all(&mut self.ensemble, end);
        // Watches must fire for changes made while their client was disconnected.
        let sleeps = end == Signal::TERM;
        if sleeps {
            self.java.program.freeze().unwrap();
        }
        start_all(&mut self.ensemble, before, product);
        have(&self.ensemble, &tree);
        let (created, deleted) = self.change_followed(&mut tree);
        if sleeps {
            self.java.program.thaw().unwrap();
        }
        self.followed_is_seen(created, deleted);
        self.absent_come_back();
        let gaps = [self.java.end_writes(), self.kazoo.end_writes()];
        let tree = of_server(self.ensemble.address(2));
        let unknown = [&self.java, &self.kazoo].map(|clients| clients.judge_writes(&tree));
        say(&format!(
            "{product:?} instead of {before:?}: without an answer for {gaps:?} (Java, kazoo); writes with an \
             unknown outcome so far, and how many of them were done: {unknown:?}"
        ));
    }

    fn set_followed(&mut self, server: SocketAddr, tree: &mut Tree) {
        let path = "/followed/set";
        self.version += 1;
        let data = self.version.to_string();
        let mut client = Connection::open(server, SESSION_MS).unwrap();
        let stat = client.ask(&set_data(path, data.as_bytes(), -1)).stat();
        let znode = tree.get_mut(path).unwrap();
        (znode.data, znode.stat) = (Some(data.into_bytes()), stat.unwrap());
    }

    /// Updates the watched znodes, creates one and deletes another. Returns the created and the
    /// deleted path.
    fn change_followed(&mut self, tree: &mut Tree) -> (&'static str, &'static str) {
        self.set_followed(self.ensemble.address(2), tree);
        let (one, other) = ("/followed/created", "/followed/deleted");
        let (new, old) = match tree.contains_key(one) {
            true => (other, one),
            false => (one, other),
        };
        let mut client = Connection::open(self.ensemble.address(3), SESSION_MS).unwrap();
        let data = self.version.to_string();
        let changes = [
            create(new, b"", 0),
            delete(old, -1),
            set_data("/cached/znode", data.as_bytes(), -1),
        ];
        let done = client.ask_all(&changes);
        assert!(done.iter().all(|reply| reply.code() == 0));
        (new, old)
    }

    fn followed_is_seen(&mut self, created: &str, deleted: &str) {
        let version = format!("/followed/set has version {}", self.version);
        let name = created.rsplit('/').next().unwrap();
        let children = format!("/followed has {name},set");
        for line in [
            &version,
            &children,
            &format!("{created} has version 0"),
            &format!("{deleted} is not there"),
            &format!("cache NODE_CHANGED /cached/znode {}", self.version),
        ] {
            self.java.wait_for_watch(line);
        }
        for line in [&version, &children] {
            self.kazoo.wait_for_watch(line);
        }
        for clients in [&mut self.java, &mut self.kazoo] {
            for watcher in ["/followed", created, deleted] {
                clients.take_watched(watcher);
            }
        }
    }

    /// Opens a session, creates an ephemeral znode and disconnects.
    fn open_absent(&mut self) {
        let path = format!("/held/absent-{}", self.absent.len());
        let mut client = Connection::open(self.ensemble.address(1), SESSION_MS).unwrap();
        assert_eq!(client.ask(&create(&path, b"", EPHEMERAL)).code(), 0);
        self.absent.push((client.session(), client.last_zxid));
    }

    /// Checks that sessions can be resumed, whichever product opened them.
    fn absent_come_back(&mut self) {
        for (number, (session, last_zxid)) in self.absent.iter_mut().enumerate() {
            let address = self.ensemble.address(3);
            let client = Connection::resume(address, session, *last_zxid).unwrap();
            let mut client = client.unwrap_or_else(|| panic!("session {number} is no more"));
            let path = format!("/held/absent-{number}");
            let stat = client.ask(&exists(&path, false)).stat().unwrap();
            assert_eq!(stat.ephemeral_owner, session.id.get(), "{path}");
            client.ask(&get_data(&path, false));
            *last_zxid = client.last_zxid;
        }
    }
}
