//! The assignment of partitions to members, which each member computes independently.
//!
//! The assignment must therefore depend only on the view, which is identical on all members once
//! they are up to date. Until then their results may differ. That only causes extra moves, because
//! a partition's znode determines its owner.

use std::collections::BTreeMap;

/// The input to a partition assignment function.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// All partitions, sorted by name.
    pub partitions: &'a [String],
    /// All members, sorted by name. Never empty.
    pub members: &'a [String],
    /// The current owner of each partition that has one.
    pub owners: &'a BTreeMap<String, String>,
}

/// Assigns partitions evenly, so that members' counts differ by at most one, while moving as few as
/// possible.
///
/// This is the default for a [`Partitioner`](crate::Partitioner). Ties between members are broken
/// by name.
pub fn balanced(view: &View<'_>) -> BTreeMap<String, String> {
    let mut assigned: BTreeMap<String, String> = BTreeMap::new();
    if view.members.is_empty() {
        return assigned;
    }
    let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
    for owner in view.partitions.iter().filter_map(|it| view.owners.get(it)) {
        *counts.entry(owner).or_default() += 1;
    }
    let owned = |member: &String| counts.get(member).copied().unwrap_or(0);
    let mut ranks: Vec<(usize, &String)> = view.members.iter().map(|m| (owned(m), m)).collect();
    // The remainder of the division goes to the members that already own the most.
    ranks.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(b.1)));
    let least = view.partitions.len() / view.members.len();
    let more = view.partitions.len() % view.members.len();
    let ranks = ranks.into_iter().enumerate();
    let mut room: BTreeMap<&String, usize> = ranks
        .map(|(rank, (_, member))| (member, least + usize::from(rank < more)))
        .collect();
    let mut free = Vec::new();
    for partition in view.partitions {
        let owner = view.owners.get(partition);
        match owner.and_then(|owner| Some((owner, room.get_mut(owner)?))) {
            Some((owner, room)) if *room > 0 => {
                *room -= 1;
                assigned.insert(partition.clone(), owner.clone());
            }
            _ => free.push(partition),
        }
    }
    let mut takers = room
        .into_iter()
        .flat_map(|(member, room)| std::iter::repeat_n(member, room));
    for partition in free {
        if let Some(member) = takers.next() {
            assigned.insert(partition.clone(), member.clone());
        }
    }
    assigned
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(prefix: &str, count: usize) -> Vec<String> {
        (0..count)
            .map(|number| format!("{prefix}{number:03}"))
            .collect()
    }

    fn counts(assigned: &BTreeMap<String, String>, members: &[String]) -> Vec<usize> {
        let count = |member| assigned.values().filter(|owner| *owner == member).count();
        members.iter().map(count).collect()
    }

    proptest! {
        #[test]
        fn balanced_assigns_evenly_with_minimal_moves(
            partitions in 0_usize..40,
            members in 1_usize..9,
            owners in proptest::collection::vec(0_usize..12, 40),
        ) {
            let (partitions, members) = (names("p", partitions), names("m", members));
            let all = names("m", 12);
            // Some owners have left the group, and some partitions have no owner.
            let owners: BTreeMap<String, String> = partitions
                .iter()
                .zip(&owners)
                .filter(|(_, owner)| **owner < 11)
                .map(|(partition, owner)| (partition.clone(), all[*owner].clone()))
                .collect();
            let view = View { partitions: &partitions, members: &members, owners: &owners };
            let assigned = balanced(&view);
            prop_assert_eq!(assigned.len(), partitions.len());
            let counts = counts(&assigned, &members);
            let (least, most) = (counts.iter().min(), counts.iter().max());
            prop_assert!(most.unwrap() - least.unwrap() <= 1);
            // A member keeps its partitions up to its fair share.
            let most_allowed = partitions.len().div_ceil(members.len());
            for member in &members {
                let had: Vec<_> = owners.iter().filter(|(_, owner)| *owner == member).collect();
                let kept = had.iter().filter(|(p, owner)| assigned.get(*p) == Some(owner)).count();
                prop_assert!(kept >= had.len().min(most_allowed.saturating_sub(1)));
            }
            // The assignment is stable: once it is applied, nothing moves.
            let view = View { owners: &assigned, ..view };
            prop_assert_eq!(balanced(&view), assigned);
        }

        /// Rebalancing terminates however the moves are interleaved with new assignments.
        #[test]
        fn independent_members_converge_on_one_assignment(
            partitions in 0_usize..20,
            members in 1_usize..6,
            turns in proptest::collection::vec(0_usize..6, 400),
        ) {
            let (partitions, members) = (names("p", partitions), names("m", members));
            let mut owners: BTreeMap<String, String> = BTreeMap::new();
            let steps = turns.iter().map(|turn| turn % members.len());
            // Each turn makes one move. Round-robin turns follow the random ones, so that every
            // member finishes.
            let rest = (0..members.len() * partitions.len() * 4).map(|turn| turn % members.len());
            for turn in steps.chain(rest) {
                let me = &members[turn];
                let view = View { partitions: &partitions, members: &members, owners: &owners };
                let target = balanced(&view);
                let release = owners.iter().find(|(p, owner)| *owner == me && target[*p] != *me);
                if let Some((partition, _)) = release {
                    let partition = partition.clone();
                    owners.remove(&partition);
                    continue;
                }
                let acquire = target.iter().find(|(p, to)| *to == me && !owners.contains_key(*p));
                if let Some((partition, _)) = acquire {
                    owners.insert(partition.clone(), me.clone());
                }
            }
            let view = View { partitions: &partitions, members: &members, owners: &owners };
            prop_assert_eq!(&balanced(&view), &owners);
        }
    }
}
