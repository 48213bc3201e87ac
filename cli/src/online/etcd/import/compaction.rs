//! Repeats the source's compactions in the target, so that the copy needs no more space than the original.

use quorate_etcd::wire::{ImportRequest, RangeRequest, RangeResponse};
use quorate_state::kv::Step;

use super::{Copy, RANGE};
use crate::{Exit, Failure};

impl Copy {
    pub(super) async fn follow_compaction(&mut self) -> Result<(), Failure> {
        let Some(compacted) = self.compacted.filter(|it| *it < self.revision) else {
            return Ok(());
        };
        if self.can_read(compacted).await? {
            return Ok(());
        }
        // No cheap call reports the compacted revision, so it is found by bisection.
        let (mut gone, mut kept) = (compacted, self.revision);
        while kept - gone > 1 {
            let middle = gone.midpoint(kept);
            match self.can_read(middle).await? {
                true => kept = middle,
                false => gone = middle,
            }
        }
        let Step::Finish { revision: finish } = Step::compaction(kept) else {
            return Ok(());
        };
        let request = ImportRequest {
            finish,
            ..ImportRequest::default()
        };
        self.compacted = match self.step(request).await {
            Ok(()) => Some(kept),
            // If the target is in real trouble, the next step fails as well.
            Err(failure) => {
                say!(err: "quorate: cannot repeat etcd's compactions, so the copy grows until the import ends: {}", failure.message);
                None
            }
        };
        Ok(())
    }

    async fn can_read(&self, revision: i64) -> Result<bool, Failure> {
        let request = RangeRequest {
            key: [0].as_slice().into(),
            count_only: true,
            revision,
            ..RangeRequest::default()
        };
        match self.source.call::<RangeResponse>(RANGE, &request).await {
            Ok(_) => Ok(true),
            // The read is linearizable, and the revision has been seen, so it is not in the future.
            Err(failure) if failure.exit == Exit::Conflict => Ok(false),
            Err(failure) => Err(failure),
        }
    }
}
