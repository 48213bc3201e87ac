//! What HTTP clients and probes expect of the etcd port, beyond the calls themselves.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message as _;
use quorate_etcd::wire::PutRequest;
use quorate_tests::etcd::{Gateway, base64, ensemble, number, started};
use quorate_tests::http;
use quorate_tests::this_test::{assert_has, until};
use serde_json::{Value, json};

fn post(gateway: &Gateway, call: &str, body: &Value) -> http::Answer {
    let (path, body) = (format!("/v3/{call}"), body.to_string());
    http::ask(gateway.address, &path, &gateway.headers, Some(&body)).unwrap()
}

#[test]
fn a_failed_keep_alive_has_the_status_of_its_error() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let lease = json!({ "ID": 7, "TTL": 600 });
    one.succeed("lease/grant", &lease);
    one.enable_auth();
    let stale = post(
        &one.with("Authorization", "gone.1"),
        "lease/keepalive",
        &lease,
    );
    assert_eq!(stale.status, 401, "{stale:?}");
    let valid = one.with("Grpc-Metadata-Token", &one.log_in());
    assert_eq!(
        valid.call("lease/keepalive", &lease)["result"]["TTL"],
        "600"
    );
}

#[test]
fn an_integer_may_be_written_as_a_real_number_without_a_fraction() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    for (written, ttl) in [("10.0", 10), ("1e2", 100), ("\"30.0\"", 30), ("10.5", 0)] {
        let granted = one.call("lease/grant", &format!("{{\"TTL\": {written}}}"));
        assert_eq!(number(&granted["TTL"]), ttl, "{written}: {granted}");
    }
}

#[test]
fn a_timeout_header_ends_a_call_that_waits() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let lock = json!({ "name": base64("door") });
    one.succeed("lock/lock", &lock);
    let hasty = one.with("Grpc-Timeout", "200m");
    assert_eq!(post(&hasty, "lock/lock", &lock).status, 504);
    let watch = json!({ "create_request": { "key": base64("quiet") } });
    assert_has(&post(&hasty, "watch", &watch).body, "\"code\":4");
    assert_eq!(
        post(&one.with("Grpc-Timeout", "soon"), "lock/lock", &lock).status,
        400
    );
}

#[test]
fn a_request_may_have_large_headers() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1).with("Cookie", &"x".repeat(300_000));
    let put = json!({ "key": base64("key") });
    assert_eq!(post(&one, "kv/put", &put).status, 200);
}

#[test]
fn probes_have_named_checks() {
    let ensemble = started(ensemble(1));
    let get = |path| http::get(Gateway::of(&ensemble, 1).address, path).unwrap();
    for path in [
        "/readyz/linearizable_read",
        "/readyz/non_learner",
        "/livez/serializable_read",
    ] {
        assert_eq!(get(path).status, 200, "{path}");
    }
    assert_eq!(get("/livez/linearizable_read").status, 404);
    let report = get("/readyz?verbose&exclude=data_corruption").body;
    assert_has(&report, "[+]linearizable_read ok");
    assert!(!report.contains("data_corruption"), "{report}");
}

/// A WebSocket client for short requests.
pub(super) struct WebSocket(BufReader<TcpStream>);

impl WebSocket {
    /// Returns the head of the response if the handshake is refused.
    pub(super) fn open(gateway: &Gateway, call: &str) -> Result<Self, String> {
        let mut stream = TcpStream::connect(gateway.address).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        // The key and its answer are the example of RFC 6455, 1.3.
        let request = format!(
            "GET /v3/{call} HTTP/1.1\r\nHost: etcd\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{}\r\n",
            gateway.headers
        );
        stream.write_all(request.as_bytes()).unwrap();
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while reader.read_line(&mut head).unwrap() > 2 {}
        match head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo=") {
            true => Ok(Self(reader)),
            false => Err(head),
        }
    }

    pub(super) fn send(&mut self, request: &Value) {
        let text = request.to_string();
        let length = u8::try_from(text.len()).unwrap();
        assert!(length < 126);
        let frame = [&[0x81, 0x80 | length, 0, 0, 0, 0], text.as_bytes()].concat();
        self.0.get_mut().write_all(&frame).unwrap();
    }

    fn take(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    /// The next message, or null when the server closes the WebSocket.
    pub(super) fn receive(&mut self) -> Value {
        let mut message = Vec::new();
        loop {
            let head = self.take(2);
            let digits = match head[1] {
                126 => self.take(2),
                127 => self.take(8),
                length => vec![length],
            };
            let length = digits
                .iter()
                .fold(0, |sum, digit| sum << 8 | usize::from(*digit));
            message.extend(self.take(length));
            match head[0] {
                0x88 => return Value::Null,
                0x80.. => return serde_json::from_slice(&message).unwrap(),
                _ => {}
            }
        }
    }
}

#[test]
fn a_websocket_carries_requests_and_responses_of_one_call() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    let mut watch = WebSocket::open(&one, "watch").unwrap();
    watch.send(&json!({ "create_request": { "key": base64("a") } }));
    assert_eq!(watch.receive()["result"]["created"], true);
    let large = "x".repeat(300_000);
    one.put("a", &large);
    assert_eq!(
        watch.receive()["result"]["events"][0]["kv"]["value"],
        base64(&large)
    );
    watch.send(&json!({ "cancel_request": {} }));
    assert_eq!(watch.receive()["result"]["canceled"], true);

    one.enable_auth();
    let token = format!("Bearer, {}", one.log_in());
    for (gateway, field) in [
        (one.with("Sec-WebSocket-Protocol", &token), "count"),
        (one, "code"),
    ] {
        let mut range = WebSocket::open(&gateway, "kv/range").unwrap();
        range.send(&json!({ "key": base64("a"), "count_only": true }));
        assert!(range.receive().get(field).is_some(), "{field}");
        assert_eq!(range.receive(), Value::Null);
    }
}

#[test]
fn only_pages_of_listed_origins_may_read_responses() {
    let ensemble = started(ensemble(1).with("etcd.corsOrigins", "https://ours.example"));
    for (origin, is_allowed) in [
        ("https://ours.example", true),
        ("https://other.example", false),
    ] {
        let page = Gateway::of(&ensemble, 1).with("Origin", origin);
        let head = post(&page, "kv/range", &json!({ "key": base64("a") })).head;
        assert_eq!(head.contains(origin), is_allowed, "{head}");
        assert_eq!(
            WebSocket::open(&page, "watch").is_ok(),
            is_allowed,
            "{origin}"
        );
    }
}

/// Returns the gRPC status, if the call has failed before its response.
fn put_with_gzip(gateway: &Gateway, value_bytes: usize) -> Option<String> {
    let put = PutRequest {
        key: "packed".into(),
        value: vec![b'x'; value_bytes].into(),
        ..PutRequest::default()
    };
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&put.encode_to_vec()).unwrap();
    let message = encoder.finish().unwrap();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let frame = Bytes::from([&[1][..], &length, &message].concat());
    let call = ::http::Request::post("http://etcd/etcdserverpb.KV/Put")
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let socket = tokio::net::TcpStream::connect(gateway.address)
            .await
            .unwrap();
        let (mut calls, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        let (response, mut request) = calls.send_request(call.body(()).unwrap(), false).unwrap();
        request.send_data(frame, true).unwrap();
        let response = response.await.unwrap();
        let status = response.headers().get("grpc-status");
        status.map(|status| status.to_str().unwrap().to_owned())
    })
}

#[test]
fn a_compressed_request_is_accepted_unless_it_expands_beyond_the_limit() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    assert_eq!(put_with_gzip(&one, 200_000), None);
    assert_eq!(put_with_gzip(&one, 3 << 20).as_deref(), Some("8"));
    assert_eq!(
        one.get("packed").unwrap()["value"],
        base64("x".repeat(200_000))
    );
}

#[test]
fn a_cancelled_watch_stream_counts_as_handled() {
    let ensemble = started(ensemble(1));
    let one = Gateway::of(&ensemble, 1);
    drop(one.watch(&json!({ "key": base64("a") })));
    until(|| {
        // The server may notice the closed connection only when it writes.
        one.put("a", "1");
        let page = http::get(one.address, "/metrics").unwrap().body;
        let is_counted = page.contains("grpc_code=\"Canceled\",grpc_method=\"Watch\"");
        is_counted.then_some(()).ok_or("not counted")
    });
}
