//! The table of calls: their names in gRPC and at the gateway, the login that each needs, and how rate limits apply.
//!
//! `tests/end-to-end/entry_points/README.md` has the same table, and an end-to-end test tries each of its rows.

mod auth;
mod capacity;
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

use crate::call::{Handler, Login, Method, Rate};

macro_rules! methods {
    ($($service:literal { $($name:literal $($gateway:literal)* => $login:ident $rate:ident $kind:ident($($function:path),+),)* })*) => {
        [$($(Method {
            path: concat!("/", $service, "/", $name),
            gateway: &[$($gateway),*],
            login: Login::$login,
            rate: Rate::$rate,
            handler: Handler::$kind($($function),+),
            index: 0,
        },)*)*].into_iter().enumerate().map(|(index, method)| Method { index, ..method }).collect()
    };
}

/// The most frequent come first.
pub(crate) static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
    methods! {
        "etcdserverpb.KV" {
            "Range" "kv/range" => User PerOperation query(kv::range),
            "Txn" "kv/txn" => User PerOperation unary_with_size(kv::txn, kv::txn_size),
            "Put" "kv/put" => User PerOperation unary(kv::put),
            "DeleteRange" "kv/deleterange" => User PerOperation unary(kv::delete_range),
            "RangeStream" => User PerOperation streaming(range_stream::range_stream),
            "Compact" "kv/compaction" => Root PerOperation unary(kv::compact),
        }
        "etcdserverpb.Watch" {
            "Watch" "watch" => User PerOperation streaming(watch::watch),
        }
        "etcdserverpb.Lease" {
            "LeaseGrant" "lease/grant" => User PerOperation unary(lease::grant),
            "LeaseRevoke" "lease/revoke" "kv/lease/revoke" => User PerOperation unary(lease::revoke),
            "LeaseKeepAlive" "lease/keepalive" => User Exempt streaming(lease::keep_alive),
            "LeaseTimeToLive" "lease/timetolive" "kv/lease/timetolive" => User PerOperation query(lease::time_to_live),
            "LeaseLeases" "lease/leases" "kv/lease/leases" => User PerOperation query(lease::leases),
        }
        "v3lockpb.Lock" {
            "Lock" "lock/lock" => User PerOperation unary(election::lock),
            "Unlock" "lock/unlock" => User PerOperation unary(election::unlock),
        }
        "v3electionpb.Election" {
            "Campaign" "election/campaign" => User PerOperation unary(election::campaign),
            "Proclaim" "election/proclaim" => User PerOperation unary(election::proclaim),
            "Leader" "election/leader" => User PerOperation query(election::leader),
            "Observe" "election/observe" => User PerOperation streaming(election::observe),
            "Resign" "election/resign" => User PerOperation unary(election::resign),
        }
        "etcdserverpb.Cluster" {
            "MemberList" "cluster/member/list" => User PerCall unary(members::list),
            "MemberAdd" "cluster/member/add" => Root PerCall unary(members::add),
            "MemberRemove" "cluster/member/remove" => Root PerCall unary(members::remove),
            "MemberUpdate" "cluster/member/update" => Root PerCall unary(members::update),
            "MemberPromote" "cluster/member/promote" => Root PerCall unary(members::promote),
        }
        "etcdserverpb.Maintenance" {
            "Status" "maintenance/status" => User PerCall unary(maintenance::status),
            "Alarm" "maintenance/alarm" => User PerCall unary(maintenance::alarm),
            "Defragment" "maintenance/defragment" => Root PerCall unary(maintenance::defragment),
            "Snapshot" "maintenance/snapshot" => Root PerCall streaming(snapshot::snapshot),
            "Hash" "maintenance/hash" => Root PerCall unary(maintenance::hash),
            "HashKV" "maintenance/hashkv" => Root PerCall unary(maintenance::hash_kv),
            "MoveLeader" "maintenance/transfer-leadership" => Root PerCall unary(maintenance::move_leader),
        }
        "quorate.Import" {
            "Step" => Root PerOperation unary(import::step),
        }
        "quorate.Restore" {
            "Capacity" => User PerCall unary(capacity::report),
        }
        "grpc.health.v1.Health" {
            "Check" => None Exempt unary(maintenance::check_health),
            "Watch" => None Exempt streaming(maintenance::watch_health),
        }
        "etcdserverpb.Auth" {
            "Authenticate" "auth/authenticate" => None Exempt unary(auth::authenticate),
            "AuthEnable" "auth/enable" => Root PerOperation unary(auth::enable),
            "AuthDisable" "auth/disable" => Root PerOperation unary(auth::disable),
            "AuthStatus" "auth/status" => None PerCall unary(auth::status),
            "UserAdd" "auth/user/add" => Root PerOperation unary(auth::add_user),
            "UserGet" "auth/user/get" => User PerCall query(auth::get_user),
            "UserList" "auth/user/list" => Root PerCall query(auth::list_users),
            "UserDelete" "auth/user/delete" => Root PerOperation unary(auth::delete_user),
            "UserChangePassword" "auth/user/changepw" => Root PerOperation unary(auth::change_password),
            "UserGrantRole" "auth/user/grant" => Root PerOperation unary(auth::grant_role),
            "UserRevokeRole" "auth/user/revoke" => Root PerOperation unary(auth::revoke_role),
            "RoleAdd" "auth/role/add" => Root PerOperation unary(auth::add_role),
            "RoleGet" "auth/role/get" => User PerCall query(auth::get_role),
            "RoleList" "auth/role/list" => Root PerCall query(auth::list_roles),
            "RoleDelete" "auth/role/delete" => Root PerOperation unary(auth::delete_role),
            "RoleGrantPermission" "auth/role/grant" => Root PerOperation unary(auth::grant_permission),
            "RoleRevokePermission" "auth/role/revoke" => Root PerOperation unary(auth::revoke_permission),
        }
    }
});

/// The response to any other call.
pub(crate) fn unimplemented(path: &str) -> Status {
    let advice = match path.ends_with("/Downgrade") || path.ends_with("/maintenance/downgrade") {
        true => {
            ": Downgrade migrates etcd's own files; to move to an etcd release, restore a file from `etcdctl snapshot save`"
        }
        false => "",
    };
    Status::unimplemented(format!("quorate: {path} is not implemented{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::UNCHECKED_BYTES_MAX;
    use crate::pages::PAGES;

    #[test]
    fn the_manual_has_the_tables_of_calls_and_pages() {
        let calls = METHODS.iter().map(|method| {
            let json = match method.gateway {
                [] => "None".to_owned(),
                paths => format!("`{}`", paths.join("`, `")),
            };
            let needs = match method.login {
                Login::None => "Nothing",
                Login::User => "User",
                Login::Root => "Root",
            };
            let rate = match method.rate {
                Rate::PerOperation => "Each operation",
                Rate::PerCall => "Each call",
                Rate::Exempt => "Exempt",
            };
            format!(
                "| `{}` | {json} | {needs} | {} KiB | {rate} |\n",
                &method.path[1..],
                UNCHECKED_BYTES_MAX >> 10
            )
        });
        let pages = PAGES.map(|(path, _)| format!("| `{path}` | Nothing |\n"));
        let page = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/end-to-end/entry_points/README.md"
        );
        let text = std::fs::read_to_string(page).unwrap();
        for rows in [calls.collect(), pages.concat()] {
            assert!(
                text.contains(&format!("--- |\n{rows}\n")),
                "{page} must have a table with these rows:\n{rows}"
            );
        }
    }
}
