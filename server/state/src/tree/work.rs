//! The tree's part of [`State::steps_to_apply`](crate::State::steps_to_apply).

use super::DataTree;
use super::quota::limited_by;

impl DataTree {
    /// Counts a znode and its descendants. Returns `None` if there are more than `max`.
    pub(crate) fn subtree_size(&self, path: &str, max: usize) -> Option<usize> {
        let top = self.find(path).into_iter();
        let all = top.flat_map(|top| self.nodes.subtree(top.id));
        Some(all.take(max.saturating_add(1)).count()).filter(|count| *count <= max)
    }

    /// A create that sets a quota counts the quota's subtree.
    pub(crate) fn steps_of_create(&self, path: &str, steps_max: usize) -> Option<usize> {
        limited_by(path).map_or(Some(0), |top| self.subtree_size(top, steps_max))
    }
}
