//! The memory that etcd's data will need, for `--check`. The figures are those of `docs/guides/sizing.md`.

use std::path::Path;

use quorate_etcd_files::{Census, is_data_dir};
use quorate_state::internal::LEASE_MEMORY_BYTES;

const VERSION_BYTES: u64 = 128;
/// What a lease's list of keys takes: for its first key, and for each key in addition to a copy of it.
const KEY_LIST_BYTES: u64 = 384;
const LEASED_KEY_BYTES: u64 = 72;
const BASE_MIB: u64 = 200;

/// Returns a line for the operator.
pub(super) fn describe(data_dir: &Path) -> String {
    if !is_data_dir(data_dir) {
        return format!(
            "{} has no database of etcd, so memory is not estimated",
            data_dir.display()
        );
    }
    match Census::take(data_dir) {
        Ok(census) => {
            let stored_mib = stored_bytes(census).div_ceil(1 << 20);
            format!(
                "etcd's {} versions and {} leases will take about {stored_mib} MiB: give each server at least {} MiB of memory, \
                 and more if the data grows",
                census.versions,
                census.leases,
                2 * stored_mib + BASE_MIB
            )
        }
        Err(error) => format!(
            "WARNING: cannot estimate the memory for etcd's data: {error}; if etcd is writing, try again"
        ),
    }
}

fn stored_bytes(census: Census) -> u64 {
    census.data_bytes
        + census.versions * VERSION_BYTES
        + census.leases * LEASE_MEMORY_BYTES
        + census.leases.min(census.leased_versions) * KEY_LIST_BYTES
        + census.leased_versions * LEASED_KEY_BYTES
        + census.leased_key_bytes
}
