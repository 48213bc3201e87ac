//! Clients that do a bit of everything to a few keys, and tell the ledger.

use bytes::Bytes;
use quorate_etcd::client::{Client, Code, Status};
use quorate_etcd::wire::*;
use quorate_workload::Dice;
use tokio::time::{sleep, timeout};

use super::model::{Ask, Told, header};
use super::{PATIENCE, User};

const KEYS: [&str; 6] = ["a", "a/1", "a/2", "b", "b/1", "c"];
const LOCK: &str = "lock";

struct Writer {
    user: User,
    /// The newest that it has heard of.
    revision: i64,
    /// 0 for none. It may have ended.
    lease: i64,
}

/// Works until it is dropped.
pub(super) async fn run(user: User) {
    let mut writer = Writer {
        user,
        revision: 1,
        lease: 0,
    };
    loop {
        let client = writer.user.connect().await;
        while !writer.user.dice.permille(20) {
            // Now and then the next follows at once.
            let pause = writer.user.dice.millis(0, 900);
            sleep(pause * u32::from(writer.user.dice.permille(600))).await;
            if !matches!(timeout(PATIENCE, writer.act(&client)).await, Ok(Ok(()))) {
                break;
            }
        }
    }
}

/// A key, or a range.
pub(super) fn draw_keys(dice: &mut Dice) -> (Bytes, Bytes) {
    let key = KEYS[dice.index(KEYS.len())];
    let (key, end) = match dice.below(6) {
        0 => ("a", "b"),
        1 => ("a/", "a0"),
        2 => (key, "d"),
        _ => (key, ""),
    };
    (key.into(), end.into())
}

impl Writer {
    async fn act(&mut self, client: &Client) -> Result<(), Status> {
        let dice = &mut self.user.dice;
        let ask = match dice.weighted(&[30, 3, 4, 1, 1, 2]) {
            Some(0) => Ask::Op(self.draw_op(&mut KEYS.to_vec(), 0).into()),
            _ if self.lease == 0 => self.new_lease(),
            Some(1) => self.new_lease(),
            Some(2) => Ask::KeepAlive(self.lease),
            Some(3) => Ask::Revoke(self.lease),
            Some(4) => Ask::Compact(self.recent_revision()),
            _ => return self.lock(client).await,
        };
        self.ask(client, ask).await
    }

    /// The one that it had is left to end.
    fn new_lease(&mut self) -> Ask {
        let dice = &mut self.user.dice;
        self.lease = dice.between(1, 1 << 60).cast_signed();
        Ask::Grant {
            id: self.lease,
            ttl: dice.between(2, 12).cast_signed(),
        }
    }

    /// It may be compacted, or yet to come.
    fn recent_revision(&mut self) -> i64 {
        (self.revision + 3 - self.user.dice.below(25).cast_signed()).max(1)
    }

    /// `unwritten`: no transaction may write a key twice.
    fn draw_op(&mut self, unwritten: &mut Vec<&'static str>, depth: u32) -> RequestOp {
        let (revision, lease) = (self.recent_revision(), self.lease);
        let dice = &mut self.user.dice;
        let mut op = RequestOp::default();
        let writes = u64::from(!unwritten.is_empty());
        match dice.weighted(&[8, 8 * writes, 2 * writes, 5 * u64::from(depth < 2)]) {
            Some(1) => {
                let ignore_lease = dice.permille(100);
                op.request_put = Some(PutRequest {
                    key: unwritten.swap_remove(dice.index(unwritten.len())).into(),
                    value: dice.draw().to_string().into(),
                    lease: lease * i64::from(!ignore_lease && dice.permille(300)),
                    prev_kv: dice.permille(500),
                    ignore_value: false,
                    ignore_lease,
                });
            }
            Some(2) => {
                let key = unwritten.swap_remove(dice.index(unwritten.len()));
                let (key, range_end) = match depth {
                    0 => draw_keys(dice),
                    _ => (key.into(), Bytes::new()),
                };
                op.request_delete_range = Some(DeleteRangeRequest {
                    key,
                    range_end,
                    prev_kv: dice.permille(500),
                });
            }
            Some(3) => op.request_txn = Some(self.draw_txn(unwritten, depth + 1)),
            _ => {
                let (key, range_end) = draw_keys(dice);
                // At the top only: which of two errors of a transaction is told is not for the model to say.
                let is_old = depth == 0 && dice.permille(300);
                op.request_range = Some(RangeRequest {
                    key,
                    range_end,
                    limit: dice.below(3).cast_signed(),
                    revision: revision * i64::from(is_old),
                    sort_order: 2 * i32::from(dice.permille(200)),
                    serializable: depth == 0 && dice.permille(200),
                    keys_only: dice.permille(100),
                    count_only: dice.permille(100),
                    min_mod_revision: revision * i64::from(dice.permille(100)),
                    ..RangeRequest::default()
                });
            }
        }
        op
    }

    fn draw_txn(&mut self, unwritten: &mut Vec<&'static str>, depth: u32) -> TxnRequest {
        let revision = self.recent_revision();
        let dice = &mut self.user.dice;
        let mut compare = Compare {
            result: dice.below(4).try_into().expect("a small number"),
            target: dice.below(5).try_into().expect("a small number"),
            key: KEYS[dice.index(KEYS.len())].into(),
            ..Compare::default()
        };
        match compare.target {
            0 => compare.version = dice.below(3).cast_signed(),
            1 => compare.create_revision = revision,
            2 => compare.mod_revision = revision,
            3 => compare.value = "5".into(),
            _ => compare.lease = self.lease,
        }
        let [success, failure] = [dice.below(4), dice.below(3)]
            .map(|count| (0..count).map(|_| self.draw_op(unwritten, depth)).collect());
        TxnRequest {
            compare: vec![compare],
            success,
            failure,
        }
    }

    /// An error if it is unknown what came of it.
    async fn ask(&mut self, client: &Client, ask: Ask) -> Result<(), Status> {
        let ledger = self.user.ledger.clone();
        let (sent_us, call) = (ledger.now_us(), ledger.on_call(ask.clone()));
        let promise = |lease: &LeaseResponse| ledger.on_promise(lease.id, sent_us, lease.ttl);
        let told = match send(client, &ask, promise).await {
            Ok(told) => told,
            Err(status) => match status.code() {
                code @ (Code::InvalidArgument
                | Code::NotFound
                | Code::OutOfRange
                | Code::FailedPrecondition) => Told::Refused(code, status.message().to_owned()),
                _ => return Err(status),
            },
        };
        if let Told::Done {
            revision: revision @ 1..,
            ..
        } = told
        {
            self.revision = revision;
        }
        let may_be_old = matches!(&ask, Ask::Op(op) if op.request_range.as_ref().is_some_and(|it| it.serializable));
        ledger.on_answer(call, &told, may_be_old);
        Ok(())
    }

    async fn lock(&mut self, client: &Client) -> Result<(), Status> {
        let (ledger, lease) = (self.user.ledger.clone(), self.lease);
        let key = Bytes::from(format!("{LOCK}/{lease:x}"));
        let put = RequestOp {
            request_put: Some(PutRequest {
                key: key.clone(),
                lease,
                ..PutRequest::default()
            }),
            ..RequestOp::default()
        };
        let delete = RequestOp {
            request_delete_range: Some(DeleteRangeRequest {
                key: key.clone(),
                ..DeleteRangeRequest::default()
            }),
            ..RequestOp::default()
        };
        // What the server does for the call: the second only if that is given up.
        for op in [put, delete.clone()] {
            ledger.on_call(Ask::Op(op.into()));
        }
        let (sent_us, name) = (ledger.now_us(), LOCK.into());
        let request = LockRequest { name, lease };
        let granted: LockResponse = client.call("/v3lockpb.Lock/Lock", &request).await?;
        ledger.on_lock(sent_us, &granted.key, (b"lock/", b"lock0"));
        sleep(self.user.dice.millis(0, 3_000)).await;
        self.ask(client, Ask::Op(delete.into())).await
    }
}

async fn send(
    client: &Client,
    ask: &Ask,
    promise: impl Fn(&LeaseResponse),
) -> Result<Told, Status> {
    let done: Acknowledgement = match *ask {
        Ask::Op(ref op) => return send_op(client, op).await,
        Ask::Grant { id, ttl } => {
            let request = LeaseGrantRequest { ttl, id };
            let lease = client.call("/etcdserverpb.Lease/LeaseGrant", &request);
            let lease = lease.await.inspect(promise)?;
            Acknowledgement {
                header: lease.header,
            }
        }
        Ask::KeepAlive(id) => {
            let request = LeaseId { id };
            let stream = client.stream("/etcdserverpb.Lease/LeaseKeepAlive", &request);
            let lease: LeaseResponse = stream.await?.next().await?;
            if lease.ttl > 0 {
                promise(&lease);
            }
            return Ok(Told::done(0, lease.ttl));
        }
        Ask::Revoke(id) => {
            let request = LeaseId { id };
            client
                .call("/etcdserverpb.Lease/LeaseRevoke", &request)
                .await?
        }
        Ask::Compact(revision) => {
            let physical = false;
            let request = CompactionRequest { revision, physical };
            client.call("/etcdserverpb.KV/Compact", &request).await?
        }
    };
    Ok(Told::done(done.header.unwrap_or_default().revision, ()))
}

async fn send_op(client: &Client, op: &RequestOp) -> Result<Told, Status> {
    let mut response = ResponseOp::default();
    let told = if let Some(range) = &op.request_range {
        let range = client.call("/etcdserverpb.KV/Range", range).await?;
        &mut response.response_range.insert(range).header
    } else if let Some(put) = &op.request_put {
        let put = client.call("/etcdserverpb.KV/Put", put).await?;
        &mut response.response_put.insert(put).header
    } else if let Some(delete) = &op.request_delete_range {
        let delete = client.call("/etcdserverpb.KV/DeleteRange", delete).await?;
        &mut response.response_delete_range.insert(delete).header
    } else {
        let txn = op.request_txn.clone().unwrap_or_default();
        let txn = client.call("/etcdserverpb.KV/Txn", &txn).await?;
        &mut response.response_txn.insert(txn).header
    };
    let revision = told.take().unwrap_or_default().revision;
    *told = header(revision);
    Ok(Told::done(revision, response))
}
