//! The services Maintenance and Health: what operators and their tools ask.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_server::leadership::HandOverError;
use quorate_server::raft::Role;
use quorate_server::raft::leadership::Leadership;
use quorate_state::kv::{Note, Request, Store};
use tonic::{Code, Status};

use crate::call::{Call, Streams, member_id};
use crate::errors::{etcd, refused};
use crate::wire::*;
use crate::{MINOR_VERSION, VERSION};

const GET: i32 = 0;
const ACTIVATE: i32 = 1;
const DEACTIVATE: i32 = 2;
const NOSPACE: i32 = 1;
const CORRUPT: i32 = 2;
const ALARMED_MEMBERS_MAX: usize = 255;
/// etcd's hash of a store without keys. A hash of 0 would be missing from JSON.
const EMPTY_HASH: u32 = 1_084_519_789;
const SERVING: i32 = 1;
const SERVICE_UNKNOWN: i32 = 3;

pub(super) async fn status(call: Call, _: Empty) -> Result<StatusResponse, Status> {
    let server = call.server();
    let (revision, bytes, is_full) = call.look(|store| {
        store.auth().check_user(&call.caller)?;
        Ok((
            store.revision(),
            server.kv_quota_used_bytes(store).cast_signed(),
            store.is_full(),
        ))
    })?;
    let leader = match call.leadership() {
        Leadership::Mine { .. } => own_id(&call),
        Leadership::Other { leader, .. } => member_id(leader),
        Leadership::Unknown => 0,
    };
    let errors = [
        (leader == 0).then(|| "etcdserver: no leader".to_owned()),
        is_full.then(|| format!("memberID:{} alarm:NOSPACE", own_id(&call))),
    ];
    let index = server.replica.last_zxid().0.cast_unsigned();
    Ok(StatusResponse {
        header: call.header(revision),
        version: VERSION.to_owned(),
        // Tools divide by it.
        db_size: bytes.max(1),
        db_size_in_use: bytes.max(1),
        db_size_quota: server.config.etcd.quota_bytes.cast_signed(),
        leader,
        raft_index: index,
        raft_applied_index: index,
        raft_term: server.consensus.term(),
        errors: errors.into_iter().flatten().collect(),
        is_learner: server.consensus.role() == Role::Observer,
        storage_version: MINOR_VERSION.to_owned(),
    })
}

/// NOSPACE stops the whole ensemble, as in etcd, until it is disarmed for every member that it was raised for.
pub(super) async fn alarm(call: Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    call.catch_up().await?;
    let (revision, is_full, mut named) = call.look(|store| {
        store.auth().check_user(&call.caller)?;
        let named = store.note(Note::AlarmedMembers).filter(|_| store.is_full());
        let named = named.unwrap_or_default().split(',');
        let named: BTreeSet<u64> = named.filter_map(|id| id.parse().ok()).collect();
        Ok((store.revision(), store.is_full(), named))
    })?;
    // The quota raises the alarm for no member in particular.
    let is_by_quota = is_full && named.is_empty();
    let member = request.member_id;
    let reported = match (request.action, request.alarm) {
        (GET, 0 | NOSPACE) if is_by_quota => vec![own_id(&call)],
        (GET, 0 | NOSPACE) => named.into_iter().collect(),
        (ACTIVATE, NOSPACE) => {
            named.insert(member);
            set_alarm(&call, &named).await?;
            vec![member]
        }
        (DEACTIVATE, NOSPACE) => {
            let disarmed = match is_by_quota {
                true => vec![if member == 0 { own_id(&call) } else { member }],
                false => named
                    .extract_if(.., |id| [0, *id].contains(&member))
                    .collect(),
            };
            set_alarm(&call, &named).await?;
            disarmed
        }
        (ACTIVATE, CORRUPT) => {
            return Err(Status::unimplemented(
                "quorate: raising the CORRUPT alarm is not supported: a server whose state diverges stops serving \
                 automatically",
            ));
        }
        _ => Vec::new(),
    };
    let alarms = reported.into_iter().map(|member_id| AlarmMember {
        member_id,
        alarm: NOSPACE,
    });
    Ok(AlarmResponse {
        header: call.header(revision),
        alarms: alarms.collect(),
    })
}

async fn set_alarm(call: &Call, members: &BTreeSet<u64>) -> Result<(), Status> {
    if members.len() > ALARMED_MEMBERS_MAX {
        return Err(Status::resource_exhausted(
            "quorate: the alarm is already raised for 255 members: disarm it first",
        ));
    }
    // First, because the store checks the caller's permission only for this request.
    let is_full = !members.is_empty();
    call.write(Request::Alarm { is_full }).await?;
    let ids: Vec<String> = members.iter().map(u64::to_string).collect();
    call.write(Note::AlarmedMembers.set(ids.join(","))).await?;
    Ok(())
}

/// There is no file that would have holes.
pub(super) async fn defragment(call: Call, _: Empty) -> Result<Acknowledgement, Status> {
    as_root(&call)?;
    Ok(Acknowledgement::default())
}

pub(super) async fn hash(call: Call, _: Empty) -> Result<HashResponse, Status> {
    let HashKvResponse { header, hash, .. } = hash_kv(call, HashKvRequest::default()).await?;
    Ok(HashResponse { header, hash })
}

pub(super) async fn hash_kv(call: Call, request: HashKvRequest) -> Result<HashKvResponse, Status> {
    as_root(&call)?;
    let api = Arc::clone(&call.peer.api);
    let hashed = api
        .scans
        .run(move || hash_up_to(&call, request.revision))
        .await;
    hashed.map_err(|error| Status::internal(error.to_string()))?
}

fn hash_up_to(call: &Call, asked: i64) -> Result<HashKvResponse, Status> {
    let (view, revision, compacted) =
        call.look(|store| Ok((store.view(), store.revision(), store.compacted())))?;
    let hash_revision = if asked > 0 { asked } else { revision };
    // As in etcd, a request for the compacted revision gets the response from before that compaction.
    let earlier = (asked > 0 && asked == compacted).then(|| view.hash_before_compaction());
    let (hash, compacted) = match earlier.flatten() {
        Some(earlier) => earlier,
        None => (view.hash_up_to(hash_revision).map_err(refused)?, compacted),
    };
    Ok(HashKvResponse {
        header: call.header(revision),
        hash: match hash {
            0 => EMPTY_HASH,
            _ => u32::try_from(hash >> 32).unwrap_or_default(),
        },
        compact_revision: if compacted > 0 { compacted } else { -1 },
        hash_revision,
    })
}

pub(super) async fn move_leader(
    call: Call,
    request: MoveLeaderRequest,
) -> Result<Acknowledgement, Status> {
    as_root(&call)?;
    if !matches!(call.leadership(), Leadership::Mine { .. }) {
        return Err(etcd(Code::FailedPrecondition, "not leader"));
    }
    let server = call.server();
    let bad = || etcd(Code::FailedPrecondition, "bad leader transferee");
    let mut members = server.membership.listed().into_iter();
    let to = members
        .find(|member| member_id(member.server) == request.target_id)
        .ok_or_else(bad)?;
    match server.leadership.hand_over(Some(to.server)).await {
        Ok(_) => Ok(Acknowledgement::default()),
        Err(HandOverError::NoVoter { .. }) => Err(bad()),
        Err(error) => Err(Status::unavailable(format!("quorate: {error}"))),
    }
}

pub(super) async fn check_health(
    call: Call,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    call.look(Store::check_served)?;
    match request.service.is_empty() {
        true => Ok(HealthCheckResponse { status: SERVING }),
        false => Err(Status::not_found("unknown service")),
    }
}

/// It ends with the connection, which is closed when this server no longer serves.
pub(super) async fn watch_health(
    call: Call,
    mut streams: Streams<HealthCheckRequest, HealthCheckResponse>,
) -> Result<(), Status> {
    call.look(Store::check_served)?;
    let status = if streams.only().await?.service.is_empty() {
        SERVING
    } else {
        SERVICE_UNKNOWN
    };
    streams.send(HealthCheckResponse { status }).await?;
    std::future::pending().await
}

fn own_id(call: &Call) -> u64 {
    member_id(call.server().config.server_id.into())
}

fn as_root(call: &Call) -> Result<(), Status> {
    call.look(|store| store.auth().check_root(&call.caller))
}
