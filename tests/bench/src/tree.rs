//! The subtree that a run operates on, created before the run and removed after it.

use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use quorate_protocol::Request;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::Delete;

use crate::machine::{self, Memory};
use crate::session::Session;
use crate::workload::{CHILD_DIGITS, PARENT_DIGITS, Shape, create};

/// Limits on the operations and data in one multi during filling and cleanup. They keep a request
/// below the 1 MiB that servers accept.
const MULTI_OPS: usize = 100;
const MULTI_DATA_BYTES: usize = 800 << 10;
/// Children of one parent in a filled tree.
const CHILDREN_PER_PARENT: u32 = 1_000;

/// Returns a root path that no other run on this machine uses.
pub(crate) fn unique_root() -> String {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let nanos = since_epoch.unwrap_or_default().subsec_nanos();
    let unique = std::process::id().rotate_left(16) ^ nanos;
    format!("/quorate-bench-{unique:08x}")
}

/// A run's private subtree on a server or ensemble. With etcd, the paths are used as key names.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    pub(crate) servers: Vec<SocketAddr>,
    /// The znodes are `<root>/p00012/n000000345`, always of the same length.
    pub(crate) root: String,
    pub(crate) shape: Shape,
}

impl Tree {
    /// Chooses the paths without creating any znodes.
    pub(crate) fn new(servers: &[SocketAddr], shape: Shape) -> Self {
        Self {
            servers: servers.to_vec(),
            root: unique_root(),
            shape,
        }
    }

    /// Returns the parent path of znode `number`. Znodes are spread round-robin over the parents.
    pub(crate) fn parent(&self, number: u32) -> String {
        let parent = number % self.shape.parents;
        format!("{}/p{parent:0PARENT_DIGITS$}", self.root)
    }

    pub(crate) fn child(&self, number: u32) -> String {
        format!("{}/n{number:0CHILD_DIGITS$}", self.parent(number))
    }

    /// Creates the root, the parents and the keys, and waits until every server has applied them.
    pub(crate) async fn make(servers: &[SocketAddr], shape: Shape) -> Result<Self> {
        let tree = Self::new(servers, shape);
        let mut session = Session::open(servers[0]).await?;
        let parents = (0..shape.parents).map(|parent| tree.parent(parent));
        let requests = std::iter::once(tree.root.clone()).chain(parents);
        let requests = requests.map(|path| Request::Create(create(path, &[])));
        session.pipeline(requests).await?;

        let data = vec![b'd'; shape.data_bytes];
        let record = |key| MultiOp::Create(create(tree.child(key), &data));
        let ops = (MULTI_DATA_BYTES / data.len().max(1)).clamp(1, MULTI_OPS);
        let requests = (0..shape.keys).step_by(ops).map(|from| {
            let keys = (from..shape.keys).take(ops);
            Request::Multi(keys.map(record).collect())
        });
        session.pipeline(requests).await?;
        session.close().await?;
        tree.settle().await?;
        Ok(tree)
    }

    /// Syncs every server, because one may not yet have applied writes that another has
    /// acknowledged.
    async fn settle(&self) -> Result<()> {
        for server in self.servers.iter().filter(|_| self.servers.len() > 1) {
            let mut session = Session::open(*server).await?;
            session.sync().await?;
            session.close().await?;
        }
        Ok(())
    }

    /// Removes the subtree, including the znodes that runs have created in it.
    pub(crate) async fn remove(&self) -> Result<()> {
        self.settle().await?;
        let mut session = Session::open(self.servers[0]).await?;
        for parent in 0..self.shape.parents {
            let path = self.parent(parent);
            let names = session.children(&path).await?;
            let requests = names.chunks(MULTI_OPS).map(|names| {
                let paths = names.iter().map(|name| format!("{path}/{name}"));
                Request::Multi(paths.map(delete).map(MultiOp::Delete).collect())
            });
            session.pipeline(requests).await?;
        }
        let parents = (0..self.shape.parents).map(|parent| self.parent(parent));
        let deletes = parents.chain([self.root.clone()]).map(delete);
        session.pipeline(deletes.map(Request::Delete)).await?;
        session.close().await
    }
}

pub(crate) fn delete(path: String) -> Delete {
    Delete { path, version: -1 }
}

/// The time taken to load a tree, and the server memory that it uses.
#[derive(Debug)]
pub(crate) struct Filled {
    /// A one-line, human-readable summary.
    pub(crate) line: String,
    pub(crate) elapsed: Duration,
    /// The server's memory after loading, or 0 if no process ID was given.
    pub(crate) memory: Memory,
    pub(crate) bytes_per_znode: u64,
}

/// Creates `keys` znodes under parents of 1,000 children each, and does not remove them.
pub(crate) async fn fill(
    server: SocketAddr,
    keys: u32,
    data_bytes: usize,
    pid: Option<u32>,
) -> Result<Filled> {
    let parents = keys.div_ceil(CHILDREN_PER_PARENT).max(1);
    let memory = || pid.map_or(Ok(Memory::default()), machine::memory);
    let (before, start) = (memory()?, Instant::now());
    Tree::make(&[server], Shape::new(parents, keys, data_bytes)).await?;
    let (elapsed, after) = (start.elapsed(), memory()?);
    let grown_kib = after.rss_kib.saturating_sub(before.rss_kib);
    let bytes_per_znode = grown_kib * 1024 / u64::from(keys.max(1));
    let seconds = elapsed.as_secs_f64();
    let rate = f64::from(keys) / seconds;
    let mut line = format!("{keys} znodes of {data_bytes} B in {seconds:.1} s ({rate:.0}/s)");
    if pid.is_some() {
        let [from, to, peak] =
            [before.rss_kib, after.rss_kib, after.rss_peak_kib].map(|kib| kib >> 10);
        line += &format!("; resident {from} -> {to} MiB (peak {peak}), ");
        line += &format!("{bytes_per_znode} B per znode");
    }
    Ok(Filled {
        line,
        elapsed,
        memory: after,
        bytes_per_znode,
    })
}
