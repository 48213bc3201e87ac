//! Every call that is answered, by its names in gRPC and at the gateway.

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

use crate::call::{Handler, Method};

macro_rules! methods {
    ($($service:literal { $($name:literal $($gateway:literal)* => $kind:ident($answer:path),)* })*) => {
        [$($(Method {
            path: concat!("/", $service, "/", $name),
            gateway: &[$($gateway),*],
            handler: Handler::$kind($answer),
            index: 0,
        },)*)*].into_iter().enumerate().map(|(index, method)| Method { index, ..method }).collect()
    };
}

/// The most frequent come first.
pub(crate) static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
    methods! {
        "etcdserverpb.KV" {
            "Range" "kv/range" => query(kv::range),
            "Txn" "kv/txn" => unary(kv::txn),
            "Put" "kv/put" => unary(kv::put),
            "DeleteRange" "kv/deleterange" => unary(kv::delete_range),
            "RangeStream" => streaming(range_stream::range_stream),
            "Compact" "kv/compaction" => unary(kv::compact),
        }
        "etcdserverpb.Watch" {
            "Watch" "watch" => streaming(watch::watch),
        }
        "etcdserverpb.Lease" {
            "LeaseGrant" "lease/grant" => unary(lease::grant),
            "LeaseRevoke" "lease/revoke" "kv/lease/revoke" => unary(lease::revoke),
            "LeaseKeepAlive" "lease/keepalive" => streaming(lease::keep_alive),
            "LeaseTimeToLive" "lease/timetolive" "kv/lease/timetolive" => query(lease::time_to_live),
            "LeaseLeases" "lease/leases" "kv/lease/leases" => query(lease::leases),
        }
        "v3lockpb.Lock" {
            "Lock" "lock/lock" => unary(election::lock),
            "Unlock" "lock/unlock" => unary(election::unlock),
        }
        "v3electionpb.Election" {
            "Campaign" "election/campaign" => unary(election::campaign),
            "Proclaim" "election/proclaim" => unary(election::proclaim),
            "Leader" "election/leader" => query(election::leader),
            "Observe" "election/observe" => streaming(election::observe),
            "Resign" "election/resign" => unary(election::resign),
        }
        "etcdserverpb.Cluster" {
            "MemberList" "cluster/member/list" => unary(members::list),
            "MemberAdd" "cluster/member/add" => unary(members::add),
            "MemberRemove" "cluster/member/remove" => unary(members::remove),
            "MemberUpdate" "cluster/member/update" => unary(members::update),
            "MemberPromote" "cluster/member/promote" => unary(members::promote),
        }
        "etcdserverpb.Maintenance" {
            "Status" "maintenance/status" => unary(maintenance::status),
            "Alarm" "maintenance/alarm" => unary(maintenance::alarm),
            "Defragment" "maintenance/defragment" => unary(maintenance::defragment),
            "Snapshot" "maintenance/snapshot" => streaming(snapshot::snapshot),
            "Hash" "maintenance/hash" => unary(maintenance::hash),
            "HashKV" "maintenance/hashkv" => unary(maintenance::hash_kv),
            "MoveLeader" "maintenance/transfer-leadership" => unary(maintenance::move_leader),
        }
        "quorate.Import" {
            "Step" => unary(import::step),
        }
        "grpc.health.v1.Health" {
            "Check" => unary(maintenance::check_health),
            "Watch" => streaming(maintenance::watch_health),
        }
        "etcdserverpb.Auth" {
            "Authenticate" "auth/authenticate" => unary(auth::authenticate),
            "AuthEnable" "auth/enable" => unary(auth::enable),
            "AuthDisable" "auth/disable" => unary(auth::disable),
            "AuthStatus" "auth/status" => unary(auth::status),
            "UserAdd" "auth/user/add" => unary(auth::add_user),
            "UserGet" "auth/user/get" => query(auth::get_user),
            "UserList" "auth/user/list" => query(auth::list_users),
            "UserDelete" "auth/user/delete" => unary(auth::delete_user),
            "UserChangePassword" "auth/user/changepw" => unary(auth::change_password),
            "UserGrantRole" "auth/user/grant" => unary(auth::grant_role),
            "UserRevokeRole" "auth/user/revoke" => unary(auth::revoke_role),
            "RoleAdd" "auth/role/add" => unary(auth::add_role),
            "RoleGet" "auth/role/get" => query(auth::get_role),
            "RoleList" "auth/role/list" => query(auth::list_roles),
            "RoleDelete" "auth/role/delete" => unary(auth::delete_role),
            "RoleGrantPermission" "auth/role/grant" => unary(auth::grant_permission),
            "RoleRevokePermission" "auth/role/revoke" => unary(auth::revoke_permission),
        }
    }
});

/// The response to any other call.
pub(crate) fn unimplemented(path: &str) -> Status {
    Status::unimplemented(format!("quorate: {path} is not implemented"))
}
