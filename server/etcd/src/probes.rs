//! `/livez` and `/readyz`: lists of named checks, each of which also has a path of its own, such as `/readyz/non_learner`.

use std::fmt::Write as _;

use http::{Response, StatusCode, Uri};
use quorate_server::raft::Role;
use tonic::body::Body;

use crate::call::Api;
use crate::gateway::response;
use crate::pages::{TEXT, problem};

#[derive(Clone, Copy)]
pub(crate) enum Check {
    /// A restart would not help a server that is out of service, so responding at all is enough.
    Responds,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

pub(crate) type Checks = &'static [(&'static str, Check)];

pub(crate) const LIVE: Checks = &[("serializable_read", Check::Responds)];
pub(crate) const READY: Checks = &[
    // A server whose state has diverged takes itself out of service, and then reads nothing.
    ("data_corruption", Check::SerializableRead),
    ("serializable_read", Check::SerializableRead),
    ("linearizable_read", Check::LinearizableRead),
    ("non_learner", Check::NonLearner),
];

impl Check {
    async fn failure(self, api: &Api) -> Option<String> {
        match self {
            Self::Responds => None,
            Self::SerializableRead => problem(&api.server, false, false).await,
            Self::LinearizableRead => problem(&api.server, true, false).await,
            // Where etcd's clients do not manage the members, an observer is a permanent server.
            Self::NonLearner => {
                let consensus = &api.server.consensus;
                let is_learner = api.server.membership.awaits_vote()
                    || (api.options().reconfig_enabled && consensus.role() == Role::Observer);
                is_learner.then(|| "this member is a learner".to_owned())
            }
        }
    }
}

/// Runs all checks, or `only` one. `None` if there is no check of that name.
pub(crate) async fn answer(
    api: &Api,
    checks: Checks,
    only: Option<&str>,
    uri: &Uri,
) -> Option<Response<Body>> {
    if only.is_some_and(|only| checks.iter().all(|(name, _)| *name != only)) {
        return None;
    }
    let query = || uri.query().unwrap_or_default().split('&');
    let is_excluded = |name| query().any(|pair| pair.strip_prefix("exclude=") == Some(name));
    let (mut report, mut has_failed) = (String::new(), false);
    for (name, check) in checks {
        if only.map_or(is_excluded(*name), |only| only != *name) {
            continue;
        }
        // Writing to a string does not fail.
        let _ = match check.failure(api).await {
            None => writeln!(report, "[+]{name} ok"),
            Some(why) => {
                has_failed = true;
                writeln!(report, "[-]{name} failed: {why}")
            }
        };
    }
    let is_verbose = query().any(|pair| pair.split('=').next() == Some("verbose"));
    Some(match (has_failed, is_verbose) {
        (true, _) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, report),
        (false, true) => response(StatusCode::OK, TEXT, report + "ok\n"),
        (false, false) => response(StatusCode::OK, TEXT, "ok\n"),
    })
}
