//! Whole trees, as servers show them, to be compared.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;

use quorate_protocol::request::PathOnly;
use quorate_protocol::{AclEntry, Request, Response, Stat};

use crate::client::{Connection, get_children, get_data, sync};

/// Everything that a client can see of a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    pub data: Option<Vec<u8>>,
    pub acl: Vec<AclEntry>,
    pub stat: Stat,
}

/// The znodes by their paths.
pub type Tree = BTreeMap<String, Znode>;

/// Asks a server for all it has, and all that was acknowledged before.
pub fn of_server(address: SocketAddr) -> Tree {
    /// Requests that are under way together.
    const BATCH: usize = 1000;
    let connection = Connection::open(address, 30_000);
    let mut connection = connection.unwrap_or_else(|error| panic!("{address}: {error}"));
    assert_eq!(connection.ask(&sync("/")).code(), 0);
    let mut tree = Tree::new();
    let mut paths = vec!["/".to_owned()];
    while !paths.is_empty() {
        let batch = paths.split_off(paths.len().saturating_sub(BATCH));
        let questions: Vec<Request> = batch
            .iter()
            .flat_map(|path| {
                let acl = Request::GetAcl(PathOnly { path: path.clone() });
                [get_data(path, false), acl, get_children(path, false)]
            })
            .collect();
        let replies = connection.ask_all(&questions);
        for (path, replies) in batch.into_iter().zip(replies.chunks(3)) {
            let results: Vec<_> = replies.iter().map(|reply| reply.result.clone()).collect();
            let [
                Ok(Response::Data { data, stat }),
                Ok(Response::Acl { acl, .. }),
                Ok(Response::Children { children, .. }),
            ] = &results[..]
            else {
                panic!("{path}: {results:?}");
            };
            let parent = if path == "/" { "" } else { &path };
            paths.extend(children.iter().map(|name| format!("{parent}/{name}")));
            let znode = Znode {
                data: data.as_ref().map(|data| data.to_vec()),
                acl: acl.clone(),
                stat: *stat,
            };
            tree.insert(path, znode);
        }
    }
    let _ = connection.call(&Request::CloseSession);
    tree
}

/// Fails with the first few znodes that differ. `/zookeeper/config` is new since version 3.5, which adds
/// it to an older tree as well.
#[track_caller]
pub fn assert_alike<T: PartialEq + Debug>(
    found: &BTreeMap<String, T>,
    expected: &BTreeMap<String, T>,
) {
    let is_old = !expected.contains_key("/zookeeper/config");
    let paths = found
        .keys()
        .chain(expected.keys())
        .filter(|path| !is_old || !matches!(path.as_str(), "/zookeeper" | "/zookeeper/config"));
    let mut differences: Vec<_> = paths
        .filter(|path| found.get(*path) != expected.get(*path))
        .collect();
    differences.sort_unstable();
    differences.dedup();
    let shown: Vec<String> = differences
        .iter()
        .take(5)
        .map(|path| {
            let (found, expected) = (found.get(*path), expected.get(*path));
            format!("{path}\n  found    {found:?}\n  expected {expected:?}\n")
        })
        .collect();
    let (count, all, shown) = (differences.len(), expected.len(), shown.concat());
    assert_eq!(count, 0, "{count} of {all} znodes differ:\n{shown}");
}
