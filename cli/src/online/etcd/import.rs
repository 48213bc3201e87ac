//! `quorate import --from-etcd`: copies a running etcd's keys, follows it, and ends when it is told to.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use quorate_etcd::client::Responses;
use quorate_etcd::wire::{
    Acknowledgement, Empty, ImportRequest, KeyValue, LeaseGrantRequest, LeaseLeasesResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse, WatchResponse,
};
use quorate_state::kv::Keys;
use tokio::time::{sleep, timeout};

use super::{Etcd, RANGE};
use crate::online::Cli;
use crate::online::signals::Signals;
use crate::{Exit, Failure, OrFail as _};

/// A step takes no further key beyond so many bytes, and so many leases.
const STEP_BYTES: usize = 256 << 10;
const STEP_LEASES: usize = 1_000;
/// How often a server of etcd that was lost is looked for, and for how long: one may be restarted meanwhile.
const PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 60;

struct Copy {
    source: Etcd,
    target: Etcd,
    id: u64,
    /// The target has all up to it.
    revision: i64,
}

/// `from` is a list of URLs, or the name of a context.
pub(crate) async fn run(cli: &Cli, from: &str, to: Option<&str>) -> Result<(), Failure> {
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
    };
    copy.run().await.map_err(|mut failure| {
        if copy.revision > 0 {
            failure.message.push_str(
                "; the import is not finished: leave the clients at etcd, and run it again",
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
        say!(err: "quorate: {keys} keys of revision {} are copied, and changes are followed. Stop etcd's clients, \
            then press Ctrl-C here", self.revision);
        let mut watch = self.source.watch(everything(), self.revision + 1).await?;
        loop {
            let next = tokio::select! {
                next = self.source.next(&mut watch) => next,
                _ = signals.next() => break,
            };
            match next {
                Ok(response) => self.copy_events(response).await?,
                Err(failure) if failure.exit == Exit::Unavailable => {
                    watch = self.resume(failure).await?
                }
                Err(failure) => return Err(failure),
            }
        }
        tokio::select! {
            finished = self.finish(watch) => finished,
            _ = signals.next() => bail!(Other: "stopped"),
        }
    }

    async fn copy_keys(&mut self) -> Result<usize, Failure> {
        let (target, id, begun, mut count) = (&self.target, self.id, &mut self.revision, 0);
        let listed = self.source.list(everything(), async |revision, page| {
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
        say!(err: "quorate: {}; trying again", failure.message);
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

    async fn finish(&mut self, mut watch: Responses<WatchResponse>) -> Result<(), Failure> {
        self.source.reconnect().await?;
        // Keys first: a lease that has ended by then has none.
        let mut leases = Vec::new();
        let mut last = self.newest().await?;
        for _ in 0..2 {
            while self.revision < last {
                let next = timeout(PAUSE * ATTEMPTS, self.source.next(&mut watch)).await;
                let silent = |_| failure!(Unavailable: "etcd does not tell what has happened up to revision {last}");
                self.copy_events(next.map_err(silent)??).await?;
            }
            leases = self.leases().await?;
            last = self.newest().await?;
            if last == self.revision {
                break;
            }
        }
        if last > self.revision {
            bail!(Conflict: "etcd is still being written to: stop all its clients first");
        }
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
        say!(err: "quorate: all up to revision {last} is imported, with {} leases. Stop etcd, and start its clients \
            with Quorate's addresses", leases.len());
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

    async fn leases(&self) -> Result<Vec<LeaseGrantRequest>, Failure> {
        let listed: LeaseLeasesResponse = self
            .source
            .call("/etcdserverpb.Lease/LeaseLeases", &Empty {})
            .await?;
        let mut leases = Vec::new();
        for id in listed.leases.iter().map(|lease| lease.id) {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let lease: LeaseTimeToLiveResponse = self
                .source
                .call("/etcdserverpb.Lease/LeaseTimeToLive", &request)
                .await?;
            leases.extend((lease.ttl >= 0).then_some(LeaseGrantRequest {
                id,
                ttl: lease.granted_ttl,
            }));
        }
        Ok(leases)
    }
}

async fn step(target: &Etcd, id: u64, request: ImportRequest) -> Result<(), Failure> {
    let done = target
        .call::<Acknowledgement>("/quorate.Import/Step", &ImportRequest { id, ..request })
        .await;
    done.map(drop)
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
