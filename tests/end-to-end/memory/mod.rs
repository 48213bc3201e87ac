//! The real memory of servers: near its limit, against the estimates, and during large operations.

mod backstop;
mod capacity;
mod catch_up;
mod cgroup_v2;
mod charges;
mod contained;
mod fragmentation;
mod life;
mod operations;
mod probe;
mod recovery;
mod snapshots;

use std::ops::Range;

use quorate_etcd::client::{Client, Responses, Status};
use quorate_etcd::wire::*;
use quorate_protocol::multi::{MultiOp, MultiResult};
use quorate_protocol::request::Create;
use quorate_protocol::{Request, Response};
use quorate_tests::client::Connection;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::etcd::{Gateway, ensemble, started};
use quorate_tests::http;
use tokio::runtime::Runtime;

const MIB: usize = 1 << 20;
const SESSION_MS: i32 = 600_000;
const LEASE_SECONDS: i64 = 3_600;

const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// An ensemble, and clients of its server 1.
struct Scene {
    ensemble: Ensemble,
    gateway: Gateway,
    client: Client,
    runtime: Runtime,
}

/// Not started yet.
fn servers(count: u64) -> Ensemble {
    ensemble(count).with("maxSessionTimeout", &SESSION_MS.to_string())
}

/// Makes the allocator of server 1 return free pages immediately, so that its resident memory is what it uses.
fn without_retention(mut ensemble: Ensemble) -> Ensemble {
    let variable = ("MIMALLOC_PURGE_DELAY".to_owned(), "0".to_owned());
    ensemble.launch(1).variables.push(variable);
    ensemble
}

impl Scene {
    fn new(ensemble: Ensemble) -> Self {
        let (ensemble, runtime) = (started(ensemble), Runtime::new().unwrap());
        let gateway = Gateway::of(&ensemble, 1);
        let client = runtime.block_on(Client::connect(&gateway.address.to_string(), None));
        Self {
            ensemble,
            gateway,
            client: client.unwrap(),
            runtime,
        }
    }

    /// Kills the only server, and starts it again.
    fn restarted(mut self) -> Self {
        self.ensemble.check_running().unwrap();
        self.ensemble.kill(1);
        Self::new(self.ensemble)
    }

    fn session(&self) -> Connection {
        Connection::open(self.ensemble.address(1), SESSION_MS).unwrap()
    }

    fn call<A: Message>(&self, path: &'static str, request: &impl Message) -> Result<A, Status> {
        self.runtime.block_on(self.client.call(path, request))
    }

    fn write(&self, path: &'static str, request: &impl Message) -> Result<i64, Status> {
        let response = self.call::<Acknowledgement>(path, request)?;
        Ok(response.header.unwrap().revision)
    }

    /// Opens a stream, and reads its first response.
    fn stream<A: Message>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Responses<A>, Status> {
        self.runtime.block_on(async {
            let mut stream = self.client.stream(path, request).await?;
            stream.next().await.map(|_| stream)
        })
    }

    fn grant(&self, id: i64) -> Result<i64, Status> {
        let ttl = LEASE_SECONDS;
        self.write(GRANT, &LeaseGrantRequest { ttl, id })
    }

    fn put_all(&self, numbers: Range<usize>, put: impl Fn(usize) -> PutRequest) {
        let op = |number| RequestOp {
            request_put: Some(put(number)),
            ..RequestOp::default()
        };
        for first in numbers.clone().step_by(128) {
            let txn = TxnRequest {
                success: (first..numbers.end.min(first + 128)).map(op).collect(),
                ..TxnRequest::default()
            };
            self.write(TXN, &txn).unwrap();
        }
    }

    /// Deletes all keys that begin with `k`.
    fn delete_keys(&self) -> Result<i64, Status> {
        let request = DeleteRangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            prev_kv: false,
        };
        self.write(DELETE_RANGE, &request)
    }

    fn metric(&self, name: &str) -> usize {
        let page = http::get(self.gateway.address, "/metrics").unwrap().body;
        let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        page.lines().find_map(value).expect(name)
    }

    /// A field of the kernel's status of server 1, in bytes.
    fn memory(&self, field: &str) -> usize {
        memory_of(self.ensemble.pid(1).unwrap(), field)
    }
}

fn memory_of(pid: u32, field: &str) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.unwrap().trim_matches([':', '\t', ' ', 'k', 'B']);
    kib.parse::<usize>().unwrap() << 10
}

/// A put of the key `k` and `number`, padded to `key_bytes`.
fn put(number: usize, key_bytes: usize, value_bytes: usize) -> PutRequest {
    PutRequest {
        key: format!("k{number:0width$}", width = key_bytes - 1).into(),
        value: vec![b'x'; value_bytes].into(),
        ..PutRequest::default()
    }
}

fn watch(key: impl Into<bytes::Bytes>) -> WatchRequest {
    WatchRequest {
        create_request: Some(WatchCreateRequest {
            key: key.into(),
            ..WatchCreateRequest::default()
        }),
        ..WatchRequest::default()
    }
}

fn create_all(session: &mut Connection, numbers: Range<usize>, create: impl Fn(usize) -> Create) {
    for first in numbers.clone().step_by(100) {
        let creates = (first..numbers.end.min(first + 100)).map(&create);
        let reply = session.ask(&Request::Multi(creates.map(MultiOp::Create).collect()));
        let is_done = matches!(&reply.result, Ok(Response::Multi(all)) if !matches!(all[0], MultiResult::Error(_)));
        assert!(is_done, "{reply:?}");
    }
}
