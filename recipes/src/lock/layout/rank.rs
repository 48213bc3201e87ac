//! The ranks of candidates.
//!
//! A rank is part of the name of the candidate's znode, between the mark and the pattern that libraries sort by. The queue's
//! order is unchanged, so candidates that know nothing of ranks still exclude all others.

use std::fmt;
use std::str::FromStr;

use crate::lock::layout::mark::is_ours;

const PARTS: usize = 4;
const LABEL: &str = "rank-";

/// A candidate's priority or version. The candidate with the highest rank leads; see
/// [`Election::rank`](crate::Election::rank).
///
/// A rank has up to four numbers, which are compared from the left. Missing numbers are zero.
///
/// ```
/// # use quorate_recipes::election::Rank;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (old, new): (Rank, Rank) = ("1.9.4".parse()?, "v1.10".parse()?);
/// assert!(new > old && Rank::from(2) > new);
/// assert!(old.reversed() > new.reversed()); // the oldest version leads
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rank([i64; PARTS]);

/// The error returned when a string is not a valid [`Rank`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a number, or a version of up to four numbers such as 1.31.2, without a suffix")]
#[non_exhaustive]
pub struct InvalidRank;

impl Rank {
    pub(crate) const LOWEST: Self = Self([i64::MIN, 0, 0, 0]);

    /// Negates each number, so that the lowest priority or the oldest version leads. All candidates must do the same.
    #[must_use]
    pub fn reversed(self) -> Self {
        Self(self.0.map(i64::saturating_neg))
    }

    /// The rank's part of a znode name.
    pub(crate) fn label(self) -> String {
        format!("{LABEL}{self}-")
    }

    /// Reads the rank from the name of a candidate's znode.
    pub(crate) fn of_name(name: &str) -> Option<Self> {
        let (_, unmarked) = name.split_once('-').filter(|_| is_ours(name))?;
        let rest = unmarked.strip_prefix(LABEL)?;
        let end = rest.find(|it: char| !it.is_ascii_digit() && it != '.' && it != '-')?;
        rest[..end].strip_suffix('-')?.parse().ok()
    }
}

impl From<i64> for Rank {
    fn from(priority: i64) -> Self {
        Self([priority, 0, 0, 0])
    }
}

impl FromStr for Rank {
    type Err = InvalidRank;

    fn from_str(text: &str) -> Result<Self, InvalidRank> {
        let text = text.trim();
        let mut parts = [0; PARTS];
        for (at, part) in text
            .strip_prefix('v')
            .unwrap_or(text)
            .split('.')
            .enumerate()
        {
            *parts.get_mut(at).ok_or(InvalidRank)? = part.parse().map_err(|_| InvalidRank)?;
        }
        Ok(Self(parts))
    }
}

impl fmt::Display for Rank {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.0.iter().rposition(|part| *part != 0).unwrap_or(0);
        write!(f, "{}", self.0[0])?;
        self.0[1..=last]
            .iter()
            .try_for_each(|part| write!(f, ".{part}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::layout::naming::{Parsed, Role};

    fn name(rank: &str, pattern: &str, number: u32) -> String {
        let label = rank.parse::<Rank>().unwrap().label();
        format!("_c_{number:032x}-{label}{pattern}{number:010}")
    }

    #[test]
    fn a_rank_survives_in_a_name_that_is_still_an_ordinary_candidate() {
        let lowest = Rank::LOWEST.to_string();
        for rank in ["0", "7", "1.31.2", "-1.-31.0.-4", &lowest] {
            for (pattern, role) in [
                ("latch-", Role::Lead),
                ("lock-", Role::Exclusive),
                ("__lock__", Role::Exclusive),
            ] {
                let name = name(rank, pattern, 7);
                assert_eq!(Rank::of_name(&name).unwrap().to_string(), rank);
                assert_eq!(Parsed::of(&name).unwrap().role, role, "{name}");
            }
        }
        for invalid in ["", "1.", "1.2.3.4.5", "1.2-rc1", "high"] {
            assert_eq!(invalid.parse::<Rank>(), Err(InvalidRank), "{invalid}");
        }
    }
}
