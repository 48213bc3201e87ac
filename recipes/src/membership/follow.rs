//! Reads or watches the children of a directory as the entries of a recipe.
//!
//! Unrecognized children are ignored. A watcher logs each of them once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_client::tree::{Change, Node, Tree};
use quorate_client::{Client, Reason, Stat, Zxid};

use crate::Error;
use crate::shared::directory::{Kind, refuse_others};

/// The maximum number of reads in flight.
const PIPELINED: usize = 256;
/// The maximum number of unrecognized children that are logged.
const STRANGERS_MAX: usize = 64;

/// A child of the directory, as a recipe reads it.
pub(crate) trait Entry: Clone + Eq {
    /// Parses a child. Returns `None` if it does not belong to the recipe.
    fn read(name: &str, data: &Bytes, stat: &Stat) -> Option<Self>;

    /// Returns the zxid that created the znode. A recreated znode counts as a different entry.
    fn created(&self) -> Zxid;
}

/// Reads all entries in creation order. The listing is not atomic. A missing directory has no
/// entries.
pub(crate) async fn read<E: Entry>(
    client: &Client,
    directory: &str,
    kind: Kind,
) -> Result<Vec<E>, Error> {
    let names = match client.get(directory).await {
        Ok((data, _)) => {
            refuse_others(directory, &data, kind)?;
            client.children(directory).await
        }
        Err(error) => Err(error),
    };
    let names = match names {
        Ok((names, _)) => names,
        Err(error) if error.is(Reason::NoNode) => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    };
    let mut entries: Vec<E> = Vec::with_capacity(names.len());
    for batch in names.chunks(PIPELINED) {
        let reads: Vec<_> = batch
            .iter()
            .map(|name| client.get(&join(directory, name)).send())
            .collect();
        for (name, read) in batch.iter().zip(reads) {
            match read.await {
                Ok((data, stat)) => entries.extend(E::read(name, &data, &stat)),
                Err(error) if error.is(Reason::NoNode) || error.is(Reason::NoAuth) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    entries.sort_by_key(Entry::created);
    Ok(entries)
}

/// The path of a child.
pub(crate) fn join(directory: &str, name: &str) -> String {
    let directory = directory.strip_suffix('/').unwrap_or(directory);
    format!("{directory}/{name}")
}

/// A change of the entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step<E> {
    Added(E),
    Removed(E),
    Updated { new: E, old: E },
    Resynced(Vec<Step<E>>),
}

/// A directory's entries, kept up to date by a watch.
#[derive(Debug)]
pub(crate) struct Follow<E> {
    directory: String,
    tree: Tree,
    entries: BTreeMap<String, E>,
    ready: VecDeque<(String, Step<E>)>,
    /// The unrecognized children that were already logged.
    strangers: BTreeSet<String>,
}

impl<E: Entry> Follow<E> {
    pub(crate) async fn open(client: &Client, directory: &str, kind: Kind) -> Result<Self, Error> {
        let tree = client.tree(directory).await?;
        if let Some(node) = tree.get(directory) {
            refuse_others(directory, &node.data, kind)?;
        }
        let mut follow = Self {
            directory: directory.to_owned(),
            tree,
            entries: BTreeMap::new(),
            ready: VecDeque::new(),
            strangers: BTreeSet::new(),
        };
        follow.entries = follow.read();
        Ok(follow)
    }

    /// Returns the entries by name, as of the last `next`.
    pub(crate) fn entries(&self) -> &BTreeMap<String, E> {
        &self.entries
    }

    /// Like [`Tree::next`], but session expiry is not an error if a new session follows. Cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> Option<Result<Step<E>, quorate_client::Error>> {
        loop {
            if let Some((name, step)) = self.ready.pop_front() {
                match &step {
                    Step::Added(new) | Step::Updated { new, .. } => {
                        self.entries.insert(name, new.clone());
                    }
                    Step::Removed(_) => drop(self.entries.remove(&name)),
                    Step::Resynced(_) => {}
                }
                return Some(Ok(step));
            }
            // The tree's stream ends when no new session will follow.
            let change = self.tree.next().await?;
            match change {
                // The tree resyncs in the next session.
                Err(error) if error.needs_new_session() => {}
                Err(error) => return Some(Err(error)),
                Ok(Change::Resynced(_)) => return Some(Ok(self.resynced())),
                Ok(Change::Put { path, new, .. }) => {
                    if let Some(name) = self.name_of(&path) {
                        let new = self.entry(&name, &new);
                        self.note(&name, new);
                    }
                }
                Ok(Change::Removed { path, .. }) => {
                    if let Some(name) = self.name_of(&path) {
                        self.note(&name, None);
                    }
                }
                // Ignore variants added by later versions of the client.
                Ok(_) => {}
            }
        }
    }

    fn resynced(&mut self) -> Step<E> {
        let entries = self.read();
        let old = std::mem::replace(&mut self.entries, entries);
        Step::Resynced(difference(&old, &self.entries))
    }

    fn note(&mut self, name: &str, new: Option<E>) {
        let old = self.entries.get(name).cloned();
        let steps = step(old, new).into_iter();
        self.ready.extend(steps.map(|step| (name.to_owned(), step)));
    }

    /// Returns the name in `path` if it is a direct child of the directory.
    fn name_of(&self, path: &str) -> Option<String> {
        let directory = self.directory.strip_suffix('/').unwrap_or(&self.directory);
        let name = path.strip_prefix(directory)?.strip_prefix('/')?;
        (!name.is_empty() && !name.contains('/')).then(|| name.to_owned())
    }

    fn entry(&mut self, name: &str, node: &Node) -> Option<E> {
        let entry = E::read(name, &node.data, &node.stat);
        if entry.is_none()
            && self.strangers.len() < STRANGERS_MAX
            && self.strangers.insert(name.to_owned())
        {
            let directory = &self.directory;
            tracing::warn!(
                directory,
                name,
                "ignoring a child that does not belong to this recipe"
            );
        }
        entry
    }

    fn read(&mut self) -> BTreeMap<String, E> {
        let nodes: Vec<_> = self
            .tree
            .nodes()
            .iter()
            .filter_map(|(path, node)| Some((self.name_of(path)?, node.clone())))
            .collect();
        nodes
            .into_iter()
            .filter_map(|(name, node)| {
                let entry = self.entry(&name, &node)?;
                Some((name, entry))
            })
            .collect()
    }
}

/// Returns the steps that describe the change of one znode from `old` to `new`.
fn step<E: Entry>(old: Option<E>, new: Option<E>) -> Vec<Step<E>> {
    match (old, new) {
        (None, None) => Vec::new(),
        (None, Some(new)) => vec![Step::Added(new)],
        (Some(old), None) => vec![Step::Removed(old)],
        (Some(old), Some(new)) if old.created() != new.created() => {
            vec![Step::Removed(old), Step::Added(new)]
        }
        (Some(old), Some(new)) if old == new => Vec::new(),
        (Some(old), Some(new)) => vec![Step::Updated { new, old }],
    }
}

/// The steps from `old` to `new`, removals first.
fn difference<E: Entry>(old: &BTreeMap<String, E>, new: &BTreeMap<String, E>) -> Vec<Step<E>> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut steps: Vec<Step<E>> = names
        .into_iter()
        .flat_map(|name| step(old.get(name).cloned(), new.get(name).cloned()))
        .collect();
    steps.sort_by_key(|step| !matches!(step, Step::Removed(_)));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entry's name, creation zxid and modification zxid.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Pair(&'static str, i64, i64);

    impl Entry for Pair {
        fn read(_: &str, _: &Bytes, _: &Stat) -> Option<Self> {
            None
        }

        fn created(&self) -> Zxid {
            Zxid(self.1)
        }
    }

    fn entries(list: &[Pair]) -> BTreeMap<String, Pair> {
        list.iter()
            .map(|pair| (pair.0.to_owned(), pair.clone()))
            .collect()
    }

    #[test]
    fn difference_reports_removed_added_recreated_and_updated_entries() {
        let old = entries(&[
            Pair("a", 1, 1),
            Pair("b", 2, 2),
            Pair("c", 3, 3),
            Pair("d", 4, 4),
        ]);
        let new = entries(&[
            Pair("a", 1, 1),
            Pair("b", 2, 9),
            Pair("c", 8, 8),
            Pair("e", 7, 7),
        ]);
        assert_eq!(
            difference(&old, &new),
            [
                Step::Removed(Pair("c", 3, 3)),
                Step::Removed(Pair("d", 4, 4)),
                Step::Updated {
                    new: Pair("b", 2, 9),
                    old: Pair("b", 2, 2),
                },
                Step::Added(Pair("c", 8, 8)),
                Step::Added(Pair("e", 7, 7)),
            ]
        );
    }
}
