//! The service Auth: logging in, and the administration of users and roles.

use quorate_server::security::audit::{Outcome, Record};
use quorate_state::kv::{self, Access, Auth, AuthChange, Error, ROOT, Request, Secret};
use tonic::{Code, Status};

use super::kv::{keys, one_of};
use crate::call::Call;
use crate::errors::etcd;
use crate::tokens;
use crate::wire::*;

/// By their numbers.
const ACCESSES: [Access; 3] = [Access::Read, Access::Write, Access::Both];

type Changed = Result<Acknowledgement, Status>;

pub(super) async fn authenticate(
    call: Call,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    let (server, user) = (call.server(), request.name);
    let (header, (is_enabled, revision, hash)) = look(&call, |auth| {
        Ok((
            auth.is_enabled(),
            auth.revision(),
            auth.hash_of(&user).cloned(),
        ))
    })
    .await?;
    if !is_enabled {
        return Err(etcd(
            Code::FailedPrecondition,
            "authentication is not enabled",
        ));
    }
    let is_right = call.api().tokens.is_password(request.password, hash).await;
    let (address, now_ms) = (call.peer.address, server.clock.monotonic_ms());
    if !is_right {
        server.failures.note(address, now_ms);
    }
    server.audit.add(Record {
        user: Some(user.chars().take(256).collect()),
        identities: vec![quorate_protocol::Id::new(
            "ip",
            address.to_canonical().to_string(),
        )],
        operation: "etcdAuthenticate",
        result: if is_right {
            Outcome::Success
        } else {
            Outcome::Failure
        },
        ..Record::default()
    });
    tokio::time::sleep(server.failures.pause(address, now_ms)).await;
    if !is_right {
        return Err(etcd(
            Code::InvalidArgument,
            "authentication failed, invalid user ID or password",
        ));
    }
    let token = call.look(|store| {
        Ok(tokens::sign(
            store.secret(),
            &user,
            revision,
            server.clock.wall_ms(),
        ))
    })?;
    Ok(AuthenticateResponse { header, token })
}

pub(super) async fn status(call: Call, _: Empty) -> Result<AuthStatusResponse, Status> {
    let (header, (enabled, auth_revision)) =
        look(&call, |auth| Ok((auth.is_enabled(), auth.revision()))).await?;
    Ok(AuthStatusResponse {
        header,
        enabled,
        auth_revision,
    })
}

pub(super) async fn enable(call: Call, _: Empty) -> Changed {
    change(&call, AuthChange::Enable).await
}

pub(super) async fn disable(call: Call, _: Empty) -> Changed {
    change(&call, AuthChange::Disable).await
}

pub(super) async fn add_user(call: Call, request: UserAddRequest) -> Changed {
    let hash = match request.options {
        Some(UserAddOptions { no_password: true }) => None,
        _ => Some(hash(&call, request.password, &request.hashed_password).await?),
    };
    change(
        &call,
        AuthChange::AddUser {
            user: request.name,
            hash,
        },
    )
    .await
}

pub(super) async fn change_password(call: Call, request: ChangePasswordRequest) -> Changed {
    let hash = hash(&call, request.password, &request.hashed_password).await?;
    change(
        &call,
        AuthChange::ChangePassword {
            user: request.name,
            hash,
        },
    )
    .await
}

pub(super) async fn delete_user(call: Call, Name { name }: Name) -> Changed {
    change(&call, AuthChange::DeleteUser { user: name }).await
}

pub(super) async fn grant_role(
    call: Call,
    GrantRoleRequest { user, role }: GrantRoleRequest,
) -> Changed {
    change(&call, AuthChange::GrantRole { user, role }).await
}

pub(super) async fn revoke_role(
    call: Call,
    RevokeRoleRequest { name, role }: RevokeRoleRequest,
) -> Changed {
    change(&call, AuthChange::RevokeRole { user: name, role }).await
}

pub(super) async fn add_role(call: Call, Name { name }: Name) -> Changed {
    change(&call, AuthChange::AddRole { role: name }).await
}

pub(super) async fn delete_role(call: Call, RoleName { role }: RoleName) -> Changed {
    change(&call, AuthChange::DeleteRole { role }).await
}

pub(super) async fn grant_permission(call: Call, request: GrantPermissionRequest) -> Changed {
    let permission = request.perm.and_then(|perm| {
        let access = one_of(&ACCESSES, perm.perm_type)?;
        Some(kv::Permission {
            keys: keys(perm.key, perm.range_end),
            access,
        })
    });
    let permission =
        permission.ok_or_else(|| etcd(Code::InvalidArgument, "permission not given"))?;
    change(
        &call,
        AuthChange::GrantPermission {
            role: request.name,
            permission,
        },
    )
    .await
}

pub(super) async fn revoke_permission(call: Call, request: RevokePermissionRequest) -> Changed {
    let keys = keys(request.key, request.range_end);
    change(
        &call,
        AuthChange::RevokePermission {
            role: request.role,
            keys,
        },
    )
    .await
}

pub(super) async fn get_user(call: Call, Name { name }: Name) -> Result<RolesResponse, Status> {
    let (header, roles) = look(&call, |auth| {
        match call.caller.user() == Some(&name) {
            true => auth.check_user(&call.caller)?,
            false => auth.check_root(&call.caller)?,
        }
        Ok(auth
            .roles_of(&name)
            .ok_or(Error::UserNotFound)?
            .iter()
            .cloned()
            .collect())
    })
    .await?;
    Ok(RolesResponse { header, roles })
}

pub(super) async fn get_role(
    call: Call,
    RoleName { role }: RoleName,
) -> Result<RoleGetResponse, Status> {
    let (header, perm) = look(&call, |auth| {
        let own = call.caller.user().and_then(|user| auth.roles_of(user));
        match own.is_some_and(|own| own.contains(&role)) {
            true => auth.check_user(&call.caller)?,
            false => auth.check_root(&call.caller)?,
        }
        let granted = auth.permissions_of(&role).ok_or(Error::RoleNotFound)?;
        let permission = |(keys, access): (&kv::Keys, &Access)| Permission {
            perm_type: *access as i32,
            key: keys.key.clone(),
            range_end: keys.end.clone(),
        };
        Ok(match role == ROOT {
            true => vec![permission((
                &keys([].as_slice().into(), [0].as_slice().into()),
                &Access::Both,
            ))],
            false => granted.iter().map(permission).collect(),
        })
    })
    .await?;
    Ok(RoleGetResponse { header, perm })
}

pub(super) async fn list_users(call: Call, _: Empty) -> Result<UsersResponse, Status> {
    let all = |auth: &Auth| {
        auth.check_root(&call.caller)
            .map(|()| auth.users().cloned().collect())
    };
    let (header, users) = look(&call, all).await?;
    Ok(UsersResponse { header, users })
}

pub(super) async fn list_roles(call: Call, _: Empty) -> Result<RolesResponse, Status> {
    let all = |auth: &Auth| {
        auth.check_root(&call.caller)
            .map(|()| auth.roles().cloned().collect())
    };
    let (header, roles) = look(&call, all).await?;
    Ok(RolesResponse { header, roles })
}

async fn change(call: &Call, change: AuthChange) -> Changed {
    call.acknowledge(Request::Auth(change)).await
}

async fn look<T>(
    call: &Call,
    look: impl FnOnce(&Auth) -> Result<T, Error>,
) -> Result<(Option<ResponseHeader>, T), Status> {
    call.catch_up().await?;
    let (revision, seen) = call.look(|store| Ok((store.revision(), look(store.auth())?)))?;
    Ok((call.header(revision), seen))
}

/// Only for whom it is of any use: it takes long.
async fn hash(call: &Call, password: String, hashed: &str) -> Result<Secret, Status> {
    look(call, |auth| auth.check_root(&call.caller)).await?;
    call.api().tokens.hash(password, hashed).await
}
