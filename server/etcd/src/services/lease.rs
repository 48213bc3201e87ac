//! The service Lease. A keep-alive is a write like any other: once it is answered, no leader can miss it.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use quorate_server::serving::kv::KvError;
use quorate_state::kv::{Access, Answer, Done, Error, Lease, Request};
use tonic::Status;

use crate::call::{Call, Streams};
use crate::errors::failed;
use crate::wire::*;

/// Of one stream, which a client for Go has for all its leases.
const KEEP_ALIVES_AT_ONCE: usize = 256;
/// What a list of a lease's keys takes for each: its slot, and the header that makes the key shareable.
const LISTED_KEY_BYTES: usize = 64;

pub(super) async fn grant(call: Call, request: LeaseGrantRequest) -> Result<LeaseResponse, Status> {
    let answer = call
        .write(Request::Grant {
            id: request.id,
            ttl_s: request.ttl,
        })
        .await?;
    Ok(renewed(&call, &answer))
}

pub(super) async fn revoke(call: Call, LeaseId { id }: LeaseId) -> Result<Acknowledgement, Status> {
    call.acknowledge(Request::Revoke { id }).await
}

pub(super) async fn keep_alive(
    call: Call,
    mut streams: Streams<LeaseId, LeaseResponse>,
) -> Result<(), Status> {
    let (mut under_way, mut has_more) = (FuturesOrdered::new(), true);
    loop {
        tokio::select! {
            next = streams.next(), if has_more && under_way.len() < KEEP_ALIVES_AT_ONCE => match next? {
                Some(LeaseId { id }) => {
                    call.renew_token();
                    under_way.push_back(renew(&call, id));
                }
                None => has_more = false,
            },
            Some(response) = under_way.next() => streams.send(response?).await?,
            else => return Ok(()),
        }
    }
}

async fn renew(call: &Call, id: i64) -> Result<LeaseResponse, Status> {
    let write = call.admit_write(Request::Renew { id }).await?;
    if !is_retired(call, id).await? {
        match call.try_write(write).await {
            Ok(answer) => return Ok(renewed(call, &answer)),
            Err(KvError::Refused(Error::LeaseNotFound)) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    let header = call.header(call.look(|store| Ok(store.revision()))?);
    Ok(LeaseResponse { header, id, ttl: 0 })
}

/// Every server has the retired leases from its first snapshot on, so only a positive result can be outdated.
async fn is_retired(call: &Call, id: i64) -> Result<bool, Status> {
    let look = || {
        call.look(
            |store| match store.leases().get(&id).is_some_and(Lease::is_retired) {
                true => store
                    .check_lease(&call.caller, id, Access::Write)
                    .map(|()| true),
                false => Ok(false),
            },
        )
    };
    if matches!(look(), Ok(false)) {
        return Ok(false);
    }
    // The ID may have been revoked and granted again through another server.
    call.catch_up().await?;
    look()
}

fn renewed(call: &Call, answer: &Answer) -> LeaseResponse {
    let (id, ttl) = match answer.done {
        Done::Renewed { id, lease } => (id, lease.ttl_s),
        _ => (0, 0),
    };
    LeaseResponse {
        header: call.header(answer.revision),
        id,
        ttl,
    }
}

pub(super) async fn time_to_live(
    call: Call,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let id = request.id;
    call.begin_read(None).await?;
    call.catch_up().await?;
    let count = call.look(|store| {
        store.check_served()?;
        store.auth().check_user(&call.caller)?;
        if request.keys {
            store.check_lease(&call.caller, id, Access::Read)?;
        }
        Ok(store.keys_of(id).take_while(|_| request.keys).count())
    })?;
    // Before the list is built, so that a refused call costs no memory.
    let _charge = call.charge(count * LISTED_KEY_BYTES)?;
    let (revision, granted, keys) = call.look(|store| {
        let mut keys = Vec::with_capacity(count);
        if request.keys {
            store.check_lease(&call.caller, id, Access::Read)?;
            keys.extend(store.keys_of(id).cloned());
        }
        Ok((
            store.revision(),
            store.leases().get(&id).map(|lease| lease.ttl_s),
            keys,
        ))
    })?;
    let left_ms = call.server().replica.lease_left_ms(id).unwrap_or(0);
    Ok(LeaseTimeToLiveResponse {
        header: call.header(revision),
        id,
        ttl: granted.map_or(-1, |_| (left_ms.saturating_sub(1) / 1000).cast_signed()),
        granted_ttl: granted.unwrap_or(0),
        keys,
    })
}

pub(super) async fn leases(call: Call, _: Empty) -> Result<LeaseLeasesResponse, Status> {
    call.begin_read(None).await?;
    call.catch_up().await?;
    let (revision, leases) = call.look(|store| {
        store.check_served()?;
        store.auth().check_user(&call.caller)?;
        for id in store.leases().keys() {
            store.check_lease(&call.caller, *id, Access::Read)?;
        }
        Ok((
            store.revision(),
            store
                .leases()
                .keys()
                .map(|id| LeaseId { id: *id })
                .collect(),
        ))
    })?;
    Ok(LeaseLeasesResponse {
        header: call.header(revision),
        leases,
    })
}
