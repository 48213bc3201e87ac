//! `quorate who --history`

use std::path::Path;

use quorate_server::locks::{Cause, Kind, Tenure};
use quorate_server::serving::locks::LockHistory;

use crate::online::cluster::admin;
use crate::online::verb::*;

#[derive(Serialize)]
struct Shown {
    path: String,
    kind: Kind,
    identity: String,
    token: Option<u64>,
    since: Option<String>,
    until: Option<String>,
    cause: Option<Cause>,
    /// `cause` and the next three fields in words.
    explanation: String,
    reason: Option<String>,
    by: Option<String>,
    last_heard: Option<String>,
    address: Option<String>,
    session: Option<String>,
    znode: String,
}

columns!(Shown: |it|
    "PATH" => &it.path,
    "IDENTITY" => cell(&Some(&it.identity).filter(|identity| !identity.is_empty()).or(it.session.as_ref())),
    "TOKEN" => cell(&it.token),
    "SINCE" => cell(&it.since),
    "UNTIL" => cell(&it.until),
    "OUTCOME" => &it.explanation);

impl From<Tenure> for Shown {
    fn from(tenure: Tenure) -> Self {
        Self {
            explanation: tenure.explanation(time_text),
            path: tenure.lock,
            kind: tenure.kind,
            identity: tenure.identity,
            token: tenure.token,
            since: (tenure.since_ms > 0).then(|| time_text(tenure.since_ms)),
            until: tenure.until_ms.map(time_text),
            cause: tenure.cause,
            reason: tenure.reason,
            by: tenure.by,
            last_heard: tenure.last_heard_ms.map(time_text),
            address: tenure.address,
            session: tenure.session,
            znode: tenure.znode,
        }
    }
}

/// Prints the tenures at or below `path`, the oldest first.
pub(super) async fn run(cli: &Cli, place: &Path, path: &str) -> Result<(), Failure> {
    let command = admin::with_query("lock_history", &[("path", path)]);
    let history: LockHistory =
        serde_json::from_value(admin::ask(cli, place, "GET", command).await?)
            .map_err(|error| failure!(Other: "cannot parse the server's lock history: {error}"))?;
    for server in &history.missing_servers {
        say(&format!(
            "server {server} is down or runs an earlier release: details that only it has seen are missing"
        ));
    }
    if history.is_truncated {
        say("older entries are omitted: name a more specific PATH to see them");
    } else if history.tenures.is_empty() {
        say(
            "no holders are on record: the history covers only the locks that 'quorate who' lists without a path",
        );
    }
    let mut tenures = history.tenures;
    tenures.reverse();
    tenures.sort_by_key(|tenure| tenure.since_ms);
    cli.output
        .rows(&Vec::from_iter(tenures.into_iter().map(Shown::from)))
}
