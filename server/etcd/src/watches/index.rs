//! A map from key ranges to values that finds the ranges containing a key, in logarithmic time per match.
//!
//! It is an interval tree: an AVL tree ordered by range, in which each node knows the furthest end in its subtree.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_state::kv::Keys;

pub(super) struct Index<V>(Option<Box<Node<V>>>);

struct Node<V> {
    keys: Keys,
    value: V,
    /// The furthest end of this node and those below it.
    reach: End,
    height: u8,
    /// Lower and higher ranges.
    children: [Index<V>; 2],
}

/// Where a range ends. A greater end covers every key that a lesser one covers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    At { key: Bytes, is_included: bool },
    Open,
}

impl End {
    fn of(keys: &Keys) -> Self {
        let (key, is_included) = match &*keys.end {
            [] => (keys.key.clone(), true),
            [0] => return Self::Open,
            _ => (keys.end.clone(), false),
        };
        Self::At { key, is_included }
    }

    fn covers(&self, other: &[u8]) -> bool {
        match self {
            Self::At { key, is_included } => (other, false) < (&**key, *is_included),
            Self::Open => true,
        }
    }
}

impl<V> Default for Index<V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<V: Default> Index<V> {
    /// Changes the value of a range, starting from the default. The range is removed if `change` returns false.
    pub(super) fn update(&mut self, keys: &Keys, change: impl FnOnce(&mut V) -> bool) {
        let node = self.0.get_or_insert_with(|| {
            Box::new(Node {
                keys: keys.clone(),
                value: V::default(),
                reach: End::Open,
                height: 1,
                children: Default::default(),
            })
        });
        match keys.cmp(&node.keys) {
            Ordering::Less => node.children[0].update(keys, change),
            Ordering::Greater => node.children[1].update(keys, change),
            Ordering::Equal if change(&mut node.value) => {}
            Ordering::Equal => match node.children[1].take_first() {
                Some(next) => (node.keys, node.value) = (next.keys, next.value),
                None => self.0 = node.children[0].0.take(),
            },
        }
        self.balance();
    }

    /// Visits the values of all ranges that contain `key`, in order. Returns how many nodes it has examined.
    pub(super) fn visit(&mut self, key: &[u8], visit: &mut impl FnMut(&mut V)) -> usize {
        let Some(node) = self.0.as_mut().filter(|node| node.reach.covers(key)) else {
            return 0;
        };
        let mut steps = 1 + node.children[0].visit(key, visit);
        if *node.keys.key <= *key {
            if node.keys.contains(key) {
                visit(&mut node.value);
            }
            steps += node.children[1].visit(key, visit);
        }
        steps
    }

    pub(super) fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }

    fn take_first(&mut self) -> Option<Box<Node<V>>> {
        let first = self.0.as_mut()?.children[0].take_first().or_else(|| {
            let mut node = self.0.take()?;
            self.0 = node.children[1].0.take();
            Some(node)
        });
        self.balance();
        first
    }

    /// Restores this node's invariants after one insertion or removal below it.
    fn balance(&mut self) {
        let Some(node) = &mut self.0 else {
            return;
        };
        let [low, high] = node.children.each_ref().map(Self::height);
        if low.abs_diff(high) < 2 {
            return node.refresh();
        }
        let side = usize::from(high > low);
        let taller = &mut node.children[side];
        let leans_inward =
            |it: &Node<V>| it.children[1 - side].height() > it.children[side].height();
        if taller.0.as_deref().is_some_and(leans_inward) {
            taller.raise(1 - side);
        }
        self.raise(side);
    }

    /// Rotates the child on this side into its parent's place.
    fn raise(&mut self, side: usize) {
        let Some(parent) = &mut self.0 else {
            return;
        };
        let Some(mut child) = parent.children[side].0.take() else {
            return;
        };
        parent.children[side].0 = child.children[1 - side].0.take();
        parent.refresh();
        child.children[1 - side].0 = self.0.take();
        child.refresh();
        self.0 = Some(child);
    }
}

impl<V> Node<V> {
    fn refresh(&mut self) {
        (self.reach, self.height) = (End::of(&self.keys), 1);
        for child in self.children.iter().flat_map(|child| &child.0) {
            self.height = self.height.max(child.height + 1);
            if child.reach > self.reach {
                self.reach = child.reach.clone();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_lookup_finds_exactly_the_ranges_that_contain_the_key() {
        let words = ["\0", "a", "a\0", "a/", "a/b", "a0", "b", "ba", "c", "d"];
        let ends = words.into_iter().chain([""]);
        let ranges: Vec<Keys> = ends
            .flat_map(|end| {
                words.map(|key| Keys {
                    key: key.into(),
                    end: end.into(),
                })
            })
            .collect();
        let (mut index, mut present) = (Index::<Keys>::default(), BTreeSet::new());
        let mut draw = 1_usize;
        for _ in 0..2_000 {
            draw = draw * 75 % 65_537;
            let keys = &ranges[draw % ranges.len()];
            let is_kept = !present.remove(keys) && present.insert(keys.clone());
            index.update(keys, |value| {
                *value = keys.clone();
                is_kept
            });
            for key in words.map(str::as_bytes) {
                let mut found = Vec::new();
                index.visit(key, &mut |keys| found.push(keys.clone()));
                assert!(
                    found
                        .iter()
                        .eq(present.iter().filter(|it| it.contains(key)))
                );
            }
        }
    }

    #[test]
    fn a_lookup_examines_few_ranges_that_do_not_match() {
        let mut index = Index::<()>::default();
        let prefix = |number| Keys::with_prefix(format!("svc/{number:05}/").into());
        (0..8_192).for_each(|number| index.update(&prefix(number), |()| true));
        (0..4_096).for_each(|number| index.update(&prefix(number), |()| false));
        for key in ["a", "svc/04096/x", "svc/06000/x", "svc/06000x", "z"] {
            assert!(index.visit(key.as_bytes(), &mut |()| {}) <= 2 * 12, "{key}");
        }
    }
}
