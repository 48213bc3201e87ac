//! Every call that is answered, by its names in gRPC and at the gateway, with the login that it needs.

mod auth;
mod election;
mod import;
pub(crate) mod kv;
mod lease;
mod maintenance;
mod members;
mod range_stream;
mod snapshot;
mod watch;

use std::sync::LazyLock;

use tonic::Status;

use crate::call::{Handler, Login, Method};

macro_rules! methods {
    ($($service:literal { $($name:literal $($gateway:literal)* => $login:ident $kind:ident($answer:path),)* })*) => {
        [$($(Method {
            path: concat!("/", $service, "/", $name),
            gateway: &[$($gateway),*],
            login: Login::$login,
            handler: Handler::$kind($answer),
            index: 0,
        },)*)*].into_iter().enumerate().map(|(index, method)| Method { index, ..method }).collect()
    };
}

/// The most frequent come first.
pub(crate) static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
    methods! {
        "etcdserverpb.KV" {
            "Range" "kv/range" => User query(kv::range),
            "Txn" "kv/txn" => User unary(kv::txn),
            "Put" "kv/put" => User unary(kv::put),
            "DeleteRange" "kv/deleterange" => User unary(kv::delete_range),
            "RangeStream" => User streaming(range_stream::range_stream),
            "Compact" "kv/compaction" => Root unary(kv::compact),
        }
        "etcdserverpb.Watch" {
            "Watch" "watch" => None streaming(watch::watch),
        }
        "etcdserverpb.Lease" {
            "LeaseGrant" "lease/grant" => User unary(lease::grant),
            "LeaseRevoke" "lease/revoke" "kv/lease/revoke" => User unary(lease::revoke),
            "LeaseKeepAlive" "lease/keepalive" => User streaming(lease::keep_alive),
            "LeaseTimeToLive" "lease/timetolive" "kv/lease/timetolive" => User query(lease::time_to_live),
            "LeaseLeases" "lease/leases" "kv/lease/leases" => User query(lease::leases),
        }
        "v3lockpb.Lock" {
            "Lock" "lock/lock" => User unary(election::lock),
            "Unlock" "lock/unlock" => User unary(election::unlock),
        }
        "v3electionpb.Election" {
            "Campaign" "election/campaign" => User unary(election::campaign),
            "Proclaim" "election/proclaim" => User unary(election::proclaim),
            "Leader" "election/leader" => User query(election::leader),
            "Observe" "election/observe" => User streaming(election::observe),
            "Resign" "election/resign" => User unary(election::resign),
        }
        "etcdserverpb.Cluster" {
            "MemberList" "cluster/member/list" => User unary(members::list),
            "MemberAdd" "cluster/member/add" => Root unary(members::add),
            "MemberRemove" "cluster/member/remove" => Root unary(members::remove),
            "MemberUpdate" "cluster/member/update" => Root unary(members::update),
            "MemberPromote" "cluster/member/promote" => Root unary(members::promote),
        }
        "etcdserverpb.Maintenance" {
            "Status" "maintenance/status" => User unary(maintenance::status),
            "Alarm" "maintenance/alarm" => User unary(maintenance::alarm),
            "Defragment" "maintenance/defragment" => Root unary(maintenance::defragment),
            "Snapshot" "maintenance/snapshot" => Root streaming(snapshot::snapshot),
            "Hash" "maintenance/hash" => Root unary(maintenance::hash),
            "HashKV" "maintenance/hashkv" => Root unary(maintenance::hash_kv),
            "MoveLeader" "maintenance/transfer-leadership" => Root unary(maintenance::move_leader),
        }
        "quorate.Import" {
            "Step" => Root unary(import::step),
        }
        "grpc.health.v1.Health" {
            "Check" => None unary(maintenance::check_health),
            "Watch" => None streaming(maintenance::watch_health),
        }
        "etcdserverpb.Auth" {
            "Authenticate" "auth/authenticate" => None unary(auth::authenticate),
            "AuthEnable" "auth/enable" => Root unary(auth::enable),
            "AuthDisable" "auth/disable" => Root unary(auth::disable),
            "AuthStatus" "auth/status" => None unary(auth::status),
            "UserAdd" "auth/user/add" => Root unary(auth::add_user),
            "UserGet" "auth/user/get" => User query(auth::get_user),
            "UserList" "auth/user/list" => Root query(auth::list_users),
            "UserDelete" "auth/user/delete" => Root unary(auth::delete_user),
            "UserChangePassword" "auth/user/changepw" => Root unary(auth::change_password),
            "UserGrantRole" "auth/user/grant" => Root unary(auth::grant_role),
            "UserRevokeRole" "auth/user/revoke" => Root unary(auth::revoke_role),
            "RoleAdd" "auth/role/add" => Root unary(auth::add_role),
            "RoleGet" "auth/role/get" => User query(auth::get_role),
            "RoleList" "auth/role/list" => Root query(auth::list_roles),
            "RoleDelete" "auth/role/delete" => Root unary(auth::delete_role),
            "RoleGrantPermission" "auth/role/grant" => Root unary(auth::grant_permission),
            "RoleRevokePermission" "auth/role/revoke" => Root unary(auth::revoke_permission),
        }
    }
});

/// The response to any other call.
pub(crate) fn unimplemented(path: &str) -> Status {
    Status::unimplemented(format!("quorate: {path} is not implemented"))
}
