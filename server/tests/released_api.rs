//! The names of release `c3bb978` that `24363aa` lacked.
//!
//! Do not adapt this file to a change of the crate: leave an alias of the old name in the crate instead.
#![expect(deprecated, reason = "these are the old names")]

use std::time::Duration;

use quorate_protocol::Zxid;
use quorate_server::consensus::applier::Zxids;
use quorate_server::consensus::compaction::Compaction;
use quorate_server::consensus::runtime::EngineRuntime;
use quorate_server::consensus::types::Standing::{self, Member};
use quorate_server::consensus::{Consensus, ConsensusError};
#[expect(unused_imports, reason = "the module has no items")]
use quorate_server::metrics::port;
use quorate_server::metrics::{self, Metrics, prometheus};
use quorate_server::services::Services;
use tokio_util::sync::CancellationToken;

#[expect(dead_code, reason = "it only has to compile")]
async fn signatures(
    consensus: &Consensus,
    compaction: Compaction,
    server: &Services,
    _: EngineRuntime,
) {
    let _: Option<Duration> = consensus.engine_silence(Duration::ZERO).await;
    compaction.run(CancellationToken::new()).await;
    let _: (&str, String) = (prometheus::CONTENT_TYPE, prometheus::render(server));
}

#[test]
fn the_names_of_c3bb978_still_work() {
    assert_eq!(Zxids::of(Zxid(110), 10).zxid(12), Zxid(112));
    assert_eq!(Zxids::default().zxid(3), Zxid(3));
    assert_eq!(Standing::default(), Member);
    let error = ConsensusError::Engine("stopped".to_owned());
    assert!(matches!(error, ConsensusError::Library(reason) if reason == "stopped"));
    Metrics::new(0).set_standing(metrics::Standing::Leads);
}
