//! Simulated partitions between servers of one process.
//!
//! For ensembles inside a test process, where a firewall cannot separate the servers. Other servers
//! use [`Links::default`], which cuts nothing and costs nothing. The listening side enforces a cut:
//! it closes existing connections and accepts no new ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

/// Pairs of separated servers, the lower id first.
type Cuts = BTreeSet<(u64, u64)>;

/// The links between servers. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Links {
    /// `None`: links cannot be cut.
    cuts: Option<Arc<watch::Sender<Cuts>>>,
}

impl Links {
    /// Links that can be cut, all intact.
    pub fn severable() -> Self {
        Self {
            cuts: Some(Arc::new(watch::Sender::new(Cuts::new()))),
        }
    }

    /// Cuts every link between a server of `some` and one of `others`.
    pub fn part(&self, some: &[u64], others: &[u64]) {
        let Some(cuts) = &self.cuts else {
            return;
        };
        cuts.send_modify(|cuts| {
            for one in some {
                cuts.extend(others.iter().map(|other| pair(*one, *other)));
            }
        });
    }

    /// Restores all links.
    pub fn heal(&self) {
        if let Some(cuts) = &self.cuts {
            cuts.send_modify(Cuts::clear);
        }
    }

    pub fn are_open(&self, one: u64, other: u64) -> bool {
        let pair = pair(one, other);
        let is_cut = |cuts: &Arc<watch::Sender<Cuts>>| cuts.borrow().contains(&pair);
        !self.cuts.as_ref().is_some_and(is_cut)
    }

    /// Resolves when the link between the two is cut. Cancel safe.
    pub(super) async fn cut(&self, one: u64, other: u64) {
        let Some(cuts) = &self.cuts else {
            return std::future::pending().await;
        };
        let pair = pair(one, other);
        // This cannot fail, because `self` keeps the sender alive.
        cuts.subscribe()
            .wait_for(|cuts| cuts.contains(&pair))
            .await
            .ok();
    }
}

fn pair(one: u64, other: u64) -> (u64, u64) {
    (one.min(other), one.max(other))
}
