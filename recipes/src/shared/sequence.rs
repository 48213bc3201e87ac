//! The numbers that servers append to the names of sequential znodes.
//!
//! They are compared by serial arithmetic modulo 2^32: after 2147483647 a server of Apache ZooKeeper
//! goes on with -2147483648, one of Quorate with 2147483648, and both mean "the next".

/// A number that the server has appended. Not ordered by itself: see [`Number::comes_before`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Number(u32);

impl Number {
    /// Whether one contender came before another. True as long as the two are less than 2^31 apart,
    /// which takes that many joins within the time of one wait.
    pub(crate) fn comes_before(self, other: Self) -> bool {
        let distance = other.distance_from(self);
        distance > 0
    }

    /// How far behind `earlier` this is; negative if it is ahead.
    pub(crate) fn distance_from(self, earlier: Self) -> i32 {
        self.0.wrapping_sub(earlier.0).cast_signed()
    }

    /// Returns the number without a sign.
    pub(crate) fn get(self) -> u64 {
        self.0.into()
    }

    /// As Apache ZooKeeper and Curator write it: ten digits, of a signed number.
    pub(crate) fn digits(self) -> String {
        format!("{:010}", self.0.cast_signed())
    }

    pub(crate) fn parse(digits: &str) -> Option<Self> {
        let number: i64 = digits.parse().ok()?;
        let wrapped = number.rem_euclid(1 << 32);
        Some(Self(u32::try_from(wrapped).ok()?))
    }
}

/// Ten digits, or more; a sign in front where the counter has wrapped.
pub(crate) fn parse_number(digits: &str) -> Option<Number> {
    if digits.len() < 10 || digits.starts_with('+') {
        return None;
    }
    Number::parse(digits)
}
