//! The service Cluster: the list of members, and changes to it.

use http::Uri;
use quorate_server::serving::kv_members::{KvMember, MemberChange, MemberError};
use quorate_server::system::network::unix::PEER_PREFIX;
use tonic::{Code, Status};

use crate::call::{Call, member_id};
use crate::errors::{etcd, failed};
use crate::wire::*;

pub(super) async fn list(
    call: Call,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        call.catch_up().await?;
    }
    call.look(|store| store.auth().check_user(&call.caller))?;
    let members = call.server().kv_members().map_err(failed)?;
    Ok(MemberListResponse {
        header: call.header(0),
        members: members.into_iter().map(member_of).collect(),
    })
}

pub(super) async fn add(
    call: Call,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    let (host, port) = peer_address(&call, &request.peer_urls)?;
    let added = match request.is_learner {
        true => MemberChange::AddLearner(host, port),
        false => MemberChange::AddVoter(host, port),
    };
    let (id, MemberListResponse { header, members }) = change(&call, &added).await?;
    Ok(MemberAddResponse {
        header,
        member: members.iter().find(|member| member.id == id).cloned(),
        members,
    })
}

pub(super) async fn remove(call: Call, request: MemberId) -> Result<MemberListResponse, Status> {
    let removed = MemberChange::Remove(server_of(request.id)?);
    Ok(change(&call, &removed).await?.1)
}

pub(super) async fn promote(call: Call, request: MemberId) -> Result<MemberListResponse, Status> {
    let promoted = MemberChange::Promote(server_of(request.id)?);
    Ok(change(&call, &promoted).await?.1)
}

pub(super) async fn update(
    call: Call,
    request: MemberUpdateRequest,
) -> Result<MemberListResponse, Status> {
    let (host, port) = peer_address(&call, &request.peer_urls)?;
    let moved = MemberChange::Move(server_of(request.id)?, host, port);
    Ok(change(&call, &moved).await?.1)
}

async fn change(call: &Call, change: &MemberChange) -> Result<(u64, MemberListResponse), Status> {
    let server = call.server();
    let changed = server.change_kv_members(&call.caller, call.peer.address, change);
    let (server, members) = changed.await.map_err(refusal)?;
    let response = MemberListResponse {
        header: call.header(0),
        members: members.into_iter().map(member_of).collect(),
    };
    Ok((member_id(server), response))
}

fn member_of(member: KvMember) -> Member {
    Member {
        id: member_id(member.server),
        name: member.name,
        peer_urls: member.peer_url.into_iter().collect(),
        client_urls: member.client_url.into_iter().collect(),
        is_learner: member.is_learner,
    }
}

fn server_of(member: u64) -> Result<u8, Status> {
    let mut servers = 0..u8::MAX;
    let server = servers.find(|server| member_id((*server).into()) == member);
    server.ok_or_else(|| refusal(MemberError::NotFound))
}

fn peer_address(call: &Call, urls: &[String]) -> Result<(String, u16), Status> {
    let invalid = || etcd(Code::InvalidArgument, "given member URLs are invalid");
    let url: Uri = match urls {
        [] => return Err(invalid()),
        [url] => url.trim().parse().map_err(|_| invalid())?,
        _ => {
            return Err(Status::invalid_argument(
                "quorate: a member can have only one peer URL",
            ));
        }
    };
    let (
        Some(scheme @ ("http" | "https" | "unix" | "unixs")),
        Some(host),
        Some(port @ 1..),
        "" | "/",
    ) = (url.scheme_str(), url.host(), url.port_u16(), url.path())
    else {
        return Err(invalid());
    };
    match (scheme.ends_with('s'), call.server().config.tls.quorum) {
        (true, false) => {
            return Err(Status::invalid_argument(
                "quorate: the peers of this ensemble do not use TLS: use the scheme of the other members' peer URLs",
            ));
        }
        // The member list shows the URL that counts.
        (false, true) => tracing::warn!(
            %url,
            "the peers of this ensemble always use TLS: start that member with an https peer URL"
        ),
        _ => {}
    }
    Ok(match scheme.starts_with("unix") {
        true => (format!("{PEER_PREFIX}{host}"), port),
        false => (host.trim_matches(['[', ']']).to_owned(), port),
    })
}

/// With etcd's texts where it has one: kubeadm and the Go client compare them.
fn refusal(error: MemberError) -> Status {
    let precondition = |text| etcd(Code::FailedPrecondition, text);
    match error {
        MemberError::NotFound => etcd(Code::NotFound, "member not found"),
        MemberError::AddressInUse => precondition("Peer URLs already exists"),
        MemberError::NotLearner => precondition("can only promote a learner member"),
        MemberError::LearnerNotReady => {
            precondition("can only promote a learner member which is in sync with leader")
        }
        MemberError::NoQuorum(_) => {
            precondition("re-configuration failed due to not enough started members")
        }
        MemberError::Store(error) => failed(error),
        MemberError::Unavailable(_) => Status::unavailable(format!("quorate: {error}")),
        _ => Status::failed_precondition(format!("quorate: {error}")),
    }
}
