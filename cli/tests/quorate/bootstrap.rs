//! `quorate bootstrap`: with `db.autocreate=false`, an ensemble is created once, and only on request.

use std::fs;
use std::path::PathBuf;

use quorate_ports::reserve_port;
use tempfile::TempDir;

use crate::run::{quorate, quorate_with, said, text};
use crate::serve::Server;

/// The files of one server.
struct Node {
    config: PathBuf,
    data: PathBuf,
    url: String,
}

impl Node {
    fn new(folder: &TempDir, id: u8, lines: &str) -> Self {
        let data = folder.path().join(id.to_string());
        fs::create_dir_all(&data).expect("a directory");
        fs::write(data.join("myid"), id.to_string()).expect("a file");
        let (client_port, admin_port) = (reserve_port(), reserve_port());
        let settings = format!(
            "dataDir={}\nclientPort={client_port}\nclientPortAddress=127.0.0.1\nadmin.serverPort={admin_port}\n\
             tickTime=200\ninitLimit=100\nsyncLimit=20\npreAllocSize=1024\ndb.autocreate=false\n{lines}",
            data.display()
        );
        let config = folder.path().join(format!("{id}.cfg"));
        fs::write(&config, settings).expect("a file");
        let url = format!("http://127.0.0.1:{admin_port}");
        Self { config, data, url }
    }

    fn start(&self, flags: &[&str]) -> Server {
        Server::run(&[&["serve", text(&self.config)], flags].concat(), &[])
    }

    #[track_caller]
    fn bootstrap(&self, flags: &[&str], code: i32) {
        let arguments = [&["bootstrap", text(&self.config)], flags].concat();
        said(&quorate(&arguments), code);
    }

    #[track_caller]
    fn assert_start_is_refused(&self) {
        said(&quorate(&["serve", text(&self.config)]), 3);
    }

    fn marker(&self) -> PathBuf {
        self.data.join("initialize")
    }

    fn is_untouched(&self) -> bool {
        !self.marker().exists() && !self.data.join("identity").exists()
    }
}

fn folder() -> TempDir {
    TempDir::new().expect("a temporary directory")
}

fn lines(servers: u8) -> String {
    let line = |id| {
        format!(
            "server.{id}=127.0.0.1:{}:{}\n",
            reserve_port(),
            reserve_port()
        )
    };
    (1..=servers).map(line).collect()
}

fn three(folder: &TempDir) -> [Node; 3] {
    let lines = lines(3);
    [1, 2, 3].map(|id| Node::new(folder, id, &lines))
}

#[test]
fn a_marker_permits_one_start_and_is_not_written_beside_data() {
    let folder = folder();
    let node = Node::new(&folder, 1, "");
    node.assert_start_is_refused();
    node.bootstrap(&[], 0);
    let mut server = node.start(&[]);
    server.says("serving clients");
    assert!(!node.marker().exists());
    node.bootstrap(&[], 7);
    assert_eq!(server.end().code(), Some(0));
    node.bootstrap(&[], 7);
    node.bootstrap(&["--if-needed"], 0);
    assert!(!node.marker().exists());

    fs::remove_dir_all(&node.data).expect("it exists");
    node.assert_start_is_refused();
}

#[test]
fn data_of_zookeeper_count_as_data() {
    let folder = folder();
    let node = Node::new(&folder, 1, "");
    fs::create_dir(node.data.join("version-2")).expect("a directory");
    fs::write(node.data.join("version-2/snapshot.1f"), "x").expect("a file");
    node.bootstrap(&[], 7);
    assert!(node.is_untouched());
}

#[test]
fn a_marker_for_an_ensemble_does_not_permit_a_standalone_server() {
    let folder = folder();
    Node::new(&folder, 1, &lines(3)).bootstrap(&[], 0);
    Node::new(&folder, 1, "").assert_start_is_refused();
}

#[test]
fn markers_for_other_members_are_ignored_until_they_are_replaced() {
    let folder = folder();
    Node::new(&folder, 1, "").bootstrap(&[], 0);
    Node::new(&folder, 2, &lines(3)).bootstrap(&[], 0);
    let nodes = three(&folder);
    let mut servers = [&nodes[0], &nodes[1]].map(|node| node.start(&[]));
    for server in &mut servers {
        server.says("db.autocreate");
    }
    for node in &nodes[..2] {
        node.bootstrap(&[], 0);
    }
    for (server, node) in servers.iter_mut().zip(&nodes) {
        server.says("serving clients");
        assert!(!node.marker().exists());
    }
}

#[test]
fn a_marker_that_cannot_be_removed_stops_the_start() {
    let folder = folder();
    let node = Node::new(&folder, 1, "");
    node.bootstrap(&[], 0);
    node.start(&[]).says("serving clients");
    // Not even root can unlink a directory.
    fs::create_dir(node.marker()).expect("a directory");
    node.assert_start_is_refused();
}

#[test]
fn a_container_is_bootstrapped_by_its_variables() {
    let folder = folder();
    let data = folder.path().join("data");
    let servers = lines(1);
    let extra = format!(
        "db.autocreate=false standaloneEnabled=false clientPort={} clientPortAddress=127.0.0.1",
        reserve_port()
    );
    let variables = [
        ("ZOO_CONF_DIR", text(folder.path())),
        ("ZOO_DATA_DIR", text(&data)),
        ("ZOO_DATA_LOG_DIR", text(&data)),
        ("ZOO_ADMINSERVER_ENABLED", "false"),
        ("ZOO_MY_ID", "1"),
        ("ZOO_SERVERS", servers.as_str()),
        ("ZOO_CFG_EXTRA", extra.as_str()),
    ];
    said(&quorate_with(&["bootstrap", "--container"], &variables), 0);
    Server::run(&["container"], &variables).says("serving clients");
    said(&quorate_with(&["bootstrap", "--container"], &variables), 7);
}

#[test]
fn a_remote_bootstrap_requires_the_token_and_every_member_to_be_empty() {
    let folder = folder();
    let nodes = three(&folder);
    let [token, wrong, short] = ["token", "wrong", "short"].map(|name| folder.path().join(name));
    fs::write(&token, "0123456789abcdef\n").expect("a file");
    fs::write(&wrong, "0123456789abcdeg\n").expect("a file");
    fs::write(&short, "\n").expect("a file");
    let start = |node: &Node| node.start(&["--bootstrap-token-file", text(&token)]);
    let bootstrap = |token: &PathBuf, listed: &[usize], wait: &str, code: i32| {
        let mut arguments = vec!["bootstrap", "--token-file", text(token), "--wait", wait];
        arguments.extend(listed.iter().map(|index| nodes[*index].url.as_str()));
        said(&quorate(&arguments), code);
    };

    // A quorum of empty servers is not enough: the third may have data.
    let mut servers = vec![start(&nodes[0]), start(&nodes[1])];
    bootstrap(&token, &[0, 1], "60", 2);
    bootstrap(&token, &[0, 1, 1], "60", 2);
    bootstrap(&token, &[0, 1, 2], "0", 8);
    let without_token = nodes[2].start(&[]);
    bootstrap(&token, &[0, 1, 2], "60", 6);
    drop(without_token);
    servers.push(start(&nodes[2]));
    bootstrap(&wrong, &[0, 1, 2], "60", 9);
    bootstrap(&short, &[0, 1, 2], "60", 2);
    assert!(nodes.iter().all(Node::is_untouched));

    bootstrap(&token, &[0, 1, 2], "60", 0);
    for server in &mut servers {
        server.says("serving clients");
    }
    assert!(nodes.iter().all(|node| !node.marker().exists()));
    // Server 1 is now unreachable, but the data of the others settle the matter.
    drop(servers.remove(0));
    bootstrap(&token, &[0, 1, 2], "0", 7);
}
