//! Checks the sizing guide: three servers under a memory limit, with a full store.
//!
//! Each step runs one command at its largest size. A server may refuse it for lack of memory, but must neither exit nor cause
//! an election. Small keys are the worst case, because each needs a tombstone when it is deleted.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::Args;
use futures_util::stream::{self, StreamExt as _};
use quorate_etcd::wire::{
    Acknowledgement, AlarmRequest, CompactionRequest, Empty, RangeRequest, WatchRequest,
    WatchResponse,
};
use quorate_protocol::extension::{ExtendedWrite, Subtree};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::Create;
use quorate_protocol::{ErrorCode, Request};

use crate::etcd::channel::Channel;
use crate::etcd::{
    self, COMPACT, DELETE_RANGE, PUT, RANGE, TXN, TXN_OPERATIONS_MAX, WATCH, requests,
};
use crate::servers::{Programs, Servers, System};
use crate::session::{SILENCE_MAX, Session};
use crate::table::markdown;
use crate::workload::{create, set_data};
use crate::{machine, report_progress};

const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
const HASH: &str = "/etcdserverpb.Maintenance/HashKV";
const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
/// The limit is twice the quota plus this, so that either the quota or the capacity is reached first.
const BASE_MIB: u64 = 200;
/// Just below the default limits for a request.
const VALUE_BYTES_MAX: usize = 1_570_000;
const DATA_BYTES_MAX: usize = 1_048_000;
const RECURSIVE_DELETE_MAX: usize = 10_000;
const ROOM_KEYS: usize = 80_000;
/// The etcd port is this far below the client port, at an address of its own.
const ETCD_PORT_OFFSET: u16 = 5_000;
const EPHEMERAL: i32 = 1;

#[derive(Args, Debug)]
pub(crate) struct MemoryArgs {
    /// The memory limit of each server in MiB, set with ulimit -d
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(256..=1 << 20))]
    limit_mib: u64,
    /// Further lines for the servers' zoo.cfg
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    programs: Programs,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Puts small keys until the quota or the capacity refuses them, with one lease if the flag is set.
    Fill(bool),
    /// Deletes and compacts some keys, because a full ensemble rejects the znodes of the next steps.
    MakeRoom,
    Range,
    Hash,
    Snapshot,
    WatchStreams,
    LargeZnodeWrites,
    RecursiveDelete,
    SessionClose,
    /// With the deleted keys in the response if the flag is set.
    Delete(bool),
    Restart,
    Compact,
    LargePuts,
    Revoke,
}

impl Step {
    fn creates_znodes(self) -> bool {
        matches!(
            self,
            Self::LargeZnodeWrites | Self::RecursiveDelete | Self::SessionClose
        )
    }
}

const STEPS: [(&str, Step); 19] = [
    ("put small keys until refused", Step::Fill(false)),
    ("range over all keys", Step::Range),
    ("hash", Step::Hash),
    ("snapshot save", Step::Snapshot),
    ("watch streams until refused", Step::WatchStreams),
    ("delete and compact 80,000 keys", Step::MakeRoom),
    ("200 pipelined setData of 1 MB", Step::LargeZnodeWrites),
    (
        "recursive delete of 10,000 long paths",
        Step::RecursiveDelete,
    ),
    (
        "lock znodes until refused, then close the session",
        Step::SessionClose,
    ),
    ("delete all keys with prev_kv", Step::Delete(true)),
    ("delete all keys, with a watcher", Step::Delete(false)),
    ("restart", Step::Restart),
    ("compact", Step::Compact),
    ("put leased keys until refused", Step::Fill(true)),
    ("revoke their lease", Step::Revoke),
    ("compact", Step::Compact),
    ("put values of 1.5 MB until refused", Step::LargePuts),
    ("snapshot save", Step::Snapshot),
    ("restart", Step::Restart),
];

struct Scene {
    servers: Servers,
    lease: i64,
}

/// Returns the report in Markdown.
pub(crate) async fn memory(args: &MemoryArgs) -> Result<String> {
    let quota_mib = (args.limit_mib - BASE_MIB) / 2;
    let settings = format!(
        "etcd.quotaBytes={}\netcdPortAddress=127.0.0.2\n{}\n",
        quota_mib << 20,
        args.set.join("\n")
    );
    let first = format!(
        "ulimit -d {}\nexport QUORATE_ETCD_PORT_NUMBER=$(($(sed -n 's/^clientPort=//p' zoo.cfg) - {ETCD_PORT_OFFSET}))",
        args.limit_mib << 10
    );
    let programs = args.programs.with_etcd_api(false);
    let servers = Servers::start_with(&programs, System::Quorate, 3, &settings, &first).await?;
    let mut scene = Scene { servers, lease: 0 };
    let (mut term, mut rows) = (scene.term().await?, Vec::new());
    let mut elections = Vec::new();
    for (name, step) in STEPS {
        if step.creates_znodes() {
            scene.wait_for_headroom().await.context(name)?;
        }
        scene
            .servers
            .pids()
            .into_iter()
            .try_for_each(machine::reset_peak)?;
        let since = Instant::now();
        let outcome = scene.play(step).await;
        // First, because a server that has exited explains any other error.
        scene.servers.check_running().context(name)?;
        let mut outcome = outcome.context(name)?;
        let before = std::mem::replace(&mut term, scene.term().await.context(name)?);
        if before != term && !matches!(step, Step::Restart) {
            outcome.push_str(", with an election");
            elections.push(name);
        }
        let mut peak_mib = 0;
        for pid in scene.servers.pids() {
            peak_mib = peak_mib.max(machine::memory(pid)?.rss_peak_kib >> 10);
        }
        let seconds = format!("{:.1}", since.elapsed().as_secs_f64());
        let row = vec![name.to_owned(), outcome, seconds, peak_mib.to_string()];
        report_progress(&row.join(" | "));
        rows.push(row);
    }
    ensure!(
        elections.is_empty(),
        "there was an election during: {}",
        elections.join("; ")
    );
    let table = markdown("Step | Outcome | Time (s) | Highest peak (MiB)", &rows);
    Ok(format!(
        "Limit {} MiB, quota {quota_mib} MiB.\n\n{table}",
        args.limit_mib
    ))
}

fn all_keys() -> RangeRequest {
    requests::range("/keys/".into(), "/keys0".into())
}

fn watch_all_keys() -> WatchRequest {
    let all = all_keys();
    requests::watch(all.key, all.range_end)
}

/// Names the limit behind an error. Any other error is returned.
fn refusal(error: anyhow::Error) -> Result<&'static str> {
    match format!("{error:#}").replace("%20", " ") {
        text if text.contains("space exceeded") => Ok("refused by the quota"),
        text if text.contains("memory budget") => Ok("refused by the budget"),
        text if text.contains("capacity") => Ok("refused by the capacity"),
        text if text.contains("memory limit") => Ok("refused by the backstop"),
        _ => Err(error),
    }
}

fn done_or_refused(result: Result<()>) -> Result<String> {
    Ok(result.map_or_else(refusal, |()| Ok("done"))?.to_owned())
}

/// Makes `at_once` calls at a time until one is refused. Returns how many have succeeded, and the refusal.
async fn until_refused(
    at_once: usize,
    call: impl AsyncFn(usize) -> Result<Acknowledgement>,
) -> Result<(usize, &'static str)> {
    let mut count = 0;
    loop {
        let calls = stream::iter(count..count + at_once).map(|number| call(number));
        let mut refused = None;
        for result in calls.buffered(at_once).collect::<Vec<_>>().await {
            match result {
                Ok(_) => count += 1,
                Err(error) => refused = Some(refusal(error)?),
            }
        }
        if let Some(refused) = refused {
            return Ok((count, refused));
        }
    }
}

impl Scene {
    fn etcd_address(&self, index: usize) -> SocketAddr {
        SocketAddr::from((
            [127, 0, 0, 2],
            self.servers.addresses[index].port() - ETCD_PORT_OFFSET,
        ))
    }

    /// Waits until all servers have applied everything, and returns the term.
    async fn term(&mut self) -> Result<u64> {
        for index in 0..3 {
            let (address, patience) = (self.etcd_address(index), SILENCE_MAX);
            let check = || self.servers.check_running();
            crate::servers::wait(address, true, Instant::now(), patience, check).await?;
        }
        etcd::term(self.etcd_address(0)).await
    }

    /// Waits until the leader has released the memory of the previous step, and accepts a large znode.
    async fn wait_for_headroom(&mut self) -> Result<()> {
        let leader = self.servers.leader().await?;
        let mut session = Session::open(self.servers.addresses[leader]).await?;
        let probe = Request::Create(Create {
            flags: EPHEMERAL,
            ..create("/probe".to_owned(), &vec![1; DATA_BYTES_MAX])
        });
        let since = Instant::now();
        while session.call(&probe).await?.0 != 0 {
            ensure!(
                since.elapsed() < SILENCE_MAX,
                "the leader still refuses writes"
            );
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        session.close().await
    }

    async fn play(&mut self, step: Step) -> Result<String> {
        let leader = self.servers.leader().await?;
        let (zookeeper, address) = (self.servers.addresses[leader], self.etcd_address(leader));
        let channel = Channel::connect(address).await?;
        match step {
            Step::Fill(is_leased) => {
                if is_leased {
                    self.lease = etcd::grant_lease(&channel, 86_400).await?;
                }
                return fill(&channel, self.lease).await;
            }
            Step::MakeRoom => {
                let delete = requests::delete(key(0), key(ROOM_KEYS), false);
                channel.discard(DELETE_RANGE, &delete).await?;
                compact(&channel, address).await?;
            }
            Step::Range => return done_or_refused(channel.discard(RANGE, &all_keys()).await),
            Step::Hash => channel.discard(HASH, &Empty {}).await?,
            Step::Snapshot => channel.discard(SNAPSHOT, &Empty {}).await?,
            Step::WatchStreams => return watch_streams(&channel).await,
            Step::LargeZnodeWrites => large_znode_writes(zookeeper).await?,
            Step::RecursiveDelete => recursive_delete(zookeeper).await?,
            Step::SessionClose => return session_close(zookeeper).await,
            Step::Delete(previous) => {
                let mut watch = channel.stream(WATCH, &watch_all_keys()).await?;
                watch.next::<WatchResponse>().await?;
                let all = all_keys();
                let delete = requests::delete(all.key, all.range_end, previous);
                let deleted = channel.discard(DELETE_RANGE, &delete).await;
                match previous {
                    true => return done_or_refused(deleted),
                    false => deleted?,
                }
            }
            Step::Restart => self.servers.restart().await?,
            Step::Compact => compact(&channel, address).await?,
            Step::LargePuts => {
                let value = Bytes::from(vec![1; VALUE_BYTES_MAX]);
                let put = async |number| {
                    let (key, value) = (format!("/large/{number}").into(), value.clone());
                    channel.call(PUT, &requests::put(key, value, 0)).await
                };
                let (count, refused) = until_refused(4, put).await?;
                return Ok(format!("{count} values, then {refused}"));
            }
            Step::Revoke => etcd::revoke_lease(&channel, self.lease).await?,
        }
        Ok("done".to_owned())
    }
}

fn key(number: usize) -> Bytes {
    format!("/keys/{number:010}").into()
}

async fn fill(channel: &Channel, lease: i64) -> Result<String> {
    let put = |number: usize| requests::put(key(number), "10.0.0.1:8080".into(), lease);
    let txn = async |number: usize| {
        let numbers = number * TXN_OPERATIONS_MAX..(number + 1) * TXN_OPERATIONS_MAX;
        channel.call(TXN, &requests::txn(numbers.map(put))).await
    };
    let (count, refused) = until_refused(4, txn).await?;
    let outcome = format!("{} keys, then {refused}", count * TXN_OPERATIONS_MAX);
    ensure!(
        lease != 0 || refused.contains("quota") || refused.contains("capacity"),
        "refused below both the quota and the capacity: {outcome}"
    );
    Ok(outcome)
}

/// Frees the quota. As in etcd, a compaction keeps the tombstones of its own revision, so this writes and compacts again.
async fn compact(channel: &Channel, address: SocketAddr) -> Result<()> {
    let compact = async || {
        let (revision, physical) = (etcd::revision(address).await?, true);
        let request = CompactionRequest { revision, physical };
        channel.discard(COMPACT, &request).await
    };
    compact().await?;
    // DEACTIVATE and NOSPACE.
    let disarm = AlarmRequest {
        action: 2,
        member_id: 0,
        alarm: 1,
    };
    channel.discard(ALARM, &disarm).await?;
    let put = requests::put("/compacted".into(), Bytes::new(), 0);
    channel.discard(PUT, &put).await?;
    compact().await
}

async fn watch_streams(channel: &Channel) -> Result<String> {
    let (mut streams, request) = (Vec::new(), watch_all_keys());
    loop {
        let mut stream = channel.stream(WATCH, &request).await?;
        if stream
            .next::<WatchResponse>()
            .await
            .is_ok_and(|reply| !reply.canceled)
        {
            streams.push(stream);
        } else {
            return Ok(format!("{} streams", streams.len()));
        }
    }
}

async fn large_znode_writes(server: SocketAddr) -> Result<()> {
    let (mut session, data) = (Session::open(server).await?, vec![1; DATA_BYTES_MAX]);
    session
        .ask(&Request::Create(create("/large".to_owned(), &data)))
        .await?;
    let (request, mut xids) = (
        Request::SetData(set_data("/large".to_owned(), &data)),
        Vec::new(),
    );
    for _ in 0..200 {
        xids.push(session.send(&request).await?);
    }
    for xid in xids {
        let (code, _) = session.reply(xid).await?;
        ensure!(code == 0, "a write failed with error {code}");
    }
    session.close().await
}

async fn recursive_delete(server: SocketAddr) -> Result<()> {
    let (mut session, path) = (
        Session::open(server).await?,
        format!("/{}", "p".repeat(4_000)),
    );
    let children = (1..RECURSIVE_DELETE_MAX).map(|number| format!("{path}/{number}"));
    let paths = [path.clone()].into_iter().chain(children);
    session
        .pipeline(paths.map(|path| Request::Create(create(path, b""))))
        .await?;
    let delete = ExtendedWrite::RemoveRecursive(Subtree { path, limit: -1 });
    session.ask(&Request::ExtendedWrite(delete)).await?;
    session.close().await
}

async fn session_close(server: SocketAddr) -> Result<String> {
    const AT_ONCE: usize = 500;
    let mut session = Session::open(server).await?;
    session
        .ask(&Request::Create(create("/lock".to_owned(), b"")))
        .await?;
    let contender = |number| {
        MultiOp::Create(Create {
            flags: EPHEMERAL,
            ..create(
                format!("/lock/_c_{number:0400}-lock-{number:010}"),
                b"10.0.0.1",
            )
        })
    };
    let mut count = 0;
    loop {
        let multi = Request::Multi((count..count + AT_ONCE).map(contender).collect());
        match session.call(&multi).await?.0 {
            0 => count += AT_ONCE,
            code if code == ErrorCode::QuotaExceeded.code() => break,
            code => bail!("a create failed with error {code}"),
        }
    }
    session.ask(&Request::CloseSession).await?;
    Ok(format!("{count} znodes"))
}
