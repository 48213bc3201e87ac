//! One server, and requests or responses that are large, numerous or never read.

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use prost::Message as _;
use quorate_etcd::client::{Client, Code, Responses};
use quorate_etcd::wire::*;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::etcd::{Gateway, base64, ensemble, list, started};
use quorate_tests::this_test::until;
use serde_json::json;
use tokio::runtime::Runtime;

const RANGE: &str = "/etcdserverpb.KV/Range";
const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const TXN: &str = "/etcdserverpb.KV/Txn";
/// Well above what these tests make a server hold, and well below what their requests would expand to.
pub(super) const GROWTH_BYTES_MAX: usize = 64 << 20;

struct Scene {
    ensemble: Ensemble,
    gateway: Gateway,
    runtime: Runtime,
    client: Client,
}

impl Scene {
    fn new(budget_bytes: usize) -> Self {
        // The etcd API gets half of the server's budget.
        let total = (2 * budget_bytes).to_string();
        let ensemble = started(ensemble(1).with("quorate.memoryBudgetBytes", &total));
        let (gateway, runtime) = (Gateway::of(&ensemble, 1), Runtime::new().unwrap());
        let client = runtime
            .block_on(Client::connect(&gateway.address.to_string(), None))
            .unwrap();
        Self {
            ensemble,
            gateway,
            runtime,
            client,
        }
    }

    fn call<A: Message>(&self, path: &'static str, request: &impl Message) -> Result<A, Code> {
        let response = self.runtime.block_on(self.client.call(path, request));
        response.map_err(|status| status.code())
    }

    /// Puts the keys `k0000`, `k0001` and so on.
    fn fill(&self, keys: usize, value_bytes: usize) {
        let put = |number| RequestOp {
            request_put: Some(PutRequest {
                key: format!("k{number:04}").into(),
                value: vec![b'x'; value_bytes].into(),
                ..PutRequest::default()
            }),
            ..RequestOp::default()
        };
        let puts: Vec<RequestOp> = (0..keys).map(put).collect();
        for batch in puts.chunks(((1 << 20) / value_bytes).min(128)) {
            self.call::<TxnResponse>(TXN, &txn(batch.to_vec())).unwrap();
        }
    }

    /// A connection that lets the server send `window_bytes` on each call.
    fn connect(&self, window_bytes: u32) -> SendRequest<Bytes> {
        self.runtime.block_on(async {
            let socket = tokio::net::TcpStream::connect(self.gateway.address)
                .await
                .unwrap();
            let mut builder = h2::client::Builder::new();
            builder
                .initial_window_size(window_bytes)
                .data_frame_budget(usize::MAX);
            let (calls, connection) = builder.handshake(socket).await.unwrap();
            tokio::spawn(connection);
            calls
        })
    }

    fn begin(
        &self,
        calls: &mut SendRequest<Bytes>,
        path: &str,
    ) -> (ResponseFuture, SendStream<Bytes>) {
        let ready = std::future::poll_fn(|context| calls.poll_ready(context));
        self.runtime.block_on(ready).unwrap();
        let call = http::Request::post(format!("http://etcd{path}"))
            .header("content-type", "application/grpc");
        calls.send_request(call.body(()).unwrap(), false).unwrap()
    }

    /// Returns the response once it has begun, unread, or the code of the error.
    fn ask(
        &self,
        calls: &mut SendRequest<Bytes>,
        path: &str,
        request: &[u8],
    ) -> Result<RecvStream, Code> {
        let (response, mut requests) = self.begin(calls, path);
        // The server may refuse the call before the request is sent. The response reports that.
        requests.send_data(framed(request), true).ok();
        let response = self.runtime.block_on(response).unwrap();
        match response.headers().get("grpc-status") {
            Some(code) => Err(Code::from_bytes(code.as_bytes())),
            None => Ok(response.into_body()),
        }
    }
}

/// The highest resident memory of the server so far.
pub(super) fn peak_bytes(ensemble: &Ensemble) -> usize {
    let pid = ensemble.pid(1).unwrap();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.unwrap()
        .trim_end_matches("kB")
        .trim()
        .parse::<usize>()
        .unwrap()
        << 10
}

fn framed(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], message].concat().into()
}

fn txn(success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest {
        success,
        ..TxnRequest::default()
    }
}

fn all_keys() -> RangeRequest {
    RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..RangeRequest::default()
    }
}

/// 4,032 ranges that each return the key with the greatest value.
fn sorted_ranges() -> TxnRequest {
    let range = RequestOp {
        request_range: Some(RangeRequest {
            limit: 1,
            sort_order: 2,
            sort_target: 4,
            ..all_keys()
        }),
        ..RequestOp::default()
    };
    let nested = RequestOp {
        request_txn: Some(txn(vec![range; 64])),
        ..RequestOp::default()
    };
    txn(vec![nested; 63])
}

#[test]
fn a_burst_of_keep_alives_in_separate_frames_is_answered_completely() {
    const KEEP_ALIVES: usize = 12_000;
    let scene = Scene::new(0);
    scene
        .gateway
        .succeed("lease/grant", &json!({ "ID": 1, "TTL": 600 }));
    let mut calls = scene.connect(1 << 20);
    let (response, mut requests) = scene.begin(&mut calls, "/etcdserverpb.Lease/LeaseKeepAlive");
    let keep_alive = framed(&LeaseId { id: 1 }.encode_to_vec());
    for sent in 1..=KEEP_ALIVES {
        requests
            .send_data(keep_alive.clone(), sent == KEEP_ALIVES)
            .unwrap();
    }
    let received = scene.runtime.block_on(async {
        let (mut body, mut received) = (response.await.unwrap().into_body(), Vec::new());
        while let Some(data) = body.data().await {
            let data = data.unwrap();
            body.flow_control().release_capacity(data.len()).unwrap();
            received.extend_from_slice(&data);
        }
        received
    });
    let first = &received[..5 + usize::from(received[4])];
    assert_eq!(LeaseResponse::decode(&first[5..]).unwrap().ttl, 600);
    assert_eq!(received.len(), first.len() * KEEP_ALIVES);
}

#[test]
fn too_many_operations_are_rejected_before_they_are_decoded() {
    let scene = Scene::new(0);
    let before = peak_bytes(&scene.ensemble);
    let empty_operations = b"\x12\0".repeat(700_000);
    let refusal = scene.ask(&mut scene.connect(0), TXN, &empty_operations);
    assert_eq!(refusal.err(), Some(Code::InvalidArgument));
    let objects = format!(r#"{{"success":[{}{{}}]}}"#, r#"{"a":1},"#.repeat(300_000));
    assert_eq!(scene.gateway.call("kv/txn", &objects)["code"], 3);
    assert!(peak_bytes(&scene.ensemble) - before < GROWTH_BYTES_MAX);
}

#[test]
fn a_response_is_not_copied_before_the_client_reads_it() {
    let scene = Scene::new(0);
    scene.gateway.put("k", "");
    scene.fill(1, 100_000);
    let before = peak_bytes(&scene.ensemble);
    let _unread = scene
        .ask(&mut scene.connect(0), TXN, &sorted_ranges().encode_to_vec())
        .unwrap();
    assert!(peak_bytes(&scene.ensemble) - before < GROWTH_BYTES_MAX);
}

#[test]
fn a_write_that_sorts_the_same_keys_too_often_is_rejected_before_it_is_proposed() {
    let scene = Scene::new(0);
    scene.fill(300, 1);
    let mut request = sorted_ranges();
    request.success.push(RequestOp {
        request_put: Some(PutRequest {
            key: "written".into(),
            ..PutRequest::default()
        }),
        ..RequestOp::default()
    });
    assert_eq!(
        scene.call::<TxnResponse>(TXN, &request).err(),
        Some(Code::ResourceExhausted)
    );
    assert_eq!(scene.gateway.get("written"), None);
}

#[test]
fn unread_responses_use_up_only_the_share_of_their_own_connection() {
    let scene = Scene::new(8 << 20);
    scene.fill(8, 500_000);
    let (mut calls, range) = (scene.connect(0), all_keys().encode_to_vec());
    let mut unread: Vec<_> = (0..60)
        .map(|_| scene.ask(&mut calls, RANGE, &range))
        .collect();
    assert!(unread[0].is_ok());
    assert_eq!(unread.pop().unwrap().err(), Some(Code::ResourceExhausted));
    assert_eq!(
        scene
            .call::<RangeResponse>(RANGE, &all_keys())
            .unwrap()
            .kvs
            .len(),
        8
    );
    drop(unread);
    until(|| {
        scene
            .ask(&mut calls, RANGE, &range)
            .map(drop)
            .map_err(|code| code.to_string())
    });
}

#[test]
fn the_smallest_budget_serves_small_requests_and_rejects_large_ones() {
    let scene = Scene::new(1);
    let mut watch = scene.gateway.watch(&json!({ "key": base64("a") }));
    let large = PutRequest {
        key: "a".into(),
        value: vec![0; 1 << 20].into(),
        ..PutRequest::default()
    };
    let refusal = scene.call::<PutResponse>("/etcdserverpb.KV/Put", &large);
    assert_eq!(refusal.err(), Some(Code::ResourceExhausted));
    let revision = scene.gateway.put("a", "1");
    assert_eq!(watch.events_up_to(revision).len(), 1);
    let create = json!({ "create_request": { "key": base64("b") } }).to_string();
    let mut many = scene.gateway.begin("watch", &create.repeat(1_000)).unwrap();
    assert!((0..1_000).any(|_| many.next()["canceled"] == true));
}

#[test]
fn a_large_range_is_the_same_whole_streamed_and_as_json() {
    let scene = Scene::new(0);
    scene.fill(5_000, 10);
    for (limit, count_only) in [
        (0, false),
        (0, true),
        (7, true),
        (1, false),
        (1_000, false),
        (2_500, false),
        (5_000, false),
    ] {
        let request = RangeRequest {
            limit,
            count_only,
            ..all_keys()
        };
        let whole: RangeResponse = scene.call(RANGE, &request).unwrap();
        let streamed = scene.runtime.block_on(async {
            let mut chunks = scene
                .client
                .stream::<RangeStreamResponse>(RANGE_STREAM, &request)
                .await
                .unwrap();
            let mut merged = RangeResponse::default();
            while merged.header.is_none() {
                let chunk = chunks.next().await.unwrap().range_response.unwrap();
                merged.merge(&chunk.encode_to_vec()[..]).unwrap();
            }
            merged
        });
        assert_eq!(whole.count, 5_000);
        assert!(
            streamed.encode_to_vec() == whole.encode_to_vec(),
            "{request:?}"
        );
    }
    let json = scene.gateway.succeed(
        "kv/range",
        &json!({ "key": base64("k"), "range_end": base64("l") }),
    );
    assert_eq!(list(&json["kvs"]).len(), 5_000);
}

#[test]
fn a_range_stream_reads_its_revision_as_the_client_proceeds() {
    const KEYS: usize = 3_100;
    let scene = Scene::new(0);
    scene.fill(KEYS, 4_000);
    let [mut early, mut late] = [(); 2].map(|()| {
        scene.runtime.block_on(async {
            let mut chunks = scene
                .client
                .stream::<RangeStreamResponse>(RANGE_STREAM, &all_keys())
                .await
                .unwrap();
            let keys = chunks
                .next()
                .await
                .unwrap()
                .range_response
                .unwrap()
                .kvs
                .len();
            (chunks, keys)
        })
    });
    let deleted = json!({ "key": base64("k"), "range_end": base64("l") });
    let revision = scene.gateway.succeed("kv/deleterange", &deleted)["header"]["revision"].take();
    let finish = |(chunks, keys): &mut (Responses<RangeStreamResponse>, usize)| loop {
        let chunk = scene
            .runtime
            .block_on(chunks.next())
            .map_err(|status| status.code())?;
        let chunk = chunk.range_response.unwrap();
        *keys += chunk.kvs.len();
        if chunk.header.is_some() {
            return Ok(*keys);
        }
    };
    assert_eq!(finish(&mut early), Ok(KEYS));
    scene
        .gateway
        .succeed("kv/compaction", &json!({ "revision": revision }));
    assert_eq!(finish(&mut late), Err(Code::OutOfRange));
}

#[test]
fn streams_shrink_their_responses_to_the_smallest_budget() {
    const KEYS: usize = 3_000;
    let scene = Scene::new(1);
    scene.fill(KEYS, 100);
    let deleted = json!({ "key": base64("k"), "range_end": base64("l") });
    scene.runtime.block_on(async {
        let chunks = scene
            .client
            .stream::<RangeStreamResponse>(RANGE_STREAM, &all_keys())
            .await;
        let (mut chunks, mut keys) = (chunks.unwrap(), 0);
        while keys < KEYS {
            keys += chunks
                .next()
                .await
                .unwrap()
                .range_response
                .unwrap()
                .kvs
                .len();
        }
    });
    scene.gateway.succeed("kv/deleterange", &deleted);
    // The delete is one revision that does not fit: only fragments can carry it.
    for (fragment, expected) in [(true, (2 * KEYS, false)), (false, (KEYS, true))] {
        let request = WatchRequest {
            create_request: Some(WatchCreateRequest {
                key: "k".into(),
                range_end: "l".into(),
                start_revision: 1,
                fragment,
                ..WatchCreateRequest::default()
            }),
            ..WatchRequest::default()
        };
        let seen = scene.runtime.block_on(async {
            let watch = scene
                .client
                .stream::<WatchResponse>("/etcdserverpb.Watch/Watch", &request);
            let (mut watch, mut events) = (watch.await.unwrap(), 0);
            loop {
                let response = watch.next().await.unwrap();
                events += response.events.len();
                if response.canceled || events >= 2 * KEYS && !response.fragment {
                    break (events, response.canceled);
                }
            }
        });
        assert_eq!(seen, expected);
    }
}

#[test]
fn a_keep_alive_passes_when_its_connection_has_used_its_share() {
    let scene = Scene::new(1);
    scene
        .gateway
        .succeed("lease/grant", &json!({ "ID": 1, "TTL": 600 }));
    let mut calls = scene.connect(1 << 20);
    let range = all_keys().encode_to_vec();
    // Each of these calls waits for its request, and holds 2 KiB meanwhile.
    let _waiting: Vec<_> = (0..200).map(|_| scene.begin(&mut calls, RANGE)).collect();
    until(|| match scene.ask(&mut calls, RANGE, &range) {
        Err(Code::ResourceExhausted) => Ok(()),
        _ => Err("the connection is within its share".to_owned()),
    });
    let keep_alive = LeaseId { id: 1 }.encode_to_vec();
    let response = scene.ask(
        &mut calls,
        "/etcdserverpb.Lease/LeaseKeepAlive",
        &keep_alive,
    );
    let response = scene.runtime.block_on(response.unwrap().data());
    assert!(response.is_some_and(|data| data.is_ok()));
}
