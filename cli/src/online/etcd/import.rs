//! `quorate import --from-etcd`: copies a running etcd's keys, follows it, and ends when it is told to.

use std::cell::Cell;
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
use crate::online::signals::{Signals, ended_by};
use crate::{Exit, Failure, OrFail as _};

/// A step takes no further key beyond so many bytes, and so many leases.
const STEP_BYTES: usize = 256 << 10;
const STEP_LEASES: usize = 1_000;
/// How often a server of etcd that was lost is looked for, and for how long: one may be restarted meanwhile.
const PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 60;
/// If nothing is written for so long, the clients are taken to be stopped.
const QUIET: Duration = Duration::from_secs(5);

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
        say!(err: "quorate: copied {keys} keys at revision {}; now replicating changes. Stop the etcd clients, then \
            press Ctrl-C here", self.revision);
        let is_told = Cell::new(false);
        let told_twice = async {
            let signal = signals.next().await;
            // A terminal that is lost does not say that etcd's clients are stopped.
            if signal == rustix::process::Signal::HUP {
                return signal;
            }
            is_told.set(true);
            say!(err: "quorate: the import finishes once etcd is reachable and has had no writes for {} s; press \
                Ctrl-C again to abort", QUIET.as_secs());
            signals.next().await
        };
        tokio::select! {
            followed = self.follow(&is_told) => followed,
            signal = told_twice => Err(Failure::new(ended_by(signal), "interrupted")),
        }
    }

    async fn follow(&mut self, is_told: &Cell<bool>) -> Result<(), Failure> {
        let mut watch = self.source.watch(everything(), self.revision + 1).await?;
        loop {
            let is_to_end = is_told.get();
            let patience = if is_to_end { QUIET } else { PAUSE };
            let failure = match timeout(patience, self.source.next(&mut watch)).await {
                Ok(Ok(response)) => {
                    self.copy_events(response).await?;
                    continue;
                }
                Ok(Err(failure)) => failure,
                Err(_) if !is_to_end => continue,
                Err(_) => match self.last_leases().await {
                    Ok(Some(leases)) => return self.finish(&leases).await,
                    Ok(None) => continue,
                    Err(failure) => failure,
                },
            };
            watch = self.resume(failure).await?;
        }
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

    /// `None` if there are changes that have not been copied.
    async fn last_leases(&mut self) -> Result<Option<Vec<LeaseGrantRequest>>, Failure> {
        self.source.reconnect().await?;
        let leases = self.leases().await?;
        Ok((self.newest().await? == self.revision).then_some(leases))
    }

    async fn finish(&mut self, leases: &[LeaseGrantRequest]) -> Result<(), Failure> {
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
        say!(err: "quorate: imported all keys and leases up to revision {last}. Stop etcd and restart its clients with \
            Quorate's endpoints");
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
