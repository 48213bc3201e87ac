//! Three servers that hold gigabytes: the load, a snapshot, a follower's restart, and a wiped follower's catch-up.
//!
//! The servers use their default snapshot rules, under which a snapshot is due when a large load ends.

mod phase;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::{Args, value_parser};
use quorate_etcd::wire::{Empty, RangeRequest, RangeResponse, StatusResponse};
use tokio::time::{sleep, timeout};

use self::phase::{COLUMNS, Phase, Roles};
use crate::compare::heading;
use crate::error::WrongAnswer;
use crate::etcd::channel::Channel;
use crate::etcd::fill::fill;
use crate::etcd::{RANGE, STATUS, prefix_end, requests};
use crate::servers::{Programs, Servers, System};
use crate::snapshots;
use crate::table::markdown;
use crate::{machine, print, report_progress};

const SERVERS: usize = 3;
const PREFIX: &str = "/values/";
/// What a key costs beyond its value, with a margin.
const KEY_BYTES: usize = 200;
/// For the bystanders' writes, reserved space and preallocated log segments.
const MARGIN_BYTES: usize = 1 << 30;
/// Long enough for the allocator to release what a snapshot has used.
const IDLE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct GigabytesArgs {
    /// GiB of values on each server, from 0.1 to 1024. The machine needs 4.5 times as much memory and 7 times as much disk space
    #[arg(long = "gib", value_name = "GIB", default_value = "4", value_parser = parse_gib)]
    total_bytes: usize,
    /// Size of a value
    #[arg(long, default_value_t = 4096, value_parser = value_parser!(u32).range(1_024..=1 << 20))]
    value_bytes: u32,
    #[command(flatten)]
    programs: Programs,
}

/// Returns bytes. Below the minimum, no snapshot would be due after the load.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the range is checked"
)]
fn parse_gib(text: &str) -> Result<usize, String> {
    match text.parse::<f64>() {
        Ok(gib) if (0.1..=1_024.0).contains(&gib) => Ok((gib * f64::from(1 << 30)) as usize),
        _ => Err("expected a number from 0.1 to 1024".to_owned()),
    }
}

/// Prints the report in Markdown.
pub(crate) async fn gigabytes(args: &GigabytesArgs) -> Result<()> {
    let programs = args.programs.with_etcd_api(true);
    ensure!(
        !programs.has(System::Before),
        "gigabytes measures one build: remove --before, and run it once per build with --quorate"
    );
    programs.require(&[System::Quorate])?;
    let heading = heading(&programs, &[System::Quorate], SERVERS)?;
    let value_bytes = args.value_bytes as usize;
    let keys = args.total_bytes / value_bytes;
    let store_bytes = keys * (value_bytes + KEY_BYTES);
    // Each server has the data in its log and in a snapshot.
    let disk_bytes = (SERVERS * 2 * store_bytes + MARGIN_BYTES) as u64;
    ensure!(
        machine::free_bytes(&programs.dir).is_none_or(|free| free >= disk_bytes),
        "{} needs {} GiB of free space: lower --gib, or choose another --dir",
        programs.dir.display(),
        disk_bytes.div_ceil(1 << 30)
    );
    let quota = format!("etcd.quotaBytes={}\n", store_bytes + MARGIN_BYTES);
    let mut servers = Servers::start_with(&programs, System::Quorate, SERVERS, &quota, "").await?;

    report_progress(COLUMNS);
    let (mut phases, mut steady_kib) = (Vec::new(), None);
    for event in Event::ALL {
        let run =
            async |servers: &mut Servers, roles| event.run(servers, roles, keys, value_bytes).await;
        let phase = Phase::measure(event.name(), &mut servers, run).await;
        let phase = phase.with_context(|| format!("phase \"{}\"", event.name()))?;
        if event == Event::Idle {
            steady_kib = Some(phase.resident_kib());
        }
        report_progress(&phase.row(steady_kib).join(" | "));
        phases.push(phase);
    }
    let rows: Vec<_> = phases.iter().map(|phase| phase.row(steady_kib)).collect();
    print(&format!(
        "{heading}{keys} values of {value_bytes} B ({} MiB). Steady state: {} MiB resident per server.\n\n{}",
        (keys * value_bytes) >> 20,
        steady_kib.unwrap_or_default() >> 10,
        markdown(COLUMNS, &rows)
    ))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Load,
    Snapshot,
    Idle,
    Restart,
    CatchUp,
}

impl Event {
    const ALL: [Self; 5] = [
        Self::Load,
        Self::Snapshot,
        Self::Idle,
        Self::Restart,
        Self::CatchUp,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Load => "Load",
            Self::Snapshot => "Snapshot on all servers",
            Self::Idle => "Idle",
            Self::Restart => "Restart of a follower",
            Self::CatchUp => "Catch-up of a wiped follower",
        }
    }

    /// Returns the duration of the event.
    async fn run(
        self,
        servers: &mut Servers,
        roles: Roles,
        keys: usize,
        value_bytes: usize,
    ) -> Result<Duration> {
        let since = Instant::now();
        match self {
            Self::Load => load(servers.addresses[roles.leader], keys, value_bytes).await?,
            Self::Snapshot => return snapshots::wait(servers).await,
            Self::Idle => sleep(IDLE).await,
            Self::Restart => {
                servers.kill(roles.restarted);
                return rejoin(servers, roles.restarted, keys).await;
            }
            Self::CatchUp => {
                servers.wipe(roles.restarted)?;
                return rejoin(servers, roles.restarted, keys).await;
            }
        }
        Ok(since.elapsed())
    }
}

async fn load(server: SocketAddr, keys: usize, value_bytes: usize) -> Result<()> {
    let key = |number| Bytes::from(format!("{PREFIX}{number:010}"));
    fill(&Channel::connect(server).await?, 0..keys, key, value_bytes)
        .await
        .map(drop)
}

/// Starts a server, and returns the time until it votes and serves a linearizable read of all `keys`.
async fn rejoin(servers: &mut Servers, index: usize, keys: usize) -> Result<Duration> {
    let since = Instant::now();
    servers.start_one(index)?;
    loop {
        if let Ok(Ok(count)) = timeout(POLL_TIMEOUT, count_at_voter(servers.addresses[index])).await
        {
            ensure!(
                count == keys as u64,
                WrongAnswer(format!("the follower has {count} of {keys} keys"))
            );
            return Ok(since.elapsed());
        }
        servers.check_running()?;
        sleep(POLL_INTERVAL).await;
    }
}

/// Counts the keys on a server. Fails if the server does not serve yet, or is a learner.
async fn count_at_voter(server: SocketAddr) -> Result<u64> {
    let channel = Channel::connect(server).await?;
    let page = RangeRequest {
        limit: 1,
        ..requests::range(PREFIX.into(), prefix_end(PREFIX))
    };
    let reply: RangeResponse = channel.call(RANGE, &page).await?;
    // After the read, so that the status reflects the current membership.
    let status: StatusResponse = channel.call(STATUS, &Empty {}).await?;
    ensure!(!status.is_learner, "the server is a learner");
    Ok(reply.count.cast_unsigned())
}
