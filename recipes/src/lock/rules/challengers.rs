//! Chooses the higher-ranked candidate to which a leader hands over.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::lock::layout::naming::Parsed;
use crate::lock::layout::rank::Rank;

/// The candidates that outrank a leader, and since when the leader has seen each.
#[derive(Debug, Default)]
pub(crate) struct Challengers(BTreeMap<String, (Rank, Instant)>);

/// What a leader does about its challengers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Keep,
    WaitUntil(Instant),
    /// The name of the successor's znode.
    HandOver(String),
}

impl Challengers {
    /// Chooses the best of the candidates in `names` that have outranked `own` for `delay`. An equal rank changes nothing.
    pub(crate) fn judge(
        &mut self,
        names: &[String],
        own: Rank,
        delay: Duration,
        now: Instant,
    ) -> Verdict {
        let challenger = |name: &String| {
            let rank =
                Rank::of_name(name).filter(|rank| *rank > own && Parsed::of(name).is_some())?;
            let since = self.0.get(name).map_or(now, |(_, since)| *since);
            Some((name.clone(), (rank, since)))
        };
        self.0 = names.iter().filter_map(challenger).collect();
        let stable = self
            .0
            .iter()
            .filter(|(_, (_, since))| *since + delay <= now);
        let best = stable.max_by_key(|(_, (rank, since))| (*rank, std::cmp::Reverse(*since)));
        match (best, self.0.values().map(|(_, since)| *since).min()) {
            (Some((name, _)), _) => Verdict::HandOver(name.clone()),
            (None, Some(since)) => Verdict::WaitUntil(since + delay),
            (None, None) => Verdict::Keep,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rank: &str, pattern: &str, number: u32) -> String {
        let label = rank.parse::<Rank>().unwrap().label();
        format!("_c_{number:032x}-{label}{pattern}{number:010}")
    }

    #[test]
    fn the_best_stable_challenger_wins_and_a_restart_resets_its_delay() {
        let (start, delay) = (Instant::now(), Duration::from_secs(5));
        let at = |second| start + Duration::from_secs(second);
        let mut challengers = Challengers::default();
        let mut judge = |names: &[&String], second| {
            let names: Vec<String> = names.iter().copied().cloned().collect();
            challengers.judge(&names, Rank::from(2), delay, at(second))
        };
        let [equal, good, best, restarted] = [("2", 1), ("3", 2), ("9", 3), ("9", 4)]
            .map(|(rank, number)| name(rank, "latch-", number));
        assert_eq!(judge(&[&equal], 0), Verdict::Keep);
        assert_eq!(judge(&[&equal, &good, &best], 1), Verdict::WaitUntil(at(6)));
        assert_eq!(judge(&[&good, &restarted], 4), Verdict::WaitUntil(at(6)));
        assert_eq!(
            judge(&[&good, &restarted], 6),
            Verdict::HandOver(good.clone())
        );
        assert_eq!(
            judge(&[&good, &restarted], 9),
            Verdict::HandOver(restarted.clone())
        );
    }
}
