//! Traffic by namespace: the first component of a znode's path, as in ZooKeeper, or the first two directories of a key.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::meter::{Access, Meter, Rates};
use crate::system::summary::Summary;

/// Each namespace is a label in metrics, so their number and length are bounded.
const NAMESPACES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 64;
/// Counts the traffic of namespaces beyond those bounds, and of those whose name cannot be part of a metric's name.
const OTHER: &str = "(other)";
const KEY_MARK: &str = "etcd:";
/// When the table is full, a namespace that has been idle for this long gives up its place.
const IDLE_US: u64 = 600_000_000;

/// What a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target<'a> {
    Path(&'a str),
    Key(&'a [u8]),
}

#[derive(Debug, Default)]
pub(crate) struct Namespaces(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    by_name: BTreeMap<Arc<str>, Arc<Namespace>>,
    next_eviction_us: u64,
}

#[derive(Debug)]
pub(super) struct Namespace {
    name: Arc<str>,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    meter: Meter,
    totals: Totals,
}

/// The sizes of reads and writes since the namespace was first used.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) reads: Summary,
    pub(crate) writes: Summary,
}

/// A write to a namespace that is not in the table.
#[derive(Debug)]
pub(crate) struct UncountedWrite {
    namespace: String,
    bytes: u64,
}

impl Namespace {
    fn count(&self, access: Access, bytes: u64, now_us: u64) {
        let mut counts = self.counts.lock();
        counts.meter.at(now_us).add_request(access, bytes);
        match access {
            Access::Read => counts.totals.reads.record(bytes),
            Access::Write => counts.totals.writes.record(bytes),
        }
    }
}

impl Target<'_> {
    /// Returns true for a path whose first component is `namespace`, without searching or validating the path.
    fn is_path_in(&self, namespace: &str) -> bool {
        let Self::Path(path) = self else {
            return false;
        };
        let rest = path
            .strip_prefix('/')
            .and_then(|path| path.strip_prefix(namespace));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns the namespace's name in two parts, or `None` for the root, which ZooKeeper does not count either.
    fn name(&self) -> Option<(&'static str, &str)> {
        let (mark, name) = match *self {
            Self::Path(path) => {
                let top = path.strip_prefix('/')?.split('/').next();
                ("", top.filter(|top| !top.is_empty()))
            }
            Self::Key(key) => {
                let head = key.iter().take(NAME_BYTES_MAX).enumerate().skip(1);
                let slashes = head.filter(|(_, byte)| **byte == b'/');
                let end = slashes.take(2).last().map_or(0, |(at, _)| at);
                match str::from_utf8(&key[..end]) {
                    Ok(name) => (KEY_MARK, Some(name)),
                    Err(_) => return Some(("", OTHER)),
                }
            }
        };
        let name = name?;
        let is_plain =
            name.len() <= NAME_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_graphic());
        Some(if is_plain { (mark, name) } else { ("", OTHER) })
    }
}

impl Namespaces {
    /// Counts a request. `last` is the caller's cache: most connections stay in one namespace.
    ///
    /// A write is counted before its outcome is known, and one that fails must not take a place in the table. So a write to an
    /// unknown namespace is returned instead, for [`Namespaces::count_applied`].
    pub(super) fn count(
        &self,
        last: &mut Option<Arc<Namespace>>,
        target: Target<'_>,
        (access, bytes): (Access, u64),
        now_us: u64,
    ) -> Option<UncountedWrite> {
        let namespace = match last {
            Some(last) if target.is_path_in(&last.name) => last,
            last => {
                let (mark, name) = target.name()?;
                match last {
                    Some(last) if last.name.strip_prefix(mark) == Some(name) => last,
                    last => {
                        let name = [mark, name].concat();
                        if matches!(access, Access::Write)
                            && !self.0.lock().by_name.contains_key(&*name)
                        {
                            return Some(UncountedWrite {
                                namespace: name,
                                bytes,
                            });
                        }
                        last.insert(self.find(&name, now_us))
                    }
                }
            }
        };
        namespace.count(access, bytes, now_us);
        None
    }

    /// Counts a write that has succeeded, and adds its namespace.
    pub(super) fn count_applied(&self, write: &UncountedWrite, now_us: u64) {
        self.find(&write.namespace, now_us)
            .count(Access::Write, write.bytes, now_us);
    }

    fn find(&self, mut name: &str, now_us: u64) -> Arc<Namespace> {
        let mut table = self.0.lock();
        if !table.by_name.contains_key(name) && !table.has_capacity(now_us) {
            name = OTHER;
        }
        if let Some(namespace) = table.by_name.get(name) {
            return Arc::clone(namespace);
        }
        let namespace = Arc::new(Namespace {
            name: name.into(),
            counts: Mutex::default(),
        });
        let name = Arc::clone(&namespace.name);
        table.by_name.insert(name, Arc::clone(&namespace));
        namespace
    }

    /// Returns all namespaces, sorted by name.
    pub(crate) fn read(&self, now_us: u64) -> Vec<(Arc<str>, Rates, Totals)> {
        let table = self.0.lock();
        let all = table.by_name.iter().map(|(name, namespace)| {
            let counts = namespace.counts.lock();
            let rates = counts.meter.last_second(now_us);
            (Arc::clone(name), rates, counts.totals)
        });
        all.collect()
    }
}

impl Table {
    fn has_capacity(&mut self, now_us: u64) -> bool {
        if self.by_name.len() >= NAMESPACES_MAX && now_us >= self.next_eviction_us {
            self.next_eviction_us = now_us + IDLE_US / 10;
            // One that a connection has cached must stay, or that connection's traffic would be counted nowhere.
            self.by_name.retain(|_, namespace| {
                Arc::strong_count(namespace) > 1
                    || namespace.counts.lock().meter.idle_us(now_us) < IDLE_US
            });
        }
        self.by_name.len() < NAMESPACES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_that_extends_the_cached_name_is_counted_separately() {
        let (namespaces, mut last) = (Namespaces::default(), None);
        for path in ["/app/a", "/app", "/apple/a", "/app/b", "/"] {
            namespaces.count(&mut last, Target::Path(path), (Access::Read, 1), 0);
        }
        let counted = namespaces.read(1_000_000);
        let reads = counted
            .iter()
            .map(|(name, rates, _)| (&**name, rates.reads_per_second));
        assert_eq!(reads.collect::<Vec<_>>(), [("app", 3), ("apple", 1)]);
    }

    #[test]
    fn a_namespace_is_the_top_of_a_path_or_two_directories_of_a_key() {
        let long = format!("/{}", "x".repeat(NAME_BYTES_MAX + 1));
        for (target, expected) in [
            (Target::Path("/kafka/brokers/ids"), Some("kafka")),
            (Target::Path("/kafka"), Some("kafka")),
            (Target::Path("/"), None),
            (Target::Path(""), None),
            (Target::Path("/a b"), Some(OTHER)),
            (Target::Path(&long), Some(OTHER)),
            (
                Target::Key(b"/registry/pods/a/b"),
                Some("etcd:/registry/pods"),
            ),
            (Target::Key(b"lock/694d"), Some("etcd:lock")),
            (Target::Key(b"/flat"), Some("etcd:")),
            (Target::Key(b""), Some("etcd:")),
            (Target::Key(b"\xff/a"), Some(OTHER)),
        ] {
            let name = target.name().map(|(mark, name)| [mark, name].concat());
            assert_eq!(name.as_deref(), expected, "{target:?}");
        }
    }

    #[test]
    fn a_full_table_counts_new_namespaces_together_until_old_ones_are_idle() {
        let namespaces = Namespaces::default();
        let count = |path: &str, now_us| {
            let write = namespaces.count(&mut None, Target::Path(path), (Access::Write, 1), now_us);
            namespaces.count_applied(&write.unwrap(), now_us);
        };
        for number in 0..NAMESPACES_MAX + 5 {
            count(&format!("/n{number}"), 0);
        }
        let all = namespaces.read(0);
        assert_eq!(all.len(), NAMESPACES_MAX + 1);
        assert_eq!((&*all[0].0, all[0].2.writes.count), (OTHER, 5));
        count("/late", IDLE_US);
        let all = namespaces.read(IDLE_US);
        assert_eq!((all.len(), &*all[0].0), (1, "late"));
    }
}
