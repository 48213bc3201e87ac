//! Servers of a released version in one ensemble with servers of this version. `.ci/suite upgrade COMMIT` builds the
//! released binary and runs these tests. They are part of the `end_to_end` binary, whose helpers they use.

mod ensemble;
mod etcd;
mod jobs;

use std::path::PathBuf;

use quorate_tests::prerequisites::require_higher_tier;

/// The released binary to test against.
fn released() -> PathBuf {
    require_higher_tier("a released binary");
    std::env::var_os("QUORATE_RELEASED")
        .expect(
            "QUORATE_RELEASED must name a released binary; `.ci/suite upgrade COMMIT` builds one",
        )
        .into()
}
