//! Bugs planted in the storage, one at a time, each of which one of the proofs must notice.

use quorate_canaries::{Canary, plant};

use crate::flips::{self, Sample};
use crate::host;
use crate::points::{self, Outcome, Plan};

/// Which proof notices it, and what it says.
pub fn notice(canary: Canary, seed: u64) -> Option<(&'static str, String)> {
    let plan = Plan {
        seed,
        operations: 300,
        states: 10_000,
        failing_syncs: None,
        violations_max: 1,
    };
    let sample = Sample {
        seed,
        operations: 300,
        one_in: 31,
        violations_max: 1,
    };
    let proof = match canary {
        Canary::SyncRetried | Canary::LastBatchNotRewritten | Canary::SnapshotNotReadBack => {
            "failing syncs"
        }
        Canary::OlderSnapshotAnyway
        | Canary::DamageCutOff
        | Canary::ChecksumIgnored
        | Canary::ZerosNotMasked => "bit-flips",
        // The others in the storage.
        _ => "crash-points",
    };
    let found = host::run(seed, async move {
        plant(Some(canary));
        match proof {
            "crash-points" => points::run(plan).await.violations,
            "bit-flips" => flips::run(sample).await.violations,
            _ => {
                let mut outcome = Outcome::new(&plan);
                points::run_faults(plan, &mut outcome).await;
                outcome.violations
            }
        }
    });
    plant(None);
    let what = match found {
        Ok(violations) => violations.into_iter().next(),
        Err(panicked) => Some(panicked),
    };
    what.map(|what| (proof, what))
}
