//! Reports the limits that etcd's `Status` lacks, so that `quorate undo` can check them before its first write.

use quorate_state::{ETCD_VERSION_BYTES, VERSION_BYTES};
use tonic::Status;

use crate::call::Call;
use crate::wire::{CapacityResponse, Empty, PrefixLimit};

pub(super) async fn report(call: Call, _: Empty) -> Result<CapacityResponse, Status> {
    call.look(|store| store.auth().check_user(&call.caller))?;
    let client = &call.peer.client;
    let limit = |(prefix, counts_keys, left)| PrefixLimit {
        prefix,
        counts_keys,
        left,
    };
    let version_bytes = match call.server().config.etcd.quota_like_etcd {
        true => ETCD_VERSION_BYTES,
        false => VERSION_BYTES,
    };
    Ok(CapacityResponse {
        free_bytes: client.free_bytes().map_or(-1, u64::cast_signed),
        quota_bytes_per_version: version_bytes.cast_signed(),
        limits: client.prefix_limits().into_iter().map(limit).collect(),
    })
}
