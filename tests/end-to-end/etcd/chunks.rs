//! How the JSON gateway divides a watch into HTTP chunks.
//!
//! etcd3gw parses each chunk as one JSON document, and its watch stops silently at any other chunk.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use quorate_client::TlsOptions;
use quorate_tests::certificates::Authority;
use quorate_tests::etcd::{Gateway, base64, ensemble, list, started};
use quorate_tests::this_test::until;
use serde_json::{Value, json};
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

use super::large::{GROWTH_BYTES_MAX, peak_bytes};

/// The chunked response to one call.
struct Chunks<S>(BufReader<S>);

impl<S: Read + Write> Chunks<S> {
    fn post(mut stream: S, call: &str, body: &Value) -> Self {
        let body = body.to_string();
        let length = body.len();
        let request = format!(
            "POST /v3/{call} HTTP/1.1\r\nHost: test\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        stream.flush().unwrap();
        let mut stream = BufReader::new(stream);
        let mut head = stream.by_ref().lines().map(Result::unwrap);
        assert_eq!(head.next().unwrap(), "HTTP/1.1 200 OK");
        assert!(head.any(|line| line.is_empty()));
        Self(stream)
    }

    fn watch(stream: S, request: &Value) -> Self {
        let mut chunks = Self::post(stream, "watch", &json!({ "create_request": request }));
        assert_eq!(chunks.next_result()["created"], true);
        chunks
    }

    fn next_result(&mut self) -> Value {
        let mut size = String::new();
        self.0.read_line(&mut size).unwrap();
        // A line break follows the data.
        let mut chunk = vec![0; usize::from_str_radix(size.trim(), 16).unwrap() + 2];
        self.0.read_exact(&mut chunk).unwrap();
        serde_json::from_slice::<Value>(&chunk).unwrap()["result"].take()
    }
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = until(|| TcpStream::connect(address));
    let timeout = Some(Duration::from_secs(60));
    stream.set_read_timeout(timeout).unwrap();
    stream
}

#[test]
fn each_response_of_a_watch_is_one_http_chunk() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let first = one.put("key", "small");
    let request = json!({ "key": base64("key"), "start_revision": first });
    let mut watch = Chunks::watch(connect(one.address), &request);
    let mut next_value = || watch.next_result()["events"][0]["kv"]["value"].take();
    assert_eq!(next_value(), base64("small"));
    let large = "x".repeat(1_000_000);
    one.put("key", &large);
    assert_eq!(next_value(), base64(large));
}

#[test]
fn a_small_budget_shrinks_the_batches_of_a_watch_instead_of_splitting_them() {
    const PUTS: usize = 120;
    let ensemble = started(ensemble(1).with("quorate.memoryBudgetBytes", "8388608"));
    let one = Gateway::of(&ensemble, 1);
    let value = "x".repeat(10_000);
    for _ in 0..PUTS {
        one.put("key", &value);
    }
    let request = json!({ "key": base64("key"), "start_revision": 1 });
    let (mut watch, mut events) = (Chunks::watch(connect(one.address), &request), 0);
    while events < PUTS {
        events += list(&watch.next_result()["events"]).len();
    }
    assert_eq!(events, PUTS);
}

#[test]
fn a_tls_connection_keeps_no_copy_of_a_chunk_that_it_has_sent() {
    let mut ensemble = ensemble(1).with("etcd.tls", "true");
    let (address, folder) = (Gateway::of(&ensemble, 1).address, ensemble.folder(1));
    let (authority, own) = (Authority::new(&folder, "ca"), folder.join("own.pem"));
    authority.issue("own", &[&address.ip().to_string()], &own);
    ensemble.set("ssl.keyStore.location", "own.pem");
    ensemble.set("ssl.trustStore.location", "ca.pem");
    ensemble.start().unwrap();
    let options = TlsOptions::from_files(authority.certificate()).client_files(&own, &own);
    let (config, _) = options.build().unwrap().for_rustls();
    let connect_tls = || {
        let session = ClientConnection::new(config.clone(), address.ip().into()).unwrap();
        StreamOwned::new(session, connect(address))
    };
    // The etcd API becomes available after the ZooKeeper port.
    until(|| {
        let (mut stream, mut status) = (connect_tls(), String::new());
        stream.write_all(b"GET /health HTTP/1.1\r\nHost: test\r\n\r\n")?;
        stream.flush()?;
        BufReader::new(stream).read_line(&mut status)?;
        match status.starts_with("HTTP/1.1 200") {
            true => Ok(()),
            false => Err(std::io::Error::other(status)),
        }
    });
    let value = base64("x".repeat(1_000_000));
    let put = json!({ "key": base64("key"), "value": value });
    Chunks::post(connect_tls(), "kv/put", &put);

    let before = peak_bytes(&ensemble);
    let request = json!({ "key": base64("key"), "start_revision": 1 });
    let mut open = Vec::new();
    while open.len() * value.len() < 3 * GROWTH_BYTES_MAX / 2 {
        let mut watch = Chunks::watch(connect_tls(), &request);
        assert!(watch.next_result()["events"][0]["kv"]["value"] == value);
        open.push(watch);
    }
    assert!(peak_bytes(&ensemble) - before < GROWTH_BYTES_MAX);
}
