//! The etcd port: gRPC and JSON calls, WebSockets and pages.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_etcd::wire::{ImportRequest, KeyValue};
use quorate_tests::etcd::{Gateway, base64, ensemble, number, started};
use quorate_tests::http;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{Site, Who, header, rows};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the first response message or the status message. `missing` more bytes are announced, and never sent.
fn grpc(
    address: SocketAddr,
    path: &str,
    token: Option<&str>,
    message: &[u8],
    missing: usize,
) -> String {
    let length = u32::try_from(message.len() + missing)
        .unwrap()
        .to_be_bytes();
    let frame = Bytes::from([&[0][..], &length, message].concat());
    let call = ::http::Request::post(format!("http://etcd/{path}"))
        .header("content-type", "application/grpc")
        .header("token", token.unwrap_or_default());
    let calling = async {
        let socket = tokio::net::TcpStream::connect(address).await.unwrap();
        let (mut calls, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        let (response, mut request) = calls.send_request(call.body(()).unwrap(), false).unwrap();
        request.send_data(frame, missing == 0).unwrap();
        let (head, mut body) = response.await.unwrap().into_parts();
        let status = match head.headers.contains_key("grpc-status") {
            true => head.headers,
            false => match body.data().await {
                Some(data) => return String::from_utf8_lossy(&data.unwrap()).into_owned(),
                None => body.trailers().await.unwrap().unwrap(),
            },
        };
        assert_ne!(status["grpc-status"], "12", "{path} is not implemented");
        let message = status.get("grpc-message").map(|it| it.to_str().unwrap());
        message.unwrap_or_default().replace("%20", " ")
    };
    let runtime = Runtime::new().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, calling).await.expect(path) })
}

/// By etcd's texts, because the lock and election services have one code for all errors.
fn is_denied(response: &str) -> bool {
    [
        "user name is empty",
        "invalid auth token",
        "permission denied",
    ]
    .iter()
    .any(|text| response.contains(text))
}

/// Encodes a short field of bytes, text or a message.
fn field(number: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    let value = value.as_ref();
    [
        &[number << 3 | 2, u8::try_from(value.len()).unwrap()],
        value,
    ]
    .concat()
}

/// Returns a request that reaches the call's permission check, in both encodings. A lock gets the name `unique`, and a
/// member the peer URL `url`.
fn request(path: &str, unique: &str, url: &str) -> (Value, Vec<u8>) {
    let one = |name: &str, value: &str| (json!({ name: value }), field(1, value));
    let bytes = |name: &str, value: &str| (json!({ name: base64(value) }), field(1, value));
    let nested = |number, name: &str, (json, encoded): (Value, Vec<u8>)| {
        (json!({ name: json }), field(number, encoded))
    };
    match path.split_once('/').unwrap() {
        (_, "Range" | "RangeStream" | "Put" | "DeleteRange" | "Unlock") => bytes("key", "k"),
        (_, "Txn") => (
            json!({ "success": [{ "request_put": { "key": base64("k") } }] }),
            field(2, field(2, field(1, "k"))),
        ),
        ("etcdserverpb.Watch", _) => nested(1, "create_request", bytes("key", "k")),
        (_, "Lock" | "Campaign") => bytes("name", unique),
        (_, "Leader" | "Observe") => bytes("name", "election"),
        (_, "Proclaim" | "Resign") => nested(
            1,
            "leader",
            (
                json!({ "key": base64("k"), "rev": 1 }),
                [field(2, "k"), vec![3 << 3, 1]].concat(),
            ),
        ),
        (_, "MemberAdd") => (
            json!({ "peerURLs": [url], "isLearner": true }),
            [field(1, url), vec![2 << 3, 1]].concat(),
        ),
        (_, "MemberUpdate") => (
            json!({ "ID": 9, "peerURLs": [url] }),
            [vec![1 << 3, 9], field(2, url)].concat(),
        ),
        (_, "MemberRemove" | "MemberPromote") => (json!({ "ID": 9 }), vec![1 << 3, 9]),
        (_, "UserAdd" | "UserGet") => one("name", "user"),
        (_, "RoleGet") => one("role", "user"),
        (_, "RoleGrantPermission") => {
            nested(2, "perm", (json!({ "key": base64("k") }), field(2, "k")))
        }
        (_, "Authenticate") => (
            json!({ "name": "user", "password": "pw" }),
            [field(1, "user"), field(2, "pw")].concat(),
        ),
        _ => (json!({}), Vec::new()),
    }
}

#[test]
fn every_call_needs_the_login_in_its_row_and_is_refused_before_a_large_request_is_read() {
    let site = Site::start(
        1,
        &[
            ("reconfigEnabled", "true"),
            ("etcd.reconfigEnabled", "true"),
        ],
    );
    let address = site.gateway().address;
    let member = TcpListener::bind((address.ip(), 0)).unwrap();
    let url = format!("http://{}", member.local_addr().unwrap());
    let root = || {
        site.gateway()
            .with("Authorization", &site.gateway().log_in())
    };
    root().succeed("lease/grant", &json!({ "ID": 1, "TTL": 6000 }));
    root().succeed(
        "election/campaign",
        &json!({ "name": base64("election"), "lease": 1 }),
    );
    for who in Who::ALL {
        let mut token = site.authorization(who);
        for row in rows("Calls") {
            let has_login = matches!(who, Who::EtcdUser | Who::EtcdRoot);
            let is_allowed = match &*row[2] {
                "Nothing" => true,
                "User" => has_login,
                "Root" => who == Who::EtcdRoot,
                _ => panic!("{row:?}"),
            };
            let json_paths = row[1].split(", ").filter(|path| *path != "None");
            for json_path in json_paths.map(Some).chain([None]) {
                let (json, encoded) =
                    request(&row[0], &format!("{who:?} {} {json_path:?}", row[0]), &url);
                let response = match json_path {
                    None => grpc(address, &row[0], token.as_deref(), &encoded, 0),
                    Some(path) => {
                        let gateway = Gateway {
                            address,
                            headers: header(token.as_deref()),
                        };
                        gateway.begin(path, &json).unwrap().next().to_string()
                    }
                };
                assert_eq!(
                    !is_denied(&response),
                    is_allowed,
                    "{who:?} {row:?} {json_path:?}: {response}"
                );
                if is_allowed && row[0].ends_with("AuthDisable") {
                    site.gateway().succeed("auth/enable", &json!({}));
                    token = site.authorization(who);
                }
            }
            if !is_allowed || !has_login {
                let kib: usize = row[3].strip_suffix(" KiB").unwrap().parse().unwrap();
                let response = grpc(address, &row[0], token.as_deref(), &[], (kib << 10) + 1);
                assert!(is_denied(&response), "{who:?} {row:?}: {response}");
            }
        }
        for row in rows("Pages on the etcd port") {
            let response = http::ask(address, &row[0], &header(token.as_deref()), None).unwrap();
            assert_eq!(
                (response.status, &*row[1]),
                (200, "Nothing"),
                "{who:?} {row:?}"
            );
        }
    }
}

#[test]
fn a_websocket_without_a_login_is_closed_at_the_start_of_a_large_message() {
    let site = Site::start(1, &[]);
    let padding = " ".repeat(8 << 10);
    for (call, request) in [
        ("kv/range", json!({ "key": base64("k") })),
        ("watch", json!({ "create_request": { "key": base64("k") } })),
    ] {
        for who in [Who::Anonymous, Who::EtcdUser] {
            let mut socket = TcpStream::connect(site.gateway().address).unwrap();
            socket.set_read_timeout(Some(TIMEOUT)).unwrap();
            let head = format!(
                "GET /v3/{call} HTTP/1.1\r\nHost: etcd\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                 Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{}\r\n",
                header(site.authorization(who).as_deref())
            );
            socket.write_all(head.as_bytes()).unwrap();
            let (mut head, mut byte) = (Vec::new(), [0]);
            while !head.ends_with(b"\r\n\r\n") {
                socket.read_exact(&mut byte).unwrap();
                head.extend(byte);
            }
            assert!(head.starts_with(b"HTTP/1.1 101"));
            let message = format!("{request}{padding}");
            let [high, low] = u16::try_from(message.len()).unwrap().to_be_bytes();
            socket
                .write_all(&[0x81, 0x80 | 126, high, low, 0, 0, 0, 0])
                .unwrap();
            if who == Who::EtcdUser {
                socket.write_all(message.as_bytes()).unwrap();
            }
            // The start of a text frame, or the end of the connection.
            let first = (socket.read(&mut byte).unwrap() == 1).then_some(byte[0]);
            assert_eq!(
                first,
                (who == Who::EtcdUser).then_some(0x81),
                "{call} {who:?}"
            );
        }
    }
}

#[test]
fn a_large_step_of_a_replaced_importer_is_not_replicated() {
    let ensemble = started(ensemble(1));
    let gateway = Gateway::of(&ensemble, 1);
    let index = || number(&gateway.succeed("maintenance/status", &json!({}))["raftIndex"]);
    let step = |request: ImportRequest| {
        grpc(
            gateway.address,
            "quorate.Import/Step",
            None,
            &request.encode_to_vec(),
            0,
        )
    };
    for id in [1, 2] {
        step(ImportRequest {
            id,
            begin: 5,
            ..ImportRequest::default()
        });
    }
    let keys = vec![KeyValue {
        key: "k".into(),
        value: vec![0; 8 << 10].into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        lease: 0,
    }];
    let before = index();
    for (id, entries) in [(1, 0), (2, 1)] {
        let response = step(ImportRequest {
            id,
            keys: keys.clone(),
            ..ImportRequest::default()
        });
        assert_eq!(index(), before + entries, "{response}");
    }
}
