//! The fencing token, and its conversions for databases.

use std::fmt;

use quorate_client::Zxid;

/// A number that increases with every grant at a path, for rejecting writes from former holders.
///
/// The token is the zxid of a write that is part of the grant. A store that remembers the highest
/// token it has seen and rejects lower ones is safe from a holder that has lost the lock without
/// noticing.
///
/// Tokens range from 1 to `i64::MAX`, so they fit in a SQL `BIGINT`:
///
/// ```
/// # use quorate_recipes::{FencingToken, Lease};
/// # fn example(lease: &Lease, column: i64) -> Result<(), Box<dyn std::error::Error>> {
/// let parameter = i64::from(lease.token());
/// let newest = FencingToken::try_from(column)?; // 0 if no holder has written yet
/// let is_refused = lease.token() < newest;
/// # drop((parameter, is_refused));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(u64);

impl FencingToken {
    /// Servers count zxids from 1 up, in 63 bits.
    pub(crate) fn of(zxid: Zxid) -> Self {
        Self(zxid.0.unsigned_abs() & i64::MAX.unsigned_abs())
    }

    /// Returns the token as a number, to pass to a store.
    pub fn get(self) -> u64 {
        self.0
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}

/// Converts the token for a database column or parameter.
impl From<FencingToken> for i64 {
    fn from(token: FencingToken) -> Self {
        token.0.cast_signed()
    }
}

/// Converts a token read from a database. Fails for a negative number; 0 sorts below every real
/// token.
impl TryFrom<i64> for FencingToken {
    type Error = std::num::TryFromIntError;

    fn try_from(stored: i64) -> Result<Self, Self::Error> {
        stored.try_into().map(Self)
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_fits_a_signed_column_and_reads_back() {
        let highest = FencingToken::of(Zxid(i64::MAX));
        for token in [FencingToken::of(Zxid(1)), highest] {
            let stored = i64::from(token);
            assert!(stored > 0);
            assert_eq!(FencingToken::try_from(stored), Ok(token));
            assert!(FencingToken::try_from(0).is_ok_and(|nobody| nobody < token));
        }
        assert!(FencingToken::try_from(-1).is_err());
        // No write ever has such a number; even then it is one that can be stored.
        assert!(i64::from(FencingToken::of(Zxid(i64::MIN))) >= 0);
    }
}
