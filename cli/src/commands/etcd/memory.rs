//! The memory that etcd's data will need, for `--check`. The figures are those of `docs/guides/sizing.md`.

use std::path::Path;

use quorate_etcd_files::{Census, is_data_dir};
use quorate_state::{
    KEY_LIST_BYTES, LEASE_MEMORY_BYTES, LEASED_KEY_BYTES, TOMBSTONE_BYTES, VERSION_BYTES,
};

const BASE_MIB: u64 = 200;
const SPARE_DISK_MIB: u64 = 256;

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
                "etcd's {} versions and {} leases will take about {stored_mib} MiB: give each server at least {} MiB of memory; \
                 for an enforced capacity in which the data may double, give it {} MiB of memory and {} MiB of disk",
                census.versions,
                census.leases,
                2 * stored_mib + BASE_MIB,
                4 * stored_mib + BASE_MIB,
                8 * stored_mib + SPARE_DISK_MIB
            )
        }
        Err(error) => format!(
            "WARNING: cannot estimate the memory for etcd's data: {error}; if etcd is writing, try again"
        ),
    }
}

fn stored_bytes(census: Census) -> u64 {
    // The allocator rounds up by an eighth on average, and any version may be live.
    census.data_bytes
        + census.data_bytes / 8
        + census.versions * (VERSION_BYTES + TOMBSTONE_BYTES)
        + census.leases * LEASE_MEMORY_BYTES
        + census.leases.min(census.leased_versions) * KEY_LIST_BYTES
        + census.leased_versions * LEASED_KEY_BYTES
        + census.leased_key_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_leased_keys_are_estimated_as_in_the_sizing_guide() {
        let mut census = Census::default();
        (census.leases, census.versions, census.leased_versions) = (1, 10, 10);
        (census.data_bytes, census.leased_key_bytes) = (10 * 2_005, 10 * 2_000);
        let (version, list_entry) = (128 + 120 + 2_005, 72 + 2_000);
        assert_eq!(
            stored_bytes(census),
            184 + 384 + 20_050 / 8 + 10 * (version + list_entry)
        );
    }
}
