//! `quorate import --from-etcd`: copies a running etcd's keys, follows it, and ends when it is told to.

mod compaction;
mod switch;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_etcd::client::Responses;
use quorate_etcd::wire::{
    Acknowledgement, Empty, ImportRequest, KeyValue, LeaseGrantRequest, LeaseLeasesResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse, WatchResponse,
};
use quorate_state::kv::Keys;
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Etcd, RANGE};
use crate::online::Cli;
use crate::online::signals::{Signals, ended_by};
use crate::{Exit, Failure, OrFail as _};

/// A step takes no further key beyond so many bytes, and so many leases.
const STEP_BYTES: usize = 256 << 10;
const STEP_LEASES: usize = 1_000;
const LEASE_READS_MAX: usize = 64;
/// The default of `etcd.requestBytesMax`.
const REQUEST_BYTES_DEFAULT: usize = 1536 << 10;
/// How often a server of etcd that was lost is looked for, and for how long: one may be restarted meanwhile.
const PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 60;
/// How often the source is checked for a compaction and for new leases.
const CHORES_INTERVAL: Duration = Duration::from_millis(500);
/// If nothing is written for so long, the clients are taken to be stopped.
const QUIET: Duration = Duration::from_secs(5);

struct Copy {
    source: Etcd,
    target: Etcd,
    id: u64,
    /// The target has all up to it.
    revision: i64,
    /// The target has compacted its history before this revision. `None` if it cannot compact during an import.
    compacted: Option<i64>,
    /// The granted TTL of each of the source's leases. They are read in advance, to shorten the switch.
    leases: BTreeMap<i64, i64>,
    /// The command of `--stop-etcd`.
    stop_command: Option<String>,
    /// Whether writes to the source may be blocked.
    is_fenced: bool,
    is_source_stopped: bool,
}

/// `from` is a list of URLs, or the name of a context.
pub(crate) async fn run(
    cli: &Cli,
    from: &str,
    to: Option<&str>,
    stop_command: Option<&str>,
) -> Result<(), Failure> {
    let theirs = cli.options.of_others(from)?;
    let mut source = Etcd::connect(&theirs, Some(&theirs.server)).await?;
    // Nothing is lost by waiting for a large page.
    source.options.timeout = source.options.timeout.max(PAUSE * ATTEMPTS);
    let target = Etcd::connect(&cli.options, to).await?;
    let mut copy = Copy {
        source,
        target,
        id: RandomState::new().hash_one(from),
        revision: 0,
        compacted: Some(0),
        leases: BTreeMap::new(),
        stop_command: stop_command.map(str::to_owned),
        is_fenced: false,
        is_source_stopped: false,
    };
    let copied = copy.run().await;
    if copied.is_err() {
        copy.lift_fence().await;
    }
    copied.map_err(|mut failure| {
        if copy.is_source_stopped {
            failure.message.push_str(
                "; etcd is stopped, and the import may have finished: only if 'quorate health' keeps reporting an unfinished \
                 import, start etcd, run 'etcdctl alarm disarm', and run the import again",
            );
        } else if copy.revision > 0 {
            failure.message.push_str(
                "; the import is incomplete: keep the clients on etcd and run the import again",
            );
        }
        failure
    })
}

fn everything() -> Keys {
    Keys::with_prefix([].as_slice().into())
}

impl Copy {
    async fn run(&mut self) -> Result<(), Failure> {
        let keys = self.copy_keys().await?;
        let mut signals = Signals::ends().or_fail(Exit::Other)?;
        let (first, then) = match self.stop_command {
            Some(_) => ("To switch over,", "blocking writes to etcd".to_owned()),
            None => (
                "Stop the etcd clients, then",
                format!(
                    "the import finishes once etcd is reachable and has had no writes for {} s",
                    QUIET.as_secs()
                ),
            ),
        };
        say!(err: "quorate: copied {keys} keys at revision {}; now replicating changes. {first} press Ctrl-C here", self.revision);
        self.compacted = Some(self.revision + 1);
        let (tell, is_told) = watch::channel(false);
        let stops_etcd = self.stop_command.is_some();
        let told_twice = async {
            let signal = signals.next().await;
            // A terminal that is lost does not say that etcd's clients are stopped.
            // Nor does `kill` or a timeout ask for etcd to be stopped.
            if signal == Signal::HUP || (stops_etcd && signal != Signal::INT) {
                return signal;
            }
            tell.send_replace(true);
            say!(err: "quorate: {then}; press Ctrl-C again to abort");
            signals.next().await
        };
        tokio::select! {
            followed = self.follow(is_told) => followed,
            signal = told_twice => Err(Failure::new(ended_by(signal), "interrupted")),
        }
    }

    async fn follow(&mut self, mut is_told: watch::Receiver<bool>) -> Result<(), Failure> {
        let mut watch = self.source.watch(everything(), self.revision + 1).await?;
        let (mut quiet_since, mut chores_at) = (Instant::now(), Instant::now());
        loop {
            let is_to_end = *is_told.borrow_and_update();
            if is_to_end && self.stop_command.is_some() {
                return self.switch_over(watch).await;
            }
            let followed = tokio::select! {
                response = self.source.next(&mut watch) => {
                    quiet_since = Instant::now();
                    match response {
                        Ok(response) => Ok(self.copy_events(response).await?),
                        Err(failure) => Err(failure),
                    }
                }
                _ = is_told.changed() => {
                    quiet_since = Instant::now();
                    Ok(())
                }
                () = sleep_until(chores_at) => {
                    let done = self.do_chores().await;
                    chores_at = Instant::now() + CHORES_INTERVAL;
                    done
                }
                () = sleep_until(quiet_since + QUIET), if is_to_end => match self.is_complete().await {
                    Ok(true) => return self.finish().await,
                    checked => {
                        quiet_since = Instant::now();
                        checked.map(drop)
                    }
                },
            };
            if let Err(failure) = followed {
                watch = self.resume(failure).await?;
                quiet_since = Instant::now();
            }
        }
    }

    async fn do_chores(&mut self) -> Result<(), Failure> {
        self.follow_compaction().await?;
        self.read_leases().await
    }

    async fn copy_keys(&mut self) -> Result<usize, Failure> {
        let (target, id, begun, mut count) = (&self.target, self.id, &mut self.revision, 0);
        let listed = self.source.list((everything(), 0), async |revision, page| {
            if *begun == 0 {
                step(
                    target,
                    id,
                    ImportRequest {
                        begin: revision,
                        ..ImportRequest::default()
                    },
                )
                .await?;
                *begun = revision;
            }
            count += page.kvs.len();
            for keys in steps(page.kvs) {
                step(
                    target,
                    id,
                    ImportRequest {
                        keys,
                        ..ImportRequest::default()
                    },
                )
                .await?;
            }
            Ok(())
        });
        listed.await?;
        Ok(count)
    }

    async fn copy_events(&mut self, response: WatchResponse) -> Result<(), Failure> {
        let events: Vec<KeyValue> = response
            .events
            .into_iter()
            .filter_map(|event| event.kv)
            .collect();
        let last = events
            .last()
            .map_or(self.revision, |last| last.mod_revision);
        for events in steps(events) {
            self.step(ImportRequest {
                events,
                ..ImportRequest::default()
            })
            .await?;
        }
        self.revision = last;
        Ok(())
    }

    async fn step(&mut self, request: ImportRequest) -> Result<(), Failure> {
        match step(&self.target, self.id, request.clone()).await {
            // A token ends when nothing has happened for a while. What was refused has changed nothing.
            Err(failure) if failure.exit == Exit::Denied => {
                self.target.reconnect().await?;
                step(&self.target, self.id, request).await
            }
            done => done,
        }
    }

    async fn resume(&mut self, mut failure: Failure) -> Result<Responses<WatchResponse>, Failure> {
        if failure.exit != Exit::Unavailable {
            return Err(failure);
        }
        say!(err: "quorate: {}; retrying for one minute: the import cannot finish without etcd", failure.message);
        for _ in 0..ATTEMPTS {
            sleep(PAUSE).await;
            let resumed = async {
                self.source.reconnect().await?;
                self.source.watch(everything(), self.revision + 1).await
            };
            match resumed.await {
                Ok(watch) => return Ok(watch),
                Err(again) => failure = again,
            }
        }
        Err(failure)
    }

    /// Reads the leases for the last time. Returns false if there are changes that have not been copied.
    async fn is_complete(&mut self) -> Result<bool, Failure> {
        self.source.reconnect().await?;
        // An ID may have been revoked and granted again with another TTL.
        self.leases.clear();
        self.read_leases().await?;
        Ok(self.newest().await? == self.revision)
    }

    async fn finish(&mut self) -> Result<(), Failure> {
        let leases = self
            .leases
            .iter()
            .map(|(&id, &ttl)| LeaseGrantRequest { id, ttl });
        let leases: Vec<LeaseGrantRequest> = leases.collect();
        let last = self.revision;
        for leases in leases.chunks(STEP_LEASES).map(<[_]>::to_vec) {
            self.step(ImportRequest {
                leases,
                ..ImportRequest::default()
            })
            .await?;
        }
        self.step(ImportRequest {
            finish: last,
            ..ImportRequest::default()
        })
        .await?;
        let next = match self.stop_command {
            Some(_) => "Point the clients at",
            None => "Stop etcd and restart its clients with",
        };
        say!(err: "quorate: imported all keys and leases up to revision {last}. {next} Quorate's endpoints");
        Ok(())
    }

    /// What a majority of etcd's servers have by now.
    async fn newest(&self) -> Result<i64, Failure> {
        let request = RangeRequest {
            key: [0].as_slice().into(),
            count_only: true,
            ..RangeRequest::default()
        };
        let response: RangeResponse = self.source.call(RANGE, &request).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Makes [`Self::leases`] list the source's leases, and reads the TTLs that it lacks.
    async fn read_leases(&mut self) -> Result<(), Failure> {
        let listed: LeaseLeasesResponse = self
            .source
            .call("/etcdserverpb.Lease/LeaseLeases", &Empty {})
            .await?;
        let (source, known) = (&self.source, &self.leases);
        let read = async |id: i64| {
            if let Some(ttl) = known.get(&id) {
                return Ok(Some((id, *ttl)));
            }
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let lease: LeaseTimeToLiveResponse = source
                .call("/etcdserverpb.Lease/LeaseTimeToLive", &request)
                .await?;
            Ok::<_, Failure>((lease.ttl >= 0).then_some((id, lease.granted_ttl)))
        };
        let reads = stream::iter(listed.leases).map(|lease| read(lease.id));
        let leases: Vec<_> = reads
            .buffer_unordered(LEASE_READS_MAX)
            .try_collect()
            .await?;
        self.leases = leases.into_iter().flatten().collect();
        Ok(())
    }
}

/// A failure names the key of a step that has only one, which may be too large for the target.
async fn step(target: &Etcd, id: u64, request: ImportRequest) -> Result<(), Failure> {
    let request = ImportRequest { id, ..request };
    let done = target
        .call::<Acknowledgement>("/quorate.Import/Step", &request)
        .await;
    let mut pairs = request.keys.iter().chain(&request.events);
    let large = pairs.next().filter(|pair| pair.value.len() > STEP_BYTES);
    let described =
        large.map(|it| format!("key {} ({} bytes)", it.key.escape_ascii(), it.value.len()));
    match (done, described) {
        (Err(failure), Some(key)) => {
            Err(failure!((failure.exit): "cannot copy {key}: {}", failure.message))
        }
        (Ok(_), Some(key)) if large.is_some_and(|it| it.value.len() > REQUEST_BYTES_DEFAULT) => {
            say!(err: "quorate: copied {key}; clients can write a value of that size only if etcd.requestBytesMax is raised");
            Ok(())
        }
        (done, _) => done.map(drop),
    }
}

/// A large one goes alone.
fn steps(all: Vec<KeyValue>) -> Vec<Vec<KeyValue>> {
    let (mut steps, mut bytes) = (Vec::<Vec<KeyValue>>::new(), 0);
    for kv in all {
        // With its numbers.
        let size = kv.key.len() + kv.value.len() + 64;
        bytes += size;
        match steps.last_mut() {
            Some(step) if bytes <= STEP_BYTES => step.push(kv),
            _ => {
                steps.push(vec![kv]);
                bytes = size;
            }
        }
    }
    steps
}
