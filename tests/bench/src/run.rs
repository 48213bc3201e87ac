//! A measured run over ZooKeeper's protocol: a closed loop over many connections.
//!
//! Every connection keeps a fixed number of operations in flight. Each reply is followed by a new
//! request, and the requests that follow one read are sent in one write. Replies must arrive in
//! request order, with the correct xid and a plausible length; anything else fails the run.
//!
//! Latency runs from just before a request is handed to the kernel until its reply has been read.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, BytesMut};
use clap::Args;
use quorate_protocol::Xid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::error::{WrongAnswer, code_name};
use crate::load::{self, Job, Outcome, Shared, Stop, Tally, shared};
use crate::session::{REPLY_HEADER_BYTES, Session, peek_reply};
use crate::stream::TlsArgs;
use crate::tree::Tree;
use crate::workload::{DATA_BYTES, Op, Shape, Workload};
use crate::{parse_seconds, print};

/// Large enough to read the replies to ten 1 KiB gets in one call, with a margin.
const INPUT_BYTES: usize = 64 << 10;

/// What to measure, and on which tree.
#[derive(Args, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunConfig {
    #[arg(long, value_enum)]
    pub(crate) op: Op,
    /// Connections, each with a session of its own
    #[arg(long, default_value_t = 1)]
    pub(crate) clients: usize,
    /// Requests each client keeps outstanding
    #[arg(long, default_value_t = 1)]
    pub(crate) outstanding: usize,
    #[command(flatten)]
    pub(crate) shape: Shape,
    /// How long each contender keeps a lock.
    #[arg(skip)]
    pub(crate) hold: Duration,
}

impl RunConfig {
    pub(crate) fn new(op: Op, clients: usize, outstanding: usize) -> Self {
        Self {
            op,
            clients,
            outstanding,
            shape: Shape::new(200, 10_000, DATA_BYTES),
            hold: Duration::ZERO,
        }
    }
}

#[derive(Args)]
pub(crate) struct RunArgs {
    /// The servers to spread the clients over, separated by commas
    #[arg(long, default_value = "127.0.0.1:2181", value_delimiter = ',')]
    server: Vec<SocketAddr>,
    #[command(flatten)]
    config: RunConfig,
    #[command(flatten)]
    tls: TlsArgs,
    /// Seconds to measure for
    #[arg(long, default_value_t = 5.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Operations to measure, instead of seconds
    #[arg(long)]
    count: Option<u64>,
    /// Seconds to drive the server before measuring
    #[arg(long, default_value_t = 1.0, value_parser = parse_seconds)]
    warmup: f64,
    /// The servers' processes, separated by commas, to report their processor time
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
}

/// Creates a tree, runs the measurement and prints the result on one line.
pub(crate) async fn run(args: &RunArgs) -> Result<()> {
    args.tls.apply()?;
    let job = Job {
        servers: &args.server,
        config: args.config,
        warmup: Duration::from_secs_f64(args.warmup),
        stop: match args.count {
            Some(count) => Stop::Count(count),
            None => Stop::After(Duration::from_secs_f64(args.seconds)),
        },
        pids: &args.pid,
    };
    print(&args.config.line(&measure_afresh(&job).await?))
}

/// Measures on a newly created tree, and removes the tree afterwards.
pub(crate) async fn measure_afresh(job: &Job<'_>) -> Result<Outcome> {
    let tree = Tree::make(job.servers, job.config.shape).await?;
    let measured = measure(&tree, job).await;
    // Clean up after a failure too, if the server still responds.
    let removed = tree.remove().await;
    let outcome = measured?;
    removed?;
    Ok(outcome)
}

/// Measures once. Fails if any reply was an error.
pub(crate) async fn measure(tree: &Tree, job: &Job<'_>) -> Result<Outcome> {
    let (clients, outstanding) = (job.config.clients, job.config.outstanding);
    let some = clients > 0 && outstanding > 0;
    ensure!(some, "at least one client and one request");
    let workload = shared(Workload::new(tree, job.config)?);
    let sessions = Session::open_many(job.servers, clients).await?;
    let run = |session, tally| keep_asking(session, outstanding, Arc::clone(&workload), tally);
    let (mut outcome, sessions) = load::measure(sessions, job, run).await?;
    let served = sessions.iter().map(|session| f64::from(session.next_xid));
    let (least, most) = served.fold((f64::MAX, 0.0), |(least, most), served| {
        (served.min(least), served.max(most))
    });
    outcome.fairness = least / most;
    Session::close_many(sessions).await?;
    Ok(outcome)
}

/// A request that has no reply yet.
struct Pending {
    xid: i32,
    /// The request's template index, for checking the reply.
    request: usize,
    /// Whether its reply completes the operation.
    is_last: bool,
    sent: Instant,
}

/// Keeps `outstanding` operations in flight on one connection until the run ends.
async fn keep_asking(
    mut session: Session,
    outstanding: usize,
    workload: Shared<Workload>,
    tally: Shared<Tally>,
) -> Result<Session> {
    let next_xid = &mut session.next_xid;
    let (mut reader, mut writer) = tokio::io::split(&mut session.stream);
    let mut input = BytesMut::with_capacity(INPUT_BYTES);
    let mut output = BytesMut::with_capacity(INPUT_BYTES);
    let mut pending: VecDeque<Pending> = VecDeque::new();
    let mut sent = Instant::now();
    let requests = workload.lock().requests_per_op();
    loop {
        // Encodes as many new operations as were completed.
        {
            let (mut workload, mut tally) = (workload.lock(), tally.lock());
            while pending.len() <= requests * (outstanding - 1) && tally.begin(sent) {
                let numbers = workload.next(&mut output, *next_xid);
                for request in numbers.clone() {
                    pending.push_back(Pending {
                        xid: *next_xid,
                        request,
                        is_last: request + 1 == numbers.end,
                        sent,
                    });
                    *next_xid = next_xid.wrapping_add(1).max(1);
                }
            }
        }
        if pending.is_empty() {
            return Ok(session);
        }
        input.reserve(INPUT_BYTES / 2);
        // Read and write concurrently: a server may stop reading until its replies are consumed.
        tokio::select! {
            biased;
            written = writer.write_buf(&mut output), if !output.is_empty() => {
                written.context("sending requests")?;
                if output.is_empty() {
                    writer.flush().await.context("sending requests")?;
                }
                continue;
            }
            read = reader.read_buf(&mut input) => {
                let read = read.context("reading replies")?;
                ensure!(read > 0, "the server closed a connection; its log says why");
            }
        }
        sent = Instant::now();
        let (workload, mut tally) = (workload.lock(), tally.lock());
        while let Some((reply, body_bytes)) = peek_reply(&input)? {
            input.advance(REPLY_HEADER_BYTES + body_bytes);
            let due = pending.pop_front();
            let Some(due) = due.filter(|due| reply.xid == Xid(due.xid)) else {
                bail!(WrongAnswer::not_due(reply.xid));
            };
            let (op, code) = (workload.op, reply.err);
            ensure!(code == 0, "{op} was refused: {}", code_name(code));
            workload.check(due.request, body_bytes)?;
            if due.is_last {
                tally.record(due.sent, sent);
            }
        }
    }
}

impl RunConfig {
    pub(crate) fn line(&self, outcome: &Outcome) -> String {
        let (op, clients, outstanding) = (self.op, self.clients, self.outstanding);
        let data_bytes = self.shape.data_bytes;
        let (rate, seconds) = (outcome.ops_per_second(), outcome.elapsed.as_secs_f64());
        let [p50, p90, p99, p999, max] =
            [0.5, 0.9, 0.99, 0.999, 1.0].map(|q| outcome.latency_us(q));
        let own = outcome.own_us_per_op();
        let servers = outcome.server_us_per_op();
        let servers = servers.map_or_else(String::new, |us| format!(", servers {us:.2} us/op"));
        format!(
            "{op}, {data_bytes} B, {clients} x {outstanding}: {rate:.0} ops/s in {seconds:.2} s; \
             latency us p50 {p50:.0} p90 {p90:.0} p99 {p99:.0} p99.9 {p999:.0} max {max:.0}; \
             generator {own:.2} us/op{servers}"
        )
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::floor;

    async fn start_floor() -> (tempfile::TempDir, SocketAddr) {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, path) = (listener.local_addr().unwrap(), dir.path().to_owned());
        tokio::spawn(async move { floor::serve(listener, &path, 100, 1 << 20).await });
        (dir, address)
    }

    async fn run(server: SocketAddr, op: Op, data_bytes: usize) -> Result<Outcome> {
        let mut config = RunConfig::new(op, 5, 7);
        config.shape.data_bytes = data_bytes;
        let job = Job {
            servers: &[server],
            config,
            warmup: Duration::ZERO,
            stop: Stop::Count(2_000),
            pids: &[],
        };
        measure_afresh(&job).await
    }

    #[tokio::test]
    async fn a_counted_run_measures_exactly_the_requested_operations() {
        let (_dir, server) = start_floor().await;
        for op in Op::value_variants().iter().copied() {
            let outcome = run(server, op, 100).await.unwrap();
            assert_eq!(outcome.ops, 2_000, "{op:?}");
            assert!(outcome.latency_us(1.0) > 0.0, "{op:?}");
        }
    }

    #[tokio::test]
    async fn a_reply_with_the_wrong_data_length_fails_the_run() {
        let (_dir, server) = start_floor().await;
        let error = run(server, Op::Get, 101).await.unwrap_err();
        assert!(error.is::<WrongAnswer>(), "{error}");
    }
}
