//! Compares the admin HTTP commands with ZooKeeper's, so that scripts find the same keys in the
//! same places.
//!
//! Debian provides the jars of ZooKeeper 3.8 and its web server. To compare with 3.9, set
//! `QUORATE_ZOOKEEPER_JARS` as printed by `tests/compatibility/zookeeper_files/fetch-versions`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use quorate_tests::client::{Connection, EPHEMERAL, create, get_data};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::http::{self, Answer};
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::Process;
use quorate_tests::server::{Product, class_path};
use quorate_tests::this_test::until;
use serde_json::Value;
use tempfile::TempDir;

use crate::interop::REFERENCE;

const ADMIN_PORT: u16 = 8080;
const CLIENT_PORT: u16 = 2181;

/// The jars that ZooKeeper needs to serve HTTP.
const WEB: &[&str] = &[
    "jetty9-server",
    "jetty9-servlet",
    "jetty9-util",
    "jetty9-util-ajax",
    "jetty9-http",
    "jetty9-io",
    "jetty9-security",
    "jackson-core",
    "jackson-databind",
    "jackson-annotations",
    "servlet-api",
];

/// Commands whose response depends on the process and the machine. The metrics tests cover
/// `monitor`.
const OF_THE_PROCESS: [&str; 3] = ["environment", "system_properties", "monitor"];

/// Returns the class path of ZooKeeper 3.9, if its jars were fetched.
fn newer() -> Option<String> {
    let folders = std::env::var("QUORATE_ZOOKEEPER_JARS").ok()?;
    let has_it = |folder: &&str| {
        let files = fs::read_dir(folder).into_iter().flatten().flatten();
        let mut names = files.map(|file| file.file_name().to_string_lossy().into_owned());
        names.any(|name| name.starts_with("zookeeper-3.9"))
    };
    folders
        .split(':')
        .find(has_it)
        .map(|folder| format!("{folder}/*"))
}

fn apache(folder: &Path, address: SocketAddr) -> Process {
    let ip = address.ip();
    let text = format!(
        "dataDir={}\nclientPort={CLIENT_PORT}\nclientPortAddress={ip}\nadmin.serverAddress={ip}\n",
        folder.join("data").display()
    );
    fs::write(folder.join("zoo.cfg"), text).unwrap();
    let jars = ["zookeeper", "slf4j-simple", "netty-codec", "netty-resolver"];
    let zookeeper = newer().unwrap_or_else(|| class_path(&jars));
    let mut command = isolated("java");
    command
        .args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"])
        .arg(format!("{zookeeper}:{}", class_path(WEB)))
        .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
        .arg("zoo.cfg")
        .current_dir(folder);
    Process::start("Apache ZooKeeper", command, &folder.join("log")).unwrap()
}

/// Returns the structure of a response: its keys and the type of each value. Keys that are ids,
/// times or paths become `*`.
fn shape(value: &Value) -> Vec<String> {
    let below = |name: &str, value: &Value| {
        let lines = shape(value).into_iter();
        lines
            .map(|line| format!("{name}{line}"))
            .collect::<Vec<_>>()
    };
    let kind = match value {
        Value::Object(entries) => {
            let of_entry = |(key, value): (&String, &Value)| {
                let is_name = key.starts_with(|c: char| c.is_ascii_alphabetic());
                below(&format!(".{}", if is_name { key } else { "*" }), value)
            };
            return entries.iter().flat_map(of_entry).collect();
        }
        Value::Array(values) if !values.is_empty() => return below("[]", &values[0]),
        Value::Array(_) => "[]",
        Value::Null => " null",
        Value::Bool(_) => " bool",
        Value::Number(_) => " number",
        Value::String(_) => " text",
    };
    vec![kind.to_owned()]
}

/// Returns the command names that `/commands` lists.
fn commands(address: SocketAddr) -> Vec<String> {
    let page = http::get(address, "/commands").unwrap().body;
    let links = page.split("<a href=\"/commands/").skip(1);
    let names = links.filter_map(|link| link.split('"').next());
    names.map(str::to_owned).collect()
}

/// A session with an ephemeral znode and a watch.
fn client(address: SocketAddr) -> Connection {
    let mut client = until(|| Connection::open((address.ip(), CLIENT_PORT).into(), 20_000));
    assert_eq!(client.ask(&create("/mine", b"", EPHEMERAL)).code(), 0);
    assert_eq!(client.ask(&get_data("/mine", true)).code(), 0);
    client
}

#[test]
fn http_commands_match_zookeeper_names_keys_and_layout() {
    require(&[REFERENCE, Need::Jars(WEB)]);
    let folder = TempDir::new().unwrap();
    // The ensemble provides two addresses that no other test uses.
    let mut ensemble = Ensemble::new(Product::Quorate, 2, None).unwrap();
    let [ours, theirs] = [1, 2].map(|id| SocketAddr::from((ensemble.address(id).ip(), ADMIN_PORT)));
    ensemble.set_stranger(2, true);
    ensemble.set("admin.enableServer", "true");
    ensemble.set("admin.serverAddress", &ours.ip().to_string());
    let alone = [
        format!("clientPortAddress={}", ours.ip()),
        format!("clientPort={CLIENT_PORT}"),
    ];
    ensemble.set_lines(1, Some(alone.into()));
    let _apache = apache(folder.path(), theirs);
    ensemble.spawn(1).unwrap();
    // A JVM may take longer to start than a session lasts.
    let _clients = [client(theirs), client(ours)];

    let names = commands(theirs);
    assert!(names.len() > 20, "{names:?}");
    let known = commands(ours);
    for name in names {
        assert!(known.contains(&name), "{name} is missing");
        let command = format!("/commands/{name}");
        let [ours, theirs] = [ours, theirs].map(|address| http::get(address, &command).unwrap());
        assert_eq!(ours.status, theirs.status, "{name}");
        for head in [&ours.head, &theirs.head].map(|head| head.to_lowercase()) {
            assert!(head.contains("content-type: application/json"), "{head}");
        }
        if OF_THE_PROCESS.contains(&name.as_str()) {
            continue;
        }
        let parse = |answer: &Answer| shape(&serde_json::from_str(&answer.body).unwrap());
        let has = parse(&ours);
        for line in parse(&theirs) {
            // A list may currently be empty on one of the two servers.
            let is_there =
                |own: &String| *own == line || line.ends_with("[]") && own.starts_with(&line);
            let is_there = has.iter().any(is_there);
            assert!(
                is_there,
                "{name} lacks {line}:\n{}\n{}",
                ours.body, theirs.body
            );
        }
    }
    for name in ["ruok", "orst", "no_such", "crst"] {
        let command = format!("/commands/{name}");
        let [ours, theirs] = [ours, theirs].map(|address| http::get(address, &command).unwrap());
        assert_eq!(ours.body, theirs.body, "{name}");
    }
}
