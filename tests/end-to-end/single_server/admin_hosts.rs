//! The admin port checks the `Host` header, and still answers probes and scrapers under any name.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use quorate_tests::client::{EPHEMERAL, SEQUENTIAL, create};
use quorate_tests::this_test::until;

use crate::single_server::harness::Node;

/// Returns the status and the whole response.
fn get(address: SocketAddr, host: &str, path: &str) -> (u16, String) {
    let mut stream = until(|| TcpStream::connect(address));
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    (text.split(' ').nth(1).unwrap().parse().unwrap(), text)
}

#[test]
fn an_unknown_host_name_gets_only_probes_and_metrics_without_paths() {
    let node = Node::new().with("admin.enableServer", "true");
    let admin = SocketAddr::new(node.address().ip(), 8080);
    let node = node.with("admin.serverAddress", &admin.ip().to_string());
    let (_node, mut client) = node.with("admin.allowedHosts", "known.example").connected();
    client.ask(&create("/secret", b"", 0));
    let contender = create("/secret/lock-", b"", EPHEMERAL | SEQUENTIAL);
    client.ask_all(&[contender.clone(), contender]);
    for host in [
        &admin.to_string(),
        "known.example:8080",
        "zk.ns.svc.cluster.local",
    ] {
        until(|| match get(admin, host, "/metrics") {
            (_, page) if page.contains("/secret") => Ok(()),
            (_, page) => Err(page),
        });
        for path in ["/commands/dump", "/console/"] {
            assert_eq!(get(admin, host, path).0, 200, "{host}{path}");
        }
    }
    for path in [
        "/commands",
        "/commands/dump",
        "/commands/stat_reset",
        "/console/",
        "/bootstrap",
    ] {
        assert_eq!(get(admin, "unknown.example", path).0, 403, "{path}");
    }
    for path in [
        "/livez",
        "/ready",
        "/readyz",
        "/metrics",
        "/commands/ruok",
        "/commands/monitor",
    ] {
        let (status, text) = get(admin, "unknown.example", path);
        assert_eq!((status, text.contains("/secret")), (200, false), "{path}");
    }
}
