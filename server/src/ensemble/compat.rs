//! Deprecated names of release `c3bb978`.

use std::time::Duration;

use super::{Consensus, ConsensusError};

impl Consensus {
    /// The former name of [`Consensus::library_silence`].
    #[deprecated(note = "renamed to `library_silence`")]
    pub async fn engine_silence(&self, patience: Duration) -> Option<Duration> {
        self.library_silence(patience).await
    }
}

impl ConsensusError {
    /// Constructs [`ConsensusError::Library`] by its former name. Patterns need the new name.
    #[deprecated(note = "renamed to `ConsensusError::Library`")]
    #[expect(non_snake_case, reason = "it replaces a variant")]
    pub fn Engine(reason: String) -> Self {
        Self::Library(reason)
    }
}
