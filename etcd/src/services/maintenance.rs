//! The services Cluster, Maintenance and Health: what operators and their tools ask.

use std::sync::Arc;

use quorate_server::consensus::Role;
use quorate_server::consensus::hand_over::HandOverError;
use quorate_server::consensus::leadership::Leadership;
use quorate_state::kv::{Request, Store};
use tonic::{Code, Status};

use crate::VERSION;
use crate::call::{Call, Streams, member_id};
use crate::errors::{etcd, refused};
use crate::wire::*;

const NOSPACE: i32 = 1;
const SERVING: i32 = 1;
const SERVICE_UNKNOWN: i32 = 3;

pub(super) async fn member_list(
    call: Call,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        call.catch_up().await?;
    }
    let listed = call.server().consensus.members().listed();
    let members = call.look(|store| {
        store.auth().check_user(&call.caller)?;
        let members = listed.into_iter().map(|member| Member {
            id: member_id(member.server),
            name: format!("server.{}", member.server),
            peer_urls: member
                .address
                .iter()
                .map(|address| format!("quorate://{address}"))
                .collect(),
            client_urls: store
                .url_of(member.server)
                .map(str::to_owned)
                .into_iter()
                .collect(),
            is_learner: !member.votes,
        });
        Ok(members.collect())
    })?;
    Ok(MemberListResponse {
        header: call.header(0),
        members,
    })
}

pub(super) async fn status(call: Call, _: Empty) -> Result<StatusResponse, Status> {
    let server = call.server();
    let (revision, bytes, is_full) = call.look(|store| {
        store.auth().check_user(&call.caller)?;
        Ok((
            store.revision(),
            store.bytes().cast_signed(),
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
        storage_version: VERSION.to_owned(),
    })
}

/// There is one alarm, for all members, as they have the same keys.
pub(super) async fn alarm(call: Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    call.catch_up().await?;
    let (revision, was_full) = call.look(|store| {
        store.auth().check_user(&call.caller)?;
        Ok((store.revision(), store.is_full()))
    })?;
    let is_told = match (request.action, request.alarm) {
        (0, 0 | NOSPACE) => was_full,
        (action @ (1 | 2), NOSPACE) => {
            call.write(Request::Alarm {
                is_full: action == 1,
            })
            .await?;
            action == 1 || was_full
        }
        (1, 2) => {
            return Err(Status::unimplemented(
                "quorate: raising the CORRUPT alarm is not supported: a server whose state diverges stops serving \
                 automatically",
            ));
        }
        _ => false,
    };
    let alarm = is_told.then(|| AlarmMember {
        member_id: own_id(&call),
        alarm: NOSPACE,
    });
    Ok(AlarmResponse {
        header: call.header(revision),
        alarms: alarm.into_iter().collect(),
    })
}

/// There is no file that would have holes.
pub(super) async fn defragment(call: Call, _: Empty) -> Result<Acknowledgement, Status> {
    as_root(&call)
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
    let hash = view.hash_up_to(hash_revision).map_err(refused)?;
    Ok(HashKvResponse {
        header: call.header(revision),
        hash: u32::try_from(hash >> 32).unwrap_or_default(),
        compact_revision: if compacted > 0 { compacted } else { -1 },
        hash_revision,
    })
}

pub(super) async fn move_leader(
    call: Call,
    request: MoveLeaderRequest,
) -> Result<Acknowledgement, Status> {
    let done = as_root(&call)?;
    if !matches!(call.leadership(), Leadership::Mine { .. }) {
        return Err(etcd(Code::FailedPrecondition, "not leader"));
    }
    let consensus = &call.server().consensus;
    let bad = || etcd(Code::FailedPrecondition, "bad leader transferee");
    let mut members = consensus.members().listed().into_iter();
    let to = members
        .find(|member| member_id(member.server) == request.target_id)
        .ok_or_else(bad)?;
    match consensus.hand_over(Some(to.server)).await {
        Ok(_) => Ok(done),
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

fn as_root(call: &Call) -> Result<Acknowledgement, Status> {
    let revision = call.look(|store| {
        store
            .auth()
            .check_root(&call.caller)
            .map(|()| store.revision())
    })?;
    Ok(Acknowledgement {
        header: call.header(revision),
    })
}
