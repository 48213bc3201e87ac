//! The released functions of [`Consensus`] and [`ConsensusError`] that the server itself does not call.

use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::Zxid;

use crate::consensus::{Consensus, ConsensusError};

impl Consensus {
    /// Queues an encoded, admitted command for the log, wherever the leader is. The commands of one connection are appended once
    /// each, in the order of the calls. The replica responds when the command is applied.
    pub fn propose(&self, connection: u64, sequence: u64, command: Bytes) {
        self.propose_with(None, connection, sequence, command, None);
    }

    /// Resolves when `zxid` has been applied here. Cancel safe.
    pub async fn reach(&self, zxid: Zxid) {
        self.replica.reach(zxid).await;
    }

    /// The former name of [`Consensus::library_silence`].
    #[deprecated(note = "renamed to `library_silence`")]
    pub async fn engine_silence(&self, timeout: Duration) -> Option<Duration> {
        self.library_silence(timeout).await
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
