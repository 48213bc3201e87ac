//! Who leads the ensemble.

/// The leader, as far as this server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This server leads.
    Mine { term: u64 },
    /// Another server leads.
    Other { leader: u64, term: u64 },
    /// No leader is known.
    Unknown,
}
