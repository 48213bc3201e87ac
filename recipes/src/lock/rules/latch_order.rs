//! Chooses the [latch key](crate::lock::layout::latch_key) with which Curator's `LeaderLatch` sorts a candidate correctly.

use crate::lock::layout::latch_key::{LATCH, key, prefix};
use crate::lock::layout::mark::{is_curators, is_ours};
use crate::lock::layout::naming::Parsed;
use crate::lock::rules::position::Candidate;
use crate::shared::sequence::Number;

/// Returns the text by which a latch sorts `name`.
fn sort_text(name: &str) -> &str {
    name.rsplit(LATCH).next().unwrap_or(name)
}

/// Returns the key for a new candidate.
pub(crate) fn highest(candidates: &[Candidate]) -> u64 {
    candidates
        .iter()
        .filter_map(|it| key(&it.name))
        .max()
        .unwrap_or(0)
}

/// If a latch would sort the candidate `name` wrongly, returns the key with which it has to join again.
pub(crate) fn correction(name: &str, candidates: &[Candidate]) -> Option<u64> {
    let (own, number) = (key(name)?, Parsed::of(name)?.number);
    // No candidate could match a higher key, which is left over from before the numbers wrapped.
    let usable = |it: &Candidate| key(&it.name).filter(|key| *key <= number.get());
    let mut earlier = candidates
        .iter()
        .filter(|it| it.number().comes_before(number));
    let is_wrong = own > number.get() || earlier.any(|it| usable(it) > Some(own));
    is_wrong.then(|| candidates.iter().filter_map(usable).max().unwrap_or(0))
}

/// Returns `name` with a key that sorts before all of Curator's latches, for a candidate that moves to a leader's `number`.
///
/// The key changes only if it has to, because a leader of release 0.5 looks for its successor by the old name.
pub(crate) fn before_latches(name: &str, number: Number, candidates: &[Candidate]) -> String {
    let mut latches = candidates.iter().filter(|it| !is_ours(&it.name));
    match key(name) {
        Some(own) if latches.any(|it| key(&it.name).is_some_and(|key| key <= own)) => {
            name.replacen(&prefix(own), &prefix(own.min(number.get())), 1)
        }
        _ => name.to_owned(),
    }
}

/// Returns true if one of Curator's latches sorts directly after `name`, and so watches that znode.
pub(crate) fn is_watched_by_latch(name: &str, candidates: &[Candidate]) -> bool {
    let later = candidates
        .iter()
        .filter(|it| sort_text(&it.name) > sort_text(name));
    let next = later.min_by_key(|it| sort_text(&it.name));
    next.is_some_and(|it| is_curators(&it.name) && it.name.contains(LATCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ours(key: u64, number: u32) -> String {
        format!("_c_{number:032x}-{}{number:010}", prefix(key))
    }

    fn latch(number: u32) -> String {
        format!("_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-latch-{number:010}")
    }

    fn line(names: &[String]) -> Vec<Candidate> {
        names.iter().map(|it| Candidate::of(it).unwrap()).collect()
    }

    #[test]
    fn a_candidate_joins_again_only_if_a_latch_would_sort_it_wrongly() {
        for (own, others, expected) in [
            (ours(0, 4), vec![ours(0, 2), latch(6)], None),
            (ours(3, 4), vec![latch(3)], None),
            (ours(0, 4), vec![latch(3)], Some(3)),
            (ours(0, 6), vec![ours(3, 4)], Some(3)),
            // The election's znode was recreated.
            (ours(9, 0), vec![], Some(0)),
            // The numbers have wrapped.
            (ours(0, 2), vec![ours(4_000_000_000, u32::MAX)], None),
        ] {
            let all = line(&[others, vec![own.clone()]].concat());
            assert_eq!(correction(&own, &all), expected, "{own}");
        }
    }

    #[test]
    fn a_successor_changes_its_key_only_to_pass_one_of_curators_latches() {
        let (own, leader) = (ours(3, 4), Number::parse("1").unwrap());
        let native = format!("_c_{:032x}-latch-0000000003", 3);
        assert_eq!(
            before_latches(&own, leader, &line(&[native, latch(6)])),
            own
        );
        assert_eq!(before_latches(&own, leader, &line(&[latch(3)])), ours(1, 4));
    }
}
