//! Writes without an answer that others have seen: whoever read their data was told their zxid, too.

use std::collections::{HashMap, HashSet};

use crate::history::{Data, History, Outcome, Path, Reply, Request};

use super::model::Step;

/// Where data were seen.
#[derive(Default)]
pub(super) struct Shown<'h> {
    by_data: HashMap<&'h Data, Vec<Sight<'h>>>,
}

/// A znode, as the write of `zxid` had left it.
#[derive(Clone, Copy)]
pub(super) struct Sight<'h> {
    pub(super) zxid: i64,
    path: &'h Path,
    /// The read that has shown it, or the last look at a server's tree.
    pub(super) step: Step<'h>,
}

impl<'h> Shown<'h> {
    pub(super) fn of(history: &'h History) -> Self {
        let reads = history.operations.iter().filter_map(|operation| {
            let Request::GetData { path, .. } = &operation.request else {
                return None;
            };
            let Outcome::Done { reply, .. } = &operation.outcome else {
                return None;
            };
            let Reply::Data { data, stat } = reply else {
                return None;
            };
            let step = Step::Read {
                operation,
                behind_sync: false,
            };
            Some((data, path, stat, step))
        });
        let looks = history.trees.iter().flat_map(|tree| &tree.znodes);
        let looks = looks.map(|(path, znode)| {
            let seen = Some(znode);
            (&znode.data, path, &znode.stat, Step::Final { path, seen })
        });
        // What an answered write has put there says nothing of the others.
        let answered = history.operations.iter();
        let answered = answered.filter(|it| it.request.is_write() && it.outcome.is_done());
        let answered: HashSet<i64> = answered.filter_map(|it| it.outcome.zxid()).collect();
        let mut by_data: HashMap<&Data, Vec<Sight<'_>>> = HashMap::new();
        for (data, path, stat, step) in reads.chain(looks) {
            let zxid = stat.mzxid.0;
            let sights = by_data.entry(data).or_default();
            let is_known = sights.iter().any(|it| (it.path, it.zxid) == (path, zxid));
            if !is_known && !answered.contains(&zxid) {
                sights.push(Sight { zxid, path, step });
            }
        }
        Self { by_data }
    }

    /// The effect of a write, as far as it was seen anywhere, all at one zxid. A guess: others may have written
    /// the same.
    pub(super) fn sights_of(&self, request: &Request) -> Vec<Sight<'h>> {
        let mut sights: Vec<Sight<'h>> = Vec::new();
        for part in request.parts() {
            let (path, data, is_numbered) = match part {
                Request::Create {
                    path, data, kind, ..
                } => (path, data, kind.is_sequential()),
                Request::SetData { path, data, .. } => (path, data, false),
                _ => continue,
            };
            let zxid = sights.first().map(|first| first.zxid);
            let is_of_it = |it: &&Sight<'_>| {
                let is_there = it.path == path || is_numbered && it.path.starts_with(&**path);
                is_there && zxid.is_none_or(|zxid| zxid == it.zxid)
            };
            let mut seen = self.by_data.get(data).into_iter().flatten();
            sights.extend(seen.find(is_of_it));
        }
        sights
    }
}
