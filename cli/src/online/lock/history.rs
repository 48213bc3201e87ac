//! `quorate who --history`

use std::fmt::Display;
use std::path::Path;

use quorate_server::locks::keys::NODE_ELECTIONS;
use quorate_server::locks::{Cause, ETCD_PREFIX, HistoryQuery, Kind, Tenure};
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

fn unreadable(error: impl Display) -> Failure {
    failure!(Other: "cannot parse the server's lock history: {error}")
}

async fn of_admin_port(
    cli: &Cli,
    place: &Path,
    query: &HistoryQuery,
) -> Result<LockHistory, Failure> {
    let limits = [("since_ms", query.since_ms), ("until_ms", query.until_ms)];
    let limits = Vec::from_iter(
        limits
            .into_iter()
            .filter_map(|(name, ms)| Some((name, ms?.to_string()))),
    );
    let mut values = vec![("path", query.path.as_str())];
    values.extend(limits.iter().map(|(name, ms)| (*name, ms.as_str())));
    let command = admin::with_query("lock_history", &values);
    serde_json::from_value(admin::ask(cli, place, "GET", command).await?).map_err(unreadable)
}

/// Reads one server's history of one lock. A server without a quorum answers if it has read-only mode.
async fn of_client_port(cli: &Cli, query: &HistoryQuery) -> Result<LockHistory, Failure> {
    if !query.path.starts_with('/') {
        bail!(Usage: "without --admin, --history requires the path of a lock's znode: for all locks, or etcd's, pass --admin \
            with a local data directory or zoo.cfg, or http://HOST:8080");
    }
    let client = cli
        .options
        .connect(|builder| builder.allow_read_only(true))
        .await?;
    let read = async |path: &str| {
        let path = client.chroot().absolute(path);
        let znode = HistoryQuery::new(&path, query.since_ms, query.until_ms).znode();
        match client.at_root().get(&znode).await {
            // Earlier releases let any client create such a znode.
            Ok((_, stat)) if stat.czxid.0 != 0 => {
                bail!(Conflict: "cannot read the history, because a client has created the reserved znode {}: pass --admin, or \
                    run 'quorate rm --recursive --yes /zookeeper/lock-history'", escaped(&znode))
            }
            Ok((data, _)) => serde_json::from_slice::<LockHistory>(&data).map_err(unreadable),
            Err(error) if error.is(Reason::NoNode) => {
                bail!(Usage: "this server offers no history on its client port: upgrade it, or pass --admin for a Quorate server")
            }
            Err(error) if error.is(Reason::NoAuth) => {
                bail!(Denied: "the ACL of {} does not allow reading its history: authenticate with --auth", escaped(&path))
            }
            Err(error) => Err(error.into()),
        }
    };
    let path = query.path.trim_end_matches('/');
    let history = match read(if path.is_empty() { "/" } else { path }).await {
        // The runners of a job hold the lock below it.
        Ok(history) if history.tenures.is_empty() => match read(&format!("{path}/lock")).await {
            Err(failure) if failure.exit != Exit::Conflict => Ok(history),
            below => below,
        },
        history => history,
    };
    cli.ending.close(client).await;
    history
}

/// Prints the tenures that `query` selects, the oldest first.
pub(super) async fn run(
    cli: &Cli,
    place: Option<&Path>,
    query: HistoryQuery,
) -> Result<(), Failure> {
    if query
        .since_ms
        .zip(query.until_ms)
        .is_some_and(|(since, until)| since > until)
    {
        bail!(Usage: "--since is later than --until");
    }
    let mut history = match place {
        Some(place) => of_admin_port(cli, place, &query).await?,
        None => of_client_port(cli, &query).await?,
    };
    // Node's etcd3 puts a prefix before the name of an election.
    if let (Some(place), Some(name)) = (place, query.path.strip_prefix(ETCD_PREFIX))
        && history.tenures.is_empty()
    {
        let path = format!("{ETCD_PREFIX}{NODE_ELECTIONS}{name}");
        let election = HistoryQuery::new(&path, query.since_ms, query.until_ms);
        history = of_admin_port(cli, place, &election).await?;
    }
    for server in &history.missing_servers {
        say(&format!(
            "server {server} is not responding: details that only it has seen are missing"
        ));
    }
    if history.is_truncated {
        say("older entries are omitted: pass --until or a more specific PATH to see them");
    } else if history.tenures.is_empty() {
        say(match place {
            Some(_) => {
                "no holders are on record for this path and time: omit PATH to see the names of all locks"
            }
            None => {
                "no holders are on record for this path and time: locks below PATH require --admin"
            }
        });
    }
    let mut tenures = history.tenures;
    tenures.reverse();
    tenures.sort_by_key(|tenure| tenure.since_ms);
    cli.output
        .rows(&Vec::from_iter(tenures.into_iter().map(Shown::from)))
}
