//! The one call that etcd does not have: a step of `quorate import --from-etcd`.

use quorate_state::kv::{Import, Pair, Request, Step};
use tonic::Status;

use crate::call::Call;
use crate::wire::{Acknowledgement, ImportRequest, KeyValue};

pub(super) async fn step(call: Call, request: ImportRequest) -> Result<Acknowledgement, Status> {
    let pair = |KeyValue {
                    key,
                    create_revision,
                    mod_revision,
                    version,
                    value,
                    lease,
                }| Pair {
        key,
        value,
        create_revision,
        mod_revision,
        version,
        lease,
    };
    let step = match () {
        () if request.begin != 0 => Step::Begin {
            revision: request.begin,
        },
        () if request.finish != 0 => Step::Finish {
            revision: request.finish,
        },
        () if !request.keys.is_empty() => Step::Keys(request.keys.into_iter().map(pair).collect()),
        () if !request.events.is_empty() => {
            Step::Events(request.events.into_iter().map(pair).collect())
        }
        () => Step::Leases(
            request
                .leases
                .iter()
                .map(|lease| (lease.id, lease.ttl))
                .collect(),
        ),
    };
    if !matches!(step, Step::Begin { .. }) {
        call.check_large_write(|store| store.check_import(request.id))
            .await?;
    }
    call.acknowledge(Request::Import(Import {
        id: request.id,
        step,
    }))
    .await
}
