//! Why a server does not start.

use std::io;
use std::net::SocketAddr;

use crate::consensus::ConsensusError;
use crate::membership::bootstrap::contact::formation::FormationError;
use crate::repair::bootstrap::RenewError;
use crate::repair::bootstrap::first_start::FirstStartError;
use crate::repair::bootstrap::zookeeper::TakeoverError;
use crate::security::audit::AuditError;
use crate::security::tls::TlsError;
use crate::storage::StorageError;

/// Why a server does not start. Nothing on disk was changed by the attempt, but for what a first
/// start creates.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(
        "cannot listen on {address} ({source}): stop the process that uses it, or set another \
         client port"
    )]
    Bind {
        address: SocketAddr,
        source: io::Error,
    },
    #[error(
        "cannot listen on {address} for the other servers ({source}): stop the process that uses \
         it, or set another port in the server.N line or in --listen-peer-urls"
    )]
    BindPeers { address: String, source: io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Audit(#[from] AuditError),
    #[error(transparent)]
    FirstStart(#[from] FirstStartError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    #[error(transparent)]
    Formation(#[from] FormationError),
    #[error(transparent)]
    Renew(#[from] RenewError),
    #[error(transparent)]
    Consensus(ConsensusError),
}

impl From<ConsensusError> for StartError {
    fn from(error: ConsensusError) -> Self {
        match error {
            ConsensusError::Storage(error) => Self::Storage(error),
            ConsensusError::Formation(error) => Self::Formation(error),
            error @ ConsensusError::Library(_) => Self::Consensus(error),
        }
    }
}
