//! What one server has when all is quiet: every znode, read over a connection that is not recorded.

use std::time::Duration;

use quorate_checker::history::{FinalTree, FinalZnode, Outcome, Path, Reply, Request};
use quorate_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use crate::raw::{Connected, Pumped, Raw};

/// Requests under way at once.
const WINDOW: usize = 20;
/// How often a tree is read until nothing changes while it is.
const ATTEMPTS: u32 = 10;
const RETRY: Duration = Duration::from_millis(250);
/// The servers' own.
const SYSTEM: &str = "/zookeeper";

/// Reads all of a server, again and again until nothing changes meanwhile.
///
/// # Errors
///
/// What could not be read, in time.
pub(crate) async fn walk(
    raw: &mut Raw,
    server: u64,
    deadline: Instant,
) -> Result<FinalTree, String> {
    let mut last = None;
    for _ in 0..ATTEMPTS {
        if Instant::now() >= deadline {
            break;
        }
        if raw.server() == Some(server) || raw.connect(server).await == Connected::Yes {
            match read_all(raw, server, deadline).await? {
                Some(tree) if tree.exact => return Ok(tree),
                tree => last = tree.or(last),
            }
        }
        sleep(RETRY).await;
    }
    last.ok_or_else(|| format!("server {server} could not be read in time"))
}

/// `None`: the connection was lost, or something came or went in between.
async fn read_all(
    raw: &mut Raw,
    server: u64,
    deadline: Instant,
) -> Result<Option<FinalTree>, String> {
    let within = deadline.saturating_duration_since(Instant::now());
    let sync = Request::Sync { path: "/".into() };
    let Some(Outcome::Done { zxid, .. }) = raw.call(sync, within).await else {
        return Ok(None);
    };
    let mut tree = FinalTree {
        server,
        zxid,
        exact: true,
        ..FinalTree::default()
    };
    let mut to_read: Vec<Path> = vec!["/".into()];
    while !to_read.is_empty() {
        let rest = to_read.split_off(to_read.len().saturating_sub(WINDOW / 2));
        let watch = false;
        for path in rest {
            let parent = Path::clone(&path);
            raw.send(Request::GetData { path, watch });
            raw.send(Request::GetChildren {
                path: parent,
                watch,
            });
        }
        while raw.pending() > 0 {
            let Pumped::Answer(answer) = raw.pump(deadline).await else {
                return Ok(None);
            };
            tree.exact &= answer.outcome.zxid().is_none_or(|at| at <= zxid);
            let reply = match answer.outcome {
                Outcome::Done { reply, .. } => reply,
                Outcome::Refused { code, .. } if code == ErrorCode::NoNode.code() => {
                    return Ok(None);
                }
                outcome => {
                    return Err(format!(
                        "server {server}: {:?}: {outcome:?}",
                        answer.request
                    ));
                }
            };
            match (answer.request, reply) {
                (Request::GetData { path, .. }, Reply::Data { data, stat }) => {
                    tree.znodes.insert(path, FinalZnode { data, stat });
                }
                (Request::GetChildren { path, .. }, Reply::Children { names, .. }) => {
                    let parent = path.trim_end_matches('/');
                    let names = names.iter();
                    let paths = names.map(|name| Path::from(format!("{parent}/{name}")));
                    to_read.extend(paths.filter(|path| &**path != SYSTEM));
                }
                // A ping, or a proof of identity.
                _ => {}
            }
        }
    }
    Ok(Some(tree))
}
