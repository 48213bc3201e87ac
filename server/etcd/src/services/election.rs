//! The services Lock and Election: a line of keys `NAME/LEASE`, in which the oldest holds or leads.
//!
//! Most clients make the same keys by themselves, and both kinds exclude each other.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorate_server::system::tasks;
use quorate_state::kv::{
    Answer, Compare, Delete, Done, Error, Keys, Op, Pair, Put, Range, Relation, Request, Sort,
    SortBy, Target, Txn,
};
use tonic::{Code, Status};

use super::kv::key_value;
use crate::call::{Call, Streams};
use crate::errors::{failed, limited, refused};
use crate::watches::{Turn, Watcher};
use crate::wire::{
    Acknowledgement, CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
    LockRequest, LockResponse, ProclaimRequest, UnlockRequest,
};

/// Of the lease for a caller who brings none. Nobody keeps it alive.
const TTL_S: i64 = 60;
/// What a call that waits in line holds beyond an ordinary call: its state, two watches and HTTP/2's buffers.
const WAITER_BYTES: usize = 10 << 10;

pub(super) async fn lock(call: Call, request: LockRequest) -> Result<LockResponse, Status> {
    let (revision, own) = win(&call, &request.name, request.lease, Bytes::new())
        .await
        .map_err(as_etcd)?;
    Ok(LockResponse {
        header: call.header(revision),
        key: own.key,
    })
}

pub(super) async fn unlock(call: Call, request: UnlockRequest) -> Result<Acknowledgement, Status> {
    call.acknowledge(Request::Op(delete(request.key)))
        .await
        .map_err(as_etcd)
}

pub(super) async fn campaign(
    call: Call,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease, value } = request;
    let (revision, own) = win(&call, &name, lease, value).await.map_err(as_etcd)?;
    let leader = Some(LeaderKey {
        name,
        key: own.key,
        rev: own.create_revision,
        lease: own.lease,
    });
    Ok(CampaignResponse {
        header: call.header(revision),
        leader,
    })
}

pub(super) async fn proclaim(
    call: Call,
    request: ProclaimRequest,
) -> Result<Acknowledgement, Status> {
    let leader = given(request.leader)?;
    let put = put(leader.key.clone(), request.value, leader.lease);
    let answer = call
        .write(only_if(leader.key, Target::Create(leader.rev), put))
        .await
        .map_err(as_etcd)?;
    match answer.done {
        Done::Txn {
            succeeded: true, ..
        } => Ok(Acknowledgement {
            header: call.header(answer.revision),
        }),
        _ => Err(Status::unknown("election: not leader")),
    }
}

pub(super) async fn resign(
    call: Call,
    request: ProclaimRequest,
) -> Result<Acknowledgement, Status> {
    let LeaderKey { key, rev, .. } = given(request.leader)?;
    call.acknowledge(only_if(key.clone(), Target::Create(rev), delete(key)))
        .await
        .map_err(as_etcd)
}

pub(super) async fn leader(call: Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    call.begin_read(Some(&Op::Range(oldest(&request.name, 0))))
        .await?;
    call.catch_up().await?;
    let (revision, leader) = first(&call, oldest(&request.name, 0))
        .await
        .map_err(as_etcd)?;
    let leader = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
    Ok(LeaderResponse {
        header: call.header(revision),
        kv: Some(key_value(leader)),
    })
}

pub(super) async fn observe(
    call: Call,
    mut streams: Streams<LeaderRequest, LeaderResponse>,
) -> Result<(), Status> {
    let name = streams.only().await?.name;
    call.begin_read(Some(&Op::Range(oldest(&name, 0)))).await?;
    let _admitted = call
        .peer
        .client
        .admit_watch(&call.caller)
        .map_err(|it| limited(&it))?;
    call.catch_up().await?;
    let watcher = call.api().watches.watcher();
    let mut at = watch(&watcher, 0, &line(&name), 0)?;
    let mut told = None;
    loop {
        // As of each change, so that none is left out. What is compacted by then is.
        let leader = match first(&call, oldest(&name, at)).await {
            Err(status) if status.code() == Code::OutOfRange => {
                first(&call, oldest(&name, 0)).await
            }
            found => found,
        };
        if let (_, Some(leader)) = leader.map_err(as_etcd)?
            && told < Some((leader.create_revision, leader.mod_revision))
        {
            told = Some((leader.create_revision, leader.mod_revision));
            let header = call.header(at.max(leader.mod_revision));
            streams
                .send(LeaderResponse {
                    header,
                    kv: Some(key_value(leader)),
                })
                .await?;
        }
        watcher.due().await;
        at = loop {
            match watcher.turn(|_, _| false) {
                Some((_, Turn::Unfinished)) => tokio::task::yield_now().await,
                Some((_, Turn::UpTo(revision))) => break revision,
                _ => break watch(&watcher, 0, &line(&name), 0)?,
            }
        };
    }
}

/// Gets in line, and waits until nobody is before. Returns a revision at which that is so, and the caller's key.
async fn win(
    call: &Call,
    name: &[u8],
    mut lease: i64,
    value: Bytes,
) -> Result<(i64, Pair), Status> {
    let _charge = call.charge(WAITER_BYTES)?;
    if lease == 0
        && let Done::Renewed { id, .. } = call
            .write(Request::Grant {
                id: 0,
                ttl_s: TTL_S,
            })
            .await?
            .done
    {
        lease = id;
    }
    let sign = if lease < 0 { "-" } else { "" };
    let key = Bytes::from(
        [
            name,
            format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes(),
        ]
        .concat(),
    );
    // In a task, so that a key which is made after the caller has gone is deleted as well.
    let waits = Arc::new(());
    let entering = tasks::spawn(call.server().replica.pause().outside(Place::take(
        call.clone(),
        Arc::downgrade(&waits),
        key.clone(),
        value,
        lease,
    )));
    let mut place = entering
        .await
        .map_err(|error| Status::internal(error.to_string()))??;
    let before = Range {
        sort: Sort {
            by: SortBy::Create,
            descends: true,
        },
        create_revisions: (0, place.created_at - 1),
        ..oldest(name, 0)
    };
    let mut is_current = true;
    loop {
        let (revision, ahead) = first(call, before.clone()).await?;
        let own = Range {
            keys: Keys::one(key.clone()),
            ..Range::default()
        };
        let own = first(call, own)
            .await?
            .1
            .filter(|own| own.create_revision == place.created_at);
        let own = own.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
        match ahead {
            None if is_current => {
                place.is_left = false;
                return Ok((revision, own));
            }
            // This server may be behind, and the caller's lease over by now.
            None => call.catch_up().await?,
            Some(ref ahead) => {
                let watcher = call.api().watches.watcher();
                watch(&watcher, 0, &Keys::one(ahead.key.clone()), revision + 1)?;
                watch(&watcher, 1, &Keys::one(key.clone()), revision + 1)?;
                call.while_served(async {
                    watcher.due().await;
                    Ok(())
                })
                .await?;
            }
        }
        is_current = ahead.is_none();
    }
}

/// A key in a line, which is deleted if its caller goes away while it waits.
struct Place {
    call: Call,
    key: Bytes,
    created_at: i64,
    is_left: bool,
}

impl Place {
    /// A second call with the same lease takes the place over by its put: the first may not delete what the second is
    /// told that it holds.
    async fn take(
        call: Call,
        waits: Weak<()>,
        key: Bytes,
        value: Bytes,
        lease: i64,
    ) -> Result<Self, Status> {
        let put = Request::Op(put(key.clone(), value, lease));
        let written = call.peer.client.write(waits, call.admit_write(put).await?);
        let answer = written.await.map_err(failed)?;
        let (created_at, is_left) = match answer.done {
            Done::Put {
                previous: Some(previous),
            } => (previous.create_revision, false),
            _ => (answer.revision, true),
        };
        Ok(Self {
            call,
            key,
            created_at,
            is_left,
        })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.is_left {
            let (call, key) = (self.call.clone(), self.key.clone());
            let leave = only_if(key.clone(), Target::Mod(self.created_at), delete(key));
            // If this fails, the key goes with its lease.
            let leave = async move { call.write(leave).await.ok() };
            tasks::spawn(self.call.server().replica.pause().outside(leave));
        }
    }
}

/// These services have no codes of their own. What passes by itself keeps its code, so that clients try again.
fn as_etcd(status: Status) -> Status {
    match status.code() {
        Code::Unavailable => status,
        _ => Status::unknown(status.message()),
    }
}

fn given(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    match leader {
        // A key that is not there was created at 0.
        Some(leader) if leader.rev <= 0 => Err(Status::unknown("election: not leader")),
        Some(leader) => Ok(leader),
        None => Err(Status::unknown("\"leader\" field must be provided")),
    }
}

fn watch(watcher: &Watcher<'_>, id: i64, keys: &Keys, start: i64) -> Result<i64, Status> {
    let added = watcher.add(id, keys, start);
    added.ok_or_else(|| {
        Status::resource_exhausted("quorate: this server has reached its watch limit")
    })
}

fn line(name: &[u8]) -> Keys {
    Keys::with_prefix([name, b"/"].concat().into())
}

fn oldest(name: &[u8], revision: i64) -> Range {
    let sort = Sort {
        by: SortBy::Create,
        descends: false,
    };
    Range {
        keys: line(name),
        revision,
        limit: 1,
        sort,
        ..Range::default()
    }
}

/// The store's revision, and the first key that is found.
async fn first(call: &Call, range: Range) -> Result<(i64, Option<Pair>), Status> {
    match call.read(&Op::Range(range)).await?.0 {
        Answer {
            revision,
            done: Done::Range(found),
        } => Ok((revision, found.pairs.into_iter().next())),
        _ => Err(refused(Error::KeyNotFound)),
    }
}

fn put(key: Bytes, value: Bytes, lease: i64) -> Op {
    Op::Put(Put {
        key,
        value: Some(value),
        lease: Some(lease),
        wants_previous: true,
    })
}

fn delete(key: Bytes) -> Op {
    Op::Delete(Delete {
        keys: Keys::one(key),
        wants_previous: false,
    })
}

fn only_if(key: Bytes, target: Target, then: Op) -> Request {
    let compare = vec![Compare {
        keys: Keys::one(key),
        relation: Relation::Equal,
        target,
    }];
    Request::Op(Op::Txn(Txn {
        compare,
        success: vec![then],
        failure: Vec::new(),
    }))
}
